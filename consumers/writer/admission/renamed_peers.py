"""The check that no other source has renamed an object which a plan links to.

A plan names a peer by its key, as in "the site of sw1 is ams". If another source has since renamed that site to
``ams1``, the run would fail halfway. It is refused before its first write instead.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

from consumers.writer.history import RunHistory
from ledger.core.errors import Finding
from ledger.infrahub.destination import OpenDestination
from ledger.infrahub.nodes import NodeKey, NodeLookup
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.canonical import object_key
from ledger.plan.describe import SecretFields, format_object, is_reference
from ledger.plan.errors import OwnershipConflictError
from ledger.plan.model import PlannedOperation
from ledger.plan.read import PlanArtifact
from ledger.store.ledger import Ledger


async def check_renamed_peers(
    ledger: Ledger,
    binding_id: int,
    destination: OpenDestination,
    artifact: PlanArtifact,
    source: str,
    history: RunHistory,
) -> list[Finding]:
    """Report the peers that another source has renamed. The destination is read only to confirm the ledger."""
    peers = await asyncio.to_thread(_collect_peers, artifact.operations, history)
    if not peers:
        return []
    holders = await ledger.find_nodes_by_key(binding_id, peers)  # The ids of the nodes that have had each key.
    latest_holders = {key: node_ids[-1] for key, node_ids in holders.items()}
    ownership = await ledger.read_ownership(binding_id, set(latest_holders.values()))
    suspects: list[tuple[NodeKey, str]] = []
    for key, node_id in latest_holders.items():
        renamer = _find_renamer(ownership.objects.get(node_id), peers[key])
        if renamer is not None and renamer != source:
            suspects.append((peers[key], renamer))
        await asyncio.sleep(0)  # Let the lease be renewed.

    found = await NodeLookup(destination.reader, destination.schema).find([peer for peer, _ in suspects])
    findings: list[Finding] = []
    for (peer, renamer), node_ids in zip(suspects, found, strict=True):
        if not node_ids:
            name = format_object(*peer, secrets=SecretFields(destination.schema))
            findings += OwnershipConflictError(
                f"The plan refers to {name}, which source '{renamer}' has renamed.",
                checked=f"the peer {name}",
                expected="an object with this key",
                found=f"another key from source {renamer}",
                next_action="create and review a new plan",
            ).findings
    return findings


def _collect_peers(operations: Sequence[PlannedOperation], history: RunHistory) -> dict[bytes, NodeKey]:
    """Return the peers that the writer must look up, and their parents, by object key."""
    peers: dict[bytes, NodeKey] = {}
    written: set[bytes] = set()

    def add_peer(kind: str, identity: Any) -> None:
        key = object_key(kind, identity)
        if key in written or key in peers:
            return
        peers[key] = kind, identity
        for parent in filter(is_reference, identity.values()):
            add_peer(parent["peer_kind"], parent["identity"])

    for operation in operations:
        if operation.action == "delete":
            continue
        if not history.has_success(operation.operation_id):
            for reference in operation.relationships or ():
                for kind, identity in reference.typed_peers:
                    add_peer(kind, identity)
        written.add(object_key(operation.kind, operation.identity))
    return peers


def _find_renamer(state: ObjectOwnership | None, peer: NodeKey) -> str | None:
    """Return a source that owns a part of the peer's key with another value."""
    if state is None:
        return None
    _, identity = peer
    for name, value in identity.items():
        owner = state.owners.get(name)
        if owner is not None:
            claim = state.claims[owner]
            claimed = claim.values | (claim.identity or {})
            if name in claimed and claimed[name] != value:
                return owner
    return None
