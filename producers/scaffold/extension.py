"""The schema extension: a home for tenants and custom fields, and the keys and choices that the schema lacks."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from ledger.core.schema import Kind
from producers.planner.extract.mapping import NAMESPACE_FIELD
from producers.scaffold.catalog import MAX_NAME_LENGTH, Column, find_synonyms, load_vocabulary, stem
from producers.scaffold.draft import DraftEntry, Expression, has_data
from producers.scaffold.inventory import Inventory
from producers.scaffold.pairing import Pair
from producers.scaffold.schema import Schema, is_built_in

TENANTS = "tenancy.tenants"
TENANT_KIND = "OrganizationTenant"
TENANT_NODE: dict[str, Any] = {
    "name": "Tenant",
    "namespace": "Organization",
    "label": "Tenant",
    "human_friendly_id": ["name__value"],
    "display_label": "name__value",
    "attributes": [
        {"name": "name", "kind": "Text", "unique": True},
        {"name": "description", "kind": "Text", "optional": True},
    ],
}

_ATTRIBUTE_KINDS = {
    "integer": "Number",
    "boolean": "Boolean",
    "date": "DateTime",
    "datetime": "DateTime",
    "url": "URL",
    "json": "JSON",
    "longtext": "TextArea",
    "markdown": "TextArea",
}
"""By type of custom field. Others become a list, a dropdown or text. So does a decimal, as numbers are whole."""

_RESERVED_NAMES = {"any", "attr", "attrs", "attribute", "attributes", "rel", "rels", "relationship", "relationships"}
_RESERVED_NAMES |= {"save", "hfid", "ancestors", "descendants", "display_label", "kind"}
_MIN_NAME_LENGTH = 3


@dataclass(frozen=True, slots=True)
class Addition:
    """An attribute or a relationship that the extension states for a kind, in the format of a schema file."""

    kind: str
    definition: dict[str, Any]
    comment: str

    @property
    def section(self) -> str:
        """The key under which it belongs."""
        return "relationships" if "peer" in self.definition else "attributes"


@dataclass(frozen=True, slots=True)
class Extension:
    """The kinds that are new or get a key, and the additions to existing ones. It is false if it has neither."""

    nodes: Sequence[dict[str, Any]] = ()
    additions: Sequence[Addition] = ()

    def __bool__(self) -> bool:
        return bool(self.nodes or self.additions)

    def group_additions(self) -> dict[str, dict[str, list[Addition]]]:
        """Return the additions by kind and section."""
        groups: dict[str, dict[str, list[Addition]]] = defaultdict(lambda: defaultdict(list))
        for addition in sorted(self.additions, key=lambda addition: (addition.kind, addition.section)):
            groups[addition.kind][addition.section].append(addition)
        return groups

    def to_document(self) -> dict[str, Any]:
        """Return the content of the schema file."""
        changes = []
        for kind, sections in self.group_additions().items():
            definitions = {name: [item.definition for item in items] for name, items in sections.items()}
            changes.append({"kind": kind, **definitions})
        return {"version": "1.0", "nodes": list(self.nodes), "extensions": {"nodes": changes}}


def propose_nodes(inventory: Inventory, pairs: Sequence[Pair], schema: Schema) -> list[dict[str, Any]]:
    """Return the kind for tenants, if the source has some and the schema has no kind for them."""
    has_kind = TENANT_KIND in schema.parsed.kinds or any(pair.table.endpoint == TENANTS for pair in pairs)
    return [TENANT_NODE] if inventory.counts.get(TENANTS) and not has_kind else []


def propose_keys(pairs: Sequence[Pair], schema: Schema, kinds: Container[str]) -> list[dict[str, Any]]:
    """Return a definition with a uniqueness constraint for each of some kinds that has fields for its table's key."""
    nodes = {}
    for pair in pairs:
        paths = [_find_key_path(pair.kind, name) for name in load_vocabulary().keys.get(pair.table.name, ())]
        if pair.kind.kind in kinds and paths and all(paths):
            nodes[pair.kind.kind] = schema.restate(pair.kind) | {"uniqueness_constraints": [paths]}
    return list(nodes.values())


def _find_key_path(kind: Kind, field: str) -> str | None:
    """Return the path of a field or its synonym, if Infrahub allows it in a uniqueness constraint."""
    paths = {name: f"{name}__value" for name in kind.attributes}
    for name, relationship in kind.relationships.items():
        if name == NAMESPACE_FIELD or (relationship.cardinality == "one" and not relationship.optional):
            paths[name] = name
    return next((path for name, path in paths.items() if stem(name) in find_synonyms(field)), None)


def propose_fields(inventory: Inventory, pairs: Sequence[Pair], schema: Schema) -> list[Addition]:
    """Return a field for each custom field, and for each link to tenants that is in use, unless the kind has one."""
    additions: dict[tuple[str, str], Addition] = {}
    for pair in pairs:
        for column in _list_homeless_columns(inventory, pair, schema):
            name = _choose_name(pair.kind, column)
            peer = _find_peer(column, pairs)
            if peer is not None:
                definition = _define_relationship(pair.kind, name, column, peer)
            elif column.custom_type:
                definition = _define_attribute(name, column)
            else:
                continue
            comment = f"Custom field ({column.custom_type})." if column.custom_type else ""
            additions.setdefault((pair.kind.kind, name), Addition(pair.kind.kind, definition, comment))
    return list(additions.values())


def _list_homeless_columns(inventory: Inventory, pair: Pair, schema: Schema) -> Iterator[Column]:
    """Yield the custom fields, and the links to tenants that are in use, for which the kind has no field."""
    if is_built_in(pair.kind):
        return
    free_names: set[str] = set()
    for name in (*pair.kind.attributes, *pair.kind.relationships):
        free_names |= schema.list_field_names(pair.kind, name)
    rows = inventory.read(pair.table.endpoint)
    for column in pair.table.columns:
        has_home = not free_names.isdisjoint(column.list_names())
        free_names -= column.list_names()  # A custom field named "status" cannot share the real status's field.
        if has_home:
            continue
        is_tenant = column.peers == (TENANTS,)
        is_used_tenant = is_tenant and any(map(has_data, Expression.from_column(column).evaluate(rows)))
        if column.custom_type or is_used_tenant:
            yield column


def _choose_name(kind: Kind, column: Column) -> str:
    """Return a name that Infrahub accepts, and that no other field of the kind has."""
    name = re.sub(r"[^a-z0-9]+", "_", column.name.lower()).strip("_")
    is_taken = stem(name) in map(stem, [*kind.attributes, *kind.relationships]) or name in _RESERVED_NAMES
    if is_taken or len(name) < _MIN_NAME_LENGTH:
        name = f"cf_{name}"
    return name[:MAX_NAME_LENGTH]


def _find_peer(column: Column, pairs: Sequence[Pair]) -> str | None:
    """Return the kind of a link's peers, if they all have the same."""
    kinds = {pair.kind.kind for pair in pairs if pair.table.endpoint in column.peers}
    if len(kinds) > 1:
        kinds.discard("IpamNamespace")  # A link to a VRF means the VRF.
    return kinds.pop() if len(kinds) == 1 else None


def _define_relationship(kind: Kind, name: str, column: Column, peer: str) -> dict[str, Any]:
    definition = {
        "name": name,
        "peer": peer,
        "kind": "Attribute",
        "cardinality": "many" if column.many else "one",
        "optional": True,
        "identifier": f"{kind.kind.lower()}__{name}",
    }
    if peer == kind.kind:  # Otherwise the link would be its own reverse.
        definition["direction"] = "outbound"
    return definition


def _define_attribute(name: str, column: Column) -> dict[str, Any]:
    kind = "List" if column.many else _ATTRIBUTE_KINDS.get(column.custom_type, "Text")
    definition: dict[str, Any] = {"name": name, "kind": kind, "optional": True}
    if column.label:
        definition["label"] = column.label
    if column.choices:
        definition |= {"kind": "Dropdown", "choices": [{"name": choice} for choice in column.choices]}
    return definition


def complete_extension(proposed: Extension, entries: Sequence[DraftEntry], schema: Schema) -> Extension:
    """Return the parts of a proposal that the entries use, and the choices that they need."""
    used = set()
    choices: dict[tuple[str, str], set[str]] = defaultdict(set)
    for entry in entries:
        for field in entry.fields.values():
            used.add((entry.kind.kind, field.name))
            if field.new_choices:
                choices[schema.find_definer(entry.kind, field.name), field.name].update(field.new_choices)

    additions = []
    for addition in proposed.additions:
        key = (addition.kind, addition.definition["name"])
        if key in choices:
            listed = [*addition.definition["choices"], *_define_choices(choices.pop(key))]
            additions.append(Addition(addition.kind, addition.definition | {"choices": listed}, addition.comment))
        elif key in used:
            additions.append(addition)
    for (kind, name), names in choices.items():
        # Infrahub keeps the other choices and the default, but would make the attribute mandatory.
        optional = schema.parsed.kinds[kind].attributes[name].optional
        definition = {"name": name, "kind": "Dropdown", "optional": optional, "choices": _define_choices(names)}
        additions.append(Addition(kind, definition, "Adds choices to the existing ones."))
    mapped = {entry.kind.kind for entry in entries}
    return Extension([node for node in proposed.nodes if node["namespace"] + node["name"] in mapped], additions)


def _define_choices(names: Iterable[str]) -> list[dict[str, str]]:
    return [{"name": name} for name in sorted(names)]
