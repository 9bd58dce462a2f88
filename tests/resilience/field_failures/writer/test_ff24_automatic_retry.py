"""FF24: an attempt sends one request. Only requests that provably never ran are retried, up to a limit."""

from __future__ import annotations

import json

import httpx
import pytest

from consumers.writer.failpoints import Failpoint
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.infrahub.destination import InfrahubOpener
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.fakes.scripted_infrahub import ScriptedInfrahub, ScriptedResponse, applied, graphql, text
from tests.support.harness.cli import CommandLine
from tests.support.harness.memory_writer import ScriptedFailpoints
from tests.support.harness.real_writer import REAL_SCHEMA, SHORT_LEASE, TOKEN, RealWriter
from tests.support.plans.inventory_operations import interface_template, manufacturer
from tests.support.servers.raw_http import raw_server, respond
from tests.support.servers.sandbox import RunningSandbox, build_settings_lookup

pytestmark = pytest.mark.integration

FIELD = "OrganizationManufacturerUpsert"
DOCUMENT = json.loads(REAL_SCHEMA.read_bytes())
RETRY_VARIABLES = {
    "INFRAHUB_RETRY_ON_FAILURE": "true",
    "INFRAHUB_RETRY_DELAY": "0",
    "INFRAHUB_RETRY_MAX_DELAY": "0",
    "INFRAHUB_RETRY_STATUS_CODES": "[429,500,502,503,504]",
    "INFRAHUB_MAX_RETRY_DURATION": "300",
    "INFRAHUB_RATE_LIMIT_RETRY_ENABLED": "true",
    "INFRAHUB_RATE_LIMIT_MAX_RETRIES": "9",
    "INFRAHUB_RATE_LIMIT_BACKOFF_BASE": "0.001",
    "INFRAHUB_RATE_LIMIT_BACKOFF_MAX": "0.001",
    "INFRAHUB_TIMEOUT": "1",
    "INFRAHUB_INSERT_TRACKER": "true",
    "INFRAHUB_ECHO_GRAPHQL_QUERIES": "true",
    "INFRAHUB_RECORDER": "json",
}
"""SDK variables that may be set for another tool. The first alone enables the SDK's retries."""


@pytest.fixture
def retry_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in RETRY_VARIABLES.items():
        monkeypatch.setenv(name, value)


def repeat_response(response: ScriptedResponse) -> tuple[ScriptedResponse, ...]:
    """Repeat a response more often than any layer would retry."""
    return (response,) * 20


NOT_RETRYABLE: dict[str, ScriptedResponse] = {
    "no answer in time": httpx.ReadTimeout("slow"),
    "connection lost": httpx.RemoteProtocolError("closed"),
    "half written": httpx.WriteError("broken pipe"),
    "429": graphql({"errors": [{"message": "too many requests"}]}, status=429, headers={"retry-after": "0"}),
    "429 marked otherwise": graphql({"errors": []}, status=429, headers={"x-infrahub-admission": "admitted"}),
    "503": text("unavailable", status=503),
    "503 with a time": httpx.Response(503, headers={"retry-after": "0"}, content=b""),
    "502 of a proxy": text("<html>bad gateway</html>", status=502),
    "500": text("Internal Server Error", status=500),
    "408": text("", status=408),
    "a redirect": httpx.Response(307, headers={"location": "http://127.0.0.1:1/graphql"}),
}
RETRYABLE: dict[str, ScriptedResponse] = {
    "refused": httpx.ConnectError("refused"),
    "no such host": httpx.ConnectError("[Errno -2] Name or service not known"),
    "shed": graphql({"errors": []}, status=429, headers={"x-infrahub-admission": "shed", "retry-after": "0"}),
}


@pytest.mark.rules("G5", "G7", "P129")
@pytest.mark.usefixtures("retry_environment")
async def test_ff24_ambiguous_failure_is_not_retried(real: RealWriter) -> None:
    real.changes["settle_seconds"] = 0.0
    server = ScriptedInfrahub(schema_document=DOCUMENT)
    opener = InfrahubOpener(build_settings_lookup(real.destination), factory=server.new_transport)
    await real.commit("run-1", [manufacturer("Juniper")])
    expected = 0
    for name, response in NOT_RETRYABLE.items():
        expected += 1
        server.enqueue(*repeat_response(response))
        if expected > 1:
            await real.resume("run-1")
        outcome = await real.writer(opener).drain("run-1", by="ada")
        assert outcome.exit_code is ExitCode.STOPPED_MAYBE_WRITTEN, name
        assert len(server.mutations) == expected, name
        assert (await real.body("run-1", "operation.unknown"))["sent"] is True, name
        server.script.clear()
    attempts = [event.attempt for event in await real.events("run-1") if event.kind == "operation.unknown"]
    assert attempts == list(range(1, expected + 1))


@pytest.mark.rules("G5", "G7")
@pytest.mark.usefixtures("retry_environment")
async def test_ff24_unexecuted_request_is_retried_up_to_limit(real: RealWriter) -> None:
    """Retries do not multiply across layers: ``attempts`` is the total."""
    real.changes["settle_seconds"] = 0.0
    max_attempts = 3
    settings = real.destination.model_copy(update={"attempts": max_attempts, "retry_wait": 0.0, "retry_wait_max": 0.0})
    server = ScriptedInfrahub(schema_document=DOCUMENT)
    opener = InfrahubOpener(build_settings_lookup(settings), factory=server.new_transport)
    await real.commit("run-1", [manufacturer("Juniper")])
    for number, (name, response) in enumerate(RETRYABLE.items(), start=1):
        server.enqueue(*repeat_response(response))
        if number > 1:
            await real.resume("run-1")
        assert (await real.writer(opener).drain("run-1", by="ada")).ending == "run.interrupted", name
        assert len(server.mutations) == number * max_attempts, name
        server.script.clear()
        body = await real.body("run-1", "operation.unknown")
        assert (body["wrote"], body["sent"]) == (None, name == "shed"), name
    server.enqueue(RETRYABLE["refused"], RETRYABLE["shed"], applied(FIELD, "node"))
    await real.resume("run-1")
    assert (await real.writer(opener).drain("run-1", by="ada")).ending == "run.applied"
    assert (await real.events("run-1"))[-2].attempt == len(RETRYABLE) + 1


@pytest.mark.rules("G4", "G5", "G7")
@pytest.mark.usefixtures("retry_environment")
async def test_ff24_timeout_after_write_sends_one_request(real: RealWriter) -> None:
    real.changes |= SHORT_LEASE
    await real.commit("run-1", [manufacturer("Juniper")])
    held = real.sandbox.faults.add(FaultRule(branch=real.branch, hold="before-answer", count=None))
    outcome = await real.writer().drain("run-1", by="ada")
    held.release()
    assert outcome.exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
    assert [entry.written for entry in real.sent()] == [True]


@pytest.mark.rules("G5", "G7", "P129")
async def test_ff24_converge_policy_retries_with_same_derived_id(real: RealWriter) -> None:
    """Each retry is recorded as an attempt, and the object is created once."""
    store, branch = real.sandbox.store, real.branch
    manufacturer_id = store.create("OrganizationManufacturer", {"name": "M"}, branch=branch)
    store.create("DcimDeviceType", {"name": "T", "manufacturer": manufacturer_id}, branch=branch)
    await real.commit("run-1", [interface_template("M", "T", "xe-0")], policy=Policy(on_unknown="converge"))
    real.sandbox.faults.add(FaultRule(branch=branch, answer=FaultAnswer.DROP, count=2))
    assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"
    ids = [entry.data["id"] for entry in real.sent()]
    assert len(ids) == 3
    assert len(set(ids)) == 1
    assert store.count("DcimInterfaceTemplate", branch=branch) == 1
    outcomes = [(event.kind, event.attempt) for event in await real.events("run-1") if event.operation_id]
    assert outcomes == [("operation.unknown", 1), ("operation.unknown", 2), ("operation.applied", 3)]


@pytest.mark.rules("G5", "P129")
async def test_ff24_unreachable_server_needs_no_settle_period(real: RealWriter) -> None:
    real.changes["settle_seconds"] = 600.0
    server = RunningSandbox(REAL_SCHEMA, token=TOKEN).start()
    real.sandbox, real.url, real.branch = server, server.url, "main"
    port = int(server.url.rpartition(":")[2])
    stored = await real.commit("run-1", [manufacturer("Juniper"), manufacturer("Cisco")])
    failpoints = ScriptedFailpoints()

    async def stop() -> None:
        server.stop()

    failpoints.actions[Failpoint.AFTER_RUN_STARTED] = stop
    outcome = await real.writer(failpoints=failpoints).drain("run-1", by="ada")
    assert outcome.exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
    assert len(server.journal) == 0
    with RunningSandbox(REAL_SCHEMA, token=TOKEN, port=port) as restarted:
        real.sandbox, real.url = restarted, restarted.url
        body = await real.body("run-1", "operation.unknown")
        assert (body["error"], body["sent"], body["wrote"]) == ("OutcomeUnknownError", False, None)
        row = await real.ledger.get_binding(real.binding)
        assert row is not None
        assert (row.settle_for, row.in_flight) == (0.0, None)
        await real.resume("run-1")
        assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"
        names = [entry.data["name"]["value"] for entry in restarted.journal.entries()]
        assert names == [operation.identity["name"] for operation in stored]


@pytest.mark.rules("G5", "G7", "G12")
async def test_ff24_proxy_variables_are_ignored(real: RealWriter, monkeypatch: pytest.MonkeyPatch) -> None:
    async with raw_server() as proxy:
        proxy.behaviours.extend([respond(b"", status="502 Bad Gateway")] * 20)
        for name in ("HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy", "INFRAHUB_PROXY"):
            monkeypatch.setenv(name, proxy.url)
        await real.commit("run-1", [manufacturer("Juniper")])
        assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"
        assert proxy.connections == 0


@pytest.mark.rules("G5", "G7")
def test_ff24_cli_ignores_sdk_retry_variables(cli: CommandLine) -> None:
    cli.source({"name": "prod"}, {"name": "lab"})
    planned = cli.plan()
    cli.sandbox.faults.add(FaultRule(branch=cli.branch, answer=FaultAnswer.TEXT_500, count=None))
    before = {path.name for path in cli.folder.iterdir()}
    options = ("--expected-checksum", planned["plan_checksum"], "--output", "json")
    summary = cli.summary(cli.run("apply", planned["run"], *options, **RETRY_VARIABLES), 5)
    assert (summary["unknown"], summary["not_attempted"]) == (1, 1)
    assert cli.mutations() == 1
    assert {path.name for path in cli.folder.iterdir()} == before  # The SDK recorder wrote no files.
