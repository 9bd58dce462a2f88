"""How ``init`` fits NetBox to a schema that it has never seen."""

import re
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.harness.scaffold import Trial
from tests.support.plans.acme_schema import dropdown, kind
from tests.support.plans.lab_schema import attribute, node, relationship
from tests.support.plans.netbox_rows import Row, choice, row

AMS, FRA = row("dcim.sites", 1, "AMS"), row("dcim.sites", 2, "FRA")
SITES = {"dcim.sites": [AMS, FRA]}
SITE = relationship("site", "AcmeSite", optional=False)


def device(number: int, name: str | None, site: Row = AMS, **columns: Any) -> Row:
    return row("dcim.devices", number, name, site=site, **columns)


def test_kinds_and_fields_are_found_by_synonym_label_and_relationship(trial: Trial) -> None:
    platform = row("dcim.platforms", 1, "EOS")
    rows = [device(1, "sw1", serial="007", platform=platform, asset_tag="A1")]
    trial.serve_source(SITES | {"dcim.platforms": [platform], "dcim.devices": rows})
    fields = [
        attribute("serial_no"),
        attribute("inventory", label="Asset Tag"),
        relationship("operating_system", "AcmeFirmware"),
    ]
    box = kind("Box", *fields, relationship("housed_in", "AcmeDatacenter", optional=False), label="Equipment")
    trial.serve_kinds(kind("Datacenter"), kind("Firmware"), box)
    trial.run("init")

    expected = {"serial_no": "007", "inventory": "A1", "operating_system": "EOS", "housed_in": "AMS"}
    assert trial.list_creates("AcmeBox") == {"sw1": expected}
    assert "Guess: this kind was chosen because it is the platform of" in trial.read()
    assert "Guess: this column was chosen because no other unused column links to the right kind" in trial.read()


def test_one_kind_serves_several_tables_if_their_links_ask_for_it(trial: Trial) -> None:
    maker, carrier = row("dcim.manufacturers", 1, "Arista"), row("circuits.providers", 1, "Colt")
    platform = row("dcim.platforms", 1, "EOS", manufacturer=maker)
    circuit = row("circuits.circuits", 1, None, cid="C1", provider=carrier)
    rows = {"dcim.manufacturers": [maker], "circuits.providers": [carrier]}
    trial.serve_source(rows | {"dcim.platforms": [platform], "circuits.circuits": [circuit]})
    vendor, provider = (relationship(name, "AcmeCompany", optional=False) for name in ("vendor", "provider"))
    trial.serve_kinds(kind("Company"), kind("Platform", vendor), kind("Circuit", provider))
    trial.run("init")

    assert trial.list_creates("AcmePlatform") == {"EOS": {"vendor": "Arista"}}
    assert trial.list_creates("AcmeCircuit") == {"C1": {"provider": "Colt"}}


@pytest.mark.slow
def test_field_is_left_out_rather_than_filled_wrongly(trial: Trial) -> None:
    model = row("dcim.device-types", 1, "MX480")
    rows = [
        device(1, "sw1", device_type=model, serial="ABC", position=1.5, asset_tag="A1"),
        device(2, "sw2", device_type=model, serial="DEF", position=2.0, asset_tag="bad tag"),
    ]
    trial.serve_source(SITES | {"dcim.devices": rows})
    numbers = [attribute(name, "Number", optional=True) for name in ("serial", "position")]
    tag = attribute("asset_tag", optional=True, regex=r"^\w+$")
    others = [dropdown("type", "router"), relationship("backup_site", "AcmeSite")]
    trial.serve_kinds(kind("Site"), kind("Device", *numbers, tag, *others))
    output = trial.run("init", "--no-extension")

    assert trial.list_creates("AcmeDevice") == {"sw1": {"asset_tag": "A1"}, "sw2": {"position": 2}}
    assert "dcim.devices: device_type (2), serial (2)" in output


def serve_addresses(trial: Trial, *dns_names: str) -> None:
    rows = []
    for number, dns_name in enumerate(dns_names, start=1):
        rows.append(row("ipam.ip-addresses", number, f"ip{number}", address=f"192.0.2.{number}/24", dns_name=dns_name))
    server = trial.serve_source({"ipam.ip-addresses": rows})
    for name in ("config.yml", "config.init.lock"):
        if (trial.folder / name).exists():
            (trial.folder / name).write_text(re.sub(r"http://[\d.:]+", server.url, trial.read(name), count=1))


def list_dns_names(trial: Trial) -> list[str]:
    return sorted((operation.payload or {}).get("fqdn") or "" for operation in trial.plan())


@pytest.mark.slow
@pytest.mark.parametrize("odd_count", [0, 1, 25])
def test_address_arrives_without_a_later_dns_name_that_the_schema_refuses(trial: Trial, odd_count: int) -> None:
    names = ["a.example", *(f"sw_{number}.example" for number in range(odd_count))]
    serve_addresses(trial, *names)
    trial.serve_kinds(kind("IpAddress", attribute("fqdn", optional=True, regex=r"^[a-z]+\.[a-z]{2,9}$")))
    trial.run("init", "--no-extension")

    serve_addresses(trial, *names, "*.example", "b.example")
    assert list_dns_names(trial) == [""] * (odd_count + 1) + ["a.example", "b.example"]
    assert "Nothing is new." in trial.run("init", "--update")


@pytest.mark.slow
def test_extension_gets_a_field_for_all_dns_names_once_one_is_refused(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    serve_addresses(trial, "a.example")
    trial.serve_kinds(kind("IpAddress", attribute("fqdn", optional=True, regex="^[a-z.]+$")))
    trial.run("init")
    trial.load_extension()

    serve_addresses(trial, "a.example", "a_1")
    output = " ".join(trial.run("plan", "--config-file", "config.yml").split())
    assert "do not fit their fields: dns_name of ipam.ip-addresses" in output

    trial.run("init", "--update")
    trial.load_extension()
    assert {fields["dns_name"] for fields in trial.list_creates("AcmeIpAddress").values()} == {"a.example", "a_1"}


@pytest.mark.slow
def test_update_extends_an_earlier_list_of_refused_dns_names(trial: Trial) -> None:
    serve_addresses(trial, "a.example", "a_1")
    trial.serve_kinds(kind("IpAddress", attribute("fqdn", optional=True, regex="^[a-z.]+$")))
    trial.run("init", "--no-extension")
    for name in ("config.yml", "config.init.lock"):
        rule = "dns_name if dns_name is match('^[a-z.]+$') else none"
        (trial.folder / name).write_text(trial.read(name).replace(rule, "none if dns_name in ['a_1'] else dns_name"))

    serve_addresses(trial, "a.example", "a_1", "a_2")
    trial.run("init", "--update")
    assert "none if dns_name in ['a_1', 'a_2'] else dns_name" in trial.read()


@pytest.mark.slow
def test_units_are_converted_only_if_the_schema_states_them(trial: Trial) -> None:
    machine = row("virtualization.virtual-machines", 1, "vm1", memory=65536, disk=40000)
    model = row("dcim.device-types", 1, None, model="MX", weight=10.0, weight_unit=choice("lb"))
    trial.serve_source({"virtualization.virtual-machines": [machine], "dcim.device-types": [model]})
    memory = attribute("memory", "Number", optional=True, description="Amount of memory (in GB)")
    disk, weight = (attribute(name, "Number", optional=True) for name in ("disk", "weight_g"))
    trial.serve_kinds(kind("VirtualMachine", memory, disk), kind("DeviceType", weight))
    trial.run("init", "--no-extension")

    assert trial.list_creates("AcmeVirtualMachine") == {"vm1": {"memory": 64}}
    assert trial.list_creates("AcmeDeviceType") == {"MX": {"weight_g": 4536}}
    assert "disk is not mapped to disk: NetBox uses MB" in trial.read()


@pytest.mark.parametrize(
    ("name", "description", "value"),
    [
        ("height", "", 42),
        ("height", "In rack units", 42),
        ("height", "Outer height in millimetres", 1867),
        ("height", "In miles", None),
        ("width", "Width (mm)", 483),
        ("width", "Width (in)", 19),
        ("max_weight", "Load in pounds", 220),
        ("max_weight", "The load, e.g. 500", None),
    ],
)
def test_rack_dimensions_follow_the_stated_unit(trial: Trial, name: str, description: str, value: int | None) -> None:
    width = {"value": 19, "label": "19 inches"}
    rack = row("dcim.racks", 1, "R1", u_height=42, width=width, max_weight=100, weight_unit=choice("kg"))
    trial.serve_source({"dcim.racks": [rack]})
    trial.serve_kinds(kind("Rack", attribute(name, "Number", optional=True, description=description)))
    trial.run("init", "--no-extension")

    assert trial.list_creates("AcmeRack")["R1"].get(name) == value


def test_connected_kind_beats_one_that_only_has_the_name(trial: Trial) -> None:
    colt = row("circuits.providers", 1, "Colt")
    circuit = row("circuits.circuits", 1, None, cid="C1", provider=colt)
    platform = row("dcim.platforms", 1, "EOS")
    trial.serve_source({"circuits.providers": [colt], "circuits.circuits": [circuit], "dcim.platforms": [platform]})
    carried = kind("Circuit", relationship("carrier", "AcmeCarrier"))
    trial.serve_kinds(kind("Provider"), kind("Carrier"), carried, kind("Platform"))
    trial.run("init")

    assert trial.list_creates("AcmeCircuit") == {"C1": {"carrier": "Colt"}}
    assert "AcmeProvider" not in trial.read()
    assert trial.list_creates("AcmePlatform") == {"EOS": {}}


def test_choice_is_not_added_if_the_schema_has_another_name_for_it(trial: Trial) -> None:
    trial.serve_source({"dcim.devices": [device(1, "sw1", status=choice("active"))]})
    trial.serve_kinds(kind("Device", dropdown("status", "production")))
    trial.run("init")
    trial.load_extension()

    assert trial.list_creates("AcmeDevice") == {"sw1": {"status": "production"}}


def test_mandatory_choice_is_guessed_and_reported_unless_the_source_contradicts_it(trial: Trial) -> None:
    trial.serve_source({"dcim.sites": [AMS], "dcim.devices": [device(1, "sw1", status=choice("failed"))]})
    tier, status = dropdown("tier", "gold", "silver", optional=False), dropdown("status", "good", optional=False)
    trial.serve_kinds(kind("Site", tier), kind("Device", status))
    output = trial.run("init", "--no-extension")

    assert trial.list_creates("AcmeSite") == {"AMS": {"tier": "gold"}}
    assert "AcmeSite.tier: gold" in output
    assert "AcmeDevice needs a value for status" in output


@pytest.mark.parametrize(("options", "status"), [((), "staged"), (("--no-extension",), "provisioning")])
def test_missing_choice_is_added_or_else_approximated(trial: Trial, options: tuple[str, ...], status: str) -> None:
    rows = [device(1, "sw1", status=choice("active")), device(2, "sw2", status=choice("staged"))]
    trial.serve_source({"dcim.devices": rows})
    trial.serve_kinds(kind("Device", dropdown("status", "Active", "provisioning", default_value="Active")))
    trial.run("init", *options)
    if not options:
        trial.load_extension()

    assert trial.list_creates("AcmeDevice") == {"sw1": {"status": "Active"}, "sw2": {"status": status}}


@pytest.mark.parametrize(
    ("field", "value", "expected"),
    [
        (attribute("tier", "Any", optional=False), 0, {"AMS": 0, "FRA": "unknown"}),
        (dropdown("tier", "0", "1"), 0, {"AMS": "0", "FRA": None}),
        (dropdown("tier", "false", "unknown", optional=False), False, {"AMS": "false", "FRA": "unknown"}),
    ],
)
def test_zero_and_false_are_not_taken_for_missing_values(trial: Trial, field: Row, value: Any, expected: Row) -> None:
    trial.serve_source({"dcim.sites": [AMS | {"tier": value}, FRA | {"tier": None}]})
    trial.serve_kinds(kind("Site", field))
    trial.run("init", "--no-extension")

    assert {name: fields.get("tier") for name, fields in trial.list_creates("AcmeSite").items()} == expected


@pytest.mark.slow
def test_mandatory_peers_get_placeholders_up_the_hierarchy(trial: Trial) -> None:
    trial.serve_source({"dcim.sites": [AMS], "dcim.devices": [device(1, "sw1")]})
    mandatory = [attribute("shortname"), attribute("tier"), attribute("floors", "Number")]
    site = kind("Site", relationship("parent", "AcmeMetro", optional=False), *mandatory)
    metro = kind("Metro", relationship("parent", "AcmeCountry", optional=False))
    places = [place | {"inherit_from": ["AcmePlace"]} for place in (kind("Country"), metro, site)]
    located = kind("Device", relationship("location", "AcmePlace"))
    trial.serve_kinds(*places, located, generics=(kind("Place"),))
    trial.run("init")
    (trial.folder / "config.yml").write_text(trial.read().replace("reference: AcmeSite", "reference: AcmePlace"))

    expected = {"shortname": "ams", "tier": "unknown", "floors": 0, "parent": "unassigned-metro"}
    assert trial.list_creates("AcmeSite") == {"AMS": expected}
    assert trial.list_creates("AcmeMetro") == {"unassigned-metro": {"parent": "unassigned-country"}}
    assert trial.list_creates("AcmeDevice") == {"sw1": {"location": "AMS"}}  # The placeholders come from its row too.


@pytest.mark.slow
def test_rack_below_placeholders_stays_in_its_site(trial: Trial) -> None:
    racks = [row("dcim.racks", 1, "R1", site=AMS), row("dcim.racks", 2, "R2", site=FRA)]
    trial.serve_source(SITES | {"dcim.racks": racks, "dcim.devices": [device(1, "sw1", rack=racks[0])]})
    places = [kind("Site", inherit_from=["AcmePlace"])]
    for parent, name in pairwise(["Site", "Wing", "Hall", "Rack"]):
        places.append(kind(name, relationship("parent", f"Acme{parent}", optional=False), inherit_from=["AcmePlace"]))
    trial.serve_kinds(*places, kind("Device", relationship("location", "AcmePlace")), generics=(kind("Place"),))
    trial.run("init", "--no-extension")

    assert trial.list_creates("AcmeDevice") == {"sw1": {"location": "R1"}}
    assert trial.list_creates("AcmeRack")["R2"] == {"parent": "FRA/unassigned-hall"}
    assert trial.list_creates("AcmeHall")["FRA/unassigned-hall"] == {"parent": "FRA/unassigned-wing"}
    assert trial.list_creates("AcmeWing")["FRA/unassigned-wing"] == {"parent": "FRA"}


@pytest.mark.parametrize("is_name_unique", [True, False])
def test_row_without_a_peer_of_its_key_arrives_only_if_it_has_another_key(trial: Trial, is_name_unique: bool) -> None:
    trial.serve_source(
        {"dcim.manufacturers": [], "dcim.platforms": [row("dcim.platforms", 1, "OS", manufacturer=None)]}
    )
    maker = relationship("manufacturer", "AcmeManufacturer", optional=False)
    platform = kind("Platform", maker, key=("manufacturer__name__value", "name__value"))
    platform["attributes"][0]["unique"] = is_name_unique
    trial.serve_kinds(kind("Manufacturer"), platform)

    expected = "1 of 1 object will arrive" if is_name_unique else "a filter on manufacturer excludes them"
    assert expected in trial.run("init", "--no-extension")


@pytest.mark.slow
def test_optional_unique_attribute_is_not_left_to_collide(trial: Trial) -> None:
    trial.serve_source(SITES)
    trial.serve_kinds(kind("Site", attribute("site_id", optional=True, unique=True)))
    trial.run("init")

    assert trial.list_creates("AcmeSite") == {"AMS": {"site_id": "AMS"}, "FRA": {"site_id": "FRA"}}
    assert "Guess: the row's name is used, because the schema needs a value for site_id" in trial.read()


def test_location_beats_a_synonym_in_another_namespace(trial: Trial) -> None:
    trial.serve_source(SITES)
    trial.serve_kinds(kind("DataCenter"), kind("Building", namespace="Location", kind="LocationBuilding"))
    trial.run("init")

    assert trial.list_creates("LocationBuilding").keys() == {"AMS", "FRA"}


def test_lag_and_virtual_machine_take_the_nearest_kind(trial: Trial) -> None:
    lag = row("dcim.interfaces", 1, "Po1", type=choice("lag"), enabled=True)
    machine = row("virtualization.virtual-machines", 1, "vm1")
    trial.serve_source({"dcim.interfaces": [lag], "virtualization.virtual-machines": [machine]})
    trial.serve_kinds(kind("InterfaceL3"), kind("LagInterfaceL3"), kind("VirtualDevice"))
    trial.run("init", "--no-extension")

    assert {operation.kind for operation in trial.plan()} == {"AcmeLagInterfaceL3", "AcmeVirtualDevice"}


@pytest.mark.slow
def test_kind_without_a_key_gets_one_unless_it_has_objects(trial: Trial) -> None:
    devices = [device(1, "sw1"), device(2, "sw2")]
    ports = [row("dcim.interfaces", item["id"], "eth0", device=item, enabled=True) for item in devices]
    trial.serve_source(SITES | {"dcim.devices": devices, "dcim.interfaces": ports})
    kinds = [kind("Site"), kind("Device"), kind("Interface", relationship("device", "AcmeDevice", optional=False))]
    keyless = [item | {"human_friendly_id": None, "uniqueness_constraints": None} for item in kinds]
    keyless[1]["inherit_from"] = ["AcmeAsset"]
    sandbox = trial.serve_kinds(*keyless, generics=(node("Acme", "Asset", attributes=[]),))
    sandbox.store.create("AcmeSite", {"name": "AMS"})
    assert "AcmeSite has no key" in trial.run("init")

    nodes = {item["name"]: item for item in yaml.safe_load(trial.read("schema-extension.yml"))["nodes"]}
    keys = {name: item["uniqueness_constraints"] for name, item in nodes.items() if item["namespace"] == "Acme"}
    assert keys == {"Device": [["name__value"]], "Interface": [["device", "name__value"]]}
    assert nodes["Device"]["inherit_from"] == ["AcmeAsset"]  # Infrahub would clear it otherwise.
    trial.load_extension()
    assert [operation.kind for operation in trial.plan()].count("AcmeInterface") == 2
    assert trial.list_creates("DcimSite").keys() == {"AMS", "FRA"}


@pytest.mark.slow
def test_made_up_values_do_not_replace_real_ones(trial: Trial) -> None:
    trial.serve_source({"dcim.sites": [AMS]})
    site = kind("Site", relationship("parent", "AcmeMetro", optional=False), attribute("tier"))
    store = trial.serve_kinds(kind("Metro"), site).store
    store.create("AcmeSite", {"name": "AMS", "tier": "gold", "parent": store.create("AcmeMetro", {"name": "Randstad"})})
    trial.run("init")

    assert [operation.kind for operation in trial.plan()] == ["AcmeMetro"]


def test_kind_that_cannot_be_filled_is_reported_and_not_referred_to(trial: Trial) -> None:
    trial.serve_source(SITES | {"dcim.devices": [device(1, "sw1")]})
    trial.serve_kinds(kind("Site", attribute("opened", "DateTime")), kind("Device", relationship("site", "AcmeSite")))
    output = trial.run("init", "--no-extension")

    assert "1 of 3 objects will arrive (33%)" in output
    assert "because AcmeSite needs a value for opened, and no column fits: dcim.sites (2)" in output
    assert trial.list_creates("AcmeDevice") == {"sw1": {}}


def test_kind_that_needs_a_password_is_left_out(trial: Trial) -> None:
    trial.serve_source(SITES | {"dcim.devices": [device(1, "sw1")]})
    trial.serve_kinds(kind("Site"), kind("Device", attribute("secret", "Password")))

    assert "because AcmeDevice needs a password for secret" in trial.run("init")


def test_each_table_of_an_endpoint_gives_its_reason(trial: Trial) -> None:
    ports = [row("dcim.interfaces", 1, "Po1", type=choice("lag")), row("dcim.interfaces", 2, "e0", type=choice("sfp"))]
    trial.serve_source(SITES | {"dcim.interfaces": ports})
    kinds = [kind(name, attribute("seen", "DateTime")) for name in ("LagInterface", "PhysicalInterface")]
    trial.serve_kinds(kind("Site"), *kinds)
    output = " ".join(trial.run("init", "--no-extension").split())

    assert "AcmeLagInterface needs a value for seen" in output
    assert "AcmePhysicalInterface needs a value for seen" in output


def test_row_that_also_gives_a_placeholder_is_counted_once(trial: Trial) -> None:
    trial.serve_source(SITES)
    trial.serve_kinds(kind("Metro"), kind("Site", relationship("parent", "AcmeMetro", optional=False)))

    assert "2 of 2 objects will arrive" in trial.run("init")


def test_peer_of_another_type_is_not_linked(trial: Trial) -> None:
    region = row("dcim.regions", 1, "Europe")
    groups = [
        row("ipam.vlan-groups", 1, "local", scope=AMS, scope_type="dcim.site"),
        row("ipam.vlan-groups", 2, "wide", scope=region, scope_type="dcim.region"),
    ]
    trial.serve_source(SITES | {"dcim.regions": [region], "ipam.vlan-groups": groups})
    trial.serve_kinds(kind("Site"), kind("VLANGroup", relationship("site", "AcmeSite")))
    trial.run("init", "--no-extension")

    assert trial.list_creates("AcmeVLANGroup") == {"local": {"site": "AMS"}, "wide": {}}


def test_endpoint_of_a_plug_in_is_matched_by_name(trial: Trial) -> None:
    contract = row("plugins.contracts.contracts", 1, "C1", site=FRA, term=36)
    trial.serve_source(SITES | {"plugins.contracts.contracts": [contract]})
    trial.serve_kinds(kind("Site"), kind("Contract", SITE, attribute("term", "Number")))
    trial.run("init", "--add", "plugins.contracts.contracts")

    assert trial.list_creates("AcmeContract") == {"C1": {"term": 36, "site": "FRA"}}


@pytest.mark.slow
def test_custom_fields_of_every_type_get_a_home(trial: Trial) -> None:
    region = row("dcim.regions", 1, "Europe")
    values = {
        "text": ("Owner__Team", "17.10"),
        "longtext": ("story", "a\nb"),
        "integer": ("id", 0),
        "decimal": ("ratio", 1.5),
        "boolean": ("managed", False),
        "date": ("since", "2026-01-31"),
        "datetime": ("seen", "2026-01-31T10:00:00Z"),
        "url": ("wiki", "https://wiki.example.com/"),
        "json": ("items", {"a": [1]}),
        "select": ("status", choice("gold")),
        "multiselect": ("rules", [choice("pci")]),
        "object": ("area", region),
        "multiobject": ("backups", [FRA]),
    }
    peers = {"object": "dcim.region", "multiobject": "dcim.site"}
    definitions = [
        row("extras.custom-fields", number, name, type=choice(field_type), object_types=["dcim.site"])
        | {"related_object_type": peers.get(field_type), "choice_set": {"id": 1}}
        for number, (field_type, (name, _)) in enumerate(values.items(), start=1)
    ]
    custom = dict(values.values())
    sites = [
        AMS | {"status": choice("active"), "custom_fields": custom},
        FRA | {"custom_fields": dict.fromkeys(custom)},
    ]
    choice_set = {"id": 1, "extra_choices": [["gold", "Gold"], ["silver", "Silver"]]}
    rows = {"dcim.sites": sites, "dcim.regions": [region], "extras.custom-fields": definitions}
    trial.serve_source(rows | {"extras.custom-field-choice-sets": [choice_set]})
    trial.serve_kinds(kind("Site", attribute("status", optional=True)))
    assert "not mapped" not in trial.run("init")
    trial.load_extension()

    assert trial.list_creates("AcmeSite")["AMS"] == {
        "status": "active",
        "owner_team": "17.10",
        "story": "a\nb",
        "cf_id": 0,
        "ratio": "1.5",
        "managed": False,
        "since": "2026-01-31",
        "seen": "2026-01-31T10:00:00Z",
        "wiki": "https://wiki.example.com/",
        "items": {"a": [1]},
        "cf_status": "gold",
        "rules": ["pci"],
        "area": "Europe",
        "backups": "FRA",
    }
    assert "Dropdown" not in trial.read("schema-extension.yml")


def test_long_name_of_a_custom_field_is_shortened_for_infrahub(trial: Trial) -> None:
    name = "n" * 70
    definition = row("extras.custom-fields", 1, name, type=choice("text"), object_types=["dcim.site"])
    trial.serve_source({"dcim.sites": [AMS | {"custom_fields": {name: "x"}}], "extras.custom-fields": [definition]})
    trial.serve_kinds(kind("Site"))
    trial.run("init")
    trial.load_extension()

    [(field, value)] = trial.list_creates("AcmeSite")["AMS"].items()
    assert (len(f"{field}_from_resource_pool"), value) == (64, "x")  # As an object template would name it.


@pytest.mark.long
def test_custom_field_with_predefined_choices_takes_values_that_are_not_in_use_yet(trial: Trial) -> None:
    definition = row("extras.custom-fields", 1, "airport", type=choice("select"), object_types=["dcim.site"])
    choice_set = {"id": 1, "base_choices": choice("IATA"), "extra_choices": [["none", "None"]]}
    sites = [AMS | {"custom_fields": {"airport": "AMS"}}]
    rows = {"dcim.sites": sites, "extras.custom-fields": [definition | {"choice_set": {"id": 1}}]}
    trial.serve_source(rows | {"extras.custom-field-choice-sets": [choice_set]})
    trial.serve_kinds(kind("Site"))
    trial.run("init")
    trial.load_extension()
    sites.append(FRA | {"custom_fields": {"airport": "FRA"}})

    assert trial.list_creates("AcmeSite") == {"AMS": {"airport": "AMS"}, "FRA": {"airport": "FRA"}}


# Twins


@pytest.mark.slow
def test_only_twins_and_unnamed_devices_are_qualified_including_later_twins(trial: Trial) -> None:
    rows = [device(1, "con"), device(2, "con", FRA), device(3, None), device(4, "sw1")]
    trial.serve_source(SITES | {"dcim.devices": rows})
    trial.serve_kinds(kind("Site"), kind("Device", SITE))
    trial.run("init")
    assert trial.list_creates("AcmeDevice").keys() == {"con (AMS)", "con (FRA)", "device-3", "sw1"}

    rows.append(device(5, "sw1", FRA))
    assert trial.list_creates("AcmeDevice").keys() == {"con (AMS)", "con (FRA)", "device-3", "sw1 (AMS)", "sw1 (FRA)"}


def test_later_twin_in_an_unknown_endpoint_is_qualified_by_its_id(trial: Trial) -> None:
    endpoint = "plugins.contracts.contracts"
    contracts = [row(endpoint, 1, "C1", term=12)]
    trial.serve_source({endpoint: contracts})
    store = trial.serve_kinds(kind("Contract", attribute("term", "Number"))).store
    trial.run("init", "--add", endpoint)
    store.create("AcmeContract", {"name": "C1", "term": 12})
    contracts.insert(0, row(endpoint, 0, "C1", term=36))

    assert trial.list_creates("AcmeContract") == {"C1 #0": {"term": 36}}


@pytest.mark.slow
def test_shared_address_arrives_once_and_the_report_names_the_lost_link(trial: Trial) -> None:
    ports = [row("dcim.interfaces", number, f"eth{number}", enabled=True) for number in (1, 2)]
    columns = {"address": "192.0.2.1/24", "assigned_object_type": "dcim.interface"}
    addresses = [row("ipam.ip-addresses", port["id"], None, assigned_object=port, **columns) for port in ports]
    trial.serve_source({"dcim.interfaces": ports, "ipam.ip-addresses": addresses})
    fields = [attribute("address", "IPHost", unique=True)]
    link = relationship("interface", "AcmeInterface")
    address = node("Acme", "IPAddress", attributes=fields, relationships=[link], hfid=["address__value"])
    trial.serve_kinds(kind("Interface"), address)
    output = " ".join(trial.run("init", "--no-extension").split())

    assert [operation.kind for operation in trial.plan()].count("AcmeIPAddress") == 1
    assert "AcmeIPAddress.interface cannot be kept for 1 row merged with a duplicate: AcmeInterface 'eth2'" in output


@pytest.mark.parametrize(
    ("existing", "created"),
    [
        ({}, {"AMS/R1", "FRA/R1", "R2"}),
        ({"R1": "FRA", "R2": "FRA"}, {"AMS/R1"}),
        ({"ams/R1": "AMS", "fra/R2": "FRA"}, {"fra/R1"}),
        ({"ams/R1": "AMS", "R1": "FRA", "fra/R2": "FRA"}, set()),
        ({"R1 #1": "AMS", "R2 #3": "FRA"}, {"FRA/R1"}),
    ],
    ids=["empty", "plain", "qualified", "mixed", "later qualifier"],
)
def test_qualifying_never_creates_an_object_again(trial: Trial, existing: dict[str, str], created: set[str]) -> None:
    places = [("R1", AMS), ("R1", FRA), ("R2", FRA)]
    racks = [row("dcim.racks", number, name, site=site) for number, (name, site) in enumerate(places, start=1)]
    trial.serve_source(SITES | {"dcim.racks": racks})
    store = trial.serve_kinds(kind("Site"), kind("Rack", SITE)).store
    sites = {name: store.create("AcmeSite", {"name": name}) for name in ("AMS", "FRA")}
    for name, site in existing.items():
        store.create("AcmeRack", {"name": name, "site": sites[site]})
    trial.run("init")

    assert {(operation.action, operation.identity["name"]) for operation in trial.plan()} == {
        ("create", name) for name in created
    }


@pytest.mark.slow
def test_names_are_not_qualified_if_the_key_includes_the_site(trial: Trial) -> None:
    racks = [row("dcim.racks", 1, "R1", site=AMS), row("dcim.racks", 2, "R1", site=FRA)]
    trial.serve_source(SITES | {"dcim.racks": racks})
    trial.serve_kinds(kind("Site"), kind("Rack", SITE, key=("site__name__value", "name__value")))
    trial.run("init")

    assert [operation.identity["name"] for operation in trial.plan() if operation.kind == "AcmeRack"] == ["R1", "R1"]


@pytest.mark.parametrize(
    ("existing", "created"),
    [(False, {"Cisco", "Cisco (provider)"}), (True, {"Cisco (manufacturer)"})],
    ids=["empty", "provider exists"],
)
def test_key_of_a_generic_is_tested_across_its_kinds(trial: Trial, existing: bool, created: set[str]) -> None:
    trial.serve_source({name: [row(name, 1, "Cisco")] for name in ("dcim.manufacturers", "circuits.providers")})
    kinds = [kind(name, inherit_from=["AcmeCompany"]) for name in ("Manufacturer", "Provider")]
    store = trial.serve_kinds(*kinds, generics=(kind("Company"),)).store
    if existing:
        store.create("AcmeProvider", {"name": "Cisco"})
    trial.run("init")

    assert {operation.identity["name"] for operation in trial.plan()} == created


def test_twins_in_one_site_do_not_rename_their_namesakes_in_another(trial: Trial) -> None:
    racks = [row("dcim.racks", number, "R1", site=site) for number, site in enumerate([AMS, AMS, FRA], start=1)]
    trial.serve_source(SITES | {"dcim.racks": racks})
    store = trial.serve_kinds(kind("Site"), kind("Rack", SITE, key=("site__name__value", "name__value"))).store
    for name in ("AMS", "FRA"):
        store.create("AcmeRack", {"name": "R1", "site": store.create("AcmeSite", {"name": name})})
    trial.run("init")

    assert [operation.identity["name"] for operation in trial.plan()] == ["R1 #2"]


def test_qualified_name_is_not_one_that_another_kind_has(trial: Trial) -> None:
    platform = row("dcim.platforms", 1, "Cisco", manufacturer=None)
    trial.serve_source({"dcim.platforms": [platform]})
    kinds = [kind(name, inherit_from=["AcmeThing"]) for name in ("Platform", "Brand")]
    trial.serve_kinds(*kinds, generics=(kind("Thing"),)).store.create("AcmeBrand", {"name": "Cisco"})
    trial.run("init")

    assert trial.list_creates("AcmePlatform").keys() == {"Cisco (platform)"}
