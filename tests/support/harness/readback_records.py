"""The inventory of a NetBox or Nautobot as the read-back counts it. Nothing here uses the product's catalog."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cache
from typing import Any

from tests.support.servers.live_source import Row

RowKey = tuple[str, str]
"""An endpoint, and the id of one of its rows."""

_NOT_INVENTORY = (
    "apps.* core.* extras.* ui.* users.* dcim.connected-device dcim.module-type-profiles "
    # These are listed beside the percentage, and only synced on request.
    "tenancy.contact* "
    # These repeat links that the rows at their ends have.
    "dcim.*-connections dcim.*cable-terminations ipam.ip-address-to-interface ipam.*-location-assignments "
    "vpn.*-policy-assignments"
)
_NOT_VALUES = (
    # Ids, slugs and times.
    "id url display display_url notes_url slug natural_slug created last_updated "
    "object_id scope_id assigned_object_id termination*_id object_type scope_type assigned_object_type "
    "termination*_type content_types "
    # Counts, and what else the server computes.
    "*_count count_* _* children tagged_items tree_depth size total_vlan_ids utilization allocated_vcpus "
    "allocated_memory allocated_disk family ip_version host mask_length network broadcast prefix_length "
    "is_*_compatible total_lanes connected_lanes config_context primary_ip "
    # Reverse links.
    "cable cable_end cable_peer* link_peers* connected_endpoint* members front_ports installed_module parent_device "
    "ip_addresses mac_addresses nat_outside* bridge_interfaces terminations"
)
_NOT_VALUES_BY_ENDPOINT = {
    "circuits.circuits": "termination_[az] circuit_termination_[az]",
    "ipam.ip-addresses": "parent",
    "ipam.prefixes": "parent",
}
_ROW_URL = re.compile(r"/api/(.+)/([^/]+)/$")


@dataclass(frozen=True)
class Record:
    """One object of the source. Each custom field is a column of its own."""

    endpoint: str
    columns: Row

    @property
    def key(self) -> RowKey:
        return self.endpoint, str(self.columns["id"])

    def list_values(self) -> list[str]:
        """Return the columns that count as values. A list is one value."""
        ignored = f"{_NOT_VALUES} {_NOT_VALUES_BY_ENDPOINT.get(self.endpoint, '')}"
        return [name for name, value in self.columns.items() if is_set(value) and not _matches(name, ignored)]


def is_inventory(endpoint: str) -> bool:
    """Return whether an endpoint describes the network, rather than the server's users and settings."""
    return endpoint == "extras.tags" or not _matches(endpoint, _NOT_INVENTORY)


def is_set(value: Any) -> bool:
    """Return whether a value is neither empty nor an unset flag. Zero is set."""
    return value is not False and value not in (None, "", [], {})


def build_records(rows: Mapping[str, Sequence[Row]]) -> list[Record]:
    """Return the inventory among the rows of all endpoints."""
    records = []
    for endpoint in filter(is_inventory, rows):
        for row in rows[endpoint]:
            columns = dict(row)
            for name, value in columns.pop("custom_fields", {}).items():
                columns[f"custom_fields.{name}"] = value
            if ports := columns.get("rear_ports"):  # NetBox gives these peers as plain ids.
                peers = row["url"].replace("front-port", "rear-port").rsplit("/", 2)[0]
                columns["rear_ports"] = [{"url": f"{peers}/{port['rear_port']}/"} for port in ports]
                columns["_rear_port_position"] = ports[0]["rear_port_position"]
            if endpoint == "ipam.ip-addresses" and "parent" in row:  # In Nautobot, the prefix has the namespace.
                columns["_namespace"] = row["parent"]["namespace"]
            records.append(Record(endpoint, columns))
    return records


def list_peers(value: Any) -> list[RowKey]:
    """Return the rows to which a column refers."""
    if isinstance(value, list):
        return [peer for item in value for peer in list_peers(item)]
    if not isinstance(value, dict):
        return []
    if match := _ROW_URL.search(str(value.get("url"))):
        return [(match[1].replace("/", "."), match[2])]
    return list_peers(value.get("object"))  # The end of a cable.


def find_related_rows(record: Record) -> Iterator[RowKey]:
    """Yield the rows with which a record's node may be linked."""
    yield record.key  # A row can become two nodes, such as a VRF and its namespace.
    for name, value in record.columns.items():
        if not _matches(name, "link_peers cable_peer connected_endpoint*"):
            yield from list_peers(value)
    device_type = record.columns.get("device_type") or {}
    yield from list_peers(device_type.get("manufacturer"))


@cache
def _matches(name: str, patterns: str) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns.split())
