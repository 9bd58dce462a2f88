"""What a client makes of a foreign server, of a server's faults, and of the plans that it is sent."""

from pathlib import Path

import httpx
import pytest

from ledger.app.context import Context
from ledger.app.producer_backend.client import ApiClient
from ledger.app.producer_backend.messages import PackedPlan
from ledger.app.producer_backend.versions import VERSION, VERSION_HEADER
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


@pytest.mark.parametrize(("own", "server"), [("1.2.0", "1.2.13"), ("1.2.3", "1.2.0"), ("1.0.0rc5", "1.0.0rc5")])
async def test_server_that_differs_at_most_in_the_patch_number_is_used(monkeypatch, own, server):
    monkeypatch.setattr("ledger.app.producer_backend.client.VERSION", own)
    client = connect(monkeypatch, httpx.Response(200, json=[1], headers={VERSION_HEADER: server}))
    assert await client.get("runs", list[int]) == [1]


@pytest.mark.parametrize(
    ("own", "server"),
    [
        ("1.0.0rc5", "1.0.0rc4"),
        ("1.0.0rc5", "1.0.1rc5"),
        ("1.0.0rc5", "1.0.0"),
        ("1.0.0", "1.0.0rc5"),
        ("1.2.0", "1.3.0"),
        ("1.2.0", "2.2.0"),
        ("1.2.0", "unknown"),
    ],
)
async def test_server_of_another_version_is_refused(monkeypatch, own, server):
    monkeypatch.setattr("ledger.app.producer_backend.client.VERSION", own)
    client = connect(monkeypatch, httpx.Response(200, json=[1], headers={VERSION_HEADER: server}))
    with pytest.raises(ConfigurationError, match=f"apply-ledger {own}, .* server's version {server}.*Install"):
        await client.get("runs", list[int])


async def test_server_that_compares_only_two_numbers_carries_out_no_command(monkeypatch):
    carried_out = []

    def answer_as_rc4(request):
        is_accepted = request.headers[VERSION_HEADER].split(".")[:2] == ["1", "0"]
        if is_accepted:
            carried_out.append(request.url.path)
        return httpx.Response(200 if is_accepted else 400, json={}, headers={VERSION_HEADER: "1.0.0rc4"})

    monkeypatch.setattr("ledger.app.producer_backend.client.VERSION", "1.0.0rc5")
    monkeypatch.setattr(Route, "build_client_options", lambda *_: {"transport": httpx.MockTransport(answer_as_rc4)})
    client = ApiClient(Context(Settings(server="https://ledger.example.com")))

    with pytest.raises(ConfigurationError, match=r"apply-ledger 1\.0\.0rc5, .* server's version 1\.0\.0rc4"):
        await client.post("freeze", object)
    assert carried_out == []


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
