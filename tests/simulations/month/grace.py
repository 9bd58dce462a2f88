"""The facts about the source that has a grace period. This imports nothing from the product.

A release cannot be seen from outside, and may wait for a decision or a merge. Its day is therefore known by two bounds:
it is not before the pass that first misses the row, nor after the first complete pass that lists the node as postponed.
"""

from collections import Counter
from collections.abc import Set

from tests.simulations.month.model import ENDPOINTS, GRACE_DAYS, Item, Model
from tests.simulations.month.nodes import Node, Nodes


class GraceHistory:
    """The days on which that source has let go of nodes. ``today`` is the number of the present day."""

    def __init__(self, model: Model) -> None:
        self.today = 0
        self._model = model
        self._earliest_release: dict[str, int] = {}
        self._latest_release: dict[str, int] = {}
        self._described: set[str] = set()  # The nodes that certainly have a row in the last pass.
        self._missed: set[str] = set()  # Those whose object has been without a row.
        self._in_the_way: set[str] = set()  # Those whose key another row has asked for.

    def note_rows(self, source: str, nodes: Nodes) -> None:
        """Note what the source serves to a pass."""
        items = self._model.export(source)
        identities = {item.identity for item in items}
        node_counts = Counter(node.identity for node in nodes.values())
        self._described.clear()
        for node_id in self._latest_release.keys() - nodes.keys():  # If a restore brings it back, it gets a new period.
            del self._latest_release[node_id]
        for node in nodes.values():
            namesakes = [item.identity for item in items if _has_key(node, item, nodes)]
            if namesakes or node.identity in identities:
                self._latest_release.pop(node.id, None)
            if namesakes == [node.identity] and node_counts[node.identity] == 1:
                self._described.add(node.id)
                if node.id not in self._missed:  # Its row only had another key, and the node has followed.
                    self._earliest_release.pop(node.id, None)
                continue
            self._earliest_release.setdefault(node.id, self.today)
            if node.identity not in identities:
                self._missed.add(node.id)
            if namesakes:
                self._in_the_way.add(node.id)

    def note_outcome(self, state: str, postponed: Set[str]) -> None:
        """Note the end of its pass. Only some states prove that the pass's claims and releases are recorded."""
        if state in ("in_sync", "problems", "rejected"):
            for node_id in postponed:
                self._latest_release.setdefault(node_id, self.today)
        if state == "in_sync":
            self._in_the_way -= self._described
            self._missed -= self._described
            for node_id in self._described:
                self._earliest_release.pop(node_id, None)

    def note_revert(self, node_id: str) -> None:
        """Note that an ordinary source's write is reverted. It has mapped the node, so a new period may start."""
        self._latest_release.pop(node_id, None)

    def may_be_due(self, node: Node) -> bool:
        return self.today >= self._earliest_release.get(node.id, self.today) + GRACE_DAYS

    def makes_room(self, node: Node, nodes: Nodes) -> bool:
        """Return whether a row has asked for the key of a node, or of one that it belongs or refers to."""
        return node.id in self._in_the_way or any(self.makes_room(peer, nodes) for peer in _list_needed(node, nodes))

    def may_wait(self, node: Node, nodes: Nodes) -> bool:
        """Return whether a node, or one that blocks its delete or that of its parent, may be in its grace period."""
        pending = [nodes[node.parent_id] if node.parent_id else node]
        while pending:
            blocker = pending.pop()
            if blocker.id not in self._described and self._may_be_in_grace(blocker):
                return True
            pending += [other for other in nodes.values() if blocker in _list_needed(other, nodes)]
        return False

    def find_waiting(self, once_mapped: Set[str], nodes: Nodes) -> set[str]:
        """Return the nodes whose deletes by any source may wait for one of this source's periods.

        Those are the nodes that it has dropped, whatever they need, and the children of all these.
        """
        dropped = [nodes[node_id] for node_id in once_mapped - self._described]
        pending = [node for node in dropped if self._may_be_in_grace(node)]
        waiting = set()
        while pending:
            node = pending.pop()
            waiting.add(node.id)
            pending += _list_needed(node, nodes)
        return waiting | {node.id for node in nodes.values() if node.parent_id in waiting}

    def _may_be_in_grace(self, node: Node) -> bool:
        return self.today < self._latest_release.get(node.id, self.today) + GRACE_DAYS


def _has_key(node: Node, item: Item, nodes: Nodes) -> bool:
    if (ENDPOINTS[node.kind], node.name) != (ENDPOINTS[item.kind], item.name):
        return False
    if item.parent is None:
        return True
    parent = nodes[node.parent_id or ""]
    return item.parent.identity == parent.identity or item.parent.name == parent.name


def _list_needed(node: Node, nodes: Nodes) -> list[Node]:
    return [nodes[peer_id] for peer_id in (node.parent_id, *node.peer_ids.values()) if peer_id]
