"""Stop commands, interrupts, shutdowns and waiting for a run."""

from __future__ import annotations

import asyncio

import pytest

from consumers.writer.errors import ArtifactNotLocalError
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.plan.model import PlannedOperation
from tests.support.fakes.scripted_destination import refused, unknown
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import tag


@pytest.mark.rules("G3", "P127")
async def test_g03_stop_takes_effect_between_two_operations(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b"), tag("c")])

    async def request_stop(operation: PlannedOperation) -> str:
        harness.ledger.stop("run-1", by="grace", reason="change window closed")
        return harness.destination.write(operation)

    harness.destination.answers = {operations[0].operation_id: [request_stop]}
    outcome = await harness.drain()
    assert outcome.ending == "run.stopped"
    assert outcome.exit_code is ExitCode.INTERRUPTED
    assert len(harness.destination.received) < 3
    stopped = harness.ledger.body("run.stopped")
    assert (stopped["by"], stopped["reason"]) == ("grace", "change window closed")
    assert stopped["last_ordinal"] == len(harness.destination.received) - 1
    assert [command.state for command in harness.ledger.commands] == ["done", "done"]
    assert harness.ledger.in_flight is None


async def test_pending_stop_precedes_first_operation(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    harness.ledger.stop("run-1")
    assert (await harness.drain()).ending == "run.stopped"
    assert harness.destination.received == []
    assert harness.ledger.body("run.stopped")["last_ordinal"] is None


async def test_stopped_run_is_resumed_where_it_stopped(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b")])
    harness.ledger.stop("run-1")
    await harness.drain()
    harness.ledger.resume("run-1")
    assert (await harness.drain()).ending == "run.applied"
    assert harness.destination.received == [operation.operation_id for operation in operations]


async def test_stop_while_an_operation_is_in_doubt_interrupts_the_run(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")], policy=Policy(on_unknown="converge"))

    async def stop_and_fail(operation: PlannedOperation) -> str:
        harness.ledger.stop("run-1")
        raise unknown()

    harness.destination.answers = {operations[0].operation_id: [stop_and_fail]}
    assert (await harness.drain()).ending == "run.interrupted"
    ended = harness.ledger.body("run.interrupted")
    assert ended["failed_operation"] == operations[0].operation_id
    assert [command.state for command in harness.ledger.commands] == ["done", "done"]


async def test_late_stop_is_closed(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    await harness.drain()
    late = harness.ledger.stop("run-1")
    harness.commit([tag("b")], run_id="run-2")
    assert (await harness.drain("run-2")).ending == "run.applied"
    assert harness.ledger.get_state(late) == "done"


async def test_later_commits_do_not_wait_for_a_stopped_run(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")], run_id="run-1")
    harness.commit([tag("b")], run_id="run-2")
    harness.destination.answers = {operations[0].operation_id: [refused()]}
    assert (await harness.drain("run-2")).ending == "run.applied"


async def test_interrupted_command_stops_its_run_after_the_operation_in_flight(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b")])
    interrupted = asyncio.Event()

    async def interrupt(operation: PlannedOperation) -> str:
        interrupted.set()
        return harness.destination.write(operation)

    harness.destination.answers = {operations[0].operation_id: [interrupt]}
    outcome = await harness.drain(interrupted=interrupted)
    assert outcome.ending == "run.stopped"
    assert harness.ledger.kinds("run-1") == ["run.started", "operation.applied", "run.stopped"]
    assert harness.ledger.body("run.stopped")["by"] == "ada"


@pytest.mark.parametrize("signal", ["interrupted", "shutdown"])
async def test_signal_leaves_other_users_run_open(harness: WriterHarness, signal: str) -> None:
    operations = harness.commit([tag("a"), tag("b")], run_id="theirs")
    harness.commit([tag("c")], run_id="ours")
    signal_event = asyncio.Event()

    async def send_signal(operation: PlannedOperation) -> str:
        signal_event.set()
        return harness.destination.write(operation)

    harness.destination.answers = {operations[0].operation_id: [send_signal]}
    outcome = await harness.drain("ours", **{signal: signal_event})
    assert outcome.ending == "left_open"
    assert harness.ledger.kinds("theirs") == ["run.started", "operation.applied"]
    assert harness.ledger.kinds("ours") == []


async def test_drain_does_not_refuse_run_from_another_host(harness: WriterHarness) -> None:
    harness.commit([tag("a")], run_id="theirs")
    harness.commit([tag("b")], run_id="ours")
    (harness.root / "sync" / "theirs").rename(harness.root / "sync" / "moved")
    with pytest.raises(ArtifactNotLocalError, match="theirs"):
        await harness.drain("ours")
    assert harness.ledger.kinds("theirs") == harness.ledger.kinds("ours") == []
    (harness.root / "sync" / "moved").rename(harness.root / "sync" / "theirs")
    assert (await harness.drain("ours")).ending == "run.applied"
    assert harness.ledger.kinds("theirs")[-1] == "run.applied"


@pytest.mark.rules("G4")
async def test_shutdown_finishes_operation_and_leaves_run_open(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b")])
    shutdown = asyncio.Event()

    async def end(operation: PlannedOperation) -> str:
        shutdown.set()
        return harness.destination.write(operation)

    harness.destination.answers = {operations[0].operation_id: [end]}
    assert (await harness.drain(shutdown=shutdown)).ending == "left_open"
    assert harness.ledger.kinds("run-1") == ["run.started", "operation.applied"]
    assert harness.ledger.in_flight is None
    assert harness.ledger.owner is None
    assert (await harness.drain()).ending == "run.applied"
    assert harness.destination.received == [operation.operation_id for operation in operations]


async def test_shutdown_during_settle_period_keeps_operation_in_doubt(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")], policy=Policy(on_unknown="converge"))
    shutdown = asyncio.Event()

    async def end(operation: PlannedOperation) -> str:
        shutdown.set()
        raise unknown()

    harness.destination.answers = {operations[0].operation_id: [end]}
    assert (await harness.drain(shutdown=shutdown)).ending == "left_open"
    assert (await harness.drain()).ending == "run.applied"
    attempts = [e.attempt for e in harness.ledger.list_run_events("run-1") if e.operation_id]
    assert attempts == [1, 2]


async def test_drain_returns_outcome_of_finished_run(harness: WriterHarness) -> None:
    harness.commit([tag("a")], run_id="run-1", commit={"config_version": "another"})
    await harness.drain("run-1")
    harness.commit([tag("b")], run_id="run-2")
    outcome = await harness.drain("run-1")
    assert (outcome.ending, outcome.repeated) == ("plan.refused", True)
    assert [finding.code for finding in outcome.findings] == ["config_version"]
    assert harness.ledger.kinds("run-2") == []


async def test_drain_raises_for_unknown_run(harness: WriterHarness) -> None:
    with pytest.raises(LookupError):
        await harness.drain("nobody")
