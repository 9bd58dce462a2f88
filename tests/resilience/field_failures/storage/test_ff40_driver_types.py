"""FF40: event bodies are JSON objects, integers are 64 bits wide, and timestamps are in UTC."""

from __future__ import annotations

import asyncio
import json
import uuid
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from typing import Any

import asyncpg
import pytest

from ledger.audit.records import event_to_dict
from ledger.audit.verify import verify_binding
from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.events.catalog import NewEvent
from ledger.events.chain import event_hash
from ledger.plan.read import load_plan_artifact
from ledger.store.errors import CommandRefusedError, StoreError
from ledger.store.ledger import Ledger
from ledger.store.records import InFlight, Lease
from ledger.store.writer import WriterStore
from tests.support.harness.cli import CommandLine
from tests.support.harness.real_writer import RealWriter
from tests.support.ledgers.store import (
    RUN,
    applied,
    assert_chain_intact,
    claim,
    connection_to,
    make_commit,
    open_writer,
)
from tests.support.plans.artifacts import manifest_document, raw_run
from tests.support.plans.inventory_operations import manufacturer
from tests.support.servers.sandbox import dump_store

pytestmark = pytest.mark.integration

ABOVE_INT32 = 2**31 + 1
MAX_INT64 = 2**63 - 1
TOKYO = "Asia/Tokyo"


@pytest.fixture
async def writer(real: RealWriter) -> AsyncIterator[WriterStore]:
    async with open_writer(real.dsn) as store:
        yield store


@pytest.fixture
async def lease(real: RealWriter, writer: WriterStore) -> Lease:
    return await claim(writer, await real.binding_id())


def make_event(body: str, number: int = 0) -> NewEvent:
    """Build an outcome event with a raw body."""
    return NewEvent(
        event_id=uuid.uuid5(uuid.NAMESPACE_OID, f"{number}{body}"),
        kind="operation.applied",
        body=body.encode(),
        run_id=RUN,
        operation_id=f"op_{number:016x}",
        ordinal=number,
        attempt=1,
    )


DOUBLE_ENCODED = json.dumps(json.dumps({"node_id": "n"}))


INVALID_BODIES = [
    DOUBLE_ENCODED,
    json.dumps(DOUBLE_ENCODED),
    '[{"node_id":"n"}]',
    "null",
    "1.1",
    "true",
    '""',
    "",
    "{",
    "{'a':1}",
    "NaN",
]


@pytest.mark.rules("G8")
async def test_ff40_database_rejects_non_object_event_body(real: RealWriter, writer: WriterStore, lease: Lease) -> None:
    """The driver accepts double-encoded JSON, because a string is valid JSON."""
    position = await real.head()
    for body in INVALID_BODIES:
        with pytest.raises((StoreError, StoreError)):
            await writer.append(lease, [make_event(body)])
        assert await real.head() == position, body
    await writer.append(lease, [make_event('{"node_id":"n"}')])
    assert await assert_chain_intact(real.ledger, await real.binding_id()) == 2


@pytest.mark.rules("G8")
async def test_ff40_database_rejects_non_object_command_body(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str]
) -> None:
    binding_id = await real.binding_id()
    async with connection_to(postgres18_ledger_dsns["admin"]) as admin:
        for body in (DOUBLE_ENCODED, "[]", "null"):
            with pytest.raises(asyncpg.CheckViolationError):
                await admin.execute(
                    "insert into ledger.inbox (binding_id, inbox_id, command_id, kind, run_id, body, position)"
                    " values ($1, 1, gen_random_uuid(), 'stop', 'run-1', $2, 0)",
                    binding_id,
                    body,
                )


@pytest.mark.rules("G8", "G9")
async def test_ff40_event_bodies_round_trip_byte_for_byte(real: RealWriter, writer: WriterStore, lease: Lease) -> None:
    """Concurrent reads exercise every connection of the pool."""
    bodies = [
        '{"node_id":"n","x":1.1}',
        '{"x":0.1}',
        '{"x":1e+22}',
        '{"x":9007199254740993}',
        '{"x":18446744073709551616}',
        '{"x":-0.0}',
        '{"x":1.10}',
        '{"b":1,"a":2}',
        '{"x":"\u2028 é e\u0301 \\u0041"}',
    ]
    for number, body in enumerate(bodies):
        await writer.append(lease, [make_event(body, number)])
    binding_id = await real.binding_id()

    async def read() -> list[bytes]:
        rows = [stored async for stored in real.ledger.iter_events(binding_id, run_id=RUN)]
        assert all(type(stored.body) is bytes and stored.hash == event_hash(stored) for stored in rows)
        return [stored.body for stored in rows]

    for rows in await asyncio.gather(*(read() for _ in range(12))):
        assert rows == [body.encode() for body in bodies]
    records = [event_to_dict(stored) for stored in await real.events(RUN)]
    assert records[0]["body"]["x"] == 1.1
    assert str(records[0]["body"]["x"]) == "1.1"
    assert records[3]["body"]["x"] == 9007199254740993


BIGINT_COLUMNS = {
    "offset",
    "position",
    "ordinal",
    "inbox_id",
    "binding_id",
    "head_position",
    "writer_epoch",
    "operations_count",
}
_COLUMNS = """
select table_name || '.' || column_name as name, column_name, data_type from information_schema.columns
where table_schema = 'ledger'
"""


@pytest.mark.rules("G8")
async def test_ff40_columns_use_bigint_and_timestamptz(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str]
) -> None:
    async with connection_to(postgres18_ledger_dsns["admin"]) as admin:
        columns = await admin.fetch(_COLUMNS)
    types = {row["data_type"] for row in columns}
    assert "timestamp without time zone" not in types
    assert not types & {"json", "jsonb", "real", "smallint", "time without time zone", "date"}
    wide = [row for row in columns if row["column_name"] in BIGINT_COLUMNS or row["column_name"].endswith("_ordinal")]
    assert {row["column_name"] for row in wide} >= BIGINT_COLUMNS
    assert {row["data_type"] for row in wide} == {"bigint"}


@pytest.mark.rules("G8", "G10")
async def test_ff40_values_beyond_32_bits_are_stored(
    real: RealWriter, writer: WriterStore, lease: Lease, postgres18_ledger_dsns: dict[str, str]
) -> None:
    binding_id = await real.binding_id()
    async with connection_to(postgres18_ledger_dsns["admin"]) as admin:
        for offset in (ABOVE_INT32, 2**32, MAX_INT64):
            await admin.execute(
                'insert into ledger.intake_refusal (topic, partition, "offset", digest, reason)'
                " values ('plan-commits', 2147483647, $1, sha256('x'), 'no JSON')",
                offset,
            )
        rows = await admin.fetch('select "offset" from ledger.intake_refusal order by 1')
        assert [row["offset"] for row in rows] == [ABOVE_INT32, 2**32, MAX_INT64]
    await writer.append(lease, [applied(lease, ABOVE_INT32)], in_flight=InFlight(RUN, MAX_INT64, 1))
    row = await real.ledger.get_binding(real.binding)
    assert row is not None
    assert row.in_flight == InFlight(RUN, MAX_INT64, 1)
    assert (await real.events(RUN))[0].ordinal == ABOVE_INT32
    assert await assert_chain_intact(real.ledger, binding_id) == 2
    for position in (ABOVE_INT32, MAX_INT64):
        with pytest.raises(CommandRefusedError, match=str(position)):
            await real.ledger.submit_commit(binding_id, make_commit(binding=real.binding, ledger_position=position))
    assert [stored async for stored in real.ledger.iter_events(binding_id, after=ABOVE_INT32)] == []


@pytest.mark.rules("G8", "G9")
async def test_ff40_timestamps_are_utc_in_any_server_time_zone(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TZ", TOKYO)
    monkeypatch.setenv("PGTZ", TOKYO)
    async with connection_to(postgres18_ledger_dsns["admin"]) as admin:
        database = await admin.fetchval("select current_database()")
        await admin.execute(f"alter database \"{database}\" set timezone = '{TOKYO}'")
        await admin.execute(f"alter role ledger_writer in database \"{database}\" set timezone = '{TOKYO}'")
    async with connection_to(real.dsn) as other:
        assert await other.fetchval("show timezone") == TOKYO
    before = datetime.now(UTC)
    async with await Ledger.open(real.dsn, allow_unsafe_fsync=True) as ledger:
        real.ledger = ledger
        await real.commit("run-1", [manufacturer("first"), manufacturer("second")])
        assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"
        events = await real.events()
        for stored in events:
            assert stored.recorded_at.utcoffset() == timedelta(0)
            assert before - timedelta(minutes=1) <= stored.recorded_at <= datetime.now(UTC) + timedelta(minutes=1)
            assert event_to_dict(stored)["recorded_at"].endswith("+00:00")
        timestamps = [stored.recorded_at for stored in events]
        assert timestamps == sorted(timestamps)
        assert (await verify_binding(ledger, real.binding)).is_intact
        row = await ledger.get_binding(real.binding)
        assert row is not None


@pytest.mark.rules("G8")
async def test_ff40_events_in_one_transaction_have_distinct_timestamps(
    real: RealWriter, lease: Lease, postgres18_ledger_dsns: dict[str, str]
) -> None:
    """``now()`` would give every event the start time of the transaction."""
    statement = (
        "select first_position from ledger.append_control($1, array[$2::uuid], array['plan.refused'], array[1],"
        " array['run-1'], array['{}'], null)"
    )
    async with connection_to(real.dsn) as connection, connection.transaction():
        began = await connection.fetchval("select now()")
        for _ in range(2):
            await connection.fetchval(statement, lease.binding_id, uuid.uuid4())
        assert await connection.fetchval("select now()") == began
    first, second = (await real.events("run-1"))[-2:]
    assert began < first.recorded_at < second.recorded_at
    assert await assert_chain_intact(real.ledger, lease.binding_id) == 3


@pytest.mark.rules("A59")
@pytest.mark.parametrize(
    "timestamp",
    [
        "2026-01-01T10:00:00",
        "2026-01-01T10:00:00.000000+09:00",
        "2026-01-01",
        "1767261600",
        "2026-01-01T10:00:00Ztokyo",
    ],
)
def test_ff40_manifest_timestamp_must_be_utc(tmp_path: Any, monkeypatch: pytest.MonkeyPatch, timestamp: str) -> None:
    """If read as local time, an old plan could appear to be new."""
    monkeypatch.setenv("TZ", TOKYO)
    with pytest.raises(ApplyLedgerError) as caught:
        load_plan_artifact(raw_run(tmp_path, b"", manifest_document(b"", created_at=timestamp)))
    assert caught.value.exit_code is ExitCode.REFUSED
    assert "created_at" in str(caught.value.findings[0])


@pytest.mark.rules("G8", "A59")
def test_ff40_cli_reports_utc_in_any_client_time_zone(cli: CommandLine) -> None:
    cli.variables = {"TZ": TOKYO, "PGTZ": TOKYO}
    cli.source({"name": "prod", "description": "2026-01-01 10:00"})
    before = datetime.now(UTC) - timedelta(minutes=1)
    planned = cli.plan()
    summary = cli.summary(cli.apply(planned), 0)
    after = datetime.now(UTC) + timedelta(minutes=1)
    manifest = json.loads((cli.folder / "runs" / planned["run"] / "plan" / "manifest.json").read_bytes())
    timestamps = [manifest["created_at"], summary["started_at"], summary["ended_at"]]
    events = json.loads(cli.run("replay", "--run", planned["run_id"], "--output", "json").stdout)
    timestamps += [record["recorded_at"] for record in events]
    assert len(timestamps) == 7
    for timestamp in timestamps:
        assert timestamp.endswith("+00:00")
        assert before <= datetime.fromisoformat(timestamp) <= after
    content = dump_store(cli.sandbox.store, branch=cli.branch)
    assert "2026-01-01 10:00" in json.dumps(content)


async def test_ff40_writer_is_usable_after_integer_overflow(
    real: RealWriter, writer: WriterStore, lease: Lease
) -> None:
    with pytest.raises((StoreError, asyncpg.DataError)):
        await writer.append(lease, [applied(lease, 2**63)])
    await writer.append(lease, [applied(lease, 0)])
    assert await assert_chain_intact(real.ledger, lease.binding_id) == 2
