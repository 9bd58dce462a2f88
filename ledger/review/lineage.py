"""The parts of a review that show the lineage that a plan writes, and the protected values that it overwrites."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from rich.text import Text

from ledger.plan.describe import SecretFields, format_name, format_object
from ledger.plan.manifest import Lineage
from ledger.plan.saved import Resource
from ledger.review.page import Page


def describe_lineage(lineage: Lineage) -> str:
    """Describe the metadata that a plan writes."""
    roles = ", ".join(f"{role} {format_name(account.name)}" for role, account in lineage if account is not None)
    return f"{roles}; new objects are protected"


def get_protected_fields(resource: Resource) -> Mapping[str, list[str]]:
    """Return the owners of the protected values that a resource overwrites, by field."""
    return {} if resource.line is None else resource.line.protected


def describe_protection(owners: Sequence[str]) -> str:
    """Describe a protected value, with its owners if they are known."""
    return f"protected by {', '.join(map(format_name, owners))}" if owners else "protected"


def print_protected(page: Page, resources: Sequence[Resource], secrets: SecretFields, *, limit: int) -> None:
    """Print how many protected values the plan overwrites, and up to ``limit`` of them."""
    values = [(resource, *item) for resource in resources for item in get_protected_fields(resource).items()]
    if not values:
        return
    page.add_line(Text(f"Protected values that this plan overwrites ({len(values):,})", style="bold yellow"))
    for resource, field, owners in values[:limit]:
        label = format_object(resource.kind, resource.identity, secrets=secrets)
        page.add_line(Text(f"* {label}: {format_name(field)} is {describe_protection(owners)}"), 2)
    if len(values) > limit:
        page.add_line(Text(f"* … {len(values) - limit:,} more; --detail marks all"), 2)
    page.add_blank()
