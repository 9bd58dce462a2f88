"""Draft operations: the writes that take an object from its observed state to its desired state."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any

from ledger.core.schema import TEMPLATE_FIELD, DestinationSchema
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.model import DECODED, PlannedOperation, RelationshipReference
from producers.compact import copy_compactly
from producers.diff.desired import DesiredObject
from producers.extract.records import ObservedRecord, SourceRecord


@dataclass(slots=True)
class Draft:
    """The create or update of one object.

    Attributes:
        changed: The fields that differ. For a create, those that have a value.
        step: A later update, for the fields that ``operation`` cannot write yet.
    """

    desired: DesiredObject
    changed: tuple[str, ...]
    operation: PlannedOperation
    step: PlannedOperation | None = None

    @property
    def id(self) -> str:
        """The id of the main operation."""
        return self.operation.operation_id

    @property
    def record(self) -> SourceRecord:
        """The source row."""
        return self.desired.record

    @property
    def observed(self) -> ObservedRecord | None:
        """The node to update, or None for a create."""
        return self.desired.observed

    def postpone(self, names: Collection[str], interim: Mapping[str, Any], schema: DestinationSchema) -> str:
        """Move fields to a later step and return its id. Those in ``interim`` have that value in the meantime."""
        desired = self.desired
        intermediate = replace(
            desired,
            values={name: interim.get(name, value) for name, value in desired.values.items()},
            peers={name: interim.get(name, peers) for name, peers in desired.peers.items()},
        )
        first = [name for name in self.changed if name not in names or name in interim]
        self.operation = _build_operation(intermediate, first, schema)
        self.step = _build_operation(desired, names, schema, step=1)
        return self.step.operation_id


def draft_change(desired: DesiredObject, differing: tuple[str, ...], schema: DestinationSchema) -> Draft:
    """Return the create of an object or, if it has a node, the update of the ``differing`` fields."""
    changed = differing
    if desired.observed is None:
        ends = desired.kind.relationships
        links = [name for name, peers in desired.peers.items() if peers or ends[name].cardinality == "many"]
        # An explicit null would hide the value of a profile. A mandatory one stays, for validation to report.
        attributes = desired.kind.attributes
        values = [name for name, value in desired.values.items() if value is not None or not attributes[name].optional]
        if desired.peers.get(TEMPLATE_FIELD):  # The template's value would be copied, and cleared by the next sync.
            values = list(desired.values)
        changed = (*values, *links)
    return Draft(desired, changed, _build_operation(desired, changed, schema))


def _build_operation(
    desired: DesiredObject, fields: Collection[str], schema: DestinationSchema, *, step: int | None = None
) -> PlannedOperation:
    """Return an operation with the identity (A46) and the given fields, in a provisional tier of 0."""
    kind, identity = desired.record.kind, desired.record.identity or {}
    action = "create" if desired.observed is None and step is None else "update"
    names = sorted({*identity, *fields})
    values: dict[str, Any] = {
        "operation_id": canonical_operation_id(action, kind, identity, step),
        "action": action,
        "kind": kind,
        "identity": identity,
        "tier": 0,
        "payload": {name: desired.values[name] for name in names if name in desired.values},
    }
    if references := [_build_reference(desired, name, schema) for name in names if name in desired.peers]:
        values["relationships"] = references
    if step is not None:
        values["step"] = step
    if desired.observed is not None:
        values["destination_id"] = desired.observed.id
    elif step is not None:
        values["created_by"] = canonical_operation_id("create", kind, identity)
    return copy_compactly(PlannedOperation.model_validate(values, context=DECODED), identity=identity)


def _build_reference(desired: DesiredObject, name: str, schema: DestinationSchema) -> RelationshipReference:
    peers, cardinality = desired.peers[name], desired.kind.relationships[name].cardinality
    if cardinality == "one" and peers:
        return _build_single_reference(name, peers[0].kind, peers[0].text)
    values: dict[str, Any] = {
        "field": name,
        "peer_kind": peers[0].kind if peers else _get_declared_kind(desired, name, schema),
        "cardinality": cardinality,
        "peers": [peer.identity for peer in peers],
    }
    if len({peer.kind for peer in peers}) > 1:
        values |= {"peer_kind": desired.kind.relationships[name].peer, "peer_kinds": [peer.kind for peer in peers]}
    return RelationshipReference.model_validate(values)


@lru_cache(maxsize=4096)
def _build_single_reference(name: str, peer_kind: str, identity_text: str) -> RelationshipReference:
    """Return a reference to one peer. It is cached so that the children of an object share it."""
    values = {"field": name, "peer_kind": peer_kind, "cardinality": "one", "peers": [json.loads(identity_text)]}
    return RelationshipReference.model_validate(values, context=DECODED)


def _get_declared_kind(desired: DesiredObject, name: str, schema: DestinationSchema) -> str:
    """Return a kind that both the mapping and the schema allow, for a reference that has no peer to take it from."""
    reference = next(item.reference or "" for item in desired.record.entry.fields if item.name == name)
    declared = schema.concrete_kinds(reference) or (reference,)
    peer = desired.kind.relationships[name].peer
    return next((kind for kind in declared if kind == peer or kind in schema.concrete_kinds(peer)), declared[0])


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
