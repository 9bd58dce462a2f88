"""Model Infrahub's objects in memory while the operations of a document are applied one by one.

Suppose that an operation puts the device sw1 in the site ams. Nothing is written to Infrahub, but the next operation
already sees the change: a search for the devices in ams finds sw1, and the site's ``devices`` field includes sw1.

Searches use indexes, so they stay fast for documents with many thousands of objects.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cache
from itertools import product
from typing import Any

from ledger.core.attribute_kinds import ValueType
from ledger.core.schema import NAMESPACE_FIELD, KeyPath, Kind, Relationship
from ledger.plan.canonical import canonical_json_text
from ledger.plan.values import is_blank, normalise_text
from producers.planner.extract.destination import DestinationSide
from producers.planner.extract.mapping import CompiledMapping
from producers.planner.match.declared import DeclaredObject, list_friendly_ids
from producers.planner.writes.unique import list_constraints

Fields = Mapping[str, Any]
"""Attribute values and, for relationships, tuples of ids."""

_Index = dict[tuple[Hashable, ...], dict[str, None]]
"""The ids of objects by their values for some fields. The inner dictionary is an ordered set."""


class Graph:
    """The destination's ``nodes``, overlaid with the objects that the document has ``declared`` so far.

    Both are indexed by id. A field has its declared value, if there is one. Otherwise, the field has the value that
    Infrahub will hold without a write: the *implied* other end of a declared link, a read-only value of a new object,
    or the node's current value.
    """

    def __init__(self, mapping: CompiledMapping, destination: DestinationSide) -> None:
        namespace = destination.default_namespace
        self.schema = mapping.schema
        self.list_kinds = cache(self.schema.concrete_kinds)
        self.nodes = destination.nodes
        self.declared: dict[str, DeclaredObject] = {}
        self.default_namespace = () if namespace is None else (namespace.id,)  # As the value of a relationship.
        self._observed_fields = {name: set(mapped.fields) for name, mapped in mapping.kinds.items()}
        self._read_only_values: dict[tuple[str, str], Any] = {}  # By the id of a new object, and attribute.
        # By object id and relationship, unless that is declared. An end of cardinality one can have several peers here,
        # oldest first. It shows only the latest, but the plan keeps the other links until the document drops them.
        self._implied_peers: dict[tuple[str, str], tuple[str, ...]] = {}
        # By kind and field names. An index is built by its first search, and kept up to date from then on.
        self._indexes: dict[str, dict[tuple[str, ...], _Index]] = defaultdict(dict)
        self._ids_by_kind: dict[str, list[str]] = defaultdict(list)
        for node in self.nodes.values():
            self._ids_by_kind[node.kind].append(node.id)

    def get_kind(self, object_id: str) -> Kind:
        """Return the kind of an object."""
        return self.schema.kinds[(self.declared.get(object_id) or self.nodes[object_id]).kind]

    def get(self, object_id: str, name: str) -> Any:
        """Return the value of an attribute, or the ids of the peers of a relationship."""
        kind = self.get_kind(object_id)
        if name in kind.attributes:
            return self._get_value(object_id, name)
        peer_ids = self._list_linked(object_id, name)
        shows_only_latest = (object_id, name) in self._implied_peers and kind.relationships[name].cardinality == "one"
        return peer_ids[-1:] if shows_only_latest else peer_ids

    def _get_value(self, object_id: str, name: str) -> Any:
        declared = self.declared.get(object_id)
        if declared and name in declared.values:
            return declared.values[name]
        node = self.nodes.get(object_id)
        return node.values.get(name) if node else self._read_only_values.get((object_id, name))

    def _list_linked(self, object_id: str, name: str) -> tuple[str, ...]:
        """Return the peers of a relationship, including those that a later link has displaced."""
        declared = self.declared.get(object_id)
        if declared and name in declared.peers:
            return declared.peers[name]
        if (object_id, name) in self._implied_peers:
            return self._implied_peers[object_id, name]
        node = self.nodes.get(object_id)
        if node is None:
            return ()
        return tuple(pointer.id for pointer in node.get_pointers(name) if pointer.id in self.nodes)

    def list_peer_kinds(self, kind: str, name: str) -> tuple[str, ...]:
        """Return the node kinds that a relationship allows."""
        return self.list_kinds(self.schema.kinds[kind].relationships[name].peer)

    def is_observed(self, kind: str, name: str) -> bool:
        """Return whether a field of a kind was read from the destination."""
        return name in self._observed_fields.get(kind, ())

    def describe(self, object_id: str) -> str:
        """Return the name of an object in messages, with its plan reference if it has one."""
        node = self.nodes.get(object_id)
        label = node.label if node else f"the new {self.declared[object_id].kind}"
        declared = self.declared.get(object_id)
        if declared and declared.client_id:
            return f"{label} (plan reference #{declared.client_id})"
        return label

    def find(self, kinds: Iterable[str], fields: Fields) -> list[str]:
        """Return the objects of the given kinds that equal all fields."""
        names = tuple(sorted(fields))
        found: list[str] = []
        for kind in kinds:
            key = tuple(to_comparable(self.schema.kinds[kind], name, fields[name]) for name in names)
            found += self._get_index(kind, names).get(key, ())
        return found

    def find_by_friendly_id(self, kinds: Iterable[str], parts: Sequence[str]) -> Iterator[str]:
        """Yield the objects that have a human-friendly id. The default IP namespace may be left out."""
        for name in kinds:
            kind = self.schema.kinds[name]
            for key in list_friendly_ids(self.schema, kind):
                candidates = self._parse_friendly_id(kind, key, parts)
                if candidates is None:
                    continue
                for values in product(*candidates.values()):
                    yield from self.find([name], dict(zip(candidates, values, strict=True)))

    def iter_key_holders(self, object_id: str) -> Iterator[tuple[Sequence[str], str]]:
        """Yield (key fields, other object) for each other object that shares a complete key with this object."""
        for constraint in list_constraints(self.schema, self.get_kind(object_id).kind):
            values = {name: self.get(object_id, name) for name in constraint.fields}
            if None in values.values():
                continue
            for holder in self.find(self.list_kinds(constraint.scope), values):
                if holder != object_id:
                    yield constraint.fields, holder

    def add(self, item: DeclaredObject, read_only: Fields) -> None:
        """Add a declared object. A new one gets the ``read_only`` values, which are matched but not written."""
        self.declared[item.id] = item
        if item.id not in self.nodes:
            self._read_only_values |= {(item.id, name): value for name, value in read_only.items()}
            self._ids_by_kind[item.kind].append(item.id)
            for names, index in self._indexes[item.kind].items():
                index.setdefault(self._build_key(item.id, names), {})[item.id] = None

    def update(self, object_id: str, fields: Fields, *, overrides_peers: bool = True) -> None:
        """Declare fields of an object, which :meth:`add` must have added, and update the other ends of its links.

        If a peer has declared its end too, that end changes only with ``overrides_peers``.
        """
        relationships = self.get_kind(object_id).relationships
        old_peers = {name: self._list_linked(object_id, name) for name in fields if name in relationships}
        self._declare(object_id, fields)
        for name, before in old_peers.items():
            link = relationships[name]
            after = set(fields[name])
            for peer in after.symmetric_difference(before):
                self._update_reverse(object_id, link, peer, is_linked=peer in after, overrides_peer=overrides_peers)

    def _update_reverse(
        self, object_id: str, link: Relationship, peer: str, *, is_linked: bool, overrides_peer: bool
    ) -> None:
        """Add an object to the peer's end of a link, or remove it from there."""
        peer_kind = self.get_kind(peer).kind
        reverse = self.schema.find_reverse(link, peer_kind)
        if reverse is None or not self.is_observed(peer_kind, reverse.name):
            return
        ids = [other for other in self._list_linked(peer, reverse.name) if other != object_id]
        if is_linked:
            ids.append(object_id)

        is_declared = peer in self.declared and reverse.name in self.declared[peer].peers
        if not is_declared:
            with self._reindexing(peer):
                self._implied_peers[peer, reverse.name] = tuple(ids)
            return
        # Two declared peers contradict a cardinality of one. Leave the contradiction for the planner to report.
        is_contradiction = len(ids) > 1 and reverse.cardinality == "one"
        if overrides_peer and not is_contradiction:
            self._declare(peer, {reverse.name: tuple(ids)})

    def _declare(self, object_id: str, fields: Fields) -> None:
        item = self.declared[object_id]
        attributes = self.schema.kinds[item.kind].attributes
        with self._reindexing(object_id):
            for name, value in fields.items():
                if name in attributes:
                    item.values[name] = value
                else:
                    item.peers[name] = value
                    self._implied_peers.pop((object_id, name), None)

    @contextmanager
    def _reindexing(self, object_id: str) -> Iterator[None]:
        """Move an object that the block changes from its old place in each index to its new one."""
        indexes = self._indexes[self.get_kind(object_id).kind]
        old_keys = {names: self._build_key(object_id, names) for names in indexes}
        yield
        for names, old_key in old_keys.items():
            new_key = self._build_key(object_id, names)
            if new_key != old_key:
                del indexes[names][old_key][object_id]
                indexes[names].setdefault(new_key, {})[object_id] = None

    def _get_index(self, kind: str, names: tuple[str, ...]) -> _Index:
        if names not in self._indexes[kind]:
            index: _Index = {}
            for object_id in self._ids_by_kind[kind]:
                index.setdefault(self._build_key(object_id, names), {})[object_id] = None
            self._indexes[kind][names] = index
        return self._indexes[kind][names]

    def _build_key(self, object_id: str, names: Iterable[str]) -> tuple[Hashable, ...]:
        kind = self.get_kind(object_id)
        return tuple([to_comparable(kind, name, self.get(object_id, name)) for name in names])

    def _parse_friendly_id(
        self, kind: Kind, key: Sequence[KeyPath], parts: Sequence[str]
    ) -> dict[str, set[Any]] | None:
        """Return the values that each field of a key can have, or None if the number of parts does not fit."""
        candidates: dict[str, set[Any]] = {}
        without_namespace = [path for path in key if path.field != NAMESPACE_FIELD]
        if len(parts) == len(key):
            paths = key
        elif len(parts) == len(without_namespace):
            paths = without_namespace
            candidates[NAMESPACE_FIELD] = {self.default_namespace}
        else:
            return None
        for path, text in zip(paths, parts, strict=True):
            values = self._parse_part(kind, path, text)
            # Two parts can describe the same peer, which must then fit both.
            candidates[path.field] = candidates.get(path.field, values) & values
        return candidates

    def _parse_part(self, kind: Kind, path: KeyPath, text: str) -> set[Any]:
        """Return the values of a key field that a part of a human-friendly id can stand for."""
        name = path.attribute or ""
        if path.relationship is None:
            return {_parse_text(kind, name, text)}
        values: set[Any] = set()
        for peer_kind in self.list_peer_kinds(kind.kind, path.relationship):
            wanted = _parse_text(self.schema.kinds[peer_kind], name, text)
            values.update((peer,) for peer in self.find([peer_kind], {name: wanted}))
        return values


def to_comparable(kind: Kind, name: str, value: Any) -> Hashable:
    """Return the comparable form of a field. A blank equals an absent value or a default, and peers are a set."""
    attribute = kind.attributes.get(name)
    if attribute is None:
        return tuple(sorted(value))
    value = attribute.default if is_blank(value) else value
    is_text = isinstance(value, str) and not attribute.traits.has_mixed_types
    # ``_parse_text`` relies on this: for a number, 5 and "5" have the same form, as have True and "true" for a boolean.
    return value if value is None or is_text else canonical_json_text(value)


def _parse_text(kind: Kind, name: str, text: str) -> str:
    """Normalise a part of a friendly id. A number or boolean stays text, as :func:`to_comparable` makes it text."""
    attribute = kind.attributes.get(name)
    if attribute is None:
        return text
    if attribute.traits.type is ValueType.BOOLEAN:
        return text.lower()
    return normalise_text(attribute, text) or text
