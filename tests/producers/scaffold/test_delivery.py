"""Which values and links the report of ``init`` and ``doctor`` counts as delivered, and which it names as lost."""

from typing import Any

import pytest
import yaml

from tests.support.harness.scaffold import Trial
from tests.support.plans.acme_schema import dropdown, kind
from tests.support.plans.lab_schema import attribute, node, relationship
from tests.support.plans.netbox_rows import Row, choice, row

pytestmark = pytest.mark.slow

AMS = row("dcim.sites", 1, "AMS")
SW1, SW2 = row("dcim.devices", 1, "sw1"), row("dcim.devices", 2, "sw2")
DISCARDED = "Values in mapped columns that will not reach Infrahub:"


def init(trial: Trial) -> str:
    return " ".join(trial.run("init", "--no-extension").split())


def doctor(trial: Trial, **changes: Any) -> str:
    """Return the report on the file that ``init`` writes, with some keys of its last entry replaced."""
    trial.run("init", "--no-extension")
    config = yaml.safe_load(trial.read())
    config["schema_mapping"][-1] |= changes
    (trial.folder / "config.yml").write_text(yaml.safe_dump(config))
    return " ".join(trial.run("doctor", "--config-file", "config.yml").split())


def port(number: int, name: str, device: Row, **columns: Any) -> Row:
    return row(
        "dcim.interfaces", number, name, **{"device": device, "type": choice("sfp"), "enabled": False, **columns}
    )


def test_ids_counts_and_unset_flags_are_no_values_but_those_of_absent_rows_are(trial: Trial) -> None:
    site = AMS | {"rack_count": 3, "is_staffed": False, "description": "", "floors": 0, "custom_fields": {"a": "b"}}
    trial.serve_source({"dcim.sites": [site], "dcim.racks": [row("dcim.racks", 1, "R1", site=AMS)]})
    trial.serve_kinds(kind("Site", attribute("floors", "Number")))
    output = init(trial)

    assert "1 of 2 objects will arrive (50%), with 2 of 5 values (40%) and 0 of 1 link (0%)." in output
    assert "not mapped: dcim.sites: custom_fields.a (1) Free text" in output


def test_blank_text_is_no_value(trial: Trial) -> None:
    sites = [AMS | {"comments": " ", "notes": "\t"}, row("dcim.sites", 2, "FRA", comments="new", notes="")]
    trial.serve_source({"dcim.sites": sites})
    trial.serve_kinds(kind("Site", attribute("comments", optional=True)))

    output = init(trial)
    assert "with 3 of 3 values (100%)." in output
    assert DISCARDED not in output


def test_cable_end_that_does_not_arrive_is_lost(trial: Trial) -> None:
    uplink, panel = port(1, "eth0", SW1), row("dcim.front-ports", 1, "p1", device=SW1, rear_ports=[])
    ends = {
        "a_terminations": [{"object_type": "dcim.interface", "object_id": 1, "object": uplink}],
        "b_terminations": [{"object_type": "dcim.frontport", "object_id": 1, "object": panel}],
    }
    cable = row("dcim.cables", 1, None, label="c1", **ends)
    trial.serve_source({"dcim.interfaces": [uplink], "dcim.front-ports": [panel], "dcim.cables": [cable]})
    trial.serve_kinds(kind("Interface"), kind("Cable", relationship("endpoints", "AcmeInterface", cardinality="many")))

    assert f"{DISCARDED} dcim.cables: b_terminations (1) Free text" in init(trial)


def test_value_that_gives_way_to_a_default_or_a_stand_in_is_lost(trial: Trial) -> None:
    sites = [AMS | {"tier": "gold", "floors": 2}, row("dcim.sites", 2, "FRA", tier="tin", floors=9)]
    trial.serve_source({"dcim.sites": sites})
    trial.serve_kinds(kind("Site", attribute("tier"), attribute("floors", "Number", optional=True, default_value=1)))
    transforms = [
        {"field": "known", "expression": "{{ {'gold': 'first'}.get(tier) }}"},
        {"field": "grade", "expression": "{{ known or 'unknown' }}"},
        {"field": "low", "expression": "{{ floors if floors < 5 else none }}"},
    ]
    mapped = {"name": "name", "tier": "grade", "floors": "low"}
    output = doctor(trial, transforms=transforms, fields=[{"name": a, "mapping": b} for a, b in mapped.items()])

    assert "with 4 of 6 values (66%)." in output
    assert f"{DISCARDED} dcim.sites: floors (1), tier (1)." in output


def test_link_that_only_qualifies_a_name_is_lost(trial: Trial) -> None:
    trial.serve_source({"dcim.racks": [row("dcim.racks", 1, "R1", site=AMS)]})
    trial.serve_kinds(kind("Rack"))
    transforms = [{"field": "full", "expression": "{{ site.slug ~ '/' ~ name }}"}]
    output = doctor(trial, transforms=transforms, fields=[{"name": "name", "mapping": "full"}])

    assert f"{DISCARDED} dcim.racks: site (1)." in output


def test_link_that_an_attribute_names_is_delivered(trial: Trial) -> None:
    trial.serve_source({"dcim.racks": [row("dcim.racks", 1, "R1", site=AMS)]})
    trial.serve_kinds(kind("Rack", attribute("site")))

    assert "with 2 of 2 values (100%) and 1 of 1 link (100%)." in init(trial)


def test_row_that_is_a_problem_delivers_nothing_and_loses_the_links_to_it(trial: Trial) -> None:
    sites = [AMS | {"status": choice("active")}, row("dcim.sites", 2, "FRA", status=choice("retired"))]
    trial.serve_source({"dcim.sites": sites, "dcim.racks": [row("dcim.racks", 1, "R1", site=sites[1])]})
    site = kind("Site", dropdown("status", "active", default_value="active"))
    trial.serve_kinds(site, kind("Rack", relationship("site", "AcmeSite")))
    output = init(trial)

    assert "with 3 of 6 values (50%) and 0 of 1 link (0%)." in output
    assert f"{DISCARDED} dcim.racks: site (1)" in output


def test_choice_that_the_dropdown_lacks_costs_only_that_value(trial: Trial) -> None:
    sites = [AMS | {"status": choice("active")}, row("dcim.sites", 2, "FRA", status=choice("retired"))]
    trial.serve_source({"dcim.sites": sites})
    trial.serve_kinds(kind("Site", dropdown("status", "active")))
    output = init(trial)

    assert "with 3 of 4 values (75%)" in output
    assert f"{DISCARDED} dcim.sites: status (1)" in output


def test_row_that_only_gives_a_placeholder_does_not_arrive(trial: Trial) -> None:
    trial.serve_source({"dcim.sites": [AMS, row("dcim.sites", 2, "FRA")]})
    trial.serve_kinds(kind("Metro"), kind("Site", relationship("parent", "AcmeMetro", optional=False)))

    assert "1 of 2 objects will arrive" in doctor(trial, filters=[{"field": "name", "operation": "==", "value": "AMS"}])


def test_shared_address_loses_the_interface_of_its_duplicate(trial: Trial) -> None:
    ports = [port(1, "eth1", SW1), port(2, "eth2", SW2)]
    shared = {"address": "10.0.0.1/24", "assigned_object_type": "dcim.interface"}
    addresses = [row("ipam.ip-addresses", item["id"], None, assigned_object=item, **shared) for item in ports]
    trial.serve_source({"dcim.interfaces": ports, "ipam.ip-addresses": addresses})
    links = [relationship("interface", "AcmeInterface")]
    address = node("Acme", "IPAddress", attributes=[attribute("address", "IPHost", unique=True)], relationships=links)
    trial.serve_kinds(kind("Interface"), address)

    assert f"{DISCARDED} ipam.ip-addresses: assigned_object (1)" in init(trial)
