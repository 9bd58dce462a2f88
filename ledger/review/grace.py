"""Functions that list the objects whose deletion is postponed by a grace period.

With the ``prune_after`` setting, an object that disappears from its source is deleted only after a delay, called the
grace period. The list appears in the review of a plan and in the status of a sync.
"""

from collections.abc import Sequence

from rich.text import Text

from ledger.core.text import escape_text, format_duration
from ledger.plan.describe import format_object
from ledger.plan.grace import GraceSummary, format_due_date, summarise_grace
from ledger.plan.saved import Resource, SavedPlan
from ledger.review.changes import split_numbers
from ledger.review.printer import Printer

_TITLE = "Left alone ({:,}): in a grace period. These objects are deleted when their grace period ends."


def print_grace(printer: Printer, saved: SavedPlan, resources: Sequence[Resource], *, detail: bool) -> None:
    """Print the postponed deletes of a plan by date and kind or, with ``detail``, one by one."""
    lines = [resource.line for resource in resources if resource.line and resource.due_at]
    if not detail:
        print_grace_summary(printer, summarise_grace(lines), period=saved.manifest.prune_after)
        return
    texts = [f"* {format_object(line.kind, line.identity)}: {escape_text(line.reason or '')}" for line in lines]
    printer.add_section(_TITLE.format(len(texts)), "bold", [Text(text) for text in sorted(texts, key=split_numbers)])


def print_grace_summary(printer: Printer, summary: GraceSummary, *, period: int | None = None) -> None:
    """Print each date with its objects, if there are any. ``period`` is the ``prune_after`` of a plan, in seconds."""
    undated = f"Due {format_duration(period)} after this plan is applied" if period else "Not released yet"
    lines = []
    previous_heading = None
    for group in summary.groups:
        heading = f"Due at {format_due_date(group.due_at)}" if group.due_at else undated
        if heading != previous_heading:
            lines.append(Text(heading))
            previous_heading = heading
        lines.append(Text(f"  * {group.count:,} {group.kind}: {group.names}"))
    if summary.unlisted:
        lines.append(Text(f"… {summary.unlisted:,} more; `plan --prune --detail` lists all"))
    printer.add_section(_TITLE.format(summary.count), "bold", lines)
