"""Read the current value of a field at the destination, in order to compare it with a baseline or a claim."""

from functools import cached_property
from typing import Any

from ledger.ownership.origins import Origin
from ledger.plan.values import is_blank, same_value
from producers.planner.extract.records import NodeRecord
from producers.planner.model import End, ObjectId, PlanningContext
from producers.planner.ownership.origins import find_node_origin


class CurrentFields:
    """The attributes and the single ends of the nodes that were read. A link may have been read from either end."""

    def __init__(self, context: PlanningContext) -> None:
        self._context = context
        self._nodes = context.destination.nodes

    def has_value(self, node: NodeRecord, name: str, value: Any) -> bool:
        """Return whether an attribute has a value. Whatever no person has entered satisfies a blank."""
        attribute, current = self._context.schema.kinds[node.kind].attributes[name], node.values.get(name)
        if same_value(attribute, current, value):
            return True
        return is_blank(value) and find_node_origin(self._context, node, name, current) is not Origin.PERSON

    def is_link_read(self, node: NodeRecord, name: str, peer_id: str | None) -> bool:
        """Return whether a link from a single end to a peer would have been read, from either of its ends."""
        if name in node.one:
            return True
        peer = self._nodes.get(peer_id or "")
        if peer is None or name not in self._context.schema.kinds[node.kind].relationships:
            return False
        reverse = self._context.mapping.get_reverse(node.kind, name, peer.kind)
        return reverse is not None and (reverse.name in peer.one or reverse.name in peer.many)

    def find_peer(self, end: End) -> ObjectId | None:
        """Return the peer of a single end, or None if it is empty or was not read."""
        node_id, name = end
        node = self._nodes[node_id]
        if name not in node.one:  # Only the other end of the link was read.
            return self._peers.get(end)
        pointer = node.one[name]
        return None if pointer is None else pointer.id

    @cached_property
    def _peers(self) -> dict[End, ObjectId]:
        """The peer of each single end at the destination, whichever end of the link was read."""
        peers: dict[End, ObjectId] = {}
        for node in self._nodes.values():
            for name, pointer in node.iter_links():
                peers |= self._context.find_single_ends(node.kind, (node.id, name), pointer)
        return peers
