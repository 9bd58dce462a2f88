"""Fuzzing of peer lookups, which must return the right peer or raise an expected error."""

from __future__ import annotations

import copy
from collections.abc import Mapping
from random import Random
from typing import Any

from ledger.infrahub.errors import OutcomeUnknownError, ProvenUnwrittenError
from ledger.infrahub.write_surface import InfrahubWriteSurface
from tests.security.fuzz.responses.documents import corrupt, mutate, serialize
from tests.security.fuzz.responses.generate import build_intact, draw_response, randomize_transfer
from tests.security.fuzz.responses.leaks import echoes, leaks
from tests.security.fuzz.responses.oracle import Form
from tests.security.fuzz.responses.results import CaseResult, check_error_text
from tests.security.fuzz.responses.server import FuzzResponse, FuzzTransport
from tests.security.fuzz.responses.strict_json import read_strictly

_OPERATION = "op_0000000000000001"
_SITE = ("LabSite", {"name": "dc1"}, {"name": {"value": "dc1"}})
_TAG = ("BuiltinTag", {"name": "0"}, {"name": {"value": "0"}})
_RACK = (
    "LabRack",
    {"name": "r1", "site": {"peer_kind": "LabSite", "identity": {"name": "dc1"}}},
    {"site": {"node": {"name": {"value": "dc1"}}}, "name": {"value": "r1"}},
)
_VLAN = ("LabVlan", {"vid": 1}, {"vid": {"value": 1}})
PEERS: tuple[tuple[str, dict[str, Any], dict[str, Any]], ...] = (_SITE, _TAG, _RACK, _VLAN)
"""The kind, identity and matching node fields of each peer."""


class Lookups:
    """Runs peer lookups against generated responses."""

    def __init__(self, surface: InfrahubWriteSurface, layer: FuzzTransport, token: str) -> None:
        self._surface = surface
        self._layer = layer
        self._token = token

    async def run_random(self, random: Random) -> CaseResult:
        """Generate and run one case."""
        kind, identity, values = random.choice(PEERS)
        return await self.check(kind, identity, values, self._draw_response(random, kind, values))

    async def check(self, kind: str, identity: Mapping[str, Any], values: Any, response: FuzzResponse) -> CaseResult:
        """Run one lookup and compare it with the expected result."""
        self._layer.response = lambda _request: response
        expected = self._peer(kind, values, response)
        try:
            result: str | None = await self._surface.new_peer_resolver().resolve(
                peer_kind=kind, identity=identity, referring_operation_id=_OPERATION
            )
            outcome, violation = "peer bound", ""
        except (ProvenUnwrittenError, OutcomeUnknownError) as error:
            result, outcome, violation = (
                None,
                f"peer refused, {type(error).__name__}",
                check_error_text(error, self._token),
            )
            if isinstance(error, OutcomeUnknownError) and error.sent:
                violation = violation or "a look-up is called a write"
        except Exception as error:  # noqa: BLE001  # Any other exception is a finding.
            result, outcome, violation = None, "defect", f"{type(error).__name__}: {error}"
        if result != expected:
            violation = f"resolved {result}, expected {expected}; {violation}"
        return CaseResult(f"look-up, {response.name}", outcome, response.size, violation)

    def _peer(self, kind: str, values: Any, response: FuzzResponse) -> str | None:
        """Return the expected peer id. The response must contain one matching object and no other (FF20)."""
        document: Any = (
            read_strictly(response.decoded) if response.decoded is not None and response.status == 200 else None
        )
        match document:
            case {"data": dict() as data, **rest} if "errors" not in rest and isinstance(data.get(kind), dict):
                edges = data[kind].get("edges")
            case _:
                return None
        if not isinstance(edges, list) or echoes(response.decoded or b"", self._token):
            return None
        nodes = [edge.get("node") if isinstance(edge, dict) else None for edge in edges]
        ids = {node["id"] if isinstance(node, dict) and _is_id(node.get("id")) else None for node in nodes}
        return ids.pop() if len(ids) == 1 and all(_matches(node, values) for node in nodes) else None

    def _draw_response(self, random: Random, kind: str, values: Any) -> FuzzResponse:
        if random.random() < 0.2:
            return draw_response(random, Form(kind, "create", None), self._token)
        nodes = [
            {"node": {"id": f"node-{n}", **copy.deepcopy(values)}}
            for n in random.choice([[1], [1], [1], [], [1, 2], [1, 1]])
        ]
        text = serialize(random, _mutate(random, {"data": {kind: {"edges": nodes}}}, self._token))
        if random.random() < 0.2 and not leaks(text.decode("utf-8", "replace"), self._token):
            text = corrupt(random, text)
        return randomize_transfer(random, build_intact(f"{len(nodes)} found", text))


def _mutate(random: Random, document: Any, token: str) -> Any:
    for _ in range(random.choice([0, 1, 1, 2])):
        document = mutate(random, document, token)
    return document


def _is_id(value: Any) -> bool:
    return isinstance(value, str) and 0 < len(value) <= 128 and all("!" <= letter <= "~" for letter in value)


def _matches(node: Any, values: Any) -> bool:
    """Return whether a node has the values with the same types, ignoring other fields."""
    if isinstance(values, dict):
        return isinstance(node, dict) and all(_matches(node.get(name), value) for name, value in values.items())
    return type(node) is type(values) and bool(node == values)
