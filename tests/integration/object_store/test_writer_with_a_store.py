# mypy: ignore-errors
"""The writer with run directories in an object store."""

from __future__ import annotations

import asyncio
import os
import stat
from dataclasses import replace
from pathlib import Path

import pytest

from consumers.writer.errors import ArtifactLocationError
from consumers.writer.runs import RunOutcome
from ledger.core.errors import UnavailableError
from ledger.events.commit import PlanCommit
from ledger.plan.errors import PlanArtifactError
from ledger.plan.files import MANIFEST_FILE, OPERATIONS_FILE
from ledger.plan.remote import ObjectStore, fetch_run
from producers.errors import AlteredPlanError
from producers.runs.commit import store_run
from tests.support.harness.real_writer import RealWriter
from tests.support.plans.committed import commit_of, in_order, save, tag
from tests.support.servers.s3_server import S3Server

pytestmark = [pytest.mark.integration]

RUN = "20261129T1900-0000000a"


def save_run(real: RealWriter, run_id: str = RUN, *names: str) -> PlanCommit:
    """Save a plan on the committing host and return its commit."""
    root = real.root / "here"
    operations = in_order([tag(name) for name in names or ("one", "two")])
    return commit_of(root, save(root, run_id, operations, binding=real.binding), binding=real.binding)


def remote_writer(real: RealWriter, store: ObjectStore) -> RealWriter:
    """Return a writer that can read runs only from the store."""
    return replace(real, changes={"artifact_root": store})


async def apply(real: RealWriter, commit: PlanCommit) -> RunOutcome:
    await real.submit(commit)
    return await real.writer().drain(commit.run_id, by="test", interrupted=asyncio.Event(), shutdown=asyncio.Event())


def finding_codes(outcome: RunOutcome) -> set[str]:
    assert outcome.ending == "plan.refused"
    return {finding.code for finding in outcome.findings}


@pytest.mark.rules("G1", "G7")
async def test_g01_stored_run_is_applied_on_another_host(
    real: RealWriter, store: ObjectStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copies = tmp_path / "copies"
    copies.mkdir()
    monkeypatch.setenv("TMPDIR", str(copies))
    commit = save_run(real)
    assert store_run(store, real.root / "here", commit) is True
    assert store_run(store, real.root / "here", commit) is False
    outcome = await apply(remote_writer(real, store), commit)
    assert outcome.ending == "run.applied"
    assert list(copies.iterdir()) == []


@pytest.mark.rules("G1")
async def test_g01_object_modified_after_commit_is_refused(real: RealWriter, store: ObjectStore, s3: S3Server) -> None:
    commit = save_run(real)
    store_run(store, real.root / "here", commit)
    key = store.build_key(f"{commit.artifact}/{OPERATIONS_FILE}")
    s3.call("PUT", key, s3.call("GET", key).replace(b"two", b"twx"))
    codes = finding_codes(await apply(remote_writer(real, store), commit))
    assert "ArtifactDigestMismatchError" in codes
    assert real.sent() == []


@pytest.mark.rules("G1")
async def test_g01_fetched_copy_ignores_later_changes(
    store: ObjectStore, s3: S3Server, real: RealWriter, tmp_path: Path
) -> None:
    commit = save_run(real)
    store_run(store, real.root / "here", commit)
    before = (real.root / "here" / commit.artifact / OPERATIONS_FILE).read_bytes()
    with fetch_run(store, commit.artifact, within=tmp_path) as root:
        assert stat.S_IMODE(root.stat().st_mode) == 0o700
        s3.call("PUT", store.build_key(f"{commit.artifact}/{OPERATIONS_FILE}"), b"{}\n")
        assert (root / commit.artifact / OPERATIONS_FILE).read_bytes() == before
    assert not root.exists()


@pytest.mark.rules("G1", "G11")
@pytest.mark.parametrize(
    ("missing", "code"),
    [
        ((OPERATIONS_FILE, MANIFEST_FILE), "PlanArtifactAbsentError"),
        ((MANIFEST_FILE,), "format_version"),
        ((OPERATIONS_FILE,), "operations"),
    ],
)
async def test_g11_incomplete_run_is_refused(
    real: RealWriter, store: ObjectStore, s3: S3Server, missing: tuple[str, ...], code: str
) -> None:
    commit = save_run(real)
    store_run(store, real.root / "here", commit)
    for name in missing:
        s3.call("DELETE", store.build_key(f"{commit.artifact}/{name}"))
    assert code in finding_codes(await apply(remote_writer(real, store), commit))
    assert real.sent() == []


@pytest.mark.rules("G11")
async def test_g11_run_continues_after_store_outage(
    real: RealWriter, store: ObjectStore, s3: S3Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    commit = save_run(real)
    store_run(store, real.root / "here", commit)
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:1")
    with pytest.raises(UnavailableError, match="s3://"):
        await apply(remote_writer(real, store), commit)
    assert [event.kind for event in await real.events(RUN)] == ["plan.committed"]
    monkeypatch.setenv("AWS_ENDPOINT_URL", s3.url)
    assert (await apply(remote_writer(real, store), commit)).ending == "run.applied"


@pytest.mark.rules("G1", "G12")
@pytest.mark.parametrize(
    "location", ["../other/sync/run", "/etc", "sync/../../run", "s3://other-bucket/sync/run", "sync//run"]
)
async def test_g01_commit_cannot_name_another_bucket_or_leave_the_prefix(
    real: RealWriter, store: ObjectStore, location: str
) -> None:
    commit = save_run(real)
    store_run(store, real.root / "here", commit)
    outcome = await apply(remote_writer(real, store), commit.model_copy(update={"artifact": location}))
    assert finding_codes(outcome) == {ArtifactLocationError.__name__}


@pytest.mark.rules("G1")
async def test_g01_upload_resumes_but_never_overwrites(real: RealWriter, store: ObjectStore, s3: S3Server) -> None:
    commit = save_run(real)
    root = real.root / "here"
    store_run(store, root, commit)
    manifest = store.build_key(f"{commit.artifact}/{MANIFEST_FILE}")
    original = s3.call("GET", manifest)
    s3.call("DELETE", manifest)
    assert store_run(store, root, commit) is True
    assert s3.call("GET", manifest) == original
    s3.call("PUT", manifest, original.replace(b"0", b"1"))
    with pytest.raises(PlanArtifactError):
        store_run(store, root, commit)
    with pytest.raises(AlteredPlanError):
        store_run(store, root, commit.model_copy(update={"artifact_digest": "0" * 64}))


@pytest.mark.rules("G11", "G12")
async def test_g12_missing_bucket_is_store_error(real: RealWriter, store: ObjectStore) -> None:
    commit, missing_store = save_run(real), replace(store, bucket="no-such-bucket")
    with pytest.raises(UnavailableError) as caught:
        await apply(remote_writer(real, missing_store), commit)
    assert os.environ["AWS_SECRET_ACCESS_KEY"] not in str(caught.value)
    assert [event.kind for event in await real.events(RUN)] == ["plan.committed"]
    with pytest.raises(UnavailableError):
        missing_store.has_run(commit.artifact)
    with pytest.raises(UnavailableError):
        store_run(missing_store, real.root / "here", commit)
