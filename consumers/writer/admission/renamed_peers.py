"""Check that no other source has renamed an object that a plan links to.

A plan refers to a linked object by its key, as in "the site of sw1 is ams". If another source has since renamed that
site to ``ams1``, the run would fail halfway. This check refuses the run before its first write instead.

Keys that result from the plan's own changes are not checked. For example, if the plan renames a switch to ``core``,
then ``core / eth0`` refers to a port of that switch, even if a different port had that key before.
"""

import asyncio
from typing import Any

from consumers.writer.history import RunHistory
from ledger.core.errors import Finding
from ledger.infrahub.destination import OpenDestination
from ledger.infrahub.nodes import NodeKey, NodeLookup
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.canonical import object_key
from ledger.plan.describe import SecretFields, format_object, is_reference
from ledger.plan.errors import OwnershipConflictError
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
    peers = await asyncio.to_thread(_collect_peers, artifact, history)
    if not peers:
        return []
    holders = await ledger.ownership.find_nodes_by_key(
        binding_id, peers
    )  # The ids of the nodes that have had each key.
    latest_holders = {key: node_ids[-1] for key, node_ids in holders.items()}
    ownership = await ledger.ownership.read(binding_id, set(latest_holders.values()))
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
                found=f"a different key from source {renamer}",
                next_action="create and review a new plan",
            ).findings
    return findings


def _collect_peers(artifact: PlanArtifact, history: RunHistory) -> dict[bytes, NodeKey]:
    """Return the peers that must have their keys before the run starts, and their parents, by object key."""
    renamed_nodes = _list_renamed_nodes(artifact)
    peers: dict[bytes, NodeKey] = {}
    written: set[bytes] = set()
    new_keys: set[bytes] = set()

    def add_peer(kind: str, identity: Any) -> None:
        key = object_key(kind, identity)
        if key in written or key in peers:
            return
        if not _has_new_parent(identity, new_keys):
            peers[key] = kind, identity
        for parent in _list_parents(identity):
            add_peer(*parent)

    for operation in artifact.operations:
        if operation.action == "delete":
            continue
        references = () if history.has_success(operation.operation_id) else operation.relationships
        for reference in references or ():
            for kind, identity in reference.typed_peers:
                add_peer(kind, identity)
        key = object_key(operation.kind, operation.identity)
        written.add(key)
        if operation.action == "create" or operation.target in renamed_nodes:
            new_keys.add(key)
    return peers


def _list_renamed_nodes(artifact: PlanArtifact) -> set[str]:
    """Return the ids of the nodes whose key the plan changes, by a new name or a new parent."""
    node_ids: set[str] = set()
    for line in artifact.coverage or ():
        if line.destination_id is not None and line.differences.keys() & line.identity.keys():
            node_ids.add(line.destination_id)
    return node_ids


def _has_new_parent(identity: Any, new_keys: set[bytes]) -> bool:
    """Return whether an identity contains one of ``new_keys``, at any depth."""
    for kind, parent_identity in _list_parents(identity):
        if object_key(kind, parent_identity) in new_keys or _has_new_parent(parent_identity, new_keys):
            return True
    return False


def _list_parents(identity: Any) -> list[NodeKey]:
    return [(part["peer_kind"], part["identity"]) for part in identity.values() if is_reference(part)]


def _find_renamer(state: ObjectOwnership | None, peer: NodeKey) -> str | None:
    """Return a source that owns one of the peer's key fields and claims a different value for that field."""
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
