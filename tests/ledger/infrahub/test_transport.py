"""Requests: what counts as sent, retries, connections, the environment and redaction."""

import asyncio
import gzip
import ssl
import traceback
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx
import pytest
from infrahub_sdk import Config
from pydantic import SecretStr

from ledger.core.connection import Route
from ledger.core.connection_settings import ConnectionSettings
from ledger.core.errors import ConfigurationError
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.gateway import (
    LARGE_REQUEST,
    InfrahubGateway,
    open_gateway,
)
from ledger.infrahub.responses import Exchange, RequestEnd
from tests.support.fakes.scripted_infrahub import (
    TOKEN,
    Guard,
    LeaseTooShortError,
    ScriptedInfrahub,
    ScriptedResponse,
    graphql,
    lab_settings,
    text,
)
from tests.support.servers.raw_http import (
    Behaviour,
    RawServer,
    disconnect,
    raw_server,
    respond,
    respond_partially,
    respond_slowly,
)

MUTATION, QUERY = "mutation Upsert { x }", "query Read { x }"
BODY = b'{"data": {"x": 1}}'
SUCCESS = graphql({"data": {"x": 1}})
REFUSED = httpx.ConnectError("refused")
SHED = graphql({"errors": [{"message": "shedding load"}]}, 429, {"x-infrahub-admission": "shed"})


async def fetch(gateway: InfrahubGateway) -> object:
    async with gateway.fetch(QUERY, {}, "x") as data:
        return data


@asynccontextmanager
async def connect(*behaviours: Behaviour, **changes: Any) -> AsyncIterator[tuple[RawServer, InfrahubGateway]]:
    """Open a gateway to a real socket."""
    async with raw_server() as server, open_gateway(lab_settings(url=server.url, **changes)) as gateway:
        server.behaviours.extend(behaviours)
        yield server, gateway


@asynccontextmanager
async def script(
    *responses: ScriptedResponse, guard: Guard | None = None, **changes: Any
) -> AsyncIterator[tuple[ScriptedInfrahub, InfrahubGateway]]:
    """Open a gateway to a fake server."""
    server = ScriptedInfrahub()
    server.enqueue(*responses)
    async with open_gateway(lab_settings(**changes), guard=guard, factory=server.new_transport) as gateway:
        yield server, gateway
    assert server.opened == server.closed


@pytest.mark.rules("G5", "P127", "P130")
async def test_refused_connection_is_unsent() -> None:
    async with open_gateway(lab_settings(url="http://127.0.0.1:1")) as gateway:
        exchange = await gateway.write(MUTATION, {})
    assert (exchange.ending, exchange.sent) == (RequestEnd.REFUSED, False)


@pytest.mark.rules("G5", "P128")
@pytest.mark.parametrize("behaviour", [disconnect(), respond_partially()], ids=["no response", "half a response"])
async def test_write_whose_connection_is_lost_counts_as_sent_and_is_not_repeated(behaviour: Behaviour) -> None:
    async with connect(behaviour) as (server, gateway):
        exchange = await gateway.write(MUTATION, {})
    assert (exchange.ending, exchange.sent, len(server.requests)) == (RequestEnd.CONNECTION_LOST, True, 1)


@pytest.mark.rules("G2", "P128")
async def test_timeout_limits_the_whole_request() -> None:
    """Each byte arrives in time, so a timeout per read would let the request outlive the lease."""
    async with connect(respond_slowly(asyncio.Event()), request_timeout=0.1) as (_, gateway):
        exchange = await gateway.write(MUTATION, {})
    assert exchange.ending in (RequestEnd.TIMED_OUT, RequestEnd.CONNECT_TIMEOUT)


@pytest.mark.rules("G5")
@pytest.mark.parametrize(
    ("events", "sent"),
    [
        (["connection.connect_tcp.started"], False),
        (["connection.connect_tcp.started", "http11.send_request_headers.started"], True),
        ([], True),
    ],
    ids=["connecting", "sending", "no trace"],
)
async def test_timeout_counts_as_sent_unless_the_trace_proves_otherwise(events: list[str], sent: bool) -> None:
    async def time_out(request: httpx.Request) -> httpx.Response:
        for event in events:
            await request.extensions["trace"](event, {})
        raise TimeoutError

    async with open_gateway(lab_settings(), factory=lambda: httpx.MockTransport(time_out)) as gateway:
        assert (await gateway.write(MUTATION, {})).sent is sent


@pytest.mark.rules("G5")
@pytest.mark.parametrize("never_ran", [REFUSED, SHED], ids=["refused", "shed"])
async def test_write_that_never_ran_is_retried(never_ran: ScriptedResponse) -> None:
    async with script(never_ran, never_ran, SUCCESS) as (_, gateway):
        assert (await gateway.write(MUTATION, {})).body.data == {"x": 1}


@pytest.mark.rules("G5", "P127", "P129")
@pytest.mark.parametrize(
    "failure",
    [
        text("slow down", 429),
        text("broken", 500),
        text("", 307),
        httpx.ReadTimeout("late"),
        httpx.DecodingError(""),
        # The SDK can retry these by itself.
        text("unavailable", 503),
        text('{"errors": [{"message": "Expired Signature", "extensions": {"code": "TOKEN_EXPIRED"}}]}', 401),
        graphql(
            {"errors": [{"message": "no database", "extensions": {"code": "UNDEFINED_ERROR", "http_status": 503}}]}
        ),
    ],
    ids=repr,
)
async def test_write_that_may_have_run_is_not_retried(failure: ScriptedResponse) -> None:
    async with script(failure) as (server, gateway):
        assert (await gateway.write(MUTATION, {})).sent
    assert len(server.requests) == 1


@pytest.mark.rules("G5")
async def test_any_sent_attempt_counts_as_sent() -> None:
    async with script(SHED, REFUSED, attempts=2) as (_, gateway):
        assert (await gateway.write(MUTATION, {})).sent


async def test_read_is_retried_until_its_attempts_run_out() -> None:
    failures = (text("away", 502), httpx.ReadError("reset"))
    async with script(*failures, SUCCESS, *failures, REFUSED, attempts=3) as (_, gateway):
        assert await fetch(gateway) == {"x": 1}
        with pytest.raises(DestinationUnavailableError):
            await fetch(gateway)


@pytest.mark.rules("G5")
async def test_tls_error_after_the_handshake_is_a_lost_connection() -> None:
    alert = ssl.SSLError(1, "tlsv13 alert certificate required")
    async with script(alert, alert, attempts=1) as (_, gateway):
        assert (await gateway.write(MUTATION, {})).sent
        with pytest.raises(DestinationUnavailableError, match="certificate required"):
            await fetch(gateway)


async def test_retry_after_is_honored_up_to_the_maximum(monkeypatch: pytest.MonkeyPatch) -> None:
    delays: list[float] = []

    async def sleep(seconds: float) -> None:
        delays.append(seconds)

    monkeypatch.setattr(asyncio, "sleep", sleep)
    limited = [graphql({}, 429, {"retry-after": seconds}) for seconds in ("2", "60", "tomorrow")]
    async with script(*limited, SUCCESS, retry_wait_max=5) as (_, gateway):
        await gateway.read(QUERY, {})
    assert delays == [2, 30, 0]


async def test_waits_do_not_use_up_the_time_limit_of_a_writers_read(monkeypatch: pytest.MonkeyPatch) -> None:
    guard = Guard()
    monkeypatch.setattr("ledger.infrahub.gateway.time", SimpleNamespace(monotonic=lambda: sum(guard.waits)))
    busy = graphql({}, 429, {"retry-after": "30"})
    async with script(busy, busy, busy, SUCCESS, guard=guard, request_timeout=30) as (_, gateway):
        assert await fetch(gateway) == {"x": 1}
    assert guard.waits == [30, 30, 30]


async def test_read_refuses_a_mutation_because_it_would_retry_it() -> None:
    async with script() as (_, gateway):
        with pytest.raises(ValueError, match="may write"):
            await gateway.read(MUTATION, {})


@pytest.mark.rules("G2")
async def test_guard_is_checked_before_every_attempt() -> None:
    guard = Guard(refuse_from=3)
    async with script(SUCCESS, SHED, SUCCESS, guard=guard) as (server, gateway):
        await gateway.read(QUERY, {})
        with pytest.raises(LeaseTooShortError):
            await gateway.write(MUTATION, {})
    assert (guard.writes, len(server.requests)) == ([False, True, True], 2)


@pytest.mark.rules("G5")
@pytest.mark.parametrize(("status", "size"), [("500 Internal Server Error", 0), ("200 OK", LARGE_REQUEST)])
async def test_connection_that_infrahub_silently_closes_is_not_reused(status: str, size: int) -> None:
    async with connect(respond(BODY, status), respond(BODY)) as (server, gateway):
        await gateway.write(MUTATION, {"notes": "x" * size})
        await gateway.write(MUTATION, {})
    assert server.connections == 2


async def test_connection_is_reused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ledger.infrahub.gateway.KEEPALIVE_SECONDS", 60)
    async with connect(respond(BODY), respond(BODY)) as (server, gateway):
        await gateway.read(QUERY, {})
        await gateway.read(QUERY, {})
    assert server.connections == 1


async def test_compressed_response_is_limited_by_its_decoded_size(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ledger.infrahub.gateway.MAX_RESPONSE_BYTES", 1000)
    bodies = (gzip.compress(BODY), gzip.compress(BODY + b" " * 1000), BODY)
    async with connect(*(respond(body, headers="content-encoding: gzip\r\n") for body in bodies)) as (_, gateway):
        endings = [(await gateway.write(MUTATION, {})).ending for _ in bodies]
    assert endings == [RequestEnd.RESPONDED, RequestEnd.TOO_LARGE, RequestEnd.UNDECODABLE]


@pytest.mark.rules("G5", "G12", "P127")
@pytest.mark.parametrize("value", ["true", "\x7f not a value"])
async def test_environment_does_not_change_requests(
    value: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    for option in Config.model_fields:
        monkeypatch.setenv(f"INFRAHUB_{option.upper()}", value)
    for name in ("HTTP_PROXY", "ALL_PROXY", "INFRAHUB_PROXY_MOUNTS_HTTP"):
        monkeypatch.setenv(name, "http://127.0.0.1:1")
    monkeypatch.chdir(tmp_path)
    async with connect(disconnect(), branch="feature/one") as (server, gateway):
        await gateway.write(MUTATION, {})
    (request,) = server.requests
    assert request.startswith(b"POST /graphql/feature%2Fone ")
    assert f"x-infrahub-key: {TOKEN}".encode() in request.lower()
    assert list(tmp_path.iterdir()) == []


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    "response",
    [
        graphql({"errors": [{"message": f"bad key {TOKEN}"}]}),
        text(f"<html>bad key {TOKEN}", 502),
        text("x" * 320 + TOKEN * 10, 502),
        httpx.ReadError(f"bad key {TOKEN}"),
    ],
    ids=["error", "page", "truncated", "client"],
)
async def test_token_in_a_response_is_redacted(response: ScriptedResponse) -> None:
    async with script(response, attempts=1) as (_, gateway):
        with pytest.raises(DestinationReadError, match=r"\[redacted\]") as caught:
            await fetch(gateway)
    assert TOKEN[:8] not in "".join(traceback.format_exception(caught.value))


async def test_server_text_is_escaped_and_shortened() -> None:
    async with script() as (_, gateway):
        reason = gateway.describe(Exchange(RequestEnd.CONNECTION_LOST, detail="\x00\ud800" + "x" * 10_000))
    assert r"\u0000\ud800" in reason
    assert len(reason) <= 400


@pytest.mark.rules("G12", "C24")
@pytest.mark.parametrize(
    "setting",
    [
        {"url": f"https://user:{TOKEN}@infrahub.test"},
        {"url": f"https://infrahub.test/?token={TOKEN}"},
        {"url": f"https://infrahub.test/#{TOKEN}"},
        {"token": f"{TOKEN}\n"},
    ],
    ids=["user info", "query", "fragment", "line break"],
)
def test_setting_that_would_leak_the_token_is_rejected_without_showing_it(setting: dict[str, str]) -> None:
    with pytest.raises(ConfigurationError) as caught:
        lab_settings(**setting)
    assert TOKEN not in "".join(traceback.format_exception(caught.value))


@pytest.mark.rules("G12")
async def test_setting_that_the_sdk_rejects_is_named_without_its_value() -> None:
    not_text: Any = [TOKEN]
    settings = lab_settings().model_copy(update={"token": SecretStr(not_text)})
    with pytest.raises(ConfigurationError, match="api_token") as caught:
        async with open_gateway(settings) as gateway:
            await gateway.fetch_schema_document()
    assert TOKEN not in "".join(traceback.format_exception(caught.value))


def test_unreadable_ca_file_is_reported(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match=r"ca\.pem"):
        Route(ConnectionSettings(ca_file=tmp_path / "ca.pem")).build_client_options("https://a.test")
