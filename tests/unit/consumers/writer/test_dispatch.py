"""A prepared operation sends nothing until its in-flight marker is durable (G4)."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from consumers.writer.state.lease import LeaseGuard, LeaseKeeper
from ledger.destination import PeerResolver
from ledger.plan.format.model import PlannedOperation
from ledger.store.db.errors import FencedWriterError, LedgerUnavailableError, SettlePeriodError, StoreError
from ledger.store.queries.records import InFlight
from tests.support.fakes.scripted_destination import ScriptedDestination, refused
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import tag


def _error(kind: type[StoreError], **facts: Any) -> StoreError:
    return kind(checked="the append", expected="an answer", found="none", next_action="wait", facts=facts)


async def _guard(bench: WriterHarness) -> LeaseGuard:
    lease = await bench.ledger.claim(1, owner="me", ttl=60, settle=0, body_host="here", body_process_id="me")
    clock = bench.ledger.clock
    return LeaseGuard(LeaseKeeper(bench.ledger, lease, bench.settings, claim_sent_at=clock(), clock=clock))


@pytest.mark.rules("G4")
async def test_g04_blocked_guard_waits_for_unblock(bench: WriterHarness) -> None:
    guard = await _guard(bench)
    guard.begin_blocked()
    waiting = asyncio.create_task(guard.ready())
    for _ in range(5):
        await asyncio.sleep(0)
    assert not waiting.done()
    guard.unblock()
    await waiting


async def test_g04_guard_does_not_wait_for_durable_marker(bench: WriterHarness) -> None:
    guard = await _guard(bench)
    guard.begin_blocked()
    guard.begin()
    await asyncio.wait_for(guard.ready(), timeout=5)


@pytest.mark.rules("G4")
@pytest.mark.parametrize("kind", [LedgerUnavailableError, FencedWriterError])
async def test_g04_failed_marker_append_sends_nothing(bench: WriterHarness, kind: type[StoreError]) -> None:
    (operation,) = bench.commit([tag("a")])
    bench.ledger.fail_next_append = [None, _error(kind)]  # run.started is stored, the marker is not.
    with pytest.raises(kind):
        await bench.drain()
    assert bench.destination.begun == [operation.operation_id]
    assert bench.destination.received == []
    assert [task for task in asyncio.all_tasks() if task.get_name() == "operation begun"] == []


@pytest.mark.rules("G4")
async def test_g04_settle_period_holds_back_prepared_operation(bench: WriterHarness) -> None:
    (operation,) = bench.commit([tag("a")])
    marks: list[InFlight | None] = []

    async def look(written: PlannedOperation) -> str:
        marks.append(bench.ledger.in_flight)
        return bench.destination.write(written)

    bench.destination.answers = {operation.operation_id: [look]}
    bench.ledger.fail_next_append = [None, _error(SettlePeriodError, seconds=0.02)]
    assert (await bench.drain()).ending == "run.applied"
    assert marks == [InFlight("run-1", 0, 1)]
    assert bench.destination.begun == [operation.operation_id]


class _RejectingDestination(ScriptedDestination):
    """Rejects the operation before sending anything."""

    async def apply_planned_operation(self, *, operation: PlannedOperation, peers: PeerResolver) -> str:
        self.begun.append(operation.operation_id)
        raise refused()


@pytest.mark.rules("G4", "P132")
async def test_g04_early_rejection_is_recorded_after_marker(bench: WriterHarness) -> None:
    (operation,) = bench.commit([tag("a")])
    bench.destination = _RejectingDestination()
    assert (await bench.drain()).ending == "run.failed"
    assert bench.destination.begun == [operation.operation_id]
    assert ([], InFlight("run-1", 0, 1)) in bench.ledger.appends
    assert bench.ledger.kinds("run-1") == ["run.started", "operation.failed", "run.failed"]


@pytest.mark.rules("G4")
async def test_g04_unguarded_destination_is_called_after_marker(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a"), tag("b")])
    bench.destination.waits_for_guard = False
    bench.ledger.fail_next_append = [None, None, _error(LedgerUnavailableError)]
    with pytest.raises(LedgerUnavailableError):
        await bench.drain()
    assert bench.destination.begun == [operations[0].operation_id]
