"""Appending events: positions, retries, conflicts and limits (G4, G7, G8)."""

from __future__ import annotations

import asyncio
import uuid
from dataclasses import replace
from datetime import timedelta
from typing import Any

import asyncpg
import pytest

from ledger.events.catalog import NewEvent, StoredEvent
from ledger.store.errors import CommandRefusedError, IntegrityError, StoreError
from ledger.store.ledger import Ledger
from ledger.store.records import InFlight, Lease
from ledger.store.sql_files import get_query
from ledger.store.writer import WriterStore
from tests.support.ledgers.store import (
    BINDING,
    RUN,
    applied,
    assert_chain_intact,
    connection_to,
    make_commit,
    open_writer,
    run_stopped,
    unknown,
)

pytestmark = pytest.mark.integration


@pytest.mark.rules("G8")
async def test_g08_body_round_trips_and_timestamp_is_utc(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    body = '{"b":1.0,"a":1E+2,"a":2,"q":-0.0,"é":"☃ \\\\u0000","u":"\u2028"}'.encode()
    event = replace(applied(lease, 0), body=body)
    await writer.append(lease, [event])
    stored = [event async for event in ledger.iter_events(lease.binding_id)][-1]
    assert stored.body == body
    assert stored.recorded_at.utcoffset() == timedelta(0)
    assert await assert_chain_intact(ledger, lease.binding_id) == 2


@pytest.mark.rules("G8")
async def test_g08_concurrent_appends_leave_no_gaps(
    writer: WriterStore, lease: Lease, ledger: Ledger, private_dsns: dict[str, str]
) -> None:
    async def commit(n: int) -> None:
        for m in range(5):
            await ledger.submit_commit(lease.binding_id, make_commit(f"run-{n}-{m}"))

    async def apply() -> None:
        for ordinal in range(40):
            await writer.append(lease, [applied(lease, ordinal)], in_flight=InFlight(RUN, ordinal + 1, 1))
            if ordinal % 10 == 9:
                with pytest.raises(StoreError, check=lambda error: error.sqlstate == "LG009"):
                    await writer.append(lease, [replace(applied(lease, 99), kind="plan.committed")])

    await asyncio.gather(apply(), *(commit(n) for n in range(6)))
    assert await assert_chain_intact(ledger, lease.binding_id) == 1 + 40 + 30


@pytest.mark.rules("G8")
async def test_g08_each_event_has_its_own_timestamp(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    await writer.append(lease, [applied(lease, n) for n in range(200)])
    timestamps = [event.recorded_at async for event in ledger.iter_events(lease.binding_id, run_id=RUN)]
    assert len(set(timestamps)) > 1
    assert timestamps == sorted(timestamps)


@pytest.mark.rules("G7")
async def test_g07_retry_returns_original_result(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    batch = [applied(lease, 0), applied(lease, 1)]
    marker = InFlight(RUN, 2, 1)
    first = await writer.append(lease, batch, in_flight=marker)
    await ledger.submit_commit(lease.binding_id, make_commit("another-run"))
    assert await writer.append(lease, batch, in_flight=marker) == first
    assert (first.first_position, first.last_position) == (2, 3)
    assert await assert_chain_intact(ledger, lease.binding_id) == 4


@pytest.mark.parametrize(
    "change",
    [
        {"body": b'{"other":1}'},
        {"ordinal": 7},
        {"attempt": 2},
        {"run_id": "another"},
        {"operation_id": "op_ffffffffffffffff"},
        {"kind": "operation.unknown"},
        {"schema_version": 2},
    ],
    ids=lambda change: next(iter(change)),
)
@pytest.mark.rules("G7", "G8")
async def test_g07_reused_event_id_conflicts(
    writer: WriterStore, lease: Lease, ledger: Ledger, change: dict[str, Any]
) -> None:
    event = applied(lease, 0)
    await writer.append(lease, [event])
    with pytest.raises(IntegrityError) as exc_info:
        await writer.append(lease, [replace(event, **change)])
    assert exc_info.value.facts["known"] == {"event_id": str(event.event_id), "position": 2}
    assert await assert_chain_intact(ledger, lease.binding_id) == 2


@pytest.mark.rules("G7")
async def test_g07_known_events_in_different_batch_conflict(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    await writer.append(lease, [applied(lease, 0)])
    await writer.append(lease, [applied(lease, 1)])
    await writer.append(lease, [applied(lease, 2)])
    for batch in ([0, 3], [1, 0], [0, 2]):
        with pytest.raises(IntegrityError):
            await writer.append(lease, [applied(lease, ordinal) for ordinal in batch])
    assert await assert_chain_intact(ledger, lease.binding_id) == 4


@pytest.mark.rules("G4", "G7")
async def test_g04_retry_with_different_marker_conflicts(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    await writer.append(lease, [applied(lease, 0)], in_flight=InFlight(RUN, 1, 1))
    for other in (InFlight(RUN, 2, 1), None):
        with pytest.raises(IntegrityError):
            await writer.append(lease, [applied(lease, 0)], in_flight=other)
    row = await ledger.get_binding(BINDING)
    assert row is not None
    assert row.in_flight == InFlight(RUN, 1, 1)


@pytest.mark.rules("G7", "G3")
async def test_g07_duplicate_outcome_or_success_is_rejected(writer: WriterStore, lease: Lease) -> None:
    def with_new_id(event: NewEvent) -> NewEvent:
        return replace(event, event_id=uuid.uuid4())

    await writer.append(lease, [unknown(lease, 0, attempt=1)])
    with pytest.raises(IntegrityError) as exc_info:
        await writer.append(lease, [with_new_id(unknown(lease, 0, attempt=1))])
    assert exc_info.value.facts == {"constraint": "event_one_outcome"}
    await writer.append(lease, [applied(lease, 0, attempt=2)])
    with pytest.raises(IntegrityError) as exc_info:
        await writer.append(lease, [with_new_id(applied(lease, 0, attempt=3))])
    assert exc_info.value.facts == {"constraint": "event_one_success"}
    with pytest.raises(IntegrityError):
        await writer.append(lease, [applied(lease, 1), applied(lease, 1)])


@pytest.mark.rules("G4", "G7")
async def test_g04_outcome_and_marker_commit_atomically(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    await writer.append(lease, [applied(lease, 0)], in_flight=InFlight(RUN, 1, 1))
    with pytest.raises(StoreError):
        await writer.append(lease, [applied(lease, 1)], in_flight=InFlight(RUN, 2, 0))
    row = await ledger.get_binding(BINDING)
    assert row is not None
    assert row.in_flight == InFlight(RUN, 1, 1)
    assert row.head_position == 2
    await writer.append(lease, [applied(lease, 1)], in_flight=None)
    await writer.append(lease, [run_stopped(lease)], in_flight="keep")
    row = await ledger.get_binding(BINDING)
    assert row is not None
    assert row.in_flight is None


async def test_batch_and_body_limits_are_enforced(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    frame = len(b'{"x":""}')

    def sized(size: int, ordinal: int) -> NewEvent:
        return replace(applied(lease, ordinal), body=b'{"x":"%s"}' % (b"x" * (size - frame)))

    await writer.append(lease, [applied(lease, n) for n in range(500)])
    with pytest.raises(StoreError, check=lambda error: error.sqlstate == "LG008"):
        await writer.append(lease, [applied(lease, n) for n in range(500, 1001)])
    await writer.append(lease, [sized(256 * 1024, 2000)])
    with pytest.raises(CommandRefusedError) as exc_info:
        await writer.append(lease, [applied(lease, 2001), sized(256 * 1024 + 1, 2002)])
    assert exc_info.value.facts == {"limit": 262144, "found": 262145}
    assert await assert_chain_intact(ledger, lease.binding_id) == 502


@pytest.mark.parametrize(
    ("body", "error"),
    [
        (b'"{\\"doubly\\":1}"', StoreError),
        (b"[1]", StoreError),
        (b"{", StoreError),
        (b'{"x":"\\u0000"}', StoreError),
        (b'{"x":"\\ud800"}', StoreError),
        (b'{"x":NaN}', StoreError),
        (b'{"x":"\x00"}', StoreError),
    ],
    ids=["dumped twice", "a list", "no JSON", "escaped U+0000", "lone surrogate", "NaN", "raw U+0000"],
)
@pytest.mark.rules("G8")
async def test_g08_invalid_body_is_rejected(
    writer: WriterStore, lease: Lease, ledger: Ledger, body: bytes, error: type[StoreError]
) -> None:
    with pytest.raises(error):
        await writer.append(lease, [replace(applied(lease, 0), body=body)])
    assert await assert_chain_intact(ledger, lease.binding_id) == 1


@pytest.mark.parametrize("missing", ["run_id", "operation_id", "ordinal", "attempt"])
@pytest.mark.rules("G7")
async def test_g07_outcome_requires_all_key_columns(writer: WriterStore, lease: Lease, missing: str) -> None:
    # NULLs are distinct in a unique index, so they would allow a duplicate outcome.
    without: dict[str, Any] = {missing: None}
    with pytest.raises(StoreError):
        await writer.append(lease, [replace(applied(lease, 0), **without)])


@pytest.mark.rules("G2")
async def test_g02_writer_events_require_lease(private_dsns: dict[str, str], binding_id: int) -> None:
    async with connection_to(private_dsns["writer"]) as connection:
        for kind in ("operation.applied", "run.started", "run.applied", "writer.opened", "made.up"):
            with pytest.raises(asyncpg.PostgresError) as exc_info:
                await connection.fetchrow(
                    "select * from ledger.append_control_v1($1, $2, $3, $4, $5, $6, null)",
                    binding_id,
                    [uuid.uuid4()],
                    [kind],
                    [1],
                    ["run"],
                    ["{}"],
                )
            assert exc_info.value.sqlstate == "LG009"


async def test_plan_refusal_needs_no_lease(private_dsns: dict[str, str], binding_id: int, ledger: Ledger) -> None:
    async with connection_to(private_dsns["writer"]) as connection:
        row = await connection.fetchrow(
            "select * from ledger.append_control_v1($1, $2, $3, $4, $5, $6, null)",
            binding_id,
            [uuid.uuid4()],
            ["plan.refused"],
            [1],
            ["run"],
            ["{}"],
        )
    assert (row["first_position"], row["last_position"]) == (1, 1)
    stored = [event async for event in ledger.iter_events(binding_id)]
    assert stored[0].writer_epoch is None
    await assert_chain_intact(ledger, binding_id)


async def test_bindings_have_separate_chains(
    writer: WriterStore, lease: Lease, ledger: Ledger, private_dsns: dict[str, str]
) -> None:
    other = await ledger.register_binding(BINDING.model_copy(update={"branch": "other"}))
    async with open_writer(private_dsns["writer"]) as second:
        other_lease = await second.claim(
            other, owner="o", ttl=60, settle=1, body_host="host", body_process_id="process"
        )
        await asyncio.gather(
            writer.append(lease, [applied(lease, 0)]), second.append(other_lease, [applied(other_lease, 0)])
        )
    assert await assert_chain_intact(ledger, lease.binding_id) == 2
    assert await assert_chain_intact(ledger, other) == 2


@pytest.mark.parametrize("name", ["events", "events_of_run"])
async def test_query_columns_match_event_fields(private_dsns: dict[str, str], name: str) -> None:
    async with connection_to(private_dsns["reader"]) as connection:
        columns = (await connection.prepare(get_query(name))).get_attributes()
    assert tuple(column.name for column in columns) == StoredEvent._fields
