"""Builds the create, update and delete operations that are stored in a plan.

:func:`build_operation` takes a desired object and the fields to write. Suppose that the device sw1 has a new serial
number and a new site. The result is an update whose ``payload`` contains the device's name and serial number. The
update's ``relationships`` refer to the site by its identity.

An operation's *tier* is its level in the execution order. Every operation starts in tier 0, and the ``order`` package
assigns the final tier.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from ledger.core.schema import DestinationSchema
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.ids import TargetId
from ledger.plan.model import DECODED, PlannedOperation, RelationshipReference
from producers.planner.extract.records import NodeRecord
from producers.planner.model import Dependency, DesiredObject


def build_operation(
    item: DesiredObject, fields: Collection[str], schema: DestinationSchema, *, step: int | None = None
) -> PlannedOperation:
    """Return the write of an object's identity and some of its fields.

    With ``step``, it is an extra update beside the object's main operation. See ``steps``.
    """
    kind, identity = item.row.kind, item.row.ref.identity
    action = "create" if item.node is None and step is None else "update"
    names = sorted({*identity, *fields})
    values: dict[str, Any] = {
        "operation_id": canonical_operation_id(action, kind, identity, step),
        "action": action,
        "kind": kind,
        "identity": identity,
        "tier": 0,
        "payload": {name: item.values[name] for name in names if name in item.values},
    }
    # The plan format omits absent keys, and refuses null ones.
    references = [_build_reference(item, name, schema) for name in names if name in item.peers]
    if references:
        values["relationships"] = references
    if step is not None:
        values["step"] = step
    if item.node is not None:
        values["destination_id"] = item.node.id
    elif step is not None:
        values["created_by"] = canonical_operation_id("create", kind, identity)
    return PlannedOperation.model_validate(values, context=DECODED)  # The values are in canonical form already.


def _build_reference(item: DesiredObject, name: str, schema: DestinationSchema) -> RelationshipReference:
    peers, relationship = sorted(item.peers[name]), item.kind.relationships[name]
    values: dict[str, Any] = {
        "field": name,
        "cardinality": relationship.cardinality,
        "peers": [peer.identity for peer in peers],
    }
    if not peers:
        values["peer_kind"] = _get_declared_peer_kind(item, name, schema)
    elif all(peer.kind == peers[0].kind for peer in peers):
        values["peer_kind"] = peers[0].kind
    else:
        values["peer_kind"] = relationship.peer
        values["peer_kinds"] = [peer.kind for peer in peers]
    return RelationshipReference.model_validate(values, context=DECODED)


def _get_declared_peer_kind(item: DesiredObject, name: str, schema: DestinationSchema) -> str:
    """Return a kind that both the mapping and the schema allow, for a reference that has no peer to take it from."""
    declared = item.record.entry.get_field(name).reference or ""
    mapped_kinds = schema.concrete_kinds(declared) or (declared,)
    peer = item.kind.relationships[name].peer
    allowed_kinds = (peer, *schema.concrete_kinds(peer))
    return next((kind for kind in mapped_kinds if kind in allowed_kinds), mapped_kinds[0])


def build_recorded_delete(node: NodeRecord) -> PlannedOperation:
    """Return the note that a node has no row. It has no cascade, so the writer never executes it."""
    identity = node.identity or {}
    operation_id = canonical_operation_id("delete", node.kind, identity)
    return PlannedOperation(operation_id=operation_id, action="delete", kind=node.kind, identity=identity, tier=0)


def list_operation_dependencies(
    operations: Iterable[PlannedOperation], awaited: Mapping[str, Iterable[str]]
) -> list[Dependency]:
    """Return the dependencies that follow from an order.

    ``awaited`` maps the id of an operation to the ids of the operations that must come first.
    """
    targets: dict[str, TargetId] = {operation.operation_id: operation.target for operation in operations}
    dependencies = []
    for operation_id, earlier_ids in awaited.items():
        dependencies += [
            Dependency(targets[operation_id], targets[earlier]) for earlier in earlier_ids if earlier in targets
        ]
    return dependencies
