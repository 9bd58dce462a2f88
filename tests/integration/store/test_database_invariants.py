"""Invariants that the database enforces even for a misbehaving writer."""

from __future__ import annotations

import itertools
import json
import uuid
from dataclasses import replace
from typing import Any

import asyncpg
import pytest

from ledger.core.binding import DestinationBinding
from ledger.store.errors import IntegrityError, StoreError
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
    is_run_open,
    make_commit,
    run_started,
    run_stopped,
    unknown,
)

pytestmark = pytest.mark.integration

MARKER = InFlight(RUN, 0, 1)
OPENED = json.dumps({"epoch": 1, "role": "ledger_writer"})


async def _get_error_state(dsn: str, statement: str, *arguments: Any) -> str:
    async with connection_to(dsn) as connection:
        with pytest.raises(asyncpg.PostgresError) as exc_info:
            await connection.fetch(statement, *arguments)
    return str(exc_info.value.sqlstate)


@pytest.mark.rules("G4")
@pytest.mark.parametrize("to", [None, InFlight(RUN, 0, 2), InFlight(RUN, 1, 1), InFlight("another-run", 0, 1)])
async def test_g04_marker_cannot_move_without_outcome(
    writer: WriterStore, lease: Lease, ledger: Ledger, to: InFlight | None
) -> None:
    await writer.append(lease, [], in_flight=MARKER)
    for events in ([], [run_stopped(lease)], [applied(lease, 1)], [applied(lease, 0, attempt=2)]):
        with pytest.raises(StoreError, check=lambda error: error.sqlstate == "LG022") as exc_info:
            await writer.append(lease, events, in_flight=to)
        assert (exc_info.value.facts["ordinal"], exc_info.value.facts["attempt"]) == (0, 1)
    row = await ledger.get_binding(BINDING)
    assert row is not None
    assert (row.in_flight, row.head_position) == (MARKER, 1)
    await writer.append(lease, [unknown(lease, 0)], in_flight=to)


@pytest.mark.rules("G4")
@pytest.mark.parametrize("to", ["keep", MARKER])
async def test_g04_outcome_must_move_marker(writer: WriterStore, lease: Lease, ledger: Ledger, to: Any) -> None:
    """Otherwise the next writer would record the outcome again."""
    await writer.append(lease, [], in_flight=MARKER)
    with pytest.raises(StoreError, check=lambda error: error.sqlstate == "LG022"):
        await writer.append(lease, [applied(lease, 0)], in_flight=to)
    await writer.append(lease, [applied(lease, 1)], in_flight=to)
    assert await assert_chain_intact(ledger, lease.binding_id) == 2


@pytest.mark.rules("G4")
async def test_g04_marker_cannot_return_to_recorded_attempt(writer: WriterStore, lease: Lease, ledger: Ledger) -> None:
    """A marker-only call has no event ID that would identify a late retry."""
    await writer.append(lease, [run_started(lease)])
    await writer.append(lease, [], in_flight=MARKER)
    await writer.append(lease, [], in_flight=MARKER)
    await writer.append(lease, [unknown(lease, 0)], in_flight=None)
    with pytest.raises(IntegrityError):
        await writer.append(lease, [], in_flight=MARKER)
    await writer.append(lease, [run_stopped(lease)])
    with pytest.raises(IntegrityError):
        await writer.append(lease, [], in_flight=MARKER)
    row = await ledger.get_binding(BINDING)
    assert row is not None
    assert row.in_flight is None
    await writer.append(lease, [], in_flight=InFlight("another-run", 0, 1))
    await writer.append(lease, [applied(lease, 0, run_id="another-run")], in_flight=InFlight(RUN, 0, 2))
    await writer.append(lease, [applied(lease, 0, attempt=2)], in_flight=None)
    await writer.append(lease, [], in_flight=InFlight(RUN, 1, 1))


@pytest.mark.rules("G2")
async def test_g02_null_owner_does_not_match_free_lease(
    writer: WriterStore, lease: Lease, ledger: Ledger, private_dsns: dict[str, str]
) -> None:
    await writer.append(lease, [run_started(lease)])
    await writer.release(lease)
    event = "array[gen_random_uuid()], array['run.stopped'], array[1], array['r'], array[null], array[null::bigint]"
    none = "null, 'keep', null, null, null, null, '{}', '{}'"
    for binding in (lease.binding_id, await ledger.register_binding(DestinationBinding(url=BINDING.url, branch="b"))):
        for epoch in ("0", "1", "null"):
            for call in (
                f"append_v1({binding}, null, {epoch}, {event}, array[null::integer], array['{{}}'], {none})",
                f"renew_v1({binding}, null, {epoch}, 60)",
                f"close_command_v1({binding}, null, {epoch}, 1, 'done')",
            ):
                assert await _get_error_state(private_dsns["writer"], f"select ledger.{call}") == "LG001", call
    assert await assert_chain_intact(ledger, lease.binding_id) == 2


@pytest.mark.rules("G7")
async def test_g07_command_size_limit_counts_whitespace(
    ledger: Ledger, binding_id: int, private_dsns: dict[str, str]
) -> None:
    commit = make_commit()
    body, event = commit.canonical_bytes().decode(), json.dumps({"commit": commit.model_dump(mode="json")})
    submit = "select * from ledger.submit_commit_v1($1, $2, $3, $4, 1, $5)"
    long = body + " " * (256 * 1024)
    assert (
        await _get_error_state(private_dsns["writer"], submit, binding_id, uuid.uuid4(), long, uuid.uuid4(), event)
        == "LG007"
    )
    assert await assert_chain_intact(ledger, binding_id) == 0


@pytest.mark.rules("G4")
async def test_g04_invalid_marker_mode_is_rejected(lease: Lease, ledger: Ledger, private_dsns: dict[str, str]) -> None:
    none = "'{}', '{}', '{}', '{}', '{}', '{}', '{}', '{}', null"
    for marker in ("null", "''", "'CLEAR'"):
        call = f"select ledger.append_v1($1, $2, 1, {none}, {marker}, null, null, null, null, '{{}}', '{{}}')"
        assert await _get_error_state(private_dsns["writer"], call, lease.binding_id, lease.owner) == "LG021", marker


@pytest.mark.rules("G2", "G7")
async def test_g02_epoch_is_opened_once(lease: Lease, ledger: Ledger, private_dsns: dict[str, str]) -> None:
    state = await _get_error_state(
        private_dsns["writer"],
        "select * from ledger.claim_v1($1, 'writer-1', 60, 30, 'host', 0, $2, 1, $3)",
        lease.binding_id,
        uuid.uuid4(),
        OPENED,
    )
    assert state == "23505"
    assert await assert_chain_intact(ledger, lease.binding_id) == 1


@pytest.mark.rules("G7")
async def test_g07_commit_event_requires_inbox_row(
    ledger: Ledger, binding_id: int, private_dsns: dict[str, str]
) -> None:
    control = (
        "select * from ledger.append_control_v1($1, array[$2::uuid], array['plan.committed'], array[1], array[$3],"
        " array['{}'], null)"
    )
    assert await _get_error_state(private_dsns["writer"], control, binding_id, uuid.uuid4(), RUN) == "LG009"
    await ledger.submit_commit(binding_id, make_commit())
    assert await _get_error_state(private_dsns["writer"], control, binding_id, uuid.uuid4(), RUN) == "LG009"
    assert await assert_chain_intact(ledger, binding_id) == 1


@pytest.mark.rules("G7")
async def test_g07_log_rejects_second_commit_event(ledger: Ledger, binding_id: int, admin: Any) -> None:
    """The log enforces this independently of the inbox."""
    await ledger.submit_commit(binding_id, make_commit())
    with pytest.raises(asyncpg.UniqueViolationError, match="event_one_commit"):
        await admin.execute(
            "select ledger.append_locked(b, null, array[gen_random_uuid()], array['plan.committed'], array[1],"
            " array[$1], array[null], array[null::bigint], array[null::integer], array['{}'], null)"
            " from ledger.binding b",
            RUN,
        )


@pytest.mark.rules("G2")
async def test_g02_ending_committed_run_requires_lease(
    writer: WriterStore, lease: Lease, ledger: Ledger, private_dsns: dict[str, str]
) -> None:
    await ledger.submit_commit(lease.binding_id, make_commit())
    await writer.append(lease, [run_started(lease)])
    control = (
        "select * from ledger.append_control_v1($1, array[$2::uuid, $3], array['plan.refused', 'plan.refused'],"
        " array[1, 1], array['another-run', $4], array['{}', '{}'], null)"
    )
    ids = (uuid.uuid4(), uuid.uuid4())
    assert await _get_error_state(private_dsns["writer"], control, lease.binding_id, *ids, RUN) == "LG023"
    assert await is_run_open(ledger, lease.binding_id, RUN)
    async with connection_to(private_dsns["writer"]) as connection:
        await connection.fetch(control, lease.binding_id, *ids, "a-third-run")


@pytest.mark.rules("G2")
async def test_g02_lease_and_settle_period_are_limited_to_one_day(
    writer: WriterStore, lease: Lease, admin: Any, ledger: Ledger
) -> None:
    await expire_lease(admin, lease.binding_id)
    for seconds in (86_401.0, 1e11, float("inf"), float("nan")):
        for ttl, settle in ((seconds, 1.0), (1.0, seconds)):
            with pytest.raises(StoreError):
                await writer.claim(
                    lease.binding_id, owner="b", ttl=ttl, settle=settle, body_host="host", body_process_id="process"
                )
        with pytest.raises(StoreError):
            await writer.renew(replace(lease, ttl=seconds))
        with pytest.raises(StoreError):
            await writer.append(lease, [unknown(lease, 0)], in_flight=None, settle=seconds)
    row = await ledger.get_binding(BINDING)
    assert row is not None
    assert (row.writer_epoch, row.has_live_lease, row.settle_for, row.head_position) == (1, False, 0.0, 1)
    await claim(writer, lease.binding_id, "writer-2", ttl=86_400.0)


@pytest.mark.rules("G8")
async def test_g08_unusual_array_bounds_keep_chain_intact(
    lease: Lease, ledger: Ledger, private_dsns: dict[str, str]
) -> None:
    """Subscripting and unnest() disagree on these arrays, so the hash and the row must use the same method."""
    types = ("uuid", "text", "integer", "text", "text", "bigint", "integer", "text")
    appended = 0
    async with connection_to(private_dsns["writer"]) as connection:
        for number, (column, shape) in enumerate(itertools.product(range(8), ("{{{}}}", "[0:0]={}", "[2:2]={}"))):
            values = (str(uuid.uuid4()), "operation.applied", "1", RUN, f"op-{number}", "0", "1", '{"a": 1}')
            texts = [f"{{{json.dumps(value)}}}" for value in values]
            texts[column] = shape.format(texts[column])
            lists = ", ".join(f"'{text}'::{kind}[]" for text, kind in zip(texts, types, strict=True))
            try:
                await connection.fetch(
                    f"select * from ledger.append_v1($1, $2, $3, {lists},"
                    " null, 'keep', null, null, null, null, '{}', '{}')",
                    lease.binding_id,
                    lease.owner,
                    lease.epoch,
                )
                appended += 1
            except asyncpg.PostgresError as error:
                sqlstate = error.sqlstate
                assert sqlstate in ("LG009", "23502", "23514")
            assert await assert_chain_intact(ledger, lease.binding_id) == 1 + appended
