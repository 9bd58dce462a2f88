# mypy: ignore-errors
"""The transport over real sockets: send tracking, the dispatch guard and connection handling."""

from __future__ import annotations

import asyncio
import socket
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import httpx
import pytest
from infrahub_sdk.types import HTTPMethod

from ledger.infrahub.responses import Event, Exchange, FailedExchange, classify_http_error
from ledger.infrahub.transport import KEEPALIVE_SECONDS, Transport
from tests.support.fakes.scripted_infrahub import (
    Guard,
    LeaseTooShortError,
    ScriptedInfrahub,
    graphql,
    lab_settings,
    text,
)
from tests.support.servers.raw_http import (
    Behaviour,
    disconnect,
    hang,
    raw_server,
    respond,
    respond_partially,
    respond_slowly,
)
from tests.support.waiting import skip_time

CLEAN = b'{"data": {"LabSite": {"count": 0}}}'


@asynccontextmanager
async def open_transport(url: str, guard: Guard | None = None, deadline: float = 5) -> AsyncIterator[Transport]:
    settings = lab_settings(url=url)
    transport = Transport(settings, guard=guard or Guard(), deadline=deadline)
    try:
        yield transport
    finally:
        await transport.aclose()


async def post(transport: Transport, url: str) -> httpx.Response:
    return await transport(f"{url}/graphql/main", HTTPMethod.POST, {"x-test": "1"}, 10, {"query": "query Q { x }"})


async def post_expecting_failure(transport: Transport, url: str) -> Exchange:
    with pytest.raises(FailedExchange) as caught:
        await post(transport, url)
    return caught.value.exchange


def closed_port() -> int:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        port: int = listener.getsockname()[1]
        return port


@pytest.mark.rules("G5")
async def test_g05_refused_connection_is_unsent() -> None:
    url = f"http://127.0.0.1:{closed_port()}"
    async with open_transport(url) as transport:
        exchange = await post_expecting_failure(transport, url)
    assert (exchange.event, exchange.sent, exchange.status) == (Event.REFUSED, False, None)


@pytest.mark.rules("G5")
async def test_g05_unknown_host_is_unsent() -> None:
    url = "http://no-such-host.invalid"
    async with open_transport(url) as transport:
        exchange = await post_expecting_failure(transport, url)
    assert (exchange.event, exchange.sent) == (Event.REFUSED, False)


@pytest.mark.rules("G5", "P128")
@pytest.mark.parametrize("behaviour", [disconnect(), respond_partially()], ids=["closed", "half an answer"])
async def test_g05_connection_lost_after_sending_counts_as_sent(behaviour: Behaviour) -> None:
    async with raw_server() as server, open_transport(server.url) as transport:
        server.behaviours.append(behaviour)
        exchange = await post_expecting_failure(transport, server.url)
        assert len(server.requests) == 1, "nothing is sent twice"
    assert (exchange.event, exchange.sent) == (Event.CONNECTION_LOST, True)


@pytest.mark.rules("G5", "P128")
@pytest.mark.parametrize("behaviour", [hang, respond_slowly])
async def test_g05_response_timeout_counts_as_sent(
    behaviour: Callable[[asyncio.Event], Behaviour],
) -> None:
    async with raw_server() as server, open_transport(server.url, deadline=60) as transport:
        server.behaviours.append(behaviour(server.ended))
        exchange, _ = await asyncio.gather(
            post_expecting_failure(transport, server.url), skip_time(60, when=lambda: bool(server.requests))
        )
    assert (exchange.event, exchange.sent) == (Event.TIMED_OUT, True)


@pytest.mark.rules("G5")
async def test_g05_timeout_before_sending_is_unsent() -> None:
    class StuckConnect(httpx.AsyncBaseTransport):
        async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
            await request.extensions["trace"]("connection.connect_tcp.started", {})
            raise TimeoutError

    transport = Transport(lab_settings(), guard=Guard(), deadline=60, factory=StuckConnect)
    exchange = await post_expecting_failure(transport, "http://infrahub.test")
    await transport.aclose()
    assert (exchange.event, exchange.sent) == (Event.DEADLINE_UNSENT, False)


@pytest.mark.rules("G5")
async def test_g05_timeout_without_trace_counts_as_sent() -> None:
    server = ScriptedInfrahub()
    server.enqueue(TimeoutError())
    transport = Transport(lab_settings(), guard=Guard(), deadline=60, factory=server.new_transport)
    exchange = await post_expecting_failure(transport, "http://infrahub.test")
    await transport.aclose()
    assert (exchange.event, exchange.sent) == (Event.TIMED_OUT, True)


@pytest.mark.rules("G5", "P144")
@pytest.mark.parametrize(
    ("error", "event"),
    [
        (httpx.ConnectError, Event.REFUSED),
        (httpx.ConnectTimeout, Event.CONNECT_TIMEOUT),
        (httpx.PoolTimeout, Event.NO_FREE_CONNECTION),
        (httpx.ReadTimeout, Event.TIMED_OUT),
        (httpx.WriteTimeout, Event.TIMED_OUT),
        (httpx.ReadError, Event.CONNECTION_LOST),
        (httpx.WriteError, Event.CONNECTION_LOST),
        (httpx.CloseError, Event.CONNECTION_LOST),
        (httpx.RemoteProtocolError, Event.CONNECTION_LOST),
        (httpx.DecodingError, Event.UNDECODABLE),
        (httpx.LocalProtocolError, Event.OTHER_FAULT),
        (httpx.UnsupportedProtocol, Event.OTHER_FAULT),
        (httpx.ProxyError, Event.OTHER_FAULT),
        (httpx.TooManyRedirects, Event.OTHER_FAULT),
    ],
    ids=lambda value: getattr(value, "__name__", str(value)),
)
def test_g05_every_httpx_error_has_an_event(error: type[httpx.RequestError], event: Event) -> None:
    assert classify_http_error(error("words")) is event


def test_httpx_error_cases_are_complete() -> None:
    def leaves(kind: type[Exception]) -> set[str]:
        below = kind.__subclasses__()
        return {name for child in below for name in leaves(child)} or {kind.__name__}

    mark = next(
        mark
        for mark in test_g05_every_httpx_error_has_an_event.pytestmark  # type: ignore[attr-defined]  # set by pytest
        if mark.name == "parametrize"
    )
    assert leaves(httpx.RequestError) == {error.__name__ for error, _ in mark.args[1]}


@pytest.mark.rules("G2")
async def test_g02_guard_error_prevents_sending() -> None:
    guard = Guard(refuse_from=2)
    async with raw_server() as server, open_transport(server.url, guard) as transport:
        server.behaviours.append(respond(CLEAN))
        await post(transport, server.url)
        with pytest.raises(LeaseTooShortError):
            await post(transport, server.url)
        assert len(server.requests) == 1
    assert guard.calls == 2


async def test_connections_are_reused() -> None:
    async with raw_server() as server, open_transport(server.url) as transport:
        server.behaviours.extend([respond(CLEAN)] * 3)
        for _ in range(3):
            await post(transport, server.url)
        assert (server.connections, len(server.requests)) == (1, 3)


@pytest.mark.rules("G5")
@pytest.mark.parametrize("status", ["500 Internal Server Error", "503 Unavailable"])
async def test_g05_connections_are_dropped_after_a_server_fault(status: str) -> None:
    async with raw_server() as server, open_transport(server.url) as transport:
        server.behaviours.extend([respond(b"Internal Server Error", status), respond(CLEAN)])
        exchange = await post_expecting_failure(transport, server.url)
        assert (exchange.status, exchange.body) == (int(status[:3]), b"Internal Server Error")
        await post(transport, server.url)
        assert server.connections == 2


async def test_redirect_is_not_followed() -> None:
    async with raw_server() as server, open_transport(server.url) as transport:
        server.behaviours.append(respond(b"", "302 Found", f"location: {server.url}/elsewhere\r\n"))
        exchange = await post_expecting_failure(transport, server.url)
        assert (exchange.status, len(server.requests)) == (302, 1)


async def test_proxy_variables_are_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("HTTP_PROXY", "http_proxy", "ALL_PROXY", "HTTPS_PROXY"):
        monkeypatch.setenv(name, f"http://127.0.0.1:{closed_port()}")
    async with raw_server() as server, open_transport(server.url) as transport:
        server.behaviours.append(respond(CLEAN))
        assert (await post(transport, server.url)).status_code == 200


def test_idle_connections_are_dropped_before_the_server_does() -> None:
    assert KEEPALIVE_SECONDS < 2


@pytest.mark.parametrize(
    "response",
    [
        graphql({"data": {}, "errors": []}),
        graphql({"data": None}),
        graphql({}),
        graphql([1]),
        text("<html>"),
        graphql({"data": {"x": 1}}, 201),
        graphql({"data": {"x": 1}}, 500),
        graphql({"errors": ["text"]}),
    ],
    ids=lambda response: f"{response.status_code} {response.text[:20]}",
)
async def test_only_successful_responses_reach_sdk(response: httpx.Response) -> None:
    server = ScriptedInfrahub()
    server.enqueue(response)
    transport = Transport(lab_settings(), guard=Guard(), deadline=60, factory=server.new_transport)
    exchange = await post_expecting_failure(transport, "http://infrahub.test")
    await transport.aclose()
    assert (exchange.event, exchange.status) == (Event.RESPONDED, response.status_code)


async def test_corrupt_encoding_is_reported_as_undecodable() -> None:
    async with raw_server() as server, open_transport(server.url) as transport:
        server.behaviours.append(respond(b"no gzip", headers="content-encoding: gzip\r\n"))
        assert (await post_expecting_failure(transport, server.url)).event is Event.UNDECODABLE


class _BreakingBody(httpx.AsyncByteStream):
    """A body that breaks off after its first bytes."""

    def __init__(self) -> None:
        self.closed = False

    async def __aiter__(self) -> AsyncIterator[bytes]:
        yield b'{"data"'
        raise httpx.ReadError("gone")

    async def aclose(self) -> None:
        self.closed = True


async def test_interrupted_body_is_closed_immediately() -> None:
    body = _BreakingBody()
    layer = httpx.MockTransport(lambda _request: httpx.Response(200, stream=body))
    transport = Transport(lab_settings(), guard=Guard(), deadline=60, factory=lambda: layer)
    assert (await post_expecting_failure(transport, "http://infrahub.test")).event is Event.CONNECTION_LOST
    assert body.closed, "the connection would leak until garbage collection"
    await transport.aclose()


def test_sniffio_is_installed() -> None:
    assert "sniffio" in sys.modules, "httpcore would search every folder for it, several times in each request"


async def test_every_connection_is_closed_with_the_transport() -> None:
    server = ScriptedInfrahub()
    server.enqueue(text("broken", 500), graphql({"data": {}}))
    transport = Transport(lab_settings(), guard=Guard(), deadline=60, factory=server.new_transport)
    await post_expecting_failure(transport, "http://infrahub.test")
    await post(transport, "http://infrahub.test")
    await transport.aclose()
    assert (server.opened, server.closed) == (2, 2)


async def test_retired_pool_lets_active_request_finish() -> None:
    async with raw_server() as server, open_transport(server.url) as transport:
        arrived, release = asyncio.Event(), asyncio.Event()

        async def slow(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            arrived.set()
            await release.wait()
            await respond(CLEAN)(reader, writer)

        server.behaviours.append(slow)
        waiting = asyncio.create_task(post(transport, server.url))
        await arrived.wait()
        server.behaviours.append(respond(b"broken", "500 Internal Server Error"))
        await post_expecting_failure(transport, server.url)
        release.set()
        assert (await waiting).status_code == 200


@pytest.mark.rules("G5")
@pytest.mark.parametrize(
    ("method", "payload", "may_write"),
    [
        (HTTPMethod.GET, None, False),
        (HTTPMethod.POST, {"query": "query Peer($v0: String!) { LabSite(name__value: $v0) { count } }"}, False),
        (HTTPMethod.POST, {"query": "mutation Upsert { LabSiteUpsert { ok } }"}, True),
        (HTTPMethod.POST, {"query": "{ x }"}, True),
        (HTTPMethod.POST, {"query": " query Q { x }"}, True),
        (HTTPMethod.POST, {"query": "queryQ { x } mutation M { y }"}, True),
        (HTTPMethod.POST, None, True),
    ],
)
async def test_g05_guard_learns_whether_request_may_write(
    method: HTTPMethod, payload: dict[str, str] | None, may_write: bool
) -> None:
    server, guard = ScriptedInfrahub(), Guard()
    server.enqueue(graphql({"data": {}}))
    transport = Transport(lab_settings(), guard=guard, deadline=60, factory=server.new_transport)
    await transport("http://infrahub.test/graphql/main", method, {}, 10, payload)
    assert guard.writes == [may_write]
    await transport.aclose()
