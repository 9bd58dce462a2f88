"""Appending events: order, retries, uniqueness and the in-flight marker."""

import asyncio
import uuid
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from ledger.core.binding import DestinationBinding
from ledger.database.errors import HEAD_MOVED, CommandRefusedError, IntegrityError, StoreError
from ledger.database.log import InFlight, Lease, encode_events
from ledger.events.envelope import NewEvent
from ledger.store.append import WriterStore
from ledger.store.ledger import Ledger
from tests.ledger.store.sql import rolled_back
from tests.support.ledgers.store import RUN, applied, assert_chain_intact, claim, make_commit, open_writer, unknown


def build_event(kind: str, body: bytes = b"{}", **fields: Any) -> NewEvent:
    return NewEvent(uuid.uuid4(), kind, body, **fields)


async def get_marker(ledger: Ledger, lease: Lease) -> InFlight | None:
    row = await ledger.bindings.get_by_id(lease.binding_id)
    assert row is not None
    return row.in_flight


@pytest.mark.rules("G8")
async def test_events_are_stored_byte_for_byte(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    body = '{"b":1.0,"a":12345678901234567890,  "é":"\\u00e9 ☃ \u2028 \\\\u0000"}'.encode()
    large = replace(applied(lease, 2**40, attempt=2**31 - 1), body=body)
    result = await writer.append(lease, [large, applied(lease, 1)])

    first, second = [event async for event in ledger.events.iter_all(lease.binding_id, after=1, page_size=1)]
    assert (first.body, first.ordinal, first.attempt, first.writer_epoch) == (body, 2**40, 2**31 - 1, lease.epoch)
    assert first.recorded_at.utcoffset() == timedelta(0)
    assert (result.first_position, result.last_position, result.head_hash) == (2, 3, second.hash)
    assert await assert_chain_intact(ledger, lease.binding_id) == 3


@pytest.mark.rules("G8")
async def test_concurrent_appends_leave_no_gaps(dsns: dict[str, str], lease: Lease, ledger: Ledger) -> None:
    async def append_as_writer(start: int) -> None:
        async with open_writer(dsns["writer"]) as writer:
            for ordinal in range(start, start + 10):
                await writer.append(lease, [applied(lease, ordinal)])

    controls = [ledger.events.append_control(lease.binding_id, [build_event("plan.refused")]) for _ in range(10)]
    await asyncio.gather(append_as_writer(0), append_as_writer(10), *controls)
    assert await assert_chain_intact(ledger, lease.binding_id) == 31


async def test_bindings_have_separate_chains(
    writer: WriterStore, lease: Lease, ledger: Ledger, binding: DestinationBinding
) -> None:
    other = await claim(writer, await ledger.bindings.register(binding.model_copy(update={"url": "http://other"})))
    for each in (lease, other):
        await writer.append(each, [applied(each, 0)])
        assert await assert_chain_intact(ledger, each.binding_id) == 2


async def test_equivalent_urls_register_one_binding(ledger: Ledger, binding: DestinationBinding) -> None:
    spellings = [binding, binding.model_copy(update={"url": "HTTP://Infrahub.Example/"})] * 2
    assert len(set(await asyncio.gather(*map(ledger.bindings.register, spellings)))) == 1


@pytest.mark.rules("G7")
async def test_retry_returns_the_first_result(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    events = [applied(lease, 0), applied(lease, 1)]
    first = await writer.append(lease, events)
    await writer.append(lease, [applied(lease, 2)])
    assert await writer.append(lease, events) == first
    assert await assert_chain_intact(ledger, lease.binding_id) == 4


@pytest.mark.rules("G7")
async def test_a_fact_cannot_be_recorded_twice(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    await writer.append(lease, [applied(lease, 0), applied(lease, 1), unknown(lease, 2)])
    conflicts = {
        "known ID with other content": [applied(lease, 0, node_id="other")],
        "known ID before a new one": [applied(lease, 1), applied(lease, 3)],
        "known ID after a new one": [applied(lease, 3), applied(lease, 1)],
        "known IDs in another order": [applied(lease, 1), applied(lease, 0)],
        "one ID twice": [applied(lease, 3), applied(lease, 3)],
        "second outcome of an attempt": [applied(lease, 2)],
        "second success of an operation": [applied(lease, 0, attempt=2)],
    }
    for batch in conflicts.values():
        with pytest.raises(IntegrityError):
            await writer.append(lease, batch)
    await writer.append(lease, [applied(lease, 2, attempt=2)])
    assert await assert_chain_intact(ledger, lease.binding_id) == 5


@pytest.mark.rules("G4")
async def test_only_its_outcome_removes_the_marker(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    first, second = InFlight(RUN, 0, 1), InFlight(RUN, 1, 1)
    await writer.append(lease, [], in_flight=first)
    await writer.append(lease, [], in_flight=first)

    for unrelated in ([], [applied(lease, 5)], [applied(lease, 0, attempt=2)], [applied(lease, 0, run_id="other")]):
        with pytest.raises(StoreError, match="needs an outcome"):
            await writer.append(lease, unrelated, in_flight=second)
    await writer.append(lease, [applied(lease, 6)], in_flight=None)
    assert await get_marker(ledger, lease) == first

    await writer.append(lease, [applied(lease, 0)], in_flight=second)
    assert await get_marker(ledger, lease) == second
    await writer.append(lease, [applied(lease, 1)], in_flight=None)
    assert await get_marker(ledger, lease) is None


@pytest.mark.rules("G4")
async def test_late_retry_cannot_mark_a_finished_attempt(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    first, second = InFlight(RUN, 0, 1), InFlight(RUN, 1, 1)
    await writer.append(lease, [], in_flight=first)
    with pytest.raises(IntegrityError):
        await writer.append(lease, [applied(lease, 0)], in_flight=first)
    result = await writer.append(lease, [applied(lease, 0)], in_flight=second)
    assert await writer.append(lease, [applied(lease, 0)], in_flight=second) == result
    await writer.append(lease, [applied(lease, 1)], in_flight=None)

    retries: list[tuple[list[NewEvent], InFlight]] = [([], first), ([], second), ([applied(lease, 0)], second)]
    for events, marker in retries:
        with pytest.raises(IntegrityError):
            await writer.append(lease, events, in_flight=marker)
    assert await get_marker(ledger, lease) is None


@pytest.mark.rules("G4")
async def test_failed_append_changes_neither_log_nor_marker(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    await writer.append(lease, [], in_flight=InFlight(RUN, 0, 1))
    with pytest.raises(CommandRefusedError):
        await writer.append(lease, [applied(lease, 0)], in_flight=InFlight(RUN, 1, 1), close_commands=[(9, "done")])
    assert await get_marker(ledger, lease) == InFlight(RUN, 0, 1)
    assert await assert_chain_intact(ledger, lease.binding_id) == 1


@pytest.mark.rules("G4")
async def test_append_is_durable_whatever_the_session_sets(admin: Any, lease: Lease) -> None:
    await admin.execute("set synchronous_commit = off")
    async with rolled_back(admin):
        arguments = (lease.binding_id, lease.owner, lease.epoch, encode_events([applied(lease, 0)]))
        await admin.execute("select ledger.append($1, $2, $3, $4, null, null, null)", *arguments)
        assert await admin.fetchval("show synchronous_commit") == "on"


async def test_malformed_events_are_refused(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    too_large = b'{"x":"' + b"x" * 256 * 1024 + b'"}'
    bodies = [b"[]", b'"{}"', b"{", b'{"x":NaN}', b'{"x":"\\u0000"}', b'{"x":"\\ud800"}', too_large]
    events = [replace(applied(lease, 0), body=body) for body in bodies]
    events += [replace(applied(lease, 0), attempt=None), applied(lease, 2**63), build_event("run.started")]
    for event in events:
        with pytest.raises(StoreError):
            await writer.append(lease, [event])
    await writer.append(lease, [applied(lease, 0)])
    assert await assert_chain_intact(ledger, lease.binding_id) == 2


@pytest.mark.rules("G8")
@pytest.mark.parametrize(
    "kind", ["writer.opened", "plan.committed", "plan.approved", "plan.narrowed", "rejection.lifted", "no.such"]
)
async def test_reserved_kinds_cannot_be_forged(writer: WriterStore, lease: Lease, ledger: Ledger, kind: str) -> None:
    event = build_event(kind, run_id=RUN)
    with pytest.raises(StoreError, match="does not append"):
        await writer.append(lease, [event])
    with pytest.raises(StoreError, match="does not append"):
        await ledger.events.append_control(lease.binding_id, [event])


@pytest.mark.rules("G2")
async def test_runs_cannot_be_changed_without_the_lease(
    ledger: Ledger, lease: Lease, binding: DestinationBinding
) -> None:
    await ledger.inbox.submit_commit(lease.binding_id, make_commit(binding=binding))
    attempts = {
        "does not append": applied(lease, 0),
        "only its writer ends": build_event("plan.refused", run_id=RUN),
        "only a writer records": build_event("plan.refused", ordinal=0),
    }
    for message, event in attempts.items():
        with pytest.raises(StoreError, match=message):
            await ledger.events.append_control(lease.binding_id, [event])


async def test_control_event_can_require_an_unchanged_head(ledger: Ledger, binding_id: int) -> None:
    event = build_event("ownership.transferred")
    first = await ledger.events.append_control(binding_id, [event], expected_head=bytes(32))
    assert await ledger.events.append_control(binding_id, [event], expected_head=bytes(32)) == first
    with pytest.raises(StoreError) as caught:
        await ledger.events.append_control(binding_id, [build_event("ownership.transferred")], expected_head=bytes(32))
    assert caught.value.sqlstate == HEAD_MOVED
