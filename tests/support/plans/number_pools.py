"""A kind with numbers for pools, and the kinds of the pools as Infrahub 1.12 has them."""

from tests.support.plans.sandbox_schema import attribute, kind, relationship

VLAN = {
    "namespace": "Lab",
    "name": "Vlan",
    "human_friendly_id": ["name__value"],
    "attributes": [
        {"name": "name", "kind": "Text", "unique": True},
        {"name": "vid", "kind": "Number", "optional": True, "unique": True},
    ],
}
"""The VLAN as a schema file declares it."""


def _build_core_kind(name, attributes, link):
    return kind(name, attributes, [link]) | {"kind": f"Core{name}", "namespace": "Core", "branch": "agnostic"}


NAME = attribute("name", optional=False, unique=True)
POOL = _build_core_kind(
    "NumberPool",
    [NAME, attribute("node"), attribute("node_attribute")],
    relationship("ranges", "CoreNumberPoolRange", "numberpool__range", cardinality="many"),
)
RANGE = _build_core_kind(
    "NumberPoolRange",
    [attribute("start", "Number"), attribute("end", "Number")],
    relationship("pool", "CoreNumberPool", "numberpool__range", optional=False),
) | {"display_label": None}
SANDBOX_VLAN = kind(
    "Vlan",
    [NAME, attribute("vid", "Number", unique=True), attribute("weight", "Number")],
    hfid=["name__value"],
    generics=["LabSegment"],
)
AREA = kind("Area", [NAME, attribute("number", "Number", unique=True) | {"default_value": 1}], hfid=["name__value"])
LABEL = attribute("label", "Number", unique=True)
LABELLED = kind("Labelled", [LABEL]) | {"used_by": ["LabPath", "LabTunnel"]}
PATH, TUNNEL = (
    kind(name, [NAME, LABEL], hfid=["name__value"], generics=["LabLabelled"]) for name in ("Path", "Tunnel")
)
SEGMENT = kind("Segment", [attribute("weight", "Number")]) | {"used_by": ["LabVlan"]}
SANDBOX_SCHEMA = {
    "main": "pools",
    "nodes": [SANDBOX_VLAN, AREA, PATH, TUNNEL, POOL, RANGE],
    "generics": [SEGMENT, LABELLED],
}
