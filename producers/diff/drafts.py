"""Draft operations: the result of comparing a source record with its match at the destination."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from ledger.plan.format.canonical import canonical_json_bytes, canonical_json_text, canonical_operation_id
from ledger.plan.format.model import DECODED, PlannedOperation, RelationshipReference
from producers.extract.destination import DestinationSide
from producers.extract.mapping import CompiledMapping, FieldMapping
from producers.extract.records import ObservedRecord, Peer, SourceRecord


@dataclass(slots=True)
class Draft:
    """A create or an update of one source record."""

    record: SourceRecord
    operation: PlannedOperation
    observed: ObservedRecord | None
    differing: tuple[str, ...] = ()
    deferred: set[str] = field(default_factory=set)


def draft_operation(
    record: SourceRecord,
    mapping: CompiledMapping,
    *,
    observed: ObservedRecord | None,
    deferred: frozenset[str] = frozenset(),
) -> PlannedOperation:
    """Return the create of a record, or the update of ``observed``, with a provisional tier of 0.

    The payload has all of the record's attributes, including nulls and identifiers (A37 to A39, A45).

    Args:
        record: A record with an identity.
        mapping: The compiled mapping.
        observed: The matching destination object, or None for a create.
        deferred: References to omit in order to break a cycle.
    """
    identity = record.identity or {}
    action = "create" if observed is None else "update"
    fields = {item.name: item for item in record.entry.fields}
    references = [
        _build_reference(fields[name], peers, mapping)
        for name, peers in sorted(record.peers.items())
        if name not in deferred
    ]
    values: dict[str, Any] = {
        "operation_id": canonical_operation_id(action, record.kind, identity),
        "action": action,
        "kind": record.kind,
        "identity": identity,
        "tier": 0,
        "payload": dict(sorted(record.values.items())),
    }
    if references:
        values["relationships"] = references
    if observed is not None:
        values["destination_id"] = observed.id
    # The values are already canonical. Validation checks that each identity part appears exactly once (A46).
    return PlannedOperation.model_validate(values, context=DECODED)


def draft_delete(record: ObservedRecord) -> PlannedOperation:
    """Return the recorded delete of an object that only the destination has (A28)."""
    identity = record.identity or {}
    return PlannedOperation(
        operation_id=canonical_operation_id("delete", record.kind, identity),
        action="delete",
        kind=record.kind,
        identity=identity,
        tier=0,
    )


def _build_reference(plan: FieldMapping, peers: tuple[Peer, ...], mapping: CompiledMapping) -> RelationshipReference:
    reference = plan.reference or ""
    # An empty set has no peer to take the kind from, so use the kind that the mapping declares.
    declared = next(iter(mapping.schema.concrete_kinds(reference)), reference)
    cardinality = plan.relationship.cardinality if plan.relationship is not None else "one"
    values = {
        "field": plan.name,
        "peer_kind": peers[0].kind if peers else declared,
        "cardinality": cardinality,
        "peers": [peer.identity for peer in peers],
    }
    # Full validation sorts a list of peers. A single peer is already canonical.
    return RelationshipReference.model_validate(values, context=DECODED if cardinality == "one" else None)


def encode_desired_fields(record: SourceRecord) -> dict[str, str]:
    """Return the canonical JSON of each of a record's fields, except its identifiers."""
    identity = record.identity or {}
    texts = {name: canonical_json_text(value) for name, value in record.values.items() if name not in identity}
    for plan in record.entry.fields:
        if plan.name in record.peers and plan.name not in identity:
            texts[plan.name] = canonical_json_text(_encode_peers(plan, record.peers[plan.name]))
    return texts


def get_desired_value(record: SourceRecord, name: str) -> Any:
    """Return the desired value of a field in the form that coverage records (H16)."""
    if name in record.values:
        return record.values[name]
    plan = next(item for item in record.entry.fields if item.name == name)
    return _encode_peers(plan, record.peers[name])


def _encode_peers(plan: FieldMapping, peers: tuple[Peer, ...]) -> Any:
    pairs = [peer.to_pair() for peer in peers]
    many = plan.relationship is not None and plan.relationship.cardinality == "many"
    return pairs if many else pairs[0]


def get_observed_values(record: ObservedRecord, names: tuple[str, ...], side: DestinationSide) -> dict[str, Any]:
    """Return the observed values of the named fields that were read. Peers are given by kind and identity."""
    values: dict[str, Any] = {}
    for name in names:
        if name in record.values:
            values[name] = record.values[name]
        elif name in record.one:
            pointer = record.one[name]
            values[name] = None if pointer is None else _encode_pointer(pointer.kind, pointer.id, side)
        elif name in record.many:
            pairs = (_encode_pointer(pointer.kind, pointer.id, side) for pointer in record.many[name])
            values[name] = sorted(pairs, key=_peer_sort_key)
    return values


def _encode_pointer(kind: str, node_id: str, side: DestinationSide) -> dict[str, Any]:
    """Encode a peer by kind and identity. A peer without an identity uses its id and matches no source row."""
    peer = side.by_id[kind][node_id]
    if peer.identity is None:
        return {"destination_id": node_id, "peer_kind": kind}
    return Peer(kind, peer.identity, peer.identity_text).to_pair()


def _peer_sort_key(pair: Mapping[str, Any]) -> tuple[str, bytes]:
    return pair["peer_kind"], canonical_json_bytes(pair.get("identity", pair.get("destination_id")))


def warn_about_ineffective_updates(drafts: Iterable[Draft]) -> list[str]:
    """Return a warning for each field whose updates the destination will accept but ignore."""
    ignored: Counter[tuple[str, str]] = Counter()
    self_references: Counter[tuple[str, str]] = Counter()
    for draft in drafts:
        if draft.observed is not None:
            ignored.update((draft.record.kind, name) for name in draft.differing if _differs_only_in_type(draft, name))
            self_references.update(
                (draft.record.kind, name) for name in draft.differing if _refers_to_itself(draft, name)
            )
    return [
        f"{kind}.{name}: {count:,} updates will change nothing and be planned again, because the destination treats "
        "1, 1.0 and true as equal in lists and mappings. Clear the field there, or use the same type in the source"
        for (kind, name), count in sorted(ignored.items())
    ] + [
        f"{kind}.{name}: {count:,} objects refer to themselves. Infrahub accepts this but stores no peer, "
        "so the update will be planned again"
        for (kind, name), count in sorted(self_references.items())
    ]


def _differs_only_in_type(draft: Draft, name: str) -> bool:
    """Return whether two lists or mappings differ only as 1, 1.0 and true do."""
    observed = draft.observed.values.get(name) if draft.observed is not None else None
    return isinstance(observed, (list, dict)) and bool(draft.record.values.get(name) == observed)


def _refers_to_itself(draft: Draft, name: str) -> bool:
    peers = draft.record.peers.get(name) or ()
    return any((peer.kind, peer.text) == (draft.record.kind, draft.record.identity_text) for peer in peers)
