"""Takeover from writers that die, freeze or lose their lease."""

from __future__ import annotations

import asyncio
import json

import pytest

from consumers.writer.errors import LeaseLostError
from consumers.writer.failpoints import Failpoint
from consumers.writer.takeover import UnknownMarkerError
from ledger.events.commit import Policy
from ledger.plan.model import PlannedOperation
from ledger.store.errors import FencedError, LeaseHeldError, LedgerUnavailableError
from ledger.store.log import InFlight
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import tag
from tests.support.plans.operations import step


class Died(BaseException):
    """Simulates SIGKILL."""


async def _die_while_writing(harness: WriterHarness, operation: PlannedOperation) -> None:
    """Kill the writer between the destination's write and the append of its outcome."""

    async def write_and_die(op: PlannedOperation) -> str:
        harness.destination.write(op)
        harness.ledger.fail_next_append = [Died() for _ in range(5)]
        raise Died

    harness.destination.answers[operation.operation_id] = [write_and_die]
    with pytest.raises(Died):
        await harness.drain()
    harness.ledger.fail_next_append = []
    harness.ledger.expire()


@pytest.mark.rules("G3", "G4", "P124", "P128", "P130")
async def test_g04_successor_records_the_operation_in_flight_and_repeats_it(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b"), tag("c")])
    await _die_while_writing(harness, operations[1])
    assert harness.ledger.in_flight == InFlight("run-1", 1, 1)
    assert (await harness.drain()).ending == "run.applied"
    assert harness.ledger.kinds("run-1") == [
        "run.started",
        "operation.applied",
        "operation.unknown",
        "run.interrupted",
        "run.resumed",
        "operation.applied",
        "operation.applied",
        "run.applied",
    ]
    unknown = harness.ledger.body("operation.unknown")
    assert (unknown["error"], unknown["wrote"], unknown["sent"]) == ("WriterDiedError", None, True)
    interrupted = harness.ledger.body("run.interrupted")
    assert interrupted["failed_operation"] == operations[1].operation_id
    assert (interrupted["applied"], interrupted["not_attempted"]) == (1, 1)
    resumed = harness.ledger.body("run.resumed")
    assert (resumed["by"], resumed["from_ordinal"]) == ("writer", 1)
    attempts = [
        e.attempt for e in harness.ledger.list_run_events("run-1") if e.operation_id == operations[1].operation_id
    ]
    assert attempts == [1, 2]
    assert len(harness.destination.store) == 3


@pytest.mark.rules("G4")
async def test_g04_successor_waits_for_settle_period(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")])
    await _die_while_writing(harness, operations[0])
    claimed = harness.ledger.clock.now
    times: list[float] = []

    async def note(operation: PlannedOperation) -> str:
        times.append(harness.ledger.clock.now)
        return harness.destination.write(operation)

    harness.destination.answers[operations[0].operation_id] = [note]
    await harness.drain()
    assert times[0] - claimed >= 30


async def test_on_crash_stop_interrupts_run_and_closes_command(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b")], policy=Policy(on_crash="stop"))
    await _die_while_writing(harness, operations[0])
    harness.commit([tag("later")], run_id="run-2")
    assert (await harness.drain("run-2")).ending == "run.applied"
    assert harness.ledger.kinds("run-1") == ["run.started", "operation.unknown", "run.interrupted"]
    assert harness.ledger.get_state(harness.ledger.commands[0]) == "done"


@pytest.mark.rules("G4")
@pytest.mark.parametrize("point", [Failpoint.AT_TAKEOVER, Failpoint.AFTER_TAKEOVER, Failpoint.BEFORE_RUN_STARTED])
async def test_g04_crash_during_takeover_is_safe(harness: WriterHarness, point: Failpoint) -> None:
    operations = harness.commit([tag("a"), tag("b")])
    await _die_while_writing(harness, operations[0])

    async def die() -> None:
        raise Died

    harness.failpoints.actions[point] = die
    with pytest.raises(Died):
        await harness.drain()
    harness.ledger.expire()
    harness.failpoints.actions.clear()
    assert (await harness.drain()).ending == "run.applied"
    assert harness.ledger.kinds("run-1").count("operation.unknown") == 1
    assert harness.ledger.kinds("run-1").count("run.resumed") == 1
    assert harness.ledger.kinds("run-1").count("operation.applied") == 2


async def test_open_run_without_marker_continues(harness: WriterHarness) -> None:
    harness.commit([tag("a"), tag("b")])

    async def die() -> None:
        raise Died

    harness.failpoints.actions[Failpoint.AFTER_RUN_STARTED] = die
    with pytest.raises(Died):
        await harness.drain()
    harness.ledger.expire()
    harness.failpoints.actions.clear()
    assert (await harness.drain()).ending == "run.applied"
    assert harness.ledger.kinds("run-1") == ["run.started", "operation.applied", "operation.applied", "run.applied"]


@pytest.mark.rules("G2")
async def test_g02_fenced_writer_appends_and_sends_nothing(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b")])
    at_loss: list[int] = []

    async def lose_the_lease(operation: PlannedOperation) -> str:
        harness.ledger.expire()
        await harness.ledger.claim(1, owner="other", ttl=60, settle=0, body_host="there", body_process_id="other")
        at_loss.append(len(harness.ledger.log))
        return harness.destination.write(operation)

    harness.destination.answers = {operations[0].operation_id: [lose_the_lease]}
    with pytest.raises(FencedError):
        await harness.drain()
    assert harness.destination.received == [operations[0].operation_id]
    assert len(harness.ledger.log) == at_loss[0]
    assert harness.ledger.owner == "other"


@pytest.mark.rules("G2")
async def test_g02_guard_blocks_thawed_writer(harness: WriterHarness) -> None:
    """The writer freezes between marker and request until another process holds the lease."""
    harness.commit([tag("a")])
    at_thaw: list[int] = []

    async def freeze() -> None:
        harness.ledger.expire()
        await harness.ledger.claim(1, owner="other", ttl=60, settle=0, body_host="there", body_process_id="other")
        at_thaw.append(len(harness.ledger.log))

    harness.failpoints.actions[Failpoint.BEFORE_DISPATCH] = freeze
    with pytest.raises(FencedError):
        await harness.drain()
    assert harness.destination.received == []
    assert len(harness.ledger.log) == at_thaw[0]


@pytest.mark.rules("G2")
async def test_g02_request_waits_for_renewal_of_short_lease(harness: WriterHarness) -> None:
    """No other writer has claimed the binding, so the attempt continues after a renewal."""
    operations = harness.commit([tag("a")])

    async def use_up_lease() -> None:
        harness.ledger.clock.now += 50  # The TTL is 60 s and a request needs 25 s.

    harness.failpoints.actions[Failpoint.BEFORE_DISPATCH] = use_up_lease
    assert (await harness.drain()).ending == "run.applied"
    assert harness.ledger.renewals >= 1
    assert harness.destination.received == [operations[0].operation_id]
    assert "operation.unknown" not in harness.ledger.kinds("run-1")


@pytest.mark.rules("G2", "G5")
async def test_g05_lease_is_renewed_before_operation(harness: WriterHarness) -> None:
    """Renewing before the marker avoids blocking between two requests of one operation."""
    operations = harness.commit([tag("a"), tag("b")])

    async def slow(operation: PlannedOperation) -> str:
        harness.ledger.clock.now += 34  # Leaves time for one request (25 s), but not for another 6 s later.
        return harness.destination.write(operation)

    async def look_up_then_write(operation: PlannedOperation) -> str:
        harness.ledger.clock.now += 6
        assert harness.destination.guard is not None
        harness.destination.guard.before_send()
        return harness.destination.write(operation)

    harness.destination.answers = {operations[0].operation_id: [slow], operations[1].operation_id: [look_up_then_write]}
    assert (await harness.drain()).ending == "run.applied"


@pytest.mark.rules("G2", "G5")
async def test_g05_blocked_second_request_makes_outcome_unknown(harness: WriterHarness) -> None:
    """The attempt's first request may have written."""
    operations = harness.commit([tag("a")])

    async def stall(operation: PlannedOperation) -> str:
        harness.ledger.clock.now += 50
        assert harness.destination.guard is not None
        harness.destination.guard.before_send()
        raise AssertionError

    harness.destination.answers = {operations[0].operation_id: [stall]}
    assert (await harness.drain()).ending == "run.interrupted"
    body = harness.ledger.body("operation.unknown")
    assert (body["error"], body["sent"]) == ("DispatchRefusedError", True)


@pytest.mark.rules("G2", "G5")
async def test_g05_attempt_blocked_after_read_is_restarted(harness: WriterHarness) -> None:
    """A peer lookup writes nothing, so restarting the attempt is safe."""
    (operation,) = harness.commit([tag("a")])
    harness.destination.reads_first = True

    async def stall(operation: PlannedOperation) -> str:
        harness.ledger.clock.now += 50
        assert harness.destination.guard is not None
        harness.destination.guard.before_send()
        raise AssertionError

    harness.destination.answers = {operation.operation_id: [stall]}
    assert (await harness.drain()).ending == "run.applied"
    assert harness.destination.received == [operation.operation_id] * 2
    assert "operation.unknown" not in harness.ledger.kinds(harness.ledger.commands[0].run_id)


@pytest.mark.rules("G2", "G5")
async def test_g05_lookup_does_not_count_as_sent(harness: WriterHarness) -> None:
    """After repeated blocking the outcome is unknown, but there is no write to settle."""
    (operation,) = harness.commit([tag("a")])
    harness.destination.reads_first = True

    async def stall(operation: PlannedOperation) -> str:
        harness.ledger.clock.now += 50
        assert harness.destination.guard is not None
        harness.destination.guard.before_send()
        raise AssertionError

    harness.destination.answers = {operation.operation_id: [stall] * 3}
    assert (await harness.drain()).ending == "run.interrupted"
    body = harness.ledger.body("operation.unknown")
    assert (body["error"], body["sent"]) == ("DispatchRefusedError", False)
    assert "may have written" not in body["message"]
    assert harness.ledger.settle_until <= harness.ledger.clock.now


@pytest.mark.rules("G2")
async def test_g02_failed_renewal_blocks_request(harness: WriterHarness) -> None:
    harness.commit([tag("a"), tag("b")])

    async def ledger_goes_away() -> None:
        harness.ledger.clock.now += 50
        harness.ledger.fail_renewals = LedgerUnavailableError(
            "Simulated failure.", checked="the ledger", expected="an answer", found="none", next_action="wait"
        )

    harness.failpoints.actions[Failpoint.BEFORE_DISPATCH] = ledger_goes_away
    with pytest.raises(LeaseLostError):
        await harness.drain()
    assert harness.destination.received == []


@pytest.mark.rules("G4", "G5")
async def test_g05_failed_append_leaves_the_operation_in_doubt_for_the_successor(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b")])
    gone = LedgerUnavailableError(
        "Simulated failure.", checked="the ledger", expected="an answer", found="none", next_action="wait"
    )

    async def write_then_lose_the_ledger(operation: PlannedOperation) -> str:
        harness.ledger.fail_next_append = [gone]
        return harness.destination.write(operation)

    harness.destination.answers = {operations[0].operation_id: [write_then_lose_the_ledger]}
    with pytest.raises(LedgerUnavailableError):
        await harness.drain()
    assert harness.destination.received == [operations[0].operation_id]
    assert (await harness.drain()).ending == "run.applied"
    kinds = [e.kind for e in harness.ledger.list_run_events("run-1") if e.operation_id == operations[0].operation_id]
    assert kinds == ["operation.unknown", "operation.applied"]


@pytest.mark.rules("P143", "G3", "G4")
async def test_g04_cancellation_records_operation_in_flight(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b"), tag("c")])
    in_progress = asyncio.Event()

    async def hang(operation: PlannedOperation) -> str:
        in_progress.set()
        await asyncio.Event().wait()
        raise AssertionError

    harness.destination.answers = {operations[1].operation_id: [hang]}
    task = asyncio.create_task(harness.drain())
    await in_progress.wait()
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert harness.ledger.kinds("run-1")[-2:] == ["operation.unknown", "run.interrupted"]
    assert harness.ledger.body("operation.unknown")["error"] == "WriterCancelledError"
    assert harness.ledger.owner is None
    assert harness.ledger.in_flight is None
    assert (await harness.drain()).ending == "run.applied"
    assert harness.destination.received.count(operations[1].operation_id) == 2


async def test_cancellation_before_request_records_not_sent(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    reached = asyncio.Event()

    async def wait_for_ever() -> None:
        reached.set()
        await asyncio.Event().wait()

    harness.failpoints.actions[Failpoint.BEFORE_DISPATCH] = wait_for_ever
    task = asyncio.create_task(harness.drain())
    await reached.wait()
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    body = harness.ledger.body("operation.unknown")
    assert body["sent"] is False
    assert "may have written" not in body["message"]
    assert harness.destination.received == []


async def test_cancellation_lets_append_finish(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    reached = asyncio.Event()
    release = asyncio.Event()

    async def hold() -> None:
        if harness.failpoints.seen.count(Failpoint.INSIDE_APPEND) == 3:  # run.started, the marker, then the outcome.
            reached.set()
            await release.wait()

    harness.failpoints.actions[Failpoint.INSIDE_APPEND] = hold
    task = asyncio.create_task(harness.drain())
    await reached.wait()
    task.cancel()
    await asyncio.sleep(0)
    release.set()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert harness.ledger.kinds("run-1") == ["run.started", "operation.applied", "run.applied"]


async def test_unknown_marker_raises_alarm(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    harness.ledger.in_flight = InFlight("no-such-run", 0, 1)
    with pytest.raises(UnknownMarkerError):
        await harness.drain()


@pytest.mark.rules("G2")
async def test_g02_live_lease_of_another_process_is_respected(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    await harness.ledger.claim(1, owner="other", ttl=60, settle=0, body_host="there", body_process_id="other")
    events = len(harness.ledger.log)
    with pytest.raises(LeaseHeldError):
        await harness.drain()
    assert len(harness.ledger.log) == events
    assert harness.destination.opened == 0


async def test_each_claim_has_unique_owner(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    harness.commit([tag("b")], run_id="run-2")
    await harness.drain("run-1")
    await harness.drain("run-2")
    opened = [json.loads(event.body) for event in harness.ledger.log if event.kind == "writer.opened"]
    assert [body["epoch"] for body in opened] == [1, 2]
    assert len({body["process_id"] for body in opened}) == 2


@pytest.mark.rules("G3", "G6")
@pytest.mark.parametrize("dies_at", [0, 1])
async def test_step_targets_the_created_node_after_takeover(harness: WriterHarness, dies_at: int) -> None:
    operations = harness.commit([tag("a"), step(tag("a"), {"description": "later"})])
    await _die_while_writing(harness, operations[dies_at])
    assert (await harness.drain()).ending == "run.applied"
    (stored,) = harness.destination.store.values()
    assert stored["description"] == "later"
    assert [harness.ledger.body("operation.applied", index)["node_id"] for index in (0, 1)] == [stored["id"]] * 2
