"""Lost responses, lost connections and cancellations never duplicate an event (G4, G7; FF26, FF33)."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from ledger.store.connection import Timeouts
from ledger.store.errors import FencedError, LedgerUnavailableError
from ledger.store.ledger import Ledger
from ledger.store.records import InFlight, Lease
from ledger.store.writer import WriterStore
from tests.support.ledgers.store import (
    BINDING,
    RUN,
    applied,
    assert_chain_intact,
    claim,
    connection_to,
    expire_lease,
    make_commit,
    open_writer,
    until,
)
from tests.support.proxies.postgres import PostgresProxy, postgres_proxy

pytestmark = pytest.mark.integration

WAITING = "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and application_name = $1"


async def wait_until_blocked(admin: Any, application_name: str = "apply-ledger writer") -> None:
    """Wait until a session of the application is blocked on a lock."""

    async def condition() -> bool:
        return bool(await admin.fetchval(WAITING, application_name))

    await until(condition)


@pytest.mark.rules("G4", "G7")
async def test_g07_append_is_recorded_once_after_lost_response(
    private_dsns: dict[str, str], binding_id: int, ledger: Ledger
) -> None:
    async with postgres_proxy(private_dsns["writer"]) as (proxy, dsn), open_writer(dsn) as writer:
        lease = await claim(writer, binding_id)
        await writer.append(lease, [applied(lease, 0)], in_flight=InFlight(RUN, 1, 1))
        proxy.arm("lose response")
        appended = await writer.append(lease, [applied(lease, 1)], in_flight=InFlight(RUN, 2, 1))
        assert proxy.triggered.is_set()
        assert proxy.accepted == 2
        assert (appended.first_position, appended.last_position) == (3, 3)
        await writer.append(lease, [applied(lease, 2)], in_flight=None)
    assert await assert_chain_intact(ledger, binding_id) == 4
    assert [event.ordinal async for event in ledger.iter_events(binding_id, run_id=RUN)] == [0, 1, 2]


@pytest.mark.rules("G4", "G7")
async def test_g07_lost_request_is_retried(private_dsns: dict[str, str], binding_id: int, ledger: Ledger) -> None:
    async with postgres_proxy(private_dsns["writer"]) as (proxy, dsn), open_writer(dsn) as writer:
        lease = await claim(writer, binding_id)
        await writer.append(lease, [applied(lease, 0)])
        proxy.arm("lose request")
        await writer.append(lease, [applied(lease, 1)])
    assert await assert_chain_intact(ledger, binding_id) == 3


@pytest.mark.parametrize("fault", ["lose response", "lose request"])
@pytest.mark.rules("G2", "G7")
async def test_g07_lease_calls_are_idempotent(
    private_dsns: dict[str, str], binding_id: int, ledger: Ledger, fault: Any
) -> None:
    async with postgres_proxy(private_dsns["writer"]) as (proxy, dsn), open_writer(dsn) as writer:
        first = await claim(writer, binding_id)
        await writer.release(first)
        proxy.arm(fault, after=1)  # one message reads the epoch, the next one claims
        second = await claim(writer, binding_id)
        assert proxy.triggered.is_set()
        proxy.arm(fault)
        await writer.renew(second)
        proxy.arm(fault)
        await writer.release(second)
        assert proxy.triggered.is_set()
    assert second.epoch == 2
    assert await assert_chain_intact(ledger, binding_id) == 2
    row = await ledger.get_binding(BINDING)
    assert row is not None
    assert row.lease_owner is None


@pytest.mark.rules("G7")
async def test_g07_command_is_stored_once_after_lost_response(private_dsns: dict[str, str], binding_id: int) -> None:
    async with (
        postgres_proxy(private_dsns["writer"]) as (proxy, dsn),
        await Ledger.open(dsn, connections=1, allow_unsafe_fsync=True) as ledger,
    ):
        proxy.arm("lose response", after=1)  # one message reads the binding, the next one submits
        await ledger.submit_commit(binding_id, make_commit())
        assert proxy.triggered.is_set()
        proxy.arm("lose response")
        await ledger.submit_stop(binding_id, run_id=RUN, by="me", reason="enough")
        assert proxy.triggered.is_set()
        assert [command.kind for command in await ledger.list_open_commands(binding_id)] == ["commit", "stop"]
        assert await assert_chain_intact(ledger, binding_id) == 1


@pytest.mark.rules("G4", "G7")
async def test_g07_append_survives_terminated_backend(
    writer: WriterStore, lease: Lease, ledger: Ledger, admin: Any, private_dsns: dict[str, str]
) -> None:
    async with connection_to(private_dsns["admin"]) as holder:
        lock = holder.transaction()
        await lock.start()
        await holder.execute("select from ledger.binding for update")
        append = asyncio.ensure_future(writer.append(lease, [applied(lease, 0)], in_flight=InFlight(RUN, 1, 1)))
        await wait_until_blocked(admin)
        await admin.execute(
            "select pg_terminate_backend(pid) from pg_stat_activity where application_name = 'apply-ledger writer'"
        )
        await wait_until_blocked(admin)
        await lock.rollback()
        appended = await append
    assert (appended.first_position, appended.last_position) == (2, 2)
    assert await assert_chain_intact(ledger, lease.binding_id) == 2


@pytest.mark.rules("G4", "G7")
async def test_g04_cancelled_append_completes(
    writer: WriterStore, lease: Lease, ledger: Ledger, admin: Any, private_dsns: dict[str, str]
) -> None:
    async with connection_to(private_dsns["admin"]) as holder:
        lock = holder.transaction()
        await lock.start()
        await holder.execute("select from ledger.binding for update")
        append = asyncio.ensure_future(writer.append(lease, [applied(lease, 0)], in_flight=InFlight(RUN, 1, 1)))
        await wait_until_blocked(admin)
        for _ in range(3):
            append.cancel()
            await asyncio.wait({append}, timeout=0.02)
            assert not append.done(), "the cancellation did not wait for the append"
        await lock.rollback()
        with pytest.raises(asyncio.CancelledError):
            await append
    assert [event.ordinal async for event in ledger.iter_events(lease.binding_id, run_id=RUN)] == [0]
    await writer.append(lease, [applied(lease, 0)], in_flight=InFlight(RUN, 1, 1))
    assert await assert_chain_intact(ledger, lease.binding_id) == 2


@pytest.mark.rules("G4")
async def test_g04_append_completes_despite_caller_timeout(
    writer: WriterStore, lease: Lease, ledger: Ledger, admin: Any, private_dsns: dict[str, str]
) -> None:
    async with connection_to(private_dsns["admin"]) as holder:
        lock = holder.transaction()
        await lock.start()
        await holder.execute("select from ledger.binding for update")
        append = asyncio.ensure_future(asyncio.wait_for(writer.append(lease, [applied(lease, 0)]), timeout=0.05))
        await wait_until_blocked(admin)
        await asyncio.wait({append}, timeout=0.1)
        await lock.rollback()
        with pytest.raises(TimeoutError):
            await append
    assert await assert_chain_intact(ledger, lease.binding_id) == 2


@pytest.mark.rules("G2")
async def test_g02_fencing_is_not_retried(private_dsns: dict[str, str], binding_id: int, admin: Any) -> None:
    async with postgres_proxy(private_dsns["writer"]) as (proxy, dsn), open_writer(dsn) as writer:
        lease = await claim(writer, binding_id)
        await expire_lease(admin, binding_id)
        async with open_writer(private_dsns["writer"]) as other:
            await claim(other, binding_id, "writer-2")
        before = await admin.fetchval("select xact_rollback from pg_stat_database where datname = current_database()")
        with pytest.raises(FencedError):
            await writer.append(lease, [applied(lease, 0)])
        await admin.execute("select pg_stat_clear_snapshot()")
        after = await admin.fetchval("select xact_rollback from pg_stat_database where datname = current_database()")
        assert after - before <= 1
        assert proxy.accepted == 1


@pytest.mark.rules("G4")
async def test_g04_unresponsive_connection_is_replaced(
    private_dsns: dict[str, str], binding_id: int, ledger: Ledger
) -> None:
    timeouts = Timeouts(lock=0.2, statement=3.0, grace=0.2)
    async with (
        postgres_proxy(private_dsns["writer"]) as (proxy, dsn),
        open_writer(dsn, timeouts=timeouts, retry_for=30.0) as writer,
    ):
        lease = await claim(writer, binding_id)
        proxy.arm("hold")
        await writer.append(lease, [applied(lease, 0)])
        assert proxy.accepted == 2, "the driver opened a connection for a cancel request"
    assert await assert_chain_intact(ledger, binding_id) == 2


async def repeat_fault(proxy: PostgresProxy, fault: Any) -> None:
    """Apply the fault to every message until cancelled."""
    while True:
        proxy.arm(fault)
        await proxy.triggered.wait()


async def test_persistent_outage_raises_unavailable(private_dsns: dict[str, str], binding_id: int) -> None:
    async with postgres_proxy(private_dsns["writer"]) as (proxy, dsn), open_writer(dsn, retry_for=0.3) as writer:
        lease = await claim(writer, binding_id)
        outage = asyncio.ensure_future(repeat_fault(proxy, "lose request"))
        with pytest.raises(LedgerUnavailableError) as exc_info:
            async with asyncio.timeout(10):
                await writer.append(lease, [applied(lease, 0)])
        outage.cancel()
        proxy.disarm()
        assert exc_info.value.exit_code == 8
        await writer.append(lease, [applied(lease, 0)])


async def test_persistent_lock_raises_busy(private_dsns: dict[str, str], binding_id: int) -> None:
    timeouts = Timeouts(lock=0.05)
    async with open_writer(private_dsns["writer"], timeouts=timeouts, retry_for=0.2) as writer:
        lease = await claim(writer, binding_id)
        async with connection_to(private_dsns["admin"]) as holder, holder.transaction():
            await holder.execute("select from ledger.binding for update")
            with pytest.raises(LedgerUnavailableError) as exc_info:
                await writer.append(lease, [applied(lease, 0)])
        assert exc_info.value.exit_code == 8
        await writer.append(lease, [applied(lease, 0)])


async def test_concurrent_calls_are_serialized(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    await asyncio.gather(
        *(writer.append(lease, [applied(lease, ordinal)]) for ordinal in range(5)), writer.renew(lease)
    )
    assert await assert_chain_intact(ledger, lease.binding_id) == 6


async def test_pool_acquire_times_out(private_dsns: dict[str, str], binding_id: int) -> None:
    timeouts = Timeouts(acquire=3.0, lock=20.0)
    async with (
        await Ledger.open(
            private_dsns["writer"], timeouts=timeouts, connections=1, retry_for=0.1, allow_unsafe_fsync=True
        ) as ledger,
        connection_to(private_dsns["admin"]) as holder,
    ):
        lock = holder.transaction()
        await lock.start()
        await holder.execute("select from ledger.binding for update")
        waiting = asyncio.ensure_future(ledger.submit_commit(binding_id, make_commit()))
        await wait_until_blocked(holder, "apply-ledger")
        with pytest.raises(LedgerUnavailableError):
            await ledger.list_bindings()
        await lock.rollback()
        assert (await waiting).first
