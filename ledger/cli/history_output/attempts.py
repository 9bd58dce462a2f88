"""Print the history of one object and its components."""

from collections.abc import Sequence
from itertools import groupby
from typing import Any

from ledger.audit.history.found_values import FoundValue
from ledger.audit.history.notes import Note
from ledger.audit.history.object_history import (
    History,
    HistoryEntry,
    TimelineItem,
    ValueChange,
)
from ledger.audit.history.signoff import Signoff
from ledger.cli.history_output.entries import (
    FOLDED_COLUMNS,
    FOUND,
    TERMINAL_ROWS,
    add_optional_columns,
    describe_entry,
    describe_finding_run,
    describe_origin,
    format_change,
    format_choice,
    format_found_name,
    format_note,
    format_source_edits,
    print_approvals,
    print_changed_mappings,
    print_deletion,
    print_found_deletion,
    print_how_to_see_all,
    print_merges,
    print_resumptions,
)
from ledger.cli.output import (
    format_time,
    get_stdout,
    print_line,
    print_long_table,
    print_table,
)
from ledger.core.principal import join_principals
from ledger.plan.describe import format_value, quote_object
from ledger.store.history import END_OF_LOG, Node, Order

HISTORY_COLUMNS = ("position", "recorded_at", "outcome", "action", "source", "actor", "run_id", "reason", "changes")
COMPONENT_COLUMNS = (*HISTORY_COLUMNS[:4], "component", *HISTORY_COLUMNS[4:])
ATTEMPT_COLUMNS = ("position", "outcome", "action", "component", "changes")
"""The columns that remain under the heading of a run."""


def print_history(item: History, *, verbose: bool) -> None:
    """Print the timeline of an object, then that of its components, and then the decisions behind them."""
    for name in item.former_names:
        print_line(f"Former name: {name}", "dim")
    shown = _print_attempts([item], HISTORY_COLUMNS, verbose=verbose)
    effective = [entry for entry in item.entries if entry.outcome in ("applied", "unknown")]
    found_deletion = next((found for found in item.found_deletions if not found.has_returned), None)
    if found_deletion:
        print_found_deletion(found_deletion, with_event=verbose)
    elif not item.entries and not item.notes:
        print_line("None of the selected runs needed to write this object.")
    elif effective and effective[0].action == "delete":
        print_deletion(effective[0], with_event=verbose)
    if item.components:
        print_line("")
        print_line(f"Objects that belong to {item.node.name} ({len(item.components):,}):", "bold")
        shown += _print_attempts(item.components, COMPONENT_COLUMNS, verbose=verbose)
    print_changed_mappings(shown)
    print_approvals(shown)
    print_resumptions(shown)
    print_merges(shown, with_event=verbose)


def _print_attempts(histories: Sequence[History], columns: Sequence[str], *, verbose: bool) -> list[HistoryEntry]:
    """Print the timelines of some objects, and return the entries that are shown.

    A pipe gets one table. That table is too wide for a terminal, which gets the latest entries grouped by run.
    """
    if not verbose:
        columns = [column for column in columns if column != "position"]
    attempts = []
    for item in histories:
        attempts += [(entry, item.node) for entry in reversed(item.list_timeline())]
    attempts.sort(key=lambda attempt: _get_order(attempt[0]))
    if not get_stdout().isatty():
        rows = [_describe_attempt(entry, node) for entry, node in attempts]
        if rows:
            print_long_table(rows, add_optional_columns(rows, columns))
        return [entry for entry, _ in attempts if isinstance(entry, HistoryEntry)]

    latest = attempts[::-1][:TERMINAL_ROWS]
    table_columns = [column for column in columns if column in ATTEMPT_COLUMNS]
    for (run_id, *_), group in groupby(latest, lambda attempt: _get_heading_key(attempt[0])):
        own = list(group)
        print_line("")
        print_line(f"Run {run_id}", "bold")
        print_line(describe_origin(own[0][0]))
        rows = [_describe_attempt(entry, node) for entry, node in own]
        print_table(rows, table_columns, spare=("position",), folded=FOLDED_COLUMNS)
    if len(latest) < len(attempts):
        print_how_to_see_all(f"{len(latest)} of {len(attempts):,} attempts")
    return [entry for entry, _ in latest if isinstance(entry, HistoryEntry)]


def _get_heading_key(entry: TimelineItem) -> tuple[str, type, Signoff | int | None]:
    """Return what the entries under one heading share. A run can have several resumers, or several decisions."""
    if isinstance(entry, Note):
        return entry.run_id, Note, entry.position
    return entry.run_id, type(entry), entry.resumption if isinstance(entry, HistoryEntry) else None


def _get_order(entry: TimelineItem) -> Order:
    """Return the place of an entry. The values that a merge has found follow its writes."""
    return Order(entry.position, entry.branch_position if isinstance(entry, HistoryEntry) else END_OF_LOG)


def _describe_attempt(entry: TimelineItem, node: Node) -> dict[str, Any]:
    if isinstance(entry, Note):
        return _describe_note(entry) | {"component": node.name}
    if isinstance(entry, FoundValue):
        changes = f"{entry.field}: {format_value(entry.value)}"
        return describe_finding_run(entry) | {"outcome": FOUND, "component": node.name, "changes": changes}
    return describe_entry(entry) | {"component": node.name, "changes": _format_changes(entry)}


def _describe_note(note: Note) -> dict[str, Any]:
    return {
        "position": note.position,
        "recorded_at": format_time(note.time),
        "outcome": note.label,
        "source": note.source,
        "actor": str(note.principal),
        "triggered_by": join_principals(note.triggered_by) or None,
        "run_id": note.run_id,
        "reason": note.reason,
        "changes": format_note(note),
    }


def _format_changes(entry: HistoryEntry) -> str | None:
    texts = []
    for name, change in entry.changes.items():
        text = _format_link(name, change, entry) if change.link else format_change(name, change)
        texts.append(text + format_choice(change.choice))
    changes = ", ".join(texts)
    return changes + format_found_name(entry) + format_source_edits(entry) if changes else entry.error


def _format_link(name: str, change: ValueChange, entry: HistoryEntry) -> str:
    """Format a link change. Use the peer's name at the time, because a cable's name can change with its ends."""
    if entry.cause and entry.action == "update":
        peer = quote_object(entry.cause.kind, entry.cause.name)
    else:
        peer = format_value(change.new or change.old)
    unchecked = " (unchecked)" if change.is_old_known and not change.is_old_checked else ""
    return f"{name}: {change.link} {peer}{unchecked}"
