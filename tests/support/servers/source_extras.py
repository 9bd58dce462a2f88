"""What real installations have and the demo inventory lacks: tenants, custom fields, circuits, cables, VMs and VRFs."""

from typing import Any

from tests.support.servers.live_source import Row, SourceServer

_TIERS = [["gold", "Gold"], ["silver", "Silver"], ["next-day", "Next business day"]]
_RULES = [["pci", "PCI DSS"], ["sox", "SOX"], ["iso27001", "ISO 27001"]]
_VALUES = {"cost_center": "CC-0042", "power_budget": 450, "contract_end": "2027-03-31", "support_tier": "gold"}


class Extras:
    """Adds to a server that has at least four sites of the demo. An object that exists is not created again."""

    def __init__(self, server: SourceServer) -> None:
        self._server = server
        self._is_netbox = server.name == "netbox"
        self._sites = "dcim.sites" if self._is_netbox else "dcim.locations"
        self._akron, self._albany = (self._find(self._sites, name=name) for name in ("DM-Akron", "DM-Albany"))
        self._retail, self._research = (self._name("tenancy.tenants", name) for name in ("Retail", "Research"))

    def load(self) -> None:
        """Create the extras."""
        self._add_custom_fields()
        self._add_cables(self._add_circuits())
        self._add_virtual_machines()
        self._add_vrfs()
        self._add_twins()
        if self._is_netbox:
            self._add_netbox_addresses()

    def _add_custom_fields(self) -> None:
        types = {"cost_center": "text", "power_budget": "integer", "contract_end": "date", "support_tier": "select"}
        for name, field_type in types.items():
            self._define(name, field_type, _TIERS if field_type == "select" else [])
        self._define("compliance", "multiselect" if self._is_netbox else "multi-select", _RULES)
        full: Row = _VALUES | {"compliance": ["pci", "sox"]}
        backup: Row = {}
        if self._is_netbox:
            self._define("backup_site", "object", [], related_object_type="dcim.site")
            full["backup_site"], backup["backup_site"] = self._albany, self._akron
        self._update(self._sites, self._akron, tenant=self._retail, custom_fields=full)
        self._update(self._sites, self._albany, tenant=self._research, custom_fields={"cost_center": "007", **backup})
        self._update("dcim.devices", self._find_device("akron-rtr01"), tenant=self._retail, custom_fields=full)
        few = {"support_tier": "next-day", "power_budget": 0}
        self._update("dcim.devices", self._find_device("albany-rtr01"), tenant=self._research, custom_fields=few)
        few = {"compliance": ["iso27001"], "contract_end": "2026-12-31"}
        self._update("dcim.devices", self._find_device("akron-sw01"), custom_fields=few)

    def _define(self, name: str, field_type: str, choices: list[list[str]], **body: Any) -> None:
        if self._is_netbox:
            if choices:
                title = "Support tiers" if choices is _TIERS else "Compliance"
                body["choice_set"] = self._ensure("extras.custom-field-choice-sets", name=title, _extra_choices=choices)
            body |= {"type": field_type, "object_types": ["dcim.device", "dcim.site"]}
            self._create_unless("extras.custom-fields", {"name": name}, {"name": name, **body})
            return
        body = {"key": name, "label": name, "type": field_type, "content_types": ["dcim.device", "dcim.location"]}
        field = self._create_unless("extras.custom-fields", {"label": name}, body)
        for value, _ in choices:
            self._ensure("extras.custom-field-choices", custom_field=field, value=value)

    def _add_circuits(self) -> Any:
        """Add a circuit between sites, and one to the provider's network. Return the first termination."""
        provider = self._name("circuits.providers", "Example Carrier")
        network = self._ensure("circuits.provider-networks", name="Carrier MPLS", _provider=provider)
        terminations = []
        for cid, circuit_type, status, ends in [
            ("EC-1001", "Dark Fiber", "active", {"A": self._at_site(self._akron), "Z": self._at_site(self._albany)}),
            ("EC-1002", "MPLS", "planned", {"A": self._at_site(self._albany), "Z": self._at_network(network)}),
        ]:
            body = {"cid": cid, "provider": provider, "tenant": self._retail, "commit_rate": 100000}
            body["type" if self._is_netbox else "circuit_type"] = self._name("circuits.circuit-types", circuit_type)
            circuit = self._create_unless("circuits.circuits", {"cid": cid}, body | self._status(status))
            for side, end in ends.items():
                query = {self._filter("circuit"): circuit, "term_side": side}
                body = {"circuit": circuit, "term_side": side, **end}
                terminations.append(self._create_unless("circuits.circuit-terminations", query, body))
        return terminations[0]

    def _at_site(self, site: Any) -> Row:
        return {"termination_type": "dcim.site", "termination_id": site} if self._is_netbox else {"location": site}

    def _at_network(self, network: Any) -> Row:
        if self._is_netbox:
            return {"termination_type": "circuits.providernetwork", "termination_id": network}
        return {"provider_network": network}

    def _add_cables(self, termination: Any) -> None:
        if self._server.read("dcim.cables"):
            return
        labelled: Row = {"label": "AKR-001", "type": "cat6", "color": "2196f3", "length_unit": "m"}
        labelled |= {"length": 1.5 if self._is_netbox else 2, **self._status("connected")}
        planned = {"type": "mmf-om4", "length": 10, "length_unit": "ft", **self._status("planned")}
        for site, body in [("akron", labelled), ("albany", planned)]:
            switch_port = self._find_port(f"{site}-sw01", "1/0/2")
            self._connect(self._find_port(f"{site}-rtr01", "0/1/1"), "dcim.interface", switch_port, body)
        body = {"type": "smf", **self._status("connected")}
        self._connect(self._find_port("akron-rtr01", "0/0/1"), "circuits.circuittermination", termination, body)

    def _connect(self, port: Any, far_type: str, far_id: Any, body: Row) -> None:
        for side, object_type, object_id in [("a", "dcim.interface", port), ("b", far_type, far_id)]:
            if self._is_netbox:
                body[f"{side}_terminations"] = [{"object_type": object_type, "object_id": object_id}]
            else:
                body |= {f"termination_{side}_type": object_type, f"termination_{side}_id": object_id}
        self._server.create("dcim.cables", [body])

    def _add_virtual_machines(self) -> None:
        cluster_type = self._name("virtualization.cluster-types", "VMware")
        body: Row = {"name": "akron-esx", "cluster_type": cluster_type, "location": self._akron}
        if self._is_netbox:
            body = {"name": "akron-esx", "type": cluster_type, "scope_type": "dcim.site", "scope_id": self._akron}
        cluster = self._create_unless("virtualization.clusters", {"name": "akron-esx"}, body)
        platform = self._find("dcim.platforms", name="Ubuntu Linux 20.04")
        sizes = [("akron-dns01", 2, 4096), ("akron-mon01", 0.5 if self._is_netbox else 1, 512)]
        for number, (name, vcpus, memory) in enumerate(sizes, start=1):
            body = {"name": name, "cluster": cluster, "vcpus": vcpus, "memory": memory, "platform": platform}
            body |= {"disk": 40000 if self._is_netbox else 40, "tenant": self._retail, **self._status("active")}
            machine = self._create_unless("virtualization.virtual-machines", {"name": name}, body)
            body = {"virtual_machine": machine, "name": "eth0"} | ({} if self._is_netbox else self._status("active"))
            port = self._create_unless("virtualization.interfaces", {"virtual_machine_id": machine}, body)
            if self._is_netbox:
                extra = {"_dns_name": f"{name}.example.com"}
                address = self._assign(f"198.51.100.{number}/24", "virtualization.vminterface", port, **extra)
                self._update("virtualization.virtual-machines", machine, primary_ip4=address)

    def _add_vrfs(self) -> None:
        for name, rd, tenant in [("red", "65000:1", self._retail), ("blue", "65000:2", self._research)]:
            if self._is_netbox:
                vrf = self._ensure("ipam.vrfs", name=name, _rd=rd, _tenant=tenant)
                self._create_unless("ipam.prefixes", {"vrf_id": vrf}, {"prefix": "172.31.0.0/24", "vrf": vrf})
                continue
            namespace = self._ensure("ipam.namespaces", name=name)
            self._ensure("ipam.vrfs", name=name, _rd=rd, _tenant=tenant, _namespace=namespace)
            self._ensure("ipam.prefixes", prefix="172.31.0.0/24", namespace=namespace, _status={"name": "Reserved"})

    def _add_twins(self) -> None:
        role = self._find("dcim.device-roles" if self._is_netbox else "extras.roles", name="Access Switch")
        device_type = self._find("dcim.device-types", model="AP7901")
        place = "site" if self._is_netbox else "location"
        for number, site in enumerate((self._akron, self._albany), start=1):
            body = {"name": "console01", place: site, "role": role, "device_type": device_type}
            body |= {"serial": f"CON-{number}", **self._status("active")}
            twin = self._create_unless("dcim.devices", {"name": "console01", self._filter(place): site}, body)
            body = {"device": twin, "name": "mgmt0", "type": "1000base-t"}
            body |= {} if self._is_netbox else self._status("active")
            self._create_unless("dcim.interfaces", {"device_id": twin, "name": "mgmt0"}, body)

    def _add_netbox_addresses(self) -> None:
        rir = self._ensure("ipam.rirs", name="RFC 1918", _slug="rfc-1918", _is_private=True)
        self._ensure("ipam.aggregates", prefix="172.16.0.0/12", _date_added="2020-01-15", _rir=rir)
        for number, name in enumerate(["binghamton-rtr01", "buffalo-rtr01"], start=1):
            address = self._assign(f"203.0.113.{number}/24", "dcim.interface", self._find_port(name, "0/0/0"))
            self._update("dcim.devices", self._find_device(name), primary_ip4=address)
        for number, name in enumerate(["akron-rtr01", "albany-rtr01"], start=1):
            port = self._find_port(name, "0/0/0")
            owner = {"_assigned_object_type": "dcim.interface", "_assigned_object_id": port}
            mac = self._ensure("dcim.mac-addresses", mac_address=f"00:00:5E:00:53:A{number}", **owner)
            self._update("dcim.interfaces", port, primary_mac_address=mac)

    def _assign(self, address: str, object_type: str, object_id: Any, **fields: Any) -> Any:
        owner = {"_assigned_object_type": object_type, "_assigned_object_id": object_id}
        return self._ensure("ipam.ip-addresses", address=address, **owner, **fields)

    def _status(self, name: str) -> Row:
        return {"status": name if self._is_netbox else {"name": name.title()}}

    def _filter(self, link: str) -> str:
        """Return the query parameter that takes the id of a peer."""
        return f"{link}_id" if self._is_netbox else link

    def _find(self, endpoint: str, **query: Any) -> Any:
        return next((row["id"] for row in self._server.read(endpoint, **query)), None)

    def _find_device(self, name: str) -> Any:
        return self._find("dcim.devices", name=f"dmi01-{name}")

    def _find_port(self, device: str, number: str) -> Any:
        return self._find("dcim.interfaces", device=f"dmi01-{device}", name=f"GigabitEthernet{number}")

    def _name(self, endpoint: str, name: str) -> Any:
        slug = {"_slug": name.lower().replace(" ", "-")} if self._is_netbox else {}
        return self._ensure(endpoint, name=name, **slug)

    def _ensure(self, endpoint: str, **fields: Any) -> Any:
        """Find or create an object. A field whose name starts with ``_`` is not used to find it."""
        query = {name: value for name, value in fields.items() if not name.startswith("_")}
        return self._create_unless(endpoint, query, {name.lstrip("_"): value for name, value in fields.items()})

    def _create_unless(self, endpoint: str, query: Row, body: Row) -> Any:
        return self._find(endpoint, **query) or self._server.create(endpoint, [body])[0]

    def _update(self, endpoint: str, row_id: Any, **fields: Any) -> None:
        self._server.update(endpoint, {"id": row_id, **fields})
