"""The sandbox's schema model, which adds server-side details to ``ledger.core.schema``.

Edges are stored by *slot*: the relationship's identifier plus its direction from the object. The peer stores the same
edge in the reverse slot, so ``rack.site`` and ``site.racks`` are two views of one edge.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

from ledger.core.schema import Attribute, DestinationSchema, Kind, list_nodes, parse_schema

CORE_NODE = "CoreNode"
"""The interface that every object of Infrahub implements."""

_BUILTIN_TYPES = frozenset({CORE_NODE, "CoreGenericAccount", "LineageOwner", "LineageSource"})
"""Generics that the sandbox defines itself, whether or not the document describes them."""

_REVERSE = {"bidirectional": "bidirectional", "outbound": "inbound", "inbound": "outbound"}


@dataclass(frozen=True, slots=True)
class Choice:
    """A choice of a Dropdown attribute."""

    name: str
    label: str | None
    color: str | None
    description: str | None


@dataclass(frozen=True, slots=True)
class RelationshipEnd:
    """One kind's view of a relationship."""

    name: str
    peer: str
    target: str
    many: bool
    optional: bool
    read_only: bool
    slot: str
    reverse_slot: str
    min_count: int
    max_count: int
    cascade: bool
    concrete_peers: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class UniqueGroup:
    """A uniqueness constraint across all objects of ``scope``, the kind or generic that declares it."""

    scope: str
    fields: tuple[str, ...]
    is_human_friendly_id: bool
    is_part_of_human_friendly_id: bool = False


@dataclass(frozen=True, slots=True)
class KindModel:
    """A node kind or generic.

    ``mandatory`` lists the fields that a create must provide, attributes first. ``keyed_slots`` holds the slots that
    are part of a uniqueness constraint.
    """

    name: str
    is_node: bool
    kind: Kind
    attributes: Mapping[str, Attribute]
    ends: Mapping[str, RelationshipEnd]
    groups: tuple[UniqueGroup, ...]
    interfaces: tuple[str, ...]
    concrete: tuple[str, ...]
    display_label: str | None
    default_filter: str | None
    order_by: tuple[str, ...] = ()
    choices: Mapping[str, tuple[Choice, ...]] = field(default_factory=dict)
    ends_by_slot: Mapping[str, RelationshipEnd] = field(default_factory=dict)
    keyed_slots: frozenset[str] = frozenset()
    mandatory: tuple[str, ...] = ()
    is_agnostic: bool = False


@dataclass(frozen=True, eq=False)
class SchemaModel:
    """All kinds of a schema document. ``external`` lists peer kinds that it mentions but does not define."""

    kinds: Mapping[str, KindModel]
    external: tuple[str, ...]
    document: Mapping[str, Any]
    schema: DestinationSchema

    def nodes(self) -> list[KindModel]:
        """Return the node kinds, without generics."""
        return [kind for kind in self.kinds.values() if kind.is_node]

    def concrete(self, name: str) -> tuple[str, ...]:
        """Return the node kinds that are ``name`` or inherit from it."""
        if name == CORE_NODE:
            return tuple(kind.name for kind in self.nodes())
        model = self.kinds.get(name)
        return model.concrete if model is not None else ()


def read_model(document: Mapping[str, Any]) -> SchemaModel:
    """Parse a document in the format of ``GET /api/schema``.

    Equal documents get the same model, so that the sandboxes of a test run share the work of compiling it.

    Raises:
        ConfigurationError: The document is invalid.
    """
    return _parse_model(json.dumps(document))


@lru_cache(maxsize=32)
def _parse_model(text: str) -> SchemaModel:
    document = json.loads(text)
    schema = parse_schema(document)
    definitions = {
        raw["kind"]: raw for raw in (*document["generics"], *list_nodes(document)) if raw["kind"] not in _BUILTIN_TYPES
    }
    kinds = {name: _parse_kind(raw, schema) for name, raw in definitions.items()}
    external = {end.peer for kind in kinds.values() for end in kind.ends.values()} - set(kinds) - {CORE_NODE}
    return SchemaModel(kinds=kinds, external=tuple(sorted(external)), document=document, schema=schema)


def _parse_kind(raw: Mapping[str, Any], schema: DestinationSchema) -> KindModel:
    kind = schema.kinds[raw["kind"]]
    ends = {item["name"]: _parse_end(item, schema) for item in raw.get("relationships") or ()}
    groups = _collect_groups(kind, schema)
    keyed = {name for group in groups for name in group.fields}
    fields: list[Attribute | RelationshipEnd] = [*kind.attributes.values(), *ends.values()]
    mandatory = [item.name for item in fields if not item.optional and not item.read_only]
    return KindModel(
        name=kind.kind,
        is_node=kind.is_node,
        kind=kind,
        attributes=kind.attributes,
        ends=ends,
        groups=groups,
        interfaces=_list_interfaces(kind) if kind.is_node else (),
        concrete=schema.concrete_kinds(kind.kind),
        display_label=raw.get("display_label"),
        default_filter=raw.get("default_filter"),
        order_by=tuple(raw.get("order_by") or ()),
        choices={item["name"]: _parse_choices(item) for item in raw.get("attributes") or () if item.get("choices")},
        ends_by_slot={end.slot: end for end in ends.values()},
        keyed_slots=frozenset(end.slot for end in ends.values() if end.name in keyed),
        mandatory=tuple(mandatory),
        is_agnostic=raw.get("branch") == "agnostic",
    )


def _list_interfaces(kind: Kind) -> tuple[str, ...]:
    return (CORE_NODE, *(name for name in kind.inherit_from if name not in _BUILTIN_TYPES))


def _parse_end(raw: Mapping[str, Any], schema: DestinationSchema) -> RelationshipEnd:
    direction = raw.get("direction") or "bidirectional"
    identifier = raw["identifier"]
    many = raw["cardinality"] == "many"
    return RelationshipEnd(
        name=raw["name"],
        peer=raw["peer"],
        target=raw.get("hierarchical") or raw["peer"],
        many=many,
        optional=bool(raw.get("optional")),
        read_only=bool(raw.get("read_only")),
        slot=f"{identifier} {direction}",
        reverse_slot=f"{identifier} {_REVERSE[direction]}",
        min_count=raw.get("min_count") or 0,
        max_count=(raw.get("max_count") or 0) if many else 1,
        cascade=raw.get("on_delete") == "cascade",
        concrete_peers=schema.concrete_kinds(raw["peer"]),
    )


def _collect_groups(kind: Kind, schema: DestinationSchema) -> tuple[UniqueGroup, ...]:
    """Return the inherited constraints, followed by the kind's own unless a generic already covers them."""
    groups: list[UniqueGroup] = []
    own = _list_declared_groups(kind)
    own_fields = {group.fields for group in own}
    for name in kind.inherit_from:
        generic = schema.kinds.get(name)
        inherited = _list_declared_groups(generic) if generic is not None and generic.uniqueness_constraints else []
        groups += inherited
        if inherited and own_fields <= {group.fields for group in inherited}:
            own = []
    return (*groups, *own)


def _list_declared_groups(kind: Kind) -> list[UniqueGroup]:
    hfid = tuple(path.field for path in kind.human_friendly_id)
    groups = [
        _build_group(kind.kind, tuple(path.field for path in paths), hfid) for paths in kind.uniqueness_constraints
    ]
    if hfid and not any(group.is_human_friendly_id for group in groups):
        groups.append(_build_group(kind.kind, hfid, hfid))
    return groups


def _build_group(scope: str, fields: tuple[str, ...], hfid: tuple[str, ...]) -> UniqueGroup:
    is_hfid = bool(hfid) and set(fields) == set(hfid)
    return UniqueGroup(scope, fields, is_hfid, is_part_of_human_friendly_id=not is_hfid and set(fields) < set(hfid))


def _parse_choices(raw: Mapping[str, Any]) -> tuple[Choice, ...]:
    return tuple(
        Choice(item["name"], item.get("label"), item.get("color"), item.get("description")) for item in raw["choices"]
    )
