"""Recovery of the operation that the previous writer left in flight.

The operation may or may not have been written, so it is recorded as unknown and its run as interrupted. One transaction
appends both events and clears the in-flight marker, which makes a crash during takeover safe.
"""

from __future__ import annotations

from collections.abc import AsyncIterator

from consumers.writer.errors import InvalidCommandError
from consumers.writer.history import read_history
from consumers.writer.inbox import parse_policy
from consumers.writer.lease import LeaseKeeper
from consumers.writer.outcomes import classify_crash
from consumers.writer.ports import LedgerPort
from consumers.writer.recorder import RunRecorder
from ledger.events.commit import PlanCommit
from ledger.plan.canonical import parse_json
from ledger.store.errors import IntegrityError
from ledger.store.inbox import CommandState, RunCommand
from ledger.store.log import InFlight


class UnknownMarkerError(IntegrityError):
    """The in-flight marker refers to an operation that is not in the ledger."""


async def record_interrupted_operation(ledger: LedgerPort, keeper: LeaseKeeper, marker: InFlight) -> None:
    """Append ``operation.unknown`` and ``run.interrupted``, and clear the in-flight marker.

    With ``on_crash: resume`` the run's command stays open and is executed next. With ``stop`` it is closed in the same
    transaction. The claim has already started the settle period.

    Raises:
        UnknownMarkerError: The run, its plan or the operation is not in the ledger.
        StoreError: The append failed.
    """
    binding_id = keeper.lease.binding_id
    commit = await ledger.get_run_commit(binding_id, marker.run_id)
    if commit is None:
        raise _unknown_marker_error(marker, "no commit of that run")
    operation_id = await _find_operation_id(ledger.iter_plan_lines(commit.plan_checksum), marker)
    history = await read_history(marker.run_id, ledger.iter_events(binding_id, run_id=marker.run_id))
    recorder = RunRecorder(keeper, history, operations_count=commit.operations_count)
    outcome = classify_crash()
    recorder.pending.append(
        recorder.build_operation_event(
            outcome.kind, outcome.body, operation_id=operation_id, ordinal=marker.ordinal, attempt=marker.attempt
        )
    )
    recorder.pending.append(recorder.build_terminal_event("run.interrupted", failed_operation=operation_id))
    await recorder.commit(
        in_flight=None, close_commands=await _find_commands_to_close(ledger, binding_id, marker.run_id, commit)
    )


async def _find_commands_to_close(
    ledger: LedgerPort, binding_id: int, run_id: str, commit: PlanCommit
) -> list[tuple[int, CommandState]]:
    active = [
        command
        for command in await ledger.list_open_commands(binding_id)
        if command.run_id == run_id and command.kind != "stop"
    ]
    return [(command.inbox_id, "done") for command in active if _stops_on_crash(command, commit)]


def _stops_on_crash(command: RunCommand, commit: PlanCommit) -> bool:
    try:
        return parse_policy(command, commit).on_crash == "stop"
    except InvalidCommandError:
        # Leave it open. It is refused with its own finding when it is executed.
        return False


async def _find_operation_id(lines: AsyncIterator[bytes], marker: InFlight) -> str:
    ordinal = 0
    async for line in lines:
        if ordinal == marker.ordinal:
            return str(parse_json(line)["operation_id"])
        ordinal += 1
    raise _unknown_marker_error(marker, f"a stored plan of {ordinal} operations")


def _unknown_marker_error(marker: InFlight, found: str) -> UnknownMarkerError:
    return UnknownMarkerError(
        f"Operation {marker.ordinal} of run {marker.run_id} is marked as in flight, but is not in the ledger.",
        checked=f"the operation in flight of run {marker.run_id}, ordinal {marker.ordinal}",
        expected="a committed run whose stored plan holds that operation",
        found=found,
        next_action="run `apply-ledger verify` to find the inconsistency",
    )
