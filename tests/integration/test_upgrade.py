"""Check that data written by version 0.1.0 can be migrated, verified and replayed."""

from __future__ import annotations

import asyncio
import gzip
import json
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import asyncpg
import pytest

from ledger.cli.main import main
from ledger.ownership.model import ObjectOwnership
from ledger.store.ledger import Ledger
from tests.support.servers.postgres import PASSWORD, PostgresServer

DATA = Path(__file__).resolve().parents[1] / "data" / "ledger-0.1.0"
RUNS = json.loads((DATA / "runs.json").read_bytes())
EVENTS = [json.loads(line) for line in (DATA / "export" / "events.ndjson").read_bytes().splitlines()]

# Roles belong to the cluster, so the dump doesn't include them.
CREATE_ROLES = f"""
    create role ledger_owner;
    create role ledger_writer;
    create role ledger_projector;
    create role ledger_reader;
    create role operator login password '{PASSWORD}' in role ledger_writer, ledger_projector;
"""


class CLI:
    """Run commands in the test process."""

    def __init__(self, capsys: pytest.CaptureFixture[str]) -> None:
        self.capsys = capsys

    def run(self, *args: str, exit_code: int = 0) -> str:
        """Run a command, check its exit code and return its output."""
        code = main(args)
        captured = self.capsys.readouterr()
        assert code == exit_code, captured.out + captured.err
        return captured.out

    def query(self, *args: str) -> Any:
        """Run a command and parse its JSON output."""
        return json.loads(self.run(*args, "--output", "json"))


async def restore_dump(dsn: str) -> None:
    """Load the 0.1.0 roles, schema and data into an empty database."""
    dump = gzip.decompress((DATA / "database.sql.gz").read_bytes()).decode()
    connection = await asyncpg.connect(dsn)
    try:
        await connection.execute(CREATE_ROLES + dump)
    finally:
        await connection.close()


def select(records: list[dict[str, Any]], *keys: str) -> list[tuple[Any, ...]]:
    """Return the values of the given keys for each record."""
    return [tuple(record[key] for key in keys) for record in records]


@pytest.fixture(scope="module")
def server() -> Iterator[PostgresServer]:
    """Start a separate cluster, since the CLI requires fsync."""
    server = PostgresServer.start("18", durable=True)
    yield server
    server.stop()


@pytest.fixture
def offline_cli(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> CLI:
    """Return a CLI that runs in a copy of the data directory, without a database."""
    directory = shutil.copytree(DATA, tmp_path / "data")
    monkeypatch.chdir(directory)
    for name in list(os.environ):
        if name.startswith(("INFRAHUB", "APPLY_LEDGER")):
            monkeypatch.delenv(name)
    monkeypatch.setenv("APPLY_LEDGER_DSN", "postgresql://127.0.0.1:1/unreachable")
    monkeypatch.setenv("APPLY_LEDGER_CHECKPOINT_KEYS", str(tmp_path / "keys"))
    monkeypatch.setenv("INFRAHUB_ADDRESS", EVENTS[0]["url"])
    monkeypatch.setenv("INFRAHUB_API_TOKEN", "unused-token")
    monkeypatch.setenv("INFRAHUB_SYNC_CACHE_DIR", str(directory / "runs"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    return CLI(capsys)


@pytest.fixture
def cli(offline_cli: CLI, server: PostgresServer, monkeypatch: pytest.MonkeyPatch) -> Iterator[CLI]:
    """Yield a CLI connected to a migrated copy of the 0.1.0 database."""
    database = server.create_database(server.template("0.1.0", restore_dump))
    monkeypatch.setenv("APPLY_LEDGER_ADMIN_DSN", server.dsn(database))
    monkeypatch.setenv("APPLY_LEDGER_DSN", server.dsn(database, user="operator"))
    offline_cli.run("migrate")
    yield offline_cli
    server.drop_database(database)


def test_ledger_verifies(cli: CLI) -> None:
    cli.run("verify", "--key", "checkpoint.pub")
    cli.run("verify", "--checkpoint", "checkpoint.txt", "--key", "checkpoint.pub")


def test_rebuild_keeps_runs(cli: CLI) -> None:
    before = select(cli.query("runs"), "state", "applied", "skipped")
    cli.run("rebuild")
    assert len(before) == len(RUNS)
    assert select(cli.query("runs"), "state", "applied", "skipped") == before


def test_last_writer_owns_overwritten_field(cli: CLI) -> None:
    async def read_red() -> ObjectOwnership:
        async with await Ledger.open(os.environ["APPLY_LEDGER_DSN"]) as ledger:
            [row] = [row for row in await ledger.list_bindings() if row.branch == "main"]
            [node] = await ledger.find_nodes(row.id, "BuiltinTag", {"name": "red"})
            return (await ledger.read_ownership(row.id)).objects[node]

    red = asyncio.run(read_red())
    assert (red.created_by, red.owners) == ("netbox", {"name": "netbox", "description": "library"})
    cli.run("rebuild")
    assert asyncio.run(read_red()) == red
    [report] = cli.query("verify", "--ownership", "--branch", "main", "--key", "checkpoint.pub")
    assert ("ownership", "held") in select(report["levels"], "level", "status")


def test_replay_keeps_events(cli: CLI) -> None:
    keys = ("position", "event_id", "kind", "body", "hash")
    assert select(cli.query("replay", "--branch", "main"), *keys) == select(EVENTS, *keys)


def test_replay_keeps_state(cli: CLI) -> None:
    keys = ("identity", "fields", "node_id", "position")
    expected = json.loads((DATA / "state.json").read_bytes())
    assert select(cli.query("replay", "--branch", "main", "--state"), *keys) == select(expected, *keys)


def test_history_lists_writes(cli: CLI) -> None:
    [history] = cli.query("history", "BuiltinTag", "name=red", "--branch", "main")
    writes = [entry for entry in history["assertions"] if entry["outcome"] == "applied"]
    assert select(writes, "action", "source") == [("create", "netbox"), ("update", "netbox"), ("update", "library")]


def test_blame_shows_last_write(cli: CLI) -> None:
    [blame] = cli.query("blame", "BuiltinTag", "name=red", "--branch", "main")
    assert ("description", "three", "library") in select(blame["attributes"], "name", "value", "source")


def test_runs_keep_state(cli: CLI) -> None:
    assert {name: cli.query("runs", "show", run["run"])["state"] for name, run in RUNS.items()} == {
        "created": "applied",
        "resumed": "applied",
        "stale": "refused",
        "overlap": "refused",
        "updated": "applied",
        "failed": "failed",
        "edited": "refused",
        "interrupted": "interrupted",
        "stopped": "stopped",
        "bulk": "applied",
        "truncated": "applied",
        "pending": "open",
    }


@pytest.mark.parametrize(("name", "exit_code"), [("resumed", 0), ("failed", 4), ("stale", 6), ("overlap", 6)])
def test_finished_run_keeps_exit_code(cli: CLI, name: str, exit_code: int) -> None:
    cli.run("apply", RUNS[name]["run"], "--expected-checksum", RUNS[name]["checksum"], exit_code=exit_code)


def test_truncated_event_keeps_total(cli: CLI) -> None:
    assert cli.query("runs", "show", RUNS["truncated"]["run"])["overlaps_total"] == 64


def test_commit_stays_pending(cli: CLI) -> None:
    run = cli.query("runs", "show", RUNS["pending"]["run"])
    assert select(run["open_commands"], "kind") == [("commit",)]


def test_token_is_listed(cli: CLI) -> None:
    assert select(cli.query("token", "list"), "name", "role") == [("auditor", "auditor")]


def test_new_event_extends_chain(cli: CLI) -> None:
    cli.run("checkpoint", "key", "new", "upgraded")
    key = cli.run("checkpoint", "key", "public", "upgraded").strip()
    cli.run("stop", RUNS["pending"]["run"], "--reason", "No longer needed")
    cli.run("apply", RUNS["pending"]["run"], "--expected-checksum", RUNS["pending"]["checksum"], exit_code=130)
    cli.run("checkpoint", "publish", "--branch", "main", "--to", "checkpoints")

    events = cli.query("replay", "--branch", "main", "--after", str(len(EVENTS)))
    assert events[0]["prev_hash"] == EVENTS[-1]["hash"]
    cli.run("verify", "--checkpoint", "checkpoint.txt", "--key", "checkpoint.pub", "--key", key)


def test_run_directory_is_readable(cli: CLI) -> None:
    assert RUNS["pending"]["checksum"] in cli.run("show", RUNS["pending"]["run"], "--output", "json")


def test_export_verifies_offline(offline_cli: CLI) -> None:
    offline_cli.run("verify", "--export", "export", "--key", "checkpoint.pub")


def test_proof_verifies_offline(offline_cli: CLI) -> None:
    offline_cli.run("verify", "--proof", "proof.json", "--key", "checkpoint.pub")
