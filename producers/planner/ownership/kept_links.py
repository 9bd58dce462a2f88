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
from typing import NamedTuple

from ledger.core.schema import Relationship
from ledger.infrahub.nodes import PeerPointer
from producers.planner.extract.records import Node
from producers.planner.model import Context, DesiredObject, End, Matches, ObjectId, Row
from producers.planner.ownership.conflicts import LinkKey, list_writable
from producers.planner.problems import Problems


class _UnlistedPeer(NamedTuple):
    """A peer that the row of ``node`` does not list in the field ``name``.

    Attributes:
        reverse: The peer's end of the link, if it has one.
        is_linked: Whether the destination has the link.
        is_listed_by_others: Whether another source claims it in a list of peers.
    """

    node: Node
    name: str
    peer: Node
    reverse: Relationship | None
    is_linked: bool
    is_listed_by_others: bool


class KeptLinks:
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
        self._won_ends = _find_won_ends(context, matches, planned, lost_links)

    def unlink_moved_peers(self, item: DesiredObject) -> DesiredObject:
        """Clear the one-to-one links of an object whose peers this source gives to other objects.

        Suppose that device a's row has no primary address, but that null was left out, because another source has a
        value for the field. If device b's row wins the address, a must let go of it all the same.
        """
        node, row = item.node, item.row
        if node is None or not self._won_ends:
            return item
        for name, peer in node.one.items():
            is_mapped = name in row.peers or name in row.record.null_references
            is_left_out = is_mapped and name not in item.peers
            gets_new_peer = (node.id, name) in self._won_ends  # From the row at the other end.
            if peer is None or not is_left_out or gets_new_peer:
                continue
            reverse = self._context.mapping.get_reverse(node.kind, name, peer.kind)
            is_moved = reverse is not None and self._is_won_away_from(node, (peer.id, reverse.name))
            if is_moved and item.kind.relationships[name].optional:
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
            has_bad_link = name in self._problems.get_incomplete_fields(item.record)
            kept = []
            for unlisted in self._list_unlisted_peers(node, name, self._matches.get_ids(item.peers[name])):
                if self._stays(unlisted, has_bad_link=has_bad_link):
                    kept.append(self._matches.name_peer(PeerPointer(unlisted.peer.kind, unlisted.peer.id)))
            if kept:
                item = item.with_field(name, (*item.peers[name], *kept))
        return item

    def _list_unlisted_peers(self, node: Node, name: str, listed: Iterable[ObjectId]) -> list[_UnlistedPeer]:
        """Return the peers that the destination or another source has in a list, except the ``listed`` ones."""
        nodes = self._context.destination.nodes
        linked = {pointer.id for pointer in node.many[name] if pointer.id in nodes}
        listed_by_others = set(self._context.claims.get_other_peers(node.id, name))
        unlisted = []
        for peer_id in sorted((linked | listed_by_others).difference(listed)):
            peer = nodes[peer_id]
            reverse = self._context.mapping.get_reverse(node.kind, name, peer.kind)
            unlisted.append(_UnlistedPeer(node, name, peer, reverse, peer_id in linked, peer_id in listed_by_others))
        return unlisted

    def _stays(self, unlisted: _UnlistedPeer, *, has_bad_link: bool) -> bool:
        """Return whether a peer stays for one of the three reasons at the top of this module."""
        node, peer, reverse = unlisted.node, unlisted.peer, unlisted.reverse
        is_claimed = unlisted.is_listed_by_others
        if reverse is not None and reverse.cardinality == "one":
            # Listing a peer that has left the node, or is leaving it in this plan, would pull it back.
            if not unlisted.is_linked or self._is_won_away_from(node, (peer.id, reverse.name)):
                return False
            is_claimed = is_claimed or self._context.claims.is_held_by_others(peer.id, reverse.name)

        peer_row = self._get_planned_row(peer)
        could_be_listed = peer.kind in self._context.mapping.kinds[node.kind].peer_kinds[unlisted.name]
        is_left_to_peer = not could_be_listed and not self._drops_link(peer_row, reverse, node)
        # A bad link cannot have meant a peer with a planned row, because it would have found that.
        may_be_meant = has_bad_link and peer_row is None
        return is_claimed or is_left_to_peer or may_be_meant

    def _is_won_away_from(self, node: Node, peer_end: End) -> bool:
        return peer_end in self._won_ends and self._won_ends[peer_end] != node.id

    def _get_planned_row(self, node: Node) -> Row | None:
        row = self._matches.get_row(node.id)
        return None if row is None or self._problems.is_skipped(row.record) else row

    def _drops_link(self, peer_row: Row | None, reverse: Relationship | None, node: Node) -> bool:
        """Return whether a peer's own row sets its end of the link to null, or to peers other than the node."""
        if peer_row is None or reverse is None:
            return False
        if reverse.name in peer_row.peers:
            return node.id not in self._matches.get_ids(peer_row.peers[reverse.name])
        return reverse.name in peer_row.record.null_references


def _find_won_ends(
    context: Context, matches: Matches, planned: Iterable[DesiredObject], lost_links: Container[LinkKey]
) -> dict[End, ObjectId]:
    """Return the single ends that the plan sets although another source may have a say, each with its new peer.

    Another source can own the end of an object on which it has a claim. Without such a claim, it can still occupy the
    far end of a one-to-one link, by pointing a third object at it. No other end is listed, because that saves memory.
    """
    shared = context.claims.shared
    if not shared:
        return {}
    won = {}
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
                        won[end] = points_to
    return won
