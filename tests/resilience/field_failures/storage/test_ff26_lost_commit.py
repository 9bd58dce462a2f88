"""FF26: an unacknowledged COMMIT is retried with the same ids, and the original error is reported."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Any

import pytest

from consumers.writer.worker import Worker
from ledger.core.exit_codes import ExitCode
from ledger.store.errors import IntegrityError, LedgerUnavailableError
from ledger.store.writer import WriterStore
from scripts.servers.sandbox import FaultRule
from tests.support.harness.real_writer import SHORT_LEASE, RealWriter
from tests.support.ledgers.store import applied, assert_chain_intact, claim, connection_to, open_writer
from tests.support.plans.inventory_operations import deleted_manufacturer, manufacturer
from tests.support.proxies.postgres import PostgresProxy, postgres_proxy
from tests.support.servers.database_faults import held_commits, refusing, wait_for_lease_expiry
from tests.support.waiting import until_true

pytestmark = pytest.mark.integration

EXPECTED_OUTCOMES = [(0, "applied", 1), (1, "applied", 1), (2, "skipped", 1)]


async def commit_plan(real: RealWriter, run_id: str) -> None:
    operations = [manufacturer(f"{run_id}-a"), manufacturer(f"{run_id}-b"), deleted_manufacturer(run_id)]
    await real.commit(run_id, operations, source=f"source-of-{run_id}")


async def assert_recorded_once(real: RealWriter, run_id: str) -> None:
    """Assert that each outcome was recorded once and none is unknown."""
    assert await real.outcomes(run_id) == EXPECTED_OUTCOMES
    kinds = await real.kinds(run_id)
    assert (kinds[:2], kinds[-1], len(kinds)) == (["plan.committed", "run.started"], "run.applied", 6)


@pytest.mark.rules("G4", "G7", "G8")
@pytest.mark.parametrize("fault", ["lose response", "lose request"])
async def test_ff26_run_survives_lost_database_message(real: RealWriter, fault: Any) -> None:
    """Each run loses a different message between the writer and the database."""
    real.changes.update(settle_seconds=0.0)
    triggered = 0
    async with postgres_proxy(real.dsn) as (relay, dsn):
        for number in range(3, 40, 6):
            run_id = f"run-{number}"
            await commit_plan(real, run_id)
            relay.arm(fault, after=number)
            assert (await real.writer(dsn=dsn).drain(run_id, by="ada")).ending == "run.applied"
            triggered += relay.triggered.is_set()
            relay.disarm()
            await assert_recorded_once(real, run_id)
    assert triggered >= 3
    requests = Counter(entry.data["name"]["value"] for entry in real.sent())
    assert set(requests.values()) == {1}
    await assert_chain_intact(real.ledger, await real.binding_id())


@pytest.mark.rules("G4", "G7", "G8")
async def test_ff26_run_survives_backend_termination_during_commit(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str]
) -> None:
    await commit_plan(real, "run-1")
    async with held_commits(postgres18_ledger_dsns["admin"], "new.kind = 'operation.applied'") as held:
        draining = asyncio.create_task(real.writer().drain("run-1", by="ada"))
        await held.end(await held.wait_for_blocked())
        await held.wait_for_blocked()  # The retry uses a new connection and the same ids.
        await held.open()
        assert (await draining).ending == "run.applied"
    await assert_recorded_once(real, "run-1")
    assert len(real.sent()) == 2
    await assert_chain_intact(real.ledger, await real.binding_id())


@pytest.mark.rules("G7", "G8")
async def test_ff26_duplicate_event_in_batch_reports_original_error(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str]
) -> None:
    """The error is not "current transaction is aborted", and the connection stays usable."""
    async with open_writer(real.dsn) as writer:
        lease = await claim(writer, await real.binding_id())
        event = applied(lease, 0)
        with pytest.raises(IntegrityError, match="duplicate key") as caught:
            await writer.append(lease, [event, event])
        assert isinstance(caught.value, IntegrityError)
        first = await writer.append(lease, [event])
        assert await writer.append(lease, [event]) == first
        for batch in ([applied(lease, 0, node_id="other")], [event, applied(lease, 1)]):
            with pytest.raises(IntegrityError, match="different content or in another batch") as conflict:
                await writer.append(lease, batch)
            assert isinstance(conflict.value, IntegrityError)
        assert await real.head() == first.last_position
    await assert_chain_intact(real.ledger, await real.binding_id())


@pytest.mark.rules("G7", "G11")
async def test_ff26_rollback_does_not_hide_plan_storage_error(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str]
) -> None:
    """Storing a plan takes several statements in one transaction, all of which must roll back."""
    await commit_plan(real, "run-1")
    async with connection_to(postgres18_ledger_dsns["admin"]) as admin:
        await admin.execute(
            "create function public.full() returns trigger language plpgsql as $$ begin"
            " raise exception using errcode = '53100', message = 'no room on the disk'; end $$;"
            " create trigger full_disk before insert on ledger.plan_seal for each row execute function public.full()"
        )
        with pytest.raises(LedgerUnavailableError, match="no room on the disk") as caught:
            await real.writer().drain("run-1", by="ada")
        assert caught.value.exit_code is ExitCode.BUSY
        assert await admin.fetchval("select count(*) from ledger.plan_operation") == 0
        await admin.execute("drop trigger full_disk on ledger.plan_seal")
    assert real.sent() == []
    assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"


async def _drop_requests(relay: PostgresProxy) -> None:
    """Drop every request to the ledger until cancelled."""
    while True:
        relay.arm("lose request")
        await relay.triggered.wait()


@pytest.mark.rules("G2", "G3", "G4", "G7")
async def test_ff26_worker_recovers_from_outage_longer_than_lease(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str]
) -> None:
    """The worker resumes without intervention, with at most one unknown outcome."""
    real.changes |= SHORT_LEASE
    await commit_plan(real, "run-1")
    stop, outage = asyncio.Event(), None
    async with postgres_proxy(real.dsn) as (relay, dsn), connection_to(postgres18_ledger_dsns["admin"]) as admin:
        held = real.sandbox.faults.add(FaultRule(branch=real.branch, hold="before-answer"))
        serving = asyncio.create_task(Worker([real.writer(dsn=dsn)], restart_delay=0.05).run_until(stop))
        assert await asyncio.to_thread(held.wait_reached, 30.0)
        outage = asyncio.create_task(_drop_requests(relay))
        held.release()
        await wait_for_lease_expiry(admin)
        assert len(real.sent()) == 1
        outage.cancel()
        relay.disarm()
        await until_true(lambda: _is_applied(real))
        stop.set()
        await serving
    outcomes = await real.outcomes("run-1")
    assert [outcome for outcome in outcomes if outcome[1] != "unknown"] in (
        EXPECTED_OUTCOMES,
        [(0, "applied", 2), *EXPECTED_OUTCOMES[1:]],
    )
    assert len(outcomes) - len(EXPECTED_OUTCOMES) == len(real.sent()) - 2 <= 1
    await assert_chain_intact(real.ledger, await real.binding_id())


async def _is_applied(real: RealWriter) -> bool:
    return (await real.kinds("run-1"))[-1] == "run.applied"


@pytest.mark.rules("G7")
async def test_ff26_permanent_database_error_is_not_retried(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str]
) -> None:
    async with open_writer(real.dsn, retry_for=30.0) as writer:
        lease = await claim(writer, await real.binding_id())
        async with refusing(postgres18_ledger_dsns["admin"], "new.kind = 'operation.applied'", "23514"):
            assert isinstance(writer, WriterStore)
            async with asyncio.timeout(10):
                with pytest.raises(Exception, match="made by the test"):
                    await writer.append(lease, [applied(lease, 0)])
