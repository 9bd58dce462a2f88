"""Event streams deliver each event once and in order."""

from __future__ import annotations

import asyncio
import json
import socket
from typing import Any
from unittest.mock import AsyncMock

import httpx
import pytest

from ledger.app.tokens import Role, generate_token
from ledger.events.catalog import RunStopped
from ledger.settings.api import ApiLimits
from ledger.store.ledger import ApiLedger
from ledger.web import streaming
from tests.support.ledgers.recorded_runs import Recorder, make_plan
from tests.support.ledgers.store import until
from tests.support.web.api import BASE, Served, listening, served
from tests.support.web.stream_readers import LIMITS, StreamReader, follow_with_restarts
from tests.support.web.visitors import visitor

pytestmark = pytest.mark.integration


@pytest.mark.rules("G8")
async def test_g08_readers_receive_each_event_once_across_restarts(
    postgres18_ledger_dsns: dict[str, str], recording: Recorder
) -> None:
    followed = await follow_with_restarts(postgres18_ledger_dsns, recording, readers=8, operations=300, restarts=2)

    assert followed.head == 304
    for reader in followed.readers:
        assert reader.seen == list(range(1, followed.head + 1))
    assert max(reader.connections for reader in followed.readers) >= 3


async def _read_events(server: Served, address: str, count: int, **options: Any) -> list[dict[str, str]]:
    """Return the fields of the first ``count`` events of a stream."""
    async with httpx.AsyncClient(timeout=60.0) as client:
        headers = {"Authorization": f"Bearer {server.tokens[Role.AUDITOR]}"} | options.pop("headers", {})
        actual: list[dict[str, str]] = []
        block: dict[str, str] = {}
        async with client.stream("GET", address, headers=headers, **options) as response:
            assert response.headers["content-type"].startswith("text/event-stream")
            async for line in response.aiter_lines():
                if line:
                    name, _, value = line.partition(": ")
                    block[name] = value
                    continue
                if "id" in block:
                    actual.append(block)
                block = {}
                if len(actual) == count:
                    return actual
    raise AssertionError("the stream ended")


async def test_streamed_events_match_listed_events(api: Served, recording: Recorder) -> None:
    async with api.client() as client:
        listed = (await client.get(f"{BASE}/bindings/1/events?limit=500")).json()["items"]
    async with listening(api) as url:
        actual = await _read_events(api, f"{url}{BASE}/bindings/1/events/stream", len(listed))
    assert [int(block["id"]) for block in actual] == [event["position"] for event in listed]
    assert [block["event"] for block in actual] == [event["kind"] for event in listed]
    assert [json.loads(block["data"]) for block in actual] == listed


async def test_run_stream_continues_after_last_event_id(api: Served, recording: Recorder) -> None:
    expected = [event.position async for event in recording.ledger.iter_events(recording.binding_id, run_id="run-2")]
    last = {"Last-Event-ID": str(expected[1])}
    async with listening(api) as url:
        address = f"{url}{BASE}/bindings/1/runs/run-2/events/stream"
        assert [int(block["id"]) for block in await _read_events(api, address, len(expected))] == expected
        rest = await _read_events(api, address, len(expected) - 2, headers=last, params={"after": 0})
    assert [int(block["id"]) for block in rest] == expected[2:]


async def test_run_stream_skips_events_of_other_runs(api: Served, recording: Recorder) -> None:
    reader = StreamReader("", api.tokens[Role.AUDITOR])
    end: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    async with listening(api) as url:
        reader.url = f"{url}{BASE}/bindings/1/runs/run-2/events/stream"
        task = asyncio.create_task(reader.follow(end))
        await recording.whole_run(make_plan("run-4", creates=150, deletes=0))
        again = make_plan("run-2", creates=4, deletes=2)
        resumed = await recording.resumed(again, 1)
        end.set_result(resumed.last_position + 1)
        await recording.outcome(again, 1, "applied", attempt=2)
        await task
    expected = [event.position async for event in recording.ledger.iter_events(recording.binding_id, run_id="run-2")]
    assert reader.seen == expected


async def test_position_beyond_head_is_rejected(api: Served) -> None:
    async with api.client() as client:
        for options in ({"headers": {"Last-Event-ID": "99"}}, {"params": {"after": "99"}}):
            response = await client.get(f"{BASE}/bindings/1/events/stream", **options)  # type: ignore[arg-type]
            assert (response.status_code, response.json()["code"]) == (409, "PositionAheadError")
        bad = await client.get(f"{BASE}/bindings/1/events/stream", headers={b"Last-Event-ID": b"1\xb2"})
        assert bad.status_code == 422


async def test_stream_limit_is_enforced(postgres18_ledger_dsns: dict[str, str], recording: Recorder) -> None:
    limits = LIMITS.model_copy(update={"max_streams": 2, "max_streams_each": 1})
    async with served(postgres18_ledger_dsns, limits=limits) as server, listening(server) as url:
        async with httpx.AsyncClient(timeout=60.0) as client:

            def stream(role: Role) -> Any:
                headers = {"Authorization": f"Bearer {server.tokens[role]}"}
                return client.stream("GET", f"{url}{BASE}/bindings/1/events/stream", headers=headers)

            async with stream(Role.AUDITOR) as first:
                assert first.status_code == 200
                async with stream(Role.AUDITOR) as second:
                    assert second.status_code == 429
                    assert "retry-after" in second.headers
                async with stream(Role.OPERATOR) as other:
                    assert other.status_code == 200
        await until(lambda: _has_no_streams(server))


async def _read_until_closed(url: str, headers: dict[str, str], is_streaming: asyncio.Event) -> int:
    """Read a stream until the server closes it, and return the status of a reconnect."""
    keep_alives = 0
    async with httpx.AsyncClient(timeout=60.0) as client:
        async with client.stream("GET", url, headers=headers) as response:
            async for line in response.aiter_lines():
                keep_alives += line == ": keep-alive"
                if keep_alives == 3:
                    is_streaming.set()
        return (await client.get(url, headers=headers)).status_code


@pytest.mark.parametrize("way", ["revoked", "logged out", "revoked while logged in"])
async def test_stream_ends_with_token_or_session(
    postgres18_ledger_dsns: dict[str, str], recording: Recorder, monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    monkeypatch.setattr(streaming, "KEEP_ALIVE", 0.05)
    await recording.commit(make_plan("run-1", creates=1))
    created = generate_token()
    async with (
        await ApiLedger.open(postgres18_ledger_dsns["writer"], allow_unsafe_fsync=True) as ledger,
        served(postgres18_ledger_dsns, limits=LIMITS) as server,
        listening(server) as url,
        visitor(server, None) as user,
    ):
        await ledger.create_token(created.token_id, name="short", role="auditor", digest=created.digest, seconds=None)
        headers = {"Authorization": f"Bearer {created.text}"}
        if way != "revoked":
            await user.log_in(created.text)
            headers = {"Cookie": "; ".join(f"{name}={value}" for name, value in user.client.cookies.items())}
        is_streaming = asyncio.Event()
        task = asyncio.create_task(_read_until_closed(f"{url}{BASE}/bindings/1/events/stream", headers, is_streaming))
        await asyncio.wait_for(is_streaming.wait(), 60)
        if way == "logged out":
            await user.send("/logout", await user.form("/runs"))
        else:
            await ledger.revoke_token(created.token_id)
        assert await asyncio.wait_for(task, 60) == 401


async def test_busy_stream_still_checks_credentials(api: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(streaming, "KEEP_ALIVE", 0.0)
    monkeypatch.setattr(streaming, "PAGE", 1)
    service, calls = api.service, AsyncMock(side_effect=[True, True, False])
    stream = streaming.EventStream(
        service.reader, service.watch, service.metrics, binding_id=1, after=0, run=None, is_still_valid=calls
    )
    async with asyncio.timeout(60):
        sent = b"".join([chunk async for chunk in stream.iter_chunks()])
    assert [line for line in sent.splitlines() if line.startswith(b"id: ")] == [b"id: 1", b"id: 2"]


async def _has_no_streams(server: Served) -> bool:
    return server.service.slots.open == 0


async def test_slow_reader_is_disconnected(postgres18_ledger_dsns: dict[str, str], recording: Recorder) -> None:
    plan = make_plan("run-1", creates=1)
    await recording.commit(plan)
    body = RunStopped(actor="somebody", reason="x" * 60_000, last_ordinal=None)
    for number in range(200):
        await recording.event("run.stopped", body, "run-1", n=number)
    limits = ApiLimits(stream_send_seconds=0.3, stream_poll_seconds=0.02)
    async with served(postgres18_ledger_dsns, limits=limits) as server, listening(server) as url:
        address = httpx.URL(url)
        with socket.create_connection((address.host, address.port)) as connection:
            connection.sendall(
                f"GET {BASE}/bindings/1/events/stream HTTP/1.1\r\nHost: localhost\r\n"
                f"Authorization: Bearer {server.tokens[Role.AUDITOR]}\r\n\r\n".encode()
            )
            await until(lambda: _is_disconnected(server))


async def _is_disconnected(server: Served) -> bool:
    return server.service.metrics.slow_readers._value.get() == 1.0 and server.service.slots.open == 0
