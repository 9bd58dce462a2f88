"""Takeover from writers that die, freeze or lose their lease."""

from __future__ import annotations

import asyncio
import json

import pytest

from consumers.writer.state.errors import LeaseLostError
from consumers.writer.state.failpoints import Failpoint
from consumers.writer.takeover import UnknownMarkerError
from ledger.events.commit import Policy
from ledger.plan.format.model import PlannedOperation
from ledger.store.db.errors import FencedWriterError, LeaseHeldError, LedgerUnavailableError
from ledger.store.queries.records import InFlight
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import tag


class Died(BaseException):
    """Simulates SIGKILL."""


async def _die_while_writing(bench: WriterHarness, operation: PlannedOperation) -> None:
    """Kill the writer between the destination's write and the append of its outcome."""

    async def write_and_die(op: PlannedOperation) -> str:
        bench.destination.write(op)
        bench.ledger.fail_next_append = [Died() for _ in range(5)]
        raise Died

    bench.destination.answers[operation.operation_id] = [write_and_die]
    with pytest.raises(Died):
        await bench.drain()
    bench.ledger.fail_next_append = []
    bench.ledger.expire()


@pytest.mark.rules("G3", "G4", "P124", "P128", "P130")
async def test_g04_the_successor_records_the_operation_in_flight_and_repeats_it(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a"), tag("b"), tag("c")])
    await _die_while_writing(bench, operations[1])
    assert bench.ledger.in_flight == InFlight("run-1", 1, 1)
    assert (await bench.drain()).ending == "run.applied"
    assert bench.ledger.kinds("run-1") == [
        "run.started",
        "operation.applied",
        "operation.unknown",
        "run.interrupted",
        "run.resumed",
        "operation.applied",
        "operation.applied",
        "run.applied",
    ]
    unknown = bench.ledger.body("operation.unknown")
    assert (unknown["error"], unknown["wrote"], unknown["sent"]) == ("WriterDiedError", None, True)
    interrupted = bench.ledger.body("run.interrupted")
    assert interrupted["failed_operation"] == operations[1].operation_id
    assert (interrupted["applied"], interrupted["not_attempted"]) == (1, 1)
    resumed = bench.ledger.body("run.resumed")
    assert (resumed["by"], resumed["from_ordinal"]) == ("writer", 1)
    attempts = [
        e.attempt for e in bench.ledger.list_run_events("run-1") if e.operation_id == operations[1].operation_id
    ]
    assert attempts == [1, 2]
    assert len(bench.destination.store) == 3


@pytest.mark.rules("G4")
async def test_g04_successor_waits_for_settle_period(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a")])
    await _die_while_writing(bench, operations[0])
    claimed = bench.ledger.clock.now
    times: list[float] = []

    async def note(operation: PlannedOperation) -> str:
        times.append(bench.ledger.clock.now)
        return bench.destination.write(operation)

    bench.destination.answers[operations[0].operation_id] = [note]
    await bench.drain()
    assert times[0] - claimed >= 30


async def test_on_crash_stop_interrupts_run_and_closes_command(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a"), tag("b")], policy=Policy(on_crash="stop"))
    await _die_while_writing(bench, operations[0])
    bench.commit([tag("later")], run_id="run-2")
    assert (await bench.drain("run-2")).ending == "run.applied"
    assert bench.ledger.kinds("run-1") == ["run.started", "operation.unknown", "run.interrupted"]
    assert bench.ledger.get_state(bench.ledger.orders[0]) == "done"


@pytest.mark.rules("G4")
@pytest.mark.parametrize("point", [Failpoint.AT_TAKEOVER, Failpoint.AFTER_TAKEOVER, Failpoint.BEFORE_RUN_STARTED])
async def test_g04_crash_during_takeover_is_safe(bench: WriterHarness, point: Failpoint) -> None:
    operations = bench.commit([tag("a"), tag("b")])
    await _die_while_writing(bench, operations[0])

    async def die() -> None:
        raise Died

    bench.pauses.actions[point] = die
    with pytest.raises(Died):
        await bench.drain()
    bench.ledger.expire()
    bench.pauses.actions.clear()
    assert (await bench.drain()).ending == "run.applied"
    assert bench.ledger.kinds("run-1").count("operation.unknown") == 1
    assert bench.ledger.kinds("run-1").count("run.resumed") == 1
    assert bench.ledger.kinds("run-1").count("operation.applied") == 2


async def test_open_run_without_marker_continues(bench: WriterHarness) -> None:
    bench.commit([tag("a"), tag("b")])

    async def die() -> None:
        raise Died

    bench.pauses.actions[Failpoint.AFTER_RUN_STARTED] = die
    with pytest.raises(Died):
        await bench.drain()
    bench.ledger.expire()
    bench.pauses.actions.clear()
    assert (await bench.drain()).ending == "run.applied"
    assert bench.ledger.kinds("run-1") == ["run.started", "operation.applied", "operation.applied", "run.applied"]


@pytest.mark.rules("G2")
async def test_g02_fenced_writer_appends_and_sends_nothing(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a"), tag("b")])
    at_loss: list[int] = []

    async def lose_the_lease(operation: PlannedOperation) -> str:
        bench.ledger.expire()
        await bench.ledger.claim(1, owner="other", ttl=60, settle=0, body_host="there", body_process_id="other")
        at_loss.append(len(bench.ledger.log))
        return bench.destination.write(operation)

    bench.destination.answers = {operations[0].operation_id: [lose_the_lease]}
    with pytest.raises(FencedWriterError):
        await bench.drain()
    assert bench.destination.received == [operations[0].operation_id]
    assert len(bench.ledger.log) == at_loss[0]
    assert bench.ledger.owner == "other"


@pytest.mark.rules("G2")
async def test_g02_guard_blocks_thawed_writer(bench: WriterHarness) -> None:
    """The writer freezes between marker and request until another process holds the lease."""
    bench.commit([tag("a")])
    at_thaw: list[int] = []

    async def freeze() -> None:
        bench.ledger.expire()
        await bench.ledger.claim(1, owner="other", ttl=60, settle=0, body_host="there", body_process_id="other")
        at_thaw.append(len(bench.ledger.log))

    bench.pauses.actions[Failpoint.BEFORE_DISPATCH] = freeze
    with pytest.raises(FencedWriterError):
        await bench.drain()
    assert bench.destination.received == []
    assert len(bench.ledger.log) == at_thaw[0]


@pytest.mark.rules("G2")
async def test_g02_request_waits_for_renewal_of_short_lease(bench: WriterHarness) -> None:
    """No other writer has claimed the binding, so the attempt continues after a renewal."""
    operations = bench.commit([tag("a")])

    async def dawdle() -> None:
        bench.ledger.clock.now += 50  # The TTL is 60 s and a request needs 25 s.

    bench.pauses.actions[Failpoint.BEFORE_DISPATCH] = dawdle
    assert (await bench.drain()).ending == "run.applied"
    assert bench.ledger.renewals >= 1
    assert bench.destination.received == [operations[0].operation_id]
    assert "operation.unknown" not in bench.ledger.kinds("run-1")


@pytest.mark.rules("G2", "G5")
async def test_g05_lease_is_renewed_before_operation(bench: WriterHarness) -> None:
    """Renewing before the marker avoids blocking between two requests of one operation."""
    operations = bench.commit([tag("a"), tag("b")])

    async def slow(operation: PlannedOperation) -> str:
        bench.ledger.clock.now += 34  # Leaves time for one request (25 s), but not for another 6 s later.
        return bench.destination.write(operation)

    async def look_up_then_write(operation: PlannedOperation) -> str:
        bench.ledger.clock.now += 6
        assert bench.destination.guard is not None
        bench.destination.guard.before_send()
        return bench.destination.write(operation)

    bench.destination.answers = {operations[0].operation_id: [slow], operations[1].operation_id: [look_up_then_write]}
    assert (await bench.drain()).ending == "run.applied"


@pytest.mark.rules("G2", "G5")
async def test_g05_blocked_second_request_makes_outcome_unknown(bench: WriterHarness) -> None:
    """The attempt's first request may have written."""
    operations = bench.commit([tag("a")])

    async def stall(operation: PlannedOperation) -> str:
        bench.ledger.clock.now += 50
        assert bench.destination.guard is not None
        bench.destination.guard.before_send()
        raise AssertionError

    bench.destination.answers = {operations[0].operation_id: [stall]}
    assert (await bench.drain()).ending == "run.interrupted"
    body = bench.ledger.body("operation.unknown")
    assert (body["error"], body["sent"]) == ("DispatchRefusedError", True)


@pytest.mark.rules("G2", "G5")
async def test_g05_attempt_blocked_after_read_is_restarted(bench: WriterHarness) -> None:
    """A peer lookup writes nothing, so restarting the attempt is safe."""
    (operation,) = bench.commit([tag("a")])
    bench.destination.reads_first = True

    async def stall(operation: PlannedOperation) -> str:
        bench.ledger.clock.now += 50
        assert bench.destination.guard is not None
        bench.destination.guard.before_send()
        raise AssertionError

    bench.destination.answers = {operation.operation_id: [stall]}
    assert (await bench.drain()).ending == "run.applied"
    assert bench.destination.received == [operation.operation_id] * 2
    assert "operation.unknown" not in bench.ledger.kinds(bench.ledger.orders[0].run_id)


@pytest.mark.rules("G2", "G5")
async def test_g05_lookup_does_not_count_as_sent(bench: WriterHarness) -> None:
    """After repeated blocking the outcome is unknown, but there is no write to settle."""
    (operation,) = bench.commit([tag("a")])
    bench.destination.reads_first = True

    async def stall(operation: PlannedOperation) -> str:
        bench.ledger.clock.now += 50
        assert bench.destination.guard is not None
        bench.destination.guard.before_send()
        raise AssertionError

    bench.destination.answers = {operation.operation_id: [stall] * 3}
    assert (await bench.drain()).ending == "run.interrupted"
    body = bench.ledger.body("operation.unknown")
    assert (body["error"], body["sent"]) == ("DispatchRefusedError", False)
    assert "may have written" not in body["message"]
    assert bench.ledger.settle_until <= bench.ledger.clock.now


@pytest.mark.rules("G2")
async def test_g02_failed_renewal_blocks_request(bench: WriterHarness) -> None:
    bench.commit([tag("a"), tag("b")])

    async def ledger_goes_away() -> None:
        bench.ledger.clock.now += 50
        bench.ledger.fail_renewals = LedgerUnavailableError(
            checked="the ledger", expected="an answer", found="none", next_action="wait"
        )

    bench.pauses.actions[Failpoint.BEFORE_DISPATCH] = ledger_goes_away
    with pytest.raises(LeaseLostError):
        await bench.drain()
    assert bench.destination.received == []


@pytest.mark.rules("G4", "G5")
async def test_g05_a_failed_append_leaves_the_operation_in_doubt_for_the_successor(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a"), tag("b")])
    gone = LedgerUnavailableError(checked="the ledger", expected="an answer", found="none", next_action="wait")

    async def write_then_lose_the_ledger(operation: PlannedOperation) -> str:
        bench.ledger.fail_next_append = [gone]
        return bench.destination.write(operation)

    bench.destination.answers = {operations[0].operation_id: [write_then_lose_the_ledger]}
    with pytest.raises(LedgerUnavailableError):
        await bench.drain()
    assert bench.destination.received == [operations[0].operation_id]
    assert (await bench.drain()).ending == "run.applied"
    kinds = [e.kind for e in bench.ledger.list_run_events("run-1") if e.operation_id == operations[0].operation_id]
    assert kinds == ["operation.unknown", "operation.applied"]


@pytest.mark.rules("P143", "G3", "G4")
async def test_g04_cancellation_records_operation_in_flight(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a"), tag("b"), tag("c")])
    under_way = asyncio.Event()

    async def hang(operation: PlannedOperation) -> str:
        under_way.set()
        await asyncio.Event().wait()
        raise AssertionError

    bench.destination.answers = {operations[1].operation_id: [hang]}
    task = asyncio.create_task(bench.drain())
    await under_way.wait()
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert bench.ledger.kinds("run-1")[-2:] == ["operation.unknown", "run.interrupted"]
    assert bench.ledger.body("operation.unknown")["error"] == "WriterCancelledError"
    assert bench.ledger.owner is None
    assert bench.ledger.in_flight is None
    assert (await bench.drain()).ending == "run.applied"
    assert bench.destination.received.count(operations[1].operation_id) == 2


async def test_cancellation_before_request_records_not_sent(bench: WriterHarness) -> None:
    bench.commit([tag("a")])
    reached = asyncio.Event()

    async def wait_for_ever() -> None:
        reached.set()
        await asyncio.Event().wait()

    bench.pauses.actions[Failpoint.BEFORE_DISPATCH] = wait_for_ever
    task = asyncio.create_task(bench.drain())
    await reached.wait()
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    body = bench.ledger.body("operation.unknown")
    assert body["sent"] is False
    assert "may have written" not in body["message"]
    assert bench.destination.received == []


async def test_cancellation_lets_append_finish(bench: WriterHarness) -> None:
    bench.commit([tag("a")])
    reached = asyncio.Event()
    release = asyncio.Event()

    async def hold() -> None:
        if bench.pauses.seen.count(Failpoint.INSIDE_APPEND) == 3:  # run.started, the marker, then the outcome.
            reached.set()
            await release.wait()

    bench.pauses.actions[Failpoint.INSIDE_APPEND] = hold
    task = asyncio.create_task(bench.drain())
    await reached.wait()
    task.cancel()
    await asyncio.sleep(0)
    release.set()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert bench.ledger.kinds("run-1") == ["run.started", "operation.applied", "run.applied"]


async def test_unknown_marker_raises_alarm(bench: WriterHarness) -> None:
    bench.commit([tag("a")])
    bench.ledger.in_flight = InFlight("no-such-run", 0, 1)
    with pytest.raises(UnknownMarkerError):
        await bench.drain()


@pytest.mark.rules("G2")
async def test_g02_a_live_lease_of_another_process_is_respected(bench: WriterHarness) -> None:
    bench.commit([tag("a")])
    await bench.ledger.claim(1, owner="other", ttl=60, settle=0, body_host="there", body_process_id="other")
    events = len(bench.ledger.log)
    with pytest.raises(LeaseHeldError):
        await bench.drain()
    assert len(bench.ledger.log) == events
    assert bench.destination.opened == 0


async def test_each_claim_has_unique_owner(bench: WriterHarness) -> None:
    bench.commit([tag("a")])
    bench.commit([tag("b")], run_id="run-2")
    await bench.drain("run-1")
    await bench.drain("run-2")
    opened = [json.loads(event.body) for event in bench.ledger.log if event.kind == "writer.opened"]
    assert [body["epoch"] for body in opened] == [1, 2]
    assert len({body["process_id"] for body in opened}) == 2
