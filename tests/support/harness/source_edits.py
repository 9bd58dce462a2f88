"""Random edits in a NetBox or Nautobot, real or fake, and plans that must not depend on how it was read."""

import itertools
from collections.abc import Callable
from random import Random
from typing import Any

from producers.planner.result import Plan
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.harness.pipeline import Pipeline
from tests.support.plans.planning import entry, mapped, operations, write_config
from tests.support.plans.sandbox_schema import attribute, kind
from tests.support.servers.live_source import Row, SourceServer
from tests.support.servers.logged_source import LoggedServer

_VIEWS = 7
SCHEMA = {
    "main": "source-edits",
    "nodes": [kind(f"View{number}", [NAME, attribute("facts")], hfid=BY_NAME) for number in range(_VIEWS)],
    "generics": [],
}
"""Each row of a view becomes an object, with all that the view reads in ``facts``."""

_TAGS = "tags | map(attribute='name') | sort"


class SourceEdits:
    """Creates a small inventory, whose names start with ``prefix``, and edits it.

    Attributes:
        views: The expressions that the mapping reads, by endpoint.
        settings: The source's settings.
    """

    def __init__(self, server: SourceServer | LoggedServer, pipeline: Pipeline, random: Random, prefix: str = "n"):
        self.server = server
        self.settings: dict[str, Any] = {"url": server.url, "token": server.token}
        self._pipeline = pipeline
        self._random = random
        self._names = (f"{prefix}{number}" for number in itertools.count())
        self._is_netbox = server.name == "netbox"
        self._site = "site" if self._is_netbox else "location"
        self._ids: dict[str, list[Any]] = {}
        self._load()
        self.views = self._build_views()

    async def plan(self, **options: Any) -> Plan:
        mapping = []
        for number, (endpoint, facts) in enumerate(self.views.items()):
            transforms = [
                {"field": "key", "expression": "{{ 'row-' ~ id }}"},
                {"field": "facts", "expression": f"{{{{ 'facts: ' ~ [{facts}] }}}}"},
            ]
            fields = (mapped("name", "key"), mapped("facts"))
            mapping.append(entry(f"LabView{number}", endpoint, ["name"], *fields, transforms=transforms))
        source = {"name": self.server.name, "settings": self.settings}
        loaded = write_config(self._pipeline.folder, {}, mapping, source=source, incremental={"full_resync_every": 0})
        return await self._pipeline.plan_loaded(loaded, **options)

    async def assert_plans_agree(self) -> Plan:
        """Plan with the cache and without it, and return the first plan."""
        cached, full = await self.plan(), await self.plan(use_cache=False)
        assert operations(cached) == operations(full), cached.source_read_detail
        return cached

    def list_edits(self) -> list[Callable[[], None]]:
        """Return all edits that leave a read incremental."""
        return [
            self.edit_interface,
            self.edit_in_bulk,
            self.rename_peer,
            self.retag,
            self.delete_tag,
            self.add_device,
            self.delete_device,
            self.add_interface,
            self.swap_sites,
            self.swap_tenants,
            self.move_rack,
            self.connect,
            self.disconnect,
        ]

    def edit_interface(self) -> None:
        self._update("dcim.interfaces", description=next(self._names))

    def edit_in_bulk(self) -> None:
        rows = [{"id": row_id, "description": next(self._names)} for row_id in self._ids["dcim.interfaces"]]
        self.server.update("dcim.interfaces", *rows)

    def rename_peer(self) -> None:
        endpoints = ["tenancy.tenants", f"dcim.{self._site}s", "dcim.devices", "dcim.interfaces", "extras.tags"]
        for endpoint in self._random.sample(endpoints, 2):
            self._update(endpoint, name=next(self._names))

    def retag(self) -> None:
        for endpoint in ("dcim.devices", "dcim.interfaces"):
            self._update(endpoint, tags=[self._pick("extras.tags")])

    def delete_tag(self) -> None:
        self._delete("extras.tags", self._pick("extras.tags"))
        self._add_tag()

    def add_device(self) -> None:
        site = self._pick(f"dcim.{self._site}s")
        self._create("dcim.devices", **self._device, **{self._site: site}, tenant=self._pick("tenancy.tenants"))

    def delete_device(self) -> None:
        """Delete a device that an edit has added, or else an interface."""
        added = self._ids["dcim.devices"][3:]
        if added:
            ports = {row["id"] for row in self.server.read("dcim.interfaces", device_id=added[0])}
            self._ids["dcim.interfaces"] = [port for port in self._ids["dcim.interfaces"] if port not in ports]
            self._delete("dcim.devices", added[0])
        else:
            self._delete("dcim.interfaces", self._pick("dcim.interfaces"))
            self.add_interface()

    def add_interface(self) -> None:
        device = self._random.choice(self._ids["dcim.devices"][:3])
        tags = [self._pick("extras.tags")]
        self._create("dcim.interfaces", device=device, type="1000base-t", tags=tags, **self._active)

    def swap_sites(self) -> None:
        """Let rows enter a filter as others leave it."""
        self._swap(self._site)

    def swap_tenants(self) -> None:
        self._swap("tenant")

    def move_rack(self) -> None:
        self._update("dcim.racks", **{self._site: self._pick(f"dcim.{self._site}s")})

    def connect(self) -> None:
        ports = self.server.read("dcim.interfaces", id=self._ids["dcim.interfaces"])
        free = [port["id"] for port in ports if not port["cable"]]
        if len(free) < 2:
            return
        body: Row = {"label": next(self._names), "status": "connected" if self._is_netbox else "Connected"}
        for side, port in zip("ab", self._random.sample(free, 2), strict=True):
            if self._is_netbox:
                body[f"{side}_terminations"] = [{"object_type": "dcim.interface", "object_id": port}]
            else:
                body |= {f"termination_{side}_type": "dcim.interface", f"termination_{side}_id": port}
        self._ids.setdefault("dcim.cables", []).extend(self.server.create("dcim.cables", [body]))

    def disconnect(self) -> None:
        for cable in self.server.read("dcim.cables"):
            if cable["id"] in self._ids["dcim.cables"]:
                self._delete("dcim.cables", cable["id"])
                return

    def add_custom_field(self) -> None:
        name = next(self._names)
        types = {"object_types" if self._is_netbox else "content_types": ["dcim.device"]}
        key = {} if self._is_netbox else {"key": name}
        body = {"name": name, "label": name, "type": "text", "default": "unset", **types, **key}
        self.server.create("extras.custom-fields", [body])

    def _build_views(self) -> dict[str, str]:
        site = self._site
        site_filter = f"{'site_id' if self._is_netbox else 'location'}={self._ids[f'dcim.{site}s'][0]}"
        ends = "(a_terminations + b_terminations) | map(attribute='object')"
        if not self._is_netbox:
            ends = "[termination_a, termination_b] | select"
        return {
            f"dcim.{site}s": "name" if self._is_netbox else "display",
            "dcim.devices": f"name, {site}.name, tenant and tenant.name, {_TAGS}, custom_fields",
            f"dcim.devices?tenant_id={self._ids['tenancy.tenants'][0]}": "name",
            f"dcim.devices?{site_filter}": "interface_count" if self._is_netbox else "name",
            "dcim.interfaces": f"name, description, device.name, cable and cable.label, {_TAGS}",
            f"dcim.interfaces?{site_filter}": "name",
            "dcim.cables": f"label, {ends} | map(attribute='name') | list",
        }

    def _load(self) -> None:
        self._active = {} if self._is_netbox else {"status": "Active"}
        site_body = dict(self._active)
        if self._is_netbox:
            role = self._create("dcim.device-roles")
        else:
            role = self._create("extras.roles", content_types=["dcim.device"])
            contents = ["dcim.device", "dcim.rack"]
            site_body["location_type"] = self._create("dcim.location-types", content_types=contents, nestable=True)
        first_site = self._create(f"dcim.{self._site}s", **site_body)
        sites = [first_site, self._create(f"dcim.{self._site}s", **site_body)]
        if not self._is_netbox:
            self._create("dcim.locations", **site_body, parent=first_site)
        maker = self._create("dcim.manufacturers")
        device_type = self._create("dcim.device-types", manufacturer=maker, model=next(self._names))
        self._create("dcim.interface-templates", device_type=device_type, type="1000base-t")
        self._device = {"device_type": device_type, "role": role, **self._active}

        for site in sites:
            tenant = self._create("tenancy.tenants")
            self._create("dcim.devices", **self._device, **{self._site: site}, tenant=tenant, tags=[self._add_tag()])
        rack = self._create("dcim.racks", **{self._site: first_site}, **self._active)
        self._create("dcim.devices", **self._device, **{self._site: first_site}, rack=rack)
        for device in self._ids["dcim.devices"] * 2:
            self._create("dcim.interfaces", device=device, type="1000base-t", **self._active)
        self.connect()

    def _add_tag(self) -> Any:
        scope = {} if self._is_netbox else {"content_types": ["dcim.device", "dcim.interface"]}
        return self._create("extras.tags", **scope)

    def _swap(self, field: str) -> None:
        first, second = self.server.read("dcim.devices", id=self._ids["dcim.devices"][:2])
        swapped = [{"id": first["id"], field: second[field]["id"]}, {"id": second["id"], field: first[field]["id"]}]
        self.server.update("dcim.devices", *swapped)

    def _create(self, endpoint: str, **body: Any) -> Any:
        name = next(self._names)
        slug = {"slug": name} if self._is_netbox else {}
        [row_id] = self.server.create(endpoint, [{"name": name, **slug, **body}])
        self._ids.setdefault(endpoint, []).append(row_id)
        return row_id

    def _pick(self, endpoint: str) -> Any:
        return self._random.choice(self._ids[endpoint])

    def _update(self, endpoint: str, **values: Any) -> None:
        self.server.update(endpoint, {"id": self._pick(endpoint), **values})

    def _delete(self, endpoint: str, row_id: Any) -> None:
        self._ids[endpoint].remove(row_id)
        self.server.delete(endpoint, {"id": row_id})
