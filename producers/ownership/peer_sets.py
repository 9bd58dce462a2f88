"""Whole peer sets. A write replaces all peers, so it must also name those that are not this source's to remove."""

from __future__ import annotations

from dataclasses import replace

from ledger.plan.canonical import canonical_json_text
from ledger.plan.model import NODE_ID
from ledger.plan.validation.keying import is_usable
from producers.diff.desired import DesiredObject
from producers.diff.matching import Matches
from producers.extract.destination import DestinationSide
from producers.extract.mapping import CompiledMapping
from producers.extract.records import ObservedRecord, Peer, to_peer
from producers.ownership.conflicts import ConflictResolver
from producers.ownership.index import OwnershipIndex


class PeerSets:
    """Completes peer sets, after the conflicts of all objects are resolved."""

    def __init__(
        self,
        index: OwnershipIndex,
        resolver: ConflictResolver,
        matches: Matches,
        mapping: CompiledMapping,
        destination: DestinationSide,
    ) -> None:
        self._index = index
        self._resolver = resolver
        self._matches = matches
        self._mapping = mapping
        self._destination = destination

    def complete(self, item: DesiredObject) -> DesiredObject:
        """Return the object with the peers of other sources, and those of kinds that the mapping does not reference."""
        node = item.observed
        if node is None:
            return item
        for name, pointers in node.many.items():
            if name not in item.peers or name in (item.record.identity or ()):
                continue
            linked = {pointer.id for pointer in pointers if pointer.id in self._index.nodes}
            claimed = set(self._index.get_other_peers(node.id, name))
            others = (linked | claimed).difference(self._matches.get_handles(item.peers[name]))
            kept = [
                self._name_peer(peer)
                for peer in (self._index.nodes[peer_id] for peer_id in sorted(others))
                if self._is_kept(node, name, peer, is_linked=peer.id in linked, is_claimed=peer.id in claimed)
            ]
            if kept:
                item = replace(item, peers={**item.peers, name: (*item.peers[name], *kept)})
        return item

    def _is_kept(
        self, node: ObservedRecord, name: str, peer: ObservedRecord, *, is_linked: bool, is_claimed: bool
    ) -> bool:
        reverse = self._index.get_reverse(node.kind, name, peer.kind)
        if reverse is not None and reverse.cardinality == "one":
            if not is_linked or self._resolver.moved.get((peer.id, reverse.name), node.id) != node.id:
                return False
            is_claimed = is_claimed or self._index.is_held_by_others(peer.id, reverse.name)
        if is_claimed or peer.kind in self._mapping.kinds[node.kind].candidates[name]:
            return is_claimed
        # The mapping may still describe this link from the peer's end.
        row = self._matches.get_row(peer.id)
        if row is None or row.is_skipped or reverse is None:
            return True
        if reverse.name in row.peers:
            return node.id in self._matches.get_handles(row.peers[reverse.name])
        return reverse.name not in row.null_references

    def _name_peer(self, node: ObservedRecord) -> Peer:
        """Name a peer by its identity if that finds it throughout the plan, or else by its node id."""
        if node.identity is not None and self._has_stable_key(node):
            return to_peer(node)
        identity = {NODE_ID: node.id}
        peer = Peer(node.kind, identity, canonical_json_text(identity))
        self._matches.add_alias(peer, node)
        return peer

    def _has_stable_key(self, node: ObservedRecord) -> bool:
        identity, row = node.identity or {}, self._matches.get_row(node.id)
        parents = (self._index.nodes[pointer.id] for name in identity for pointer in node.get_pointers(name))
        return (
            all(is_usable(part) and not isinstance(part, list) for part in identity.values())
            and (row is None or row.identity_text == node.identity_text)
            and len(self._destination.find_by_identity(node.kind, node.identity_text)) == 1
            and self._matches.get_handle(node.kind, node.identity_text) == node.id
            and all(map(self._has_stable_key, parents))
        )
