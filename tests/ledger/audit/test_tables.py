"""Verification finds every edit of the tables that people read, in the database and in an export."""

import asyncio
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from itertools import count
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ledger.audit.integrity.export import export_binding, open_export, verify_export
from ledger.core.errors import TamperingError
from ledger.database.errors import StoreError
from ledger.store import snapshots
from ledger.store.ledger import Ledger
from ledger.store.snapshots import RELATIONS
from tests.support.ledgers.audit_scenario import make_covered_plan, tag
from tests.support.ledgers.merges import record_merges
from tests.support.ledgers.recorded_runs import Recorder, copy_scenario
from tests.support.ledgers.store import connection_to
from tests.support.ledgers.tampering import edit
from tests.support.ledgers.verification import list_messages, verify_as_reader
from tests.support.servers.postgres import PostgresServer
from tests.support.waiting import until

pytestmark = pytest.mark.rules("G8", "G9")

OPERATIONAL = {
    "api_token", "detail", "event_kind", "finished_branch", "intake_refusal", "last_pass", "receiver", "relay",
    "installation", "lost_head", "missed_nodes", "open_loss", "schedule", "schema_migration", "sync_failure", "upload",
    "upload_commit", "worker", "known_sync", "sync", "outage",
    "standing_freeze",  # A branch's rows depend on another log. The verifier judges freezes by the events.
}  # fmt: skip
PROJECTIONS = """select tablename from pg_tables where schemaname = 'ledger'
                 and has_table_privilege('ledger_projector', schemaname || '.' || tablename, 'update') order by 1"""
COLUMNS = """select column_name, udt_name from information_schema.columns
             where (table_schema, table_name) = ('ledger', $1) order by 1"""
CHANGES = {
    "bool": "not {0}",
    "bytea": "sha256({0})",
    "int4": "coalesce({0}, 0) + 1000",
    "int8": "coalesce({0}, 0) + 1000",
    "json": "json_build_object('x', {0})",
    "jsonb": "case when {0} is null then 'null' else jsonb_build_array({0}) end",
    "text": "case {0} when 'update' then 'create' else 'update' end",
    "_text": "{0} || array['x']",
    "timestamptz": "coalesce({0}, now()) + '1 microsecond'",
}
"""For each type, an expression with another value that the constraints allow."""


@pytest.fixture
def copy_dsns(postgres: PostgresServer) -> Iterator[dict[str, str]]:
    yield from copy_scenario(postgres, record_merges)


async def test_every_relation_is_compared_or_known_to_be_operational(ledger_dsns: dict[str, str]) -> None:
    async with connection_to(ledger_dsns["admin"]) as admin:
        rows = await admin.fetch("select table_name from information_schema.tables where table_schema = 'ledger'")
    compared = {relation.name for relation in RELATIONS} | {"binding", "event"}
    assert {row[0] for row in rows} - compared == OPERATIONAL, (
        "If it follows from the log, add it to RELATIONS in ledger/store/snapshots.py. Otherwise list it here."
    )


async def test_intact_ledger_with_merges_passes(copy_dsns: dict[str, str]) -> None:
    report = await verify_as_reader(copy_dsns)
    assert (report.problems, report.tables_position) == ([], report.head_position)


@pytest.mark.long
@pytest.mark.postgres15
async def test_oldest_server_with_other_output_formats_passes() -> None:
    oldest = PostgresServer.start("15")
    for dsns in copy_scenario(oldest, record_merges):
        await edit(dsns, "alter role all set datestyle = 'German'", "alter role all set bytea_output = 'escape'")
        report = await verify_as_reader(dsns)
    oldest.stop()
    assert (report.problems, report.tables_position) == ([], report.head_position)


async def test_full_disk_is_not_taken_for_tampering(copy_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.TemporaryFile", lambda: Path("/dev/full").open("wb"))  # noqa: SIM115
    with pytest.raises(StoreError, match="is full"):
        await verify_as_reader(copy_dsns)


@pytest.mark.long
@pytest.mark.slow
@settings(max_examples=8)
@given(data=st.data())
def test_changed_cell_or_removed_row_is_found_in_each_projection(postgres: PostgresServer, data: st.DataObject) -> None:
    """Each example edits one row of every table, because a verification costs much more than an edit."""

    async def edit_and_verify(dsns: dict[str, str]) -> None:
        async with connection_to(dsns["projector"]) as connection:
            tables = [name for (name,) in await connection.fetch(PROJECTIONS) if name != "projection_cursor"]
            for table in tables:
                rows = await connection.fetchval(f"select count(*) from ledger.{table}")
                row = f"ctid = (select ctid from ledger.{table} offset {data.draw(st.integers(0, rows - 1))} limit 1)"
                column, kind = data.draw(st.sampled_from([tuple(r) for r in await connection.fetch(COLUMNS, table)]))
                change = f"update ledger.{table} set {column} = {CHANGES[kind].format(column)}"
                statement = data.draw(st.sampled_from([change, change, f"delete from ledger.{table}"]))
                await connection.execute(f"{statement} where {row}")
        messages = list_messages(await verify_as_reader(dsns))
        assert tables
        assert [table for table in tables if f"The row of ledger.{table} with" not in messages] == []

    for dsns in copy_scenario(postgres, record_merges):
        asyncio.run(edit_and_verify(dsns))


EDITS = {
    "rows": {
        "update ledger.run set actor = 'bob', reason = 'x' where run_id = 'tags-1'": (
            "The row of ledger.run with run_id tags-1 differs from the log in actor, reason."
        ),
        "delete from ledger.run where run_id = 'tags-11'": "ledger.run with binding_id 2, run_id tags-11 is missing",
        "insert into ledger.node values (1, 'new', 'K', 'n', '{}', '')": "node_id new cannot be derived from the log",
        "insert into ledger.node values (99, 'new', 'K', 'n', '{}', '')": (
            "binding_id 99, node_id new cannot be derived"
        ),
        "update ledger.projection_cursor set hash = sha256(hash)": "binding_id 1 differs from the log in hash",
    },
    "lookup columns": {
        "update ledger.artifact set source = 'b'": "ledger.artifact with run_id tags-1 differs from the log in source",
        "update ledger.inbox set source = 'b'": "tags-1, kind commit differs from the log in source",
        "update ledger.plan set body = '{}'": "differs from the log in body",
        "update ledger.plan_operation set object_key = sha256('')": "ordinal 0 differs from the log in object_key",
        "update ledger.plan_coverage set operation_id = null": "ordinal 0 differs from the log in operation_id",
    },
    "definitions": {
        """alter view ledger.merge rename to genuine; create view ledger.merge as table ledger.genuine offset 1;
           grant select on ledger.merge to public""": "The row of ledger.merge with position",
        "alter table ledger.run add column commit text": "ledger.run is missing, or its columns were changed",
        "alter table ledger.operation enable row level security": "The row of ledger.operation with",
        "create table ledger.twin () inherits (ledger.node); insert into ledger.twin table ledger.node": (
            "ledger.node with node_id node-red cannot be derived from the log"
        ),
    },
    "removed cursor": {"delete from ledger.projection_cursor": "run_id tags-1 cannot be derived from the log"},
    "cursor ahead": {"update ledger.projection_cursor set position = 1e15": "differs from the log in position"},
    "cursor behind": {
        """update ledger.projection_cursor c set position = 1, hash = e.hash
           from ledger.event e where (e.binding_id, e.position) = (c.binding_id, 1)""": "tags-1 cannot be derived"
    },
}
"""Groups of statements, each with a part of the message that it must cause."""


@pytest.mark.parametrize("name", EDITS)
async def test_edit_is_named(copy_dsns: dict[str, str], name: str) -> None:
    await edit(copy_dsns, *EDITS[name])
    messages = list_messages(await verify_as_reader(copy_dsns))
    assert [expected for expected in EDITS[name].values() if expected not in messages] == [], messages


async def test_many_differing_rows_are_counted(copy_dsns: dict[str, str]) -> None:
    await edit(copy_dsns, "insert into ledger.node select n, 'x', 'K', 'n', '{}', '' from generate_series(11, 510) n")
    report = await verify_as_reader(copy_dsns)
    assert (report.problem_count, len(report.problems)) == (500, 20)


async def test_lagging_tables_pass_and_are_reported(recording: Recorder, private_dsns: dict[str, str]) -> None:
    await recording.whole_run(make_covered_plan("run", "a", [tag("red"), tag("blue")]))
    await recording.ledger.projections.update(recording.binding_id, until=4)
    report = await verify_as_reader(private_dsns)
    assert (report.problems, report.tables_position) == ([], 4)
    assert "The tables lack the last 2 events" in report.describe_limits()[0]


@pytest.mark.parametrize("excuse", [None, "writer", "migration"])
async def test_tables_that_were_emptied_with_their_cursor_fail(copy_dsns: dict[str, str], excuse: str | None) -> None:
    async with connection_to(copy_dsns["projector"]) as connection:
        for (table,) in await connection.fetch(PROJECTIONS):
            await connection.execute(f"delete from ledger.{table}")
    expiry = "now() + '1 hour'" if excuse == "writer" else "now()"
    lease = f"lease_owner = 'w', lease_host = 'h', lease_taken_at = now(), lease_expires_at = {expiry}"
    await edit(copy_dsns, f"update ledger.binding set {lease}")
    if excuse == "migration":
        await edit(copy_dsns, "update ledger.schema_migration set applied_at = now()")
    report = await verify_as_reader(copy_dsns)
    assert ("no writer is running" in list_messages(report), report.is_intact) == (not excuse, bool(excuse))
    assert report.tables_lag == report.head_position


@pytest.mark.long
@pytest.mark.slow
async def test_intact_ledger_passes_while_a_writer_works(
    recording: Recorder, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Before each table is read, the writer stores and applies the queued plan, queues another, and folds."""
    plans = (make_covered_plan(f"run-{number}", "a", [tag(f"tag-{number}")]) for number in count())
    queued = next(plans)
    await recording.commit(queued, store=False)
    list_columns = snapshots._list_columns

    async def write_first(session: Any, relation: snapshots.Relation) -> list[str]:
        nonlocal queued
        await recording.store(queued)
        await recording.started(queued)
        await recording.outcome(queued, 0, "applied")
        await recording.ledger.projections.catch_up()
        await recording.ended(queued, "run.applied")
        queued = next(plans)
        await recording.commit(queued, store=False)
        return await list_columns(session, relation)

    monkeypatch.setattr(snapshots, "_list_columns", write_first)
    report = await verify_as_reader(private_dsns)
    assert (report.problems, report.tables_position) == ([], report.head_position)
    assert await recording.ledger.projections.get_position(recording.binding_id) > 4 * len(RELATIONS)


HOLD_DATABASE = """
import asyncio
from ledger.database.temporary import create_temporary_database

async def hold():
    async with create_temporary_database() as dsn:
        print(dsn, flush=True)
        input()

asyncio.run(hold())
"""


@pytest.mark.slow
async def test_temporary_server_does_not_outlive_a_killed_command() -> None:
    pipe = subprocess.PIPE
    command = await asyncio.create_subprocess_exec(sys.executable, "-c", HOLD_DATABASE, stdin=pipe, stdout=pipe)
    assert command.stdout is not None
    async with connection_to((await command.stdout.readline()).decode().strip()) as connection:
        folder = Path(await connection.fetchval("show data_directory")).parent
        command.kill()
        await command.wait()
        await until(lambda: connection.is_closed() and not folder.exists())


# Exports


@pytest.fixture(scope="module")
def original(postgres: PostgresServer, tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("export")

    async def export(dsn: str) -> None:
        async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
            await export_binding(ledger, (await ledger.bindings.list_all())[0], folder)

    for dsns in copy_scenario(postgres, record_merges):
        asyncio.run(export(dsns["reader"]))
    return folder


def change_value(value: Any, column_type: pa.DataType) -> Any:
    if value is None:
        return "" if column_type == pa.string() else 0
    return value + {str: " ", bytes: b" ", int: 1, datetime: timedelta(microseconds=1)}[type(value)]


@pytest.mark.slow
@settings(max_examples=40)
@given(data=st.data())
def test_changed_cell_or_removed_or_added_row_is_found_in_an_export(original: Path, data: st.DataObject) -> None:
    path = data.draw(st.sampled_from(sorted(original.glob("*.parquet"))))
    genuine, table = path.read_bytes(), pq.read_table(path)
    rows = table.to_pylist()
    index = data.draw(st.integers(0, len(rows) - 1))
    row, column = rows[index], table.schema.field(data.draw(st.sampled_from(table.column_names)))
    changed = row | {column.name: change_value(row[column.name], column.type)}
    rows[index : index + 1] = data.draw(st.sampled_from([[changed], [], [row, row]]))
    try:
        pq.write_table(pa.Table.from_pylist(rows, schema=table.schema), path)
        [problem] = asyncio.run(verify_export(original)).problems
    finally:
        path.write_bytes(genuine)
    assert problem.message.startswith(f"The row of {path.name} with")


FORGERIES: dict[str, Callable[[Path], object]] = {
    "events.parquet is missing": lambda export: (export / "events.parquet").unlink(),
    "runs.parquet is missing or malformed": lambda export: (export / "runs.parquet").write_bytes(b"PAR1" * 9),
    "columns of runs.parquet": lambda export: shutil.copy(export / "events.parquet", export / "runs.parquet"),
    "folder plans/added": lambda export: shutil.copytree(export / "plans/tags-1", export / "plans/added"),
    "folder branches/added": lambda export: (export / "branches/added").mkdir(),
    "events.ndjson is missing or malformed": lambda export: os.truncate(export / "events.ndjson", 2**40),
}


@pytest.mark.parametrize("message", FORGERIES)
async def test_forged_file_is_named(original: Path, tmp_path: Path, message: str) -> None:
    export = shutil.copytree(original, tmp_path / "export")
    FORGERIES[message](export)
    assert message in list_messages(await verify_export(export))


async def test_log_that_the_database_refuses_is_reported(original: Path, tmp_path: Path) -> None:
    events = shutil.copytree(original, tmp_path / "export") / "events.ndjson"
    events.write_bytes(events.read_bytes() * 2)
    with pytest.raises(TamperingError, match="cannot be computed from the log"):
        async with open_export(events.parent):
            pass


def make_huge(path: Path) -> None:
    path.touch()
    os.truncate(path, 2**40)


@pytest.mark.parametrize("name", ["manifest.json", "plans/tags-1/claims.jsonl"])
@pytest.mark.parametrize("make", [os.mkfifo, make_huge, lambda path: path.symlink_to("/dev/zero")])
async def test_endless_file_is_not_read(
    original: Path, tmp_path: Path, name: str, make: Callable[[Path], None]
) -> None:
    export = shutil.copytree(original, tmp_path / "export")
    (export / name).unlink()
    make(export / name)
    with pytest.raises(TamperingError, match="did not write it"):
        await verify_export(export)
