"""The recorded ownership of a destination, as one source sees it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection
from functools import cache, cached_property, lru_cache, partial
from typing import Any

from ledger.core.schema import DestinationSchema, Relationship
from ledger.events.precedence import Precedence
from ledger.ownership.model import ObjectOwnership, Ownership
from ledger.ownership.precedence import resolve_precedence
from ledger.plan.canonical import Identity, canonical_json_text
from ledger.plan.claims import Claim
from producers.diff.matching import Handle, PreviousMatches
from producers.extract.destination import DestinationSide

End = tuple[Handle, str]
"""An object and one of its fields."""

_CACHED_OBJECTS = 1_024


class OwnershipIndex:
    """An index of node ids. Claims are looked up on demand, because they take as much memory as the inventory.

    Attributes:
        nodes: The destination objects that were read, by id.
        claimed: The nodes on which this source has a claim.
        shared: The nodes on which another source has a claim.
        previous: The row ids and identities under which this source claimed existing nodes.
        get: Returns the ownership of a node, or None.
        get_reverse: Returns the other end of a relationship, given its kind, its name and the peer's kind.
    """

    def __init__(
        self, source: str, ownership: Ownership | None, schema: DestinationSchema, destination: DestinationSide
    ) -> None:
        ownership = ownership or Ownership({}, Precedence(), 0)
        self.source = source
        self.precedence = resolve_precedence(ownership.precedence, schema)
        self.nodes = {node.id: node for nodes in destination.by_id.values() for node in nodes.values()}
        self.claimed: set[str] = set()
        self.shared: set[str] = set()
        self.previous = PreviousMatches()
        self.get: Callable[[str], ObjectOwnership | None] = lru_cache(_CACHED_OBJECTS)(ownership.objects.get)
        self.get_reverse = cache(partial(_find_reverse, schema))
        self._listed: dict[str, str] = {}
        self._peers: dict[End, list[str]] = defaultdict(list)
        for node_id, state in ownership.objects.items():
            for name, claim in state.claims.items():
                if name == source:
                    self._add_own_claim(node_id, claim)
                else:
                    self._add_other_claim(name, node_id, claim)
        self._forget_recreated(destination)

    def get_shared(self, handle: Handle) -> ObjectOwnership | None:
        """Return the ownership of an object if another source has a claim on it."""
        return self.get(handle) if handle in self.shared else None

    def get_own_claim(self, handle: Handle) -> Claim | None:
        """Return the recorded claim of this source on an object."""
        state = self.get(handle) if handle in self.claimed else None
        return None if state is None else state.claims[self.source]

    def get_other_peers(self, handle: Handle, field: str) -> Collection[str]:
        """Return the existing peers that other sources list in a relationship, at either of its ends."""
        return self._peers.get((handle, field), ())

    def list_other_claimants(self, handle: Handle) -> list[str]:
        """Return the other sources that map an object."""
        state = self.get_shared(handle)
        return [] if state is None else [name for name in state.claimants if name != self.source]

    def is_claimed_by_others(self, node_id: str) -> bool:
        """Return whether another source maps a node or lists it as a peer."""
        return node_id in self.shared or node_id in self._listed

    def list_other_sources(self, node_id: str) -> list[str]:
        """Return the other sources that have a claim on a node, or else one that lists it as a peer."""
        if state := self.get_shared(node_id):
            return sorted(state.claims.keys() - {self.source})
        return [self._listed[node_id]] if node_id in self._listed else []

    def is_held_by_others(self, handle: Handle, field: str) -> bool:
        """Return whether another source asserts the value of a field, so that this source may not clear it."""
        state = self.get_shared(handle)
        return state is not None and state.decide(self.source, field, None, self.precedence) == "keep"

    def get_last_claimant(self, node_id: str) -> str | None:
        """Return the source whose orphan a node is, given that no source maps it any more."""
        state = self.get(node_id)
        if state is None:
            return None
        return self.source if self.source in state.claimants else state.orphan_of

    def list_peer_identities(self, node_id: str) -> list[Identity]:
        """Return every recorded identity of a node that this source links to but does not map."""
        state = self.get(node_id) if node_id in self._own_peers else None
        if state is None or self.source in state.claimants:
            return []
        return [*state.former_identities, *(claim.identity for claim in state.claims.values() if claim.identity)]

    def describe_node(self, node_id: str) -> Any:
        """Return a node's kind and identity from the destination or from a claim, or else its id."""
        node = self.nodes.get(node_id)
        if node is not None and node.identity is not None:
            return {"identity": node.identity, "peer_kind": node.kind}
        state = self.get(node_id)
        if state is not None and state.claimants:
            return {"identity": state.claims[state.claimants[0]].identity, "peer_kind": state.kind}
        return node_id

    @cached_property
    def _own_peers(self) -> set[str]:
        """The nodes at either end of this source's links. Only a reference without a match needs them."""
        nodes = set(self.claimed)
        for claim in filter(None, map(self.get_own_claim, self.claimed)):
            nodes.update(claim.links.values(), *claim.peers.values())
        return nodes

    def _add_own_claim(self, node_id: str, claim: Claim) -> None:
        self.claimed.add(node_id)
        node = self.nodes.get(node_id)
        if node is None or claim.identity is None:
            return
        if claim.identity != node.identity:
            self.previous.identities[node.id] = canonical_json_text(claim.identity)
        for endpoint, row_id in claim.rows.items():
            rows = self.previous.rows[node.kind, endpoint]
            rows[row_id] = (*rows.get(row_id, ()), node.id)

    def _forget_recreated(self, destination: DestinationSide) -> None:
        """Forget the renamed nodes that a plan without claims has created again under their old identity."""
        renamed = dict(self.previous.identities)
        for node_id, identity_text in renamed.items():
            for holder in destination.find_by_identity(self.nodes[node_id].kind, identity_text):
                if holder.id in self.claimed and holder.id not in renamed:
                    self.previous.identities.pop(node_id, None)

    def _add_other_claim(self, source: str, node_id: str, claim: Claim) -> None:
        self.shared.add(node_id)
        node = self.nodes.get(node_id)
        for name, peer_ids in claim.peers.items():
            self._listed.update(dict.fromkeys(peer_ids, source))
            if node is None:
                continue
            for peer in filter(None, map(self.nodes.get, peer_ids)):
                self._peers[node.id, name].append(peer.id)
                if reverse := self.get_reverse(node.kind, name, peer.kind):
                    self._peers[peer.id, reverse.name].append(node.id)


def _find_reverse(schema: DestinationSchema, kind: str, name: str, peer_kind: str) -> Relationship | None:
    relationship = schema.kinds[kind].relationships.get(name)
    return None if relationship is None else schema.find_reverse(relationship, peer_kind)
