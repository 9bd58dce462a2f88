"""Leases, epochs, fencing and the settle period (G2)."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import asyncpg
import pytest

from ledger.core.exit_codes import ExitCode
from ledger.store.errors import FencedError, LeaseHeldError, SettlePeriodError, StoreError
from ledger.store.ledger import Ledger
from ledger.store.records import InFlight, Lease
from ledger.store.writer import WriterStore
from tests.support.ledgers.store import (
    BINDING,
    RUN,
    applied,
    assert_chain_intact,
    claim,
    end_settle_period,
    expire_lease,
    open_writer,
    unknown,
)

pytestmark = pytest.mark.integration


@pytest.mark.rules("G2")
async def test_g02_fenced_writer_cannot_append(
    ledger: Ledger, writer: WriterStore, lease: Lease, admin: Any, private_dsns: dict[str, str]
) -> None:
    await writer.append(lease, [applied(lease, 0)])
    await expire_lease(admin, lease.binding_id)
    async with open_writer(private_dsns["writer"]) as other:
        successor = await claim(other, lease.binding_id, "writer-2")
        with pytest.raises(FencedError) as exc_info:
            await writer.append(lease, [applied(lease, 1)])
        await other.append(successor, [applied(successor, 2)])
    assert exc_info.value.facts["own_epoch"] == 1
    assert exc_info.value.facts["epoch"] == 2
    assert exc_info.value.facts["owner"] == "writer-2"
    ordinals = [event.ordinal async for event in ledger.iter_events(lease.binding_id, run_id=RUN)]
    assert ordinals == [0, 2]


@pytest.mark.rules("G2")
async def test_g02_old_epoch_is_fenced_despite_same_owner(
    writer: WriterStore, lease: Lease, admin: Any, private_dsns: dict[str, str]
) -> None:
    await expire_lease(admin, lease.binding_id)
    async with open_writer(private_dsns["writer"]) as other:
        await claim(other, lease.binding_id, lease.owner)
        with pytest.raises(FencedError):
            await writer.append(lease, [applied(lease, 0)])
        with pytest.raises(FencedError):
            await writer.renew(lease)
        with pytest.raises(FencedError):
            await writer.release(lease)


@pytest.mark.rules("G2")
async def test_g02_fenced_writer_cannot_retry(
    writer: WriterStore, lease: Lease, admin: Any, private_dsns: dict[str, str]
) -> None:
    await writer.append(lease, [applied(lease, 0)])
    await expire_lease(admin, lease.binding_id)
    async with open_writer(private_dsns["writer"]) as other:
        await claim(other, lease.binding_id, "writer-2")
    with pytest.raises(FencedError):
        await writer.append(lease, [applied(lease, 0)])


@pytest.mark.rules("G2")
async def test_g02_release_fences_owner_and_frees_lease(
    writer: WriterStore, lease: Lease, ledger: Ledger, private_dsns: dict[str, str]
) -> None:
    await writer.release(lease)
    await writer.release(lease)
    with pytest.raises(FencedError):
        await writer.append(lease, [applied(lease, 0)])
    row = await ledger.get_binding(BINDING)
    assert row is not None
    assert (row.lease_owner, row.lease_expires_in, row.has_live_lease) == (None, None, False)
    async with open_writer(private_dsns["writer"]) as other:
        assert (await claim(other, lease.binding_id, "writer-2")).epoch == 2


@pytest.mark.rules("G2")
async def test_g02_held_lease_reports_holder_and_expiry(
    lease: Lease, ledger: Ledger, private_dsns: dict[str, str]
) -> None:
    async with open_writer(private_dsns["writer"]) as other:
        with pytest.raises(LeaseHeldError) as exc_info:
            await claim(other, lease.binding_id, "writer-2")
        with pytest.raises(LeaseHeldError):
            await claim(other, lease.binding_id, "writer-3")
    facts = exc_info.value.facts
    assert (facts["owner"], facts["host"], facts["epoch"]) == ("writer-1", "host", 1)
    assert 0 < facts["seconds"] <= 86400
    assert facts["since"] < facts["until"]
    assert exc_info.value.exit_code is ExitCode.BUSY
    assert [event.kind async for event in ledger.iter_events(lease.binding_id)] == ["writer.opened"]


@pytest.mark.rules("G2")
async def test_g02_one_concurrent_claim_wins(binding_id: int, ledger: Ledger, private_dsns: dict[str, str]) -> None:
    async def try_claim(owner: str) -> Lease | LeaseHeldError:
        async with open_writer(private_dsns["writer"]) as store:
            try:
                return await claim(store, binding_id, owner)
            except LeaseHeldError as held:
                return held

    results = await asyncio.gather(*(try_claim(f"writer-{n}") for n in range(8)))
    assert sum(isinstance(result, Lease) for result in results) == 1
    assert await assert_chain_intact(ledger, binding_id) == 1


@pytest.mark.rules("G2", "G8")
async def test_g02_claim_increments_epoch_and_is_logged(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    await writer.release(lease)
    second = await claim(writer, lease.binding_id, "writer-2")
    events = [event async for event in ledger.iter_events(lease.binding_id)]
    assert [(event.kind, event.writer_epoch) for event in events] == [("writer.opened", 1), ("writer.opened", 2)]
    assert json.loads(events[1].body) == {
        "epoch": second.epoch,
        "host": "host",
        "process_id": "process of writer-2",
        "role": "ledger_writer",
    }
    await assert_chain_intact(ledger, lease.binding_id)


@pytest.mark.rules("G2")
async def test_g02_writer_opened_must_match_epoch_and_role(binding_id: int, admin: Any) -> None:
    for body in ('{"epoch":7,"role":"postgres"}', '{"epoch":1,"role":"nobody"}'):
        with pytest.raises(asyncpg.PostgresError) as exc_info:
            await admin.fetchrow(
                "select * from ledger.claim_v1($1, 'me', 10, 0, 'h', 0, gen_random_uuid(), 1, $2)", binding_id, body
            )
        assert exc_info.value.sqlstate == "LG021"


@pytest.mark.rules("G2")
async def test_g02_claim_with_stale_epoch_is_rejected(writer: WriterStore, lease: Lease, admin: Any) -> None:
    await writer.release(lease)
    with pytest.raises(asyncpg.PostgresError) as exc_info:
        await admin.fetchrow(
            "select * from ledger.claim_v1($1, 'late', 10, 0, 'h', 0, gen_random_uuid(), 1, '{}')", lease.binding_id
        )
    assert exc_info.value.sqlstate == "LG002"


async def test_g02_renewal_extends_lease(writer: WriterStore, lease: Lease, ledger: Ledger, admin: Any) -> None:
    await expire_lease(admin, lease.binding_id)
    await writer.renew(lease)
    row = await ledger.get_binding(BINDING)
    assert row is not None
    assert row.lease_expires_in is not None
    assert 86000 < row.lease_expires_in <= 86400
    assert row.has_live_lease


@pytest.mark.rules("G2")
async def test_g02_takeover_with_operation_in_flight_starts_settle_period(
    writer: WriterStore, lease: Lease, ledger: Ledger, admin: Any, private_dsns: dict[str, str]
) -> None:
    marker = InFlight(RUN, 0, 1)
    await writer.append(lease, [], in_flight=marker)
    await expire_lease(admin, lease.binding_id)
    async with open_writer(private_dsns["writer"]) as other:
        successor = await claim(other, lease.binding_id, "writer-2")
        assert successor.in_flight == marker
        assert 25 < successor.settle_for <= 30
        await other.append(successor, [unknown(successor, 0)], in_flight=None)
        with pytest.raises(SettlePeriodError) as exc_info:
            await other.append(successor, [], in_flight=InFlight(RUN, 0, 2))
        assert 20 < exc_info.value.facts["seconds"] <= 30
        await end_settle_period(admin, lease.binding_id)
        await other.append(successor, [], in_flight=InFlight(RUN, 0, 2))
    row = await ledger.get_binding(BINDING)
    assert row is not None
    assert row.in_flight == InFlight(RUN, 0, 2)


@pytest.mark.rules("G2")
async def test_g02_settle_period_blocks_dispatch(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    await writer.append(lease, [], in_flight=InFlight(RUN, 0, 1))
    await writer.append(lease, [unknown(lease, 0)], in_flight=None, settle=30.0)
    with pytest.raises(SettlePeriodError):
        await writer.append(lease, [applied(lease, 1)], in_flight=InFlight(RUN, 2, 1))
    row = await ledger.get_binding(BINDING)
    assert row is not None
    assert row.in_flight is None
    assert row.head_position == 2, "the refused append left an event behind"
    assert 25 < row.settle_for <= 30


async def test_g02_settle_period_is_never_shortened(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    await writer.append(lease, [unknown(lease, 0)], in_flight=None, settle=30.0)
    await writer.append(lease, [unknown(lease, 1)], in_flight=None, settle=0.001)
    row = await ledger.get_binding(BINDING)
    assert row is not None
    assert row.settle_for > 25


async def test_marker_and_settle_period_are_mutually_exclusive(writer: WriterStore, lease: Lease) -> None:
    with pytest.raises(StoreError):
        await writer.append(lease, [], in_flight=InFlight(RUN, 0, 1), settle=1.0)


async def test_claim_of_unknown_binding_is_rejected(writer: WriterStore) -> None:
    with pytest.raises(StoreError):
        await claim(writer, 4711)
