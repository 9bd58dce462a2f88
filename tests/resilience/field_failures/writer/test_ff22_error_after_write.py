"""FF22: an error that may follow a successful write gives an unknown outcome and stops the run."""

from __future__ import annotations

import ssl
from collections.abc import Callable
from typing import Any

import httpx
import pytest

from ledger.core.exit_codes import ExitCode
from ledger.infrahub.destination import InfrahubOpener
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.cli import CommandLine
from tests.support.harness.real_writer import RealWriter
from tests.support.plans.inventory_operations import interface_template, manufacturer
from tests.support.servers.sandbox import build_settings_lookup

pytestmark = pytest.mark.integration

MANUFACTURER = "OrganizationManufacturer"
AMBIGUOUS_RESPONSES = [
    FaultAnswer.DEFUNCT_CONNECTION,  # A GraphQL error with HTTP 200.
    FaultAnswer.TEXT_500,
    FaultAnswer.OBJECT_NULL,
    FaultAnswer.NOT_JSON,
    FaultAnswer.DROP,
    FaultAnswer.TRUNCATED,
    FaultAnswer.EMPTY_ERRORS,
    FaultAnswer.UNAVAILABLE_503,
    FaultAnswer.UNAUTHORISED_401,
    FaultAnswer.SHED_429,  # Claims to have shed a request that it executed.
]


def manufacturer_names(real: RealWriter) -> set[str]:
    return {row["values"]["name"] for row in real.content() if row["kind"] == MANUFACTURER}


async def assert_second_unknown(real: RealWriter, second: str) -> dict[str, Any]:
    """Assert that the second of three operations is unknown, and return its event body."""
    assert await real.kinds("run-1") == [
        "plan.committed",
        "run.started",
        "operation.applied",
        "operation.unknown",
        "run.interrupted",
    ]
    ended = await real.body("run-1", "run.interrupted")
    assert (ended["applied"], ended["skipped"], ended["not_attempted"]) == (1, 0, 1)
    assert (ended["failed_operation"], ended["failed_operation_wrote"]) == (second, None)
    body = await real.body("run-1", "operation.unknown")
    assert (body["wrote"], body["sent"]) == (None, True)
    return body


@pytest.mark.rules("P127", "P128", "P129", "P130", "P131", "P134", "G5", "G6")
@pytest.mark.parametrize("response", AMBIGUOUS_RESPONSES, ids=str)
async def test_ff22_error_after_write_is_unknown_and_stops_run(real: RealWriter, response: FaultAnswer) -> None:
    stored = await real.commit("run-1", [manufacturer(name) for name in ("first", "second", "third")])
    real.sandbox.faults.add(FaultRule(branch=real.branch, nth=2, count=None, answer=response, write=True))
    outcome = await real.writer().drain("run-1", by="ada")
    assert (outcome.ending, outcome.exit_code) == ("run.interrupted", ExitCode.STOPPED_MAYBE_WRITTEN)
    await assert_second_unknown(real, stored[1].operation_id)
    assert manufacturer_names(real) == {"first", "second"}
    assert {entry.data["name"]["value"] for entry in real.sent()} == {"first", "second"}


@pytest.mark.rules("P129", "G5", "G6")
async def test_ff22_create_with_derived_id_resumes_without_duplicate(real: RealWriter) -> None:
    manufacturer_id = real.sandbox.store.create(MANUFACTURER, {"name": "M"}, branch=real.branch)
    real.sandbox.store.create("DcimDeviceType", {"name": "T", "manufacturer": manufacturer_id}, branch=real.branch)
    ports = [interface_template("M", "T", name) for name in ("xe-0", "xe-1", "xe-2")]
    stored = await real.commit("run-1", ports)
    real.sandbox.faults.add(FaultRule(branch=real.branch, nth=2, answer=FaultAnswer.TEXT_500))
    assert (await real.writer().drain("run-1", by="ada")).ending == "run.interrupted"
    await assert_second_unknown(real, stored[1].operation_id)
    await real.resume("run-1")
    assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"
    assert real.sandbox.store.count("DcimInterfaceTemplate", branch=real.branch) == 3


class FailingTransport(httpx.AsyncBaseTransport):
    """A transport that raises an exception in place of selected responses."""

    def __init__(
        self, inner: httpx.AsyncBaseTransport, select_error: Callable[[httpx.Request], BaseException | None]
    ) -> None:
        self._inner = inner
        self._select_error = select_error

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        response = await self._inner.handle_async_request(request)
        error = self._select_error(request)
        if error is not None:
            await response.aread()
            await response.aclose()
            raise error
        return response

    async def aclose(self) -> None:
        await self._inner.aclose()


EXCEPTIONS = [
    httpx.ReadError("reset"),
    httpx.RemoteProtocolError("no answer"),
    httpx.DecodingError("gzip"),
    httpx.InvalidURL("odd"),
    ssl.SSLError("bad record mac"),
    UnicodeDecodeError("utf-8", b"\xff", 0, 1, "odd"),
    KeyError("object"),
    ExceptionGroup("several", [OSError("one"), ValueError("two")]),
]


@pytest.mark.rules("P127", "P140", "P141", "G4", "G5")
@pytest.mark.parametrize("error", EXCEPTIONS, ids=lambda error: type(error).__name__)
async def test_ff22_any_transport_exception_gives_unknown_outcome(real: RealWriter, error: Exception) -> None:
    stored = await real.commit("run-1", [manufacturer(name) for name in ("first", "second", "third")])

    def select_error(request: httpx.Request) -> Exception | None:
        return error if b'"second"' in request.content else None

    def factory() -> httpx.AsyncBaseTransport:
        return FailingTransport(httpx.AsyncHTTPTransport(), select_error)

    opener = InfrahubOpener(build_settings_lookup(real.destination), factory=factory)
    caught: BaseException | None = None
    try:
        outcome = await real.writer(opener=opener).drain("run-1", by="ada")
        assert outcome.exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
    except Exception as exc:  # noqa: BLE001 - unexpected exceptions must propagate unchanged
        caught = exc
    assert caught is None or caught is error
    body = await assert_second_unknown(real, stored[1].operation_id)
    assert manufacturer_names(real) == {"first", "second"}
    if caught is not None:
        assert body["error"] == type(error).__name__
        assert "internal error" in body["message"]
    await real.resume("run-1")
    assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"
    assert manufacturer_names(real) == {"first", "second", "third"}


@pytest.mark.rules("G5", "P128", "P142")
def test_ff22_cli_exits_5_on_unknown_outcome(cli: CommandLine) -> None:
    cli.source(*({"name": name, "description": None} for name in ("first", "second", "third")))
    planned = cli.plan()
    cli.sandbox.faults.add(FaultRule(branch=cli.branch, nth=2, answer=FaultAnswer.OBJECT_NULL))
    summary = cli.summary(cli.apply(planned), 5)
    counts = {name: summary[name] for name in ("state", "planned", "applied", "failed", "unknown", "not_attempted")}
    assert counts == {
        "state": "interrupted",
        "planned": 3,
        "applied": 1,
        "failed": 0,
        "unknown": 1,
        "not_attempted": 1,
    }
    assert (summary["failed_operation_wrote"], summary["may_have_partially_written"]) == (None, True)
    assert cli.mutations() == 2
