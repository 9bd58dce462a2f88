"""A prepared operation sends nothing until its in-flight marker is durable (G4)."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from consumers.writer.lease import LeaseGuard, LeaseKeeper
from ledger.infrahub.destination import PeerResolver
from ledger.plan.format.model import PlannedOperation
from ledger.store.errors import FencedWriterError, LedgerUnavailableError, SettlePeriodError, StoreError
from ledger.store.queries.records import InFlight
from tests.support.fakes.scripted_destination import ScriptedDestination, refused
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import tag


def _error(kind: type[StoreError], **facts: Any) -> StoreError:
    return kind(
        "Simulated failure.", checked="the append", expected="an answer", found="none", next_action="wait", facts=facts
    )


async def _guard(harness: WriterHarness) -> LeaseGuard:
    lease = await harness.ledger.claim(1, owner="me", ttl=60, settle=0, body_host="here", body_process_id="me")
    clock = harness.ledger.clock
    return LeaseGuard(LeaseKeeper(harness.ledger, lease, harness.settings, claim_sent_at=clock(), clock=clock))


@pytest.mark.rules("G4")
async def test_g04_blocked_guard_waits_for_unblock(harness: WriterHarness) -> None:
    guard = await _guard(harness)
    guard.begin_blocked()
    waiting = asyncio.create_task(guard.ready())
    for _ in range(5):
        await asyncio.sleep(0)
    assert not waiting.done()
    guard.unblock()
    await waiting


async def test_g04_guard_does_not_wait_for_durable_marker(harness: WriterHarness) -> None:
    guard = await _guard(harness)
    guard.begin_blocked()
    guard.begin()
    await asyncio.wait_for(guard.ready(), timeout=5)


@pytest.mark.rules("G4")
@pytest.mark.parametrize("kind", [LedgerUnavailableError, FencedWriterError])
async def test_g04_failed_marker_append_sends_nothing(harness: WriterHarness, kind: type[StoreError]) -> None:
    (operation,) = harness.commit([tag("a")])
    harness.ledger.fail_next_append = [None, _error(kind)]  # run.started is stored, the marker is not.
    with pytest.raises(kind):
        await harness.drain()
    assert harness.destination.begun == [operation.operation_id]
    assert harness.destination.received == []
    assert [task for task in asyncio.all_tasks() if task.get_name() == "prepared operation"] == []


@pytest.mark.rules("G4")
async def test_g04_settle_period_holds_back_prepared_operation(harness: WriterHarness) -> None:
    (operation,) = harness.commit([tag("a")])
    markers: list[InFlight | None] = []

    async def look(written: PlannedOperation) -> str:
        markers.append(harness.ledger.in_flight)
        return harness.destination.write(written)

    harness.destination.answers = {operation.operation_id: [look]}
    harness.ledger.fail_next_append = [None, _error(SettlePeriodError, seconds=0.02)]
    assert (await harness.drain()).ending == "run.applied"
    assert markers == [InFlight("run-1", 0, 1)]
    assert harness.destination.begun == [operation.operation_id]


class _RejectingDestination(ScriptedDestination):
    """Rejects the operation before sending anything."""

    async def apply_planned_operation(self, *, operation: PlannedOperation, peers: PeerResolver) -> str:
        self.begun.append(operation.operation_id)
        raise refused()


@pytest.mark.rules("G4", "P132")
async def test_g04_early_rejection_is_recorded_after_marker(harness: WriterHarness) -> None:
    (operation,) = harness.commit([tag("a")])
    harness.destination = _RejectingDestination()
    assert (await harness.drain()).ending == "run.failed"
    assert harness.destination.begun == [operation.operation_id]
    assert ([], InFlight("run-1", 0, 1)) in harness.ledger.appends
    assert harness.ledger.kinds("run-1") == ["run.started", "operation.failed", "run.failed"]


@pytest.mark.rules("G4")
async def test_g04_unguarded_destination_is_called_after_marker(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b")])
    harness.destination.waits_for_guard = False
    harness.ledger.fail_next_append = [None, None, _error(LedgerUnavailableError)]
    with pytest.raises(LedgerUnavailableError):
        await harness.drain()
    assert harness.destination.begun == [operations[0].operation_id]
