"""The schema's own fields and choices come first, and the extension adds only what today's data needs."""

from pathlib import Path

import pytest
import yaml

from tests.support.harness.scaffold import Trial, extend, get_fields
from tests.support.plans.acme_schema import dropdown, kind
from tests.support.plans.lab_schema import attribute, relationship
from tests.support.plans.netbox_rows import AMS, SW1, Row, choice, port, row

pytestmark = pytest.mark.slow

ETH0 = row("dcim.interfaces", 1, "eth0")


def address(number: int, interface: Row) -> Row:
    assignment = {"assigned_object": interface, "assigned_object_type": "dcim.interface"}
    return row("ipam.ip-addresses", number, f"ip{number}", **assignment)


def init_without_additions(trial: Trial, *options: str) -> str:
    output = trial.run("init", *options)
    assert not (trial.folder / "schema-extension.yml").exists(), trial.read("schema-extension.yml")
    return output


# Choices


@pytest.mark.parametrize(("on", "off"), [("up", "down"), ("enabled", "shutdown"), ("active", "inactive")])
def test_flag_takes_the_words_of_the_dropdown_and_no_second_field(trial: Trial, on: str, off: str) -> None:
    trial.serve_source(
        {"dcim.interfaces": [ETH0 | {"enabled": True}, row("dcim.interfaces", 2, "eth1", enabled=False)]}
    )
    trial.serve_kinds(kind("Interface", dropdown("status", on, off, optional=False)))
    init_without_additions(trial)

    assert trial.list_creates("AcmeInterface") == {"eth0": {"status": on}, "eth1": {"status": off}}


def test_disabled_port_of_nautobot_is_down_although_its_status_is_active(trial: Trial) -> None:
    statuses = [row("extras.statuses", 1, "Active"), row("extras.statuses", 2, "Planned")]
    ports = [ETH0 | {"enabled": False, "status": statuses[0], "slug": ""}]
    trial.serve_source({"dcim.interfaces": ports, "extras.statuses": statuses}, "nautobot")
    trial.serve_kinds(kind("Interface", dropdown("status", "up", "down")))
    trial.run("init", "--source", "nautobot")
    trial.load_extension()

    assert trial.list_creates("AcmeInterface") == {"eth0": {"status": "down", "nautobot_status": "active"}}


def test_near_choice_serves_one_value_and_the_other_gets_a_new_one(trial: Trial) -> None:
    statuses = enumerate(["staged", "planned", "failed"], start=1)
    devices = [row("dcim.devices", number, name, status=choice(name)) for number, name in statuses]
    trial.serve_source({"dcim.devices": devices})
    trial.serve_kinds(kind("Device", dropdown("status", "active", "provisioning", "maintenance")))
    extend(trial)

    planned = {name: fields["status"] for name, fields in trial.list_creates("AcmeDevice").items()}
    assert planned == {"planned": "provisioning", "staged": "staged", "failed": "failed"}
    assert "Guess: the most similar dropdown choice is used for planned." in trial.read()


# Relationships


@pytest.mark.parametrize(("direction", "opposite"), [("bidirectional", "bidirectional"), ("outbound", "inbound")])
def test_relationship_that_only_the_peer_has_gets_its_other_end(trial: Trial, direction: str, opposite: str) -> None:
    trial.serve_source({"dcim.interfaces": [ETH0], "ipam.ip-addresses": [address(1, ETH0)]})
    addresses = relationship("ip_addresses", "AcmeIPAddress", "many", direction=direction)
    trial.serve_kinds(kind("Interface", relationship("gateway", "AcmeIPAddress"), addresses), kind("IPAddress"))
    (end,) = get_fields(extend(trial)["AcmeIPAddress"]).values()

    assert (end["identifier"], end["direction"]) == (addresses["identifier"], opposite)
    assert trial.list_creates("AcmeIPAddress") == {"ip1": {"interface": "eth0"}}
    assert "Nothing is new." in trial.run("init", "--update")


def test_end_with_room_for_one_peer_takes_the_first_and_a_new_field_takes_all(trial: Trial) -> None:
    trial.serve_source({"dcim.interfaces": [ETH0], "ipam.ip-addresses": [address(1, ETH0), address(2, ETH0)]})
    trial.serve_kinds(kind("Interface", relationship("ip_address", "AcmeIPAddress")), kind("IPAddress"))
    extend(trial)

    assert trial.list_creates("AcmeIPAddress") == {
        "ip1": {"interface": "eth0", "assigned_object": "eth0"},
        "ip2": {"assigned_object": "eth0"},
    }


def test_peer_of_another_kind_does_not_leave_the_relationship_empty_for_all(trial: Trial) -> None:
    eth0, lo0 = port(1, "eth0"), port(2, "lo0", port_type="virtual")
    trial.serve_source({"dcim.interfaces": [eth0, lo0], "ipam.ip-addresses": [address(1, eth0), address(2, lo0)]})
    addresses = kind("IPAddress", relationship("port", "AcmePhysicalInterface"))
    trial.serve_kinds(kind("PhysicalInterface"), kind("VirtualInterface"), addresses)
    extend(trial)

    assert trial.list_creates("AcmeIPAddress") == {
        "ip1": {"port": "eth0"},
        "ip2": {"assigned_object_virtual_interface": "lo0"},
    }


def test_relationship_is_recognised_by_the_name_of_its_far_end(trial: Trial) -> None:
    trial.serve_source({"dcim.sites": [AMS], "dcim.devices": [SW1]})
    site = kind("Site", relationship("devices", "AcmeDevice", "many", identifier="housing"))
    trial.serve_kinds(site, kind("Device", relationship("housed_in", "AcmeSite", identifier="housing")))
    init_without_additions(trial)

    assert trial.list_creates("AcmeDevice") == {"sw1": {"housed_in": "AMS"}}


# No value twice


def test_values_that_the_schema_holds_today_get_no_second_field(trial: Trial) -> None:
    role, ip = row("dcim.device-roles", 1, "Core"), row("ipam.ip-addresses", 1, "ip1")
    switch = SW1 | {"role": role, "position": 4.0, "rack": None, "primary_ip": ip, "primary_ip4": ip}
    peers = {"dcim.sites": [AMS], "dcim.device-roles": [role], "ipam.ip-addresses": [ip]}
    trial.serve_source(peers | {"dcim.devices": [switch]})
    values = dropdown("role", "core"), attribute("position", "Number", optional=True)
    links = relationship("location", "AcmeSite"), relationship("primary_address", "AcmeIPAddress")
    trial.serve_kinds(kind("Site"), kind("DeviceRole"), kind("IPAddress"), kind("Device", *values, *links))

    assert "8 of 8 values" in trial.run("init")
    # An IPv6 address would take the schema's own field, so the IPv4 one has its own from the start.
    # The dropdown would lack the next role, so that gets a link.
    (device,) = yaml.safe_load(trial.read("schema-extension.yml"))["extensions"]["nodes"]
    assert "attributes" not in device
    assert [link["name"] for link in device["relationships"]] == ["primary_ip4", "device_role"]


@pytest.mark.parametrize(("megabytes", "expected"), [(4096, {"memory_gb": 4}), (256, {"memory": 256})])
def test_converted_value_gets_a_second_field_if_rounding_loses_it(trial: Trial, megabytes: int, expected: Row) -> None:
    machine = row("virtualization.virtual-machines", 1, "vm1", memory=megabytes, serial="A1")
    trial.serve_source({"virtualization.virtual-machines": [machine]})
    trial.serve_kinds(kind("VirtualMachine", attribute("memory_gb", "Number", optional=True)))
    extend(trial)

    assert trial.list_creates("AcmeVirtualMachine") == {"vm1": expected | {"serial": "A1"}}


def test_update_adds_the_field_for_a_first_value_and_keeps_it_after_the_last(trial: Trial) -> None:
    site = AMS | {"cooling_method": ""}
    trial.serve_source({"dcim.sites": [site]})
    trial.serve_kinds(kind("Site"))
    init_without_additions(trial)

    site["cooling_method"] = "air"
    trial.run("init", "--update")
    site["cooling_method"] = ""
    assert "Nothing is new." in trial.run("init", "--update")

    trial.load_extension()
    site["cooling_method"] = "liquid"
    assert trial.list_creates("AcmeSite") == {"AMS": {"cooling_method": "liquid"}}


@pytest.mark.long
def test_plan_names_the_update_once_a_value_does_not_fit_its_field(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    v4, v6 = (row("ipam.ip-addresses", number, f"v{number}") for number in (4, 6))
    switch = row("dcim.devices", 1, "sw1", position=4.0, primary_ip=v4, primary_ip4=v4, primary_ip6=None)
    trial.serve_source({"ipam.ip-addresses": [v4, v6], "dcim.devices": [switch]})
    fields = attribute("position", "Number", optional=True), relationship("primary_address", "AcmeIPAddress")
    trial.serve_kinds(kind("IPAddress"), kind("Device", *fields))
    extend(trial)

    switch |= {"position": 4.5, "primary_ip": v6, "primary_ip6": v6}
    output = " ".join(trial.run("plan", "--config-file", "config.yml").split())
    assert "fields: position of dcim.devices" in output
    assert "'sw1', id 1" in output
    assert "Add fields for them with `apply-ledger init --update" in output

    trial.run("init", "--update")
    trial.load_extension()
    assert "init --update" not in trial.run("plan", "--config-file", "config.yml")
    expected = {"netbox_position": "4.5", "primary_address": "v6", "primary_ip4": "v4", "primary_ip6": "v6"}
    assert trial.list_creates("AcmeDevice") == {"sw1": expected}


@pytest.mark.parametrize(("name", "stored"), [("weight_kg", 5), ("weight", 11)])
def test_first_weight_is_only_named_if_its_field_cannot_hold_it(
    trial: Trial, cli_database: Path, name: str, stored: int
) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    model = row("dcim.device-types", 1, None, model="MX", weight=None, weight_unit=None)
    trial.serve_source({"dcim.device-types": [model]})
    unit = [attribute("weight_unit", optional=True)] if name == "weight" else []
    trial.serve_kinds(kind("DeviceType", attribute(name, "Number", optional=True), *unit))
    init_without_additions(trial)

    model |= {"weight": 11.0, "weight_unit": choice("lb")}
    assert trial.list_creates("AcmeDeviceType")["MX"][name] == stored
    assert "init --update" not in trial.run("plan", "--config-file", "config.yml")

    model |= {"weight": 2.5, "weight_unit": choice("kg")}
    output = " ".join(trial.run("plan", "--config-file", "config.yml").split())
    assert "do not fit their fields: weight of dcim.device-types" in output

    trial.run("init", "--update")
    trial.load_extension()
    assert "init --update" not in trial.run("plan", "--config-file", "config.yml")
    assert {"2.5", "kg"} <= set(trial.list_creates("AcmeDeviceType")["MX"].values())


# The report


def test_report_lists_the_fields_that_neither_end_fills(trial: Trial) -> None:
    trial.serve_source({"dcim.sites": [AMS | {"description": ""}], "dcim.devices": [SW1]})
    texts = [attribute(name, optional=True) for name in ("description", "door_code")]
    trial.serve_kinds(kind("Site", *texts, relationship("devices", "AcmeDevice", "many")), kind("Device"))

    assert "no value from this source:\n  AcmeSite: description, door_code\nFree text" in trial.run("init")


def test_objects_whose_guessed_values_give_one_computed_key_do_not_count(trial: Trial) -> None:
    fra = row("dcim.sites", 2, "FRA")
    racks = [row("dcim.racks", number, f"R{number}", site=site) for number, site in enumerate([AMS, AMS, fra], start=1)]
    trial.serve_source({"dcim.sites": [AMS, fra], "dcim.racks": racks})
    template = {"kind": "Jinja2", "jinja2_template": "{{ site__name__value }}-{{ index__value }}"}
    title = attribute("title", unique=True, read_only=True, computed_attribute=template)
    site = relationship("site", "AcmeSite", optional=False)
    trial.serve_kinds(kind("Site"), kind("Rack", title, attribute("index", "Number"), site))
    output = " ".join(trial.run("init").split())

    assert "3 of 5 objects will arrive" in output
    assert "apart by their site and index" in output
    assert "AcmeRack.index: 0" in output
