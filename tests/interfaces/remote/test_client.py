"""What a client makes of a foreign server, of a server's faults, and of the plans that it is sent."""

from pathlib import Path

import httpx
import pytest

from ledger.app.context import Context
from ledger.app.producer_backend.client import ApiClient
from ledger.app.producer_backend.messages import PackedPlan
from ledger.app.producer_backend.versions import VERSION
from ledger.app.settings import Settings
from ledger.core.connection import Route
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.database.errors import ACCEPT_LOSS, LedgerUnavailableError, LostEventsError
from ledger.plan.errors import PlanArtifactError
from ledger.web.problems import build_problem
from producers.planner.result import Plan


def connect(monkeypatch: pytest.MonkeyPatch, response: httpx.Response) -> ApiClient:
    """Return the client of a server that always gives this response."""
    transport = httpx.MockTransport(lambda _: response)
    monkeypatch.setattr(Route, "build_client_options", lambda *_: {"transport": transport})
    return ApiClient(Context(Settings(server="https://ledger.example.com")))


@pytest.mark.parametrize("status", [200, 404, 422])
async def test_server_that_sends_no_version_is_not_trusted(monkeypatch: pytest.MonkeyPatch, status: int) -> None:
    client = connect(monkeypatch, httpx.Response(status, json=[]))
    for request in (client.get("bindings", list[object], run="r"), client.call("producer/state", object)):
        with pytest.raises(ConfigurationError, match=f"APPLY_LEDGER_SERVER is the URL of apply-ledger {VERSION}"):
            await request


async def test_fault_of_the_server_is_left_to_its_administrator(monkeypatch: pytest.MonkeyPatch) -> None:
    problem = build_problem(LostEventsError("Events are lost.", next_action=ACCEPT_LOSS))
    client = connect(monkeypatch, httpx.Response(problem.status, json=problem.model_dump()))
    with pytest.raises(LostEventsError, match="Ask the ledger's administrator to do this on the server"):
        await client.get("runs", object)


async def test_rate_limit_of_a_proxy_counts_as_an_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ledger.app.producer_backend.client.RETRY_SECONDS", 0)
    client = connect(monkeypatch, httpx.Response(429, html="<h1>Too Many Requests</h1>"))
    with pytest.raises(LedgerUnavailableError, match="HTTP 429"):
        await client.get("runs", object)


async def test_every_error_of_the_server_keeps_its_class(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ledger.app.producer_backend.client.RETRY_SECONDS", 0)  # Some of these errors are retried.
    error_classes = [ApplyLedgerError]
    for error_class in error_classes:
        error_classes += error_class.__subclasses__()
        problem = {"status": 409, "code": error_class.code, "message": "No.", "next_action": "wait", "findings": []}
        client = connect(monkeypatch, httpx.Response(409, json=problem))
        with pytest.raises(ApplyLedgerError) as raised:
            await client.get("runs", object)
        assert (raised.type.__name__, raised.value.message) == (error_class.__name__, "No.")


@pytest.mark.parametrize(("run", "path"), [("../run", "file"), ("tags/../../run", "file"), ("tags/run", "../file")])
def test_received_plan_stays_in_its_run_directory(tmp_path: Path, run: str, path: str) -> None:
    packed = PackedPlan(plan=Plan.model_construct(run=run), files={path: b""})  # type: ignore[call-arg]
    with pytest.raises(PlanArtifactError):
        packed.unpack(tmp_path / "runs")
    assert not list(tmp_path.rglob("file"))
