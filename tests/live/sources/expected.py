"""What schema library 2.0 must hold after ``init`` and a sync of the demo inventory, and a check of that.

Nothing here uses the generated mapping or the product's reader.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from tests.live.sources.server import Row

Key = tuple[Any, ...]
"""A kind, followed by the values of its key fields. A peer is represented by its own key."""

_KEY_FIELDS = {
    "DcimCable": ("label",),
    "DcimCircuit": ("circuit_id",),
    "DcimCircuitEndpoint": ("circuit", "side"),
    "InterfaceLag": ("device", "name"),
    "InterfacePhysical": ("device", "name"),
    "InterfaceVirtual": ("device", "name"),
    "IpamAggregate": ("prefix",),
    "IpamIPAddress": ("ip_namespace", "address"),
    "IpamPrefix": ("ip_namespace", "prefix"),
}
_DEFAULT_NAMESPACE = ("IpamNamespace", "default")
_INTERFACE_KINDS = {"lag": "InterfaceLag", "virtual": "InterfaceVirtual"}
_CENTIMETRES = {"m": 100, "ft": 30.48}


class ExpectedObjects:
    """The objects for the rows of NetBox or Nautobot, which ``read`` returns by endpoint.

    Attributes:
        objects: The fields of each object. An attribute that is not listed must be empty or have its default.
    """

    def __init__(self, source: str, read: Callable[[str], Sequence[Row]]) -> None:
        self.objects: dict[Key, Row] = {_DEFAULT_NAMESPACE: {"name": "default"}}
        self._read = read
        self._is_netbox = source == "netbox"
        self._slug, self._site = ("slug", "site") if self._is_netbox else ("name", "location")
        self._keys: dict[tuple[str, str], Key] = {}
        self._add_organizations()
        self._add_locations()
        self._add_devices()
        self._add_virtual_machines()
        self._add_vlans()
        self._add_interfaces()
        self._add_addresses()
        self._add_circuits()
        self._add_cables()
        for key, fields in self.objects.items():
            self.objects[key] = {name: self._replace_peers(value) for name, value in fields.items()}

    def _add_organizations(self) -> None:
        for endpoint, kind in [
            ("extras.tags", "BuiltinTag"),
            ("tenancy.tenants", "OrganizationTenant"),
            ("dcim.manufacturers", "OrganizationManufacturer"),
            ("circuits.providers", "OrganizationProvider"),
        ]:
            for row in self._read(endpoint):
                self._add(kind, row, "name")
        for row in self._read("ipam.rirs"):
            self._add("OrganizationRIR", row, "name", private=row["is_private"])

    def _add_locations(self) -> None:
        for row in self._read("dcim.sites" if self._is_netbox else "dcim.locations"):
            if self._is_netbox or row["location_type"]["name"] == "Site":
                fields = {"status": _get_choice(row["status"]), "timezone": row["time_zone"], **_get_custom(row)}
                self._add("LocationSite", row, "name facility physical_address tags tenant", **fields)
        racks = self._read("dcim.racks")
        uses = Counter(row["name"] for row in racks)
        for row in racks:
            name = f"{row[self._site][self._slug]}/{row['name']}" if uses[row["name"]] > 1 else row["name"]
            fields = {"name": name, "site": row[self._site]}
            fields |= {"height": row["u_height"], "status": _get_choice(row["status"]), "facility": row["facility_id"]}
            self._add("LocationRack", row, "tags asset_tag", serial_number=row["serial"], **fields)

    def _add_devices(self) -> None:
        for row in self._read("dcim.platforms"):
            self._add("DcimPlatform", row, "name manufacturer")
        for row in self._read("dcim.device-types"):
            fields = {"name": row["model"], "height": row["u_height"], "full_depth": row["is_full_depth"]}
            self._add("DcimDeviceType", row, "manufacturer part_number", **fields)
        rows = self._read("dcim.devices")
        uses = Counter(row["name"] for row in rows if row["name"])
        for row in rows:
            name = row["name"] or f"device-{row['id']}"
            role = row["role"][self._slug].lower().replace(" ", "_")
            fields = {
                "name": f"{name} ({row[self._site][self._slug]})" if uses[name] > 1 else name,
                "role": "tor" if row["role"]["name"] == "ToR Switch" else role,
                "status": _get_choice(row["status"]),
                "location": row["rack"] or row[self._site],
                "rack_face": _get_choice(row["face"]) or "front",
                "serial_number": row["serial"],
                "primary_address": row["primary_ip4"],
            }
            self._add("DcimDevice", row, "device_type platform position tags tenant", **fields, **_get_custom(row))

    def _add_virtual_machines(self) -> None:
        for row in self._read("virtualization.clusters"):
            places = [row.get("scope") or row["location"]]
            self._add("ClusterHosting", row, "name", technology="vmware", locations=places)
        # This copy of the library does not state the units of memory and disk, so they must stay empty.
        for row in self._read("virtualization.virtual-machines"):
            fields = {"host": row["cluster"], "primary_address": row["primary_ip4"]}
            vcpu = None if row["vcpus"] % 1 else row["vcpus"]
            self._add("VirtualizationVirtualMachine", row, "name platform tenant", vcpu=vcpu, **fields)

    def _add_vlans(self) -> None:
        for row in self._read("ipam.vlan-groups"):
            self._add("IpamVLANGroup", row, "name", scope=row.get("scope") or row.get("location"))
        vlans = self._read("ipam.vlans")
        uses = Counter(row["name"] for row in vlans)
        for row in vlans:
            group, site = row.get("group") or row.get("vlan_group"), _get_peer(row, "site", "locations")
            name = f"{(group or site)[self._slug]}/{row['name']}" if uses[row["name"]] > 1 else row["name"]
            if group is None:
                group = ("IpamVLANGroup", f"site-{site[self._slug]}")
                self.objects[group] = {"name": group[1]}
            fields = {"name": name, "vlan_id": row["vid"], "vlan_group": group, "status": _get_choice(row["status"])}
            self._add("IpamVLAN", row, **fields)

    def _add_interfaces(self) -> None:
        for row in [*self._read("dcim.interfaces"), *self._read("virtualization.interfaces")]:
            kind = _INTERFACE_KINDS.get(_get_choice(row.get("type")) or "virtual", "InterfacePhysical")
            enabled = "active" if row["enabled"] else "disabled"
            fields = {
                "device": row.get("device") or row["virtual_machine"],
                "status": enabled if self._is_netbox else _get_choice(row["status"]),
                "mtu": row["mtu"] or 1500,
                "l2_mode": row["mode"] and row["mode"]["value"].replace("tagged", "trunk"),
                "tagged_vlan": row["tagged_vlans"],
            }
            if kind == "InterfacePhysical":
                fields["bundle"] = row["lag"]
            elif kind == "InterfaceLag":
                fields["bundle_number"] = int(re.sub(r"\D", "", row["name"]))
            self._add(kind, row, "name untagged_vlan mac_address", **fields)

    def _add_addresses(self) -> None:
        for row in self._read("ipam.vrfs" if self._is_netbox else "ipam.namespaces"):
            self.objects["IpamNamespace", row["name"]] = {"name": row["name"], "description": row["description"]}
            self._keys["namespace", row["url"]] = ("IpamNamespace", row["name"])
        for row in self._read("ipam.vrfs"):
            self._add("IpamVRF", row, "name tenant", vrf_rd=row["rd"], enforce_unique=row.get("enforce_unique", True))
        for row in self._read("ipam.aggregates") if self._is_netbox else ():
            self._add("IpamAggregate", row, "prefix rir date_added")
        for row in self._read("ipam.prefixes"):
            fields = {"scope": _get_peer(row, "scope", "locations"), "vrf": _get_peer(row, "vrf", "vrfs")}
            fields |= {"status": _get_choice(row["status"]), "ip_namespace": self._get_namespace(row)}
            self._add("IpamPrefix", row, "prefix vlan", **fields)
        for row in self._read("ipam.ip-addresses"):
            fields = {"interface": _get_peer(row, "assigned_object", "interfaces"), "fqdn": row["dns_name"]}
            fields |= {
                "status": _get_choice(row["status"]),
                "ip_namespace": self._get_namespace(row.get("parent", row)),
            }
            self._add("IpamIPAddress", row, "address", **fields)

    def _get_namespace(self, row: Row) -> Key:
        peer = row["vrf" if self._is_netbox else "namespace"]
        return self._keys["namespace", peer["url"]] if peer else _DEFAULT_NAMESPACE

    def _add_circuits(self) -> None:
        for row in self._read("circuits.circuits"):
            circuit_type = (row.get("type") or row["circuit_type"])["name"].lower().replace(" ", "_")
            fields = {"circuit_id": row["cid"], "circuit_type": circuit_type, "status": _get_choice(row["status"])}
            self._add("DcimCircuit", row, "provider tenant commit_rate", **fields)
        for row in self._read("circuits.circuit-terminations"):
            site = row["termination"] if row.get("termination_type") == "dcim.site" else row.get("location")
            if site:
                self._add("DcimCircuitEndpoint", row, "circuit", side=row["term_side"].lower(), location=site)

    def _add_cables(self) -> None:
        for row in self._read("dcim.cables"):
            if self._is_netbox:
                ends = [end["object"] for end in row["a_terminations"] + row["b_terminations"]]
            else:
                ends = [row["termination_a"], row["termination_b"]]
            fields = {
                "label": row["label"] or f"#{row['id']}",
                "status": _get_choice(row["status"]),
                "cable_type": _get_choice(row["type"]).replace("-", "_"),
                "color": {"2196f3": "blue", "": None}[row["color"]],
                "length": row["length"] and round(row["length"] * _CENTIMETRES[row["length_unit"]["value"]]),
            }
            self._add("DcimCable", row, connected_endpoints=ends, **fields)

    def _add(self, kind: str, row: Row, copied: str = "", /, **fields: Any) -> None:
        """Expect an object with ``fields``, its description, and the row's own values for the names in ``copied``."""
        fields |= {name: row[name] for name in copied.split()}
        if row.get("description") and kind != "DcimCable":
            fields["description"] = row["description"]
        key = (kind, *(self._replace_peers(fields[name]) for name in _KEY_FIELDS.get(kind, ("name",))))
        assert key not in self.objects, key
        self._keys["object", row["url"]] = key
        self.objects[key] = fields

    def _replace_peers(self, value: Any) -> Any:
        if isinstance(value, list):
            return sorted(map(self._replace_peers, value), key=str)
        return self._keys["object", value["url"]] if isinstance(value, dict) else value


def _get_choice(value: Any) -> Any:
    """Return the value of a choice. A status is an object in Nautobot."""
    if not isinstance(value, dict):
        return value
    return value["value"] if "value" in value else value["name"].lower()


def _get_custom(row: Row) -> Row:
    values = dict(row["custom_fields"])
    values["support_tier"] = _get_choice(values["support_tier"])
    values["compliance"] = values["compliance"] and [_get_choice(item) for item in values["compliance"]]
    return values


def _get_peer(row: Row, netbox_field: str, nautobot_field: str) -> Any:
    """Return a peer, or None, of a relation that is a list in Nautobot."""
    return next(iter(row[nautobot_field]), None) if nautobot_field in row else row[netbox_field]


def find_differences(expected: Mapping[Key, Row], schema: Mapping[str, Any], query: Callable[[str], Any]) -> list[str]:
    """Read a branch with plain GraphQL, and return how it differs. ``schema`` is its ``GET /api/schema``."""
    names: dict[str, set[str]] = {}
    for key, fields in expected.items():
        names.setdefault(key[0], set()).update(fields)
    nodes: dict[str, Row] = {}
    defaults: dict[str, Row] = {}
    for kind in schema["nodes"]:
        if kind["kind"] in names:
            attributes = [item for item in kind["attributes"] if not item.get("read_only")]
            defaults[kind["kind"]] = {item["name"]: item.get("default_value") for item in attributes}
            nodes |= _read_nodes(kind, [*defaults[kind["kind"]]], names[kind["kind"]], query)

    def identify(value: Any) -> Any:
        if isinstance(value, list):
            return sorted(map(identify, value), key=str)
        if not isinstance(value, dict):
            return value
        node = nodes[value["id"]]
        return (node["kind"], *(identify(node[name]) for name in _KEY_FIELDS.get(node["kind"], ("name",))))

    found = {identify({"id": node_id}): node for node_id, node in nodes.items()}
    differences = [f"{key} is {'unexpected' if key in found else 'missing'}" for key in expected.keys() ^ found.keys()]
    if len(found) != len(nodes):
        differences.append("Some objects exist twice.")
    for key in expected.keys() & found.keys():
        wanted = defaults[key[0]] | expected[key]
        if key[0] == "IpamNamespace":
            wanted.pop("description")  # Infrahub describes its default namespace itself.
        for name, value in wanted.items():
            actual = identify(found[key][name])
            if actual != value and not (actual in (None, "") and value in (None, "")):
                differences.append(f"{key}: {name} is {actual!r} instead of {value!r}")
    return sorted(differences)


def _read_nodes(kind: Row, attributes: Sequence[str], names: set[str], query: Callable[[str], Any]) -> dict[str, Row]:
    links = {item["name"]: item["cardinality"] for item in kind["relationships"] if item["name"] in names}
    selections = [f"{name} {{ value }}" for name in attributes]
    for name, cardinality in links.items():
        selections.append(
            f"{name} {{ node {{ id }} }}" if cardinality == "one" else f"{name} {{ edges {{ node {{ id }} }} }}"
        )

    nodes: dict[str, Row] = {}
    while True:
        edges = f"edges {{ node {{ id {' '.join(selections)} }} }}"
        page = query(f"query {{ page: {kind['kind']}(offset: {len(nodes)}, limit: 200) {{ count {edges} }} }}")["page"]
        before = len(nodes)
        for edge in page["edges"]:
            node = edge["node"]
            fields = {name: node[name]["value"] for name in attributes}
            for name, cardinality in links.items():
                is_one = cardinality == "one"
                fields[name] = node[name]["node"] if is_one else [item["node"] for item in node[name]["edges"]]
            nodes[node["id"]] = {"kind": kind["kind"], **fields}
        if len(nodes) in (before, page["count"]):
            return nodes
