"""Ordinary edits to NetBox's complete demo data, each of which is the first of its sort."""

from collections import Counter
from typing import Any

from tests.support.servers.live_source import SourceServer

_PORT = "GigabitEthernet0/0/0"

EXPECTED_LOSSES = Counter({"ipam.ip-addresses: assigned_object": 1})
"""The shared address arrives once, and an address has one interface. So the link to the other router is lost."""


class NextDay:
    """Edits a NetBox that has the complete demo data."""

    def __init__(self, server: SourceServer) -> None:
        self._server = server
        self._akron_router = self._find("dcim.devices", name="dmi01-akron-rtr01")
        self._albany_router = self._find("dcim.devices", name="dmi01-albany-rtr01")

    def enter_first_values(self) -> None:
        """Fill columns that are empty in the demo data. The mapping of the first day must deliver all of them."""
        router = self._find("dcim.devices", name="dmi01-buffalo-rtr01")
        port = self._find("dcim.interfaces", device_id=router, name=_PORT)
        self._server.update("dcim.devices", {"id": router, "asset_tag": "A-10042"})
        self._server.update("dcim.interfaces", {"id": port, "speed": 1_000_000, "tags": [{"slug": "alpha"}]})
        self._add_primary_addresses(router, "203.0.113.2/24", "2001:db8:1::2/64")
        self._add_stack_lag()

        address = self._find("ipam.ip-addresses", address="172.16.0.1/24")
        tenant = self._find("tenancy.tenants", slug="dunder-mifflin")
        self._server.update("ipam.ip-addresses", {"id": address, "tenant": tenant})
        module = self._server.read("dcim.modules")[0]["id"]
        self._server.update("dcim.modules", {"id": module, "serial": "JN11E5C42AFA"})

    def add_wireless_lan(self) -> None:
        """Add the first object of a type that the demo data does not use."""
        self._create("wireless.wireless-lans", ssid="guests")

    def edit(self) -> None:
        """Make the edits of which some need ``init --update``."""
        self._add_console_server()
        self._add_namesake()
        self._add_regional_prefix()
        self._add_shared_address()
        self._add_custom_field()
        self._assign_tenant()
        self._add_primary_addresses(self._akron_router, "198.51.100.2/24", "2001:db8::2/64")

    def _add_console_server(self) -> None:
        """Add a device with a new role, and the first console cable."""
        role = self._create("dcim.device-roles", name="Console Server", slug="console-server")
        device = self._create_device("dmi01-akron-con01", "dm-akron", role)
        near = self._create("dcim.console-server-ports", device=device, name="Port 1", type="rj-45")
        far = self._find("dcim.console-ports", device_id=self._akron_router, name="con 0")
        self._create(
            "dcim.cables",
            a_terminations=[{"object_type": "dcim.consoleserverport", "object_id": near}],
            b_terminations=[{"object_type": "dcim.consoleport", "object_id": far}],
        )

    def _add_namesake(self) -> None:
        role = self._find("dcim.device-roles", slug="pdu")
        self._create_device("dmi01-akron-pdu01", "dm-albany", role, serial="SPARE-1")

    def _add_regional_prefix(self) -> None:
        region = self._find("dcim.regions", slug="us-oh")
        self._create("ipam.prefixes", prefix="198.51.100.0/24", scope_type="dcim.region", scope_id=region)

    def _add_shared_address(self) -> None:
        for router in (self._akron_router, self._albany_router):
            self._assign_address("198.51.100.1/24", router, role="vrrp")

    def _add_custom_field(self) -> None:
        self._create("extras.custom-fields", name="cost_center", type="text", object_types=["dcim.device"])
        self._server.update("dcim.devices", {"id": self._albany_router, "custom_fields": {"cost_center": "CC-0042"}})

    def _assign_tenant(self) -> None:
        machine = self._find("virtualization.virtual-machines", name="vm1")
        tenant = self._find("tenancy.tenants", slug="dunder-mifflin")
        self._server.update("virtualization.virtual-machines", {"id": machine, "tenant": tenant})

    def _add_primary_addresses(self, device: int, ipv4: str, ipv6: str) -> None:
        ipv4_id = self._assign_address(ipv4, device)
        ipv6_id = self._assign_address(ipv6, device)
        self._server.update("dcim.devices", {"id": device, "primary_ip4": ipv4_id, "primary_ip6": ipv6_id})

    def _add_stack_lag(self) -> None:
        """Bundle one port of each member of a stack."""
        stack = self._find("dcim.virtual-chassis", name="r105-torsw")
        members = self._server.read("dcim.devices", virtual_chassis_id=stack)
        lag = self._create("dcim.interfaces", device=members[0]["id"], name="ae0", type="lag")
        for member in members:
            ports = self._server.read("dcim.interfaces", device_id=member["id"], kind="physical")
            self._server.update("dcim.interfaces", {"id": ports[0]["id"], "lag": lag})

    def _create_device(self, name: str, site: str, role: int, **fields: Any) -> Any:
        device_type = self._find("dcim.device-types", model="AP7901")
        site_id = self._find("dcim.sites", slug=site)
        return self._create("dcim.devices", name=name, site=site_id, role=role, device_type=device_type, **fields)

    def _assign_address(self, address: str, device: int, **fields: Any) -> Any:
        port = self._find("dcim.interfaces", device_id=device, name=_PORT)
        owner = {"assigned_object_type": "dcim.interface", "assigned_object_id": port}
        return self._create("ipam.ip-addresses", address=address, **owner, **fields)

    def _create(self, endpoint: str, **fields: Any) -> Any:
        return self._server.create(endpoint, [fields])[0]

    def _find(self, endpoint: str, **query: Any) -> Any:
        (row,) = self._server.read(endpoint, **query)
        return row["id"]
