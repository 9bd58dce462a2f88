"""The parts of a review that show which source last wrote an object."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from rich.text import Text

from ledger.plan.artifact.saved_plan import Resource
from ledger.plan.format.canonical import object_key
from ledger.plan.format.describe import format_name
from ledger.review.context import LastWriter, ReviewContext
from ledger.review.page import Page

UNKNOWN_WRITER = "never written through this ledger"


def get_last_writer(resource: Resource, ledger: ReviewContext) -> LastWriter | None:
    """Return the latest write to a resource, if the ledger has one."""
    if ledger.last_writers is None:
        return None
    return ledger.last_writers.get(object_key(resource.kind, resource.identity))


def get_other_writer(resource: Resource, ledger: ReviewContext, source: str | None) -> LastWriter | None:
    """Return the latest write if the plan creates or updates the resource and another source wrote it last."""
    if resource.action not in ("create", "update"):
        return None
    writer = get_last_writer(resource, ledger)
    return None if writer is None or writer.source == source else writer


def describe_last_writer(resource: Resource, ledger: ReviewContext) -> str:
    """Return the heading under which a recorded delete is listed."""
    if ledger.last_writers is None:
        return "last writer not looked up"
    writer = get_last_writer(resource, ledger)
    return UNKNOWN_WRITER if writer is None else f"last written by {format_name(writer.source)}"


def print_other_writers(page: Page, resources: Sequence[Resource], ledger: ReviewContext, source: str | None) -> None:
    """Print how many creates and updates affect objects of other sources."""
    counts = Counter(
        (resource.action, writer.source)
        for resource in resources
        if (writer := get_other_writer(resource, ledger, source)) is not None
    )
    for action in ("update", "create"):
        sources = {name: count for (counted_action, name), count in sorted(counts.items()) if counted_action == action}
        total = sum(sources.values())
        if total:
            by_source = ", ".join(f"{format_name(name)} {count:,}" for name, count in sources.items())
            subject = f"{action} affects an object" if total == 1 else f"{action}s affect objects"
            page.add_line(Text(f"{total:,} {subject} that another source wrote last: {by_source}", style="bold yellow"))
    if counts:
        page.add_blank()
