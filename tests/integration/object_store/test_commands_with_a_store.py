# mypy: ignore-errors
"""CLI commands with an artifact store."""

from __future__ import annotations

import json
import signal
import time
from pathlib import Path

import pytest

from ledger.plan.remote import ObjectStore
from tests.support.harness.cli import CommandLine
from tests.support.servers.s3_server import S3Server

pytestmark = [pytest.mark.integration, pytest.mark.slow]


@pytest.fixture
def with_store(cli: CommandLine, store: ObjectStore, s3: S3Server) -> CommandLine:
    cli.variables |= {**s3.environment, "APPLY_LEDGER_ARTIFACT_STORE": str(store)}
    return cli


def until_applied(cli: CommandLine, run_id: str) -> None:
    deadline, state = time.monotonic() + 90, ""
    while state != "applied":
        assert time.monotonic() < deadline, f"the run is {state or 'nowhere'}"
        runs = json.loads(cli.run("runs", "--output", "json").stdout)
        state = next((run["state"] for run in runs if run["run"] == run_id), "")


@pytest.mark.rules("G1", "G12")
def test_g01_worker_applies_run_from_store_and_cleans_up(
    with_store: CommandLine, store: ObjectStore, s3: S3Server, tmp_path: Path
) -> None:
    cli = with_store
    cli.source({"name": "a"}, {"name": "b"})
    planned = cli.plan()
    run_dir = cli.folder / "runs" / planned["run"]
    process = cli.run("commit", planned["run"], "--expected-checksum", planned["plan_checksum"], "--output", "json")
    assert process.returncode == 0, process.stderr

    manifest = json.loads((run_dir / "plan" / "manifest.json").read_bytes())
    snapshots = [record["path"] for record in manifest["source_snapshot"]]
    assert snapshots
    for path in ["plan/manifest.json", "plan/operations.jsonl", *snapshots]:
        assert s3.call("GET", store.build_key(f"{planned['run']}/{path}")) == (run_dir / path).read_bytes(), path

    copies, unused_cache = tmp_path / "copies", tmp_path / "nothing"
    copies.mkdir()
    cli.variables |= {"TMPDIR": str(copies), "INFRAHUB_SYNC_CACHE_DIR": str(unused_cache)}
    worker = cli.start("work")
    try:
        until_applied(cli, planned["run_id"])
    finally:
        worker.send_signal(signal.SIGTERM)
        _, stderr = worker.communicate(timeout=60)
    assert worker.returncode == 0, stderr
    assert cli.mutations() == 2
    assert [path.name for path in copies.iterdir() if path.name.startswith("apply-ledger-run-")] == []
    assert not unused_cache.exists()


@pytest.mark.rules("G11", "G12")
def test_g11_doctor_checks_bucket(with_store: CommandLine, store: ObjectStore, s3: S3Server) -> None:
    cli = with_store

    def check() -> tuple[str, str]:
        process = cli.run("doctor", "--output", "json")
        assert s3.environment["AWS_SECRET_ACCESS_KEY"] not in process.stdout + process.stderr
        (result,) = [c for c in json.loads(process.stdout)["checks"] if c["subject"].startswith("runs in s3://")]
        return result["check"], result["verdict"]

    assert check() == ("bucket", "good")
    cli.variables["APPLY_LEDGER_ARTIFACT_STORE"] = "s3://no-such-bucket/runs"
    assert check() == ("bucket", "failure")
