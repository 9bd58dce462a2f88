"""Leases, fencing and settle periods."""

import asyncio
import json
import uuid
from dataclasses import replace
from typing import Any

import pytest

from ledger.database.errors import FencedError, IntegrityError, LeaseHeldError, SettlePeriodError, StoreError
from ledger.database.log import InFlight, Lease
from ledger.store.append import WriterStore
from ledger.store.ledger import Ledger
from tests.ledger.store.sql import try_statement
from tests.support.ledgers.store import (
    RUN,
    applied,
    assert_chain_intact,
    claim,
    end_settle_period,
    expire_lease,
    open_writer,
    unknown,
)

pytestmark = pytest.mark.rules("G2")


async def test_replaced_writer_can_do_nothing(writer: WriterStore, lease: Lease, ledger: Ledger, admin: Any) -> None:
    await writer.append(lease, [applied(lease, 0)])
    await expire_lease(admin, lease.binding_id)
    successor = await claim(writer, lease.binding_id, "writer-2")

    for batch in ([applied(lease, 1)], [applied(lease, 0)], []):
        with pytest.raises(FencedError):
            await writer.append(lease, batch, in_flight=InFlight(RUN, 2, 1))
    for call in (writer.renew, writer.release):
        with pytest.raises(FencedError):
            await call(lease)

    events = [event async for event in ledger.events.iter_all(lease.binding_id)]
    assert [(event.kind, event.writer_epoch) for event in events] == [
        ("writer.opened", 1),
        ("operation.applied", 1),
        ("writer.opened", 2),
    ]
    assert json.loads(events[-1].body)["role"] == "ledger_writer"
    await writer.append(successor, [applied(successor, 1)])


async def test_old_epoch_is_fenced_despite_same_owner(writer: WriterStore, lease: Lease, admin: Any) -> None:
    await expire_lease(admin, lease.binding_id)
    await claim(writer, lease.binding_id, lease.owner)
    with pytest.raises(FencedError):
        await writer.append(lease, [applied(lease, 0)])


async def test_other_owner_is_fenced_despite_same_epoch(writer: WriterStore, lease: Lease) -> None:
    with pytest.raises(FencedError):
        await writer.append(replace(lease, owner="impostor"), [applied(lease, 0)])


async def test_released_lease_is_free_and_matches_nobody(writer: WriterStore, lease: Lease, admin: Any) -> None:
    await writer.release(lease)
    await writer.release(lease)
    for owner in (lease.owner, None):
        statement = "select ledger.append($1, $2, $3, '[]', null, null, null)"
        assert await try_statement(admin, statement, lease.binding_id, owner, lease.epoch) == "LG001"
    assert (await claim(writer, lease.binding_id, "writer-2")).epoch == 2


async def test_renewed_lease_is_held_again(writer: WriterStore, lease: Lease, admin: Any) -> None:
    await expire_lease(admin, lease.binding_id)
    await writer.renew(lease)
    with pytest.raises(LeaseHeldError) as caught:
        await claim(writer, lease.binding_id, "writer-2")
    assert caught.value.facts["host"] == "host"
    assert 0 < caught.value.facts["seconds"] <= lease.ttl
    assert lease.owner not in str(caught.value)


async def test_one_of_several_concurrent_claims_wins(dsns: dict[str, str], binding_id: int, ledger: Ledger) -> None:
    async def claim_as(owner: str) -> Lease:
        async with open_writer(dsns["writer"]) as writer:
            return await claim(writer, binding_id, owner)

    results = await asyncio.gather(*map(claim_as, "abcd"), return_exceptions=True)
    assert sorted(type(result).__name__ for result in results) == ["Lease", *["LeaseHeldError"] * 3]
    assert await assert_chain_intact(ledger, binding_id) == 1


@pytest.mark.parametrize(
    ("expected_epoch", "body", "ttl", "sqlstate"),
    [
        (5, {"epoch": 6, "role": "postgres"}, 60, "LG002"),
        (0, {"epoch": 2, "role": "postgres"}, 60, "LG021"),
        (0, {"epoch": 1, "role": "somebody"}, 60, "LG021"),
        (0, {"epoch": 1, "role": "postgres"}, 86401, "LG021"),
    ],
    ids=["stale epoch", "false epoch", "false role", "longer than a day"],
)
async def test_invalid_claim_is_refused(
    admin: Any, binding_id: int, expected_epoch: int, body: dict[str, Any], ttl: int, sqlstate: str
) -> None:
    statement = "select ledger.claim_lease($1, 'me', $2, 0, 'host', $3, $4, $5)"
    arguments = (binding_id, ttl, expected_epoch, uuid.uuid4(), json.dumps(body))
    assert await try_statement(admin, statement, *arguments) == sqlstate


async def test_unregistered_binding_cannot_be_claimed(writer: WriterStore) -> None:
    with pytest.raises(StoreError, match="Destination -1 does not exist"):
        await claim(writer, -1)


async def test_takeover_waits_for_the_request_in_flight(writer: WriterStore, lease: Lease, admin: Any) -> None:
    assert lease.settle_for == 0
    await writer.append(lease, [], in_flight=InFlight(RUN, 0, 1))
    await expire_lease(admin, lease.binding_id)

    successor = await claim(writer, lease.binding_id, "writer-2")
    assert successor.in_flight == InFlight(RUN, 0, 1)
    assert successor.settle_for > 0
    await writer.append(successor, [unknown(successor, 0)], in_flight=None)
    with pytest.raises(SettlePeriodError):
        await writer.append(successor, [], in_flight=InFlight(RUN, 0, 2))
    await end_settle_period(admin, lease.binding_id)
    await writer.append(successor, [], in_flight=InFlight(RUN, 0, 2))


async def test_settle_period_is_never_shortened(writer: WriterStore, lease: Lease) -> None:
    await writer.append(lease, [unknown(lease, 0)], settle=3600)
    await writer.append(lease, [unknown(lease, 1)], settle=0)
    await writer.release(lease)
    successor = await claim(writer, lease.binding_id, "writer-2")
    with pytest.raises(SettlePeriodError) as caught:
        await writer.append(successor, [], in_flight=InFlight(RUN, 2, 1))
    assert caught.value.facts["seconds"] > 3000


@pytest.mark.rules("G8")
async def test_replaced_relay_cannot_move_the_cursor(ledger: Ledger, lease: Lease) -> None:
    (event,) = [event async for event in ledger.events.iter_all(lease.binding_id)]
    old = await ledger.workers.claim_relay(lease.binding_id, "events", owner="a", ttl=3600)
    with pytest.raises(LeaseHeldError):
        await ledger.workers.claim_relay(lease.binding_id, "events", owner="b", ttl=3600)
    await ledger.workers.release_relay(old)
    current = await ledger.workers.claim_relay(lease.binding_id, "events", owner="a", ttl=3600)

    with pytest.raises(FencedError):
        await ledger.workers.advance_relay(old, position=1, hash_=event.hash, ttl=3600)
    await ledger.workers.advance_relay(current, position=1, hash_=event.hash, ttl=3600)
    for position, event_hash in ((0, bytes(32)), (1, bytes(32)), (2, event.hash)):
        with pytest.raises(IntegrityError):
            await ledger.workers.advance_relay(current, position=position, hash_=event_hash, ttl=3600)
