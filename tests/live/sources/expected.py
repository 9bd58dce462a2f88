"""What Infrahub must hold after a sync with an example configuration, computed without the mapping engine."""

from __future__ import annotations

import re
from typing import Any

from tests.live.sources.server import Row, SourceServer

_INTERFACE_KINDS = {"lag": "InterfaceLag", "virtual": "InterfaceVirtual"}
_ROLES = {"Router": "edge", "Core Switch": "core", "ToR Switch": "tor"}
_DEFAULT_MTU = 1514


class ExpectedObjects:
    """Reads a source that holds the demo inventory.

    Attributes:
        objects: Fields by kind and key. A key is a tuple of identifiers, and a peer is represented by its key.
    """

    def __init__(self, server: SourceServer) -> None:
        self.objects: dict[tuple[str, Any], Row] = {}
        self._server = server
        self._is_netbox = server.name == "netbox"
        self._slug, self._site = ("slug", "site") if self._is_netbox else ("name", "location")
        self._namespace = ("default",) if self._is_netbox else ("Global",)
        self._keys: dict[str, tuple[Any, ...]] = {}
        for row in self._read("extras.tags"):
            self._add("BuiltinTag", row, (row["name"],), "description")
        self._add_locations()
        self._add_device_types()
        self._add_devices()
        self._add_vlans()
        self._add_interfaces()
        self._add_addresses()

    def _add_locations(self) -> None:
        if self._is_netbox:
            regions, sites = self._read("dcim.regions"), self._read("dcim.sites")
        else:
            regions, sites = (self._read("dcim.locations", location_type=name) for name in ("Region", "Site"))
        self.objects["LocationCountry", ("no-country",)] = self.objects["LocationMetro", ("no-region",)] = {}
        for row in regions:
            self._add("LocationMetro", row, (f"region-{row[self._slug]}",), "name", parent=("no-country",))
        for row in sites if self._is_netbox else regions + sites:
            self.objects["IpamL2Domain", (f"site-{row[self._slug]}",)] = {}
        for row in sites:
            fields = {"parent": row.get("region") or row["parent"], "facility_id": row["facility"]}
            self._add("LocationSite", row, (row[self._slug],), "name description physical_address tags", **fields)
        for row in self._read("dcim.racks"):
            key = (f"{row[self._site][self._slug]}/{row['name']}",)
            self._add("LocationRack", row, key, "name tags", parent=row[self._site], height=row["u_height"])

    def _add_device_types(self) -> None:
        for row in self._read("dcim.manufacturers"):
            self._add("OrganizationManufacturer", row, (row["name"],), "description")
        for row in self._read("dcim.platforms"):
            self._add("DcimPlatform", row, (row["name"],), "manufacturer")
        for row in self._read("dcim.device-types"):
            fields = {"height": row["u_height"], "full_depth": row["is_full_depth"]}
            self._add("DcimDeviceType", row, (row["model"],), "manufacturer part_number", **fields)

    def _add_devices(self) -> None:
        for row in self._read("dcim.devices"):
            if row["name"] and row["role"]["name"] != "Patch Panel":
                fields = {
                    "role": _ROLES.get(row["role"]["name"]),
                    "status": "active",
                    "location": row["rack"] or row[self._site],
                    "rack_face": row["face"]["value"] if row["face"] else "front",
                    "primary_address": row["primary_ip4"] and (row["primary_ip4"]["address"], self._namespace),
                }
                self._add("DcimDevice", row, (row["name"],), "device_type platform position serial tags", **fields)

    def _add_vlans(self) -> None:
        self.objects["IpamL2Domain", ("global",)] = {}
        for row in self._read("ipam.vlan-groups"):
            self._add("IpamL2Domain", row, (f"group-{row[self._slug]}",))
        for row in self._read("ipam.vlans"):
            group, site = row.get("group") or row.get("vlan_group"), _get_peer(row, "site", "locations")
            domain = f"group-{group[self._slug]}" if group else f"site-{site[self._slug]}"
            fields = {"vlan_id": row["vid"], "l2domain": (domain,), "description": row["name"], "status": "active"}
            self._add("IpamVLAN", row, (f"{domain}/{row['vid']}",), **fields)

    def _add_interfaces(self) -> None:
        rows = [row for row in self._read("dcim.interfaces") if row["device"]["name"]]
        for row in sorted(rows, key=lambda row: row["lag"] is not None):
            kind = _INTERFACE_KINDS.get(row["type"]["value"], "InterfacePhysical")
            fields = {
                "status": "active" if row["enabled"] else "disabled",
                "mtu": row["mtu"] or _DEFAULT_MTU,
                "l2_mode": row["mode"] and row["mode"]["value"].replace("tagged", "trunk"),
                "tagged_vlan": row["tagged_vlans"],
            }
            if kind == "InterfacePhysical":
                fields["bundle"] = row["lag"]
            elif kind == "InterfaceLag":
                fields["bundle_number"] = int(re.sub(r"\D", "", row["name"]))
            self._add(kind, row, ((row["device"]["name"],), row["name"]), "description untagged_vlan tags", **fields)

    def _add_addresses(self) -> None:
        self.objects["IpamNamespace", ("default",)] = self.objects["IpamNamespace", self._namespace] = {}
        for row in self._read("ipam.prefixes"):
            fields = {"location": _get_peer(row, "scope", "locations"), "status": "active"}
            self._add("IpamPrefix", row, (row["prefix"], self._namespace), "description vlan", **fields)
        for row in self._read("ipam.ip-addresses"):
            interface = _get_peer(row, "assigned_object", "interfaces")
            self._add("IpamIPAddress", row, (row["address"], self._namespace), "description", interface=interface)

    def _read(self, endpoint: str, **params: Any) -> list[Row]:
        shape: Row = {"ordering": "id"} if self._is_netbox else {"sort": "id", "depth": 1, "exclude_m2m": False}
        return self._server.read(endpoint, **shape, **params)

    def _add(self, kind: str, row: Row, key: tuple[Any, ...], copied: str = "", /, **fields: Any) -> None:
        """Expect an object with ``fields``, and with the row's own values for the names in ``copied``."""
        self._keys[row["url"]] = key
        fields |= {name: row[name] for name in copied.split()}
        self.objects[kind, key] = {name: self._replace_peers(value) for name, value in fields.items()}

    def _replace_peers(self, value: Any) -> Any:
        if isinstance(value, list):
            return sorted(map(self._replace_peers, value), key=str)
        return self._keys[value["url"]] if isinstance(value, dict) else value


def _get_peer(row: Row, netbox_field: str, nautobot_field: str) -> Any:
    """Return a peer, or None, of a relation that is a list in Nautobot."""
    return next(iter(row[nautobot_field]), None) if nautobot_field in row else row[netbox_field]
