"""Replacing peers, reverse edges and invalid relationship input."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.harness.graphql_client import GraphQLClient, values
from tests.support.servers.sandbox import RunningSandbox, dump_store

pytestmark = pytest.mark.contract

UNKNOWN_ID = "2ea9bd29-0000-4000-8000-000000000000"


@pytest.fixture
def tags(lab: GraphQLClient) -> list[str]:
    return [lab.write("LabTagUpsert", values(name=name)) for name in ("a", "b", "c")]


def _tags(lab: GraphQLClient, site: str) -> list[str]:
    edges = lab.node("LabSite", site, "tags { edges { node { id } } }")["tags"]["edges"]
    return [edge["node"]["id"] for edge in edges]


def _pointers(ids: list[str]) -> list[dict[str, str]]:
    return [{"id": node_id} for node_id in ids]


def test_many_replaces_the_whole_set_and_absent_keeps_it(lab: GraphQLClient, tags: list[str]) -> None:
    a, b, c = tags
    site = lab.write("LabSiteUpsert", {**values(name="s"), "tags": _pointers([a, b])})
    lab.write("LabSiteUpsert", {"id": site, "tags": _pointers([c, a, c])})
    assert sorted(_tags(lab, site)) == sorted([a, c])
    lab.write("LabSiteUpsert", {"id": site, **values(description="d")})
    assert sorted(_tags(lab, site)) == sorted([a, c])


@pytest.mark.parametrize("empty", [[], None, [None]])
def test_empty_or_null_input_clears_peers(lab: GraphQLClient, tags: list[str], empty: list[None] | None) -> None:
    site = lab.write("LabSiteUpsert", {**values(name="s"), "tags": _pointers(tags)})
    lab.write("LabSiteUpsert", {"id": site, "tags": empty})
    assert _tags(lab, site) == []


def test_null_in_peer_list_is_dropped(lab: GraphQLClient, tags: list[str]) -> None:
    site = lab.write("LabSiteUpsert", {**values(name="s"), "tags": [{"id": tags[0]}, None]})
    assert _tags(lab, site) == [tags[0]]


def test_edge_is_visible_from_both_sides(lab: GraphQLClient) -> None:
    site = lab.write("LabSiteUpsert", values(name="s"))
    rack = lab.write("LabRackUpsert", {**values(name="r"), "site": {"id": site}})
    read = lab.node("LabSite", site, "racks { count edges { node { id __typename } } }")
    assert read == {"racks": {"count": 1, "edges": [{"node": {"id": rack, "__typename": "LabRack"}}]}}
    other = lab.write("LabSiteUpsert", values(name="t", asset="1"))
    lab.write("LabRackUpsert", {"id": rack, "site": {"id": other}})
    assert lab.node("LabSite", site, "racks { count }") == {"racks": {"count": 0}}
    assert lab.node("LabSite", other, "racks { count }") == {"racks": {"count": 1}}


def test_self_relationship_keeps_direction(lab: GraphQLClient) -> None:
    parent = lab.write("LabSiteUpsert", values(name="p"))
    child = lab.write("LabSiteUpsert", {**values(name="c", asset="1"), "parent": {"id": parent}})
    below = "parent { node { id } } children { edges { node { id } } }"
    assert lab.node("LabSite", parent, below) == {
        "parent": {"node": None},
        "children": {"edges": [{"node": {"id": child}}]},
    }
    assert lab.node("LabSite", child, below) == {"parent": {"node": {"id": parent}}, "children": {"edges": []}}


def test_self_reference_reads_as_empty(lab: GraphQLClient) -> None:
    site = lab.write("LabSiteUpsert", values(name="s"))
    lab.write("LabSiteUpsert", {"id": site, "parent": {"id": site}})
    read = lab.node("LabSite", site, "parent { node { id } } children { count }")
    assert read == {"parent": {"node": None}, "children": {"count": 0}}
    lab.mutate("LabSiteDelete", {"id": site}, "ok")
    assert lab.node("LabSite", site, "id") is None


def test_one_null_clears_an_optional_peer(lab: GraphQLClient) -> None:
    parent = lab.write("LabSiteUpsert", values(name="p"))
    child = lab.write("LabSiteUpsert", {**values(name="c", asset="1"), "parent": {"id": parent}})
    lab.write("LabSiteUpsert", {"id": child, "parent": None})
    assert lab.node("LabSite", child, "parent { node { id } }") == {"parent": {"node": None}}


def test_mandatory_peer_cannot_be_cleared(lab: GraphQLClient) -> None:
    site = lab.write("LabSiteUpsert", values(name="s"))
    device = lab.write("LabDeviceUpsert", {**values(name="d"), "site": {"id": site}})
    error = lab.refused("LabDeviceUpsert", {"id": device, "site": None})
    assert error["message"] == "Too few relationships, min 1 at site"


def test_create_accepts_null_mandatory_peer(lab: GraphQLClient) -> None:
    device = lab.write("LabDeviceUpsert", {**values(name="d"), "site": None})
    assert lab.node("LabDevice", device, "site { node { id } }") == {"site": {"node": None}}


@pytest.mark.parametrize(
    ("pointer", "identifier"), [({"id": UNKNOWN_ID}, UNKNOWN_ID), ({"id": "s"}, "s"), ({"hfid": ["zzz"]}, "zzz")]
)
def test_missing_peer_error_has_peer_kind_and_id(lab: GraphQLClient, pointer: dict[str, Any], identifier: str) -> None:
    error = lab.refused("LabDeviceUpsert", {**values(name="d"), "site": pointer})
    assert error["extensions"]["code"] == "NODE_NOT_FOUND"
    assert error["extensions"]["data"] == {"node_kind": "LabSite", "identifier": identifier}
    assert error["path"] == ["LabDeviceUpsert"]


def test_stale_id_is_reported_before_missing_peer(lab: GraphQLClient) -> None:
    error = lab.refused("LabDeviceUpsert", {"id": UNKNOWN_ID, "site": {"id": "gone"}})
    assert error["extensions"]["data"] == {"node_kind": "LabDevice", "identifier": UNKNOWN_ID}


def test_missing_peer_writes_nothing(lab: GraphQLClient, tags: list[str], sandbox: RunningSandbox) -> None:
    site = lab.write("LabSiteUpsert", {**values(name="s"), "tags": _pointers(tags[:1])})
    before = dump_store(sandbox.store)
    lab.refused("LabSiteUpsert", {"id": site, **values(description="x"), "tags": _pointers([tags[1], UNKNOWN_ID])})
    assert dump_store(sandbox.store) == before


def test_peer_of_the_wrong_kind_is_rejected(lab: GraphQLClient, tags: list[str]) -> None:
    error = lab.refused("LabDeviceUpsert", {**values(name="d"), "site": {"id": tags[0]}})
    assert error["extensions"]["code"] == "ATTRIBUTE_CONSTRAINT_VIOLATION"
    assert error["extensions"]["data"]["field_name"] == "site"


def test_generic_accepts_all_its_kinds(lab: GraphQLClient) -> None:
    site = lab.write("LabSiteUpsert", values(name="s"))
    cabinet = lab.write("LabCabinetUpsert", {**values(name="c"), "site": {"id": site}})
    device = {**values(name="d"), "site": {"id": site}, "place": {"hfid": ["s", "c"]}}
    read = lab.node("LabDevice", lab.write("LabDeviceUpsert", device), "place { node { id __typename } }")
    assert read == {"place": {"node": {"id": cabinet, "__typename": "LabCabinet"}}}


def test_id_takes_precedence_over_hfid(lab: GraphQLClient) -> None:
    first = lab.write("LabSiteUpsert", values(name="s"))
    lab.write("LabSiteUpsert", values(name="t", asset="1"))
    device = {**values(name="d"), "site": {"id": first, "hfid": ["t"]}}
    read = lab.node("LabDevice", lab.write("LabDeviceUpsert", device), "site { node { id } }")
    assert read == {"site": {"node": {"id": first}}}


@pytest.mark.parametrize("pointer", [{}, {"id": None}])
def test_empty_peer_reference_is_a_resolver_error(lab: GraphQLClient, pointer: dict[str, Any]) -> None:
    error = lab.refused("LabDeviceUpsert", {**values(name="d"), "site": pointer})
    assert error["extensions"] == {"code": "UNDEFINED_ERROR", "http_status": 500, "data": {}}
    assert error["path"] == ["LabDeviceUpsert"]


def test_reverse_side_cannot_remove_mandatory_peer(lab: GraphQLClient) -> None:
    site = lab.write("LabSiteUpsert", values(name="s"))
    device = lab.write("LabDeviceUpsert", {**values(name="d"), "site": {"id": site}})
    error = lab.refused("LabSiteUpsert", {"id": site, "devices": []})
    assert error["message"] == f"Node {device} has 0 peers for site__device, no fewer than 1 allowed"
    assert error["extensions"]["http_status"] == 422


def test_reverse_side_cannot_add_second_single_peer(lab: GraphQLClient) -> None:
    site = lab.write("LabSiteUpsert", values(name="s"))
    device = lab.write("LabDeviceUpsert", {**values(name="d"), "site": {"id": site}})
    other = lab.write("LabSiteUpsert", values(name="t", asset="1"))
    error = lab.refused("LabSiteUpsert", {"id": other, "devices": [{"id": device}]})
    assert error["message"] == f"Node {device} has 2 peers for site__device, maximum of 1 allowed"


def test_reverse_side_change_updates_key(lab: GraphQLClient) -> None:
    site = lab.write("LabSiteUpsert", values(name="s"))
    rack = lab.write("LabRackUpsert", {**values(name="r"), "site": None})
    lab.write("LabSiteUpsert", {"id": site, "racks": [{"id": rack}]})
    assert lab.write("LabRackUpsert", {**values(name="r"), "site": {"id": site}}) == rack


def test_peer_change_updates_timestamp(lab: GraphQLClient, tags: list[str]) -> None:
    site = lab.write("LabSiteUpsert", values(name="s"))
    query = "{ LabSite { edges { node_metadata { updated_at } } } LabTag { edges { node_metadata { updated_at } } } }"
    before = lab.query(query)
    lab.write("LabSiteUpsert", {"id": site, "tags": _pointers(tags)})
    after = lab.query(query)
    assert after["LabSite"] != before["LabSite"]
    assert after["LabTag"] != before["LabTag"]  # Infrahub stamps both ends.


def test_renamed_parent_is_found_by_its_new_name(lab: GraphQLClient) -> None:
    site = lab.write("LabSiteUpsert", values(name="s"))
    rack = lab.write("LabRackUpsert", {**values(name="r"), "site": {"id": site}})
    lab.write("LabSiteUpsert", {"id": site, **values(name="n")})
    assert lab.query('{ LabRack(site__name__value: "n") { edges { node { id } } } }') == {
        "LabRack": {"edges": [{"node": {"id": rack}}]}
    }
