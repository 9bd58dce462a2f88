"""Keys and peers that pass from one object to another, against a real server."""

from typing import Any

import pytest

from tests.support.harness.live_program import LiveProgram
from tests.support.plans.planning import entry, mapped, write_config

pytestmark = [pytest.mark.live, pytest.mark.timeout(900)]

Row = dict[str, Any]

BASE = [
    entry("OrganizationManufacturer", "makers", ["name"], mapped("name")),
    entry(
        "DcimDeviceType",
        "types",
        ["manufacturer", "name"],
        mapped("name"),
        mapped("manufacturer", reference="OrganizationManufacturer"),
    ),
    entry("LocationSite", "sites", ["name"], mapped("name")),
    entry(
        "DcimDevice",
        "devices",
        ["name"],
        mapped("name"),
        mapped("device_type", reference="DcimDeviceType"),
        mapped("location", reference="LocationSite"),
        mapped("primary_address", reference="IpamIPAddress"),
    ),
]
PORT_FIELDS = (mapped("name"), mapped("device", reference="DcimDevice"))
ADDRESS = {"id": 1, "address": "192.0.2.33/24"}


def build_device(row_id: int, name: str, address: Row | None = None) -> Row:
    return {"id": row_id, "name": name, "device_type": {"id": 1}, "location": {"id": 1}, "primary_address": address}


def sync(program: LiveProgram, mapping: list[Row], **rows: list[Row]) -> None:
    """Apply a source with its deletes, and check that nothing remains to be done."""
    rows["makers"] = [{"id": 1, "name": "identity-maker"}]
    rows["types"] = [{"id": 1, "name": "identity-type", "manufacturer": {"id": 1}}]
    rows["sites"] = [{"id": 1, "name": "identity-site"}]
    loaded = write_config(
        program.folder,
        rows,
        [*BASE, *mapping],
        track_renames=True,
        ignore_unclaimed=True,
        destination={"name": "infrahub"},
    )
    program.sync(loaded.path, "--prune", "--allow-rowcount-drop")
    assert program.operations(program.plan(loaded.path, "--prune")) == ()


def read_device_ids(program: LiveProgram) -> dict[str, str]:
    query = 'query { DcimDevice(device_type__name__value: "identity-type") { edges { node { id name { value } } } } }'
    nodes = [edge["node"] for edge in program.branch.query(query)["DcimDevice"]["edges"]]
    return {node["name"]["value"]: node["id"] for node in nodes}


def test_replacement_takes_the_name_and_the_address(live_program: LiveProgram) -> None:
    mapping = [
        entry("InterfacePhysical", "ports", ["device", "name"], *PORT_FIELDS),
        entry(
            "IpamIPAddress",
            "addresses",
            ["address"],
            mapped("address"),
            mapped("interface", reference="InterfacePhysical"),
        ),
    ]

    def sync_devices(names: dict[int, str], *, addressed: int) -> dict[str, str]:
        devices = [build_device(key, name, {"id": 1} if key == addressed else None) for key, name in names.items()]
        ports = [{"id": key, "name": "e1", "device": {"id": key}} for key in names]
        sync(
            live_program, mapping, devices=devices, ports=ports, addresses=[ADDRESS | {"interface": {"id": addressed}}]
        )
        return read_device_ids(live_program)

    first = sync_devices({1: "core", 2: "core-new", 3: "edge"}, addressed=1)
    assert sync_devices({2: "core", 3: "edge"}, addressed=2) == {"core": first["core-new"], "edge": first["edge"]}
    third = sync_devices({2: "core", 3: "edge-old", 4: "edge"}, addressed=2)
    assert third["edge-old"] == first["edge"] != third["edge"]


def test_object_is_pruned_with_the_links_that_it_made(live_program: LiveProgram) -> None:
    """An address has one interface, which lists it, as an interface has one cable."""
    listing = mapped("ip_addresses", reference="IpamIPAddress")
    mapping = [
        entry("InterfacePhysical", "ports", ["device", "name"], *PORT_FIELDS, listing),
        entry("IpamIPAddress", "addresses", ["address"], mapped("address")),
    ]
    for numbers in ([1], [2], []):
        ports = [{"id": key, "name": f"e{key}", "device": {"id": 1}, "ip_addresses": [{"id": 1}]} for key in numbers]
        sync(live_program, mapping, devices=[build_device(1, "sw")], ports=ports, addresses=[ADDRESS])
        query = 'query { InterfacePhysical(device__name__value: "sw") { edges { node { name { value } } } } }'
        edges = live_program.branch.query(query)["InterfacePhysical"]["edges"]
        assert [edge["node"]["name"]["value"] for edge in edges] == [port["name"] for port in ports]
