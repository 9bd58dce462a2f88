"""A tiny network with templates, and its nodes as plain values."""

import uuid
from typing import Any, NamedTuple

from ledger.core.schema import TEMPLATE_FIELD, TEMPLATE_PREFIX, parse_schema
from tests.support.harness.pipeline import Pipeline
from tests.support.plans.sandbox_schema import attribute, kind, relationship

DEVICE, INTERFACE, PORT, LAG, CABLE = "LabDevice", "LabInterface", "LabPort", "LabLag", "LabCable"
DEVICE_TEMPLATE, PORT_TEMPLATE, LAG_TEMPLATE = (TEMPLATE_PREFIX + name for name in (DEVICE, PORT, LAG))

Node = dict[str, Any]
"""The fields of a node, its ``kind``, and ``is_component``. A link of either cardinality is a frozenset of ids."""

Nodes = dict[str, Node]
"""The nodes by id, oldest first."""


def _define_kinds() -> list[dict[str, Any]]:
    name, note = attribute("name", optional=False), attribute("note")
    shared = [name, attribute("enabled", "Boolean", default_value=True), note]
    parent = relationship("device", DEVICE, "device", kind="Parent", optional=False, min_count=1, max_count=1)
    key: dict[str, Any] = {"hfid": ["device__name__value", "name__value"], "constraints": [["device", "name__value"]]}
    device_links = [
        relationship("interfaces", INTERFACE, "device", cardinality="many", kind="Component", on_delete="cascade"),
        relationship(TEMPLATE_FIELD, DEVICE_TEMPLATE, "device_template", kind="Template"),
    ]
    port_links = [parent, relationship("lag", LAG, "member"), relationship("cable", CABLE, "end")]
    lag_links = [
        parent,
        relationship("members", PORT, "member", cardinality="many"),
        relationship(TEMPLATE_FIELD, LAG_TEMPLATE, "lag_template", kind="Template"),
    ]
    named_kinds = [
        kind("Interface", shared, [parent], **key) | {"used_by": [PORT, LAG]},
        kind("Device", [name | {"unique": True}, note], device_links, hfid=["name__value"]),
        kind("Port", shared, port_links, generics=[INTERFACE], **key),
        kind("Lag", shared, lag_links, generics=[INTERFACE], **key),
    ]
    cable = kind("Cable", [note], [relationship("ends", PORT, "end", cardinality="many", max_count=2)])
    return [*(named | {"default_filter": "name__value"} for named in named_kinds), cable]


def _define_template(of_kind: str, attributes: list[dict[str, Any]], *links: dict[str, Any]) -> dict[str, Any]:
    key = attribute("template_name", optional=False, unique=True)
    definition = kind(of_kind, [key, *attributes], list(links), hfid=["template_name__value"])
    names = {"kind": TEMPLATE_PREFIX + of_kind, "namespace": TEMPLATE_PREFIX, "display_label": "template_name__value"}
    return definition | names


def _define_schema() -> dict[str, Any]:
    generic, *nodes = _define_kinds()
    components = relationship("interfaces", PORT_TEMPLATE, "template_device", cardinality="many", kind="Component")
    parent = relationship("device", DEVICE_TEMPLATE, "template_device", kind="Parent", optional=False)
    templates = [
        _define_template(DEVICE, [], components),
        _define_template(PORT, [attribute("name")], parent, relationship("lag", LAG, "template_lag")),
        _define_template(LAG, [], relationship("members", PORT, "template_members", cardinality="many")),
    ]
    return {"main": "forgeries", "nodes": nodes, "generics": [generic], "templates": templates}


SCHEMA_DOCUMENT = _define_schema()
SCHEMA = parse_schema(SCHEMA_DOCUMENT)


class Link(NamedTuple):
    """One end of a relationship. ``reverse`` is the field at the other end, if the peers have one."""

    peer: str
    is_single: bool
    reverse: str | None


def _list_links(kind_name: str) -> dict[str, Link]:
    links = {}
    for name, link in SCHEMA.kinds[kind_name].relationships.items():
        reverse = SCHEMA.find_reverse(link)
        links[name] = Link(link.peer, link.cardinality == "one", reverse.name if reverse else None)
    return links


KINDS = [name for name in SCHEMA.kinds if SCHEMA.node(name)]
LINKS = {name: _list_links(name) for name in KINDS}
KEY_FIELDS = {name: [path.field for path in SCHEMA.kinds[name].human_friendly_id] for name in KINDS}


def is_named_like_an_id(node: Node) -> bool:
    return len(node.get("name") or "") == len(str(uuid.NIL))


def build_network(pipeline: Pipeline) -> None:
    """Add two switches, and templates for a switch and a LAG.

    sw1 has three ports in a LAG, one of which is shut. The first has a cable to the only port of sw2.
    """
    add = pipeline.add
    first, second = add(DEVICE, name="sw1"), add(DEVICE, name="sw2")
    lag = add(LAG, name="po1", device=first)
    ports = [add(PORT, name=name, device=first, lag=lag, enabled=name != "c") for name in "abc"]
    far_port = add(PORT, name="a", device=second)
    add(CABLE, ends=[ports[0], far_port])

    switch_template = add(DEVICE_TEMPLATE, template_name="switch")
    add(PORT_TEMPLATE, template_name="uplink", name="a", device=switch_template, lag=lag)
    add(LAG_TEMPLATE, template_name="bundle", members=[far_port])


def read_nodes(pipeline: Pipeline) -> Nodes:
    """Return what the sandbox holds now."""
    nodes = {}
    for node in pipeline.sandbox.store.branches[pipeline.branch].nodes.values():
        attributes = {name: node.read(name) for name in node.kind.attributes}
        links = {name: frozenset(node.peer_ids(end.slot)) for name, end in node.kind.ends.items()}
        is_component = "name" in node.sources  # Only a component has its name from a template.
        nodes[node.id] = {"kind": node.kind.name, "is_component": is_component, **attributes, **links}
    return nodes
