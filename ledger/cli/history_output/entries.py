"""Describe the entries of a history in the words that all of its tables share."""

from collections.abc import Mapping, Sequence
from typing import Any

from ledger.audit.history.changes import FieldChange, label_equal_values
from ledger.audit.history.found_values import FoundDeletion, FoundValue
from ledger.audit.history.notes import Note
from ledger.audit.history.object_history import (
    HistoryEntry,
    TimelineItem,
    ValueChange,
)
from ledger.audit.history.signoff import Signoff
from ledger.cli.output import (
    format_time,
    print_line,
    stderr,
)
from ledger.core.principal import join_principals
from ledger.core.text import quote_reason
from ledger.events.bodies.operations import EFFECT_LABELS
from ledger.lifecycle.run import label_outcome
from ledger.plan.coverage import describe_source_edits
from ledger.plan.describe import format_object, format_pair, format_value
from ledger.store.history import Node

TERMINAL_ROWS = 40
"""The maximum number of changes to show at a terminal."""
OPTIONAL_COLUMNS = ("in_doubt", "triggered_by", "approver", "resumer", "merged_at")
"""Columns that are shown only if a row has a value."""
FOLDED_COLUMNS = ("component", "field", "value", "changes", "reason", "in_doubt", "outcome")
FOUND = "found in Infrahub"


def print_how_to_see_all(shown: str) -> None:
    """Say that the terminal shows only the latest entries, and how to get the rest."""
    stderr.print(
        f"These are the latest {shown}. To see all, add `| less` or `--output csv`, or choose an earlier period with "
        "`--to`."
    )


def describe_origin(entry: TimelineItem | None) -> str:
    """Return when an entry was recorded, and who caused it."""
    if entry is None:
        return "No confirmed write"
    if isinstance(entry, FoundValue):
        return f"{format_time(entry.recorded_at)}, found by a sync of {entry.source}, author unknown"
    if isinstance(entry, Note):
        reason = f": {entry.reason}" if entry.reason else ""
        return f"{format_time(entry.time)}, {entry.attribution}{reason}"
    origin = f"{format_time(entry.recorded_at)}, by {entry.committer} for {entry.source}"
    if entry.reason:
        origin += f": {entry.reason}"
    if entry.triggered_by:
        origin += f" (triggered by {join_principals(entry.triggered_by)})"
    if entry.resumption:
        origin += f" (resumed by {entry.resumption.principal})"
    return origin


def print_heading(node: Node, *, with_id: bool = True) -> None:
    """Print the line that names an object and its destination."""
    heading = f"{format_object(node.kind, node.identity)} on {node.url} [{node.branch}]"
    print_line(f"{heading}, id {node.node_id}" if with_id and node.node_id is not None else heading)


def add_optional_columns(rows: Sequence[Mapping[str, Any]], columns: Sequence[str]) -> list[str]:
    """Return ``columns``, followed by each optional column in which a row has a value."""
    return [*columns, *(name for name in OPTIONAL_COLUMNS if any(row.get(name) for row in rows))]


def print_deletion(delete: HistoryEntry, *, with_event: bool = True) -> None:
    """Print who deleted an object, and what caused the delete."""
    verb = "was" if delete.outcome == "applied" else "may have been"
    cause = f" with {delete.cause.kind} '{delete.cause.name}'" if delete.cause else ""
    event = f" (event {delete.position:,})" if with_event else ""
    print_line(
        f"This object {verb} deleted{cause} by {delete.committer} at {format_time(delete.recorded_at)},"
        f" in run {delete.run_id} of source {delete.source}{event}.",
        "red",
    )
    if statement := describe_source_edits(delete.source, delete.source_edits):
        print_line(f"The cause {statement}")


def print_found_deletion(found: FoundDeletion, *, with_event: bool = True) -> None:
    """Print which run found that an object had been deleted in Infrahub."""
    event = f" (event {found.position:,})" if with_event else ""
    print_line(
        f"This object was deleted in Infrahub, as run {found.run_id} of source {found.source} found"
        f" at {format_time(found.recorded_at)}{event}.",
        "red",
    )


def print_approvals(entries: Sequence[HistoryEntry]) -> None:
    """Print who approved or confirmed each run of some entries."""
    approvals = {entry.run_id: ("approved", entry.approval) for entry in entries if entry.approval}
    acceptances = {entry.run_id: ("confirmed", entry.release) for entry in entries if entry.release}
    for run_id, (verb, signoff) in (acceptances | approvals).items():
        time, reason = format_time(signoff.at), format_reason(signoff.reason)
        print_line(f"Run {run_id} was {verb} by {signoff.principal} at {time}{reason}")


def print_resumptions(entries: Sequence[HistoryEntry]) -> None:
    """Print who resumed the runs of some entries."""
    resumptions = {(entry.run_id, entry.resumption.at): entry.resumption for entry in entries if entry.resumption}
    for (run_id, time), resumption in resumptions.items():
        reason = format_reason(resumption.reason)
        print_line(f"Run {run_id} was resumed by {resumption.principal} at {format_time(time)}{reason}")


def format_reason(reason: str | None) -> str:
    """Return a reason as the end of a sentence, or nothing if there is no reason."""
    return f". Reason: {quote_reason(reason)}" if reason else ""


def print_changed_mappings(entries: Sequence[HistoryEntry | FieldChange]) -> None:
    """Print a warning for each run that used a new mapping."""
    for run_id, source in {entry.run_id: entry.source for entry in entries if entry.is_mapping_changed}.items():
        print_line(
            f"Mapping changed: run {run_id} used a different mapping from the previous run of {source}.", "yellow"
        )


def print_merges(entries: Sequence[HistoryEntry | FieldChange], *, with_event: bool = True) -> None:
    """Print the merge of each run that wrote to a branch."""
    merges = {entry.run_id: entry.merge for entry in entries if entry.merge}
    for run_id, merge in merges.items():
        actor = f" by the Infrahub account {merge.merged_by}" if merge.merged_by else ""
        proposal = f" through {merge.proposal_url}" if merge.proposal_url else ""
        event = f" (event {merge.position:,})" if with_event else ""
        print_line(
            f"Run {run_id} wrote to branch {merge.branch}, which was merged{actor} at {format_time(merge.merged_at)}"
            f"{proposal}{event}."
        )


def describe_entry(entry: HistoryEntry) -> dict[str, Any]:
    """Return the cells of an attempt to write."""
    return {
        **dict(entry),
        "recorded_at": format_time(entry.recorded_at),
        "outcome": _describe_outcome(entry),
        "actor": str(entry.committer),
        "triggered_by": join_principals(entry.triggered_by) or None,
        "approver": str(entry.approval.principal) if entry.approval else None,
        "resumer": str(entry.resumption.principal) if entry.resumption else None,
        "merged_at": format_time(entry.merge.merged_at) if entry.merge else None,
    }


def describe_finding_run(found: FoundValue) -> dict[str, Any]:
    """Return the cells that name the run which found a value."""
    return {
        "position": found.position,
        "recorded_at": format_time(found.recorded_at),
        "source": found.source,
        "run_id": found.run_id,
    }


def _describe_outcome(entry: HistoryEntry) -> str:
    if entry.effect is not None:
        return f"{label_outcome(entry.outcome)} ({EFFECT_LABELS[entry.effect]})"
    return label_outcome(entry.outcome)


def format_note(note: Note) -> str:
    """Return what has happened, after the name of the field if the note has one."""
    return f"{note.field}: {note.describe()}" if note.field else note.describe()


def format_source_edits(write: HistoryEntry | FieldChange, field: str | None = None) -> str:
    """Return a remark on who made the change in the source, if that is known."""
    statement = describe_source_edits(write.source, write.source_edits, field)
    return f" ({statement})" if statement else ""


def format_choice(choice: Signoff | None) -> str:
    """Return a remark on who chose a value in a conflict, if anybody did."""
    return f" (chosen by {choice.principal}: {format_value(choice.reason)})" if choice else ""


def format_found_name(write: HistoryEntry | FieldChange) -> str:
    """Return a remark on the name that Infrahub had for the object, if it was a different one."""
    return f" (found in Infrahub as {write.found_name})" if write.found_name else ""


def format_change(name: str, change: ValueChange | FieldChange) -> str:
    """Return a field's name with its old and new values."""
    new = format_value(change.new)
    if not change.is_old_known:
        return f"{name}: {new}"
    if label := label_equal_values(change):
        return f"{name}: {new} ({label})"
    old, new = format_pair(change.old, change.new)
    if not change.is_old_checked:
        old += " (unchecked)"
    if change.edit_author:
        return f"{name}: {old} → {new} (the old value was {change.edit_author.describe_statement()})"
    return f"{name}: {old} → {new}"
