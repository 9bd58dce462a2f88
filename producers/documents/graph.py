"""The destination as the operations of a document leave it, one after the other."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cache
from itertools import product
from typing import Any

from ledger.core.schema import BOOLEAN_KINDS, KeyPath, Kind
from ledger.plan.canonical import canonical_json_text
from ledger.plan.validation.normal_form import normalise_text
from producers.planner.declared import DeclaredObject, list_friendly_ids
from producers.planner.extract.destination import DestinationSide
from producers.planner.extract.mapping import NAMESPACE_FIELD, CompiledMapping

Fields = Mapping[str, Any]
"""Attribute values and, for relationships, tuples of ids."""

_Index = dict[tuple[Hashable, ...], dict[str, None]]


class Graph:
    """The observed nodes, overlaid with the ``declared`` objects. Both are known by id."""

    def __init__(self, mapping: CompiledMapping, destination: DestinationSide) -> None:
        namespace = destination.default_namespace
        self.schema = mapping.schema
        self.list_kinds = cache(self.schema.concrete_kinds)
        self.nodes = destination.nodes
        self.declared: dict[str, DeclaredObject] = {}
        self.default_namespace = () if namespace is None else (namespace.id,)
        self._observed_fields = {name: set(plan.fields) for name, plan in mapping.kinds.items()}
        self._implied: dict[tuple[str, str], Any] = {}
        self._indexes: dict[str, dict[tuple[str, ...], _Index]] = defaultdict(dict)
        self._ids: dict[str, list[str]] = defaultdict(list)
        for node in self.nodes.values():
            self._ids[node.kind].append(node.id)

    def get_kind(self, object_id: str) -> Kind:
        """Return the kind of an object."""
        return self.schema.kinds[(self.declared.get(object_id) or self.nodes[object_id]).kind]

    def get(self, object_id: str, name: str) -> Any:
        """Return the value of an attribute, or the ids of the peers of a relationship."""
        item, node = self.declared.get(object_id), self.nodes.get(object_id)
        if item and (name in item.values or name in item.peers):
            return item.peers.get(name, item.values.get(name))
        if (object_id, name) in self._implied:
            return self._implied[object_id, name]
        if name in self.get_kind(object_id).attributes:
            return node.values.get(name) if node else None
        return tuple(pointer.id for pointer in node.get_pointers(name) if pointer.id in self.nodes) if node else ()

    def describe(self, object_id: str) -> str:
        """Return the name of an object in messages, with its plan reference if it has one (S80)."""
        item, node = self.declared.get(object_id), self.nodes.get(object_id)
        label = node.label if node else f"the new {self.declared[object_id].kind}"
        return f"{label} (plan reference #{item.client_id})" if item and item.client_id else label

    def find(self, kinds: Iterable[str], fields: Fields) -> list[str]:
        """Return the objects of the given kinds that equal all fields."""
        names = tuple(sorted(fields))
        found: list[str] = []
        for kind in kinds:
            if names not in self._indexes[kind]:
                index = self._indexes[kind][names] = {}
                for object_id in self._ids[kind]:
                    index.setdefault(self._build_key(object_id, names), {})[object_id] = None
            key = tuple(encode(self.schema.kinds[kind], name, fields[name]) for name in names)
            found += self._indexes[kind][names].get(key, ())
        return found

    def find_by_friendly_id(self, kinds: Iterable[str], parts: Sequence[str]) -> Iterator[str]:
        """Yield the objects that have a human-friendly id. The default IP namespace may be left out."""
        for kind in map(self.schema.kinds.__getitem__, kinds):
            for key in list_friendly_ids(self.schema, kind):
                paths = key if len(key) == len(parts) else [path for path in key if path.field != NAMESPACE_FIELD]
                if len(paths) != len(parts):
                    continue
                options = {} if paths is key else {NAMESPACE_FIELD: {self.default_namespace}}
                for path, text in zip(paths, parts, strict=True):
                    values = self._parse_part(kind, path, text)
                    options[path.field] = options.get(path.field, values) & values
                for choice in product(*options.values()):
                    yield from self.find([kind.kind], dict(zip(options, choice, strict=True)))

    def add(self, item: DeclaredObject, fields: Fields) -> None:
        """Add a declared object. A new one starts with ``fields``, so that even its read-only ones can be matched."""
        self.declared[item.id] = item
        if item.id not in self.nodes:
            self._implied |= {(item.id, name): value for name, value in fields.items()}
            self._ids[item.kind].append(item.id)
            for names, index in self._indexes[item.kind].items():
                index.setdefault(self._build_key(item.id, names), {})[item.id] = None

    def update(self, object_id: str, fields: Fields, *, override: bool = True) -> None:
        """State fields of an object. With ``override``, a link replaces what was stated about it at its other end."""
        kind = self.get_kind(object_id)
        before = {name: self.get(object_id, name) for name in fields if name in kind.relationships}
        self._write(object_id, fields, is_declared=True)
        for name, peers in before.items():
            after = set(fields[name])
            for peer in after.symmetric_difference(peers):
                peer_kind = self.get_kind(peer).kind
                reverse = self.schema.find_reverse(kind.relationships[name], peer_kind)
                if reverse is None or reverse.name not in self._observed_fields[peer_kind]:
                    continue
                others = [other for other in self.get(peer, reverse.name) if other != object_id]
                ids = (*others, object_id) if peer in after else tuple(others)
                is_declared = peer in self.declared and reverse.name in self.declared[peer].peers
                if not is_declared or (override and (len(ids) < 2 or reverse.cardinality == "many")):
                    self._write(peer, {reverse.name: ids}, is_declared=is_declared)

    def _write(self, object_id: str, fields: Fields, *, is_declared: bool) -> None:
        kind = self.get_kind(object_id)
        indexes = self._indexes[kind.kind]
        keys = {names: self._build_key(object_id, names) for names in indexes}
        for name, value in fields.items():
            if is_declared:
                item = self.declared[object_id]
                (item.values if name in kind.attributes else item.peers)[name] = value
            else:
                self._implied[object_id, name] = value
        for names, old in keys.items():
            if (new := self._build_key(object_id, names)) != old:
                del indexes[names][old][object_id]
                indexes[names].setdefault(new, {})[object_id] = None

    def _build_key(self, object_id: str, names: Iterable[str]) -> tuple[Hashable, ...]:
        kind = self.get_kind(object_id)
        return tuple([encode(kind, name, self.get(object_id, name)) for name in names])

    def _parse_part(self, kind: Kind, path: KeyPath, text: str) -> set[Any]:
        """Return the values of a key field that a part of a human-friendly id can stand for."""
        name = path.attribute or ""
        if path.relationship is None:
            return {_parse_text(kind, name, text)}
        kinds = map(self.schema.kinds.__getitem__, self.list_kinds(kind.relationships[path.relationship].peer))
        return {(peer,) for item in kinds for peer in self.find([item.kind], {name: _parse_text(item, name, text)})}


def encode(kind: Kind, name: str, value: Any) -> Hashable:
    """Return the comparable form of a field. Null equals an absent value or a default (S19), and peers are a set."""
    attribute = kind.attributes.get(name)
    if attribute is None:
        return tuple(sorted(value))
    value = attribute.default if value is None else value
    is_text = isinstance(value, str) and attribute.kind not in ("JSON", "Any")
    return value if value is None or is_text else canonical_json_text(value)


def _parse_text(kind: Kind, name: str, text: str) -> str:
    attribute = kind.attributes.get(name)
    if attribute is None:
        return text
    return text.lower() if attribute.kind in BOOLEAN_KINDS else normalise_text(attribute, text) or text
