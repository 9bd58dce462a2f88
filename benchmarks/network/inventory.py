"""The rows of the sources.

``netbox`` has the whole network. ``discovery`` adds the MAC addresses of ports, and ``assets`` the serial numbers of
devices. Those two only update, and spell names in their own way. ``projects`` has 100 tags of its own at every size.
The mappings are beside this module.
"""

from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Row = dict[str, Any]

MAPPINGS = Path(__file__).parent
SOURCES = ("netbox", "discovery", "assets", "projects")
MAX_SITES = 256
"""Each site has its own second byte in the addresses."""
OBJECTS_PER_SITE = 1_240
"""With the default shape: 20 devices, 960 ports, 120 addresses, 120 cables, and racks, VLANs and prefixes."""

_PROJECTS = 100
_TRUNKS, _ADDRESSES, _CABLED, _DESCRIBED, _ENABLED = 4, 6, 12, 24, 40
"""How many of the first ports of a device have each feature."""


@dataclass(frozen=True)
class Shape:
    """The number of sites, of devices in each site, and of ports on each device."""

    sites: int
    devices: int = 20
    ports: int = 48


class Inventory:
    """A generated network. One with fewer sites has the same rows and ids for those that remain.

    Attributes:
        rows: The rows by source and endpoint.
    """

    def __init__(self, shape: Shape) -> None:
        self.rows: dict[str, dict[str, list[Row]]] = {source: defaultdict(list) for source in SOURCES}
        self._shape = shape
        self._tags = [self._add("tags", name=f"tag-{n}", description=f"Tag {n}") for n in range(4)]
        maker = self._add("makers", name="Acme")
        self._type = self._add("types", name="X-48P", part="PN-48", maker=maker)
        self._platform = self._add("platforms", name="acme-os", maker=maker)
        for site in range(shape.sites):
            self._add_site(site)
        for number in range(_PROJECTS):
            self._add("tags", source="projects", name=f"project-{number:03}", description=f"Project {number}")

    def _add(self, endpoint: str, *, source: str = "netbox", **columns: Any) -> Row:
        """Add a row, and return a reference to it."""
        rows = self.rows[source][endpoint]
        reference = {"id": len(rows) + 1}
        rows.append(reference | columns)
        return reference

    def _add_site(self, number: int) -> None:
        code = f"s{number:03}"
        site = self._add("sites", name=code, facility="Hall 1", address=f"{number} Example Road", tags=self._tags[:1])
        racks = [self._add("racks", name=f"{code}-R{n}", site=site, height=42) for n in range(4)]
        group = self._add("groups", name=f"{code} VLANs")
        vlans = [self._add("vlans", name=f"{code}-v{n}", vid=n, group=group) for n in range(100, 110)]
        for n in range(4):
            self._add("prefixes", prefix=f"10.{number}.{n}.0/24", vlan=vlans[n], site=site, description=f"Net {n}")

        previous_ports: list[Row] = []
        for index in range(self._shape.devices):
            name = f"{code}-sw{index:02}"
            ports = self._add_device(name, racks[index % len(racks)], position=index + 1, vlans=vlans)
            for n, port in enumerate(ports[:_ADDRESSES], start=1):
                address = f"10.{number}.{n % 4}.{index * _ADDRESSES + n}/24"
                self._add("addresses", address=address, port=port, dns=f"p{n}.{name}.example")
            if index % 2:  # Devices are cabled in pairs.
                for n, port in enumerate(ports[:_CABLED]):
                    self._add("cables", label=f"{name}:{n}", ends=[previous_ports[n], port], length=3)
            previous_ports = ports

    def _add_device(self, name: str, rack: Row, *, position: int, vlans: list[Row]) -> list[Row]:
        """Add a device to all sources, and return references to its ports."""
        device = self._add(
            "devices",
            name=name,
            status="active",
            role="leaf",
            position=position,
            description=f"Switch {position}",
            rack=rack,
            type=self._type,
            platform=self._platform,
            tags=[self._tags[0], self._tags[1 + position % 3]],
        )
        hostname = f"{name.upper()}.corp.example"
        host = self._add("hosts", source="discovery", sysName=hostname, state="active")
        self._add("register", source="assets", Hostname=hostname, Serial=f"FOC{device['id']:06}")

        ports = []
        for number in range(1, self._shape.ports + 1):
            is_trunk, is_cabled = number <= _TRUNKS, number <= _CABLED
            mtu = 9000 if is_cabled else 1500
            port = self._add(
                "ports",
                name=f"GigabitEthernet1/0/{number}",
                device=device,
                enabled=number <= _ENABLED,
                mtu=mtu,
                description=f"Link {number} of {name}" if number <= _DESCRIBED else "",
                mode={"value": "tagged" if is_trunk else "access"},
                untagged=None if is_trunk else vlans[number % len(vlans)],
                tagged=vlans[:4] if is_trunk else [],
            )
            mac = "02:" + port["id"].to_bytes(5).hex(":").upper() if is_cabled else None
            self._add("ports", source="discovery", host=host, ifName=f"Gi1/0/{number}", mtu=mtu, mac=mac)
            ports.append(port)
        return ports
