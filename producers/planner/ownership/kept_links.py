"""Kept links: those that stay at the destination although the row of their object does not have them.

A write replaces a whole list of peers, so it must also name each peer that is not this source's to remove:

1. Another source claims the link, as when it gives a device another tag.
2. The row could not have listed the peer, because the mapping fills the field only with peers of other kinds.
3. The row has a bad link in the field, which may have meant this peer.

A single link needs nothing of the sort. It stays if ``conflicts`` has left the row's value out of the write.

There is one exception to both. A device can be in only one site, so if this source wins it for site ``ams``, site
``fra`` must let go of it, whoever has claimed that link.
"""

from __future__ import annotations

from collections.abc import Container, Iterable

from ledger.infrahub.nodes import PeerPointer
from producers.planner.extract.records import Node
from producers.planner.model import Context, DesiredObject, End, Matches, ObjectId, Row
from producers.planner.ownership.conflicts import LinkKey, list_writable
from producers.planner.problems import Problems


def _find_contested_wins(
    context: Context, matches: Matches, planned: Iterable[DesiredObject], lost_links: Container[LinkKey]
) -> dict[End, ObjectId]:
    """Return the single ends that the plan sets although another source may have a say, each with its new peer.

    Another source can own the end of an object on which it has a claim. Without such a claim, it can still occupy the
    far end of a one-to-one link, by pointing a third object at it. No link is kept for its sake on any other end.
    """
    shared = context.claims.shared
    if not shared:
        return {}
    wins = {}
    for item in planned:
        for name in list_writable(item, item.peers):
            row_end = (item.id, name)
            is_single = item.kind.relationships[name].cardinality == "one"
            for peer in map(matches.get_pointer, item.peers[name]):
                if (item.id, name, peer.id) in lost_links:
                    continue
                for end, points_to in context.find_single_ends(item.row.kind, row_end, peer).items():
                    object_id, _ = end
                    is_far_end_of_one_to_one = is_single and end != row_end
                    if object_id in shared or is_far_end_of_one_to_one:
                        wins[end] = points_to
    return wins


class LinkAdjuster:
    """Adjusts the links of objects whose conflicts are settled.

    Args:
        claimed: All objects as the source wants them.
        lost_links: Their links that have lost a conflict.
    """

    def __init__(
        self,
        context: Context,
        matches: Matches,
        claimed: Iterable[DesiredObject],
        lost_links: Container[LinkKey],
        problems: Problems,
    ) -> None:
        self._context = context
        self._matches = matches
        self._problems = problems
        planned = (item for item in claimed if not problems.is_skipped(item.record))
        self._contested_wins = _find_contested_wins(context, matches, planned, lost_links)

    def unlink_moved_peers(self, item: DesiredObject) -> DesiredObject:
        """Clear the one-to-one links of an object whose peers this source gives to other objects.

        Suppose that device a's row has no primary address, but that null was left out, because another source has a
        value for the field. If device b's row wins the address, a must let go of it all the same.
        """
        node, row = item.node, item.row
        if node is None or not self._contested_wins:
            return item
        for name, peer in node.one.items():
            is_mapped = name in row.peers or name in row.record.null_references
            is_left_out = is_mapped and name not in item.peers
            gets_new_peer = (node.id, name) in self._contested_wins  # From the row at the other end.
            if peer is None or not is_left_out or gets_new_peer:
                continue
            peer_end = self._find_single_peer_end(node, name, peer)
            if peer_end and self._is_won_away_from(node, peer_end) and item.kind.relationships[name].optional:
                item = item.with_field(name, ())
        return item

    def add_kept_peers(self, item: DesiredObject) -> DesiredObject:
        """Return an object whose lists also have the peers that are not this source's to remove."""
        node = item.node
        if node is None:
            return item
        for name in node.many:
            if name not in item.peers or name in item.row.ref.identity:
                continue
            kept = [self._matches.name_peer(peer) for peer in self._list_kept_peers(item, node, name)]
            if kept:
                item = item.with_field(name, (*item.peers[name], *kept))
        return item

    def _list_kept_peers(self, item: DesiredObject, node: Node, name: str) -> list[PeerPointer]:
        """Return the peers that a list lacks, and that stay for one of the three reasons at the top of this module."""
        nodes, claims = self._context.destination.nodes, self._context.claims
        linked = {pointer.id for pointer in node.many[name] if pointer.id in nodes}
        listed_by_others = set(claims.get_other_peers(node.id, name))
        unlisted = (linked | listed_by_others).difference(self._matches.get_ids(item.peers[name]))
        has_bad_link = name in self._problems.get_incomplete_fields(item.record)

        kept = []
        for peer_id in sorted(unlisted):
            peer = PeerPointer(nodes[peer_id].kind, peer_id)
            peer_end = self._find_single_peer_end(node, name, peer)
            if peer_end and (peer_id not in linked or self._is_won_away_from(node, peer_end)):
                continue  # Listing a peer that has left the node, or is leaving it in this plan, would pull it back.
            is_claimed = peer_id in listed_by_others or (peer_end is not None and claims.is_held_by_others(*peer_end))
            is_left_to_peer = self._is_left_to_peer(node, name, peer)
            # A bad link cannot have meant a peer with a planned row, because it would have found that.
            may_be_meant = has_bad_link and self._get_planned_row(peer) is None
            if is_claimed or is_left_to_peer or may_be_meant:
                kept.append(peer)
        return kept

    def _is_left_to_peer(self, node: Node, name: str, peer: PeerPointer) -> bool:
        """Return whether only the peer's own row could remove a link, and does not."""
        mapping = self._context.mapping
        if peer.kind in mapping.kinds[node.kind].peer_kinds[name]:  # The node's row could have listed it.
            return False
        peer_row, reverse = self._get_planned_row(peer), mapping.get_reverse(node.kind, name, peer.kind)
        if peer_row is None or reverse is None:
            return True
        if reverse.name in peer_row.peers:
            return node.id in self._matches.get_ids(peer_row.peers[reverse.name])
        return reverse.name not in peer_row.record.null_references

    def _find_single_peer_end(self, node: Node, name: str, peer: PeerPointer) -> End | None:
        reverse = self._context.mapping.get_reverse(node.kind, name, peer.kind)
        return (peer.id, reverse.name) if reverse is not None and reverse.cardinality == "one" else None

    def _is_won_away_from(self, node: Node, peer_end: End) -> bool:
        return peer_end in self._contested_wins and self._contested_wins[peer_end] != node.id

    def _get_planned_row(self, peer: PeerPointer) -> Row | None:
        row = self._matches.get_row(peer.id)
        return None if row is None or self._problems.is_skipped(row.record) else row
