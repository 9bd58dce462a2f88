"""FF32: the writer's lease is a row with an epoch, independent of database sessions."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from consumers.writer.errors import LeaseLostError
from consumers.writer.failpoints import Failpoint
from consumers.writer.lease import suspend_clock
from ledger.audit.verify import verify_binding
from ledger.core.binding import DestinationBinding
from ledger.core.errors import UnavailableError
from ledger.core.exit_codes import ExitCode
from ledger.infrahub.destination import InfrahubOpener, OpenDestination
from ledger.infrahub.transport import DispatchGuard
from ledger.store.errors import FencedError, LeaseHeldError, LedgerSetupError
from ledger.store.migrate import migrate
from ledger.store.projection_rebuild import rebuild
from scripts.servers.sandbox import FaultRule
from tests.resilience.faults.writer_process import Task, run
from tests.support.harness.memory_writer import ScriptedFailpoints
from tests.support.harness.processes import RealProcess
from tests.support.harness.real_writer import TOKEN, RealWriter
from tests.support.ledgers.store import connection_to, expire_lease, until
from tests.support.plans.inventory_operations import manufacturer
from tests.support.proxies.transaction_pooler import transaction_pooler
from tests.support.servers.sandbox import build_settings_lookup

pytestmark = [pytest.mark.integration, pytest.mark.faults]


class CountingOpener:
    """An opener that counts how often the destination is opened."""

    def __init__(self, real: RealWriter) -> None:
        self._opener = InfrahubOpener(build_settings_lookup(real.destination))
        self.opened = 0

    @asynccontextmanager
    async def __call__(
        self, binding: DestinationBinding, *, run_id: str, guard: DispatchGuard
    ) -> AsyncIterator[OpenDestination]:
        self.opened += 1
        async with self._opener(binding, run_id=run_id, guard=guard) as opened:
            yield opened


async def commit_plan(real: RealWriter) -> None:
    await real.commit("run-1", [manufacturer(name) for name in ("first", "second", "third")])


async def count_claims(real: RealWriter) -> int:
    """Return how often the binding was claimed."""
    return [event.kind for event in await real.events()].count("writer.opened")


@pytest.mark.rules("G2", "G11")
async def test_ff32_second_writer_error_names_lease_holder(real: RealWriter) -> None:
    await commit_plan(real)
    held = real.sandbox.faults.add(FaultRule(branch=real.branch, hold="before-answer"))
    first = asyncio.create_task(real.writer().drain("run-1", by="ada"))
    assert await asyncio.to_thread(held.wait_reached, 30.0)
    position, opener = await real.head(), CountingOpener(real)
    with pytest.raises(LeaseHeldError) as caught:
        await real.writer(opener).drain("run-1", by="grace")
    row = await real.ledger.get_binding(real.binding)
    assert row is not None
    assert caught.value.exit_code is ExitCode.BUSY
    assert caught.value.facts["owner"] == row.lease_owner
    assert caught.value.facts["host"] == row.lease_host
    assert str(row.lease_host) in str(caught.value)
    assert 0 < caught.value.facts["seconds"] <= real.settings.lease_ttl
    assert (await real.head(), opener.opened, len(real.sent())) == (position, 0, 1)
    held.release()
    assert (await first).ending == "run.applied"
    assert (await count_claims(real), len(real.sent())) == (1, 3)


@pytest.mark.rules("G2", "G4", "G7")
async def test_ff32_lease_survives_session_termination(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str]
) -> None:
    """The writer's backends are terminated before each request, and it continues in the same epoch."""
    await commit_plan(real)
    failpoints = ScriptedFailpoints()

    async def terminate_backends() -> None:
        async with connection_to(postgres18_ledger_dsns["admin"]) as admin:
            ended = await admin.fetch(
                "select pg_terminate_backend(pid) from pg_stat_activity where application_name like 'apply-ledger%'"
                " and datname = current_database()"
            )
        assert ended

    failpoints.actions[Failpoint.BEFORE_DISPATCH] = terminate_backends
    assert (await real.writer(failpoints=failpoints).drain("run-1", by="ada")).ending == "run.applied"
    assert await real.outcomes("run-1") == [(ordinal, "applied", 1) for ordinal in range(3)]
    assert (await count_claims(real), len(real.sent())) == (1, 3)


@pytest.mark.rules("G2", "G3", "G5")
async def test_ff32_frozen_writer_is_fenced_after_takeover(real: RealWriter) -> None:
    await commit_plan(real)
    task = Task(
        dsn=real.dsn,
        url=real.sandbox.url,
        branch=real.branch,
        token=TOKEN,
        root=str(real.root),
        run_id="run-1",
        point=Failpoint.AFTER_WRITE_BEFORE_APPEND,
        occurrence=2,
        action="freeze",
        retake=False,
    )
    frozen = RealProcess(run, task)
    try:
        await frozen.wait_until_frozen()
        await until(lambda: _try_takeover(real), within=60.0)
        position, requests = await real.head(), len(real.sent())
        frozen.send_signal(signal.SIGCONT)
        status, result = await frozen.wait_for_exit()
    finally:
        frozen.clean_up()
    assert (status, result in ("FencedError", "LeaseLostError")) == (0, True)
    assert (await real.head(), len(real.sent())) == (position, requests)
    assert await real.outcomes("run-1") == [
        (0, "applied", 1),
        (1, "unknown", 1),
        (1, "applied", 2),
        (2, "applied", 1),
    ]
    assert await count_claims(real) == 2


async def _try_takeover(real: RealWriter) -> bool:
    """Try to finish the run as another writer, which succeeds once the lease has expired."""
    try:
        return (await real.writer().drain("run-1", by="grace")).ending == "run.applied"
    except LeaseHeldError:
        return False


@pytest.mark.rules("G2", "G5")
async def test_ff32_no_request_starts_after_lease_expires(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str]
) -> None:
    """Simulate a suspended machine: its clock jumps and another writer has taken the lease."""
    real.changes.update(lease_ttl=600.0)
    await commit_plan(real)
    failpoints, clock_offset = ScriptedFailpoints(), [0.0]

    async def suspend_and_lose_lease() -> None:
        if failpoints.seen.count(Failpoint.BEFORE_DISPATCH) < 2:
            return
        clock_offset[0] = 1000.0
        async with connection_to(postgres18_ledger_dsns["admin"]) as admin:
            await expire_lease(admin, await real.binding_id())
        assert (await real.writer().drain("run-1", by="grace")).ending == "run.applied"

    failpoints.actions[Failpoint.BEFORE_DISPATCH] = suspend_and_lose_lease
    writer = real.writer(failpoints=failpoints, clock=lambda: suspend_clock() + clock_offset[0])
    with pytest.raises((FencedError, LeaseLostError)):
        await writer.drain("run-1", by="ada")
    outcomes = await real.outcomes("run-1")
    assert outcomes == [(0, "applied", 1), (1, "unknown", 1), (1, "applied", 2), (2, "applied", 1)]
    assert len(real.sent()) == 3
    assert (await real.kinds("run-1"))[-1] == "run.applied"


@pytest.mark.rules("G2", "G8", "G9")
async def test_ff32_locking_works_behind_transaction_pooler(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str]
) -> None:
    dsns = postgres18_ledger_dsns
    await commit_plan(real)
    held = real.sandbox.faults.add(FaultRule(branch=real.branch, hold="before-answer"))
    async with transaction_pooler(real.dsn, keeps_statements=True) as (pooler, dsn):
        first = asyncio.create_task(real.writer(dsn=dsn).drain("run-1", by="ada"))
        assert await asyncio.to_thread(held.wait_reached, 30.0)
        with pytest.raises(LeaseHeldError):
            await real.writer(dsn=dsn).drain("run-1", by="grace")
        held.release()
        assert (await first).ending == "run.applied"
        assert pooler.exchanged > 10
    assert (await count_claims(real), len(real.sent())) == (1, 3)
    (await verify_binding(real.ledger, real.binding)).require_intact()
    async with transaction_pooler(dsns["projector"], keeps_statements=True) as (_, dsn):
        await _assert_rebuilds_exclusive(dsn, dsns["admin"])
    async with transaction_pooler(dsns["admin"], keeps_statements=True) as (_, dsn):
        assert await migrate(dsn) == []
        assert await migrate(dsn) == []


async def _assert_rebuilds_exclusive(dsn: str, admin_dsn: str) -> None:
    """Assert that a second rebuild is rejected until the first has finished."""
    waiting = "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and datname = current_database()"
    async with connection_to(admin_dsn) as admin, connection_to(admin_dsn) as observer:
        lock = admin.transaction()
        await lock.start()
        await admin.execute("lock table ledger.projection_cursor")
        first = asyncio.create_task(rebuild(dsn, allow_unsafe_fsync=True))
        await until(lambda: observer.fetchval(waiting))
        with pytest.raises(UnavailableError):
            await rebuild(dsn, allow_unsafe_fsync=True)
        await lock.rollback()
        assert await first
    assert await rebuild(dsn, allow_unsafe_fsync=True)


@pytest.mark.rules("G2", "G4", "G11")
async def test_ff32_incompatible_pooler_is_reported_before_claim(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str]
) -> None:
    await commit_plan(real)
    position = await real.head()
    async with transaction_pooler(real.dsn, keeps_statements=False) as (_, dsn):
        with pytest.raises(LedgerSetupError, match="session mode") as caught:
            await real.writer(dsn=dsn).drain("run-1", by="ada")
    assert "as a bug" not in str(caught.value)
    assert (await real.head(), len(real.sent())) == (position, 0)
    assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"


@pytest.mark.rules("G2")
async def test_ff32_append_is_fenced_after_unnoticed_lease_loss(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str]
) -> None:
    real.changes.update(lease_ttl=600.0)
    await commit_plan(real)
    failpoints = ScriptedFailpoints()
    seen: dict[str, Any] = {}

    async def lose_lease() -> None:
        if failpoints.seen.count(Failpoint.AFTER_WRITE_BEFORE_APPEND) == 1:
            async with connection_to(postgres18_ledger_dsns["admin"]) as admin:
                await expire_lease(admin, await real.binding_id())
            assert (await real.writer().drain("run-1", by="grace")).ending == "run.applied"
            seen.update(position=await real.head(), requests=len(real.sent()))

    failpoints.actions[Failpoint.AFTER_WRITE_BEFORE_APPEND] = lose_lease
    with pytest.raises(FencedError):
        await real.writer(failpoints=failpoints).drain("run-1", by="ada")
    assert {"position": await real.head(), "requests": len(real.sent())} == seen
