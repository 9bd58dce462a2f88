"""Peer sets and null peers against a real server."""

from __future__ import annotations

import pytest
from structlog.testing import capture_logs

from tests.e2e.live.objects import put_tags, site, site_update, tags
from tests.e2e.live.surface import LiveSurface
from tests.e2e.live.writing import create as put
from tests.support.plans.operations import one

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

TAGS = "tags { count edges { node { display_label } } }"
TENANT = "tenant { node { id } }"


@pytest.mark.rules("P20", "P93", "P94", "P95", "P96", "P97", "P98", "P99")
async def test_update_replaces_peer_set(live: LiveSurface) -> None:
    ids = dict(zip("abc", put_tags(live.branch, *"abc"), strict=True))
    (node_id,) = await live.apply(site("s", tags("a", "b")))
    for names, expected in ((("a", "c"), "ac"), (("c",), "c"), ((), ""), (("a", "b", "c"), "abc"), (None, "abc")):
        before = len(live.queries(b"mutation"))
        await live.apply(site_update("s", node_id, *([] if names is None else [tags(*names)])))
        assert len(live.queries(b"mutation")) == before + 1, "any set takes one mutation"
        sent = live.mutations()[-1]["data"]
        if names is None:
            assert "tags" not in sent
        else:
            assert sent["tags"] == [{"id": ids[name]} for name in names], "the full list is sent"
        stored = live.read("LocationSite", node_id, TAGS)["tags"]
        assert stored["count"] == len(expected)
        assert sorted(edge["node"]["display_label"] for edge in stored["edges"]) == list(expected)
    site_queries = [request for request in live.queries(b"query ") if b"LocationSite" in request]
    assert site_queries == [], "the existing set is not read"


@pytest.mark.rules("P88", "P89")
async def test_create_omits_null_peer(live: LiveSurface) -> None:
    (node_id,) = await live.apply(site("s", tenant=None))
    assert "tenant" not in live.mutations()[-1]["data"]
    assert live.read("LocationSite", node_id, TENANT) == {"tenant": {"node": None}}


@pytest.mark.rules("P88", "P90", "P91")
async def test_update_omits_null_peer_and_warns(
    live: LiveSurface,
) -> None:
    tenant = put(live.branch, "OrganizationTenant", name={"value": "acme"})
    (node_id,) = await live.apply(site("s", one("tenant", "OrganizationTenant", name="acme"), facility="f"))
    update = site_update("s", node_id, tenant=None, facility=None)
    with capture_logs() as logs:
        await live.apply(update)
    assert "tenant" not in live.mutations()[-1]["data"]
    assert live.read("LocationSite", node_id, f"{TENANT} facility {{ value }}") == {
        "tenant": {"node": {"id": tenant}},
        "facility": {"value": None},
    }
    (warning,) = (line for line in logs if line["log_level"] == "warning")
    assert (warning["operation_id"], warning["kind"], warning["field"]) == (
        update.operation_id,
        "LocationSite",
        "tenant",
    )
    mutation = "mutation($id: String!) { LocationSiteUpdate(data: {id: $id, tenant: null}) { ok } }"
    live.branch.query(mutation, {"id": node_id})
    await live.apply(update)
    assert live.read("LocationSite", node_id, TENANT) == {"tenant": {"node": None}}
