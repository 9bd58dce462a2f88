"""FF23: an operation counts as applied only with ``ok: true`` and the expected node id."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from ledger.core.binding import DestinationBinding
from ledger.core.exit_codes import ExitCode
from ledger.core.schema import parse_schema
from ledger.infrahub.destination import InfrahubOpener, OpenDestination
from ledger.infrahub.transport import DispatchGuard
from ledger.infrahub.write_surface import PeerResolver, PlannedWriteDestination
from ledger.plan.model import PlannedOperation
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.fakes.scripted_destination import RememberingResolver
from tests.support.fakes.scripted_infrahub import ScriptedInfrahub, graphql
from tests.support.harness.cli import CommandLine
from tests.support.harness.real_writer import REAL_SCHEMA, RealWriter
from tests.support.plans.inventory_operations import changed_manufacturer, manufacturer
from tests.support.servers.sandbox import build_settings_lookup

pytestmark = pytest.mark.integration

MANUFACTURER = "OrganizationManufacturer"
FIELD = f"{MANUFACTURER}Upsert"
DOCUMENT = json.loads(REAL_SCHEMA.read_bytes())
NODE_ID = "18d52a8a-7e7d-9bf5-3967-c51149d169da"

EMPTY_SUCCESSES: dict[str, Any] = {
    "no data": {},
    "no result": {FIELD: None},
    "a result of another mutation": {f"{MANUFACTURER}Create": {"ok": True, "object": {"id": "n"}}},
    "a list": {FIELD: [{"ok": True, "object": {"id": "n"}}]},
    "ok alone": {FIELD: {"ok": True}},
    "no ok": {FIELD: {"object": {"id": "n"}}},
    "ok false": {FIELD: {"ok": False, "object": {"id": "n"}}},
    "ok null": {FIELD: {"ok": None, "object": {"id": "n"}}},
    "ok as text": {FIELD: {"ok": "true", "object": {"id": "n"}}},
    "ok as a number": {FIELD: {"ok": 1, "object": {"id": "n"}}},
    "object null": {FIELD: {"ok": True, "object": None}},
    "object as text": {FIELD: {"ok": True, "object": "n"}},
    "no id": {FIELD: {"ok": True, "object": {}}},
    "id null": {FIELD: {"ok": True, "object": {"id": None}}},
    "id empty": {FIELD: {"ok": True, "object": {"id": ""}}},
    "id blank": {FIELD: {"ok": True, "object": {"id": " \t"}}},
    "id as a number": {FIELD: {"ok": True, "object": {"id": 17}}},
    "id true": {FIELD: {"ok": True, "object": {"id": True}}},
    "id as a list": {FIELD: {"ok": True, "object": {"id": ["n"]}}},
}


async def assert_nothing_applied(real: RealWriter, first: PlannedOperation, outcome: Any) -> None:
    """Assert that the first of two operations is unknown and neither counts as applied."""
    assert (outcome.ending, outcome.exit_code) == ("run.interrupted", ExitCode.STOPPED_MAYBE_WRITTEN)
    assert await real.kinds("run-1") == ["plan.committed", "run.started", "operation.unknown", "run.interrupted"]
    ended = await real.body("run-1", "run.interrupted")
    assert (ended["applied"], ended["failed_operation"], ended["not_attempted"]) == (0, first.operation_id, 1)
    body = await real.body("run-1", "operation.unknown")
    assert (body["wrote"], body["sent"]) == (None, True)


@pytest.mark.rules("P113", "P147", "G6")
async def test_ff23_success_without_node_id_is_unknown(real: RealWriter) -> None:
    server = ScriptedInfrahub(schema_document=DOCUMENT)
    opener = InfrahubOpener(build_settings_lookup(real.destination), factory=server.new_transport)
    real.changes["settle_seconds"] = 0.0
    [first, _] = await real.commit("run-1", [manufacturer("Juniper"), manufacturer("Cisco")])
    responses = list(EMPTY_SUCCESSES.values())
    server.enqueue(graphql({"data": responses[0]}))
    await assert_nothing_applied(real, first, await real.writer(opener).drain("run-1", by="ada"))
    for data in responses[1:]:
        server.enqueue(graphql({"data": data}))
        await real.resume("run-1")
        assert (await real.writer(opener).drain("run-1", by="ada")).ending == "run.interrupted", data
    assert len(server.mutations) == len(responses)
    kinds = await real.kinds("run-1")
    assert kinds.count("operation.unknown") == len(responses)
    assert "operation.applied" not in kinds
    server.enqueue(*(graphql({"data": {FIELD: {"ok": True, "object": {"id": name}}}}) for name in ("n1", "n2")))
    await real.resume("run-1")
    assert (await real.writer(opener).drain("run-1", by="ada")).ending == "run.applied"
    assert (await real.body("run-1", "run.applied"))["applied"] == 2


@pytest.mark.rules("P113", "P28", "G6")
@pytest.mark.parametrize("returned_id", ["another-id", NODE_ID.upper(), f" {NODE_ID}", NODE_ID[:-1]])
async def test_ff23_update_returning_other_id_is_unknown(real: RealWriter, returned_id: str) -> None:
    server = ScriptedInfrahub(schema_document=DOCUMENT)
    opener = InfrahubOpener(build_settings_lookup(real.destination), factory=server.new_transport)
    server.enqueue(graphql({"data": {FIELD: {"ok": True, "object": {"id": returned_id}}}}))
    [first, _] = await real.commit(
        "run-1", [changed_manufacturer("Juniper", NODE_ID, description="x"), manufacturer("Cisco")]
    )
    await assert_nothing_applied(real, first, await real.writer(opener).drain("run-1", by="ada"))
    body = await real.body("run-1", "operation.unknown")
    assert body["error"] == "OutcomeUnknownError"
    assert ("(different id)" if returned_id == returned_id.strip() else "(no id)") in body["message"]


class SilentDestination(PlannedWriteDestination):
    """A destination that returns an invalid result instead of raising."""

    def __init__(self, result: Any) -> None:
        self.result = result
        self.calls = 0

    def new_peer_resolver(self) -> RememberingResolver:
        return RememberingResolver()

    async def apply_planned_operation(self, *, operation: PlannedOperation, peers: PeerResolver) -> str:
        self.calls += 1
        result: str = self.result
        return result

    @asynccontextmanager
    async def __call__(
        self, binding: DestinationBinding, *, run_id: str, guard: DispatchGuard
    ) -> AsyncIterator[OpenDestination]:
        yield OpenDestination(writes=self, schema=parse_schema(DOCUMENT), request_timeout=0.0)


@pytest.mark.rules("P113", "P147", "G6")
@pytest.mark.parametrize("result", [None, "", "  ", False, 0, [], "another-id"], ids=repr)
async def test_ff23_invalid_destination_result_is_not_applied(real: RealWriter, result: Any) -> None:
    """diffsync, by contrast, counts a create that returns None as a success."""
    destination = SilentDestination(result)
    [first, _] = await real.commit(
        "run-1", [changed_manufacturer("Juniper", NODE_ID, description="x"), manufacturer("Cisco")]
    )
    await assert_nothing_applied(real, first, await real.writer(destination).drain("run-1", by="ada"))
    assert destination.calls == 1


@pytest.mark.rules("P113", "P125", "P126", "P138", "G6", "C50")
def test_ff23_cli_summary_counts_no_unconfirmed_creates(cli: CommandLine) -> None:
    cli.source({"name": "prod", "description": None}, {"name": "lab", "description": None})
    planned = cli.plan()
    cli.sandbox.faults.add(FaultRule(branch=cli.branch, answer=FaultAnswer.EMPTY_ID, write=False))
    summary = cli.summary(cli.apply(planned), 5)
    assert (summary["planned"], summary["applied"], summary["applied_operations"]) == (2, 0, [])
    assert (summary["unknown"], summary["not_attempted"]) == (1, 1)
    run_file = json.loads((cli.folder / "runs" / planned["run"] / "run.json").read_text())
    assert (run_file["status"], run_file["summary"]["applied_operations"]) == ("interrupted", [])
    assert cli.sandbox.store.count("BuiltinTag", branch=cli.branch) == 0
    assert not (cli.folder / "runs" / "tags" / "last-successful-rowcounts.json").exists()
    resumed = cli.summary(cli.run("resume", planned["run"], "--output", "json"), 0)
    assert len(resumed["applied_operations"]) == resumed["applied"] == 2
