"""The servers around the product: an API for each source, and a sandbox Infrahub with a small schema."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from scripts.servers.sandbox.model.records import Node as StoredNode
from tests.schedules.month.model import (
    CABINET,
    DEVICE,
    ENDPOINTS,
    FACILITIES,
    PORT,
    RACK,
    SITE,
    SOURCES,
    Identity,
    Model,
    Source,
)
from tests.support.harness.cli import TOKEN
from tests.support.plans.sandbox_schema import STATUS, attribute, kind, relationship
from tests.support.servers.rest_source import RestServer, serve_rows
from tests.support.servers.sandbox import RunningSandbox

ATTRIBUTES = ("name", "serial", "description", "status")
PARENT_FIELDS = {RACK: "site", CABINET: "site", PORT: "device"}


@dataclass(frozen=True)
class Node:
    """An object in Infrahub. ``values`` has the same form as those of the model, with peers by name."""

    id: str
    kind: str
    values: Mapping[str, Any]
    parent_id: str | None
    peer_ids: Mapping[str, str]

    def __str__(self) -> str:
        return f"{self.kind} {self.name} ({self.values['serial']}, node {self.id[4:8]})"

    @property
    def name(self) -> str:
        return str(self.values["name"])

    @property
    def identity(self) -> Identity:
        return Identity(self.kind, self.values["serial"])


Nodes = Mapping[str, Node]


@dataclass
class Servers:
    """The running servers. ``folder`` has the configuration ``<source>.yml`` of each sync."""

    infrahub: RunningSandbox
    apis: Mapping[str, RestServer]
    folder: Path

    def publish(self, model: Model, source: str) -> None:
        """Make a source serve its current rows, and give its sync the current token."""
        api = self.apis[source]
        api.token = model.sources[source].token
        api.rows = {f"lab.{endpoint}": [] for endpoint in ENDPOINTS.values()}
        for item in sorted(model.export(source), key=lambda item: item.row_id):
            api.rows[f"lab.{ENDPOINTS[item.kind]}"].append(item.build_row())
        configuration = _build_configuration(model.sources[source], api.url)
        (self.folder / f"{source}.yml").write_text(json.dumps(configuration))

    def read_nodes(self, branch: str = "main") -> Nodes:
        """Return what a branch of Infrahub has, by node id."""
        with self.infrahub.store.lock:
            stored = self.infrahub.store.branches[branch].nodes
            return {node_id: _read_node(node, stored) for node_id, node in stored.items()}


@contextmanager
def run_servers(folder: Path, seed: int) -> Iterator[Servers]:
    """Run empty servers. The seed determines the node ids."""
    with ExitStack() as stack:
        infrahub = stack.enter_context(RunningSandbox(_build_schema(), token=TOKEN, seed=str(seed)))
        apis = {name: RestServer({}, max_page_size=100) for name in SOURCES}
        for api in apis.values():
            stack.enter_context(serve_rows(api, poll_interval=0.3))
        yield Servers(infrahub, apis, folder)


def _read_node(node: StoredNode, stored: Mapping[str, StoredNode]) -> Node:
    def find_peer(name: str) -> str | None:
        return next(iter(node.peer_ids(node.kind.ends[name].slot)), None)

    values = {name: node.read(name) for name in ATTRIBUTES}
    peer_ids = {}
    if node.kind.name == DEVICE:
        for name in ("site", "backup_site"):
            if peer_id := find_peer(name):
                values[name] = stored[peer_id].read("name")
                peer_ids[name] = peer_id
    parent_field = PARENT_FIELDS.get(node.kind.name)
    return Node(node.id, node.kind.name, values, find_peer(parent_field) if parent_field else None, peer_ids)


def _build_configuration(source: Source, url: str) -> dict[str, Any]:
    if source.name == FACILITIES:
        entries = [_build_entry(SITE), _build_entry(RACK, parent=SITE), _build_entry(CABINET, parent=SITE)]
    else:
        entries = [_build_entry(DEVICE, site=SITE, backup_site=SITE), _build_entry(PORT, parent=DEVICE)]
    settings = {"url": url, "token": source.token, "verify_ssl": False}  # Loading the system's CAs is slow.
    return {
        "name": source.name,
        "source": {"name": "netbox", "settings": settings},
        "destination": {"name": "infrahub"},
        "on_drift": source.on_drift,
        "schema_mapping": entries,
    }


def _build_entry(name: str, **references: str) -> dict[str, Any]:
    """Return the mapping entry of a kind. ``references`` has the kind of the peers in each column."""
    fields = [{"name": column, "mapping": column} for column in ATTRIBUTES]
    for column, peer in references.items():
        field = PARENT_FIELDS[name] if column == "parent" else column
        fields.append({"name": field, "mapping": column, "reference": peer})
    return {
        "name": name,
        "mapping": f"lab.{ENDPOINTS[name]}",
        "identifiers": [PARENT_FIELDS[name], "name"] if name in PARENT_FIELDS else ["name"],
        "filters": [{"field": "kind", "operation": "==", "value": name}],
        "fields": fields,
    }


def _build_schema() -> dict[str, Any]:
    """Return a schema in which racks and cabinets share one key, and children are deleted with their parents."""

    def build_kind(name: str, relationships: list[dict[str, Any]], parent: str | None = None) -> dict[str, Any]:
        attributes = [
            attribute("name", optional=False, unique=parent is None),
            attribute("serial"),
            attribute("description"),
            attribute("status", "Dropdown", choices=STATUS),
        ]
        if parent is None:
            return kind(name, attributes, relationships, hfid=["name__value"], constraints=[["name__value"]])
        hfid = [f"{parent}__name__value", "name__value"]
        return kind(name, attributes, relationships, hfid=hfid, constraints=[[parent, "name__value"]])

    mandatory = {"optional": False, "min_count": 1, "max_count": 1}
    children = {"cardinality": "many", "kind": "Component", "on_delete": "cascade"}
    in_site = [relationship("site", SITE, "site__place", kind="Parent", **mandatory)]
    of_device = [
        relationship("site", SITE, "device__site", **mandatory),
        relationship("backup_site", SITE, "device__backup"),
        relationship("ports", PORT, "device__port", **children),
    ]
    nodes = [
        build_kind("Site", [relationship("places", "LabPlace", "site__place", **children)]),
        build_kind("Rack", in_site, "site") | {"inherit_from": ["LabPlace"]},
        build_kind("Cabinet", in_site, "site") | {"inherit_from": ["LabPlace"]},
        build_kind("Device", of_device),
        build_kind("Port", [relationship("device", DEVICE, "device__port", kind="Parent", **mandatory)], "device"),
    ]
    place = build_kind("Place", in_site, "site") | {"used_by": [RACK, CABINET]}
    del place["inherit_from"]
    return {"main": "0" * 32, "nodes": nodes, "generics": [place], "profiles": [], "templates": [], "namespaces": []}
