"""How an upsert finds its target."""

from __future__ import annotations

import uuid

import pytest

from tests.support.harness.graphql_client import GraphQLClient, values
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.contract


def test_complete_key_creates_then_updates(lab: GraphQLClient, sandbox: RunningSandbox) -> None:
    first = lab.mutate("LabSiteUpsert", values(name="s1"))
    second = lab.mutate("LabSiteUpsert", values(name="s1", description="new"))
    assert first["data"]["LabSiteUpsert"] == second["data"]["LabSiteUpsert"]
    assert set(first["data"]["LabSiteUpsert"]) == {"ok", "object"}
    assert sandbox.store.count("LabSite") == 1


@pytest.mark.parametrize("stale", ["", "no-uuid", "2ea9bd29-0000-4000-8000-000000000000", "known-key"])
def test_unknown_id_never_creates_and_never_falls_back_to_the_key(
    lab: GraphQLClient, sandbox: RunningSandbox, stale: str
) -> None:
    lab.write("LabSiteUpsert", values(name="s1"))
    error = lab.refused("LabSiteUpsert", {"id": stale, **values(name="s1")})
    assert error["message"] == f"Unable to find the node {stale} / LabSite in the database."
    assert error["path"] == ["LabSiteUpsert"]
    assert error["extensions"] == {
        "code": "NODE_NOT_FOUND",
        "http_status": 404,
        "data": {"node_kind": "LabSite", "identifier": stale},
    }
    assert sandbox.store.count("LabSite") == 1


def test_deleted_id_is_not_found(lab: GraphQLClient) -> None:
    tag = lab.write("LabTagUpsert", values(name="t"))
    lab.mutate("LabTagDelete", {"id": tag}, "ok")
    assert lab.refused("LabTagUpsert", {"id": tag, **values(name="t")})["extensions"]["code"] == "NODE_NOT_FOUND"


def test_id_of_other_kind_has_different_message(lab: GraphQLClient) -> None:
    tag = lab.write("LabTagUpsert", values(name="t"))
    error = lab.refused("LabSiteUpsert", {"id": tag, **values(name="s")})
    assert error["message"] == f"Node with id {tag} exists, but it is a LabTag, not LabSite"
    assert error["extensions"]["data"] == {"node_kind": "LabSite", "identifier": tag}


def test_ids_are_case_sensitive(lab: GraphQLClient) -> None:
    tag = lab.write("LabTagUpsert", values(name="t"))
    assert lab.refused("LabTagUpsert", {"id": tag.upper()})["extensions"]["data"]["identifier"] == tag.upper()


def test_null_id_is_a_plain_500_and_a_closed_connection(lab: GraphQLClient) -> None:
    response = lab.post(
        "mutation A($data: LabTagUpsertInput!) { LabTagUpsert(data: $data) { ok } }", {"data": {"id": None}}
    )
    assert (response.status_code, response.headers["content-type"]) == (500, "text/plain; charset=utf-8")


def test_partial_update_keeps_other_fields(lab: GraphQLClient) -> None:
    site = lab.write("LabSiteUpsert", values(name="s1", description="d"))
    assert lab.write("LabSiteUpsert", {"id": site, **values(code="X1")}) == site
    read = lab.node("LabSite", site, "name { value } description { value } code { value }")
    assert read == {"name": {"value": "s1"}, "description": {"value": "d"}, "code": {"value": "X1"}}


def test_upsert_by_key_needs_all_mandatory_fields(lab: GraphQLClient) -> None:
    site = lab.write("LabSiteUpsert", values(name="s1"))
    lab.write("LabDeviceUpsert", {**values(name="d1"), "site": {"id": site}})
    error = lab.refused("LabDeviceUpsert", values(name="d1"))
    assert error["message"] == "site is mandatory for LabDevice at site"
    assert error["extensions"]["code"] == "ATTRIBUTE_REQUIRED"
    assert error["extensions"]["data"] == {"node_kind": "LabDevice", "field_name": "site"}


def test_keyless_kind_always_creates(lab: GraphQLClient, sandbox: RunningSandbox) -> None:
    first = lab.write("LabLogUpsert", values(name="l"))
    assert lab.write("LabLogUpsert", values(name="l")) != first
    assert sandbox.store.count("LabLog") == 2


def test_constraint_only_kind_rejects_second_upsert(lab: GraphQLClient) -> None:
    site = lab.write("LabSiteUpsert", values(name="s"))
    device = lab.write("LabDeviceUpsert", {**values(name="d"), "site": {"id": site}})
    port = {**values(name="p1"), "device": {"id": device}}
    lab.write("LabPortUpsert", port)
    error = lab.refused("LabPortUpsert", port)
    assert error["message"] == "Violates uniqueness constraint 'device-name'"
    assert error["extensions"] == {"code": "UNDEFINED_ERROR", "http_status": 422, "data": {}}


def test_unique_value_of_other_object_is_rejected(lab: GraphQLClient) -> None:
    lab.write("LabSiteUpsert", values(name="a", asset="1"))
    lab.write("LabSiteUpsert", values(name="b", asset="2"))
    assert "Violates uniqueness constraint" in lab.refused("LabSiteUpsert", values(name="a", asset="2"))["message"]


def test_second_null_in_a_unique_attribute_collides(lab: GraphQLClient) -> None:
    lab.write("LabSiteUpsert", values(name="a"))
    assert lab.refused("LabSiteUpsert", values(name="b"))["message"] == "Violates uniqueness constraint 'asset'"


def test_unmatched_hfid_is_ignored(lab: GraphQLClient, sandbox: RunningSandbox) -> None:
    tag = lab.write("LabTagUpsert", {"hfid": ["nope"], **values(name="other")})
    created = sandbox.store.get(tag)
    assert created is not None
    assert created.values["name"] == "other"


@pytest.mark.parametrize("hfid", [[], ["a", "b"]])
def test_hfid_of_wrong_length_is_not_found(lab: GraphQLClient, hfid: list[str]) -> None:
    assert lab.refused("LabTagUpsert", {"hfid": hfid, **values(name="t")})["extensions"]["code"] == "NODE_NOT_FOUND"


def test_hfid_is_ignored_beside_an_id(lab: GraphQLClient) -> None:
    tag = lab.write("LabTagUpsert", values(name="t"))
    assert lab.write("LabTagUpsert", {"id": tag, "hfid": ["a", "b", "c"]}) == tag


def test_rename_to_existing_key_is_rejected(lab: GraphQLClient) -> None:
    lab.write("LabTagUpsert", values(name="a"))
    second = lab.write("LabTagUpsert", values(name="b"))
    error = lab.refused("LabTagUpsert", {"id": second, **values(name="a")})
    assert error["message"] == "Violates uniqueness constraint 'name'"
    assert lab.node("LabTag", second, "name { value }") == {"name": {"value": "b"}}


def test_hfid_and_key_of_two_objects_disagree(lab: GraphQLClient) -> None:
    for name in "ab":
        lab.write("LabTagUpsert", values(name=name))
    error = lab.refused("LabTagUpsert", {"hfid": ["a"], **values(name="b")})
    assert error["message"] == "Violates uniqueness constraint 'name'"


def test_constraint_of_a_generic_spans_its_kinds(lab: GraphQLClient) -> None:
    site = lab.write("LabSiteUpsert", values(name="s"))
    place = {**values(name="p"), "site": {"id": site}}
    lab.write("LabRackUpsert", place)
    error = lab.refused("LabCabinetUpsert", place)
    assert (error["extensions"]["code"], error["message"][-31:]) == (
        "NODE_NOT_FOUND",
        "it is a LabRack, not LabCabinet",
    )
    assert lab.refused("LabCabinetCreate", place)["message"] == "Violates uniqueness constraint 'site-name'"


def test_key_inherited_from_generic_converges(lab: GraphQLClient) -> None:
    site = lab.write("LabSiteUpsert", values(name="s"))
    place = {**values(name="p"), "site": {"id": site}}
    assert lab.write("LabRackUpsert", place) == lab.write("LabRackUpsert", place)


def test_no_op_keeps_timestamps(lab: GraphQLClient) -> None:
    site = lab.write("LabSiteUpsert", values(name="s", description="d"))
    query = "query { LabSite { edges { node_metadata { updated_at created_at } } } }"
    before = lab.query(query)
    assert lab.write("LabSiteUpsert", values(name="s", description="d")) == site
    assert lab.query(query) == before
    lab.write("LabSiteUpsert", values(name="s", description="e"))
    after = lab.query(query)
    assert after["LabSite"]["edges"][0]["node_metadata"] != before["LabSite"]["edges"][0]["node_metadata"]


def test_update_response_omits_timestamps_and_unsent_peers(lab: GraphQLClient) -> None:
    site = lab.write("LabSiteUpsert", values(name="s"))
    device = {**values(name="d"), "site": {"id": site}}
    below = "object { site { node { id } } name { updated_at } }"
    created = lab.mutate("LabDeviceUpsert", device, below)["data"]["LabDeviceUpsert"]["object"]
    assert created["site"]["node"] == {"id": site}
    assert created["name"]["updated_at"] is not None
    node_id = lab.write("LabDeviceUpsert", device)
    updated = lab.mutate("LabDeviceUpsert", {"id": node_id, **values(height=4)}, below)
    assert updated["data"]["LabDeviceUpsert"]["object"] == {"site": {"node": None}, "name": {"updated_at": None}}


def test_update_needs_id_or_hfid(lab: GraphQLClient) -> None:
    error = lab.refused("LabTagUpdate", values(name="t"))
    assert error["message"] == "either id or hfid must be provided."
    assert error["extensions"]["http_status"] == 400


def test_aliased_mutations_are_independent(lab: GraphQLClient, sandbox: RunningSandbox) -> None:
    text = """mutation {
      a: LabTagUpsert(data: {name: {value: "a"}}) { ok }
      b: LabTagUpsert(data: {id: "%s"}) { ok }
      c: LabTagUpsert(data: {name: {value: "c"}}) { ok }
    }""" % uuid.UUID(int=1)  # noqa: UP031 - braces are GraphQL's here
    document = lab.post(text).json()
    assert document["data"] == {"a": {"ok": True}, "b": None, "c": {"ok": True}}
    assert [error["path"] for error in document["errors"]] == [["b"]]
    assert sandbox.store.count("LabTag") == 2
