"""Record the node ids of the objects that a write links to, which Infrahub calls peers (ADR 0054).

For example, a plan links the port ``eth9`` to the device named ``sw1``. The writer looks up that name and sends the
device's node id. The recorded outcome then contains ``{"peer_ids": {"device": ["18a2..."]}}``. This record stays
correct even if a different device is named ``sw1`` later.
"""

from collections.abc import Callable, Mapping
from typing import Any

from ledger.core.text import sanitize_message
from ledger.events.bodies.base import Body
from ledger.events.bodies.operations import LinkedWrite
from ledger.events.envelope import MAX_BODY_BYTES
from ledger.infrahub.destination import PeerResolver
from ledger.infrahub.nodes import PeerPointer
from ledger.plan.canonical import Identity, canonical_json_bytes
from ledger.plan.describe import looks_secret
from ledger.plan.model import PartialUpdate, PlannedOperation


class PeerRecorder:
    """Wraps a :class:`PeerResolver`, and remembers the ids that it returns during one attempt."""

    def __init__(self, resolver: PeerResolver) -> None:
        self._resolver = resolver
        self._node_ids: dict[bytes, str] = {}  # By kind and identity.

    async def resolve(self, *, peer_kind: str, identity: Mapping[str, Any], referring_operation_id: str) -> str:
        """Return the id of a peer, and keep it."""
        node_id = await self._resolver.resolve(
            peer_kind=peer_kind, identity=identity, referring_operation_id=referring_operation_id
        )
        self._node_ids[canonical_json_bytes([peer_kind, identity])] = node_id
        return node_id

    def remember(self, kind: str, identity: Mapping[str, Any], node_id: str) -> None:
        """Cache the id of an object written by this apply."""
        self._resolver.remember(kind, identity, node_id)

    def start_attempt(self) -> None:
        """Forget the remembered ids, because a write can move a name to a different node."""
        self._node_ids.clear()

    def get_peer_ids(self, operation: PlannedOperation) -> dict[str, list[str]]:
        """Return the ``peer_ids`` of the attempt's outcome."""
        return collect_peer_ids(operation, self._find_node_id)

    def get_sent_peers(self, operation: PlannedOperation) -> dict[str, set[PeerPointer]]:
        """Return the peers in each relationship of the request that the attempt is about to send."""
        unsent = operation.unchanged_fields if isinstance(operation, PartialUpdate) else set()
        peers: dict[str, set[PeerPointer]] = {}
        for reference in operation.relationships or ():
            if reference.field in unsent:
                continue
            peers[reference.field] = set()
            for kind, identity in reference.typed_peers:
                peers[reference.field].add(PeerPointer(kind, self._node_ids[canonical_json_bytes([kind, identity])]))
        return peers

    def _find_node_id(self, kind: str, identity: Identity) -> str | None:
        return self._node_ids.get(canonical_json_bytes([kind, identity]))


def collect_peer_ids(
    operation: PlannedOperation, find_node_id: Callable[[str, Identity], str | None]
) -> dict[str, list[str]]:
    """Return the ids of an operation's peers by field, in the plan's order. Omit a field if any id is unknown."""
    peer_ids = {}
    for reference in operation.relationships or ():
        if looks_secret(reference.field, reference.value):  # Events are published, and an id would undo the mask.
            continue
        found = [find_node_id(kind, identity) for kind, identity in reference.typed_peers]
        if found and all(found):
            peer_ids[reference.field] = [sanitize_message(node_id) for node_id in found if node_id]
    return peer_ids


def fit_peer_ids[BodyT: Body](body: BodyT) -> BodyT:
    """Return a body without its longest lists of ids, if it would otherwise be too large to append.

    The write has been sent by now, so its outcome must be recorded even if some of the ids cannot be.
    """
    if not isinstance(body, LinkedWrite):
        return body
    peer_ids = dict(body.peer_ids)
    while peer_ids and len(body.canonical_bytes()) > MAX_BODY_BYTES:
        longest = max(peer_ids, key=lambda field: len(peer_ids[field]))
        del peer_ids[longest]
        body = body.model_copy(update={"peer_ids": peer_ids})
    return body
