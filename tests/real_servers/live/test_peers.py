"""Peer resolution against a real server."""

import json
from typing import Any

import pytest

from ledger.core.errors import ApplyLedgerError
from ledger.infrahub.destination import PeerResolver
from ledger.infrahub.errors import PeerAmbiguousError, PeerNotFoundError
from ledger.plan.model import PlannedOperation
from tests.real_servers.live.objects import delete_node, put_cable_ends
from tests.real_servers.live.surface import LiveSurface
from tests.real_servers.live.writing import create as put
from tests.support.plans.inventory_operations import device_type
from tests.support.plans.operations import create, one

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

OPERATION = "op_0000000000000001"
MANUFACTURER = {"peer_kind": "OrganizationManufacturer", "identity": {"name": "Arista"}}


async def resolve_peer(live: LiveSurface, kind: str, *, resolver: PeerResolver | None = None, **identity: Any) -> str:
    return await (resolver or live.peers).resolve(peer_kind=kind, identity=identity, referring_operation_id=OPERATION)


def last_query(live: LiveSurface) -> tuple[str, dict[str, Any]]:
    """Return the query and variables of the last lookup."""
    body = json.loads(live.queries(b"query Peer")[-1].partition(b"\r\n\r\n")[2])
    return body["query"], body["variables"]


def assert_error_mentions(error: ApplyLedgerError, *fragments: str, next_action: str) -> None:
    for fragment in (*fragments, OPERATION):
        assert fragment in error.message
    assert next_action in error.next_action


@pytest.mark.rules("P67", "P70", "P72", "P73", "P76", "P77", "P79", "P80", "P82")
async def test_lookup_caches_hits_but_not_misses(live: LiveSurface) -> None:
    for _ in range(2):
        with pytest.raises(PeerNotFoundError) as missed:
            await resolve_peer(live, "OrganizationManufacturer", name="Arista")
    assert_error_mentions(
        missed.value, "OrganizationManufacturer", "Arista", next_action="create the referenced object"
    )
    assert len(live.queries(b"query Peer")) == 2, "a miss is not cached"
    document, values = last_query(live)
    assert "OrganizationManufacturer(name__value: $v0" in document
    assert values == {"v0": "Arista"}
    manufacturer_id = put(live.branch, "OrganizationManufacturer", name={"value": "Arista"})
    assert await resolve_peer(live, "OrganizationManufacturer", name="Arista") == manufacturer_id
    query_count = len(live.queries())
    assert await resolve_peer(live, "OrganizationManufacturer", name="Arista") == manufacturer_id
    assert len(live.queries()) == query_count, "a hit is cached"
    # The cache is keyed by kind and exact identity.
    for kind, name in (("OrganizationManufacturer", "arista"), ("OrganizationProvider", "Arista")):
        with pytest.raises(PeerNotFoundError):
            await resolve_peer(live, kind, name=name)


@pytest.mark.rules("P70", "P78", "P79", "P84")
async def test_nested_identity_is_resolved_by_key_path_or_peer_id(live: LiveSurface) -> None:
    manufacturer_ids = [
        put(live.branch, "OrganizationManufacturer", name={"value": name}) for name in ("Arista", "Cisco")
    ]
    types = [
        put(live.branch, "DcimDeviceType", name={"value": "7050"}, manufacturer={"id": manufacturer_id})
        for manufacturer_id in manufacturer_ids
    ]
    ports = [
        put(live.branch, "DcimInterfaceTemplate", name={"value": "e"}, device_type={"id": type_id}) for type_id in types
    ]
    assert await resolve_peer(live, "DcimDeviceType", name="7050", manufacturer=MANUFACTURER) == types[0]
    document, values = last_query(live)
    assert "manufacturer__name__value" in document
    assert sorted(values.values()) == ["7050", "Arista"]
    query_count = len(live.queries())
    assert await resolve_peer(live, "DcimDeviceType", manufacturer=MANUFACTURER, name="7050") == types[0]
    assert len(live.queries()) == query_count, "key order does not affect the cache"
    # Without a human-friendly id, the nested peer is resolved first and its id is used as a filter.
    model = {"peer_kind": "DcimDeviceType", "identity": {"name": "7050", "manufacturer": MANUFACTURER}}
    assert await resolve_peer(live, "DcimInterfaceTemplate", name="e", device_type=model) == ports[0]
    document, values = last_query(live)
    assert "device_type__ids" in document
    assert [types[0]] in values.values()


@pytest.mark.rules("P81", "P82")
async def test_duplicate_identity_is_ambiguous(live: LiveSurface) -> None:
    ends = put_cable_ends(live.branch)
    cables = [put(live.branch, "DcimCable", color={"value": "red"}, terminations=ends) for _ in range(2)]
    with pytest.raises(PeerAmbiguousError) as caught:
        await resolve_peer(live, "DcimCable", color="red")
    assert_error_mentions(caught.value, "DcimCable", "red", next_action="delete or rename all but one")
    for cable in cables:
        assert cable in caught.value.message
    assert live.queries(b"mutation") == []


@pytest.mark.rules("P67", "P69", "P74")
async def test_new_resolver_starts_with_empty_cache(live: LiveSurface) -> None:
    manufacturer_id = put(live.branch, "OrganizationManufacturer", name={"value": "Arista"})
    assert await resolve_peer(live, "OrganizationManufacturer", name="Arista") == manufacturer_id
    # The new resolver shares the client, but must not use the client's store.
    assert (
        await resolve_peer(live, "OrganizationManufacturer", resolver=live.surface.new_peer_resolver(), name="Arista")
        == manufacturer_id
    )
    assert len(live.queries(b"query Peer")) == 2
    delete_node(live.branch, "OrganizationManufacturer", manufacturer_id)
    with pytest.raises(PeerNotFoundError):
        await resolve_peer(live, "OrganizationManufacturer", resolver=live.surface.new_peer_resolver(), name="Arista")


SELF_REFERENCE = create(
    "LocationRegion", {"slug": "x"}, {"slug": "x", "name": "x"}, one("parent", "LocationRegion", slug="x")
)


@pytest.mark.rules("P80", "P83", "P87")
@pytest.mark.parametrize(
    "operation", [device_type("Nobody", "7050"), SELF_REFERENCE], ids=["missing", "self-reference"]
)
async def test_unresolved_reference_sends_no_mutation(operation: PlannedOperation, live: LiveSurface) -> None:
    with pytest.raises(PeerNotFoundError):
        await live.apply(operation)
    assert live.queries(b"mutation") == []
    assert live.count(operation.kind) == 0
