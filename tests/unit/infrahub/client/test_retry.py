# mypy: ignore-errors
"""Which requests are retried, and how often."""

from __future__ import annotations

import asyncio
import math

import httpx
import pytest

from ledger.infrahub import errors
from ledger.infrahub.errors import OutcomeUnknownError
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.responses import Event, Exchange, FailedExchange
from ledger.infrahub.sdk import create_client
from ledger.infrahub.transport import Transport
from tests.support.fakes.scripted_infrahub import (
    Guard,
    LeaseTooShortError,
    ScriptedInfrahub,
    ScriptedResponse,
    applied,
    found,
    graphql,
    lab_settings,
    open_surface,
    text,
)
from tests.support.plans.operations import create, one
from tests.support.servers.raw_http import hang, raw_server
from tests.support.waiting import skip_time

SHED_BODY = {
    "data": None,
    "errors": [{"message": "Server is shedding load; retry later.", "extensions": {"code": 429}}],
}
SITE = create("LabSite", {"name": "a"}, {"name": "a"})


def shed() -> httpx.Response:
    return graphql(SHED_BODY, 429, {"retry-after": "1", "x-infrahub-admission": "shed"})


async def apply(
    server: ScriptedInfrahub, *responses: ScriptedResponse, guard: Guard | None = None, attempts: int = 3
) -> str:
    server.enqueue(*responses)
    async with open_surface(server, guard=guard, attempts=attempts) as surface:
        node_id: str = await surface.apply_planned_operation(operation=SITE, peers=surface.new_peer_resolver())
    return node_id


@pytest.mark.rules("G5")
@pytest.mark.parametrize("never_ran", [httpx.ConnectError("refused"), shed()], ids=["refused", "shed"])
async def test_g05_write_that_never_ran_is_retried(never_ran: ScriptedResponse) -> None:
    server = ScriptedInfrahub()
    assert await apply(server, never_ran, applied("LabSiteUpsert", "s-1")) == "s-1"
    assert len(server.mutations) == 2
    assert server.mutations[0] == server.mutations[1]


@pytest.mark.rules("G5", "P127", "P130")
async def test_g05_persistent_connect_error_is_unknown_and_unsent() -> None:
    server = ScriptedInfrahub()
    with pytest.raises(errors.OutcomeUnknownError) as caught:
        await apply(server, *[httpx.ConnectError("refused")] * 3)
    assert (caught.value.sent, caught.value.http_status) == (False, None)
    assert isinstance(caught.value, OutcomeUnknownError)
    assert len(server.mutations) == 3


@pytest.mark.rules("G5")
async def test_g05_persistent_shedding_is_unknown_and_sent() -> None:
    server = ScriptedInfrahub()
    with pytest.raises(errors.OutcomeUnknownError) as caught:
        await apply(server, shed(), shed(), shed())
    assert (caught.value.sent, caught.value.http_status) == (True, 429)
    assert len(server.mutations) == 3


@pytest.mark.rules("G5")
async def test_g05_any_sent_attempt_counts_as_sent() -> None:
    with pytest.raises(errors.OutcomeUnknownError) as caught:
        await apply(ScriptedInfrahub(), httpx.ConnectError("refused"), shed(), httpx.ConnectError("refused"))
    assert caught.value.sent is True


@pytest.mark.rules("G5", "P127", "P128")
@pytest.mark.parametrize(
    "response",
    [
        httpx.ConnectTimeout("late"),
        httpx.PoolTimeout("late"),
        httpx.ReadTimeout("late"),
        httpx.ReadError("reset"),
        httpx.RemoteProtocolError("Server disconnected without sending a response."),
        graphql(SHED_BODY, 429),
        graphql(SHED_BODY, 429, {"x-infrahub-admission": "admitted"}),
        graphql(SHED_BODY, 503, {"x-infrahub-admission": "shed"}),
        text("broken", 500),
        text("broken", 502),
        graphql({"errors": [{"message": "Expired Signature"}]}, 401),
    ],
    ids=lambda response: getattr(response, "reason_phrase", type(response).__name__),
)
async def test_g05_other_write_failures_are_not_retried(response: ScriptedResponse) -> None:
    server = ScriptedInfrahub()
    with pytest.raises(OutcomeUnknownError):
        await apply(server, response)
    assert len(server.mutations) == 1


@pytest.mark.rules("G2")
async def test_g02_guard_is_checked_before_each_retry() -> None:
    server, guard = ScriptedInfrahub(), Guard(refuse_from=3)
    with pytest.raises(LeaseTooShortError):
        await apply(server, httpx.ConnectError("refused"), guard=guard)
    assert (guard.calls, len(server.mutations)) == (3, 1)


@pytest.mark.rules("G5", "P132")
@pytest.mark.parametrize(
    "transient",
    [text("away", 503), text("broken", 500), httpx.ReadError("reset"), httpx.ReadTimeout("late"), graphql({}, 429)],
    ids=lambda response: getattr(response, "reason_phrase", type(response).__name__),
)
async def test_g05_lookup_is_retried_after_transient_failure(transient: ScriptedResponse) -> None:
    """A lookup changes nothing, so retrying it is always safe."""
    server = ScriptedInfrahub()
    server.enqueue(transient, found("LabSite", {"id": "s-1", "name": {"value": "a"}}), applied("LabDeviceUpsert", "d"))
    device = create("LabDevice", {"name": "d"}, {"name": "d"}, one("site", "LabSite", name="a"))
    async with open_surface(server) as surface:
        assert await surface.apply_planned_operation(operation=device, peers=surface.new_peer_resolver()) == "d"
    assert len(server.sent) == 3


@pytest.mark.rules("G5")
async def test_g05_lookup_retries_are_limited() -> None:
    server = ScriptedInfrahub()
    server.enqueue(*[text("away", 503)] * 3)
    device = create("LabDevice", {"name": "d"}, {"name": "d"}, one("site", "LabSite", name="a"))
    with pytest.raises(errors.OutcomeUnknownError) as caught:
        async with open_surface(server, attempts=3) as surface:
            await surface.apply_planned_operation(operation=device, peers=surface.new_peer_resolver())
    assert (caught.value.sent, len(server.sent)) == (False, 3)


@pytest.mark.parametrize(("retry_timeout", "requests"), [(0.0, 1), (math.inf, 2)])
async def test_retry_timeout_stops_retries_against_hung_server(retry_timeout: float, requests: int) -> None:
    """Planning can afford to retry a slow server, but an apply waits for one timeout only."""
    async with raw_server() as server:
        server.behaviours.extend([hang(server.ended)] * 3)
        settings = lab_settings(url=server.url, attempts=2)
        transport = Transport(settings, guard=Guard(), deadline=60)
        gateway = InfrahubGateway(create_client(settings, transport), settings, retry_timeout=retry_timeout)
        reading = asyncio.create_task(gateway.read("query Q { x }", {}))
        await skip_time(60, when=lambda: len(server.requests) == 1)
        await skip_time(60, when=lambda: len(server.requests) == 2 or reading.done())
        with pytest.raises(FailedExchange) as caught:
            await reading
        await transport.aclose()
    assert (caught.value.exchange.event, len(server.requests)) == (Event.TIMED_OUT, requests)


async def test_read_rejects_mutation() -> None:
    gateway = InfrahubGateway(None, lab_settings())  # type: ignore[arg-type]  # nothing is sent
    with pytest.raises(ValueError, match="may write"):
        await gateway.read("mutation Upsert { LabSiteUpsert { ok } }", {})


@pytest.mark.parametrize(
    ("header", "expected"),
    [("1", 1.0), ("3", 2.0), ("", 0.0), ("Wed, 21 Oct 2026 07:28:00 GMT", 0.0), ("-5", 0.0), ("9" * 400, 0.0)],
)
def test_retry_after_is_honored_up_to_maximum(header: str, expected: float) -> None:
    settings = lab_settings(retry_wait=0, retry_wait_max=2)
    gateway = InfrahubGateway(None, settings)  # type: ignore[arg-type]  # nothing is sent
    exchange = Exchange(Event.RESPONDED, status=429, headers={"retry-after": header})
    assert gateway._compute_delay(1, exchange) == expected


def test_backoff_grows_up_to_maximum() -> None:
    gateway = InfrahubGateway(None, lab_settings(retry_wait=1, retry_wait_max=6))  # type: ignore[arg-type]  # as above
    refused = Exchange(Event.REFUSED)
    longest = [max(gateway._compute_delay(number, refused) for _ in range(300)) for number in (1, 2, 3, 4)]
    assert [bound / 2 < seconds <= bound for bound, seconds in zip((1, 2, 4, 6), longest, strict=True)] == [True] * 4
