"""Print the timeline of a period, with one table for each run and for each decision."""

from collections.abc import AsyncIterator, Sequence
from itertools import groupby
from typing import Any

from ledger.app.reports.history import HistoryReader
from ledger.audit.history.changes import FieldChange
from ledger.audit.history.notes import Note
from ledger.audit.history.timeline import Entry
from ledger.cli.history_output.entries import (
    TERMINAL_ROWS,
    format_change,
    format_choice,
    format_found_name,
    format_note,
    format_reason,
    format_source_edits,
    print_changed_mappings,
    print_how_to_see_all,
    print_merges,
)
from ledger.cli.output import (
    format_time,
    get_stdout,
    print_line,
    print_long_table,
)
from ledger.core.principal import join_principals
from ledger.core.text import format_count

_TERMINAL_FIELDS = 1000
"""The number of changed fields to read for a terminal. All fields of a deleted object share one row."""
CHANGE_COLUMNS = ("time", "action", "kind", "name", "changes")
_NO_CHANGES = "No recorded change matches these filters."


async def print_period(selected: HistoryReader, *, verbose: bool) -> None:
    """Print the latest entries at a terminal, and otherwise all."""
    if get_stdout().isatty():
        has_changes = await _print_latest_changes(selected, verbose=verbose)
    else:
        has_changes = await _print_all_changes(selected.iter_timeline(), verbose=verbose)
    if not has_changes:
        print_line(_NO_CHANGES)


async def _print_latest_changes(selected: HistoryReader, *, verbose: bool) -> bool:
    fields = await selected.list_latest(_TERMINAL_FIELDS)
    fields.sort(key=lambda change: change.time, reverse=True)  # This interleaves the bindings.
    changes = fields if verbose else _collapse_deletes(fields, None)
    shown = changes[:TERMINAL_ROWS]
    print_changes(shown, None, verbose=verbose)
    if len(changes) > TERMINAL_ROWS or len(fields) >= _TERMINAL_FIELDS:
        print_how_to_see_all(format_count(len(shown), "change"))
    return bool(changes)


def _collapse_deletes(changes: Sequence[Entry], previous: Entry | None) -> list[Entry]:
    """Keep only the first field of each deleted object. ``previous`` is the last change of the page before."""
    kept = []
    for change in changes:
        continues_delete = change.action == "delete" and previous is not None and _is_same_write(change, previous)
        if not continues_delete:
            kept.append(change)
        previous = change
    return kept


def _is_same_write(change: Entry, other: Entry) -> bool:
    """Return whether two fields belong to one write of one object."""
    is_same_place = change.key._replace(field="") == other.key._replace(field="")
    return is_same_place and (change.url, change.branch) == (other.url, other.branch)


async def _print_all_changes(pages: AsyncIterator[list[Entry]], *, verbose: bool) -> bool:
    previous = None
    async for page in pages:
        changes = page if verbose else _collapse_deletes(page, previous)
        print_changes(changes, previous, verbose=verbose)
        previous = page[-1]
    return previous is not None


def print_changes(changes: Sequence[Entry], previous: Entry | None, *, verbose: bool) -> None:
    """Print a table under each run, resumption or decision, because its people and reasons do not fit into each row.

    ``previous`` is the last change of the page before, whose table may continue.
    """
    for origin, group in groupby(changes, _get_origin):
        own = list(group)
        if previous is None or origin != _get_origin(previous):
            _print_origin(own[0], verbose=verbose)
        previous = own[-1]
        rows = [
            _describe_note(item) if isinstance(item, Note) else _describe_change(item, verbose=verbose) for item in own
        ]
        print_long_table(rows, CHANGE_COLUMNS, folded=("name", "changes"))
        print_line("")


def _get_origin(entry: Entry) -> tuple[Any, ...]:
    """Return what the entries under one heading share."""
    if isinstance(entry, Note):
        return entry.log_binding_id, entry.run_id, entry.position
    return entry.logged_run, entry.resumption


def _print_origin(change: Entry, *, verbose: bool) -> None:
    print_line(f"Run {change.run_id} of source {change.source} on {change.url} [{change.branch}]", "bold")
    if isinstance(change, Note):
        attribution = change.attribution
        print_line(f"{attribution[0].upper()}{attribution[1:]}{format_reason(change.reason)}")
        return
    print_line(f"Submitted by {change.committer}{format_reason(change.reason)}")
    if change.triggered_by:
        print_line(f"Triggered by {join_principals(change.triggered_by)}")
    approval_reason = format_reason(change.approval_reason)
    if change.approver:
        print_line(f"Approved by {change.approver}{approval_reason}")
    if change.releaser:
        print_line(f"Confirmed by {change.releaser}{approval_reason}")
    if resumption := change.resumption:
        print_line(f"Resumed by {resumption.principal}{format_reason(resumption.reason)}")
    print_changed_mappings([change])
    print_merges([change], with_event=verbose)


def _describe_note(note: Note) -> dict[str, Any]:
    return {
        "time": format_time(note.time),
        "action": note.label,
        "kind": note.kind,
        "name": note.name,
        "changes": format_note(note),
    }


def _describe_change(change: FieldChange, *, verbose: bool) -> dict[str, Any]:
    if change.action == "delete" and not verbose:
        text = "the whole object" + format_source_edits(change)
    else:
        authors = format_choice(change.choice) + format_source_edits(change, change.field)
        text = format_change(change.field or "all fields", change) + authors
    return {
        "time": format_time(change.time),
        "action": change.action if change.confirmed else f"{change.action} (in doubt)",
        "kind": change.kind,
        "name": change.name + format_found_name(change),
        "changes": text,
    }
