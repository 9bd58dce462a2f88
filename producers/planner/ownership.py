"""Ownership: reduce what a source wants to what it may write beside the other sources.

This takes the matches and gives a :class:`Resolution`. For a destination with one source, it changes almost nothing.
``docs/concepts/several-sources.md`` describes the rules for users, and the writer checks them again.

A *conflict* is a value of this source that differs from that of the field's owner. It is *lost* unless this source has
precedence or forces it. A lost value is left out of the plan, and the rest of its object is still written.

A link is owned on each of its single ends. A site that lists a device therefore conflicts with a source that gives the
device another site. A link without such an end, like a tag, never conflicts.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass, field, replace
from typing import Any

from ledger.core.schema import Relationship
from ledger.infrahub.nodes import PeerPointer
from ledger.plan.canonical import same_bytes
from ledger.plan.coverage import ConflictPeer, FieldConflict
from ledger.plan.describe import format_object, is_reference
from ledger.plan.keys import is_usable
from producers.errors import InvalidRowError
from producers.planner.desired import build_desired_objects
from producers.planner.drift import DriftJudge, note_kept
from producers.planner.extract.records import Node, ObjectRef
from producers.planner.model import Context, DesiredObject, End, Matches, ObjectId, Row
from producers.planner.problems import Problems

LinkKey = tuple[ObjectId, str, ObjectId]
"""A link as a row gives it: the row's object, the relationship and the peer."""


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
    """Return the desired objects without the values that other sources own, and with the peers that others claim."""
    matches = _keep_owned_keys(context, matches, problems)
    claimed = build_desired_objects(context, matches)

    # What an object must unlink depends on the links that all the others have won, so conflicts are settled first.
    outcome = _ConflictResolver(context, matches, problems).resolve_all(claimed.values())
    peer_lists = _PeerLists(context, matches, outcome, problems)
    objects = {}
    for resolved in outcome.objects:
        item = _restore_kept_key(resolved)
        item = _unlink_moved_peers(context, item, outcome)
        item = peer_lists.complete(item)
        objects[item.id] = _add_undeclared_key(item)
    return Resolution(matches, claimed, objects, outcome.forced, outcome.lost_links)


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
#
# An operation carries its identity, so a part of a key cannot be left out like another field. It is set back instead:
#
# 1. ``_keep_owned_keys`` puts the destination's value into ``row.ref``. The row's fields still have that of the source,
#    which is the one to claim and to find conflicts with.
# 2. ``_restore_identifier`` copies it from there into each field that loses a conflict. The conflict explains that.
# 3. ``_restore_kept_key`` does so for the fields that still differ, with a note. Name and fields then agree again.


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


def _restore_identifier(item: DesiredObject, name: str) -> DesiredObject:
    """Give a field the value that it has in the object's name."""
    part = item.row.ref.identity[name]
    return item.with_field(name, part if name in item.values else (ObjectRef.from_json(part),))


def _restore_kept_key(item: DesiredObject) -> DesiredObject:
    """Make an object's fields agree with its name, where ``on_drift`` or ``create_only`` has kept the old key."""
    if item.row.ref == item.row.source_ref:
        return item
    for name, part in item.row.ref.identity.items():
        is_other_value = name in item.values and not same_bytes(item.values[name], part)
        is_other_peer = name in item.peers and is_reference(part) and item.peers[name] != (ObjectRef.from_json(part),)
        if is_other_value or is_other_peer:
            item = note_kept(_restore_identifier(item, name), name)
    return item


def _find_lost_key_fields(context: Context, matches: Matches, problems: Problems) -> dict[Row, list[str]]:
    """Return, for each row that would rename its node, the parts of the identity that it may not change."""
    resolver = _ConflictResolver(context, matches, problems)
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
    """The name of each row after the plan. ``lost_fields`` are the identifiers that keep the destination's value.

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
            # ``_build`` calls this method for parents, and a kept parent may be a child in the source. Storing the old
            # name first ends that recursion.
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


# Conflicts


@dataclass(slots=True)
class _Outcome:
    """The result of all conflicts. ``Resolution`` explains ``forced`` and ``lost_links``.

    Attributes:
        objects: The objects with their conflicts, and without the values that have lost.
        assigned_peers: The peer that this source gives to each single end that another source could own or occupy.
            It is empty if no other source has a claim, and lacks the links that have lost or whose rows are skipped.
    """

    objects: list[DesiredObject] = field(default_factory=list)
    forced: dict[ObjectId, set[str]] = field(default_factory=lambda: defaultdict(set))
    lost_links: dict[LinkKey, set[End]] = field(default_factory=dict)
    assigned_peers: dict[End, ObjectId] = field(default_factory=dict)

    def is_moved_away(self, node_id: str, peer_end: End) -> bool:
        """Return whether this source points a peer's single end at another object than ``node_id``.

        This serves to let go of a link that would stay for the sake of another source. It is therefore False for every
        end that is not in ``assigned_peers``, even if the plan moves it.
        """
        return peer_end in self.assigned_peers and self.assigned_peers[peer_end] != node_id


class _ConflictResolver:
    """Decides which values of a source are written."""

    def __init__(self, context: Context, matches: Matches, problems: Problems) -> None:
        self._outcome = _Outcome()
        self._context = context
        self._claims = context.claims
        self._matches = matches
        self._problems = problems

    def would_lose(self, row: Row, node_id: str, name: str) -> bool:
        """Return whether a row may not write an attribute or a relationship of cardinality one. Record nothing."""
        if name in row.record.values:
            values = {(node_id, name): row.record.values[name]}
        else:
            values = self._list_ownable_ends(row.kind, (node_id, name), row.peers[name][0])
        return any(conflict.is_lost for conflict in self._find_conflicts(values).values())

    def resolve_all(self, objects: Iterable[DesiredObject]) -> _Outcome:
        """Settle the conflicts of all objects of the plan."""
        self._outcome.objects = [self._resolve(item) for item in objects]
        return self._outcome

    def _resolve(self, item: DesiredObject) -> DesiredObject:
        if not self._claims.shared:
            return item
        # A ``create_only`` field of an existing object is neither written nor claimed, so it cannot conflict.
        never_written = item.record.entry.create_only_fields if item.node else ()
        if item.id in self._claims.shared:
            for name in item.values:
                if name not in never_written:
                    item = self._resolve_attribute(item, name)
        for name in item.peers:
            if name not in never_written:
                item = self._resolve_relationship(item, name)
        return item

    def _resolve_attribute(self, item: DesiredObject, name: str) -> DesiredObject:
        if item.values[name] is None:  # A null is never a conflict, but it clears no value that another source has.
            return self._leave_out(item, name) if self._claims.is_held_by_others(item.id, name) else item
        conflict = self._find_conflict((item.id, name), item.values[name])
        if conflict is None:
            return item
        if conflict.status == "forced":
            self._outcome.forced[item.id].add(name)
        item = replace(item, conflicts=(*item.conflicts, conflict))
        return self._leave_out(item, name) if conflict.is_lost else item

    def _resolve_relationship(self, item: DesiredObject, name: str) -> DesiredObject:
        wanted = item.peers[name]
        is_one = item.kind.relationships[name].cardinality == "one"
        if is_one and not wanted:  # A null, which is treated like that of an attribute.
            is_held = self._claims.is_held_by_others(item.id, name) or self._claims.get_other_peers(item.id, name)
            return self._leave_out(item, name) if is_held else item
        allowed = []
        for peer in wanted:
            is_allowed, conflicts = self._resolve_link(item, name, peer)
            if is_allowed:
                allowed.append(peer)
            if conflicts:
                item = replace(item, conflicts=(*item.conflicts, *conflicts))
        if len(allowed) == len(wanted):
            return item
        return self._leave_out(item, name) if is_one else item.with_field(name, tuple(allowed))

    def _resolve_link(self, item: DesiredObject, name: str, peer: ObjectRef) -> tuple[bool, list[FieldConflict]]:
        """Return whether a link may be written, and the conflicts to show. It loses if either of its ends does."""
        ends = self._list_ownable_ends(item.row.kind, (item.id, name), peer)
        conflicts = self._find_conflicts(ends)
        lost = {end: conflict for end, conflict in conflicts.items() if conflict.is_lost}
        if lost:
            self._outcome.lost_links[item.id, name, self._matches.get_id(peer)] = set(lost)
            return False, self._describe_link_conflicts(item, peer, lost)
        for (object_id, end_name), conflict in conflicts.items():
            if conflict.status == "forced":
                self._outcome.forced[object_id].add(end_name)
        if not self._problems.is_skipped(item.record):
            self._outcome.assigned_peers |= ends
        return True, self._describe_link_conflicts(item, peer, conflicts)

    def _list_ownable_ends(self, kind: str, end: End, peer: ObjectRef) -> dict[End, ObjectId]:
        """Return the ends of a link that another source could own or occupy, each with the id that it would get.

        Another source can *own* an end only if it has a claim on that end's object. It can *occupy* the peer's end of
        a one-to-one link without a claim on the peer, by pointing a third object at it.
        """
        object_id, name = end
        peer_id = self._matches.get_id(peer)
        is_one = self._context.schema.kinds[kind].relationships[name].cardinality == "one"
        could_own_this_end = is_one and object_id in self._claims.shared
        could_own_peer_end = peer_id in self._claims.shared
        could_occupy_peer_end = is_one  # The link is one-to-one if its reverse has cardinality one too.
        ends = {}
        if could_own_this_end:
            ends[end] = peer_id
        if could_own_peer_end or could_occupy_peer_end:
            reverse = self._context.mapping.get_reverse(kind, name, peer.kind)
            if reverse is not None and reverse.cardinality == "one":
                ends[peer_id, reverse.name] = object_id
        return ends

    def _find_conflicts(self, values: dict[End, Any]) -> dict[End, FieldConflict]:
        conflicts = {}
        for end, value in values.items():
            if conflict := self._find_conflict(end, value):
                conflicts[end] = conflict
        return conflicts

    def _find_conflict(self, end: End, value: Any) -> FieldConflict | None:
        object_id, name = end
        state = self._claims.get_shared(object_id)
        if state is None:
            return None
        source, force = self._context.source, self._context.options.force_conflicts
        status = state.decide_write(source, name, value, self._claims.precedence, force=force).conflict
        if status is None:
            return None
        owner, owner_value = state.owners[name], state.get_value(name)
        return FieldConflict(field=name, value=value, owner=owner, owner_value=owner_value, status=status)

    def _describe_link_conflicts(
        self, item: DesiredObject, peer: ObjectRef, conflicts: dict[End, FieldConflict]
    ) -> list[FieldConflict]:
        """Return conflicts as a reviewer sees them, with identities instead of node ids."""
        described = []
        for (object_id, name), conflict in conflicts.items():
            update = {"value": peer.to_json(), "owner_value": self._claims.describe_node(conflict.owner_value)}
            if object_id != item.id:  # The conflict is about the peer's end.
                peer_row = self._matches.get_row(object_id)
                if peer_row is not None and peer_row.peers.get(name):
                    continue  # That row reports it.
                update |= {"peer": ConflictPeer(**peer.to_json()), "value": item.row.ref.to_json()}
            described.append(conflict.model_copy(update=update))
        return described

    def _leave_out(self, item: DesiredObject, name: str) -> DesiredObject:
        """Return the object with a field as it is at the destination."""
        if item.node is None:
            return self._leave_out_of_create(item, name)
        if name in item.row.ref.identity:
            return _restore_identifier(item, name)
        return item.without(name)

    def _leave_out_of_create(self, item: DesiredObject, name: str) -> DesiredObject:
        """Drop a relationship from a new object, or skip its row if it cannot be created without it."""
        # A new object can lose only a link, on the end of its peer.
        is_needed = name in item.row.ref.identity or not item.kind.relationships[name].optional
        if is_needed:
            reason = f"it cannot be created without {name}, whose peer another source links elsewhere"
            self._problems.skip(item.record, reason)
            return item
        return item.without(name)


# Links that this source does not set itself


def _unlink_moved_peers(context: Context, item: DesiredObject, outcome: _Outcome) -> DesiredObject:
    """Clear the one-to-one links of an object whose peers this source gives to other objects.

    Suppose that device a's row has no primary address, but that null was left out, because another source has a value
    for the field. If device b's row wins the address, a must let go of it all the same.
    """
    node, row = item.node, item.row
    if node is None or not outcome.assigned_peers:
        return item
    for name, peer in node.one.items():
        is_mapped = name in row.peers or name in row.record.null_references
        is_left_out = is_mapped and name not in item.peers
        gets_new_peer = (node.id, name) in outcome.assigned_peers  # From the row at the other end.
        if peer is None or not is_left_out or gets_new_peer:
            continue
        reverse = context.mapping.get_reverse(node.kind, name, peer.kind)
        is_taken = reverse is not None and outcome.is_moved_away(node.id, (peer.id, reverse.name))
        if is_taken and item.kind.relationships[name].optional:
            item = item.with_field(name, ())
    return item


class _PeerLists:
    """Completes lists of peers. A write replaces the whole list, so it must name every peer that is to stay.

    A peer that the row does not list stays for one of three reasons:

    1. Another source claims the link, as when it gives a device another tag.
    2. The row could not have listed it, because the mapping fills the field only with peers of other kinds.
    3. The row has a bad link in the field, which may have meant this peer.

    None of them counts for a peer that has room for only one link, and has left the object or is leaving it.
    """

    def __init__(self, context: Context, matches: Matches, outcome: _Outcome, problems: Problems) -> None:
        self._context = context
        self._nodes = context.destination.nodes
        self._matches = matches
        self._outcome = outcome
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
            is_left_to_peer = self._is_left_to_peer(node, name, peer, reverse)
            # A bad link cannot have meant a peer with a planned row, because it would have found that.
            may_be_meant = is_incomplete and not self._has_planned_row(peer)
            if is_claimed or is_left_to_peer or may_be_meant:
                kept.append(peer)
        return kept

    def _is_left_to_peer(self, node: Node, name: str, peer: Node, reverse: Relationship | None) -> bool:
        """Return whether only the peer's own row could remove a link, and does not."""
        if peer.kind in self._context.mapping.kinds[node.kind].peer_kinds[name]:  # The node's row could have listed it.
            return False
        return not self._is_dropped_by_peer(node, peer, reverse)

    def _has_planned_row(self, peer: Node) -> bool:
        row = self._matches.get_row(peer.id)
        return row is not None and not self._problems.is_skipped(row.record)

    def _belongs_elsewhere(self, node: Node, peer: Node, reverse: Relationship | None, *, is_linked: bool) -> bool:
        """Return whether a peer with room for only one link has left the node, or is leaving it in this plan.

        Listing such a peer would pull it back, so it is never kept.
        """
        if reverse is None or reverse.cardinality != "one":
            return False
        return not is_linked or self._outcome.is_moved_away(node.id, (peer.id, reverse.name))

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
