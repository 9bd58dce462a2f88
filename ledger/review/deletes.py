"""The parts of a review that show executed and blocked deletes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from rich.text import Text

from ledger.core.text import escape_text
from ledger.plan.describe import SecretFields, format_field, format_name, format_object
from ledger.plan.model import NODE_ID, RemovedObject
from ledger.plan.records import get_removed_fields
from ledger.plan.saved import Resource
from ledger.review.changes import mask_identity
from ledger.review.page import Page


def print_executed_deletes(
    page: Page, resources: Sequence[Resource], secrets: SecretFields, *, detail: bool, committed: bool
) -> None:
    """Print every object that disappears, in plan order. Unlike other lists, this one is never shortened."""
    removed = [item for resource in resources for item in resource.cascade]
    if not removed:
        return
    title = f"Objects to delete ({len(removed):,}): removed from the destination."
    page.add_line(Text(title if committed else f"{title} Applying needs --allow-deletes.", style="bold red"))
    counts = sorted(Counter(item.kind for item in removed).items())
    page.add_line(Text(", ".join(f"{count:,} {format_name(kind)}" for kind, count in counts), style="bold"), 2)
    for resource in resources:
        cause = (resource.line.reason or resource.line.origin) if resource.line else None
        for index, item in enumerate(resource.cascade):
            indent = 6 if index else 4
            text = Text(f"- {format_object(item.kind, item.identity, secrets=secrets)}", style="red")
            text.append(f"  id {format_name(item.id)}", style="dim")
            if note := "by cascade" if index else cause:
                text.append(f"  {format_name(note)}", style="italic")
            page.add_line(text, indent)
            is_keyless = NODE_ID in item.identity  # Only its fields tell a reviewer which object this is.
            _print_fields(page, item, get_removed_fields(item) if detail or is_keyless else {}, secrets, indent + 4)
    page.add_blank()


def _print_fields(
    page: Page, item: RemovedObject, fields: Mapping[str, Any], secrets: SecretFields, indent: int
) -> None:
    for name, value in fields.items():
        shown = format_field(item.kind, name, value, secrets=secrets)
        page.add_line(Text.assemble((format_name(name), "bold"), f": was {shown}"), indent)
    for name in item.secrets:
        page.add_line(Text(f"{format_name(name)}: not restorable (passwords are never stored)", style="yellow"), indent)


def print_blocked_deletes(page: Page, resources: Sequence[Resource], secrets: SecretFields) -> None:
    """Print each delete that is left out of the plan, with what blocks it."""
    if blocked := [resource for resource in resources if resource.blocker]:
        title = f"Blocked deletes ({len(blocked):,}): left out of the plan. These objects stay at the destination."
        page.add_line(Text(title, style="bold yellow"))
        for name, reason in sorted((format_object(r.kind, r.identity, secrets=secrets), r.blocker) for r in blocked):
            page.add_line(Text(f"! {name}: {escape_text(reason)}"), 2)
        page.add_blank()


def build_cascade_records(cascade: Sequence[RemovedObject], secrets: SecretFields) -> list[dict[str, Any]]:
    """Return the objects that a delete removes as JSON, with secret values masked."""
    return [
        {
            "id": item.id,
            "kind": item.kind,
            "identity": mask_identity(item.kind, item.identity, secrets),
            "values": mask_identity(item.kind, item.values, secrets),
            "links": item.links,
            "not_restorable": item.secrets,
        }
        for item in cascade
    ]
