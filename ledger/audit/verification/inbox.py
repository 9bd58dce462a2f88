"""The ``commands`` level: comparison of the inbox with the log.

Changing a command's state could block a run or execute it again. The correct state follows from the log, because a
command is closed in the transaction that ends its run. The inbox's own timestamps and sender cannot be verified.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Any

from ledger.audit.model.records import try_parse_object
from ledger.audit.model.report import LevelReport
from ledger.events.catalog import BY_WRITER, CRASH_ERRORS
from ledger.events.commit import Policy
from ledger.store.inbox import AuditedCommand, UnmatchedEvent

_OPEN, _DONE, _REFUSED = frozenset({"open"}), frozenset({"done"}), frozenset({"refused"})


async def check_commands(commands: AsyncIterator[AuditedCommand], report: LevelReport) -> None:
    """Compare each command of a binding with the log."""
    async for command in commands:
        report.checked += 1
        _check_position(command, report)
        _check_state(command, report)
        _check_content(command, report)
    report.finish()


def report_missing_commands(events: Sequence[UnmatchedEvent], report: LevelReport) -> None:
    """Report lifecycle events whose command is missing from the inbox.

    After a crash, the next writer resumes or refuses a run under its original command, so those events are exempt.
    """
    for event in events:
        actor = _parse_body(event.body).get("actor")
        if (event.kind == "run.resumed" and actor == BY_WRITER) or (event.kind == "plan.refused" and actor is None):
            continue
        report.add(
            "CommandMissing",
            f"The inbox has no command for event {event.position:,} ({event.kind}) of run {event.run_id}.",
            checked=f"the command that led to {event.kind} of run {event.run_id}",
            expected="a command received since the run last ended",
            found="none",
            position=event.position,
        )


def _check_position(command: AuditedCommand, report: LevelReport) -> None:
    """Check that commands are numbered without gaps and that none precedes its run's commit."""
    if command.inbox_id != command.row_number:
        _report_mismatch(command, report, "the number", str(command.row_number), str(command.inbox_id))
    commit, position = command.committed_at, command.position
    if commit is None or (position != commit if command.kind == "commit" else position < commit):
        expected = f"a commit at {position}" if command.kind == "commit" else f"a commit at or before {position}"
        _report_mismatch(
            command, report, "the position", expected, "none" if commit is None else f"a commit at {commit}"
        )


def _check_state(command: AuditedCommand, report: LevelReport) -> None:
    expected = _get_allowed_states(command)
    if command.state not in expected:
        _report_mismatch(command, report, "the state", " or ".join(sorted(expected)), command.state)


def _get_allowed_states(command: AuditedCommand) -> frozenset[str]:
    """Return the states of a command that are consistent with the log."""
    end = command.end_kind
    if command.kind == "stop":
        # If the run ended before the stop took effect, the command stays open until a writer closes it.
        return _OPEN if end is None else _OPEN | _DONE
    if end is None:
        return _OPEN
    if end == "plan.refused":
        return _REFUSED
    if end == "plan.superseded":  # Another run's command appends it, whatever the state of this one.
        return _OPEN | _DONE | _REFUSED
    # After a crash, the in-flight operation's outcome is recorded together with the end of the run.
    return (
        _get_states_after_crash(command)
        if str(_parse_body(command.unknown_body).get("error")) in CRASH_ERRORS
        else _DONE
    )


def _get_states_after_crash(command: AuditedCommand) -> frozenset[str]:
    try:
        policy = Policy.model_validate(_parse_body(command.body).get("policy", {}))
    except ValueError:
        return _OPEN | _DONE  # The policy was written by another version.
    return _DONE if policy.on_crash == "stop" else _OPEN


def _check_content(command: AuditedCommand, report: LevelReport) -> None:
    """Check that a resume command's actor, reason and policy match the event that it caused."""
    start_kind = command.first_kind
    if command.kind != "resume" or start_kind not in ("run.started", "run.resumed"):
        return
    requested, recorded = _parse_body(command.body), _parse_body(command.first_body)
    # run.started has an actor only if it resumed a refused run, and never in older logs.
    names = ("reason",) if start_kind == "run.resumed" or recorded.get("actor") is not None else ()
    differing = [name for name in names if requested.get(name) != recorded.get(name)]
    if not _includes_policy(requested.get("policy"), recorded.get("policy")):
        differing.append("policy")
    if differing:
        _report_mismatch(
            command, report, "the content", f"the values in {start_kind}", f"a different {', '.join(differing)}"
        )


def _parse_body(data: bytes | None) -> dict[str, Any]:
    return try_parse_object(data or b"") or {}


def _includes_policy(requested: Any, recorded: Any) -> bool:
    """Return whether the recorded policy includes the requested one. A newer version may have added defaults."""
    return isinstance(requested, dict) and isinstance(recorded, dict) and requested.items() <= recorded.items()


def _report_mismatch(command: AuditedCommand, report: LevelReport, subject: str, expected: str, found: str) -> None:
    report.add(
        "CommandMismatch",
        f"{subject.capitalize()} of command {command.inbox_id} (run {command.run_id}) does not match the log.",
        checked=f"command {command.inbox_id}, to {command.kind} run {command.run_id}: {subject}",
        expected=expected,
        found=found,
        position=command.committed_at or command.position,
    )
