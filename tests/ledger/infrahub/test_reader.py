"""Pagination, and the detection of incomplete reads."""

from typing import Any

import httpx
import pytest

from ledger.core.exit_codes import ExitCode
from ledger.infrahub.errors import (
    DestinationReadError,
    IncompleteExtractionError,
)
from ledger.infrahub.nodes import FieldSelection, ObservedObject, PeerPointer
from ledger.plan.errors import SchemaMismatchError, SecretValueRefusedError
from ledger.plan.manifest import Account
from tests.support.fakes.scripted_infrahub import ScriptedInfrahub, found, graphql, lab_reader, text
from tests.support.plans.lab_schema import attribute, node

NAME = FieldSelection(attributes=("name",))


def page(kind: str, ids: list[str], *, count: int, **fields: Any) -> httpx.Response:
    nodes = [{"id": node_id, "__typename": kind, "name": {"value": node_id}, **fields} for node_id in ids]
    return graphql({"data": {kind: {"count": count, "edges": [{"node": item} for item in nodes]}}})


def peers(*ids: str) -> dict[str, Any]:
    return {"edges": [{"node": {"id": node_id, "__typename": "BuiltinTag"}} for node_id in ids]}


async def read_all(
    server: ScriptedInfrahub, kind: str = "LabSite", fields: FieldSelection = NAME, **changes: Any
) -> list[ObservedObject]:
    async with lab_reader(server, **{"page_size": 3, **changes}) as reader:
        return [observed async for observed in reader.read(kind, fields)]


async def expect_incomplete(
    server: ScriptedInfrahub, *responses: httpx.Response, **options: Any
) -> IncompleteExtractionError:
    server.enqueue(*responses)
    with pytest.raises(IncompleteExtractionError) as caught:
        await read_all(server, **options)
    assert caught.value.exit_code is ExitCode.REFUSED
    return caught.value


async def test_pages_overlap_by_one_object() -> None:
    server = ScriptedInfrahub()
    server.enqueue(
        page("LabSite", ["a", "b", "c"], count=6),
        page("LabSite", ["c", "d", "e"], count=6),
        page("LabSite", ["e", "f"], count=6),
    )
    assert [observed.id for observed in await read_all(server)] == ["a", "b", "c", "d", "e", "f"]
    assert [body["variables"] for body in server.sent] == [{"offset": n, "limit": 3} for n in (0, 2, 4)]
    assert {body["query"] for body in server.sent} == {
        "query Page($offset: Int!, $limit: Int!) { LabSite(offset: $offset, limit: $limit, order: { disable: true }) "
        "{ count edges { node { id __typename name { value } } } } }"
    }


async def test_values_and_peers_are_not_normalized() -> None:
    server = ScriptedInfrahub()
    fields = FieldSelection(attributes=("name", "mtu", "extra"), one=("site", "rack"), many=("tags",))
    server.enqueue(
        page(
            "LabDevice",
            ["d-1"],
            count=1,
            mtu={"value": None},
            extra={"value": {"a": [1, True]}},
            site={"node": {"id": "s-1", "__typename": "LabSite"}},
            rack={"node": None},
            tags=peers("t-1", "t-2"),
        )
    )
    assert await read_all(server, "LabDevice", fields) == [
        ObservedObject(
            kind="LabDevice",
            id="d-1",
            attributes={"name": "d-1", "mtu": None, "extra": {"a": [1, True]}},
            one={"site": PeerPointer("LabSite", "s-1"), "rack": None},
            many={"tags": (PeerPointer("BuiltinTag", "t-1"), PeerPointer("BuiltinTag", "t-2"))},
        )
    ]


@pytest.mark.rules("C37", "G11")
async def test_repeated_object_error_names_kind_and_id() -> None:
    error = await expect_incomplete(
        ScriptedInfrahub(), page("LabSite", ["a", "b", "c"], count=5), page("LabSite", ["c", "b", "e"], count=5)
    )
    assert all(part in error.message for part in ("LabSite", "b is listed twice"))


@pytest.mark.rules("C37")
async def test_pages_with_fewer_objects_than_the_counts_around_them_fail_the_read() -> None:
    server = ScriptedInfrahub()
    for _ in range(4):
        server.enqueue(graphql({"data": {"LabSite": build_count(2)}}), page("LabSite", ["a"], count=1))
    async with lab_reader(server) as reader:
        await reader.counts(["LabSite"])
        with pytest.raises(IncompleteExtractionError, match="counts 2 objects, but lists 1"):
            await reader.read_timestamps("LabSite")


@pytest.mark.rules("C37")
async def test_object_that_is_counted_but_not_returned_is_not_taken_for_deleted() -> None:
    server = ScriptedInfrahub()
    server.enqueue(found("LabSite"), graphql({"data": {"LabSite": {"count": 1}}}))
    async with lab_reader(server) as reader:
        with pytest.raises(IncompleteExtractionError, match="does not list"):
            await anext(reader.read_by_id("LabSite", NAME, ["a"]))


@pytest.mark.rules("C37")
async def test_duplicate_within_page_is_detected() -> None:
    await expect_incomplete(ScriptedInfrahub(), page("LabSite", ["a", "a"], count=2))


async def test_peer_lists_are_requested_without_limit_or_count() -> None:
    server = ScriptedInfrahub()
    server.enqueue(page("LabDevice", ["d-1"], count=1, tags=peers(*"abcde")))
    (observed,) = await read_all(server, "LabDevice", FieldSelection(many=("tags",)))
    assert [peer.id for peer in observed.many["tags"]] == list("abcde")
    assert " tags { edges " in server.sent[0]["query"]


@pytest.mark.rules("C37")
async def test_repeated_peer_is_reported() -> None:
    response = page("LabDevice", ["d-1"], count=1, tags=peers("t-1", "t-1"))
    error = await expect_incomplete(
        ScriptedInfrahub(), response, kind="LabDevice", fields=FieldSelection(many=("tags",))
    )
    assert "d-1" in error.message


@pytest.mark.parametrize(
    "response",
    [
        page("LabSite", ["a"], count=1, name=None),
        page("LabSite", ["a"], count=1, name={}),
        page("LabSite", [""], count=1),
        graphql({"data": {"LabSite": {"edges": []}}}),
        graphql({"data": {"LabSite": {"count": "1", "edges": []}}}),
        graphql({"data": {"LabSite": None}}),
        graphql({"data": {}}),
        graphql({"data": {"LabSite": {"count": 1, "edges": [None]}}}),
        text("broken", 500),
        graphql({"errors": [{"message": "At most, one relationship expected"}], "data": None}),
    ],
)
@pytest.mark.rules("G11")
async def test_unreadable_page_is_not_treated_as_empty(response: httpx.Response) -> None:
    server = ScriptedInfrahub()
    server.enqueue(response)
    with pytest.raises(DestinationReadError, match="LabSite"):
        await read_all(server, attempts=1)


@pytest.mark.parametrize(
    ("kind", "fields", "refusal"),
    [
        ("LabGone", NAME, SchemaMismatchError),
        ("LabPlace", NAME, SchemaMismatchError),
        ("LabSite", FieldSelection(attributes=("colour",)), SchemaMismatchError),
        ("LabDevice", FieldSelection(attributes=("site",)), SchemaMismatchError),
        ("LabDevice", FieldSelection(one=("tags",)), SchemaMismatchError),
        ("LabDevice", FieldSelection(many=("site",)), SchemaMismatchError),
        ("LabDevice", FieldSelection(one=("name",)), SchemaMismatchError),
        ("LabDevice", FieldSelection(attributes=("secret",)), SecretValueRefusedError),
    ],
    ids=str,
)
@pytest.mark.rules("G12", "G11")
async def test_unknown_or_secret_field_is_rejected_before_query(
    kind: str, fields: FieldSelection, refusal: type[Exception]
) -> None:
    server = ScriptedInfrahub()
    with pytest.raises(refusal):
        await read_all(server, kind, fields)
    assert server.sent == []


async def test_objects_of_several_kinds_are_counted_in_one_request() -> None:
    server = ScriptedInfrahub()
    server.enqueue(graphql({"data": {"LabSite": build_count(7), "LabDevice": build_count(0)}}))
    async with lab_reader(server) as reader:
        assert str(reader.binding) == "http://infrahub.test [lab1]"
        assert await reader.counts(("LabSite", "LabDevice")) == {"LabSite": 7, "LabDevice": 0}
        with pytest.raises(SchemaMismatchError):
            await reader.counts(("LabSite", "LabGone"))
    assert len(server.sent) == 1


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    "response",
    [
        {"count": None, "edges": []},
        {"count": 7},
        {"count": 0, "edges": None},
        {"count": 0, "edges": [{"node": {"id": "1"}}]},
        {"count": 7, "edges": []},
        None,
    ],
    ids=str,
)
async def test_missing_or_inconsistent_count_is_rejected(response: Any) -> None:
    server = ScriptedInfrahub()
    server.enqueue(graphql({"data": {"LabDevice": build_count(0), "LabSite": response}}))
    async with lab_reader(server) as reader:
        with pytest.raises(DestinationReadError, match="malformed") as caught:
            await reader.counts(("LabDevice", "LabSite"))
    assert "LabSite" in caught.value.message


def build_count(number: int) -> dict[str, Any]:
    return {"count": number, "edges": [{"node": {"id": "1"}}] * min(number, 1)}


async def test_page_size_is_halved_while_responses_are_too_large(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ledger.infrahub.gateway.MAX_RESPONSE_BYTES", 100_000)
    too_large = text("x" * 100_001)
    server = ScriptedInfrahub()
    server.enqueue(too_large, too_large, page("LabSite", ["a"], count=1))
    assert len(await read_all(server, page_size=8)) == 1
    assert [body["variables"]["limit"] for body in server.sent] == [8, 4, 2]


@pytest.mark.parametrize(("nodes", "expected"), [([{"id": "a-1"}], Account(id="a-1", name="noc")), ([], None)])
async def test_account_is_found_by_name(nodes: list[dict[str, str]], expected: Account | None) -> None:
    server = ScriptedInfrahub()
    server.schema_document["nodes"].append(node("Core", "Account", attributes=[attribute("name")]))
    server.enqueue(found("CoreAccount", *nodes))
    async with lab_reader(server) as reader:
        assert await reader.find_account("noc", group=False) == expected
        assert await reader.find_account("noc", group=True) is None
