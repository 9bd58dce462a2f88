"""The servers around the product: an API or files for each source, and a sandbox Infrahub with a small schema."""

import json
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest import mock

import httpx

from ledger.lifecycle.proposals import BRANCH_PREFIX
from scripts.servers.sandbox.model.records import Node as StoredNode
from tests.simulations.month.model import (
    ALL_ATTRIBUTES,
    ASSET_TAG,
    ASSETS,
    ATTRIBUTES,
    CABINET,
    CABLE,
    DEVICE,
    DEVICE_SOURCES,
    ENDPOINTS,
    FACILITIES,
    GRACE_DAYS,
    MONITORING,
    PARENT_FIELDS,
    PORT,
    RACK,
    SENSOR,
    SHEET_FIELDS,
    SITE,
    TAG,
    TAGS,
    Model,
    Source,
)
from tests.simulations.month.nodes import Node, Nodes
from tests.support.harness.cli import TOKEN
from tests.support.plans.planning import mapped
from tests.support.plans.sandbox_schema import STATUS, attribute, kind, relationship
from tests.support.servers.rest_source import RestServer, serve_rows
from tests.support.servers.sandbox import RunningSandbox


@dataclass
class Servers:
    """The running servers. ``folder`` has the configuration ``<source>.yml`` of each sync."""

    infrahub: RunningSandbox
    apis: Mapping[str, RestServer]
    folder: Path
    tag_ids: Mapping[str, str]

    def publish(self, model: Model, source: str) -> None:
        """Make a source serve its current rows, and give its sync the current token."""
        settings = model.sources[source]
        rows: dict[str, list[dict[str, Any]]] = {f"lab.{endpoint}": [] for endpoint in ENDPOINTS.values()}
        for item in sorted(model.export(source), key=lambda item: item.row_id):
            rows[f"lab.{ENDPOINTS[item.kind]}"].append(item.build_row(settings.blank))
        for row in model.export_sheet() if source == ASSETS else ():
            rows["lab.ports" if row.target.port else "lab.devices"].append(row.build_row(settings.blank))
        rows["lab.cables"] = [cable.build_row(model.export(source)) for cable in model.cables if cable.source == source]
        api = self.apis.get(source)
        if api is not None:
            api.token, api.rows = settings.token, rows
        else:
            (self.folder / source).mkdir(exist_ok=True)
            for endpoint, lines in rows.items():
                text = "".join(f"{json.dumps(line)}\n" for line in lines)
                (self.folder / source / f"{endpoint}.jsonl").write_text(text)
        configuration = (
            _build_sheet_configuration(settings) if source == ASSETS else _build_configuration(settings, api)
        )
        (self.folder / f"{source}.yml").write_text(json.dumps(configuration))

    def read_nodes(self, branch: str = "main") -> Nodes:
        """Return what a branch of Infrahub has, by node id."""
        with self.infrahub.store.lock:
            stored = self.infrahub.store.branches[branch].nodes
            return {node.id: _read_node(node, stored) for node in stored.values() if node.kind.name in ENDPOINTS}

    def read_cable_names(self, branch: str = "main") -> list[str]:
        with self.infrahub.store.lock:
            stored = self.infrahub.store.branches[branch].nodes
            return sorted(node.read("name") for node in stored.values() if node.kind.name == CABLE)

    def list_open_runs(self) -> list[str]:
        """Return the ids of the runs whose Proposed Changes are open."""
        changes = self.infrahub.store.proposed_changes.list_open()
        return [change.source_branch.removeprefix(BRANCH_PREFIX) for change in changes]

    def edit(self, node: Node, field: str, value: Any, branch: str = "main") -> None:
        """Change a field as a person would."""
        if field in TAGS:
            values = {**node.values, field: value}
            field, value = "tags", [self.tag_ids[tag] for tag in TAGS if values[tag]]
        self.infrahub.store.update(node.id, {field: value}, branch=branch)


@contextmanager
def run_servers(folder: Path, seed: int) -> Iterator[Servers]:
    """Run the servers. Infrahub has only the tags, and the seed determines its node ids."""
    with ExitStack() as stack:
        infrahub = stack.enter_context(RunningSandbox(_build_schema(), token=TOKEN, seed=str(seed)))
        apis = {name: RestServer({}, max_page_size=100) for name in DEVICE_SOURCES}
        for api in apis.values():
            stack.enter_context(serve_rows(api, poll_interval=0.3))
        stack.enter_context(_bypassing_http(infrahub))
        tag_ids = {name: infrahub.store.create(TAG, {"name": name}) for name in TAGS}
        yield Servers(infrahub, apis, folder, tag_ids)


def _bypassing_http(infrahub: RunningSandbox) -> AbstractContextManager[object]:
    """Call the sandbox directly, which is much cheaper. Only a write that may meet a fault needs a connection."""
    direct = httpx.ASGITransport(infrahub.app, raise_app_exceptions=False)
    send_over_http = httpx.AsyncHTTPTransport.handle_async_request

    async def send(transport: httpx.AsyncHTTPTransport, request: httpx.Request) -> httpx.Response:
        if infrahub.faults.active() and b"mutation" in request.content:
            return await send_over_http(transport, request)
        return await direct.handle_async_request(request)

    return mock.patch.object(httpx.AsyncHTTPTransport, "handle_async_request", send)


def _read_node(node: StoredNode, stored: Mapping[str, StoredNode]) -> Node:
    def find_peer(name: str) -> str | None:
        return next(iter(node.peer_ids(node.kind.ends[name].slot)), None)

    values = {name: node.read(name) for name in ALL_ATTRIBUTES}
    peer_ids = {}
    for name, label in (("site", "name"), ("backup_site", "name"), ("place", "serial")):
        if name in node.kind.ends and name != PARENT_FIELDS.get(node.kind.name):
            values[name] = None
            if peer_id := find_peer(name):
                values[name] = stored[peer_id].read(label)
                peer_ids[name] = peer_id
    if node.kind.name == DEVICE:
        tags = {stored[tag_id].read("name") for tag_id in node.peer_ids(node.kind.ends["tags"].slot)}
        values |= {tag: tag in tags or None for tag in TAGS}
    parent_field = PARENT_FIELDS.get(node.kind.name)
    cable_id = find_peer("cable") if node.kind.name == PORT else None
    cable = stored[cable_id].read("serial") if cable_id else None
    return Node(node.id, node.kind.name, values, find_peer(parent_field) if parent_field else None, peer_ids, cable)


def _build_configuration(source: Source, api: RestServer | None) -> dict[str, Any]:
    if source.name == FACILITIES:
        entries = [_build_entry(SITE), _build_entry(RACK, parent=SITE), _build_entry(CABINET, parent=SITE)]
        entries.append(_build_entry(SENSOR, place="LabPlace"))
    elif source.name == MONITORING:
        entries = [_build_entry(DEVICE, site=SITE, tags=TAG)]
    else:
        entries = [_build_entry(DEVICE, site=SITE, backup_site=SITE, tags=TAG), _build_entry(PORT, parent=DEVICE)]
        fields = [mapped("name"), mapped("serial"), mapped("ends", reference=PORT)]
        entries.append({"name": CABLE, "mapping": "lab.cables", "identifiers": ["name"], "fields": fields})
    if api is not None:
        settings = {"url": api.url, "token": source.token, "verify_ssl": False}  # Loading the system's CAs is slow.
    else:  # Files allow the shortcut. They have no token, so a filter stands for it.
        settings = {"directory": source.name}
        entries[0]["filters"].append({"field": "kind", "operation": "!=", "value": source.token})
    # The period ends half a day early, so that it does not matter how long the steps of a day take.
    grace = {"prune_after": f"{GRACE_DAYS * 24 - 12}h"} if source.has_grace_period else {}
    return {
        **grace,
        "name": source.sync_name,
        "source": {"name": "netbox" if api else "jsonl", "settings": settings},
        "track_renames": True,
        "destination": {"name": "infrahub"},
        **_build_drift_setting(source),
        "schema_mapping": entries,
    }


def _build_drift_setting(source: Source) -> dict[str, str]:
    return {} if source.on_drift == "default" else {"on_drift": source.on_drift}


def _build_sheet_configuration(source: Source) -> dict[str, Any]:
    """Return the configuration of the sheet. A port's host is compared as the entry of the devices says."""
    identifiers: dict[str, list[dict[str, str]]] = {
        DEVICE: [{"name": "name", "mapping": "host", "match": "hostname"}],
        PORT: [
            {"name": "device", "mapping": "host", "reference": DEVICE},
            {"name": "name", "mapping": "port", "match": "interface"},
        ],
    }
    entries = []
    for name, fields in identifiers.items():
        entry = {"name": name, "mapping": f"lab.{ENDPOINTS[name]}", "update_only": True}
        values = [{"name": column, "mapping": column} for column in SHEET_FIELDS]
        entries.append(entry | {"identifiers": [field["name"] for field in fields], "fields": fields + values})
    return {
        "name": source.sync_name,
        "source": {"name": "jsonl", "settings": {"directory": source.name}},
        "destination": {"name": "infrahub"},
        **_build_drift_setting(source),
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
            attribute(ASSET_TAG),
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
        relationship("tags", TAG, "device__tag", cardinality="many"),
        relationship("ports", PORT, "device__port", **children),
    ]
    of_port = [
        relationship("device", DEVICE, "device__port", kind="Parent", **mandatory),
        relationship("cable", CABLE, "cable__port"),
    ]
    nodes = [
        build_kind("Site", [relationship("places", "LabPlace", "site__place", **children)]),
        build_kind("Rack", in_site, "site") | {"inherit_from": ["LabPlace"]},
        build_kind("Cabinet", in_site, "site") | {"inherit_from": ["LabPlace"]},
        build_kind("Sensor", [relationship("place", "LabPlace", "sensor__place")]),
        build_kind("Tag", []),
        build_kind("Device", of_device),
        build_kind("Port", of_port, "device"),
        build_kind("Cable", [relationship("ends", PORT, "cable__port", cardinality="many")]),
    ]
    nodes = [node | {"id": node["name"]} for node in nodes]  # The writer records only kinds that have an id.
    place = build_kind("Place", in_site, "site") | {"used_by": [RACK, CABINET]}
    del place["inherit_from"]
    return {"main": "0" * 32, "nodes": nodes, "generics": [place], "profiles": [], "templates": [], "namespaces": []}
