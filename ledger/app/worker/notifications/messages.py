"""Build the text of notifications.

A notification may name objects, columns and error codes. It never quotes field values or error messages, because they
could contain secrets.
"""

import re
from collections import Counter
from collections.abc import Sequence

from ledger.app.settings import Subject
from ledger.app.worker.notifications.outbox import Notification, RunFailure, RunKey
from ledger.core.text import format_count, join_examples, join_reasons, shorten_text
from ledger.database.log import BindingRow
from ledger.events.run_state import RUN_STATES, RunState
from ledger.lifecycle.approvals import Approval
from ledger.lifecycle.proposals import Proposal
from ledger.lifecycle.run import Run
from ledger.lifecycle.sync_status import SyncStatus
from ledger.plan.report import Problem, UnmappedColumn, format_update_command
from ledger.store.ownership import ObjectConflict

_MAX_LISTED_CONFLICTS = 5
_MAX_LISTED_COLUMNS = 10
_MAX_NAME_LENGTH = 80

_MARKUP = re.compile(r"[@<&#~\]:](?=\S)|/(?=/)|(?<=[^\W\d])\.(?=\S)|\.(?=[^\W\d])")
"""The characters that chat services use to detect links and mentions. A dot between digits is harmless."""

_PLAIN_PATH = re.compile(r"/?([\w .-]+/)*[\w .-]+")
_ZERO_WIDTH_SPACE = "\u200b"


# Runs and conflicts


def describe_request(row: BindingRow, approval: Approval, run: Run | None) -> Notification:
    """Return the message for a run that waits for a decision."""
    title = f"{_escape_markup(run.title)}. " if run else ""
    labels = ", ".join(dict.fromkeys(hold.label for hold in approval.request.holds))
    reasons = _escape_markup(join_reasons(approval.request.reasons))
    return Notification(
        subject="approval_needed",
        about=approval.request.source,
        text=f"{title}Run {approval.run_id} on {row.binding} is waiting for a decision ({labels}): {reasons}.",
        path=f"/bindings/{row.id}/runs/{approval.run_id}/review",
        request=RunKey(row.id, approval.run_id),
    )


def describe_failed_run(row: BindingRow, source: str, run: Run, state: RunState, failure: RunFailure) -> Notification:
    """Return the message for a run that has ended in ``state``. It may have been resumed since."""
    return Notification(
        subject="run_failed",
        about=source,
        text=f"Run {run.run_id} on {row.binding} {_describe_ending(run, state, failure)}.",
        path=f"/bindings/{row.id}/runs/{run.run_id}",
    )


def _describe_ending(run: Run, state: RunState, failure: RunFailure) -> str:
    phrase = RUN_STATES[state].phrase
    if failure.codes:
        return f"{phrase} with {', '.join(failure.codes)}"
    operation_id = failure.operation_id
    if operation_id is None:
        return phrase
    outcomes = {operation.operation_id: operation.outcome for operation in run.attempts}
    if outcomes.get(operation_id) == "failed":
        return f"failed at operation {operation_id}"
    if outcomes.get(operation_id) == "unknown":
        return f"{phrase} at operation {operation_id}, whose outcome is in doubt"
    return f"{phrase} at operation {operation_id}, which has since been applied"


def describe_conflicts(row: BindingRow, new: Sequence[ObjectConflict], open_count: int) -> Notification:
    """Return one message for all new conflicts of a destination."""
    counts: Counter[str] = Counter()
    for _, owned, conflict, _ in new:
        counts[f"{conflict.source} disagrees with {conflict.owner} on {owned.kind}.{conflict.field}"] += 1
    lines = [f"{len(new)} new, {open_count} open."]
    lines += [f"{text} ({count})" for text, count in counts.most_common(_MAX_LISTED_CONFLICTS)]
    return Notification(subject="new_conflict", about=str(row.binding), text="\n".join(lines), path="/conflicts")


# Syncs


def describe_outage(sync: SyncStatus, error_code: str | None) -> Notification:
    """Return the message for a sync that has begun to fail, or that now fails for another cause."""
    cause = f" with {_quote_name(error_code)}" if error_code else ""
    last_success = f"{sync.last_success:%Y-%m-%d %H:%M %Z}" if sync.last_success else "never"
    return _describe_sync("sync_failing", sync, f"is failing{cause}. Last success: {last_success}.")


def describe_recovery(sync: SyncStatus) -> Notification:
    """Return the message for a sync that has succeeded after a reported failure."""
    return _describe_sync("sync_failing", sync, "works again.").model_copy(update={"is_recovery": True})


def describe_problems(sync: SyncStatus, new: Sequence[Problem]) -> Notification:
    """Return one message for all new problems of a sync."""
    codes = ", ".join(sorted({problem.code for problem in new}))
    return _describe_sync("new_problem", sync, f"has {format_count(len(new), 'new problem')} ({codes}).")


def describe_unmapped(sync: SyncStatus, new: Sequence[UnmappedColumn], config_file: str) -> Notification:
    """Return one message for all columns with newly unmapped values, with the command that maps them."""
    columns = [_describe_column(column) for column in new[:_MAX_LISTED_COLUMNS]]
    lines = ["has values that do not reach Infrahub:", join_examples(columns, len(new), "\n")]
    # Invisible spaces would break the command for whoever copies it.
    path = config_file if _PLAIN_PATH.fullmatch(config_file) else _escape_markup(config_file)
    lines.append(f"To map them, run: {format_update_command(path, sync.branch)}")
    return _describe_sync("values_not_mapped", sync, "\n".join(lines))


def _describe_column(column: UnmappedColumn) -> str:
    table, name = _quote_name(column.table), _quote_name(column.name)
    match column.cause:
        case "first_row":
            return f"The table {table} is not mapped."
        case "filled":
            return f"The column {name} of {table} is not mapped."
        case "outgrown":
            return f"The column {name} of {table} has values that do not fit its field."


def describe_rejection(sync: SyncStatus, run_id: str) -> Notification:
    """Return the message for a rejected run whose changes the source still asks for."""
    if run_id in sync.rejected_runs:
        predicate = f"still asks for the rejected changes of run {run_id}. Correct the source, or reopen the request."
    else:
        objects = format_count(sync.kept_by_run[run_id], "object")
        predicate = f"keeps {objects} that its source no longer has, because a person has rejected run {run_id}."
    return _describe_sync("changes_rejected", sync, predicate, run_id)


def describe_proposal(sync: SyncStatus, proposal: Proposal) -> Notification:
    """Return the message for an open Proposed Change."""
    return _describe_sync(
        "proposal_opened", sync, f"has changes that wait for a merge: {proposal.url}", proposal.run_id
    )


def _describe_sync(subject: Subject, sync: SyncStatus, predicate: str, run_id: str | None = None) -> Notification:
    """Return a message that starts with "The sync NAME", and links to the sync or to one of its runs."""
    destination = f" to {sync.url} [{sync.branch}]" if sync.url else ""
    text = f"The sync {sync.name}{destination} {predicate}"
    path = f"/syncs/{sync.name}" if run_id is None else f"/bindings/{sync.binding_id}/runs/{run_id}"
    return Notification(subject=subject, about=sync.name, text=text, path=path)


# Untrusted names


def _quote_name(name: str) -> str:
    return _escape_markup(shorten_text(name, _MAX_NAME_LENGTH))


def _escape_markup(text: str) -> str:
    """Return a text that names objects, in a form that looks the same but has no link or mention.

    Escape syntax differs between chat services, and does not stop them from linking ``example.com``. Invisible spaces
    work in every service.
    """
    return _MARKUP.sub(rf"{_ZERO_WIDTH_SPACE}\g<0>{_ZERO_WIDTH_SPACE}", text)
