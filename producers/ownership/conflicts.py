"""Detection of conflicts, and their removal from the desired state."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any

from ledger.plan.canonical import same_bytes
from ledger.plan.coverage import ConflictPeer, ConflictStatus, CoverageLine, FieldConflict
from ledger.plan.describe import format_object
from producers.diff.desired import DesiredObject
from producers.diff.matching import Handle, Matches
from producers.errors import ConflictsRefusedError, FieldConflictError
from producers.extract.records import Peer, SourceRecord
from producers.ownership.index import End, OwnershipIndex


class ConflictResolver:
    """Decides which values of a source are written. ``force`` takes over the fields that precedence leaves open.

    Attributes:
        forced: The fields that are taken over, by node.
        lost_links: For each object, field and peer that lost a conflict, the ends on which it lost.
        moved: The peer that this source gives to each shared end of cardinality one, and to each one-to-one peer.
    """

    def __init__(self, index: OwnershipIndex, matches: Matches, *, force: bool) -> None:
        self.forced: dict[Handle, set[str]] = defaultdict(set)
        self.lost_links: dict[tuple[Handle, str, Handle], set[End]] = {}
        self.moved: dict[End, Handle] = {}
        self._index = index
        self._matches = matches
        self._force = force

    def loses(self, record: SourceRecord, handle: Handle, name: str) -> bool:
        """Return whether a row may not write an attribute or a cardinality-one relationship."""
        if name in record.values:
            conflicts = [self._find_conflict((handle, name), record.values[name])]
        else:
            ends = self._list_ends(record.kind, handle, name, record.peers[name][0], is_one=True)
            conflicts = [self._find_conflict(end, value) for end, value in ends.items()]
        return any(conflict is not None and conflict.is_lost for conflict in conflicts)

    def resolve(self, item: DesiredObject) -> DesiredObject:
        """Return the object without the values that yield to other sources, and add the conflicts to its row."""
        if not self._index.shared:
            return item
        lost = [name for name in item.values if item.handle in self._index.shared and not self._may_set(item, name)]
        peers = dict(item.peers)
        for name, stated in item.peers.items():
            allowed = [peer for peer in stated if self._may_link(item, name, peer)]
            if item.kind.relationships[name].cardinality == "many":
                peers[name] = tuple(allowed)
            elif not allowed and (stated or not self._may_unlink(item, name)):
                lost.append(name)
        if not lost and peers == item.peers:
            return item
        result = replace(item, peers=peers)
        for name in lost:
            self._leave_out(result, name)
        return result

    def unlink_moved_peers(self, item: DesiredObject) -> DesiredObject:
        """Clear a link that was left out if another row takes its peer, which would otherwise have no room.

        All objects must be resolved first.
        """
        node, record = item.observed, item.record
        if node is None or not self.moved:
            return item
        for name, pointer in node.one.items():
            is_left_out = name not in item.peers and (name in record.peers or name in record.null_references)
            if pointer is None or not is_left_out or (node.id, name) in self.moved:
                continue
            reverse = self._index.get_reverse(node.kind, name, pointer.kind)
            is_taken = reverse is not None and self.moved.get((pointer.id, reverse.name), node.id) != node.id
            if is_taken and item.kind.relationships[name].optional:
                item = replace(item, peers={**item.peers, name: ()})
        return item

    def _may_set(self, item: DesiredObject, name: str) -> bool:
        if item.values[name] is None:
            return not self._index.is_held_by_others(item.handle, name)
        conflict = self._find_conflict((item.handle, name), item.values[name])
        if conflict is None:
            return True
        item.record.conflicts += (conflict,)
        if conflict.status == "forced":
            self.forced[item.handle].add(name)
        return not conflict.is_lost

    def _may_unlink(self, item: DesiredObject, name: str) -> bool:
        return not (self._index.is_held_by_others(item.handle, name) or self._index.get_other_peers(item.handle, name))

    def _may_link(self, item: DesiredObject, name: str, peer: Peer) -> bool:
        is_one = item.kind.relationships[name].cardinality == "one"
        ends = self._list_ends(item.record.kind, item.handle, name, peer, is_one=is_one)
        found = {end: conflict for end, value in ends.items() if (conflict := self._find_conflict(end, value))}
        lost = {end: conflict for end, conflict in found.items() if conflict.is_lost}
        for end, conflict in (lost or found).items():
            self._report_link(item, peer, end, conflict)
            if conflict.status == "forced":
                self.forced[end[0]].add(end[1])
        if lost:
            self.lost_links[item.handle, name, self._matches.get_handle(peer.kind, peer.text)] = set(lost)
        elif not item.record.is_skipped:
            self.moved |= ends
        return not lost

    def _list_ends(self, kind: str, handle: Handle, name: str, peer: Peer, *, is_one: bool) -> dict[End, Handle]:
        """Return the value of each end of a link that another source could own or occupy."""
        other, shared = self._matches.get_handle(peer.kind, peer.text), self._index.shared
        ends = {(handle, name): other} if is_one and handle in shared else {}
        reverse = self._index.get_reverse(kind, name, peer.kind) if is_one or other in shared else None
        if reverse is not None and reverse.cardinality == "one":
            ends[other, reverse.name] = handle
        return ends

    def _find_conflict(self, end: End, value: Any) -> FieldConflict | None:
        index, (handle, name) = self._index, end
        state = index.get_shared(handle)
        if state is None or (owner := state.owners.get(name, index.source)) == index.source:
            return None
        current = state.claims[owner].get(name)
        if same_bytes(value, current):
            return None
        status: ConflictStatus = "forced" if self._force else "open"
        if index.precedence.outranks(index.source, owner, state.kind, name):
            status = "prevails"
        elif index.precedence.outranks(owner, index.source, state.kind, name):
            status = "overruled"
        return FieldConflict(field=name, value=value, owner=owner, owner_value=current, status=status)

    def _report_link(self, item: DesiredObject, peer: Peer, end: End, conflict: FieldConflict) -> None:
        """Add the conflict of a link, with identities instead of node ids."""
        names = {"value": peer.to_pair(), "owner_value": self._index.describe_node(conflict.owner_value)}
        if end[0] != item.handle:
            row = self._matches.get_row(end[0])
            if row is not None and row.peers.get(end[1]):
                return  # The peer's own row reports it.
            names |= {
                "peer": ConflictPeer(**peer.to_pair()),
                "value": {"identity": item.record.identity, "peer_kind": item.kind.kind},
            }
        item.record.conflicts += (conflict.model_copy(update=names),)

    def _leave_out(self, item: DesiredObject, name: str) -> None:
        """Leave a field as it is. An operation must carry its identity, so a key field gets its current value."""
        record, node = item.record, item.observed
        is_key = name in (record.identity or ())
        if node is None and (is_key or not item.kind.relationships[name].optional):
            record.skip_reason = f"it cannot be created without {name}, whose peer another source links elsewhere"
        elif node is None or not is_key:
            item.drop_field(name)
        elif not record.is_skipped and record.identity is not None:
            part = record.identity[name]
            if name in item.values:
                item.values = {**item.values, name: part}
            else:
                item.peers = {**item.peers, name: (Peer.from_pair(part),)}


def require_no_conflicts(source: str, coverage: Iterable[CoverageLine]) -> None:
    """Raise ``ConflictsRefusedError`` with every open conflict of a plan."""
    next_action = "make the sources agree, give one precedence in the settings, or plan with --force-conflicts"
    findings = [
        finding
        for line in coverage
        for conflict in line.conflicts
        if conflict.status == "open"
        for finding in _build_error(source, conflict, line.kind, line.identity, next_action).findings
    ]
    if findings:
        raise ConflictsRefusedError(
            f"The plan of {source} conflicts with other sources.",
            checked=f"the values of {source} against the owners of their fields",
            findings=findings,
            next_action=next_action,
        )


def _build_error(
    source: str, conflict: FieldConflict, kind: str, identity: Mapping[str, Any], next_action: str
) -> FieldConflictError:
    kind, identity = conflict.locate(kind, identity)
    label, (value, owner_value) = format_object(kind, identity), conflict.format_values(kind)
    return FieldConflictError(
        f"{conflict.owner} owns {conflict.field} of {label} with {owner_value}, but {source} has {value}.",
        checked=f"field {conflict.field} of {label}",
        expected=f"{owner_value}, as in {conflict.owner}",
        found=value,
        next_action=next_action,
    )
