"""Update operations against a real server."""

from __future__ import annotations

import pytest

from ledger.infrahub.errors import OutcomeUnknownError, StaleDestinationIdError
from tests.e2e.live.objects import delete_node, put_cable_ends, put_tags, site, site_update, tags
from tests.e2e.live.surface import LiveSurface
from tests.e2e.live.writing import create as put
from tests.support.plans.operations import update

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]


@pytest.mark.rules("P24", "P25", "P32", "P33", "P34", "P41", "P54")
async def test_update_matches_by_id_and_can_rename(live: LiveSurface) -> None:
    (node_id,) = await live.apply(site("before", facility="f"))
    assert await live.apply(site_update("after", node_id, description="d")) == [node_id]
    sent = live.mutations()[-1]["data"]
    assert sent == {"id": node_id, "name": {"value": "after"}, "description": {"value": "d"}}
    assert all(b"LocationSiteUpsert" in request for request in live.queries(b"mutation")), (
        "create and update both upsert"
    )
    assert live.queries(b"query ") == [], "the object is not read first"
    assert live.read("LocationSite", node_id, "name { value } facility { value }") == {
        "name": {"value": "after"},
        "facility": {"value": "f"},
    }
    assert live.count("LocationSite") == 1


@pytest.mark.rules("P31", "P41")
async def test_update_succeeds_with_missing_blank_or_partial_key(
    live: LiveSurface,
) -> None:
    """Each of these would be refused as a create."""
    (node_id,) = await live.apply(site("s"))
    omitted = update("LocationSite", {"description": "d"}, {"description": "d"}, destination_id=node_id)
    blank = site_update(" ", node_id)
    assert await live.apply(omitted, blank) == [node_id, node_id]
    assert live.mutations()[-2]["data"] == {"id": node_id, "description": {"value": "d"}}
    node = live.read("LocationSite", node_id, "name { value } description { value }")
    assert node == {"name": {"value": " "}, "description": {"value": "d"}}
    manufacturer_id = put(live.branch, "OrganizationManufacturer", name={"value": "Arista"})
    model = put(live.branch, "DcimDeviceType", name={"value": "7050"}, manufacturer={"id": manufacturer_id})
    partial_key = update("DcimDeviceType", {"name": "7060"}, {"name": "7060"}, destination_id=model)
    assert await live.apply(partial_key) == [model]
    assert live.read("DcimDeviceType", model, "name { value } manufacturer { node { id } }") == {
        "name": {"value": "7060"},
        "manufacturer": {"node": {"id": manufacturer_id}},
    }


@pytest.mark.rules("P53")
async def test_keyless_kind_is_updated_by_id(live: LiveSurface) -> None:
    cable = put(live.branch, "DcimCable", color={"value": "red"}, terminations=put_cable_ends(live.branch))
    operation = update("DcimCable", {"color": "red"}, {"color": "red", "length": 3}, destination_id=cable)
    assert await live.apply(operation) == [cable]
    assert live.read("DcimCable", cable, "length { value }") == {"length": {"value": 3}}
    assert live.count("DcimCable") == 1


@pytest.mark.rules("P27", "P38", "P39", "G5")
@pytest.mark.parametrize("case", ["never there", "deleted", "another kind", "deleted, and the key is there again"])
async def test_g05_stale_id_is_proven_unwritten_and_creates_nothing(case: str, live: LiveSurface) -> None:
    node_id = "18ec9baa-2624-4515-e315-189fdf3551df"
    if case == "another kind":
        node_id = put(live.branch, "BuiltinTag", name={"value": "s"})
    if case.startswith("deleted"):
        node_id = put(live.branch, "LocationSite", name={"value": "s"})
        delete_node(live.branch, "LocationSite", node_id)
    if case.endswith("again"):
        put(live.branch, "LocationSite", name={"value": "s"})
    before = live.count("LocationSite")
    with pytest.raises(StaleDestinationIdError, match="fresh plan"):
        await live.apply(site_update("s", node_id, description="x"))
    assert live.count("LocationSite") == before
    query = 'query { LocationSite(description__value: "x") { count } }'
    assert live.branch.query(query)["LocationSite"]["count"] == 0


@pytest.mark.rules("P39", "G5")
async def test_g05_peer_deleted_before_write_gives_unknown_outcome(live: LiveSurface) -> None:
    """The code and status match those of a stale id, but refer to a different node."""
    (tag,) = put_tags(live.branch, "red")
    (node_id,) = await live.apply(site("s"))
    live.peers.remember("BuiltinTag", {"name": "red"}, tag)
    delete_node(live.branch, "BuiltinTag", tag)
    with pytest.raises(OutcomeUnknownError) as caught:
        await live.apply(site_update("s", node_id, tags("red")))
    assert (caught.value.server_code, caught.value.sent) == ("NODE_NOT_FOUND", True)
