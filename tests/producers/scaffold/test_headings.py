"""What the name of a file and its headings say about a kind."""

from functools import cache

import pytest

from producers.scaffold.catalog import Column, Table
from producers.scaffold.draft import DraftEntry
from producers.scaffold.headings import find_kind_of_file, read_headings
from producers.scaffold.naming import name_fields, name_object
from producers.scaffold.schema import Schema
from tests.support.plans.schema_library import load_library


@cache
def load_schema() -> Schema:
    return Schema(load_library())


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("switches", "DcimDevice"),
        ("switch ports", "InterfacePhysical"),
        ("ip_addresses_london", "IpamIPAddress"),
        ("device types", "DcimDeviceType"),
        ("subnets 2027", "IpamPrefix"),
        ("mac_addresses", None),
        ("site contacts", None),
        ("kit", None),
    ],
)
def test_name_of_a_file_says_its_kind(name: str, kind: str | None) -> None:
    found = find_kind_of_file(Table(name=name_object(name), endpoint=name), load_schema())
    assert (found and found.kind) == kind


@pytest.mark.parametrize(
    ("kind", "fields"),
    [
        ("DcimDevice", {"Device Name": "name", "Device Serial": "serial_number"}),
        ("DcimDevice", {"Switch": None, "Hostname": "name", "Device Status": None, "Status": "status"}),
        ("InterfacePhysical", {"Hostname": "device", "Interface Name": "name", "Port MTU": "mtu"}),
        ("IpamVLAN", {"VLAN ID": "vlan_id", "VLAN Name": "name"}),
        ("IpamPrefix", {"CIDR": None, "Network Address": "prefix"}),
        ("IpamPrefix", {"CIDR": "prefix"}),
    ],
)
def test_heading_may_repeat_the_name_of_the_kind(kind: str, fields: dict[str, str | None]) -> None:
    schema = load_schema()
    columns = tuple(Column(name=heading, new_field_names=name_fields(heading, "source")) for heading in fields)
    entry = DraftEntry(Table(name="", endpoint="", columns=columns), schema.parsed.kinds[kind], [])
    read_headings(entry, schema)

    names = [*entry.kind.relationships, *(name for name, item in entry.kind.attributes.items() if not item.read_only)]
    for column in entry.table.columns:
        found = [name for name in names if schema.is_named_after(column, entry.kind, name)]
        assert found == list(filter(None, [fields[column.name]]))
