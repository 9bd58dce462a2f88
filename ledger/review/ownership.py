"""The parts of a review that show conflicts, shared objects, orphans and changed claims."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from rich.text import Text

from ledger.core.text import format_count
from ledger.plan.coverage import ConflictStatus, FieldConflict
from ledger.plan.describe import SecretFields, format_name, format_object
from ledger.plan.model import collect_removed
from ledger.plan.saved import Resource, SavedPlan
from ledger.review.changes import mask_identity, mask_value
from ledger.review.page import Page

_HEADINGS: Mapping[ConflictStatus, tuple[str, str]] = {
    "open": ("Conflicts ({:,}): left out of the plan, because another source owns the field", "bold yellow"),
    "changed": ("Conflicts ({:,}): not reverted, because they have changed since the run", "bold yellow"),
    "forced": ("Conflicts taken over with --force-conflicts ({:,})", "bold red"),
    "prevails": ("Conflicts taken over by precedence ({:,})", "bold"),
    "overruled": ("Conflicts overruled by precedence ({:,}): left out of the plan", "bold"),
}


def print_conflicts(page: Page, resources: Sequence[Resource], secrets: SecretFields, *, limit: int | None) -> None:
    """Print up to ``limit`` conflicts of each status, with both values and the owner."""
    conflicts = _list_conflicts(resources)
    for status, (heading, style) in _HEADINGS.items():
        lines = sorted(
            describe_conflict(resource, item, secrets) for resource, item in conflicts if item.status == status
        )
        if not lines:
            continue
        page.add_line(Text(heading.format(len(lines)), style=style))
        for line in lines[:limit]:
            page.add_line(Text(f"* {line}"), 2)
        if limit is not None and len(lines) > limit:
            page.add_line(Text(f"* … {len(lines) - limit:,} more; --detail lists all"), 2)
        if status == "open":
            hint = "Make the sources agree, give one precedence in the settings, or plan with --force-conflicts."
            page.add_line(Text(hint, style="dim"), 2)
        page.add_blank()


def build_conflict_records(resource: Resource, secrets: SecretFields) -> list[dict[str, Any]]:
    """Return the conflicts of a resource as JSON. Each names the object with the field, which may be a peer."""
    records = []
    for _, conflict in _list_conflicts([resource]):
        kind, identity = conflict.locate(resource.kind, resource.identity)
        records.append(
            {
                "kind": kind,
                "identity": mask_identity(kind, identity, secrets),
                "field": conflict.field,
                "value": mask_value(kind, conflict.field, conflict.value, secrets),
                "owner": conflict.owner,
                "owner_value": mask_value(kind, conflict.field, conflict.owner_value, secrets),
                "status": conflict.status,
            }
        )
    return records


def print_shared(page: Page, resources: Sequence[Resource]) -> None:
    """Print how many updates affect objects that other sources also map."""
    shared = [resource.line.shared_with for resource in resources if resource.line and resource.line.shared_with]
    if shared:
        counts = Counter(source for sources in shared for source in sources)
        by_source = ", ".join(f"{format_name(source)} ({count:,})" for source, count in sorted(counts.items()))
        subject = "update affects an object" if len(shared) == 1 else "updates affect objects"
        page.add_line(Text(f"{len(shared):,} {subject} shared with another source: {by_source}"))
        page.add_blank()


def print_released(page: Page, saved: SavedPlan, kind: str | None) -> None:
    """Print how many objects of each kind the source has dropped, if no recorded deletes can show them."""
    if saved.manifest.delete_operations_computed and saved.manifest.source_snapshot:  # Documents record none.
        return
    removed = collect_removed(saved.operations)
    released = (item for item in saved.claims or () if item.claim is None and item.node not in removed)
    counts = Counter(item.kind for item in released if kind in (None, item.kind))
    if counts:
        title = f"No longer mapped by this source ({counts.total():,}). These objects stay at the destination."
        page.add_line(Text(title, style="bold"))
        for name, count in sorted(counts.items()):
            page.add_line(Text(f"{count:,} {format_name(name)}"), 2)
        page.add_blank()


def describe_delete(resource: Resource, saved: SavedPlan) -> str:
    """Return the heading under which a recorded delete is listed."""
    if resource.line is not None and resource.line.orphan_of is not None:
        return f"orphans of {format_name(resource.line.orphan_of)}, which no longer maps them"
    return "ownership unknown" if saved.manifest.claims is None else "claimed by no source"


def describe_claims(saved: SavedPlan) -> str:
    """Describe how a plan changes the claims of its source."""
    if saved.manifest.claims is None:
        return "unknown (planned without ownership)"
    count = saved.manifest.claims.count
    return f"changed on {format_count(count, 'object')}" if count else "unchanged"


def _list_conflicts(resources: Sequence[Resource]) -> list[tuple[Resource, FieldConflict]]:
    return [(resource, item) for resource in resources if resource.line for item in resource.line.conflicts]


def describe_conflict(resource: Resource, conflict: FieldConflict, secrets: SecretFields) -> str:
    """Describe a conflict with both values and the owner."""
    kind, identity = conflict.locate(resource.kind, resource.identity)
    value, owner_value = conflict.format_values(kind, secrets)
    label = f"{format_object(kind, identity, secrets=secrets)} {format_name(conflict.field)}"
    if conflict.status == "changed":
        holder = f", which {format_name(conflict.owner)} claims" if conflict.owner else ""
        return f"{label}: was {value} before the run, and is now {owner_value}{holder}"
    return f"{label}: this source has {value}, the owner {format_name(conflict.owner)} has {owner_value}"
