"""Conflicts: the values of this source that differ from those of the sources that own their fields.

A conflict is *lost* unless this source has precedence or forces it. A lost value is left out of the plan, and the rest
of its object is still written.

A link is owned on each of its ends that has cardinality one. A site that lists a device therefore conflicts with a
source that gives the device another site. A link without such an end, like a tag, never conflicts.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import replace
from typing import Any

from ledger.plan.coverage import ConflictPeer, FieldConflict
from producers.planner.extract.records import ObjectRef
from producers.planner.model import Context, DesiredObject, End, Matches, ObjectId, Row
from producers.planner.problems import Problems

LinkKey = tuple[ObjectId, str, ObjectId]
"""A link as a row gives it: the row's object, the relationship and the peer."""


class ConflictResolver:
    """Decides which values of a source are written.

    Call :meth:`resolve` for every object before reading the attributes or calling :meth:`unlink_moved_peers`.

    Attributes:
        forced: The fields that ``--force-conflicts`` takes over, by node.
        lost_links: The ends on which each link lost a conflict.
        assigned_peers: The peer that this source gives to each end that another source could own or occupy.
    """

    def __init__(self, context: Context, matches: Matches, problems: Problems) -> None:
        self.forced: dict[ObjectId, set[str]] = defaultdict(set)
        self.lost_links: dict[LinkKey, set[End]] = {}
        self.assigned_peers: dict[End, ObjectId] = {}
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

    def resolve(self, item: DesiredObject) -> DesiredObject:
        """Return an object with its conflicts, and without the values that yield to other sources."""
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

    def unlink_moved_peers(self, item: DesiredObject) -> DesiredObject:
        """Clear the one-to-one links of an object whose peers this source gives to other objects.

        Suppose that device a's row has no primary address, but :meth:`resolve` left that null out, because another
        source holds the field. If device b's row wins the address, a must let go of it all the same.

        Call :meth:`resolve` for every object first. It fills ``assigned_peers``, the only record of b's win.
        """
        node, row = item.node, item.row
        if node is None or not self.assigned_peers:
            return item
        for name, pointer in node.one.items():
            is_mapped = name in row.peers or name in row.record.null_references
            is_left_out = is_mapped and name not in item.peers
            if pointer is None or not is_left_out or (node.id, name) in self.assigned_peers:
                continue
            reverse = self._context.mapping.get_reverse(node.kind, name, pointer.kind)
            is_taken = reverse is not None and self.is_moved_away(node.id, (pointer.id, reverse.name))
            if is_taken and item.kind.relationships[name].optional:
                item = item.with_field(name, ())
        return item

    def is_moved_away(self, node_id: str, peer_end: End) -> bool:
        """Return whether this source points a peer's end of cardinality one at another object than ``node_id``."""
        return self.assigned_peers.get(peer_end, node_id) != node_id

    def _resolve_attribute(self, item: DesiredObject, name: str) -> DesiredObject:
        if item.values[name] is None:  # A null is never a conflict, but it clears no value that another source has.
            return self._leave_out(item, name) if self._claims.is_held_by_others(item.id, name) else item
        conflict = self._find_conflict((item.id, name), item.values[name])
        if conflict is None:
            return item
        if conflict.status == "forced":
            self.forced[item.id].add(name)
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
            self.lost_links[item.id, name, self._matches.get_id(peer)] = set(lost)
            return False, self._describe_link_conflicts(item, peer, lost)
        for (object_id, field), conflict in conflicts.items():
            if conflict.status == "forced":
                self.forced[object_id].add(field)
        if not self._problems.is_skipped(item.record):
            self.assigned_peers |= ends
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
            return self._restore_identifier(item, name)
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

    def _restore_identifier(self, item: DesiredObject, name: str) -> DesiredObject:
        """Give an identifier its value at the destination. It cannot be dropped: an operation carries its identity."""
        current = item.row.ref.identity[name]  # ``resolve_ownership`` has already put the destination's value there.
        if name in item.values:
            return item.with_field(name, current)
        return item.with_field(name, (ObjectRef.from_json(current),))
