"""Peers that another source has renamed. A plan names its peers by key, so it would fail in the middle of the run."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from consumers.writer.errors import OwnershipChangedError
from consumers.writer.history import RunHistory
from consumers.writer.ports import LedgerPort
from ledger.core.errors import Finding
from ledger.infrahub.destination import OpenDestination
from ledger.infrahub.nodes import NodeKey, NodeLookup
from ledger.ownership.model import ObjectOwnership
from ledger.plan.canonical import object_key
from ledger.plan.describe import SecretFields, format_object, is_reference
from ledger.plan.model import PlannedOperation


async def check_renamed_peers(
    ledger: LedgerPort,
    binding_id: int,
    operations: Iterable[PlannedOperation],
    opened: OpenDestination,
    *,
    source: str,
    history: RunHistory,
) -> list[Finding]:
    """Return a finding for each such peer. The destination is read only to confirm what the ledger suggests."""
    peers = await asyncio.to_thread(_collect_peers, operations, history)
    if not peers or opened.reader is None:
        return []
    nodes = {key: ids[-1] for key, ids in (await ledger.find_nodes_by_key(binding_id, peers)).items()}
    objects = (await ledger.read_ownership(binding_id, set(nodes.values()))).objects
    owners = await asyncio.to_thread(lambda: {key: _find_renamer(objects.get(nodes[key]), peers[key]) for key in nodes})
    renamed = [(peers[key], owner) for key, owner in owners.items() if owner and owner != source]
    found = await NodeLookup(opened.reader, opened.schema).find([peer for peer, _ in renamed])
    return [
        finding
        for (peer, owner), ids in zip(renamed, found, strict=True)
        if not ids
        for finding in _build_error(format_object(*peer, secrets=SecretFields(opened.schema)), owner).findings
    ]


def _collect_peers(operations: Iterable[PlannedOperation], history: RunHistory) -> dict[bytes, NodeKey]:
    """Return the peers that the writer must look up, and their parents, by object key."""
    peers: dict[bytes, NodeKey] = {}
    written: set[bytes] = set()
    for operation in (item for item in operations if item.action != "delete"):
        references = None if history.has_success(operation.operation_id) else operation.relationships
        pending: list[NodeKey] = [peer for reference in references or () for peer in reference.typed_peers]
        while pending:
            kind, identity = pending.pop()
            if (key := object_key(kind, identity)) not in written and key not in peers:
                peers[key] = kind, identity
                pending += [(part["peer_kind"], part["identity"]) for part in identity.values() if is_reference(part)]
        written.add(object_key(operation.kind, operation.identity))
    return peers


def _find_renamer(state: ObjectOwnership | None, peer: NodeKey) -> str | None:
    """Return a source that owns a part of the peer's key with another value."""
    for name, value in peer[1].items():
        if state is not None and (owner := state.owners.get(name)):
            claim = state.claims[owner]
            if (claim.values | (claim.identity or {})).get(name, value) != value:
                return owner
    return None


def _build_error(name: str, owner: str) -> OwnershipChangedError:
    return OwnershipChangedError(
        f"The plan refers to {name}, which source '{owner}' has renamed.",
        checked=f"the peer {name}",
        expected="an object with this key",
        found=f"another key from source {owner}",
        next_action="create and review a new plan",
    )
