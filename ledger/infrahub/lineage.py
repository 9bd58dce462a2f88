"""The source, owner and protection that a mutation records on its values (ADR 0024)."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ledger.infrahub.mutations import Mutation, Peers
from ledger.plan.format.canonical import canonical_json_bytes
from ledger.plan.format.model import Lineage, PartialUpdate, PlannedOperation


def add_lineage(
    mutation: Mutation, lineage: Lineage, operation: PlannedOperation, resolved: Mapping[str, Peers]
) -> Mutation:
    """Return the mutation with a source and an owner on each value and each new link.

    Only the values of a new object are protected. A null gets no metadata, because it is not a value of its own.
    """
    metadata: dict[str, Any] = {role: account.id for role, account in lineage if account is not None}
    if operation.action == "create" or operation.created_by is not None:
        metadata["is_protected"] = True
    link_metadata = {f"_relation__{name}": value for name, value in metadata.items()}
    data = dict(mutation.variables["data"])
    for name, value in (operation.payload or {}).items():
        if value is not None:
            data[name] = data[name] | metadata
    for name, ids in resolved.items():
        if isinstance(ids, list):
            kept = _find_kept_peers(operation, name, ids)
            data[name] = [peer if peer["id"] in kept else peer | link_metadata for peer in data[name]]
        elif ids is not None:
            data[name] = data[name] | link_metadata
    return replace(mutation, variables={"data": data})


def _find_kept_peers(operation: PlannedOperation, field: str, ids: list[str]) -> set[str]:
    """Return the peers that were already linked at planning time. ``ids`` is in the order of the operation's peers."""
    if not isinstance(operation, PartialUpdate):
        return set()
    observed = set(map(canonical_json_bytes, operation.observed.get(field) or ()))
    peers = zip(ids, operation.field_values[field], strict=True)
    return {node_id for node_id, peer in peers if canonical_json_bytes(peer) in observed}
