"""Run directories in an S3-compatible object store."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from ledger.core.errors import ConfigurationError, UnavailableError
from ledger.core.exit_codes import ExitCode
from ledger.plan.errors import InvalidPlanError, PlanArtifactError
from ledger.plan.files import MANIFEST_FILE, OPERATIONS_FILE
from ledger.plan.read import read_raw_artifact
from ledger.plan.remote import ObjectStore
from ledger.plan.saved import read_saved_plan
from tests.support.harness.cli import CommandLine
from tests.support.plans.artifacts import RUN_ID, tags, write_plan
from tests.support.servers.s3_server import S3Server, s3_server

RUN = f"sync/{RUN_ID}"
SNAPSHOT = "A/BuiltinTag.parquet"


@pytest.fixture(scope="module")
def s3() -> Iterator[S3Server]:
    with s3_server() as running:
        yield running


@pytest.fixture
def store(s3: S3Server, monkeypatch: pytest.MonkeyPatch) -> ObjectStore:
    for name, value in s3.environment.items():
        monkeypatch.setenv(name, value)
    return s3.new_store("team/runs")


def publish(store: ObjectStore, run_dir: Path) -> bool:
    return store.publish(RUN, {SNAPSHOT: (run_dir / SNAPSHOT).read_bytes(), **read_raw_artifact(run_dir).files})


def get_key(store: ObjectStore, name: str, run: str = RUN) -> str:
    return f"{store.bucket}/{store.prefix}/{run}/{name}"


@pytest.mark.parametrize("address", ["s3://runs", "s3://runs/", "s3://runs.example/team/a"])
def test_url_names_a_bucket_and_a_prefix(address: str) -> None:
    assert str(ObjectStore.from_url(address)) == address.rstrip("/")


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    "address", ["/runs", "https://runs", "s3://", "s3://key:hunter2@runs", "s3://runs/../a", "s3://runs?key=hunter2"]
)
def test_invalid_url_is_rejected_without_echo(address: str) -> None:
    with pytest.raises(ConfigurationError) as caught:
        ObjectStore.from_url(address)
    assert "hunter2" not in str(caught.value)


@pytest.mark.rules("G12")
@pytest.mark.parametrize("server", ["ftp://host", "http://key:hunter2@host", "host:9000"])
def test_invalid_endpoint_is_rejected_without_echo(server: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_ENDPOINT_URL", server)
    with pytest.raises(ConfigurationError, match="AWS_ENDPOINT_URL") as caught:
        ObjectStore("runs").has_run(RUN)
    assert "hunter2" not in str(caught.value)


@pytest.mark.rules("G1")
@pytest.mark.slow
def test_fetched_copy_ignores_later_changes_and_unrelated_objects(
    store: ObjectStore, s3: S3Server, tmp_path: Path
) -> None:
    publish(store, write_plan(tmp_path, tags("a"))[0])
    s3.call("PUT", get_key(store, "unrelated"), b"x")

    root = tmp_path / "downloads"
    store.fetch(RUN, root)
    s3.call("PUT", get_key(store, OPERATIONS_FILE), b"{}\n")
    assert read_saved_plan(root / RUN).problems == ()
    assert not (root / RUN / "unrelated").exists()


@pytest.mark.rules("G1", "G7")
def test_upload_resumes_but_never_overwrites(store: ObjectStore, s3: S3Server, tmp_path: Path) -> None:
    run_dir, _ = write_plan(tmp_path / "first", tags("a"))
    assert [publish(store, run_dir), publish(store, run_dir)] == [True, False]

    s3.call("DELETE", get_key(store, MANIFEST_FILE))
    assert [store.has_run(RUN), publish(store, run_dir), store.has_run(RUN)] == [False, True, True]

    with pytest.raises(PlanArtifactError, match="A different plan is already stored"):
        publish(store, write_plan(tmp_path / "second", tags("b"))[0])


@pytest.mark.parametrize("location", ["../other/run", "/etc", "s3://other/sync/run"])
def test_location_cannot_leave_the_prefix(store: ObjectStore, location: str) -> None:
    with pytest.raises(InvalidPlanError):
        store.has_run(location)


@pytest.mark.rules("G12")
def test_missing_bucket_is_not_a_missing_plan(store: ObjectStore, s3: S3Server, tmp_path: Path) -> None:
    with pytest.raises(UnavailableError, match="s3://no-such-bucket") as caught:
        replace(store, bucket="no-such-bucket").fetch(RUN, tmp_path)
    assert s3.environment["AWS_SECRET_ACCESS_KEY"] not in str(caught.value)


@pytest.mark.slow
@pytest.mark.rules("G1")
def test_writer_applies_the_stored_copy_and_waits_while_the_store_is_unavailable(
    cli: CommandLine, store: ObjectStore, s3: S3Server
) -> None:
    cli.variables |= {**s3.environment, "APPLY_LEDGER_ARTIFACT_STORE": str(store)}
    cli.source({"name": "a", "description": "one"})
    planned = cli.plan()
    committed = cli.run("commit", planned["run"], "--expected-checksum", planned["plan_checksum"])
    assert committed.returncode == ExitCode.DONE, committed.stderr

    outage = cli.run(
        "apply",
        planned["run"],
        "--expected-checksum",
        planned["plan_checksum"],
        APPLY_LEDGER_ARTIFACT_STORE="s3://no-such-bucket",
    )
    assert (outage.returncode, cli.mutations()) == (ExitCode.BUSY, 0), outage.stderr

    applied = cli.apply(planned)
    assert (applied.returncode, cli.mutations()) == (ExitCode.DONE, 1), applied.stderr


@pytest.mark.rules("G1")
@pytest.mark.slow
def test_object_modified_after_the_commit_is_refused(cli: CommandLine, store: ObjectStore, s3: S3Server) -> None:
    cli.variables |= {**s3.environment, "APPLY_LEDGER_ARTIFACT_STORE": str(store)}
    cli.source({"name": "a", "description": "one"})
    planned = cli.plan()
    cli.run("commit", planned["run"], "--expected-checksum", planned["plan_checksum"])
    key = get_key(store, OPERATIONS_FILE, planned["run"])
    s3.call("PUT", key, s3.call("GET", key).replace(b"one", b"two"))

    assert (cli.apply(planned).returncode, cli.mutations()) == (ExitCode.REFUSED, 0)
