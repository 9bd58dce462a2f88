"""Builders of planned operations with correct ids."""

from typing import Any

from ledger.plan.canonical import canonical_operation_id
from ledger.plan.ids import NodeId
from ledger.plan.model import PlannedOperation, RelationshipReference, RemovedObject
from scripts.servers.sandbox.model.branch import BranchStore


def one(field: str, peer_kind: str, **identity: Any) -> RelationshipReference:
    """Return a reference to one peer."""
    return RelationshipReference(field=field, peer_kind=peer_kind, cardinality="one", peers=[identity])


def clear(field: str, peer_kind: str) -> RelationshipReference:
    """Return a reference that removes the only peer."""
    return RelationshipReference(field=field, peer_kind=peer_kind, cardinality="one", peers=[])


def many(field: str, peer_kind: str, *identities: dict[str, Any]) -> RelationshipReference:
    """Return a reference to a set of peers."""
    return RelationshipReference(field=field, peer_kind=peer_kind, cardinality="many", peers=list(identities))


def create(
    kind: str, identity: dict[str, Any], payload: dict[str, Any], *references: RelationshipReference
) -> PlannedOperation:
    """Return a create."""
    return PlannedOperation(
        operation_id=canonical_operation_id("create", kind, identity),
        action="create",
        kind=kind,
        identity=identity,
        tier=0,
        payload=payload,
        relationships=list(references) or None,
    )


def update(
    kind: str,
    identity: dict[str, Any],
    payload: dict[str, Any],
    *references: RelationshipReference,
    destination_id: str | None,
) -> PlannedOperation:
    """Return an update."""
    return PlannedOperation(
        operation_id=canonical_operation_id("update", kind, identity),
        action="update",
        kind=kind,
        identity=identity,
        tier=0,
        payload=payload,
        relationships=list(references) or None,
        destination_id=None if destination_id is None else NodeId(destination_id),
    )


def step(main: PlannedOperation, payload: dict[str, Any], *references: RelationshipReference) -> PlannedOperation:
    """Return an additional update of the object of ``main``, whose identity must consist of attributes."""
    return PlannedOperation(
        operation_id=canonical_operation_id("update", main.kind, main.identity, 1),
        action="update",
        kind=main.kind,
        identity=main.identity,
        tier=main.tier + 1,
        payload=main.identity | payload,
        relationships=list(references) or None,
        step=1,
        destination_id=main.destination_id,
        created_by=main.operation_id if main.action == "create" else None,
    )


def delete(kind: str, identity: dict[str, Any]) -> PlannedOperation:
    """Return a recorded delete."""
    return PlannedOperation(
        operation_id=canonical_operation_id("delete", kind, identity),
        action="delete",
        kind=kind,
        identity=identity,
        tier=0,
    )


def executed_delete(*cascade: RemovedObject, tier: int = 0) -> PlannedOperation:
    """Return the delete of the first object, which also removes the others."""
    root = cascade[0]
    executed = {"destination_id": root.id, "cascade": list(cascade), "tier": tier}
    return delete(root.kind, root.identity).model_copy(update=executed)


def delete_nodes(branch: BranchStore, *node_ids: str) -> PlannedOperation:
    """Return an executed delete whose cascade has these nodes of a sandbox, as they are now."""
    cascade = []
    for node in map(branch.nodes.__getitem__, node_ids):
        own = {name: item for name, item in node.kind.attributes.items() if node.read(name) not in (None, item.default)}
        peers = {name: node.peer_ids(end.slot) for name, end in node.kind.ends.items()}
        removed = RemovedObject(
            id=node.id,
            kind=node.kind.name,
            identity={"id": node.id},
            values={name: node.read(name) for name, item in own.items() if not (item.is_secret or item.read_only)},
            links={name: {peer: branch.nodes[peer].kind.name for peer in ids} for name, ids in peers.items() if ids},
            secrets=[name for name, item in own.items() if item.is_secret],
        )
        cascade.append(removed)
    return executed_delete(*cascade)
