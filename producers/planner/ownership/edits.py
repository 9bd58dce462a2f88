"""Manual edits: tell whether a write would undo what a person has done at the destination (ADR 0037).

A field was *edited* if the destination does not have the value that is claimed for it. Suppose that the source has
claimed the serial ``A`` for device sw1, and Infrahub now has ``B``. Writing ``A`` *repairs* that edit, and writing
``C`` *replaces* it. If Infrahub still had ``A``, writing ``C`` would be an ordinary update.

A link is compared on each of its single ends, whichever end the source maps, because that is where it is claimed. A
link without a single end, like a tag, is compared by itself.

An edit changes no claim, so every pass finds it again. ``drift`` decides what to do about it.
"""

from __future__ import annotations

from enum import Enum, auto
from functools import cached_property
from typing import Any, NamedTuple

from ledger.core.schema import Relationship
from ledger.infrahub.nodes import PeerPointer
from ledger.plan.canonical import same_bytes
from ledger.plan.claims import Claim
from producers.planner.extract.records import NodeRecord
from producers.planner.model import End, Matches, ObjectId, PlanningContext

_EXPECT_NULL = Claim()
"""The baseline of a field that should be null."""


class Edit(Enum):
    """What a write does to a manual edit."""

    NONE = auto()  # There is no edit, or the claims do not show one.
    REPAIR = auto()  # It restores the value from before the edit.
    REPLACE = auto()  # It sets a value that the source has changed since.


class PeerChange(NamedTuple):
    """A peer that the write of a row adds to a relationship, or removes from it.

    Attributes:
        node: The node of the row, or None for a create.
        name: The relationship of the row.
        reverse: The peer's end of the link, if it has one.
    """

    node: NodeRecord | None
    name: str
    peer: PeerPointer
    reverse: Relationship | None
    is_added: bool


class EditFinder:
    """Compares the destination with the recorded claims. It changes nothing."""

    def __init__(self, context: PlanningContext, matches: Matches) -> None:
        self._context = context
        self._claims = context.claims
        self._nodes = context.destination.nodes
        self._matches = matches

    def find_value_edit(self, node: NodeRecord, name: str, wanted: Any) -> Edit:
        """Return what writing ``wanted`` to an attribute does to an edit of it."""
        baseline = self._find_baseline((node.id, name), is_new_row=not self._claims.is_mapped(node.id))
        if baseline is None:
            return Edit.NONE
        expected = baseline.get(name)
        is_default = expected is None and name in node.inherited  # That includes the value of a profile.
        if is_default or same_bytes(node.values.get(name), expected):
            return Edit.NONE
        return Edit.REPAIR if same_bytes(wanted, expected) else Edit.REPLACE

    def find_link_edits(self, change: PeerChange) -> list[Edit]:
        """Return what a change does on each single end that already exists or, if there is none, to the link itself."""
        node, peer, reverse = change.node, change.peer, change.reverse
        ends = []
        if node is not None and change.name in node.one:
            ends.append((node.id, change.name))
        if reverse is not None and reverse.cardinality == "one" and peer.id in self._nodes:
            ends.append((peer.id, reverse.name))
        if not ends:
            return [self._find_list_edit(change)]
        # The row that sets the link counts, even for the peer's end. If sites list their devices, a device that a
        # person adds to a mapped site is an edit, although no source may map devices.
        is_new_row = node is None or not self._claims.is_mapped(node.id)
        return [self._find_end_edit(end, is_new_row=is_new_row) for end in ends]

    def _find_end_edit(self, end: End, *, is_new_row: bool) -> Edit:
        baseline = self._find_baseline(end, is_new_row=is_new_row)
        if baseline is None:
            return Edit.NONE
        _, name = end
        expected_id, current_id = baseline.get(name), self._find_current_peer(end)
        if current_id == expected_id:  # Both are None if the end is empty, as expected.
            return Edit.NONE
        is_lost_with_peer = current_id is None and expected_id not in self._nodes
        if is_lost_with_peer:  # The deletion of the peer is the edit, not the empty end.
            return Edit.NONE
        return Edit.REPAIR if self._wanted_peers.get(end) == expected_id else Edit.REPLACE

    def _find_list_edit(self, change: PeerChange) -> Edit:
        """Judge a link without a single end, such as a tag.

        If the write adds a link that is claimed already, a person has removed it. If it removes one that nobody has
        claimed, a person has added it, unless the source only now adopts the object.
        """
        node, name, peer = change.node, change.name, change.peer
        if node is None:
            return Edit.NONE
        dropped = self._find_dropped_baseline(node, name)
        is_claimed = (
            self._claims.has_own_link(node, name, peer)
            or peer.id in self._claims.get_other_peers(node.id, name)
            or (dropped is not None and peer.id in dropped.peers.get(name, ()))
        )
        if change.is_added:
            return Edit.REPAIR if is_claimed else Edit.NONE
        is_adopted_now = dropped is None and not self._claims.is_mapped(node.id)
        return Edit.NONE if is_claimed or is_adopted_now else Edit.REPAIR

    # The baseline of a field is the claim that has the value which the field would have without an edit.

    def _find_baseline(self, end: End, *, is_new_row: bool) -> Claim | None:
        """Return the baseline of a field, or None if it has none, so that no edit can be found in it.

        ``is_new_row`` says that the source has not mapped the row which now sets the field.
        """
        node_id, name = end
        state = self._claims.get(node_id)
        if state is not None and name in state.owners:
            claim = state.claims[state.owners[name]]
            # A field that has just passed to its owner still has the value of the former one.
            return None if name in claim.unwritten else claim
        dropped = self._find_dropped_baseline(self._nodes[node_id], name)
        if dropped is not None:
            return dropped
        # A row that has had its turn and claims no value has left the field null. Adopting an object finds no edits.
        return None if is_new_row else _EXPECT_NULL

    def _find_dropped_baseline(self, node: NodeRecord, name: str) -> Claim | None:
        """Return the claim with which a node's row has left the source, if that can still be trusted for a field.

        A row that returns, as after a wrong export, does not adopt its object anew. It is compared with this claim.
        """
        mapping = self._context.mapping
        claim = self._claims.get_dropped_claim(node.id)
        if claim is None or name in claim.unwritten:
            return None
        if not mapping.has_field(node.kind, name):  # The claim's silence about the field then means nothing.
            return None
        for peer_kind in mapping.kinds[node.kind].peer_kinds.get(name, ()):
            reverse = mapping.get_reverse(node.kind, name, peer_kind)
            if reverse is not None and mapping.has_field(peer_kind, reverse.name):
                return None  # The rows of its peers have gone on setting the link, so the claim may be out of date.
        return claim

    # The peers of single ends. The indexes are built only if a plan needs them.

    def _find_current_peer(self, end: End) -> ObjectId | None:
        node_id, name = end
        node = self._nodes[node_id]
        if name not in node.one:  # Only the other end of the link was read.
            return self._current_peers.get(end)
        pointer = node.one[name]
        return None if pointer is None else pointer.id

    @cached_property
    def _current_peers(self) -> dict[End, ObjectId]:
        """The peer of each single end at the destination, whichever end of the link was read."""
        peers: dict[End, ObjectId] = {}
        for node in self._nodes.values():
            for name, pointer in node.iter_links():
                peers |= self._context.find_single_ends(node.kind, (node.id, name), pointer)
        return peers

    @cached_property
    def _wanted_peers(self) -> dict[End, ObjectId]:
        """The peer of each single end in the source, whichever end of the link is mapped."""
        peers: dict[End, ObjectId] = {}
        for row in self._matches.rows:
            object_id = self._matches.get_id(row.ref)
            for name, refs in row.peers.items():
                for ref in refs:
                    peers |= self._context.find_single_ends(row.kind, (object_id, name), self._matches.get_pointer(ref))
        return peers
