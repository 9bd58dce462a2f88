"""Fetching and parsing of the live schema."""

from __future__ import annotations

import json
from typing import Any

import httpx
import pytest

from ledger.core.schema import parse_schema
from ledger.infrahub.errors import DestinationReadError
from scripts.paths import ROOT
from tests.contract.harness.schema import sandbox_document
from tests.support.fakes.scripted_infrahub import (
    ScriptedInfrahub,
    ScriptedResponse,
    graphql,
    lab_reader,
    open_surface,
    text,
)
from tests.support.plans.lab_schema import lab_document, lab_schema

REAL = json.loads((ROOT / "examples/data/schema-api.json").read_text(encoding="utf-8"))


class ScriptedSchemaServer(ScriptedInfrahub):
    """A fake server that also takes its schema responses from the script."""

    async def handle(self, request: httpx.Request) -> httpx.Response:
        self.requests.append(request)
        response = self.script.popleft()
        if isinstance(response, Exception):
            raise response
        return response(request) if callable(response) else response


@pytest.mark.rules("P18", "P43")
@pytest.mark.parametrize("document", [REAL, lab_document()], ids=["real", "lab"])
async def test_sdk_preserves_schema_document(document: dict[str, Any]) -> None:
    async with lab_reader(ScriptedInfrahub(schema_document=document)) as reader:
        assert await reader.schema() == parse_schema(document)


@pytest.mark.rules("P18")
async def test_schema_is_fetched_once() -> None:
    server = ScriptedInfrahub()
    async with lab_reader(server) as reader:
        assert await reader.schema() == await reader.schema() == lab_schema()
    assert [str(request.url) for request in server.requests] == ["http://infrahub.test/api/schema?branch=lab1"]


@pytest.mark.rules("P43")
def test_kinds_whose_key_crosses_a_relationship_are_read_from_the_schema() -> None:
    crossing = {
        kind.kind
        for kind in parse_schema(REAL).kinds.values()
        if kind.is_node and any(path.relationship for path in kind.human_friendly_id)
    }
    assert crossing >= {"InterfacePhysical", "InterfaceVirtual", "InterfaceLag", "IpamPrefix", "IpamIPAddress"}


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    "response",
    [
        text("broken", 500),
        text("<html>Sign in</html>"),
        graphql([1]),
        graphql({"nodes": "none"}),
        graphql({"nodes": [{"name": "x"}]}),
        graphql({"errors": ["Branch: lab1 not found."]}, 404),
        graphql({"detail": "no"}, 422),
        graphql({"errors": [{"message": "no"}]}, 401),
        httpx.ReadError("reset"),
        httpx.ConnectError("refused"),
    ],
    ids=lambda response: type(response).__name__,
)
async def test_g11_unreadable_schema_raises_read_error(response: ScriptedResponse) -> None:
    server = ScriptedSchemaServer()
    server.enqueue(response)
    async with lab_reader(server, attempts=1) as reader:
        with pytest.raises(DestinationReadError) as caught:
            await reader.schema()
    assert "http://infrahub.test [lab1]" in caught.value.checked
    assert caught.value.next_action


async def test_refused_connection_is_retried() -> None:
    server = ScriptedSchemaServer()
    server.enqueue(httpx.ConnectError("refused"), graphql(lab_document()))
    async with lab_reader(server) as reader:
        assert (await reader.schema()).node("LabSite") is not None


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    "response", [text("no", 401), text("away", 503), httpx.ConnectError("refused")], ids=["token", "fault", "refused"]
)
async def test_g11_next_action_differs_for_planning_and_apply(response: ScriptedResponse) -> None:
    planning, applying = ScriptedSchemaServer(), ScriptedSchemaServer()
    for server in (planning, applying):
        server.enqueue(response)
    with pytest.raises(DestinationReadError) as planning_error:
        async with lab_reader(planning, attempts=1) as reader:
            await reader.schema()
    with pytest.raises(DestinationReadError) as apply_error:
        async with open_surface(applying, attempts=1):
            raise AssertionError("the schema was fetched")
    assert not {"resume", "command"} & set(planning_error.value.next_action.split())
    assert {"resume", "command"} & set(apply_error.value.next_action.split())


@pytest.mark.rules("P40", "P43", "P59")
def test_key_constrained_only_by_generic_is_not_matched() -> None:
    """The contract cases show that Infrahub rejects a second upsert of such a kind."""
    kinds = parse_schema(sandbox_document()).kinds
    probes = {name: kinds[f"Probe{name}"] for name in ("Stall", "Booth", "Rack", "Vlan", "Port")}
    assert {name: kind.key_is_matched for name, kind in probes.items() if kind.human_friendly_id} == {
        "Stall": False,
        "Booth": True,
        "Rack": True,
        "Vlan": True,
    }
    assert [name for name, kind in probes.items() if kind.keyed_by_constraint_alone] == ["Stall", "Port"]
