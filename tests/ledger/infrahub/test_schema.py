"""Fetching, parsing and caching of the schema."""

import json
from pathlib import Path
from typing import Any

import httpx
import pytest

from ledger.core.schema import parse_schema
from ledger.infrahub.errors import (
    DestinationReadError,
    DestinationUnavailableError,
)
from ledger.infrahub.reader import open_reader
from ledger.infrahub.server import SchemaCache
from scripts.paths import ROOT
from tests.support.fakes.scripted_infrahub import (
    ScriptedInfrahub,
    ScriptedResponse,
    graphql,
    lab_reader,
    lab_settings,
    text,
)
from tests.support.plans.lab_schema import lab_document, lab_schema, node
from tests.support.servers.probe_kinds import sandbox_document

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


@pytest.mark.parametrize(
    "response",
    [
        text("broken", 500),
        text("<html>Sign in</html>"),
        graphql([1]),
        graphql({"nodes": "none"}),
        graphql({"nodes": [{"name": "x"}]}),
        graphql({"errors": ["Branch: lab1 not found."]}, 404),
        graphql({**lab_document(), "nodes": [node("Lab", "A{b}", attributes=[])]}),
        graphql({"errors": [{"message": "no"}]}, 401),
        httpx.ReadError("reset"),
        httpx.ConnectError("refused"),
    ],
    ids=lambda response: type(response).__name__,
)
async def test_unreadable_schema_raises_read_error(response: ScriptedResponse) -> None:
    server = ScriptedSchemaServer()
    server.enqueue(response)
    async with lab_reader(server, attempts=1) as reader:
        with pytest.raises(DestinationReadError) as caught:
            await reader.schema()
    assert "http://infrahub.test [lab1]" in caught.value.message
    assert caught.value.next_action


@pytest.mark.rules("P40", "P43", "P59")
def test_key_constrained_only_by_generic_is_not_matched() -> None:
    """The contract cases show that Infrahub refuses a second upsert of such a kind."""
    kinds = parse_schema(sandbox_document()).kinds
    probes = {name: kinds[f"Probe{name}"] for name in ("Stall", "Booth", "Rack", "Vlan", "Port")}
    assert {name: kind.key_is_matched for name, kind in probes.items() if kind.human_friendly_id} == {
        "Stall": False,
        "Booth": True,
        "Rack": True,
        "Vlan": True,
    }
    assert [name for name, kind in probes.items() if kind.keyed_by_constraint_alone] == ["Stall", "Port"]


async def fetch_with_cache(cache: SchemaCache, *responses: ScriptedResponse) -> list[str]:
    """Fetch the schema and return the paths that were requested."""
    server = ScriptedSchemaServer()
    server.enqueue(*responses, graphql(lab_document()))
    async with open_reader(lab_settings(attempts=1), factory=server.new_transport, schema_cache=cache) as reader:
        assert await reader.schema() == lab_schema()
    return [request.url.path for request in server.requests]


SUMMARY = graphql({"main": lab_document()["main"]})
HASH_ONLY = ["/api/schema/summary"]
HASH_AND_SCHEMA = ["/api/schema/summary", "/api/schema"]


@pytest.mark.rules("P18", "P63")
async def test_schema_is_fetched_only_if_its_hash_has_changed(tmp_path: Path) -> None:
    cache = SchemaCache(tmp_path)
    assert await fetch_with_cache(cache, SUMMARY) == HASH_AND_SCHEMA
    assert await fetch_with_cache(cache, SUMMARY) == HASH_ONLY
    assert await fetch_with_cache(SchemaCache(tmp_path), SUMMARY) == HASH_ONLY
    assert await fetch_with_cache(cache, graphql({"main": "changed"})) == HASH_AND_SCHEMA
    assert await fetch_with_cache(cache, text("no such route", 404)) == HASH_AND_SCHEMA


async def test_broken_cache_only_costs_a_request(tmp_path: Path) -> None:
    await fetch_with_cache(SchemaCache(tmp_path), SUMMARY)
    (file,) = tmp_path.iterdir()
    file.write_text(file.read_text()[:100])
    assert await fetch_with_cache(SchemaCache(tmp_path), SUMMARY) == HASH_AND_SCHEMA
    assert await fetch_with_cache(SchemaCache(file / "not a folder"), SUMMARY) == HASH_AND_SCHEMA


def test_cache_folder_is_pruned(tmp_path: Path) -> None:
    cache = SchemaCache(tmp_path)
    for number in range(20):
        cache.add(f"http://{number}.test", {}, lab_schema())
    assert len(list(tmp_path.iterdir())) == 16


async def test_unavailable_server_is_not_asked_for_the_schema_too() -> None:
    with pytest.raises(DestinationUnavailableError):
        await fetch_with_cache(SchemaCache(), text("away", 503))
