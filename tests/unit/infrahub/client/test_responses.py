# mypy: ignore-errors
"""Strict parsing of pages, lookups and schemas."""

from __future__ import annotations

import copy
from typing import Any

import httpx
import pytest

from ledger.core.errors import ConfigurationError
from ledger.core.schema import Attribute, parse_schema
from ledger.infrahub import bodies
from ledger.infrahub.errors import DestinationReadError, PeerNotFoundError
from ledger.infrahub.objects import FieldSelection
from ledger.infrahub.responses import MAX_NESTING, Event, Exchange, Shape, parse_body
from ledger.plan.validation.attribute_values import check_value
from tests.support.fakes.scripted_infrahub import ScriptedInfrahub, found, graphql, lab_reader, open_surface
from tests.support.plans.lab_schema import lab_document
from tests.unit.infrahub.adapter.test_reader import page, read_all

DEVICE = FieldSelection(attributes=("name",), many=("tags",))


def build_page(**changes: Any) -> httpx.Response:
    document = {"count": 1, "edges": [{"node": {"id": "a", "__typename": "LabSite", "name": {"value": "a"}}}]}
    return graphql({"data": {"LabSite": {**document, **changes}}})


def build_edges(**changes: Any) -> list[Any]:
    return [{"node": {"id": "a", "__typename": "LabSite", "name": {"value": "a"}, **changes}}]


@pytest.mark.rules("G11", "C37")
@pytest.mark.parametrize(
    "changes",
    [
        {"count": 0, "edges": {}},
        {"count": 0, "edges": ""},
        {"count": 0, "edges": None},
        {"count": True},
        {"count": -1},
        {"count": 1.0},
        {"edges": build_edges(__typename="LabRack")},
        {"edges": build_edges(__typename=None)},
        {"edges": build_edges(id="a b")},
        {"edges": build_edges(id="a\x00")},
        {"edges": build_edges(id="\ud800")},
        {"edges": build_edges(id="x" * 129)},
        {"edges": build_edges(id=7)},
        {"edges": build_edges(name=None)},
        {"edges": build_edges(name={})},
        {"edges": {"node": build_edges()[0]["node"]}},
    ],
    ids=str,
)
async def test_ff01_malformed_page_is_rejected(changes: dict[str, Any]) -> None:
    server = ScriptedInfrahub()
    server.enqueue(build_page(**changes))
    with pytest.raises(DestinationReadError):
        await read_all(server)


@pytest.mark.parametrize("edges", [{}, "", None, 0])
async def test_ff21_malformed_peer_list_is_not_read_as_empty(edges: Any) -> None:
    server = ScriptedInfrahub()
    server.enqueue(page("LabDevice", ["d-1"], count=1, tags={"count": 0, "edges": edges}))
    with pytest.raises(DestinationReadError):
        await read_all(server, "LabDevice", DEVICE)


async def test_oversized_page_is_retried_with_smaller_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    ids = [f"id-{number:03d}" for number in range(20)]

    def response(request: httpx.Request) -> httpx.Response:
        variables = server.sent[-1]["variables"]
        start = variables["offset"]
        return page("LabSite", ids[start : start + variables["limit"]], count=len(ids))

    server = ScriptedInfrahub()
    server.enqueue(*[response] * 40)
    async with lab_reader(server, page_size=16) as reader:
        await reader.schema()
        monkeypatch.setattr(bodies, "MAX_BYTES", 600)
        read = [observed.id async for observed in reader.read("LabSite", FieldSelection(attributes=("name",)))]
    assert read == ids
    assert [body["variables"]["limit"] for body in server.sent][:4] == [16, 8, 4, 4]


async def test_single_oversized_object_raises_read_error(monkeypatch: pytest.MonkeyPatch) -> None:
    server = ScriptedInfrahub()
    server.enqueue(*[page("LabSite", ["a"], count=1)] * 10)
    async with lab_reader(server, page_size=16, attempts=3) as reader:
        await reader.schema()
        monkeypatch.setattr(bodies, "MAX_BYTES", 20)
        with pytest.raises(DestinationReadError, match="response is too large"):
            _ = [observed async for observed in reader.read("LabSite", FieldSelection(attributes=("name",)))]
    assert [body["variables"]["limit"] for body in server.sent] == [16, 8, 4, 2], "the request is not retried"


@pytest.mark.rules("P77", "P79", "P80")
@pytest.mark.parametrize(
    "node",
    [
        {"id": "\ud800", "name": {"value": "a"}},
        {"id": "a\nb", "name": {"value": "a"}},
        {"id": "s" * 200, "name": {"value": "a"}},
        {"id": "s-1", "name": {"value": "\ud800"}},
        {"id": "s-1", "name": {"value": {"deep": ["er"]}}},
        {"id": "s-1", "name": {"value": 10**600}},
    ],
    ids=lambda node: repr(node)[:50],
)
async def test_ff20_malformed_lookup_result_is_not_used(node: dict[str, Any]) -> None:
    server = ScriptedInfrahub()
    server.enqueue(found("LabSite", node))
    async with open_surface(server) as surface:
        with pytest.raises(PeerNotFoundError):
            await surface.new_peer_resolver().resolve(
                peer_kind="LabSite", identity={"name": "a"}, referring_operation_id="op_0000000000000001"
            )


@pytest.mark.rules("P79", "P80")
@pytest.mark.parametrize("shown", [True, 1.0, "1", [1], None])
async def test_ff16_lookup_compares_value_types(shown: Any) -> None:
    for value, bound in ((1, True), (shown, False)):
        server = ScriptedInfrahub()
        server.enqueue(found("LabVlan", {"id": "v-1", "vid": {"value": value}}))
        async with open_surface(server) as surface:
            lookup = surface.new_peer_resolver().resolve(
                peer_kind="LabVlan", identity={"vid": 1}, referring_operation_id="op_0000000000000001"
            )
            if bound:
                assert await lookup == "v-1"
                continue
            with pytest.raises(PeerNotFoundError):
                await lookup


def _build_schema(place: str, name: Any) -> dict[str, Any]:
    document = copy.deepcopy(lab_document())
    site = document["nodes"][0]
    if place == "kind":
        site["kind"] = name
    else:
        site["attributes"].append({**site["attributes"][0], "name": name})
    return document


@pytest.mark.rules("G11", "P18")
@pytest.mark.parametrize("place", ["kind", "attribute"])
@pytest.mark.parametrize(
    "name", ["Lab Site", "LabSite(x: 1) { id }", "Lab-Site", "1Site", "LabSité", "\ud800", 7, ["x"], " "]
)
def test_ff14_schema_with_invalid_graphql_name_is_rejected(place: str, name: Any) -> None:
    with pytest.raises(ConfigurationError):
        parse_schema(_build_schema(place, name))


async def test_g11_schema_with_lone_surrogate_is_rejected() -> None:
    document = lab_document()
    document["nodes"][0]["attributes"][1]["enum"] = ["\ud800"]
    async with lab_reader(ScriptedInfrahub(schema_document=document)) as reader:
        with pytest.raises(DestinationReadError):
            await reader.schema()


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    "regex", ["(", "a{99999999999999999999}", "(" * 5000 + ")" * 5000], ids=["open", "huge", "deep"]
)
def test_g11_invalid_regex_is_reported_as_schema_problem(regex: str) -> None:
    (fault,) = check_value(Attribute(name="name", kind="Text", regex=regex), "value")
    assert "a valid pattern in the schema" in fault.expected


@pytest.mark.rules("G5")
@pytest.mark.parametrize(("levels", "read"), [(1, True), (MAX_NESTING, True), (MAX_NESTING + 1, False), (900, False)])
@pytest.mark.parametrize(("opens", "closes"), [(b"[", b"]"), (b'{"a":', b"}")], ids=["lists", "objects"])
def test_g05_nesting_limit_is_exact(levels: int, read: bool, opens: bytes, closes: bytes) -> None:
    """The limit ensures that serializing a response again cannot overflow the stack."""
    inner = levels - 1
    body = b'{"data":' + opens * inner + b"0" + closes * inner + b"}"
    shape = parse_body(Exchange(Event.RESPONDED, status=200, body=body)).shape
    assert (shape is not Shape.NOT_JSON) is read
    wide = b'{"data":[' + b"[]," * 5000 + b"{}]}"
    assert parse_body(Exchange(Event.RESPONDED, status=200, body=wide)).shape is Shape.DATA_UNUSABLE
