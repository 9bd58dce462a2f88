"""Takeover after a writer process is killed at each failpoint."""

from __future__ import annotations

import signal
from typing import Any

import pytest

from consumers.writer.failpoints import Failpoint
from tests.resilience.faults.conftest import Content, StartWriter
from tests.resilience.faults.evidence import assert_invariants, commit_mixed, list_crash_outcomes
from tests.resilience.faults.writer_process import WAITING
from tests.support.harness.real_writer import RealWriter
from tests.support.ledgers.store import expire_lease
from tests.support.waiting import until_true

pytestmark = [pytest.mark.faults, pytest.mark.integration]

POINTS = [
    (Failpoint.BEFORE_CLAIM, 1),
    (Failpoint.AFTER_CLAIM, 1),
    (Failpoint.BEFORE_ADMISSION, 1),
    (Failpoint.BEFORE_PLAN_STORED, 1),
    (Failpoint.BEFORE_RUN_STARTED, 1),
    (Failpoint.AFTER_RUN_STARTED, 1),
    (Failpoint.BEFORE_DISPATCH, 1),
    (Failpoint.BEFORE_DISPATCH, 4),
    (Failpoint.AFTER_GUARD, 3),
    (Failpoint.AFTER_WRITE_BEFORE_APPEND, 1),
    (Failpoint.AFTER_WRITE_BEFORE_APPEND, 2),
    (Failpoint.AFTER_WRITE_BEFORE_APPEND, 4),
    (Failpoint.INSIDE_APPEND, 3),
    (Failpoint.INSIDE_APPEND, 6),
    (Failpoint.AFTER_APPEND, 3),
    (Failpoint.BEFORE_TERMINAL, 1),
    (Failpoint.AFTER_TERMINAL, 1),
    (Failpoint.BEFORE_RELEASE, 1),
]
FAST_POINT = (Failpoint.AFTER_WRITE_BEFORE_APPEND, 2)
CASES = [pytest.param(*point, marks=() if point == FAST_POINT else pytest.mark.slow) for point in POINTS]


@pytest.mark.rules("G3", "G4", "G5", "G6", "G7", "P124")
@pytest.mark.parametrize(("point", "occurrence"), CASES, ids=str)
async def test_g04_successor_recovers_after_kill_at_failpoint(
    disturbed: RealWriter,
    undisturbed: Content,
    start_writer: StartWriter,
    administrator: Any,
    point: Failpoint,
    occurrence: int,
) -> None:
    operations = await commit_mixed(disturbed, "run-1")
    killed = start_writer("run-1", point=point, occurrence=occurrence)
    assert await killed.wait_for_exit() == (-signal.SIGKILL, "")
    await expire_lease(administrator, await disturbed.binding_id())

    if (await disturbed.kinds("run-1"))[-1] != "run.applied":
        assert await start_writer("run-1").wait_for_exit() == (0, "run.applied")
    await assert_invariants(disturbed, "run-1", operations)
    assert disturbed.content() == undisturbed
    assert len(list_crash_outcomes(await disturbed.events("run-1"))) <= 1


@pytest.mark.rules("G3", "G4")
@pytest.mark.parametrize(
    "point",
    [Failpoint.AFTER_CLAIM, Failpoint.AT_TAKEOVER, Failpoint.AFTER_TAKEOVER, Failpoint.BEFORE_RUN_STARTED],
)
@pytest.mark.slow
async def test_g04_successor_recovers_after_kill_during_takeover(
    disturbed: RealWriter, undisturbed: Content, start_writer: StartWriter, administrator: Any, point: Failpoint
) -> None:
    operations = await commit_mixed(disturbed, "run-1")
    first = start_writer("run-1", point=Failpoint.AFTER_WRITE_BEFORE_APPEND, occurrence=2)
    assert (await first.wait_for_exit())[0] == -signal.SIGKILL
    await expire_lease(administrator, await disturbed.binding_id())
    second = start_writer("run-1", point=point)
    assert (await second.wait_for_exit())[0] == -signal.SIGKILL
    await expire_lease(administrator, await disturbed.binding_id())
    assert await start_writer("run-1").wait_for_exit() == (0, "run.applied")
    await assert_invariants(disturbed, "run-1", operations)
    assert disturbed.content() == undisturbed
    assert len(list_crash_outcomes(await disturbed.events("run-1"))) == 1


async def _is_recorded(real: RealWriter, operation_id: str) -> bool:
    return operation_id in [event.operation_id for event in await real.events("run-1")]


async def _until_an_append_waits(administrator: Any) -> None:
    """Wait until an append is blocked on a lock.

    PostgreSQL caches activity statistics within a transaction, so each check clears the snapshot.
    """
    waiting = "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and query like '%append%'"

    async def waits() -> bool:
        await administrator.execute("select pg_stat_clear_snapshot()")
        return bool(await administrator.fetchval(waiting))

    await until_true(waits)


@pytest.mark.rules("G3", "G4", "G7", "G8")
async def test_g04_append_committed_after_kill_is_not_duplicated(
    disturbed: RealWriter, undisturbed: Content, start_writer: StartWriter, administrator: Any
) -> None:
    """The append commits after the writer's death, and nothing is recorded twice."""
    operations = await commit_mixed(disturbed, "run-1")
    writer = start_writer("run-1", point=Failpoint.AFTER_WRITE_BEFORE_APPEND, occurrence=2, action="wait")
    await writer.expect_message(WAITING)
    async with administrator.transaction():
        await administrator.execute("select from ledger.binding for update")
        writer.proceed()
        await _until_an_append_waits(administrator)
        writer.send_signal(signal.SIGKILL)
        assert await writer.wait_for_exit() == (-signal.SIGKILL, "")
    await until_true(lambda: _is_recorded(disturbed, operations[1].operation_id))
    await expire_lease(administrator, await disturbed.binding_id())
    assert await start_writer("run-1").wait_for_exit() == (0, "run.applied")
    await assert_invariants(disturbed, "run-1", operations)
    assert disturbed.content() == undisturbed
    second = [e.kind for e in await disturbed.events("run-1") if e.operation_id == operations[1].operation_id]
    assert second == ["operation.applied"]


@pytest.mark.rules("G3", "G4", "G5")
async def test_g04_sigterm_finishes_the_operation_in_flight_and_leaves_the_run_open(
    disturbed: RealWriter, undisturbed: Content, start_writer: StartWriter
) -> None:
    operations = await commit_mixed(disturbed, "run-1")
    writer = start_writer("run-1", point=Failpoint.BEFORE_DISPATCH, occurrence=2, action="wait")
    await writer.expect_message(WAITING)
    await writer.deliver_signal(signal.SIGTERM)
    writer.proceed()
    assert await writer.wait_for_exit() == (0, "left_open")
    assert await disturbed.kinds("run-1") == [
        "plan.committed",
        "run.started",
        "operation.applied",
        "operation.applied",
        "operation.skipped",
    ]
    row = await disturbed.ledger.get_binding(disturbed.binding)
    assert row is not None
    assert (row.in_flight, row.lease_owner) == (None, None)
    assert await start_writer("run-1").wait_for_exit() == (0, "run.applied")
    await assert_invariants(disturbed, "run-1", operations)
    assert disturbed.content() == undisturbed
    assert list_crash_outcomes(await disturbed.events("run-1")) == []
