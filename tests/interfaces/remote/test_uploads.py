"""Uploads are untrusted, prove who has committed, and are removed when no writer needs them."""

import asyncio
import hashlib
import io
import itertools
import json
import shutil
import sys
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

import httpx
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from pydantic import SecretStr

from consumers.intake import Intake
from ledger import Policy, Target
from ledger.app.producer_backend.local import LocalBackend
from ledger.app.runs.submit import prepare_commit
from ledger.app.runs.uploads import remove_expired_uploads
from ledger.app.settings import ApiSettings
from ledger.app.sync.retention import KEPT_RUNS
from ledger.app.tokens import Role, create_token
from ledger.core.errors import RefusalError
from ledger.core.principal import Principal
from ledger.events.commit import PlanCommit, commit_id
from ledger.kafka.messages import encode_commit
from ledger.lifecycle.sync_status import SyncTarget
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.files import MANIFEST_FILE, OPERATIONS_FILE
from ledger.plan.manifest import plan_checksum
from ledger.store.inbox import MessageLocation
from producers.commit import read_run_files
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.installation import Installation
from tests.support.ledgers.store import connection_to
from tests.support.web.api import BASE, Served, served

pytestmark = pytest.mark.slow

LIMIT = 1024**2


@dataclass
class Uploader:
    """Sends plans to the API of an installation that does not have their files."""

    site: Installation
    server: Served
    dsn: str

    async def plan(self) -> tuple[PlanCommit, dict[str, bytes]]:
        plan = await self.site.app.plan("config.yml")
        commit, _ = prepare_commit(
            self.site.context, plan.run, expected_checksum=None, reason="", policy=Policy(), target=Target()
        )
        files = read_run_files(self.site.context.settings.cache_dir, commit)
        shutil.rmtree(plan.run_dir)
        return commit, files

    async def send(self, commit: PlanCommit, files: dict[str, bytes], **options: Any) -> httpx.Response:
        async with self.server.client() as client:
            return await client.post(f"{BASE}/uploads", files={"commit": commit.canonical_bytes(), **files}, **options)

    async def list_kept(self, *, days_later: int = 0) -> list[str]:
        """Return the runs that have an upload after a worker has removed the expired ones."""
        async with connection_to(self.dsn) as connection:
            await connection.execute(
                f"update ledger.upload set uploaded_at = uploaded_at - interval '{days_later} days'"
            )
            await remove_expired_uploads(self.site.context)
            return [row["run_id"] for row in await connection.fetch("select run_id from ledger.upload order by id")]


@pytest.fixture
async def uploader(site: Installation, private_dsns: dict[str, str]) -> AsyncIterator[Uploader]:
    settings = site.context.settings.model_copy(update={"api": ApiSettings(max_upload_bytes=LIMIT)})
    async with served(private_dsns, commands=site.context, settings=settings) as server:
        yield Uploader(site, server, private_dsns["admin"])


WILL_PUBLISH = {"will_publish": True}


def forge(commit: PlanCommit, files: dict[str, bytes], **changes: Any) -> tuple[PlanCommit, dict[str, bytes]]:
    """Return an upload with a changed manifest, and with checksums that match it."""
    manifest = json.loads(files[MANIFEST_FILE]) | changes
    checksum = plan_checksum(manifest, files[OPERATIONS_FILE])
    manifest_bytes = canonical_json_bytes(manifest | {"plan_checksum": checksum})
    source = manifest["source"] or commit.source
    fields = {
        "source": source,
        "artifact": f"{source}/{commit.run_id}",
        "plan_checksum": checksum,
        "commit_id": commit_id(commit.run_id, checksum),
        "artifact_digest": hashlib.sha256(manifest_bytes + files[OPERATIONS_FILE]).hexdigest(),
    }
    return commit.model_copy(update=fields), files | {MANIFEST_FILE: manifest_bytes}


async def test_invalid_uploads_store_nothing(uploader: Uploader) -> None:
    commit, files = await uploader.plan()
    for changed_files, status in [
        ({"../escape": b""}, 422),
        ({"A/../../escape": b""}, 422),
        ({"plan/operations.jsonl": b"{}\n"}, 409),
        ({"plan/manifest.json": b"[" * 100_000}, 409),
        ({"A/BuiltinTag.parquet": b"x"}, 409),
        ({"A/large": bytes(LIMIT)}, 413),
    ]:
        assert (await uploader.send(commit, files | changed_files)).status_code == status, list(changed_files)
    changed_commits: list[tuple[dict[str, Any], int]] = [
        ({"artifact": f"other/{commit.run_id}"}, 422),
        ({"artifact": f"other/{commit.run_id}", "source": "other"}, 422),
        ({"artifact_digest": "0" * 64}, 409),
        ({"commit_id": "chosen"}, 409),
        ({"binding": commit.binding.model_copy(update={"url": "http://elsewhere"})}, 409),
    ]
    for changes, status in changed_commits:
        assert (await uploader.send(commit.model_copy(update=changes), files)).status_code == status, changes
    assert await uploader.list_kept() == []
    assert (await uploader.send(commit, files | {"A/unlisted": bytes(LIMIT * 3 // 4)})).status_code == 200


def build_understated_snapshot() -> bytes:
    """Return a snapshot whose 600 rows share a text of 1 MiB, and whose footer says that they take one byte."""
    texts = pa.DictionaryArray.from_arrays([0] * 600, ["x" * 2**20])
    file = io.BytesIO()
    pq.write_table(pa.table({"text": texts}), file, store_schema=False, dictionary_pagesize_limit=2**22)
    doubled = 2 * pq.read_metadata(file).row_group(0).total_byte_size  # Thrift stores this in groups of seven bits.
    true_size = bytes([*(doubled >> shift & 0x7F | 0x80 for shift in (0, 7, 14)), doubled >> 21])
    return file.getvalue().replace(true_size, b"\x82\x80\x80\x00")


@pytest.mark.skipif(sys.platform != "linux", reason="Only Linux enforces the limit.")
async def test_snapshot_with_false_metadata_is_not_expanded_in_the_server(
    uploader: Uploader, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ledger.plan.trial_read.MAX_MEMORY_BYTES", 400 * 1024**2)
    commit, files = await uploader.plan()
    response = await uploader.send(commit, files | {"A/BuiltinTag.parquet": build_understated_snapshot()})
    assert response.status_code == 409
    assert "400 MiB of memory" in response.text
    assert (await uploader.send(commit, files)).status_code == 200


async def test_token_cannot_repeat_the_commit_of_another_source(uploader: Uploader) -> None:
    commit, files = forge(*await uploader.plan(), source=None)  # The plans of other tools name no source.
    assert (await uploader.send(commit, files)).is_success
    await uploader.site.app.wait(commit.run_id)
    rival = await create_token(uploader.site.context, "rival", Role.OPERATOR, sources=["other"])
    # A repeat with this policy resumes a run that was refused for its deletes.
    changes = {"source": "other", "artifact": f"other/{commit.run_id}", "policy": Policy(allow_deletes=True)}
    headers = {"Authorization": f"Bearer {rival.text}"}
    assert (await uploader.send(commit.model_copy(update=changes), files, headers=headers)).status_code == 403


async def test_publisher_does_not_follow_another_plan_that_took_its_run_id(uploader: Uploader) -> None:
    installation = uploader.site.context
    commit, files = await uploader.plan()
    await uploader.send(commit, files, params=WILL_PUBLISH)
    rival_commit, rival_files = forge(commit, files, source="other")
    assert (await uploader.send(rival_commit, rival_files)).is_success

    async def is_consumed(sent: PlanCommit) -> bool:
        return await LocalBackend(installation).is_consumed(sent.binding, sent.run_id, "t/0/0", sent.canonical_bytes())

    assert await is_consumed(rival_commit)
    assert not await is_consumed(commit)
    intake = Intake(installation.settings.kafka, await installation.get_ledger(), installation.settings.declares)
    await intake.handle(encode_commit(commit), MessageLocation("t", 0, 0))
    with pytest.raises(RefusalError, match="reads from Kafka refused"):
        await is_consumed(commit)


async def test_body_is_not_read_without_the_role(uploader: Uploader) -> None:
    read = []

    async def stream() -> AsyncIterator[bytes]:
        read.append(True)
        yield b"{}"

    for role, path, status in [
        (None, "uploads", 401),
        (Role.AUDITOR, "uploads", 403),
        (None, "producer/state", 401),
        (Role.READER, "producer/state", 403),
        (Role.READER, "producer/dry-run", 403),
    ]:
        async with uploader.server.client(role) as client:
            response = await client.post(
                f"{BASE}/{path}", content=stream(), headers={"Content-Type": "application/json"}
            )
        assert (response.status_code, read) == (status, [])


async def test_only_an_operator_of_the_source_changes_anything(uploader: Uploader) -> None:
    commit, files = await uploader.plan()
    assert (await uploader.send(commit, files)).is_success
    rival = await create_token(uploader.site.context, "rival", Role.OPERATOR, sources=["other"])
    body = commit.model_dump(mode="json") | {"key": "1", "reason": "x", "checksum": commit.plan_checksum, "record": {}}
    body["fingerprints"] = {}
    for token in (rival.text, uploader.server.tokens[Role.AUDITOR]):
        headers = {"Authorization": f"Bearer {token}"}
        assert (await uploader.send(commit, files, headers=headers)).status_code == 403
        async with uploader.server.client() as client:
            for path in ("resume", "release", "pass", "missed-nodes"):
                assert (await client.post(f"{BASE}/producer/{path}", json=body, headers=headers)).status_code == 403


@pytest.mark.long
async def test_producer_can_report_a_whole_inventory_as_missed(uploader: Uploader) -> None:
    commit, _ = await uploader.plan()
    fingerprints = {f"{number:036}": f"{number:016}" for number in range(100_000)}
    body = commit.model_dump(mode="json") | {"fingerprints": fingerprints}
    async with uploader.server.client() as client:
        assert (await client.post(f"{BASE}/producer/missed-nodes", json=body)).is_success
    ledger = await uploader.site.context.get_ledger()
    target = SyncTarget(commit.source, commit.binding.url, commit.binding.branch)
    assert await ledger.syncs.read_missed_nodes(target) == fingerprints


@pytest.mark.parametrize("token_end", ["revoked_at", "expires_at"])
async def test_only_an_equal_message_commits_an_upload(uploader: Uploader, token_end: str) -> None:
    settings, ledger = uploader.site.context.settings, await uploader.site.context.get_ledger()
    commits = []
    for _ in range(2):
        commit, files = await uploader.plan()
        commits.append(commit.attribute_to(Principal(name="boss", proof="sign_in")))
        assert (await uploader.send(commits[-1], files, params=WILL_PUBLISH)).json()["result"]["receipt"] is None
    not_uploaded, _ = await uploader.plan()
    offsets = itertools.count()

    async def publish(commit: PlanCommit, **changes: Any) -> str:
        message, location = encode_commit(commit.model_copy(update=changes)), MessageLocation("t", 0, next(offsets))
        await Intake(settings.kafka, ledger, settings.declares).handle(message, location)
        refusal = await ledger.inbox.get_message_refusal(location, message.value)
        return refusal or str((await uploader.site.app.get_run(commit.run_id)).committer)

    assert "valid token" in await publish(commits[0], policy=Policy(allow_deletes=True))
    assert "valid token" in await publish(commits[0], artifact_digest="0" * 64)
    assert await publish(commits[0]) == "the operator (token)"
    assert await publish(not_uploaded, actor="ada") == "ada (unverified user)"
    async with connection_to(uploader.dsn) as connection:
        await connection.execute("alter table ledger.api_token disable trigger user")  # It protects the expiry.
        await connection.execute(f"update ledger.api_token set {token_end} = clock_timestamp()")
    assert "valid token" in await publish(commits[1])


@pytest.mark.long
async def test_upload_stays_for_as_long_as_its_run_may_be_applied(
    uploader: Uploader, monkeypatch: pytest.MonkeyPatch
) -> None:
    plans = [await uploader.plan() for _ in range(4)]
    applied, stale, unpublished, queued = (commit.run_id for commit, _ in plans)
    await uploader.send(*plans[0])
    await uploader.send(*plans[1])
    await uploader.send(*plans[2], params=WILL_PUBLISH)
    monkeypatch.setattr("ledger.app.runs.uploads.MAX_UNCOMMITTED_UPLOADS", 1)
    assert (await uploader.send(*plans[3])).status_code == 409
    assert await uploader.list_kept() == [applied, stale, unpublished]

    assert (await uploader.site.app.wait(stale)).state == "refused"
    assert await uploader.list_kept(days_later=29) == [stale, unpublished]
    assert await uploader.list_kept(days_later=2) == [stale]
    await uploader.send(*plans[3])
    assert await uploader.list_kept(days_later=31) == [queued]


@pytest.mark.long
async def test_scheduled_plan_is_applied_without_its_directory(uploader: Uploader) -> None:
    installation = uploader.site
    await installation.sync()
    installation.write("ab")
    waiting = str((await installation.sync()).waiting_run)
    shutil.rmtree(installation.cli.folder / "runs")
    assert await uploader.list_kept(days_later=31) == [waiting]
    await installation.app.approve(waiting, reason="CHG-1", token=SecretStr(uploader.server.tokens[Role.APPROVER]))
    assert (await installation.app.wait(waiting)).deleted == 1


async def test_stalled_uploads_are_read_two_at_a_time_and_lose_their_slots(
    uploader: Uploader, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ledger.web.producers.MAX_UPLOAD_SECONDS", 0.2)
    changes = []

    async def stall() -> AsyncIterator[bytes]:
        changes.append(1)
        try:
            yield await asyncio.Future[bytes]()
        finally:
            changes.append(-1)

    headers = {"Content-Type": "multipart/form-data; boundary=x"}
    async with uploader.server.client() as client:
        paths = ["uploads", "producer/dry-run"] * 2
        requests = [client.post(f"{BASE}/{path}", content=stall(), headers=headers) for path in paths]
        assert [response.status_code for response in await asyncio.gather(*requests)] == [400] * 4
    assert max(itertools.accumulate(changes)) <= 2


@pytest.mark.parametrize("text", ["a\x00", "\ud800"], ids=["NUL", "surrogate"])
async def test_text_that_cannot_be_stored_is_invalid(uploader: Uploader, text: str) -> None:
    commit, files = await uploader.plan()
    body = commit.model_dump(mode="json")
    async with uploader.server.client() as client:
        for field in ("traceparent", "committed_at"):
            form = files | {"commit": json.dumps(body | {field: text}).encode()}
            assert (await client.post(f"{BASE}/uploads", files=form)).status_code == 422
        body["fingerprints"] = {text: text}
        content = json.dumps(body | {"record": {"error": text}, "node_ids": [text], "run_ids": [text]})
        headers = {"Content-Type": "application/json"}
        for path in ("pass", "missed-nodes", "ownership", "final-runs"):
            assert (await client.post(f"{BASE}/producer/{path}", content=content, headers=headers)).status_code == 422


@pytest.mark.slow
async def test_command_without_a_worker_removes_its_upload(uploader: Uploader) -> None:
    run_id = str((await uploader.site.queue()).last_run)
    commit = (await uploader.site.app.get_run(run_id)).commit
    assert commit is not None
    ledger = await uploader.site.context.get_ledger()
    assert await ledger.uploads.has_files(commit)
    await uploader.site.app.wait(run_id)
    assert not await ledger.uploads.has_files(commit)


@pytest.mark.long
@pytest.mark.slow
async def test_failing_schedule_keeps_only_its_latest_uploads(uploader: Uploader) -> None:
    uploader.site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, write=False, count=None))
    for _ in range(KEPT_RUNS + 1):
        await uploader.site.sync(continue_on_error=False)
    newest_first = [run.run_id for run in await uploader.site.app.list_runs()]
    assert sorted(await uploader.list_kept()) == sorted(newest_first[:-1])
