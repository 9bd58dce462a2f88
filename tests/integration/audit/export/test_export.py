"""Writing, querying and verifying exports."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import AsyncIterator, Callable
from datetime import UTC, date, timedelta
from pathlib import Path
from typing import Any

import duckdb
import pandas
import pyarrow.parquet as pq
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.audit.checkpoints.publish import publish_checkpoint
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.audit.export.layout import ExportManifest, read_manifest
from ledger.audit.export.verifier import verify_export
from ledger.audit.export.writer import export_binding
from ledger.audit.model.errors import AlreadyExistsError, InvalidAuditFileError
from ledger.audit.model.records import event_to_dict
from ledger.audit.model.report import Level, Status, VerifyReport
from ledger.store.ledger import Ledger
from scripts.paths import ROOT
from tests.support.ledgers.audit_scenario import CREATED, SCENARIO_PLANS, UPDATED
from tests.support.ledgers.forged_exports import edit_rows, rewrite_manifest

pytestmark = pytest.mark.integration

KEY = SigningKey("tests", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))
DOCUMENT = ROOT / "docs/how-to/audit.md"


@pytest.fixture
async def ledger(scenario_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(scenario_dsns["writer"], allow_unsafe_fsync=True) as opened:
        yield opened


@pytest.fixture
async def exported(ledger: Ledger, tmp_path: Path) -> Path:
    """Export the audit scenario with a checkpoint, in row groups of ten events."""
    row = (await ledger.list_bindings())[0]
    await publish_checkpoint(ledger, row, [KEY])
    row = (await ledger.list_bindings())[0]
    await export_binding(ledger, row, tmp_path / "export", program="tests", row_group_size=10)
    return tmp_path / "export"


def _get_failed_levels(report: VerifyReport) -> set[Level]:
    return {level.level for level in report.levels if level.status is Status.FAILED}


@pytest.mark.rules("G8", "C40")
async def test_g08_export_verifies_with_public_key(exported: Path) -> None:
    report = await verify_export(exported, [KEY.public])
    assert report.findings == ()
    assert {level.level for level in report.levels if level.status is Status.NOT_CHECKED} == {
        Level.COMMANDS,
        Level.GUARDS,
        Level.PROJECTIONS,
        Level.OWNERSHIP,
    }
    assert report.get_level(Level.CHECKPOINTS).unchecked == []
    assert report.get_level(Level.PLANS).checked == 4
    without = await verify_export(exported, [])
    assert without.is_intact
    assert any("no public key" in note for note in without.get_level(Level.CHECKPOINTS).unchecked)
    groups = pq.ParquetFile(exported / "events.parquet")
    assert groups.num_row_groups == -(-report.events // 10)


async def test_export_findings_do_not_mention_writers(exported: Path) -> None:
    (exported / "events.ndjson").write_text("")
    findings = (await verify_export(exported, [KEY.public])).findings
    assert {finding.code for finding in findings} >= {"ExportFileMismatch"}
    assert not any("stop the writers" in finding.next_action for finding in findings)


async def test_ndjson_matches_replay(exported: Path, ledger: Ledger) -> None:
    row = (await ledger.list_bindings())[0]
    expected = [event_to_dict(event) async for event in ledger.iter_events(row.id)]
    lines = (exported / "events.ndjson").read_bytes().split(b"\n")
    assert [json.loads(line) for line in lines[:-1]] == expected


async def test_export_refuses_nonempty_folder(exported: Path, ledger: Ledger) -> None:
    with pytest.raises(AlreadyExistsError, match="not empty"):
        await export_binding(ledger, (await ledger.list_bindings())[0], exported, program="tests")


@pytest.mark.rules("C40", "C41", "C42", "C43", "C44", "C45", "C46", "C47")
async def test_plan_parquet_uses_infrahub_sync_columns(exported: Path) -> None:
    path = exported / "plans" / UPDATED.checksum / "plan.parquet"
    rows = pq.read_table(path).to_pylist()
    assert rows[0] == {
        "action": "update",
        "resource": "BuiltinTag",
        "source_id": "red",
        "dest_id": "",
        "attribute": "",
        "old_value": '{"description":"a"}',
        "new_value": '{"description":"warm","name":"red","tags":["x"]}',
        "owner": "",
        "skip_reason": "",
        "conflict_class": "",
    }
    created = pq.read_table(exported / "plans" / CREATED.checksum / "plan.parquet").to_pylist()
    assert {(row["action"], row["old_value"]) for row in created} == {("create", "")}
    # DuckDB reads the file directly (C47).
    updated = duckdb.sql(f"select source_id from read_parquet('{path}') where action <> 'create' order by 1").fetchall()
    assert updated == [("blue",), ("red",)]


def test_pandas_opens_every_table_unchanged(exported: Path) -> None:
    tables = sorted(path for path in exported.rglob("*.parquet"))
    assert {path.name for path in tables} == {"events.parquet", "runs.parquet", "operations.parquet", "plan.parquet"}
    for path in tables:
        frame = pandas.read_parquet(path)
        stored = pq.read_table(path)
        assert (list(frame.columns), len(frame)) == (stored.column_names, stored.num_rows), path.name
    events = pandas.read_parquet(exported / "events.parquet")
    assert str(events["recorded_at"].dtype) == "datetime64[us, UTC]"
    assert list(events["position"]) == list(range(1, len(events) + 1))


def _read_query(name: str) -> str:
    blocks = dict(re.findall(r'```sql title="([a-z-]+)"\n(.*?)```', DOCUMENT.read_text(encoding="utf-8"), re.DOTALL))
    assert len(blocks) == 5
    return str(blocks[name])


_TABLES = ("events", "runs", "operations")


def _run_query(exported: Path, name: str, period: tuple[date, date] | None = None) -> list[tuple[Any, ...]]:
    """Run a query from the documentation, optionally replacing its two dates."""
    text = _read_query(name)
    if period:
        start, middle, end = re.split(r"\d{4}-\d\d-\d\d", text)
        text = f"{start}{period[0]}{middle}{period[1]}{end}"
    for table in _TABLES:
        text = text.replace(f"'{table}.parquet'", f"'{exported / table}.parquet'")
    with duckdb.connect() as connection:
        return [tuple(row.values()) for row in connection.sql(text).to_arrow_table().to_pylist()]


async def test_duckdb_lists_changes_to_attribute(exported: Path, ledger: Ledger) -> None:
    rows = _run_query(exported, "who-changed")
    assert [(row[2], row[3], row[4], row[5], row[7], row[8]) for row in rows] == [
        ("operation.applied", "netbox", "ada", "first import", None, "a"),
        ("operation.unknown", "library", "bob", "colours of the year", "a", "warm"),
        ("operation.applied", "library", "bob", "colours of the year", "a", "warm"),
        ("operation.unknown", "netbox", "ada", "ticket 7", "warm", "a"),
    ]
    events = {
        event.position: event.recorded_at async for event in ledger.iter_events((await ledger.list_bindings())[0].id)
    }
    assert [row[0].astimezone(UTC) for row in rows] == [events[row[1]] for row in rows]


async def test_duckdb_lists_failures_in_period(exported: Path) -> None:
    days = [row["recorded_at"].date() for row in pq.read_table(exported / "events.parquet").to_pylist()]
    start, end, month = min(days), max(days) + timedelta(days=1), timedelta(days=30)
    rows = _run_query(exported, "failures-of-a-month", (start, end))
    assert [(row[1], row[2], row[6], row[7]) for row in rows] == [
        ("operation.unknown", "library", '{"name":"red"}', "ReadTimeout"),
        ("operation.failed", "library", '{"name":"blue"}', "PeerNotFoundError"),
        ("operation.unknown", "netbox", '{"name":"red"}', "ReadTimeout"),
    ]
    assert _run_query(exported, "failures-of-a-month", (start - month, start)) == []
    assert _run_query(exported, "failures-of-a-month", (end, end + month)) == []


async def test_duckdb_lists_writes_of_source(exported: Path) -> None:
    assert [row[:3] for row in _run_query(exported, "written-by-a-source")] == [
        ("BuiltinTag", '{"name":"blue"}', 1),
        ("BuiltinTag", '{"name":"green"}', 1),
        ("BuiltinTag", '{"name":"red"}', 1),
    ]


async def test_duckdb_lists_writes_of_host(exported: Path) -> None:
    rows = _run_query(exported, "written-while-x-was-the-writer")
    assert sorted((row[2], row[5]) for row in rows) == [
        ("run-create", '{"name":"blue"}'),
        ("run-create", '{"name":"green"}'),
        ("run-create", '{"name":"red"}'),
        ("run-update", '{"name":"red"}'),
    ]


async def test_duckdb_lists_unattempted_operations(exported: Path) -> None:
    assert _run_query(exported, "never-attempted") == [
        ("run-doubt", "netbox", 1, "update", "BuiltinTag", '{"name":"blue"}')
    ]


def _edit_text(name: str, old: str, new: str) -> Callable[[Path], None]:
    def edit(root: Path) -> None:
        path = next(root.glob(name))
        data = path.read_text(encoding="utf-8")
        assert old in data
        path.write_text(data.replace(old, new), encoding="utf-8")

    return edit


def _edit_table(name: str, column: str, change: Callable[[Any], Any]) -> Callable[[Path], None]:
    def edit(root: Path) -> None:
        edit_rows(next(root.glob(name)), lambda rows: [*rows[:-1], {**rows[-1], column: change(rows[-1][column])}])

    return edit


_EDITS: dict[str, tuple[Callable[[Path], None], Level]] = {
    "an event's body": (
        _edit_table("events.parquet", "body", lambda text: text.replace("tests", "nobody")),
        Level.CHAIN,
    ),
    "a line of events": (_edit_text("events.ndjson", "node-red", "node-rod"), Level.TABLES),
    "a line of a plan": (_edit_text(f"plans/{UPDATED.checksum}/operations.jsonl", "warm", "wart"), Level.PLANS),
    "coverage": (_edit_text(f"plans/{UPDATED.checksum}/coverage.jsonl", "warm", "wart"), Level.PLANS),
    "the body of a plan": (_edit_text(f"plans/{UPDATED.checksum}/body.json", "v1", "v2"), Level.PLANS),
    "an actor": (_edit_table("runs.parquet", "actor", lambda _: "mallory"), Level.TABLES),
    "a commit": (_edit_table("runs.parquet", "commit", lambda text: text.replace("ada", "eve")), Level.PLANS),
    "a derived value": (_edit_table("operations.parquet", "new_value", lambda _: "{}"), Level.TABLES),
    "a row of plan.parquet": (
        _edit_table(f"plans/{UPDATED.checksum}/plan.parquet", "old_value", lambda _: "{}"),
        Level.TABLES,
    ),
    "the note": (_edit_text("checkpoint.note", "\n— tests ", "\n— texts "), Level.CHECKPOINTS),
    "a missing plan": (lambda root: shutil.rmtree(root / "plans" / UPDATED.checksum), Level.PLANS),
    "an extra file": (lambda root: (root / "notes.txt").touch(), Level.FILES),
}


@pytest.mark.rules("G8")
@pytest.mark.parametrize(("edit", "level"), _EDITS.values(), ids=_EDITS)
async def test_g08_edited_export_is_detected_with_or_without_new_manifest(
    exported: Path, edit: Callable[[Path], None], level: Level
) -> None:
    edit(exported)
    assert Level.FILES in _get_failed_levels(await verify_export(exported, [KEY.public]))
    if level is not Level.FILES:
        # An attacker would update the manifest too.
        rewrite_manifest(exported)
        failed = _get_failed_levels(await verify_export(exported, [KEY.public]))
        assert level in failed
        assert Level.FILES not in failed


@pytest.mark.parametrize("name", ["manifest.json", "events.parquet", "runs.parquet", "operations.parquet"])
async def test_unreadable_export_raises_error(exported: Path, name: str) -> None:
    (exported / name).write_bytes(b"PAR1")
    with pytest.raises(InvalidAuditFileError, match=name):
        await verify_export(exported, [KEY.public])
    (exported / name).unlink()
    with pytest.raises(InvalidAuditFileError, match=name):
        await verify_export(exported, [KEY.public])


def test_manifest_lists_plans(exported: Path) -> None:
    manifest: ExportManifest = read_manifest(exported)
    assert manifest.plans == sorted(plan.checksum for plan in SCENARIO_PLANS)
