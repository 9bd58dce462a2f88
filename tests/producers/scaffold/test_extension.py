"""How the schema extension gives a home to the tables and columns that a schema lacks."""

from collections.abc import Mapping
from typing import Any

import pytest

from ledger.core.errors import ApplyLedgerError
from producers.config.secret_names import is_secret
from producers.scaffold import naming
from producers.scaffold.catalog import Table
from producers.scaffold.openapi import ApiDescription, ColumnDescription
from producers.sources.rest import NetBoxSource
from tests.support.harness.scaffold import Trial, extend, get_fields
from tests.support.plans.acme_schema import kind
from tests.support.plans.lab_schema import attribute, node, relationship
from tests.support.plans.netbox_rows import AMS, SW1, SW2, Row, choice, port, row
from tests.support.plans.schema_library import load_library

DEVICES = {"dcim.sites": [AMS], "dcim.devices": [SW1, SW2]}


def cable(number: int, a_end: tuple[str, Row], b_end: tuple[str, Row]) -> Row:
    a, b = ([{"object_type": name, "object_id": peer["id"], "object": peer}] for name, peer in (a_end, b_end))
    return unnamed("dcim.cables", number, label="", a_terminations=a, b_terminations=b)


def unnamed(endpoint: str, number: int, **columns: Any) -> Row:
    return {"id": number, "url": row(endpoint, number, None)["url"], **columns}


def build_document(**models: Mapping[str, Any]) -> dict[str, Any]:
    """Return an OpenAPI document in which ``dcim_sites={...}`` gives the properties of ``/api/dcim/sites/``."""
    paths, schemas = {}, {}
    for name, properties in models.items():
        app, _, resource = name.partition("_")
        model = resource.removesuffix("s").title()
        page = {"properties": {"results": {"items": refer_to(model)}}}
        paths[f"/api/{app}/{resource}/"] = {"get": {"responses": {"200": {"content": {"json": {"schema": page}}}}}}
        schemas[model] = {"properties": properties, "required": ["name", "site"]}
        schemas[f"Brief{model}"] = {"properties": {"id": {}, "url": {}}}
    return {"paths": paths, "components": {"schemas": schemas}}


def refer_to(model: str) -> dict[str, str]:
    return {"$ref": f"#/components/schemas/{model}"}


def count_links(trial: Trial, kind_name: str, field: str) -> int:
    links = [link for item in trial.plan() if item.kind == kind_name for link in item.relationships or ()]
    return sum(len(link.peers) for link in links if link.field == field)


# New kinds


@pytest.mark.slow
def test_infrahub_without_a_schema_gets_one_and_needs_no_second(trial: Trial) -> None:
    europe = row("dcim.regions", 1, "Europe", parent=None, _depth=0)
    regions = [europe, row("dcim.regions", 2, "Benelux", parent=europe, _depth=1)]
    ports = [port(1, "eth0"), port(2, "eth0", SW2), port(3, "ae0", port_type="lag")]
    trial.serve_source(DEVICES | {"dcim.regions": regions, "dcim.interfaces": ports, "dcim.power-feeds": []})
    trial.serve_kinds()
    kinds = extend(trial)

    assert kinds.keys() == {"DcimSite", "DcimRegion", "DcimDevice", "DcimInterface"}
    assert kinds["DcimInterface"]["human_friendly_id"] == ["device__name__value", "name__value"]
    assert get_fields(kinds["DcimInterface"])["device"]["kind"] == "Parent"
    assert get_fields(kinds["DcimDevice"])["interfaces"]["kind"] == "Component"
    assert kinds["DcimRegion"]["inherit_from"] == ["DcimRegionHierarchy"]
    assert trial.list_creates("DcimRegion") == {"Europe": {}, "Benelux": {"parent": "Europe"}}
    assert trial.list_creates("DcimInterface")["ae0"] == {"device": "sw1", "type": "lag", "enabled": True}

    trial.run("init", "--config-file", "again/config.yml")
    assert trial.read("again/config.yml").partition("schema_mapping")[2] == trial.read().partition("schema_mapping")[2]
    assert not (trial.folder / "again/schema-extension.yml").exists()


@pytest.mark.slow
@pytest.mark.parametrize("has_library", [True, False])
def test_cable_can_end_on_a_port_of_a_new_kind(trial: Trial, has_library: bool) -> None:
    uplink, panel = port(1, "eth0"), row("dcim.rear-ports", 1, "r1", device=SW2)
    cables = [cable(1, ("dcim.interface", uplink), ("dcim.rearport", panel))]
    trial.serve_source(DEVICES | {"dcim.interfaces": [uplink], "dcim.rear-ports": [panel], "dcim.cables": cables})
    trial.serve_schema(load_library() if has_library else {"nodes": [], "generics": []})
    kinds = extend(trial)

    assert kinds["DcimRearPort"]["inherit_from"] == ["DcimEndpoint" if has_library else "DcimCableTermination"]
    assert count_links(trial, "DcimCable", "b_terminations") == (0 if has_library else 1)
    assert count_links(trial, "DcimCable", "connected_endpoints") == (2 if has_library else 0)


@pytest.mark.slow
def test_tables_of_a_plug_in_get_keys_from_their_names_links_or_ids(trial: Trial) -> None:
    contracts = [row("plugins.contracts.contracts", number, f"C{number}") for number in (1, 2)]
    clauses = [row("plugins.contracts.clauses", item["id"], "Term", contract=item) for item in contracts]
    invoices = [unnamed("plugins.contracts.invoices", 7, amount=9.5, clause=clauses[1])]
    tables = {"contracts": contracts, "clauses": clauses, "invoices": invoices}
    trial.serve_source({f"plugins.contracts.{name}": rows for name, rows in tables.items()})
    trial.serve_kinds()
    kinds = extend(trial, *(f"--add=plugins.contracts.{name}" for name in tables))

    assert {name: definition["uniqueness_constraints"] for name, definition in kinds.items()} == {
        "ContractsContract": [["name__value"]],
        "ContractsClause": [["contract", "name__value"]],
        "ContractsInvoice": [["netbox_id__value"]],
    }
    (invoice,) = (operation for operation in trial.plan() if operation.kind == "ContractsInvoice")
    assert invoice.payload == {"netbox_id": 7, "amount": "9.5"}
    assert count_links(trial, "ContractsInvoice", "clause") == 1


@pytest.mark.slow
def test_kind_whose_name_is_taken_gets_another_in_every_run(trial: Trial) -> None:
    trial.serve_source({"dcim.sites": [AMS]})
    trial.serve_kinds(kind("Site", attribute("opened", "DateTime"), namespace="Dcim", kind="DcimSite"))
    assert extend(trial).keys() == {"NetboxDcimSite"}

    trial.run("init", "--config-file", "again/config.yml")
    assert not (trial.folder / "again/schema-extension.yml").exists()


@pytest.mark.slow
def test_kind_without_a_key_or_a_usual_one_is_keyed_by_the_id(trial: Trial) -> None:
    trial.serve_source({"dcim.splices": [unnamed("dcim.splices", number, label="patch") for number in (1, 2)]})
    keyless = node("Acme", "Splice", attributes=[attribute("label", optional=True)])
    trial.serve_kinds(keyless | {"human_friendly_id": None, "uniqueness_constraints": None})

    assert extend(trial)["AcmeSplice"]["uniqueness_constraints"] == [["netbox_id__value"]]
    payloads = sorted((item.payload or {} for item in trial.plan()), key=lambda payload: payload["netbox_id"])
    assert payloads == [{"netbox_id": number, "label": "patch"} for number in (1, 2)]


@pytest.mark.parametrize(
    ("endpoint", "expected"),
    [
        ("dcim.power-feeds", "DcimPowerFeed"),
        ("vpn.ike-policies", "VpnIKEPolicy"),
        ("plugins/netbox_bgp/prefix-lists", "BgpPrefixList"),
        ("plugins.core.statuses", "InventoryStatus"),
        ("3d-models", "InventoryObject3dModel"),
    ],
)
def test_kind_is_named_after_its_endpoint(endpoint: str, expected: str) -> None:
    assert naming.name_kind(Table(name=naming.name_object(endpoint), endpoint=endpoint)) == expected


def test_long_names_of_kinds_stay_valid_and_apart() -> None:
    names = {naming.name_kind(Table(name=f"{'very ' * 9}{end}", endpoint="dcim.x")) for end in ("old", "new")}
    assert list(map(len, names)) == [32, 32]


# New fields


@pytest.mark.parametrize("name", ["rd", "class", "attributes", "2fa"])
def test_name_that_infrahub_refuses_gets_a_prefix(name: str) -> None:
    assert naming.name_fields(name, "netbox") == (f"netbox_{name}",)


@pytest.mark.slow
def test_column_gets_a_field_beside_one_that_cannot_hold_it(trial: Trial) -> None:
    machine = row("virtualization.virtual-machines", 1, "vm1", memory=2048, vcpus=0.5, serial="A1")
    trial.serve_source({"virtualization.virtual-machines": [machine]})
    numbers = [attribute(name, "Number", optional=True) for name in ("memory", "vcpus", "serial")]
    trial.serve_kinds(kind("VirtualMachine", *numbers))
    fields = get_fields(extend(trial)["AcmeVirtualMachine"])

    expected = {"netbox_memory": 2048, "netbox_vcpus": "0.5", "netbox_serial": "A1"}
    assert trial.list_creates("AcmeVirtualMachine") == {"vm1": expected}
    assert fields["netbox_memory"]["label"].endswith("(MB)")


@pytest.mark.slow
def test_length_is_not_put_in_a_field_of_unknown_unit_beside_the_new_unit(trial: Trial) -> None:
    trial.serve_source({"dcim.cables": [unnamed("dcim.cables", 1, label="c1", length=3, length_unit=choice("ft"))]})
    trial.serve_kinds(kind("Cable", attribute("length", "Number", optional=True)))
    extend(trial)

    assert trial.list_creates("AcmeCable") == {"c1": {"netbox_length": "3", "length_unit": "ft"}}


@pytest.mark.slow
def test_member_of_a_lag_on_another_device_keeps_its_link(trial: Trial) -> None:
    lag = port(1, "ae0", port_type="lag", lag=None)
    trial.serve_source(DEVICES | {"dcim.interfaces": [lag, port(2, "eth1", lag=lag), port(3, "eth2", SW2, lag=lag)]})
    trial.serve_schema(load_library())
    extend(trial)

    ports = trial.list_creates("InterfacePhysical")
    assert [ports[name].get("bundle") for name in ("eth1", "eth2")] == ["ae0", None]
    assert ports["eth2"]["lag"] == "ae0"


@pytest.mark.slow
def test_peer_of_a_type_that_does_not_fit_gets_its_own_relationship(trial: Trial) -> None:
    region = row("dcim.regions", 1, "Europe")
    groups = [row("ipam.vlan-groups", 1, "local", scope=AMS, scope_type="dcim.site")]
    trial.serve_source({"dcim.sites": [AMS], "dcim.regions": [region], "ipam.vlan-groups": groups})
    trial.serve_kinds(kind("Site"), kind("VLANGroup", relationship("site", "AcmeSite")))
    extend(trial)
    groups.append(row("ipam.vlan-groups", 2, "wide", scope=region, scope_type="dcim.region"))
    extend(trial, "--update")

    assert trial.list_creates("AcmeVLANGroup") == {"local": {"site": "AMS"}, "wide": {"scope_region": "Europe"}}


@pytest.mark.slow
def test_link_that_the_source_leaves_empty_becomes_optional_instead_of_made_up(trial: Trial) -> None:
    clusters = [row("virtualization.clusters", 1, "c1", scope=None, scope_type=None)]
    trial.serve_source({"dcim.sites": [AMS], "virtualization.clusters": clusters})
    trial.serve_kinds(kind("Site"), kind("Cluster", relationship("site", "AcmeSite", optional=False)))
    extend(trial)

    assert trial.list_creates("AcmeCluster") == {"c1": {}}
    assert trial.list_creates("AcmeSite").keys() == {"AMS"}


@pytest.mark.slow
def test_first_peer_of_a_type_that_does_not_fit_stops_nothing(trial: Trial) -> None:
    region = row("dcim.regions", 1, "Europe")
    groups = [row("ipam.vlan-groups", 1, "local", scope=AMS, scope_type="dcim.site")]
    trial.serve_source({"dcim.sites": [AMS], "dcim.regions": [region], "ipam.vlan-groups": groups})
    trial.serve_kinds(kind("Site"), kind("VLANGroup", relationship("site", "AcmeSite")))
    trial.run("init", "--no-extension")
    groups.append(row("ipam.vlan-groups", 2, "wide", scope=region, scope_type="dcim.region"))

    assert trial.list_creates("AcmeVLANGroup") == {"local": {"site": "AMS"}, "wide": {}}


@pytest.mark.slow
def test_known_links_that_are_empty_today_arrive_after_an_update(trial: Trial) -> None:
    tenant = row("tenancy.tenants", 1, "Bank")
    v4, v6 = (row("ipam.ip-addresses", number, f"address {number}") for number in (4, 6))
    switch = SW1 | dict.fromkeys(["tenant", "primary_ip", "primary_ip4", "primary_ip6"])
    trial.serve_source({"tenancy.tenants": [tenant], "ipam.ip-addresses": [v4, v6], "dcim.devices": [switch]})
    trial.serve_kinds(kind("Device"), kind("IPAddress"))
    extend(trial)
    switch |= {"tenant": tenant, "primary_ip": v6, "primary_ip4": v4, "primary_ip6": v6}
    extend(trial, "--update")

    expected = {"tenant": "Bank", "primary_ip4": "address 4", "primary_ip6": "address 6"}
    assert trial.list_creates("AcmeDevice") == {"sw1": expected}


def test_default_that_infrahub_shows_for_an_empty_value_is_marked(trial: Trial) -> None:
    trial.serve_source({"dcim.interfaces": [port(1, "eth0", mtu=None)]})
    trial.serve_kinds(kind("Interface", attribute("mtu", "Number", optional=True, default_value=1500)))
    trial.run("init")

    assert "Guess: Infrahub shows the schema's default of 1500" in trial.read()


# The source's own description


@pytest.mark.slow
def test_description_gives_types_choices_and_computed_columns(trial: Trial, monkeypatch: pytest.MonkeyPatch) -> None:
    feed = row("dcim.feeds", 1, "A", phase=choice("single"), amperage=None, backup=None, load_share=40)
    properties = {
        "name": {"type": "string"},
        "phase": {"properties": {"value": {"type": "string", "enum": ["single", "three", "", None]}, "label": {}}},
        "amperage": {"type": "integer", "nullable": True},
        "backup": {"allOf": [refer_to("BriefSite")], "nullable": True},
        "load_share": {"type": "integer", "readOnly": True},
    }
    document = build_document(dcim_feeds=properties, dcim_sites={"name": {"type": "string"}})
    monkeypatch.setattr(NetBoxSource, "fetch_description", lambda _: document)
    trial.serve_source({"dcim.sites": [AMS], "dcim.feeds": [feed]})
    trial.serve_kinds(kind("Site"))
    fields = get_fields(extend(trial)["DcimFeed"])
    feed |= {"phase": choice("three"), "amperage": 16, "backup": AMS}
    extend(trial, "--update")

    assert fields["phase"]["choices"] == [{"name": "single"}, {"name": "three"}]
    assert trial.list_creates("DcimFeed") == {"A": {"phase": "three", "amperage": 16, "backup": "AMS"}}


def test_description_is_requested_once_and_need_not_exist(trial: Trial) -> None:
    server = trial.serve_source(DEVICES)
    trial.serve_kinds()
    assert "NetBox sent no OpenAPI document" in trial.run("init")

    assert [str(request.url.params) for request in server.requests if "schema" in request.url.path] == ["format=json"]


@pytest.mark.parametrize("broken", [None, [], {"allOf": []}, {"allOf": [1]}, {"enum": 1}, refer_to("Loop")])
def test_description_of_an_unexpected_shape_says_nothing(broken: Any) -> None:
    document = build_document(dcim_sites={"area": broken})
    document["components"]["schemas"]["Loop"] = refer_to("Loop")

    assert ApiDescription(document).describe("dcim.sites") == {"area": ColumnDescription(type="json")}
    assert ApiDescription(broken).describe("dcim.sites") == {}


# Secrets


@pytest.mark.slow
def test_secrets_and_users_are_never_mapped(trial: Trial) -> None:
    user = row("users.users", 1, "admin")
    columns = {"auth_psk": "x", "settings": {"radius": [{"secret": "x"}]}, "custom_fields": {"api_token": "x"}}
    definition = row("extras.custom-fields", 1, "api_token", type=choice("text"), object_types=["dcim.site"])
    rows = {"dcim.sites": [AMS | columns | {"user": user, "floors": 2}], "extras.custom-fields": [definition]}
    trial.serve_source(rows | {"users.users": [user], "plugins.vault.secrets": [row("plugins.vault.secrets", 1, "s")]})
    trial.serve_kinds(kind("Site", attribute("auth_psk", optional=True)), node("Acme", "User", attributes=[]))

    assert extend(trial).keys() == {"AcmeSite"}
    assert trial.list_creates("AcmeSite") == {"AMS": {"floors": 2}}


@pytest.mark.parametrize(
    "settings",
    [
        {"radius": [{"secret": "hunter2"}]},
        {"id": 1, "url": "https://hooks.example.com/", "token": "hunter2"},
        '{"password": "hunter2"',
        {"vendor": '{"password": "hunter2"}'},
        {"enable secret 5 hunter2": True},
    ],
    ids=["nested", "like a reference", "malformed", "JSON in text", "in the key"],
)
def test_secret_that_a_json_column_gains_after_init_is_not_planned(trial: Trial, settings: Row | str) -> None:
    site = AMS | {"settings": {"ntp": "ntp.example.com"}}
    trial.serve_source({"dcim.sites": [site]})
    trial.serve_kinds(kind("Site"))
    extend(trial)
    assert trial.list_creates("AcmeSite") == {"AMS": {"settings": site["settings"]}}

    trial.serve_source({"dcim.sites": [site | {"settings": settings}]})

    with pytest.raises(ApplyLedgerError) as caught:
        trial.plan()
    (finding,) = caught.value.findings
    assert "The value for settings" in finding.message
    assert "hunter2" not in repr(finding)
    assert not any(b"hunter2" in path.read_bytes() for path in trial.folder.rglob("*") if path.is_file())


def test_endpoint_that_is_named_like_a_secret_is_reported(trial: Trial) -> None:
    trial.serve_source({"dcim.sites": [AMS], "plugins.ring.tokens": [row("plugins.ring.tokens", 1, "t")]})
    trial.serve_kinds(kind("Site"))

    assert "names suggest secrets: plugins.ring.tokens." in trial.run("init")


def test_secrets_are_recognised_by_name() -> None:
    secrets = ["auth_key", "preshared_key", "Password", "snmp_community", "bgp_md5key", "key", "client_secret"]
    secrets += ["ro_community", "community_string", "snmp_rw", "bgp_md5", "adminPass", "wifiPSK", "tacacsKey"]
    secrets += ["authpass", "cryptopass", "snmp_authpass", "snmp_cryptopass", "privpassphrase", "tls_psk", "enable_pw"]
    secrets += ["ipmi_password", "ansible_ssh_pass", "ansible_become_pass", "read_community", "privkey", "authpwd"]
    others = ["compass", "passive", "ByPass", "overpass", "bgp_community", "authalgo", "authlevel", "pw_id"]
    others += ["keyboard", "auth_type", "bypass", "community", "mapping", "monkey", "image_md5", "snmp_role"]
    assert list(filter(is_secret, secrets + others)) == secrets
