"""Creates and updates against a real server."""

import pytest
from structlog.testing import capture_logs

from ledger.infrahub.errors import OutcomeUnknownError, ProvenUnwrittenError, StaleDestinationIdError
from ledger.infrahub.versions import parse_series
from ledger.plan.model import PlannedOperation
from tests.real_servers.live.objects import delete_node, put_cable_ends, put_device, put_tags, site, site_update, tags
from tests.real_servers.live.surface import LiveSurface, live_surface
from tests.real_servers.live.writing import create as put
from tests.support.plans.inventory_operations import device_type, interface_template, manufacturer
from tests.support.plans.operations import create, one, update
from tests.support.proxies.http import HttpProxy

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]


@pytest.mark.rules("P17", "P18", "P19", "P20", "P23", "P26", "P34", "P42", "P64", "P99")
async def test_create_sends_one_mutation_with_only_planned_fields(live: LiveSurface, relay: HttpProxy) -> None:
    (red,) = put_tags(live.branch, "red")
    tenant = put(live.branch, "OrganizationTenant", name={"value": "acme"})
    payload = {"status": "planned", "facility": None, "physical_address": "line 1\nline 2 \U0001f600"}
    (node_id,) = await live.apply(site("s", one("tenant", "OrganizationTenant", name="acme"), tags("red"), **payload))
    assert relay.requests[0].startswith(b"GET /api/schema"), "the schema is fetched first"
    (sent,) = live.mutations()
    assert set(sent) == {"data"}
    assert sent["data"].keys() == {"name", *payload, "tenant", "tags"}, "only planned fields are sent"
    assert (sent["data"]["tenant"], sent["data"]["tags"]) == ({"id": tenant}, [{"id": red}])
    fields = "name { value } status { value } facility { value } physical_address { value } tenant { node { id } }"
    assert live.read("LocationSite", node_id, f"{fields} tags {{ count edges {{ node {{ id }} }} }}") == {
        "name": {"value": "s"},
        "status": {"value": "planned"},
        "facility": {"value": None},
        "physical_address": {"value": payload["physical_address"]},
        "tenant": {"node": {"id": tenant}},
        "tags": {"count": 1, "edges": [{"node": {"id": red}}]},
    }


@pytest.mark.rules("P28", "P68", "P71")
async def test_created_peer_is_resolved_without_lookup(live: LiveSurface) -> None:
    manufacturer_id, model = await live.apply(manufacturer("Arista"), device_type("Arista", "7050"))
    assert live.mutations()[-1]["data"]["manufacturer"] == {"id": manufacturer_id}
    assert live.queries(b"query Peer") == [], "a peer written in this run needs no lookup"
    assert live.read("DcimDeviceType", model, "manufacturer { node { id } }") == {
        "manufacturer": {"node": {"id": manufacturer_id}}
    }


@pytest.mark.rules("P36", "P37", "P40")
async def test_create_converges_on_destination_key(live: LiveSurface) -> None:
    existing_id = put(
        live.branch, "OrganizationManufacturer", name={"value": "Arista"}, description={"value": "theirs"}
    )
    # The plan identifies manufacturers by name and description, the destination by name only.
    identity = {"name": "Arista", "description": "ours"}
    assert await live.apply(create("OrganizationManufacturer", identity, identity)) == [existing_id]
    assert live.queries(b"query ") == [], "the existing object is not read"
    node = live.read("OrganizationManufacturer", existing_id, "description { value }")
    assert node == {"description": {"value": "ours"}}
    assert live.count("OrganizationManufacturer") == 1
    # The same holds for a key that includes a peer.
    model = put(live.branch, "DcimDeviceType", name={"value": "7050"}, manufacturer={"id": existing_id})
    assert await live.apply(device_type("Arista", "7050", slug="arista-7050")) == [model]
    assert live.count("DcimDeviceType") == 1


@pytest.mark.rules("P40", "P43")
async def test_interfaces_and_addresses_converge_on_schema_key(live: LiveSurface) -> None:
    """Interfaces are keyed by device and name; addresses and prefixes by value and namespace."""
    put_device(live.branch, "d")
    device, namespace = one("device", "DcimDevice", name="d"), one("ip_namespace", "IpamNamespace", name="default")
    device_identity = {"device": {"peer_kind": "DcimDevice", "identity": {"name": "d"}}}
    namespace_identity = {"ip_namespace": {"peer_kind": "IpamNamespace", "identity": {"name": "default"}}}
    for kind, name, value, reference, nested in (
        ("InterfacePhysical", "name", "eth0", device, device_identity),
        ("InterfaceVirtual", "name", "vlan1", device, device_identity),
        ("InterfaceLag", "name", "ae0", device, device_identity),
        ("IpamPrefix", "prefix", "10.0.0.0/24", namespace, namespace_identity),
        ("IpamIPAddress", "address", "10.0.0.1/32", namespace, namespace_identity),
    ):
        declared = live.schema.node(kind)
        assert declared is not None
        assert {path.field for path in declared.human_friendly_id} == {name, *nested}
        operation = create(kind, {name: value, **nested}, {name: value, "description": "first"}, reference)
        repeat = create(kind, {name: value, **nested}, {name: value, "description": "second"}, reference)
        first, second = await live.apply(operation, repeat)
        assert first == second
        assert live.read(kind, first, "description { value }") == {"description": {"value": "second"}}
        assert live.count(kind) == 1


UNKEYED, UNACCOUNTED = "UnkeyedCreateRefusedError", "UnaccountedIdentityComponentError"
ARISTA = one("manufacturer", "OrganizationManufacturer", name="Arista")
BLANK = one("manufacturer", "OrganizationManufacturer", name=" ")


def manufacturer_identity(name: str) -> dict[str, object]:
    return {"manufacturer": {"identity": {"name": name}, "peer_kind": "OrganizationManufacturer"}}


KEY_FAULTS: list[tuple[PlannedOperation, str, str]] = [
    # Key coverage depends only on the identity and is checked before values.
    (create("DcimDeviceType", {"name": "7050"}, {"name": "7050"}, ARISTA), UNKEYED, "manufacturer__name__value"),
    (create("DcimDeviceType", {"name": ""}, {"name": ""}, ARISTA), UNKEYED, "manufacturer__name__value"),
    (create("DcimInterfaceTemplate", {"name": "eth0"}, {"name": "eth0"}), UNKEYED, "device_type"),
    (create("DcimCable", {"color": "red"}, {"color": "red"}), UNKEYED, "every write would create a duplicate"),
    # Key values come from the payload or, across a relationship, from the peer's identity.
    (create("BuiltinTag", {"name": " "}, {"name": " "}), UNACCOUNTED, "name__value is blank"),
    (create("BuiltinTag", {"name": ""}, {"name": ""}), UNACCOUNTED, "name__value is empty"),
    (create("BuiltinTag", {"name": None}, {"name": None}), UNACCOUNTED, "name__value is null"),
    (
        create("DcimDeviceType", {"name": "", **manufacturer_identity("Arista")}, {"name": ""}, ARISTA),
        UNACCOUNTED,
        "name__value is empty",
    ),
    (
        create("DcimDeviceType", {"name": "7050", **manufacturer_identity(" ")}, {"name": "7050"}, BLANK),
        UNACCOUNTED,
        "manufacturer__name__value is blank",
    ),
]


@pytest.mark.rules(
    "P21", "P22", "P29", "P30", "P44", "P45", "P46", "P47", "P48", "P49", "P50", "P57", "P58", "P60", "P63", "G5", "G11"
)
async def test_unkeyed_create_sends_nothing(
    live: LiveSurface,
) -> None:
    await live.apply(manufacturer("Arista"))
    before = len(live.queries())
    for operation, code, component in KEY_FAULTS:
        with pytest.raises(ProvenUnwrittenError) as caught:
            await live.apply(operation)
        finding = caught.value.findings[0]
        assert finding.code == code
        assert operation.kind in finding.message
        assert component in str(finding)
    assert len(live.queries()) == before, "no lookup is sent either"


@pytest.mark.rules("P92", "G5", "G11")
async def test_schema_mismatch_sends_nothing(live: LiveSurface) -> None:
    before = len(live.queries())
    null_peer_payload = {"name": "x", "manufacturer": None}
    for operation in (
        site("s", status="no such status"),
        site("s", no_such_field="x"),
        create("IpamASN", {"asn": 2**63}, {"asn": 2**63}),
        update("DcimDeviceType", {"name": "x"}, null_peer_payload, destination_id="x"),
    ):
        with pytest.raises(ProvenUnwrittenError):
            await live.apply(operation)
    assert len(live.queries()) == before


@pytest.mark.rules("P47")
async def test_zero_and_false_are_written(live: LiveSurface) -> None:
    put(live.branch, "OrganizationRIR", name={"value": "r"})
    asn = create("IpamASN", {"asn": 0}, {"asn": 0}, one("rir", "OrganizationRIR", name="r"))
    role = create("DcimDeviceRole", {"name": "r"}, {"name": "r", "vm_role": False})
    number, flag = await live.apply(asn, role)
    assert live.read("IpamASN", number, "asn { value }") == {"asn": {"value": 0}}
    assert live.read("DcimDeviceRole", flag, "vm_role { value }") == {"vm_role": {"value": False}}


@pytest.mark.rules("P45", "P59")
async def test_constraint_keyed_kind_is_created_once_with_derived_id(live: LiveSurface, relay: HttpProxy) -> None:
    constraint_keyed = {
        kind.kind for kind in live.schema.kinds.values() if kind.is_node and kind.keyed_by_constraint_alone
    }
    assert {"DcimInterfaceTemplate", "DcimCircuitEndpoint", "IpamVLAN", "IpamIPRange"} <= constraint_keyed
    operations = (manufacturer("Arista"), device_type("Arista", "7050"), interface_template("Arista", "7050", "eth0"))
    *_, port = await live.apply(*operations)
    assert live.mutations()[-1]["data"]["id"] == port
    async with live_surface(live.branch, relay) as resumed:
        assert (await resumed.apply(operations[2])) == [port], "the same run recognises its create by id"
    async with live_surface(live.branch, relay, run_id="20261129T1200-ffffffff") as other:
        with pytest.raises(OutcomeUnknownError, match="uniqueness") as caught:
            await other.apply(operations[2])
    has_code = parse_series(live.branch.infrahub.fetch_version()) >= (1, 12)
    assert caught.value.http_status == 200
    assert caught.value.server_code == ("UNIQUENESS_VIOLATION" if has_code else "UNDEFINED_ERROR")
    assert live.count("DcimInterfaceTemplate") == 1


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
async def test_stale_id_is_proven_unwritten_and_creates_nothing(case: str, live: LiveSurface) -> None:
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
async def test_peer_deleted_before_write_gives_unknown_outcome(live: LiveSurface) -> None:
    """The code and status match those of a stale id, but refer to a different node."""
    (tag,) = put_tags(live.branch, "red")
    (node_id,) = await live.apply(site("s"))
    live.peers.remember("BuiltinTag", {"name": "red"}, tag)
    delete_node(live.branch, "BuiltinTag", tag)
    with pytest.raises(OutcomeUnknownError) as caught:
        await live.apply(site_update("s", node_id, tags("red")))
    assert (caught.value.server_code, caught.value.sent) == ("NODE_NOT_FOUND", True)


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


@pytest.mark.rules("P88", "P90")
async def test_update_omits_null_peer_and_warns(
    live: LiveSurface,
) -> None:
    tenant = put(live.branch, "OrganizationTenant", name={"value": "acme"})
    (node_id,) = await live.apply(site("s", one("tenant", "OrganizationTenant", name="acme"), facility="f"))
    operation = site_update("s", node_id, tenant=None, facility=None)
    with capture_logs() as logs:
        await live.apply(operation)
    assert "tenant" not in live.mutations()[-1]["data"]
    assert live.read("LocationSite", node_id, f"{TENANT} facility {{ value }}") == {
        "tenant": {"node": {"id": tenant}},
        "facility": {"value": None},
    }
    (warning,) = (line for line in logs if line["log_level"] == "warning")
    assert (warning["operation_id"], warning["kind"], warning["field"]) == (
        operation.operation_id,
        "LocationSite",
        "tenant",
    )
    mutation = "mutation($id: String!) { LocationSiteUpdate(data: {id: $id, tenant: null}) { ok } }"
    live.branch.query(mutation, {"id": node_id})
    await live.apply(operation)
    assert live.read("LocationSite", node_id, TENANT) == {"tenant": {"node": None}}
