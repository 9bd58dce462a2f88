"""Work out the name that each object had at a given point in the event log (ADR 0054).

For example, the port ``sw1 / eth0`` is created. Its device is then renamed to ``sw1-old``, and a new device takes the
name ``sw1``. No run has written the port again, so the port's records still say ``sw1``. However, those records also
contain the device's node id, which survives a rename. This module looks up the device's name by that id, and adds the
port's own name to get ``sw1-old / eth0``.

An object's own name, here ``eth0``, comes from its last write. If a sync has since found the object under a newer name,
the newer name is used.
"""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from ledger.audit.history.links import list_peers
from ledger.plan.describe import format_name, is_reference
from ledger.plan.model import NODE_ID
from ledger.plan.records import Reference
from ledger.store.history import FieldWrite, Node
from ledger.store.links import ClaimedName


class NameParts(NamedTuple):
    """An identity, the position at which it was last seen, and the node id of each peer in it, where known."""

    kind: str
    identity: dict[str, Any]
    position: int
    peer_ids: dict[str, str | None]


def collect_name_parts(
    kind: str, written_as: dict[str, Any] | None, writes: Mapping[str, FieldWrite], claimed: ClaimedName | None
) -> NameParts | None:
    """Return the latest known value of each part of a node's name, or None if the ledger has not seen the node.

    Args:
        kind: The kind of the node.
        written_as: The identity in its last operation.
        writes: The last write of each of its fields.
        claimed: The newest name in its claims.
    """
    written_at = max((write.position for write in writes.values() if write.action != "unlink"), default=0)
    claimed = claimed or ClaimedName(0, {}, {})
    has_written_key = written_as is not None and NODE_ID not in written_as
    has_claimed_key = bool(claimed.identity) and NODE_ID not in claimed.identity
    identity = dict(claimed.identity if has_claimed_key and not has_written_key else written_as or {})
    if not identity:
        return None

    peer_ids = {}
    for field in identity:
        write = writes.get(field)
        written_id = write.peer_ids[0] if write and write.peer_ids else None
        claimed_id = claimed.peer_ids.get(field)
        if field in claimed.identity and (write is None or write.position < claimed.position):
            identity[field], peer_id = claimed.identity[field], claimed_id or written_id
        elif write is not None:
            identity[field], peer_id = write.new, written_id
        else:
            peer_id = claimed_id
        if is_reference(identity[field]):
            peer_ids[field] = peer_id
    return NameParts(kind, identity, max(written_at, claimed.position), peer_ids)


class NodeNames:
    """The names of some nodes. Add the peers in a node's name before asking for that name."""

    def __init__(self) -> None:
        self._parts: dict[str, NameParts | None] = {}
        self._references: dict[str, Reference] = {}

    def __contains__(self, node_id: str) -> bool:
        return node_id in self._parts

    def add(self, node_id: str, parts: NameParts | None) -> None:
        """Add a node, with None if its name is not known."""
        self._parts[node_id] = parts

    def find_reference(self, node_id: str | None) -> Reference | None:
        """Return the kind and the identity of a node, or None if they are not known."""
        if node_id is None or (parts := self._parts.get(node_id)) is None:
            return None
        if node_id not in self._references:
            # Edits that the ledger has not seen can make two nodes look like each other's parent. This ends the loop.
            self._references[node_id] = {"identity": parts.identity, "peer_kind": parts.kind}
            identity = dict(parts.identity)
            for field, peer_id in parts.peer_ids.items():
                identity[field] = self.find_reference(peer_id) or identity[field]
            self._references[node_id] = {"identity": identity, "peer_kind": parts.kind}
        return self._references[node_id]

    def find_identity(self, node_id: str | None) -> dict[str, Any] | None:
        """Return the identity of a node, or None if it is not known."""
        reference = self.find_reference(node_id)
        return None if reference is None else reference["identity"]

    def rename_node(self, node: Node) -> Node:
        """Return a node with its name updated.

        Another source may identify the node by different fields. That does not count as a rename.
        """
        identity = self.find_identity(node.node_id)
        if identity is None or identity.keys() != node.identity.keys() or format_name(identity) == node.name:
            return node
        return node.model_copy(update={"identity": identity, "name": format_name(identity)})

    def rename_peers(self, value: Any, peer_ids: Sequence[str | None] | None) -> Any:
        """Return a written value with these names. A peer that is not known keeps the name that was written."""
        references = [self.find_reference(peer_id) or written for written, peer_id in list_peers(value, peer_ids)]
        if not references:
            return value
        return references if isinstance(value, list) else references[0]
