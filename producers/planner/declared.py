"""Objects that are stated by id instead of being mapped from rows, and their conversion to the planner's records."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from ledger.core.schema import DestinationSchema, Kind
from ledger.plan.canonical import canonical_json_text
from ledger.plan.model import NODE_ID, build_placeholder
from ledger.plan.validation.keying import Key, is_usable
from producers.documents.model import find_default_key
from producers.extract.destination import DestinationSide
from producers.extract.mapping import (
    NAMESPACE_FIELD,
    CompiledMapping,
    EntryMapping,
    FieldMapping,
    KindMapping,
    has_namespace,
)
from producers.extract.records import ObservedRecord, SourceRecord, to_peer

_MAX_KEY_DEPTH = 16


@dataclass(slots=True)
class StatedObject:
    """The fields to set on one object. It is created if the destination has no node with its ``id``.

    Attributes:
        origin: Where the object is stated, for messages.
        values: Attributes in normal form. None clears one.
        peers: The ids of nodes or of other stated objects.
        invalid_fields: Fields that already have an error, and are not also reported as missing.
    """

    kind: str
    id: str
    origin: str
    values: dict[str, Any] = field(default_factory=dict)
    peers: dict[str, tuple[str, ...]] = field(default_factory=dict)
    client_id: str | None = None
    invalid_fields: frozenset[str] = frozenset()


def build_mapping(schema: DestinationSchema, fields: Mapping[str, Collection[str]]) -> CompiledMapping:
    """Return a mapping of the given fields by kind, with the keys of those kinds and of all their peers."""
    selected: dict[str, set[str]] = defaultdict(set)
    pending = list(fields.items())
    while pending:
        name, names = pending.pop()
        kind = schema.kinds[name]
        paths = [path for key in list_friendly_ids(schema, kind) for path in key]
        added = {*names, *_find_identifiers(kind), *(path.field for path in paths)} - selected[name]
        selected[name] |= added
        for link in added & kind.relationships.keys():
            parts = [path.attribute for path in paths if path.relationship == link and path.attribute]
            pending += [(peer, parts) for peer in schema.concrete_kinds(kind.relationships[link].peer)]
    kinds = {name: _map_kind(schema, index, name, selected[name]) for index, name in enumerate(sorted(selected))}
    return CompiledMapping(schema, kinds, order=())


def list_friendly_ids(schema: DestinationSchema, kind: Kind) -> list[Key]:
    """Return the human-friendly ids of a kind and of its generics."""
    kinds = [kind, *filter(None, map(schema.kinds.get, kind.inherit_from))]
    return list(dict.fromkeys(item.human_friendly_id for item in kinds if item.human_friendly_id))


def _find_identifiers(kind: Kind) -> tuple[str, ...]:
    key = find_default_key(kind)
    return (*key, NAMESPACE_FIELD) if has_namespace(kind) and NAMESPACE_FIELD not in key else key


def _map_kind(schema: DestinationSchema, index: int, name: str, names: set[str]) -> KindMapping:
    kind = schema.kinds[name]
    links = [item for item in kind.relationships.values() if item.name in names]
    attributes = [item for item in kind.attributes.values() if item.name in names]
    fields = [FieldMapping(item.name, (), None, False, item.peer, None, item) for item in links]
    fields += [FieldMapping(item.name, (), None, False, None, item, None) for item in attributes]
    entry = EntryMapping(index, name, endpoint=name, filters=(), transforms=(), fields=tuple(fields))
    candidates, key = {item.name: schema.concrete_kinds(item.peer) for item in links}, _find_identifiers(kind)
    return KindMapping(kind, key, (entry,), candidates, key, frozenset(), default_namespace_only=False)


class RecordBuilder:
    """Gives stated objects and their peers the identities that they have after the plan.

    An object is named by its key if that is complete and unambiguous, and otherwise by its id.

    Attributes:
        records: The record of each stated object, and of each peer that is named by its id.
    """

    def __init__(
        self,
        objects: Iterable[StatedObject],
        mapping: CompiledMapping,
        destination: DestinationSide,
        nodes: Mapping[str, ObservedRecord],
    ) -> None:
        self.records: dict[str, SourceRecord] = {}
        self._objects = {item.id: item for item in objects}
        self._mapping = mapping
        self._destination = destination
        self._nodes = nodes
        self._taken: dict[str, set[str]] = defaultdict(set)
        self._unchanged: dict[str, ObservedRecord] = {}

    def build(self) -> Iterator[SourceRecord]:
        """Yield the record of each stated object."""
        for item in self._objects.values():
            self._identify(item.id)
            record = self.records[item.id]
            record.origin, record.client_id, record.invalid_fields = item.origin, item.client_id, item.invalid_fields
            # An identity needs an actual value, so there a null stands for the default.
            defaults = {
                name: part for name, part in (record.identity or {}).items() if item.values.get(name, 0) is None
            }
            record.values = item.values | defaults if defaults else item.values
            for name, ids in item.peers.items():
                record.peers[name] = tuple(to_peer(self._identify(peer)) for peer in ids)
                record.dependencies += [(name, self.records[peer]) for peer in ids if peer in self._objects]
            yield record

    def _identify(self, object_id: str, children: tuple[str, ...] = ()) -> SourceRecord | ObservedRecord:
        if known := self.records.get(object_id) or self._unchanged.get(object_id):
            return known
        item, node = self._objects.get(object_id), self._nodes.get(object_id)
        plan = self._mapping.kinds[(item or self._nodes[object_id]).kind]
        kind, path = plan.kind.kind, (*children, object_id)
        identity = {name: self._find_part(plan.kind, name, path) for name in sorted(plan.identifiers)}
        text = canonical_json_text(identity)
        holders = self._destination.find_by_identity(kind, text)
        is_key = bool(identity) and None not in identity.values() and text not in self._taken[kind]
        if item is None and is_key and holders == [node]:
            return self._unchanged.setdefault(object_id, holders[0])
        if item is None or not is_key or len(holders) > 1 or any(other.id not in self._objects for other in holders):
            label = item.client_id if item and item.client_id else object_id
            identity = {NODE_ID: object_id} if node else build_placeholder(label)
            text = canonical_json_text(identity)
        self._taken[kind].add(text)
        self.records[object_id] = SourceRecord(
            plan.entries[0], len(self.records), None, identity=identity, identity_text=text
        )
        return self.records[object_id]

    def _find_part(self, kind: Kind, name: str, path: tuple[str, ...]) -> Any:
        """Return the final value of a key field of the last object in ``path``, or None if it is unusable."""
        item, node = self._objects.get(path[-1]), self._nodes.get(path[-1])
        if name in kind.attributes:
            value = item.values[name] if item and name in item.values else node and node.values[name]
            value = kind.attributes[name].default if value is None else value
            return value if is_usable(value) and not isinstance(value, list | dict) else None
        current = [pointer.id for pointer in node.get_pointers(name) if pointer.id in self._nodes] if node else []
        ids = item.peers.get(name, current) if item else current
        if not ids or ids[0] in path or len(path) > _MAX_KEY_DEPTH or kind.relationships[name].cardinality == "many":
            return None
        return to_peer(self._identify(ids[0], path)).shared_pair
