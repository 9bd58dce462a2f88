"""The desired state of each object: what its row says, less what cannot be written (ADR 0023)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from ledger.core.schema import PROFILES_FIELD, TEMPLATE_FIELD, DestinationSchema, Kind
from ledger.plan.canonical import canonical_json_text, same_bytes
from producers.diff.matching import Handle, Matches, encode_handles, encode_observed
from producers.extract.records import ObservedRecord, Peer, SourceRecord


@dataclass(slots=True)
class DesiredObject:
    """The fields that a row sets on its object. Other fields are neither compared nor written.

    Attributes:
        observed: The matching node, or None if the object must be created.
        values: Attributes. None means that the object has no value of its own.
        peers: Relationships. An empty tuple means that the object has no peer.
        unwritable: A description of each difference that the destination would ignore.
    """

    record: SourceRecord
    kind: Kind
    handle: Handle
    observed: ObservedRecord | None
    values: Mapping[str, Any]
    peers: Mapping[str, tuple[Peer, ...]]
    unwritable: tuple[str, ...] = ()

    def drop_field(self, name: str) -> None:
        """Leave a field as it is at the destination."""
        self.values = {key: value for key, value in self.values.items() if key != name}
        self.peers = {key: peers for key, peers in self.peers.items() if key != name}

    def with_key(self) -> DesiredObject:
        """Return the object with the key fields that it does not state. They are written, but not claimed."""
        identity = self.record.identity or {}
        missing = [name for name in identity if name not in self.values and name not in self.peers]
        if not missing or not self.record.origin:
            return self
        values = {name: identity[name] for name in missing if name in self.kind.attributes}
        peers = {name: (Peer.from_pair(identity[name]),) for name in missing if name in self.kind.relationships}
        return replace(self, values={**self.values, **values}, peers={**self.peers, **peers})

    def encode_fields(self, matches: Matches) -> dict[str, str]:
        """Return the comparable text of each field."""
        texts = {name: canonical_json_text(value) for name, value in self.values.items()}
        return texts | {name: encode_handles(matches.get_handles(peers)) for name, peers in self.peers.items()}

    def encode_observed_fields(self, node: ObservedRecord) -> dict[str, str]:
        """Return the same fields of a node. A default or a profile's value satisfies a null."""
        texts = {name: encode_observed(node, name) for name in (*self.values, *self.peers)}
        return texts | {name: "null" for name in node.inherited if name in self.values and self.values[name] is None}


def build_desired_objects(
    records: Iterable[SourceRecord], matches: Matches, schema: DestinationSchema
) -> dict[Handle, DesiredObject]:
    """Return the desired state of every identified row. Of rows that share an identity, the first is used."""
    objects: dict[Handle, DesiredObject] = {}
    for record in records:
        if record.is_comparable:
            item = _build_object(record, schema.kinds[record.kind], matches)
            _drop_supplied_nulls(item, schema)
            _drop_self_references(item)
            _drop_type_changes(item)
            objects.setdefault(item.handle, item)
    _drop_nulls_set_by_peers(objects, matches, schema)
    return objects


def _build_object(record: SourceRecord, kind: Kind, matches: Matches) -> DesiredObject:
    observed = matches.get_node(record)
    values, peers = record.values, record.peers
    # An identity needs an actual value, so there a null stands for the default.
    if nulls := [name for name in record.defaulted if name not in (record.identity or ())]:
        values = {**values, **dict.fromkeys(nulls)}
    if record.null_references and (observed is not None or peers.get(TEMPLATE_FIELD)):
        peers = {**dict.fromkeys(record.null_references, ()), **peers}
    return DesiredObject(record, kind, matches.get_handle(record.kind, record.identity_text), observed, values, peers)


def _drop_supplied_nulls(item: DesiredObject, schema: DestinationSchema) -> None:
    """Leave null fields to the template or profiles: mandatory fields, and those that a profile already fills."""
    links = {name for name in (TEMPLATE_FIELD, PROFILES_FIELD) if item.peers.get(name)}
    if not links:
        return
    kind, inherited = item.kind, () if item.observed is None else item.observed.inherited
    # An existing object shows what it has from a profile, but not what it copied from its template.
    suppliable = schema.find_suppliable_fields(kind.kind, links if item.observed is None else links - {PROFILES_FIELD})
    nulls = [name for name, value in item.values.items() if value is None]
    for name in nulls + [name for name, peers in item.peers.items() if not peers]:
        field = kind.attributes.get(name) or kind.relationships[name]
        if name in inherited or (name in suppliable and not field.optional):
            item.drop_field(name)


def _drop_self_references(item: DesiredObject) -> None:
    """Remove the object from its own optional relationships, because Infrahub would accept it but store no peer."""
    record = item.record
    for name, peers in item.peers.items():
        others = tuple([peer for peer in peers if peer.text != record.identity_text or peer.kind != record.kind])
        if len(others) == len(peers) or (item.observed is None and not item.kind.relationships[name].optional):
            continue
        if item.observed is None or all(pointer.id != item.handle for pointer in item.observed.get_pointers(name)):
            item.peers = {**item.peers, name: others}
            item.unwritable += (f"{name} refers to the object itself, which Infrahub does not store",)


def _drop_type_changes(item: DesiredObject) -> None:
    """Drop lists and mappings that differ only as 1, 1.0 and true do, because Infrahub would keep the old value."""
    for name, value in item.values.items():
        if item.observed is not None and isinstance(value, list | dict) and name not in (item.record.identity or ()):
            current = item.observed.values.get(name)
            if value == current and not same_bytes(value, current):
                item.drop_field(name)
                item.unwritable += (f"{name} differs only as 1, 1.0 and true do, which Infrahub treats as equal",)


def _drop_nulls_set_by_peers(
    objects: Mapping[Handle, DesiredObject], matches: Matches, schema: DestinationSchema
) -> None:
    """Drop a null reference if another row sets that link from its other end, so that they do not undo each other."""
    links = {
        item.kind.relationships[name].identifier for item in objects.values() for name in item.record.null_references
    }
    for item in objects.values():
        for name, peers in item.peers.items():
            relationship = item.kind.relationships[name]
            if relationship.identifier not in links:
                continue
            for handle in matches.get_handles(peers):
                other = objects.get(handle)
                if other is not None and other.record.null_references:
                    reverse = schema.find_reverse(relationship, other.record.kind)
                    if reverse is not None and reverse.name in other.record.null_references:
                        other.drop_field(reverse.name)
