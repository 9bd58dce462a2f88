"""The write surface depends only on destination-neutral types and on the public API of the SDK."""

from __future__ import annotations

import ast
import inspect
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from ledger.infrahub import destination
from ledger.infrahub.peers import InfrahubPeerResolver
from ledger.infrahub.write_surface import InfrahubWriteSurface, PeerResolver, PlannedWriteDestination
from scripts.paths import ROOT
from tests.support.fakes.scripted_infrahub import ScriptedInfrahub, applied, found, open_surface
from tests.support.plans.operations import create, one

MODULES = sorted(
    path for package in ("infrahub", "simulation") for path in (ROOT / "consumers" / package).rglob("*.py")
)


class DictionaryResolver:
    """A resolver that is independent of Infrahub."""

    def __init__(self, known: dict[str, str]) -> None:
        self.known = known
        self.calls: list[tuple[str, str]] = []

    async def resolve(self, *, peer_kind: str, identity: Mapping[str, Any], referring_operation_id: str) -> str:
        self.calls.append((peer_kind, referring_operation_id))
        return self.known[str(identity["name"])]

    def remember(self, kind: str, identity: Mapping[str, Any], node_id: str) -> None:
        self.known[str(identity["name"])] = node_id


@pytest.mark.rules("P9", "P10", "P76")
async def test_surface_accepts_any_resolver() -> None:
    server, resolver = ScriptedInfrahub(), DictionaryResolver({"dc1": "s-1"})
    server.enqueue(applied("LabDeviceUpsert", "d-1"))
    operation = create("LabDevice", {"name": "sw1"}, {"name": "sw1"}, one("site", "LabSite", name="dc1"))
    async with open_surface(server) as surface:
        await surface.apply_planned_operation(operation=operation, peers=resolver)
    assert resolver.calls == [("LabSite", operation.operation_id)]
    assert resolver.known["sw1"] == "d-1"


@pytest.mark.rules("P9", "P10")
def test_interface_does_not_mention_infrahub() -> None:
    names = {node.id for node in ast.walk(ast.parse(inspect.getsource(destination))) if isinstance(node, ast.Name)}
    assert not {name for name in names if "infrahub" in name.lower()}


@pytest.mark.rules("P15", "P6", "P7", "P68")
@pytest.mark.parametrize(
    ("declared", "implemented", "members"),
    [
        (PlannedWriteDestination, InfrahubWriteSurface, ("apply_planned_operation",)),
        (PeerResolver, InfrahubPeerResolver, ("resolve", "remember")),
    ],
)
def test_implementations_have_the_declared_signatures(
    declared: type, implemented: type, members: tuple[str, ...]
) -> None:
    for name in members:
        assert inspect.signature(getattr(implemented, name)) == inspect.signature(getattr(declared, name))


@pytest.mark.rules("P2", "P3", "P18")
async def test_write_reads_only_schema_and_peers() -> None:
    server = ScriptedInfrahub()
    server.enqueue(found("LabSite", {"id": "s-1", "name": {"value": "dc1"}}), applied("LabDeviceUpsert", "d-1"))
    async with open_surface(server) as surface:
        operation = create("LabDevice", {"name": "sw1"}, {"name": "sw1"}, one("site", "LabSite", name="dc1"))
        await surface.apply_planned_operation(operation=operation, peers=surface.new_peer_resolver())
    assert [request.url.path for request in server.requests] == ["/api/schema", "/graphql/lab1", "/graphql/lab1"]
    lookup, write = server.sent
    assert "limit: 2)" in lookup["query"]
    assert write["query"].startswith("mutation")


@pytest.mark.rules("P23", "P33", "P35", "P64", "P74")
@pytest.mark.parametrize("module", MODULES, ids=lambda path: path.stem)
def test_module_avoids_private_sdk_api_and_sdk_writes(module: Path) -> None:
    tree = ast.parse(module.read_text(encoding="utf-8"))
    for node in ast.walk(tree):
        if isinstance(node, ast.Attribute):
            own = isinstance(node.value, ast.Name) and node.value.id in ("self", "cls")
            private = node.attr.startswith("_") and not node.attr.endswith("__")
            assert own or not private, f"line {node.lineno}: {node.attr}"
            # The sandbox has its own store.
            on_sandbox = isinstance(node.value, ast.Name) and node.value.id == "sandbox"
            forbidden = ("save", "store", "generate_payload_create", "hfid")
            assert on_sandbox or node.attr not in forbidden, f"line {node.lineno}: {node.attr}"
        if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("infrahub_sdk"):
            assert not any(alias.name.startswith("_") for alias in node.names)


def test_module_list_covers_all_subpackages() -> None:
    assert {"write_surface", "peers", "transport", "reader"} <= {path.stem for path in MODULES}
    assert {"adapter", "client", "doctor", "simulation"} <= {path.parent.name for path in MODULES}
