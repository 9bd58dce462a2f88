"""Cancellation, limits and cleanup of audit jobs."""

from __future__ import annotations

import asyncio
import io
import json
import socket
import subprocess
import tarfile
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import httpx
import pytest

from ledger.app.audit.binding import BindingAudit
from ledger.app.queries.connections import AUDIT_APPLICATION_NAME
from ledger.app.tokens import Role
from ledger.audit.export import archive
from ledger.audit.export.writer import export_binding
from ledger.audit.model.errors import StoredPlanMissingError
from ledger.events.catalog import RunStopped
from ledger.settings.api import ApiLimits
from ledger.store.ledger import Ledger
from ledger.web.api import audit_streams
from ledger.web.auth import Authenticator
from ledger.web.errors import AuditCancelledError
from ledger.web.jobs import Job
from tests.support.ledgers.recorded_runs import Recorder, make_plan
from tests.support.ledgers.store import connection_to, until
from tests.support.web.api import BASE, Served, listening, served

pytestmark = [pytest.mark.integration, pytest.mark.slow]

BINDING_URL = f"{BASE}/bindings/1"
LIMITS = ApiLimits(requests_per_second=1e6, burst=10**6)


@pytest.fixture(autouse=True)
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Redirect temporary files to an empty folder."""
    folder = tmp_path / "temporary"
    folder.mkdir()
    monkeypatch.setenv("TMPDIR", str(folder))
    return folder


@asynccontextmanager
async def _lock_events(dsns: dict[str, str]) -> AsyncIterator[None]:
    """Block all reads of the event table."""
    async with connection_to(dsns["admin"]) as admin, admin.transaction():
        await admin.execute("lock table ledger.event in access exclusive mode")
        yield


class _Probe:
    """Observes the slots, connections and files of audit jobs."""

    def __init__(self, api: Served, admin: Any, temporary: Path) -> None:
        self._api = api
        self._admin = admin
        self._temporary = temporary

    async def connections(self) -> int:
        """Count the database connections of jobs."""
        result: int = await self._admin.fetchval(
            "select count(*) from pg_stat_activity where application_name = $1 and datname = current_database()",
            AUDIT_APPLICATION_NAME,
        )
        return result

    async def is_running(self, audits: int) -> bool:
        """Return whether this many jobs are running and connected."""
        return self._api.service.audits.slots.open == audits and await self.connections() >= audits

    async def is_idle(self) -> bool:
        """Return whether all slots, connections and files are released."""
        files = list(self._temporary.iterdir())
        return (self._api.service.audits.slots.open, await self.connections(), files) == (0, 0, [])


@asynccontextmanager
async def _serve(
    dsns: dict[str, str], temporary: Path, limits: ApiLimits = LIMITS
) -> AsyncIterator[tuple[Served, str, _Probe]]:
    """Serve the API on a port, with a probe for its jobs."""
    async with (
        served(dsns, limits=limits) as api,
        listening(api) as url,
        connection_to(dsns["admin"]) as admin,
    ):
        yield api, url, _Probe(api, admin, temporary)


def _client(api: Served, role: Role = Role.AUDITOR) -> httpx.AsyncClient:
    return httpx.AsyncClient(timeout=60.0, headers={"Authorization": f"Bearer {api.tokens[role]}"})


@pytest.mark.parametrize(("method", "path"), [("POST", "verify"), ("GET", "export"), ("GET", "state")])
async def test_disconnect_cancels_job_and_frees_resources(
    audit_dsns: dict[str, str], temporary: Path, method: str, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        BindingAudit, "get_hash", AsyncMock(return_value=b"")
    )  # the ETag query would block before the job starts
    async with _serve(audit_dsns, temporary) as (api, url, probe):
        async with _lock_events(audit_dsns):
            async with _client(api) as client:
                request = asyncio.create_task(client.request(method, f"{url}{BINDING_URL}/{path}"))
                await until(lambda: probe.is_running(1))
                request.cancel()
                await asyncio.gather(request, return_exceptions=True)
            await until(probe.is_idle)  # the table is still locked
        ended = api.service.metrics.ended_audits.labels("AuditCancelledError")
        assert ended._value.get() == 1.0


async def test_stalled_client_is_dropped(
    postgres18_ledger_dsns: dict[str, str], recording: Recorder, temporary: Path
) -> None:
    await recording.commit(make_plan("run-1", creates=1))
    body = RunStopped(actor="somebody", reason="x" * 60_000, last_ordinal=None)
    for number in range(200):
        await recording.event("run.stopped", body, "run-1", n=number)
    limits = LIMITS.model_copy(update={"stream_send_seconds": 0.3})
    async with _serve(postgres18_ledger_dsns, temporary, limits) as (api, url, probe):
        address = httpx.URL(url)
        with socket.create_connection((address.host, address.port)) as connection:
            connection.sendall(
                f"GET {BINDING_URL}/export HTTP/1.1\r\nHost: localhost\r\n"
                f"Authorization: Bearer {api.tokens[Role.AUDITOR]}\r\n\r\n".encode()
            )
            await until(lambda: probe.is_running(1))
            await until(probe.is_idle)
        assert api.service.metrics.slow_readers._value.get() == 1.0


@pytest.mark.parametrize(("method", "path"), [("POST", "verify"), ("GET", "export")])
async def test_job_times_out(audit_dsns: dict[str, str], temporary: Path, method: str, path: str) -> None:
    limits = LIMITS.model_copy(update={"audit_seconds": 0.3})
    async with (
        _serve(audit_dsns, temporary, limits) as (api, url, probe),
        _client(api) as client,
        _lock_events(audit_dsns),
    ):
        response = await client.request(method, f"{url}{BINDING_URL}/{path}")
        assert (response.status_code, response.json()["code"]) == (503, "AuditTimeoutError")
        assert "audit_seconds" in response.json()["next_action"]
        await until(probe.is_idle)


async def test_jobs_beyond_limit_are_rejected(audit_dsns: dict[str, str], temporary: Path) -> None:
    limits = LIMITS.model_copy(update={"max_audits": 2, "max_audits_each": 1})
    async with _serve(audit_dsns, temporary, limits) as (api, url, probe):
        async with _client(api) as auditor, _client(api, Role.OPERATOR) as operator:
            async with _lock_events(audit_dsns):
                first = asyncio.create_task(auditor.post(f"{url}{BINDING_URL}/verify"))
                await until(lambda: probe.is_running(1))
                refused = await auditor.get(f"{url}{BINDING_URL}/export")
                second = asyncio.create_task(operator.get(f"{url}{BINDING_URL}/export"))
                await until(lambda: probe.is_running(2))
                also_refused = await operator.post(f"{url}{BINDING_URL}/verify")
            for response in (refused, also_refused):
                assert (response.status_code, response.json()["code"]) == (429, "TooManyRequestsError")
                assert int(response.headers["retry-after"]) > 0
            assert [(await task).status_code for task in (first, second)] == [200, 200]
            again = await auditor.post(f"{url}{BINDING_URL}/verify")  # the slot is freed before the response ends
            assert again.status_code == 200
        await until(probe.is_idle)


async def test_shutdown_cancels_jobs(audit_dsns: dict[str, str], temporary: Path) -> None:
    async with (
        _serve(audit_dsns, temporary) as (api, url, probe),
        _client(api) as client,
        _lock_events(audit_dsns),
    ):
        request = asyncio.create_task(client.post(f"{url}{BINDING_URL}/verify"))
        await until(lambda: probe.is_running(1))
        await api.service.audits.close()
        response = await request
        assert (response.status_code, response.json()["code"]) == (503, "AuditCancelledError")
        await until(probe.is_idle)  # PostgreSQL briefly lists closed connections
        late = await client.post(f"{url}{BINDING_URL}/verify")
        assert (late.status_code, late.json()["code"]) == (503, "AuditCancelledError")


def _build_error() -> StoredPlanMissingError:
    return StoredPlanMissingError(
        "Simulated failure.", checked="the plan", expected="one", found="none", next_action="verify"
    )


async def _read_all(client: httpx.AsyncClient, url: str) -> tuple[int, bytes, bool]:
    """Return the status, the body, and whether the response was complete."""
    data = bytearray()
    async with client.stream("GET", url) as response:
        try:
            async for chunk in response.aiter_bytes():
                data += chunk
        except httpx.RemoteProtocolError:
            return response.status_code, bytes(data), False
    return response.status_code, bytes(data), True


@pytest.mark.parametrize("records", [0, 3])
async def test_failed_stream_ends_with_problem(
    audit_dsns: dict[str, str], temporary: Path, monkeypatch: pytest.MonkeyPatch, records: int
) -> None:
    async def broken(*_: object, **__: object) -> AsyncIterator[Mock]:
        for number in range(records):
            yield Mock(to_dict=Mock(return_value={"number": number}))
        raise _build_error()

    monkeypatch.setattr(audit_streams, "CHUNK_SIZE", 1)
    monkeypatch.setattr(BindingAudit, "iter_states", broken)
    async with _serve(audit_dsns, temporary) as (api, url, probe), _client(api) as client:
        status, data, complete = await _read_all(client, f"{url}{BINDING_URL}/state")
        lines = [json.loads(line) for line in data.splitlines()]
        if not records:  # no chunk was sent, so the status reports the error
            assert (status, complete, lines[0]["code"]) == (500, True, "StoredPlanMissingError")
        else:
            assert (status, complete) == (200, False)
            assert lines[1:-1] == [{"number": number} for number in range(records)]
            assert (lines[-1]["stream"], lines[-1]["complete"]) == ("state", False)
            assert lines[-1]["problem"]["code"] == "StoredPlanMissingError"
        await until(probe.is_idle)


async def test_failed_archive_has_no_manifest(
    audit_dsns: dict[str, str], temporary: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def broken(root: Path, name: str, write: Callable[[bytes], object]) -> None:
        def fail_at_plans(data: bytes) -> None:
            if b"/plans/" in data:
                raise _build_error()
            write(data)

        archive.write_archive(root, name, fail_at_plans)

    monkeypatch.setattr(archive, "CHUNK_SIZE", 512)
    monkeypatch.setattr(audit_streams, "write_archive", broken)
    async with _serve(audit_dsns, temporary) as (api, url, probe), _client(api) as client:
        status, data, complete = await _read_all(client, f"{url}{BINDING_URL}/export")
        await until(probe.is_idle)
    assert (status, complete) == (200, False)
    names = []
    with suppress(tarfile.ReadError), tarfile.open(fileobj=io.BytesIO(data), mode="r|") as result:
        for member in result:
            names.append(member.name)  # keep the names read before the error
    assert [name.split("/")[1] for name in names][:1] == ["events.ndjson"]
    assert not [name for name in names if name.endswith("manifest.json")]


async def test_oversized_export_is_rejected(audit_dsns: dict[str, str], temporary: Path) -> None:
    limits = LIMITS.model_copy(update={"max_export_bytes": 1000})
    async with _serve(audit_dsns, temporary, limits) as (api, url, probe), _client(api) as client:
        response = await client.get(f"{url}{BINDING_URL}/export")
        assert (response.status_code, response.json()["code"]) == (500, "ExportTooLargeError")
        await until(probe.is_idle)


async def test_revoked_token_ends_stream(
    audit_dsns: dict[str, str], temporary: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(audit_streams, "CHUNK_SIZE", 1)
    monkeypatch.setattr(audit_streams, "KEEP_ALIVE", 0.0)
    monkeypatch.setattr(Authenticator, "is_still_valid", AsyncMock(side_effect=[True, False]))
    async with _serve(audit_dsns, temporary) as (api, url, probe), _client(api) as client:
        status, data, complete = await _read_all(client, f"{url}{BINDING_URL}/state")
        await until(probe.is_idle)
    assert (status, complete, len(data.splitlines())) == (200, False, 3)
    assert b'"complete"' not in data


async def test_keep_alive_comments_leave_archive_valid(audit_dsns: dict[str, str], tmp_path: Path) -> None:
    output = bytearray()
    times = iter(range(0, 10_000, 20))  # each call advances the clock by 20 s
    monitor = audit_streams._ExportMonitor(
        Mock(write=output.extend), tmp_path / "export", 10**9, clock=lambda: float(next(times))
    )
    async with await Ledger.open(audit_dsns["reader"], allow_unsafe_fsync=True) as ledger:
        [row] = await ledger.list_bindings()
        await export_binding(ledger, row, tmp_path / "export", progress=monitor.on_progress)
    assert output
    archive.write_archive(tmp_path / "export", "folder", output.extend)
    with tarfile.open(fileobj=io.BytesIO(output)) as result:
        names = result.getnames()
    assert names[-1] == "folder/manifest.json"
    (tmp_path / "all.tar").write_bytes(output)
    listed = subprocess.run(["tar", "-tf", "all.tar"], cwd=tmp_path, capture_output=True, text=True, check=True)
    assert listed.stdout.split() == names


async def test_job_cancelled_before_start_does_not_run() -> None:
    work = AsyncMock()
    job = Job[None](AsyncMock(), work)
    job.cancel()
    with pytest.raises(AuditCancelledError):
        await asyncio.to_thread(job.run)
    assert not work.called
