"""The sandbox schema, extended with kinds for edge cases of keys, cycles, numbers, dates and secrets."""

from typing import Any

from tests.support.plans.sandbox_schema import attribute, kind, relationship, sandbox_schema


def _key(name: str, attribute_kind: str = "Text", **changes: Any) -> dict[str, Any]:
    return attribute(name, attribute_kind, optional=False, **changes)


def _mandatory(name: str, peer: str, identifier: str, **changes: Any) -> dict[str, Any]:
    return relationship(name, peer, identifier, optional=False, min_count=1, max_count=1, **changes)


def _keyed_kinds() -> list[dict[str, Any]]:
    """Return kinds with different types of key."""
    number_and_flag = [_key("number", "Number"), _key("live", "Boolean"), attribute("notes")]
    return [
        # The key's peer is optional, so a create without it makes a duplicate.
        kind(
            "Room",
            [_key("name"), attribute("notes")],
            [relationship("site", "LabSite", "site__room")],
            hfid=["name__value", "site__name__value"],
        ),
        kind("Unit", number_and_flag, hfid=["number__value", "live__value"]),
        kind("Part", [_key("first"), _key("second"), attribute("notes")], hfid=["first__value", "second__value"]),
        kind("Host", [_key("address", "IPHost"), attribute("notes")], hfid=["address__value"]),
        kind("Event", [_key("since", "DateTime"), attribute("until", "DateTime")], hfid=["since__value"]),
        kind("Lease", [attribute("slot", "NumberPool"), attribute("name")], hfid=["slot__value"]),
        kind("Derived", [attribute("name"), attribute("slug", read_only=True)], hfid=["slug__value"]),
    ]


def _related_kinds() -> list[dict[str, Any]]:
    """Return kinds with relationships."""
    return [
        kind(
            "Group",
            [_key("name", unique=True)],
            [
                relationship("parent", "LabGroup", "group__parent", direction="outbound"),
                relationship("friend", "LabGroup", "group__friend", direction="outbound"),
            ],
            hfid=["name__value"],
        ),
        kind(
            "Cell",
            [_key("name", unique=True)],
            [_mandatory("neighbour", "LabCell", "cell__neighbour", direction="outbound")],
            hfid=["name__value"],
        ),
        kind(
            "Plug",
            [_key("name", unique=True)],
            [
                relationship("host", "LabHost", "plug__host"),
                relationship("unit", "LabUnit", "plug__unit"),
                relationship("area", "LabArea", "plug__area"),
            ],
            hfid=["name__value"],
        ),
        kind("Safe", [_key("name", unique=True), attribute("code", "Password")], hfid=["name__value"]),
    ]


def _generic_kinds() -> tuple[list[dict[str, Any]], list[dict[str, Any]]]:
    """Return two generics and their kinds. Only one of the generics has a uniqueness constraint."""
    shared = [attribute("serial", optional=True, unique=True, inherited=True)]
    nodes = [
        kind("State", [_key("name")], hfid=["name__value"], constraints=[["name__value"]], generics=["LabArea"]),
        kind("Country", [_key("name")], hfid=["name__value"], constraints=[["name__value"]], generics=["LabArea"]),
        kind("Server", [_key("name", unique=True), *shared], hfid=["name__value"], generics=["LabAsset"]),
        kind("Router", [_key("name", unique=True), *shared], hfid=["name__value"], generics=["LabAsset"]),
    ]
    generics = [
        {**kind("Area", [_key("name")]), "used_by": ["LabState", "LabCountry"]},
        {
            **kind("Asset", [attribute("serial", unique=True)], constraints=[["serial__value"]]),
            "used_by": ["LabServer", "LabRouter"],
        },
    ]
    for generic in generics:
        del generic["inherit_from"]
    return nodes, generics


def field_schema() -> dict[str, Any]:
    """Return the schema document."""
    document = sandbox_schema()
    nodes, generics = _generic_kinds()
    document["nodes"] += [*_keyed_kinds(), *_related_kinds(), *nodes]
    document["generics"] += generics
    return document
