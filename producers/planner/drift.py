"""Drift: what ``on_drift`` and ``create_only`` make of the differences that a plan would write (ADR 0037).

A field was *edited* if the destination does not have the value that its owner claims. A field without an owner counts
as claimed to be null, but only on an object that this source has mapped before: adopting an object finds no edits.

A link is judged on each end of cardinality one, whichever end the source maps, because that is where it is claimed. A
link without such an end, like a tag, is judged by itself.

An edit changes no claim. The source goes on claiming its own value, so every pass comes to the same verdict.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from enum import Enum, IntEnum, auto
from functools import cached_property
from itertools import product
from typing import Any

from ledger.infrahub.objects import PeerPointer
from ledger.plan.canonical import same_bytes
from ledger.plan.holds import Hold
from producers.config.model import DriftPolicy
from producers.planner.extract.mapping import FieldMapping
from producers.planner.extract.records import Node, ObjectRef
from producers.planner.model import Context, DesiredObject, Draft, End, Matches, Need, ObjectId, Row
from producers.planner.problems import Problems

_HOLD = Hold(cause="manual_edit", reason="they undo manual edits, and on_drift asks for a decision")


class _Edit(Enum):
    """What a write does to a manual edit."""

    NONE = auto()
    REPAIR = auto()  # It restores the value from before the edit.
    REPLACE = auto()  # It sets a value that the source has changed since.


class _Verdict(IntEnum):
    """What becomes of a difference. If several verdicts apply, the greatest counts."""

    WRITE = auto()
    UNDO = auto()
    HOLD = auto()
    KEEP = auto()


class DriftReviewer:
    """Judges the writes of a sync. Those of documents and reverts are left as they are.

    Call :meth:`keep_edits` first, and :meth:`report_edits` once it is known which fields are written.
    """

    def __init__(self, context: Context, matches: Matches, problems: Problems) -> None:
        self._context = context
        self._claims = context.claims
        self._nodes = context.destination.nodes
        self._matches = matches
        self._problems = problems
        self._undone: dict[End, _Verdict] = {}  # The fields whose write would undo an edit.

    def keep_edits(self, drafts: Sequence[Draft]) -> dict[ObjectId, DesiredObject]:
        """Return the objects of which something is left alone, without those differences."""
        if not self._context.is_sync:
            return {}
        changed = {}
        for draft in drafts:
            item = draft.desired
            names = draft.changed if item.node else draft.links  # A new object can take a peer that was moved by hand.
            for name in names:
                item = self._review_field(item, name)
            if item is not draft.desired:
                changed[item.id] = item
        return changed

    def report_edits(self, drafts: Sequence[Draft]) -> list[Need]:
        """Note or hold the writes that undo an edit, and return what changes need from each other because of that."""
        if not self._context.is_sync:
            return []
        needs = []
        for draft in drafts:
            for name in draft.changed:
                if verdict := self._undone.get((draft.desired.id, name)):
                    self._report(draft, name, verdict)
            if draft.node is None and draft.row.source_ref in self._deleted_nodes:
                # Even with ``keep``, a person decides, because staying deleted also stops the rows that need it.
                self._report(draft, "the deletion", _decide(_Edit.REPLACE, self._context.on_drift))
                # Only the claim on the old node shows the deletion, so it must not be released earlier.
                needs.append(Need(self._deleted_nodes[draft.row.source_ref], draft.operation_id))
        return needs

    def keeps_key(self, row: Row, node: Node, name: str) -> bool:
        """Return whether a node keeps an attribute or a single peer that is part of its key."""
        if not self._context.is_sync:
            return False
        if name in row.record.values:
            return self._judge_value(row, node, name, row.record.values[name]) is _Verdict.KEEP
        return _Verdict.KEEP in self._judge_peers(row, node, name, row.peers[name]).values()

    def _report(self, draft: Draft, edit: str, verdict: _Verdict) -> None:
        self._problems.undo_edit(draft.record, edit)
        if verdict is not _Verdict.UNDO:
            self._problems.hold(draft.record, _HOLD)

    # Fields

    def _review_field(self, item: DesiredObject, name: str) -> DesiredObject:
        if item.node is not None and name in item.values:
            return self._follow(item, name, self._judge_value(item.row, item.node, name, item.values[name]))
        verdicts = self._judge_peers(item.row, item.node, name, item.peers[name])
        if item.kind.relationships[name].cardinality == "one" or name in item.row.ref.identity:
            return self._follow(item, name, max(verdicts.values(), default=_Verdict.WRITE))
        kept = {peer for peer, verdict in verdicts.items() if verdict is _Verdict.KEEP}
        others = [verdict for verdict in verdicts.values() if verdict is not _Verdict.KEEP]
        item = self._follow(item, name, max(others, default=_Verdict.WRITE))
        return self._keep_peers(item, name, kept) if kept else item

    def _follow(self, item: DesiredObject, name: str, verdict: _Verdict) -> DesiredObject:
        """Carry out the verdict on a whole field."""
        if verdict is _Verdict.KEEP:
            if name not in self._context.mapping.kinds[item.row.kind].identifiers:
                return note_kept(item.without(name), name)
            # ``resolve_ownership`` has kept the parts of keys that can be kept, so this is a null or a list.
            verdict = _Verdict.HOLD
        if verdict is not _Verdict.WRITE:
            self._undone[item.id, name] = verdict
        return item

    def _keep_peers(self, item: DesiredObject, name: str, kept: set[PeerPointer]) -> DesiredObject:
        """Return an object whose list neither gains nor loses any of the ``kept`` peers."""
        kept_ids = {peer.id for peer in kept}
        peers = [ref for ref in item.peers[name] if self._matches.get_id(ref) not in kept_ids]
        linked = item.node.get_pointers(name) if item.node else ()
        peers += [self._matches.name_peer(pointer) for pointer in linked if pointer in kept]
        return note_kept(item.with_field(name, tuple(peers)), name)

    # Verdicts

    def _judge_value(self, row: Row, node: Node, name: str, wanted: Any) -> _Verdict:
        if same_bytes(node.values.get(name), wanted):
            return _Verdict.WRITE
        field = row.record.entry.get_field(name)
        if field.create_only:
            return _Verdict.KEEP
        return _decide(self._find_value_edit(node, name, wanted), field.on_drift or self._context.on_drift)

    def _judge_peers(
        self, row: Row, node: Node | None, name: str, wanted: Iterable[ObjectRef]
    ) -> dict[PeerPointer, _Verdict]:
        """Return the verdict on each peer that a relationship would gain or lose."""
        before = set(node.get_pointers(name)) if node else set()
        after = {PeerPointer(ref.kind, self._matches.get_id(ref)) for ref in wanted}
        return {peer: self._judge_link(row, node, name, peer, is_added=peer in after) for peer in before ^ after}

    def _judge_link(self, row: Row, node: Node | None, name: str, peer: PeerPointer, *, is_added: bool) -> _Verdict:
        field = row.record.entry.get_field(name)
        if node is not None and field.create_only:
            return _Verdict.KEEP
        reverse = self._context.mapping.get_reverse(row.kind, name, peer.kind)
        peer_field = self._find_field(peer, reverse.name) if reverse else None
        single_ends = []
        if node is not None and name in node.one:
            single_ends.append((node.id, name))
        if reverse is not None and reverse.cardinality == "one" and peer.id in self._nodes:
            if peer_field is not None and peer_field.create_only:
                return _Verdict.KEEP
            single_ends.append((peer.id, reverse.name))

        if single_ends:
            edits = [self._find_link_edit(end, node) for end in single_ends]
        else:
            edits = [self._find_list_edit(node, name, peer, is_added=is_added)]
        # If both ends are mapped, they must come to the same verdict.
        policies = [end.on_drift for end in (field, peer_field) if end is not None and end.on_drift]
        return max(_decide(edit, policy) for edit, policy in product(edits, policies or [self._context.on_drift]))

    def _find_field(self, peer: PeerPointer, name: str) -> FieldMapping | None:
        row = self._matches.get_row(peer.id)
        fields = row.record.entry.fields if row else ()
        return next((field for field in fields if field.name == name), None)

    # Edits

    def _find_value_edit(self, node: Node, name: str, wanted: Any) -> _Edit:
        end = (node.id, name)
        claimed = self._get_claimed_value(end)
        is_default = claimed is None and name in node.inherited  # That includes the value of a profile.
        if is_default or same_bytes(node.values.get(name), claimed) or not self._is_claim_in_force(end, node):
            return _Edit.NONE
        return _Edit.REPAIR if same_bytes(wanted, claimed) else _Edit.REPLACE

    def _find_link_edit(self, end: End, writer: Node | None) -> _Edit:
        """Compare an end of cardinality one with its claim. ``writer`` is the node whose write would change it."""
        if not self._is_claim_in_force(end, writer):
            return _Edit.NONE
        claimed, current = self._get_claimed_value(end), self._find_current_peer(end)
        is_lost_with_peer = current is None and claimed not in self._nodes  # The deletion is the edit, not this.
        if current == claimed or is_lost_with_peer:
            return _Edit.NONE
        return _Edit.REPAIR if self._wanted_peers.get(end) == claimed else _Edit.REPLACE

    def _find_list_edit(self, node: Node | None, name: str, peer: PeerPointer, *, is_added: bool) -> _Edit:
        if node is None:
            return _Edit.NONE
        is_claimed = self._claims.has_own_link(node, name, peer)
        is_claimed = is_claimed or peer.id in self._claims.get_other_peers(node.id, name)
        is_removed_by_hand = is_added and is_claimed
        is_added_by_hand = not is_added and not is_claimed and self._is_mapped(node)
        return _Edit.REPAIR if is_removed_by_hand or is_added_by_hand else _Edit.NONE

    def _get_claimed_value(self, end: End) -> Any:
        node_id, name = end
        state = self._claims.get(node_id)
        return state.get_value(name) if state is not None and name in state.owners else None

    def _is_claim_in_force(self, end: End, writer: Node | None) -> bool:
        """Return whether a field would have its claimed value, or else null, if nobody had edited it."""
        node_id, name = end
        state = self._claims.get(node_id)
        if state is None or name not in state.owners:
            return self._is_mapped(writer)
        return name not in state.claims[state.owners[name]].unwritten

    def _find_current_peer(self, end: End) -> ObjectId | None:
        node_id, name = end
        node = self._nodes[node_id]
        if name not in node.one:  # Only the other end of the link was read.
            return self._current_peers.get(end)
        return next((pointer.id for pointer in node.get_pointers(name)), None)

    def _is_mapped(self, node: Node | None) -> bool:
        """Return whether an earlier plan of this source has mapped a node."""
        claim = None if node is None else self._claims.get_own_claim(node.id)
        return claim is not None and claim.identity is not None

    # Indexes, which are built only if a plan needs them

    @cached_property
    def _deleted_nodes(self) -> dict[ObjectRef, str]:
        """The nodes that this source maps and that no longer exist, by their claimed names."""
        deleted = {}
        for node_id in self._claims.own.difference(self._nodes):
            state, claim = self._claims.get(node_id), self._claims.get_own_claim(node_id)
            if state is not None and claim is not None and claim.identity is not None:
                deleted[ObjectRef.build(state.kind, claim.identity)] = node_id
        return deleted

    @cached_property
    def _current_peers(self) -> dict[End, ObjectId]:
        """The peer of each end of cardinality one at the destination, whichever end of the link was read."""
        peers: dict[End, ObjectId] = {}
        for node in self._nodes.values():
            for name, pointer in node.iter_links():
                peers.update(self._iter_single_ends(PeerPointer(node.kind, node.id), name, pointer))
        return peers

    @cached_property
    def _wanted_peers(self) -> dict[End, ObjectId]:
        """The peer of each end of cardinality one in the source, whichever end of the link is mapped."""
        peers: dict[End, ObjectId] = {}
        for row in self._matches.rows:
            holder = PeerPointer(row.kind, self._matches.get_id(row.ref))
            for name, refs in row.peers.items():
                for ref in refs:
                    peers.update(self._iter_single_ends(holder, name, PeerPointer(ref.kind, self._matches.get_id(ref))))
        return peers

    def _iter_single_ends(self, holder: PeerPointer, name: str, peer: PeerPointer) -> Iterator[tuple[End, ObjectId]]:
        if self._context.schema.kinds[holder.kind].relationships[name].cardinality == "one":
            yield (holder.id, name), peer.id
        reverse = self._context.mapping.get_reverse(holder.kind, name, peer.kind)
        if reverse is not None and reverse.cardinality == "one":
            yield (peer.id, reverse.name), holder.id


def _decide(edit: _Edit, policy: DriftPolicy) -> _Verdict:
    if edit is _Edit.NONE:
        return _Verdict.WRITE
    if policy == "overwrite":
        return _Verdict.UNDO
    return _Verdict.KEEP if policy == "keep" and edit is _Edit.REPAIR else _Verdict.HOLD


def note_kept(item: DesiredObject, name: str) -> DesiredObject:
    """Return an object with the reason why a field differs from its row."""
    is_create_only = item.record.entry.get_field(name).create_only
    reason = f"{name} is create_only" if is_create_only else f"{name} keeps what was set in Infrahub"
    return replace(item, kept=(*item.kept, reason))
