"""Exports: their verification, and the programs and queries that the documentation gives auditors."""

import asyncio
import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pyarrow.parquet as pq
import pytest
from cryptography.exceptions import InvalidSignature

from ledger.audit.integrity.checkpoint import publish_checkpoint
from ledger.audit.integrity.export import export_binding, read_export_checkpoint, verify_export
from ledger.audit.integrity.keys import KeyFolder, PublicKey
from ledger.audit.integrity.results import Check, VerifyReport
from ledger.core.errors import ApplyLedgerError, ConflictError
from ledger.database.log import BindingRow
from ledger.store.ledger import Ledger
from scripts.paths import ROOT
from tests.support.ledgers.audit_scenario import CREATED, commit, create_audit_database, make_covered_plan, tag
from tests.support.ledgers.forgeries import FORGERIES, replace_in
from tests.support.ledgers.recorded_runs import Recorder
from tests.support.ledgers.tampering import edit
from tests.support.servers.postgres import PostgresServer


@pytest.fixture(scope="module")
def signed(postgres: PostgresServer, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with ``keys``, and an ``export`` of the scenario that they signed."""
    folder = tmp_path_factory.mktemp("signed")
    keys = KeyFolder(folder / "keys")
    keys.create("audit")

    async def sign_and_export(dsn: str) -> None:
        async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
            await publish_checkpoint(ledger, (await ledger.bindings.list_all())[0], keys, folder / "checkpoints")
            await export_binding(ledger, (await ledger.bindings.list_all())[0], folder / "export")

    for dsns in create_audit_database(postgres):
        asyncio.run(sign_and_export(dsns["writer"]))
    return folder


@pytest.fixture
def export(signed: Path, tmp_path: Path) -> Path:
    return shutil.copytree(signed / "export", tmp_path / "export")


@pytest.fixture
def key(signed: Path) -> PublicKey:
    return KeyFolder(signed / "keys").get_key("audit")


async def verify_signed(export: Path, keys: list[PublicKey]) -> VerifyReport:
    checkpoint = read_export_checkpoint(export)
    assert checkpoint is not None
    return await verify_export(export, checkpoints=[checkpoint], keys=keys)


@pytest.mark.rules("G8")
@pytest.mark.main_scenario
async def test_export_is_verified_against_its_checkpoint(export: Path, key: PublicKey, keys: KeyFolder) -> None:
    report = await verify_signed(export, [key])
    assert (report.problems, report.runs, report.signed_position) == ([], 4, report.head_position - 1)

    without_key = await verify_export(export)
    assert (without_key.is_intact, without_key.signed_position) == (True, None)

    with_other_key = await verify_signed(export, keys.list_keys())
    assert [problem.check for problem in with_other_key.problems] == [Check.CHECKPOINTS]


@pytest.mark.rules("G1")
def test_export_has_the_exact_bytes_of_each_plan(export: Path) -> None:
    folder = export / "plans" / CREATED.run_id
    assert (folder / "manifest.json").read_bytes() == CREATED.manifest
    assert (folder / "operations.jsonl").read_bytes() == b"".join(CREATED.lines)


@pytest.mark.rules("G8")
@pytest.mark.parametrize("name", FORGERIES)
async def test_forged_export_is_found(export: Path, key: PublicKey, name: str) -> None:
    forge, check = FORGERIES[name]
    forge(export)
    assert check in {problem.check for problem in (await verify_signed(export, [key])).problems}


async def test_incomplete_export_is_an_error(export: Path) -> None:
    (export / "manifest.json").unlink()
    with pytest.raises(ApplyLedgerError, match="not a complete export"):
        await verify_export(export)


async def test_export_never_overwrites_files(ledger: Ledger, row: BindingRow, export: Path) -> None:
    with pytest.raises(ConflictError, match="not empty"):
        await export_binding(ledger, row, export)


@pytest.mark.rules("G8")
async def test_tampered_ledger_can_be_exported_as_evidence(
    copy: Ledger, copy_dsns: dict[str, str], tmp_path: Path
) -> None:
    await edit(
        copy_dsns,
        """update ledger.event set body = '{"commit": 1}' where position = 2""",
        "update ledger.event set kind = 'checkpoint.published' where position = 3",
    )
    await export_binding(copy, (await copy.bindings.list_all())[0], tmp_path)

    assert json.loads((tmp_path / "events.ndjson").read_bytes().splitlines()[1])["body_text"] == '{"commit": 1}'
    first, *_ = (await verify_export(tmp_path)).problems
    assert (first.position, first.message) == (2, "The event's content does not match its hash.")


async def test_unusual_values_shared_plans_and_approvals_are_exported(recording: Recorder, tmp_path: Path) -> None:
    text = "\u2028é\r\n\U0001f600\x85"
    first, second = (make_covered_plan(name, "netbox", [tag("red", note=text, size=2**70)]) for name in ("a", "b"))
    await recording.whole_run(first)
    await commit(recording, second, actor="ada", reason="é\U0001f600")
    await recording.requested(second)
    await recording.refused(second)
    [row] = await recording.ledger.bindings.list_all()
    await export_binding(recording.ledger, row, tmp_path)

    assert (await verify_export(tmp_path)).problems == []
    [operation] = pq.read_table(tmp_path / "operations.parquet").to_pylist()
    assert json.loads(operation["new_value"]) == {"name": "red", "note": text, "size": 2**70}
    assert pq.read_table(tmp_path / "runs.parquet")["approval"].to_pylist() == [None, "waiting"]


def read_code_block(page: str, title: str) -> str:
    text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    [code] = re.findall(rf'```\w+ title="{title}"\n(.*?)```', text, re.DOTALL)
    return str(code)


def test_documented_query_lists_the_failures(signed: Path) -> None:
    query = read_code_block("how-to/audit.md", "failures-of-a-month")
    query = query.replace("2026-11-01", "2000-01-01").replace("2026-12", "2999-12")
    # DuckDB aborts at the exit of a process that has called gc.freeze(), as this one has.
    program = "import duckdb, json, sys; print(json.dumps(duckdb.sql(sys.argv[1]).project('error').fetchall()))"
    output = subprocess.check_output([sys.executable, "-c", program, query], cwd=signed / "export")
    assert json.loads(output) == [["ReadTimeout"], ["PeerNotFoundError"], ["ReadTimeout"]]


def run_documented_verifier(export: Path, key: PublicKey, monkeypatch: pytest.MonkeyPatch) -> None:
    program = read_code_block("reference/chain.md", "check-log")
    assert not re.search(r"(import|from) ledger", program)
    arguments = ["check_log.py", str(export / "events.ndjson"), str(export / "checkpoint.json"), str(key)]
    monkeypatch.setattr(sys, "argv", arguments)
    exec(program, {})


@pytest.mark.rules("G8")
def test_documented_verifier_checks_chain_and_signature(
    export: Path, key: PublicKey, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    events = len((export / "events.ndjson").read_bytes().splitlines())
    run_documented_verifier(export, key, monkeypatch)
    assert capsys.readouterr().out == f"{events} events verified; audit signed the first {events - 1}\n"

    replace_in(export / "checkpoint.json", f'"position": {events - 1}', '"position": 1')
    with pytest.raises(InvalidSignature):
        run_documented_verifier(export, key, monkeypatch)


@pytest.mark.rules("G8")
@pytest.mark.parametrize("name", ["edited event", "removed event", "truncated log"])
def test_documented_verifier_finds_forgery(
    export: Path, key: PublicKey, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    FORGERIES[name][0](export)
    with pytest.raises(SystemExit, match="event"):
        run_documented_verifier(export, key, monkeypatch)
