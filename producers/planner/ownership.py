"""Ownership: reduce what a source wants to what it may write beside the other sources.

This takes the matches and gives a :class:`Resolution`. For a destination with one source, it changes almost nothing.
``docs/concepts/several-sources.md`` describes the rules for users, and the writer checks them again.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Set
from dataclasses import dataclass, replace
from typing import Any

from ledger.core.schema import Relationship
from ledger.infrahub.objects import PeerPointer
from ledger.plan.canonical import same_bytes
from ledger.plan.describe import format_object, is_reference
from ledger.plan.validation.keying import is_usable
from producers.errors import InvalidRowError
from producers.planner.conflicts import ConflictResolver, LinkKey
from producers.planner.desired import build_desired_objects
from producers.planner.drift import DriftJudge, note_kept
from producers.planner.extract.records import Node, ObjectRef
from producers.planner.model import Context, DesiredObject, End, Matches, ObjectId, Row
from producers.planner.problems import Problems


@dataclass(frozen=True, slots=True)
class Resolution:
    """The desired objects, before and after they have yielded to other sources.

    Attributes:
        matches: The matches, with each row under the name that its object has after the plan.
        claimed: The objects as the source wants them. A value that loses is still claimed, so that it can take over
            when its owner lets go.
        objects: The objects as the plan writes them.
        forced: The fields that ``--force-conflicts`` takes over, by node.
        lost_links: The ends on which each link lost a conflict. Such a link is claimed, but not written.
    """

    matches: Matches
    claimed: Mapping[ObjectId, DesiredObject]
    objects: Mapping[ObjectId, DesiredObject]
    forced: Mapping[ObjectId, Set[str]]
    lost_links: Mapping[LinkKey, Set[End]]


def resolve_ownership(context: Context, matches: Matches, problems: Problems) -> Resolution:
    """Return the desired objects without the values that other sources own, and with the peers that they claim."""
    matches = _keep_owned_keys(context, matches, problems)
    claimed = build_desired_objects(context, matches)

    # Two loops, because what an object must unlink depends on the links that all the others have won.
    resolver = ConflictResolver(context, matches, problems)
    resolved = [_restore_kept_key(resolver.resolve(item)) for item in claimed.values()]

    peer_lists = _PeerLists(context, matches, resolver, problems)
    objects = {}
    for item in resolved:
        unlinked = resolver.unlink_moved_peers(item)
        objects[item.id] = _add_undeclared_key(peer_lists.complete(unlinked))
    return Resolution(matches, claimed, objects, resolver.forced, resolver.lost_links)


def _add_undeclared_key(item: DesiredObject) -> DesiredObject:
    """Add the key fields that a document or a revert leaves out. An operation needs them, but they are not claimed."""
    is_declared = bool(item.record.origin)
    if not is_declared:  # The row of a sync always has its key fields.
        return item
    for name, part in item.row.ref.identity.items():
        if name in item.kind.attributes and name not in item.values:
            item = item.with_field(name, part)
        elif name in item.kind.relationships and name not in item.peers:
            item = item.with_field(name, (ObjectRef.from_json(part),))
    return item


# Keys that stay as they are


def _keep_owned_keys(context: Context, matches: Matches, problems: Problems) -> Matches:
    """Return the matches with the current name of each object whose rename loses a conflict, or is left to a person.

    The node keeps its key, so the writer could not find it, or its children, under the name in the source.
    """
    lost_fields = _find_lost_key_fields(context, matches, problems)
    if not lost_fields:
        return matches
    final_refs = _FinalRefs(matches, lost_fields)
    refs = {row: final_refs.get(row) for row in matches.rows if row.has_valid_identity}
    uses = Counter(refs.values())
    renamed: dict[ObjectRef, ObjectRef] = {}
    for row, ref in refs.items():
        if ref == row.ref:
            continue
        if uses[ref] == 1 and all(map(is_usable, ref.identity.values())):
            renamed[row.ref] = ref
        else:
            error = InvalidRowError(
                f"{row.label} must keep the key {format_object(ref.kind, ref.identity)}, which another source or a "
                "person has given it, but that is incomplete or belongs to another row.",
                next_action="give the object the same key in Infrahub and in all sources",
            )
            problems.add_error(row.record, error, "key cannot be kept")
    return _rename_rows(matches, renamed)


def _restore_kept_key(item: DesiredObject) -> DesiredObject:
    """Give an object the parts of its key that ``on_drift`` or ``create_only`` keeps. They are in its row's name."""
    if item.row.ref == item.row.source_ref:
        return item
    for name, part in item.row.ref.identity.items():
        if name in item.values and not same_bytes(item.values[name], part):
            item = note_kept(item.with_field(name, part), name)
        elif name in item.peers and is_reference(part) and item.peers[name] != (ObjectRef.from_json(part),):
            item = note_kept(item.with_field(name, (ObjectRef.from_json(part),)), name)
    return item


def _find_lost_key_fields(context: Context, matches: Matches, problems: Problems) -> dict[Row, list[str]]:
    """Return, for each row that would rename its node, the parts of the identity that it may not change."""
    resolver = ConflictResolver(context, matches, problems)
    drift = DriftJudge(context, matches)
    lost_fields: dict[Row, list[str]] = {}
    for row in matches.rows:
        node = matches.get_node(row)
        if node is None or node.ref == row.ref or not row.has_valid_identity:
            continue
        for name in row.ref.identity:
            is_set = name in row.record.values or name in row.peers
            if not is_set or name in node.many:
                continue
            if resolver.would_lose(row, node.id, name) or drift.keeps_key(row, node, name):
                lost_fields.setdefault(row, []).append(name)
    return lost_fields


def _rename_rows(matches: Matches, renamed: Mapping[ObjectRef, ObjectRef]) -> Matches:
    rows = {}
    for row in matches.rows:
        peers = {name: tuple(renamed.get(ref, ref) for ref in refs) for name, refs in row.peers.items()}
        rows[row] = replace(row, ref=renamed.get(row.ref, row.ref), peers=peers)
    return replace(
        matches,
        rows=list(rows.values()),
        refs=matches.refs | set(renamed.values()),
        nodes=matches.nodes | {new: matches.nodes[old] for old, new in renamed.items() if old in matches.nodes},
        rows_by_node={node_id: rows.get(row, row) for node_id, row in matches.rows_by_node.items()},
    )


class _FinalRefs:
    """The name of each row, with the destination's values in its lost fields and in those of its peers.

    If device ``new`` must keep the name ``old``, its interface ``(new, eth0)`` becomes ``(old, eth0)``.
    """

    def __init__(self, matches: Matches, lost_fields: Mapping[Row, list[str]]) -> None:
        self._matches = matches
        self._lost_fields = lost_fields
        self._rows = {row.ref: row for row in matches.rows if row.has_valid_identity}
        self._refs: dict[Row, ObjectRef] = {}

    def get(self, row: Row) -> ObjectRef:
        """Return the name that a row's object has after the plan."""
        if row not in self._refs:
            # The parent that a row keeps may be its child in the source. The provisional entry ends that recursion.
            self._refs[row] = row.ref
            self._refs[row] = self._build(row)
        return self._refs[row]

    def _build(self, row: Row) -> ObjectRef:
        identity = dict(row.ref.identity)
        if node := self._matches.get_node(row):
            for name in self._lost_fields.get(row, ()):
                identity[name] = self._get_current_part(node, name)
        relationships = identity.keys() - row.record.values.keys()
        for name in relationships:
            identity[name] = self._rename_peers(identity[name])
        return ObjectRef.build(row.kind, identity)

    def _get_current_part(self, node: Node, name: str) -> Any:
        pointer = node.one.get(name)
        peer = None if pointer is None else self._matches.get_final_ref(pointer.id)
        return node.values.get(name) if peer is None else peer.to_json()

    def _rename_peers(self, part: Any) -> Any:
        if isinstance(part, list):
            return sorted(map(self._rename_peers, part), key=ObjectRef.from_json)
        row = self._rows.get(ObjectRef.from_json(part)) if is_reference(part) else None
        return part if row is None else self.get(row).to_json()


# Lists of peers


class _PeerLists:
    """Completes lists of peers. A write replaces the whole list, so it must name every peer that is to stay.

    A peer that the row does not list stays for one of three reasons:

    1. Another source claims the link, as when it gives a device another tag.
    2. The row could not have listed it, because the mapping fills the field only with peers of other kinds.
    3. The row has a bad link in the field, which may have meant this peer.
    """

    def __init__(self, context: Context, matches: Matches, resolver: ConflictResolver, problems: Problems) -> None:
        self._context = context
        self._nodes = context.destination.nodes
        self._matches = matches
        self._resolver = resolver
        self._problems = problems

    def complete(self, item: DesiredObject) -> DesiredObject:
        """Return an object with the peers that are not this source's to remove."""
        node = item.node
        if node is None:
            return item
        for name in node.many:
            if name in item.peers and name not in item.row.ref.identity:
                listed = self._matches.get_ids(item.peers[name])
                is_incomplete = name in self._problems.get_incomplete_fields(item.record)
                kept = self._list_kept_peers(node, name, listed, is_incomplete=is_incomplete)
                if kept:
                    refs = [self._matches.name_peer(PeerPointer(peer.kind, peer.id)) for peer in kept]
                    item = item.with_field(name, (*item.peers[name], *refs))
        return item

    def _list_kept_peers(self, node: Node, name: str, listed: list[ObjectId], *, is_incomplete: bool) -> list[Node]:
        """Return the peers that belong in a list although the row has not ``listed`` them."""
        linked = {pointer.id for pointer in node.many[name] if pointer.id in self._nodes}
        listed_by_others = set(self._context.claims.get_other_peers(node.id, name))
        kept = []
        for peer_id in sorted((linked | listed_by_others).difference(listed)):
            peer = self._nodes[peer_id]
            reverse = self._context.mapping.get_reverse(node.kind, name, peer.kind)
            if self._belongs_elsewhere(node, peer, reverse, is_linked=peer_id in linked):
                continue
            is_claimed = peer_id in listed_by_others or self._is_claimed_on_peer(peer, reverse)
            # A bad link may have meant any peer but one with a planned row, which it would have found.
            if is_claimed or (is_incomplete and not self._has_planned_row(peer)):
                kept.append(peer)
                continue
            # Leaving out a peer that the row could have listed removes it. Any other link is up to the peer's row.
            is_listable = peer.kind in self._context.mapping.kinds[node.kind].peer_kinds[name]
            if not is_listable and not self._is_dropped_by_peer(node, peer, reverse):
                kept.append(peer)
        return kept

    def _has_planned_row(self, peer: Node) -> bool:
        row = self._matches.get_row(peer.id)
        return row is not None and not self._problems.is_skipped(row.record)

    def _belongs_elsewhere(self, node: Node, peer: Node, reverse: Relationship | None, *, is_linked: bool) -> bool:
        """Return whether a peer with room for only one link has left the node, or is leaving it in this plan.

        Listing such a peer would pull it back, so it is never kept.
        """
        if reverse is None or reverse.cardinality != "one":
            return False
        return not is_linked or self._resolver.is_moved_away(node.id, (peer.id, reverse.name))

    def _is_claimed_on_peer(self, peer: Node, reverse: Relationship | None) -> bool:
        """Return whether another source claims the link on the peer's end, which it does if that has one peer."""
        if reverse is None or reverse.cardinality != "one":
            return False
        return self._context.claims.is_held_by_others(peer.id, reverse.name)

    def _is_dropped_by_peer(self, node: Node, peer: Node, reverse: Relationship | None) -> bool:
        """Return whether the peer's own row sets its end of the link to null, or to peers other than the node."""
        row = self._matches.get_row(peer.id)
        if row is None or reverse is None or self._problems.is_skipped(row.record):
            return False
        if reverse.name in row.peers:
            return node.id not in self._matches.get_ids(row.peers[reverse.name])
        return reverse.name in row.record.null_references
