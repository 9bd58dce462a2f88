"""The demo inventory, loaded and edited through the REST API of NetBox or Nautobot."""

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable
from typing import Any, ClassVar

from scripts.paths import ROOT
from tests.support.plans.inventories import read_rows
from tests.support.servers.live_source import Row, SourceServer

_DEMO = ROOT / "examples/data/netbox-demo-data/day1"
_PEER_ENDPOINTS = {
    "device": "dcim.devices",
    "device_type": "dcim.device-types",
    "group": "ipam.vlan-groups",
    "lag": "dcim.interfaces",
    "manufacturer": "dcim.manufacturers",
    "platform": "dcim.platforms",
    "rack": "dcim.racks",
    "region": "dcim.regions",
    "role": "dcim.device-roles",
    "site": "dcim.sites",
    "tags": "extras.tags",
    "vlan": "ipam.vlans",
}
_FIELDS = {
    "extras.tags": "name slug description",
    "dcim.regions": "name slug",
    "dcim.sites": "name slug status region facility description physical_address tags",
    "dcim.racks": "name site status u_height tags",
    "dcim.manufacturers": "name slug description",
    "dcim.platforms": "name slug manufacturer",
    "dcim.device-types": "model slug manufacturer part_number u_height is_full_depth",
    "dcim.device-roles": "name slug",
    "dcim.devices": "name device_type role platform site rack position face status serial tags",
    "dcim.interfaces": "name device type enabled description tags",
    "ipam.vlan-groups": "name slug",
    "ipam.vlans": "name vid site group status description",
    "ipam.prefixes": "prefix site vlan status description",
    "ipam.ip-addresses": "address status description",
}
"""The fields that are loaded, by endpoint. Peers come first."""


def select_rows(sites: int) -> dict[str, list[Row]]:
    """Return the rows of the demo's first ``sites`` sites by endpoint, with the peers that they need."""
    rows = {endpoint: read_rows(_DEMO / f"{endpoint}.jsonl") for endpoint in _FIELDS}

    def keep(endpoint: str, condition: Callable[[Row], object]) -> set[int]:
        rows[endpoint] = list(filter(condition, rows[endpoint]))
        return {row["id"] for row in rows[endpoint]}

    def keep_peers(endpoint: str, field: str) -> None:
        used = {row[field]["id"] for row in rows[endpoint] if row[field]}
        keep(_PEER_ENDPOINTS[field], lambda row: row["id"] in used)

    site_ids = keep("dcim.sites", lambda row: row in rows["dcim.sites"][:sites])
    for endpoint in ("dcim.racks", "ipam.vlans", "ipam.prefixes"):
        keep(endpoint, lambda row: not row["site"] or row["site"]["id"] in site_ids)
    device_ids = keep("dcim.devices", lambda row: row["site"]["id"] in site_ids)
    keep("dcim.interfaces", lambda row: row["device"]["id"] in device_ids)
    keep_peers("dcim.sites", "region")
    keep_peers("dcim.devices", "device_type")
    keep_peers("ipam.vlans", "group")
    del rows["ipam.ip-addresses"][2 * sites :]
    return rows


class DemoInventory(ABC):
    """Loads and edits two or more demo sites. Rows are written in the demo's terms, and subclasses adapt them."""

    ENDPOINTS: ClassVar[dict[str, str]] = {}
    """The server's names for the demo's endpoints, where they differ."""

    def __init__(self, server: SourceServer, sites: int) -> None:
        self.server = server
        self._rows = select_rows(sites)
        self._ids: dict[str, dict[int, Any]] = defaultdict(dict)

    def load(self) -> None:
        """Create the inventory on an empty server."""
        for endpoint, fields in _FIELDS.items():
            rows = self._rows[endpoint]
            bodies = [
                {name: self._translate(name, row[name]) for name in fields.split() if row[name] is not None}
                for row in rows
            ]
            self._ids[endpoint] = dict(zip((row["id"] for row in rows), self._create(endpoint, *bodies), strict=True))
        ids = self._ids["dcim.interfaces"]
        members = [row for row in self._rows["dcim.interfaces"] if row["lag"]]
        self.server.update(
            "dcim.interfaces", *({"id": ids[row["id"]], "lag": ids[row["lag"]["id"]]} for row in members)
        )
        self._add_assignments()

    def _add_assignments(self) -> None:
        """Add what the demo lacks: virtual interfaces, assigned and primary addresses, and VLANs on a port."""
        addresses = list(self._ids["ipam.ip-addresses"].values())
        for name, address in zip(("akron-rtr01", "albany-rtr01", "akron-sw01"), addresses, strict=False):
            device = self._find_device(name)
            (loopback,) = self._create("dcim.interfaces", {"device": device, "name": "Loopback0", "type": "virtual"})
            self._assign(address, loopback)
            self._update("dcim.devices", device, primary_ip4=address)
        native, *tagged = self._find_all("ipam.vlans", "site:dm-akron")
        trunk = self._find_interface("akron-sw01", "Po1")
        self._update("dcim.interfaces", trunk, mode="tagged", untagged_vlan=native, tagged_vlans=tagged, mtu=9000)

    def edit(self) -> None:
        """Make a day's changes."""
        (akron,), (albany,) = (self._find_all("dcim.sites", slug) for slug in ("dm-akron", "dm-albany"))
        (rack,) = self._find_all("dcim.racks", "dm-albany")
        tags, addresses = (list(self._ids[endpoint].values()) for endpoint in ("extras.tags", "ipam.ip-addresses"))
        # Move one device to another site, and unrack another.
        self._update("dcim.devices", self._find_device("akron-pdu01"), site=albany, rack=rack, position=7, face="rear")
        self._update("dcim.devices", self._find_device("albany-sw01"), rack=None, position=None, face="")
        # Retag both sites, and move one to another region.
        self._update("dcim.sites", akron, tags=tags[1:4])
        self._update("dcim.sites", albany, tags=[], region=self._find_all("dcim.regions", "us-oh")[0])
        # Move a primary address to another device, and unassign another.
        self._update("dcim.devices", self._find_device("akron-rtr01"), primary_ip4=None, platform=None)
        self._assign(addresses[0], self._find_interface("albany-sw01", "Po1"))
        self._update("dcim.devices", self._find_device("albany-sw01"), primary_ip4=addresses[0])
        self._update("dcim.devices", self._find_device("akron-sw01"), primary_ip4=None)
        self._assign(addresses[2], None)
        # Reset the trunk, and rename a VLAN.
        trunk = self._find_interface("akron-sw01", "Po1")
        self._update("dcim.interfaces", trunk, mode="", untagged_vlan=None, tagged_vlans=[], mtu=None, enabled=False)
        self._update("ipam.vlans", self._find_all("ipam.vlans", "site:dm-akron")[0], name="Office")

    @abstractmethod
    def _adapt(self, endpoint: str, row: Row) -> Row:
        """Return a row as the server accepts it."""

    @abstractmethod
    def _assign(self, address: Any, interface: Any) -> None:
        """Assign an address to an interface, or to none."""

    def _translate(self, field: str, value: Any) -> Any:
        """Replace the demo's peers by the server's ids, and choices by their values."""
        if isinstance(value, list):
            return [self._translate(field, item) for item in value]
        if isinstance(value, dict):
            return self._ids[_PEER_ENDPOINTS[field]][value["id"]] if "id" in value else value["value"]
        return value

    def _create(self, endpoint: str, *rows: Row) -> list[Any]:
        return self.server.create(self.ENDPOINTS.get(endpoint, endpoint), [self._adapt(endpoint, row) for row in rows])

    def _update(self, endpoint: str, row_id: Any, **fields: Any) -> None:
        self.server.update(self.ENDPOINTS.get(endpoint, endpoint), self._adapt(endpoint, {"id": row_id, **fields}))

    def _find_all(self, endpoint: str, *parts: str) -> list[Any]:
        """Return the server's ids of the rows whose key has all these parts."""
        return [self._ids[endpoint][row["id"]] for row in self._rows[endpoint] if set(parts) <= set(row["key"])]

    def _find_device(self, name: str) -> Any:
        return self._find_all("dcim.devices", f"dmi01-{name}")[0]

    def _find_interface(self, device: str, name: str) -> Any:
        return self._find_all("dcim.interfaces", f"dmi01-{device}", name)[0]


class NetBoxInventory(DemoInventory):
    """The demo in NetBox."""

    def _adapt(self, endpoint: str, row: Row) -> Row:
        if endpoint == "ipam.prefixes" and "site" in row:
            row.update(scope_type="dcim.site", scope_id=row.pop("site"))
        if "group" in row:
            row.pop("site", None)
        return row

    def _assign(self, address: Any, interface: Any) -> None:
        object_type = interface and "dcim.interface"
        self._update("ipam.ip-addresses", address, assigned_object_type=object_type, assigned_object_id=interface)


class NautobotInventory(DemoInventory):
    """The demo in Nautobot, where regions and sites are locations."""

    ENDPOINTS: ClassVar = {
        "dcim.regions": "dcim.locations",
        "dcim.sites": "dcim.locations",
        "dcim.device-roles": "extras.roles",
    }
    _RENAMED: ClassVar = {"site": "location", "region": "parent", "group": "vlan_group"}
    _REQUIRED: ClassVar[dict[str, Row]] = {
        "extras.tags": {"content_types": ["dcim.location", "dcim.rack", "dcim.device", "dcim.interface"]},
        "dcim.regions": {"location_type": {"name": "Region"}, "status": "active"},
        "dcim.sites": {"location_type": {"name": "Site"}},
        "dcim.device-roles": {"content_types": ["dcim.device"]},
        "dcim.interfaces": {"status": "active"},
        "ipam.prefixes": {"namespace": {"name": "Global"}},
        "ipam.ip-addresses": {"namespace": {"name": "Global"}},
    }

    def load(self) -> None:
        """Create the location types and the inventory."""
        (region,) = self.server.create("dcim.location-types", [{"name": "Region"}])
        contents = ["dcim.rack", "dcim.device", "ipam.prefix", "ipam.vlan"]
        contents += ["circuits.circuittermination", "virtualization.cluster"]
        self.server.create("dcim.location-types", [{"name": "Site", "parent": region, "content_types": contents}])
        super().load()

    def _adapt(self, endpoint: str, row: Row) -> Row:
        row = self._REQUIRED.get(endpoint, {}) | row
        if row.get("status") == "container":
            row.update(type="container", status="active")
        if "status" in row:
            row["status"] = {"name": row["status"].title()}
        return {self._RENAMED.get(name, name): value for name, value in row.items() if name != "slug"}

    def _assign(self, address: Any, interface: Any) -> None:
        endpoint = "ipam.ip-address-to-interface"
        self.server.delete(endpoint, *self.server.read(endpoint, ip_address=address))
        if interface:
            self.server.create(endpoint, [{"ip_address": address, "interface": interface}])


INVENTORIES: dict[str, type[DemoInventory]] = {"netbox": NetBoxInventory, "nautobot": NautobotInventory}
