"""Reading the protection of values with as little metadata as possible."""

from typing import Any

import httpx
import pytest

from ledger.infrahub.errors import (
    DestinationReadError,
    IncompleteExtractionError,
)
from ledger.infrahub.nodes import Protection
from ledger.plan.manifest import Account
from tests.support.fakes.scripted_infrahub import ScriptedInfrahub, graphql, lab_reader

NOC = Account(id="id-noc", name="noc")
FREE, PROTECTED = {"is_protected": False}, {"is_protected": True}
THEIRS = {**PROTECTED, "owner": {"id": NOC.id, "display_label": NOC.name}}
OURS = {**PROTECTED, "owner": {"id": "us", "display_label": "sync"}}


def page(field: str, alias: str = "page0", **values: Any) -> httpx.Response:
    edges = [{"node": {"id": node_id, field: value}} for node_id, value in values.items()]
    return graphql({"data": {alias: {"edges": edges}}})


async def read(field: str, ids: str, *responses: httpx.Response) -> tuple[list[Protection], list[str]]:
    """Return the protections of objects with one-letter ids, and the ids of each request."""
    server = ScriptedInfrahub()
    server.enqueue(*responses)
    async with lab_reader(server, page_size=3, attempts=1) as reader:
        protections = await reader.read_protections("LabDevice", {key: [field] for key in ids}, exclude_owner="us")
    assert "owner" not in server.sent[0]["query"]
    return protections, ["".join(next(iter(body["variables"].values()))) for body in server.sent]


async def test_unprotected_values_cost_one_request_per_batch() -> None:
    assert await read("mtu", "abcd", page("mtu", a=FREE, b=FREE, c=FREE), page("mtu", d=FREE)) == ([], ["abc", "d"])


async def test_owner_is_read_only_for_protected_values_of_others() -> None:
    responses = page("mtu", a=FREE, b=PROTECTED, c=PROTECTED), page("mtu", "mtu", b=None), page("mtu", c=THEIRS)
    assert await read("mtu", "abc", *responses) == ([Protection("c", "mtu", None, NOC)], ["abc", "bc", "c"])


async def test_changed_fields_of_a_kind_share_one_request() -> None:
    both = [{"node": {"id": key, "mtu": FREE, "name": FREE}} for key in "ab"]
    moved = [{"node": {"id": "b", "site": {"properties": FREE}}}]
    server = ScriptedInfrahub()
    server.enqueue(graphql({"data": {"page0": {"edges": both}, "page1": {"edges": moved}}}))
    fields = {"a": ["mtu", "name"], "b": ["mtu", "name", "site"]}
    async with lab_reader(server, attempts=1) as reader:
        assert await reader.read_protections("LabDevice", fields, exclude_owner="us") == []
    assert [body["variables"] for body in server.sent] == [{"page0": ["a", "b"], "page1": ["b"]}]


async def test_own_link_is_not_reported() -> None:
    links: dict[str, Any] = {"a": {"properties": OURS}, "b": {"properties": THEIRS}, "c": {"properties": None}}
    protections, _ = await read("site", "abc", page("site", **links), page("site", **links))
    assert protections == [Protection("b", "site", None, NOC)]


async def test_hidden_owner_does_not_hide_protection() -> None:
    tags = {"count": 1, "edges": [{"node": {"id": "t"}, "properties": PROTECTED}]}
    denied = graphql({"data": None, "errors": [{"message": "You do not have one of the following permissions"}]})
    protections, _ = await read("tags", "a", page("tags", a=tags), denied)
    assert protections == [Protection("a", "tags", "t", None)]


async def test_malformed_response_is_not_read_as_unprotected() -> None:
    with pytest.raises(DestinationReadError, match="malformed"):
        await read("mtu", "a", page("other", a=FREE))


@pytest.mark.rules("C37", "G11")
@pytest.mark.parametrize("listed", ["", "ab", "aab", "abcd"], ids=["empty", "short", "duplicate", "long"])
async def test_peer_list_to_change_must_match_its_count(listed: str) -> None:
    tags = {"count": 3, "edges": [{"node": {"id": tag}, "properties": None} for tag in listed]}
    server = ScriptedInfrahub()
    server.enqueue(graphql({"data": {"page0": {"edges": [{"node": {"id": "d-1", "tags": tags}}]}}}))
    async with lab_reader(server) as reader:
        with pytest.raises(IncompleteExtractionError, match="tags of LabDevice d-1"):
            await reader.read_protections("LabDevice", {"d-1": ["tags"]}, exclude_owner=None)
