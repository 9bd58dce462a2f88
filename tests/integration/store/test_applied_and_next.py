"""The fast path ``applied_and_next_v1`` behaves like the general append."""

from __future__ import annotations

import uuid
from dataclasses import replace
from typing import Any

import pytest

from ledger.events.catalog import NewEvent
from ledger.store.errors import (
    BodyTooLargeError,
    DuplicateFactError,
    EventConflictError,
    FencedWriterError,
    InvalidCallError,
    SettlePeriodError,
)
from ledger.store.ledger import Ledger
from ledger.store.queries.records import InFlight, Lease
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
)

pytestmark = pytest.mark.integration

FIRST, SECOND, THIRD = (InFlight(RUN, ordinal, 1) for ordinal in range(3))


@pytest.fixture
async def busy_lease(writer: WriterStore, lease: Lease) -> Lease:
    """Return a lease with operation 0 in flight."""
    await writer.append(lease, [], in_flight=FIRST)
    return lease


async def _read_marker(ledger: Ledger) -> InFlight | None:
    row = await ledger.get_binding(BINDING)
    assert row is not None
    return row.in_flight


@pytest.mark.rules("G4", "G8")
async def test_g08_success_extends_chain_and_moves_marker(
    writer: WriterStore, busy_lease: Lease, ledger: Ledger
) -> None:
    first = await writer.append(busy_lease, [applied(busy_lease, 0)], in_flight=SECOND)
    second = await writer.append(busy_lease, [applied(busy_lease, 1)], in_flight=THIRD)
    assert (first.first_position, first.last_position) == (2, 2)
    assert (second.first_position, second.last_position) == (3, 3)
    assert await assert_chain_intact(ledger, busy_lease.binding_id) == 3
    stored = [event async for event in ledger.iter_events(busy_lease.binding_id, run_id=RUN)]
    assert [event.hash for event in stored] == [first.head_hash, second.head_hash]
    assert [event.writer_epoch for event in stored] == [busy_lease.epoch] * 2
    assert [event.body for event in stored] == [applied(busy_lease, ordinal).body for ordinal in range(2)]
    assert await _read_marker(ledger) == THIRD


@pytest.mark.rules("G7")
async def test_g07_retry_returns_original_result(writer: WriterStore, busy_lease: Lease, ledger: Ledger) -> None:
    first = await writer.append(busy_lease, [applied(busy_lease, 0)], in_flight=SECOND)
    assert await writer.append(busy_lease, [applied(busy_lease, 0)], in_flight=SECOND) == first
    assert await assert_chain_intact(ledger, busy_lease.binding_id) == 2


@pytest.mark.rules("G2")
async def test_g02_old_epoch_is_fenced_despite_same_owner(
    writer: WriterStore, busy_lease: Lease, admin: Any, ledger_dsns: dict[str, str], ledger: Ledger
) -> None:
    await expire_lease(admin, busy_lease.binding_id)
    async with open_writer(ledger_dsns["writer"]) as other:
        await claim(other, busy_lease.binding_id, busy_lease.owner)
    await end_settle_period(admin, busy_lease.binding_id)  # Leave the epoch as the only reason to reject.
    with pytest.raises(FencedWriterError):
        await writer.append(busy_lease, [applied(busy_lease, 0)], in_flight=SECOND)
    assert await _read_marker(ledger) == FIRST


@pytest.mark.rules("G2")
async def test_g02_wrong_owner_is_fenced(writer: WriterStore, busy_lease: Lease, ledger: Ledger) -> None:
    with pytest.raises(FencedWriterError):
        await writer.append(replace(busy_lease, owner="somebody"), [applied(busy_lease, 0)], in_flight=SECOND)
    await writer.release(busy_lease)
    with pytest.raises(FencedWriterError):
        await writer.append(busy_lease, [applied(busy_lease, 0)], in_flight=SECOND)
    assert await _read_marker(ledger) == FIRST


def _with_large_body(event: NewEvent) -> NewEvent:
    return replace(event, body=b'{"a":"' + b"x" * 262144 + b'"}')


@pytest.mark.rules("G3", "G4", "G7")
@pytest.mark.parametrize(
    ("ordinal", "attempt", "run_id", "marker"),
    [(1, 1, RUN, THIRD), (0, 2, RUN, SECOND), (0, 1, "another", SECOND), (0, 1, RUN, FIRST)],
    ids=["wrong operation", "wrong attempt", "wrong run", "unchanged marker"],
)
async def test_g04_success_must_match_marker(
    writer: WriterStore, busy_lease: Lease, ledger: Ledger, ordinal: int, attempt: int, run_id: str, marker: InFlight
) -> None:
    with pytest.raises(InvalidCallError, check=lambda error: error.sqlstate == "LG022"):
        await writer.append(
            busy_lease, [applied(busy_lease, ordinal, attempt=attempt, run_id=run_id)], in_flight=marker
        )
    assert await _read_marker(ledger) == FIRST
    assert await assert_chain_intact(ledger, busy_lease.binding_id) == 1


async def test_g04_oversized_body_is_rejected(writer: WriterStore, busy_lease: Lease, ledger: Ledger) -> None:
    with pytest.raises(BodyTooLargeError):
        await writer.append(busy_lease, [_with_large_body(applied(busy_lease, 0))], in_flight=SECOND)
    assert await _read_marker(ledger) == FIRST


@pytest.mark.rules("G7")
async def test_g07_reused_event_id_conflicts(writer: WriterStore, busy_lease: Lease) -> None:
    first = applied(busy_lease, 0)
    await writer.append(busy_lease, [first], in_flight=SECOND)
    with pytest.raises(EventConflictError):
        await writer.append(busy_lease, [replace(applied(busy_lease, 1), event_id=first.event_id)], in_flight=THIRD)


@pytest.mark.rules("G7", "G3")
async def test_g03_second_success_is_rejected(writer: WriterStore, busy_lease: Lease) -> None:
    await writer.append(busy_lease, [applied(busy_lease, 0)], in_flight=InFlight(RUN, 0, 2))
    again = replace(applied(busy_lease, 0, attempt=2), event_id=uuid.uuid4())
    with pytest.raises(DuplicateFactError):
        await writer.append(busy_lease, [again], in_flight=SECOND)


async def test_marker_cannot_move_during_settle_period(
    writer: WriterStore, busy_lease: Lease, admin: Any, ledger: Ledger
) -> None:
    await admin.execute(
        "update ledger.binding set settle_until = clock_timestamp() + interval '1 min' where id = $1",
        busy_lease.binding_id,
    )
    with pytest.raises(SettlePeriodError):
        await writer.append(busy_lease, [applied(busy_lease, 0)], in_flight=SECOND)
    assert await _read_marker(ledger) == FIRST
    await end_settle_period(admin, busy_lease.binding_id)
    await writer.append(busy_lease, [applied(busy_lease, 0)], in_flight=SECOND)
    assert await _read_marker(ledger) == SECOND
