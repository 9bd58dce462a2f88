"""What must be released before each write (ADR 0023).

Infrahub rejects a write that takes a unique value from another object, or that links to a peer which has no room for
another link. The write must therefore wait for the update or the delete that releases the value or the peer. If there
is none, its row gets an error now, instead of stopping the run later.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import NamedTuple

from ledger.core.schema import Relationship
from producers.errors import InvalidRowError
from producers.planner.diff import Diff
from producers.planner.extract.records import Node
from producers.planner.model import Context, Draft, End, ObjectId
from producers.planner.problems import Problems
from producers.planner.unique_values import UniqueValues


class Dependency(NamedTuple):
    """A write that must come first, with the field of the waiting write that needs it."""

    field: str
    draft: Draft


@dataclass(frozen=True, slots=True)
class Dependencies:
    """What each draft waits for.

    Attributes:
        unique_values: Who holds each unique value before and after the plan.
        releases: For each draft, the writes that must release something first.
        awaited_deletes: For each draft, the nodes that must be gone first, each with the field that needs it.
        awaited_ends: The relationships that give up a peer for which another write waits.
        required_ends: The relationships that gain or lose a peer whose own end is mandatory.
    """

    unique_values: UniqueValues
    releases: dict[Draft, list[Dependency]] = field(default_factory=dict)
    awaited_deletes: dict[Draft, dict[Node, str]] = field(default_factory=dict)
    awaited_ends: set[End] = field(default_factory=set)
    required_ends: set[End] = field(default_factory=set)


def find_dependencies(context: Context, diff: Diff, removed: Set[str], problems: Problems) -> Dependencies:
    """Return what each draft waits for. The ``removed`` nodes are deleted, which releases their values and links."""
    finder = _Finder(context, diff, removed, problems)
    finder.add_link_dependencies()
    for draft in diff.drafts:
        finder.add_value_dependencies(draft)
    return finder.dependencies


def is_required_by_peer(end: Relationship, reverse: Relationship | None) -> bool:
    """Return whether only the peer requires a link, as an interface requires the device that lists it.

    The peer must be deleted before this end can let go of it.
    """
    return end.optional and reverse is not None and not reverse.optional


@dataclass(frozen=True, slots=True)
class _LinkChange:
    """A peer that a draft adds to or removes from ``field``. ``reverse`` is the peer's end of the link."""

    draft: Draft
    field: str
    peer_id: ObjectId
    reverse: Relationship
    is_added: bool

    @property
    def object_id(self) -> ObjectId:
        return self.draft.desired.id

    @property
    def relationship(self) -> Relationship:
        return self.draft.desired.kind.relationships[self.field]

    @property
    def peer_end(self) -> End:
        return self.peer_id, self.reverse.name


@dataclass(frozen=True, slots=True)
class _LimitedEnd:
    """An end that has room for only ``capacity`` links, and what happens to it in the plan.

    For example, an address has one port. If the source lists the address under port q instead of port p, then p is
    the holder and a leaver, and q is a taker, which must wait for p. If the address's own row also names q as its port,
    the update of the address is the mover, and q waits for that instead.

    Attributes:
        holders: The objects that are linked to it now.
        takers, leavers: The changes by which other objects link to it or let go of it.
        wanted: Its links according to its own row, or None if no row maps this end.
        mover: The write of that row. It moves the links in one step.
    """

    capacity: int
    holders: Set[ObjectId]
    takers: Mapping[ObjectId, _LinkChange]
    leavers: Mapping[ObjectId, _LinkChange]
    wanted: Set[ObjectId] | None
    mover: Draft | None


class _Finder:
    """Fills in ``dependencies``, and adds an error to each row whose write can never be accepted."""

    def __init__(self, context: Context, diff: Diff, removed: Set[str], problems: Problems) -> None:
        self.dependencies = Dependencies(UniqueValues(context.schema, context.destination, diff.drafts, removed))
        self._mapping = context.mapping
        self._nodes = context.destination.nodes
        self._diff = diff
        self._drafts = {draft.desired.id: draft for draft in diff.drafts}
        self._removed = removed
        self._problems = problems
        self._wanted: dict[End, set[ObjectId] | None] = {}

    # Unique values

    def add_value_dependencies(self, draft: Draft) -> None:
        """Let a draft wait for the objects that give up the unique values which it takes."""
        unique = self.dependencies.unique_values
        for value in unique.list_taken(draft):
            fields = value.constraint.fields
            # A create can take a value without sending any of its fields, through their defaults.
            changed = [name for name in fields if name in draft.changed] or list(fields)
            rivals = [holder for holder in unique.get_final_holders(value) if holder != draft.desired.id]
            if rivals and draft.node is not None:  # For a create, ``check_collisions`` reports this.
                problem = f"{', '.join(fields)} must be unique, and {self._describe(rivals[0])} has the same"
                self._add_error(draft, changed[0], problem, "change the value of one of them")
            for holder in unique.list_releasers(value):
                # If the two objects swap values, a field that can be null for a while breaks the cycle.
                name = next((name for name in changed if unique.can_clear(draft, name)), changed[0])
                if holder in self._removed:
                    self._wait_for_delete(draft, name, holder)
                else:
                    self._wait_for_write(draft, name, self._drafts[holder])

    # Links

    def add_link_dependencies(self) -> None:
        """Check every added or removed link against the other end of that link."""
        limited: dict[End, list[_LinkChange]] = defaultdict(list)  # The changes at each end that has a capacity.
        for change in self._list_link_changes():
            if not change.reverse.optional:
                self.dependencies.required_ends.add((change.object_id, change.field))
            wanted = self._get_wanted_peers(change.peer_end)
            is_contradicted = wanted is not None and (change.object_id in wanted) != change.is_added
            if change.peer_id in self._removed and is_required_by_peer(change.relationship, change.reverse):
                self._wait_for_delete(change.draft, change.field, change.peer_id)
            elif is_contradicted:
                problem = f"{self._describe(change.peer_id)} contradicts it in {change.reverse.name}"
                self._add_error(change.draft, change.field, problem, "make both ends agree, or set only one of them")
            elif _get_capacity(change.reverse):
                limited[change.peer_end].append(change)

        holders = self._find_holders(limited) if limited else {}
        for peer_end, changes in limited.items():
            end = self._build_limited_end(changes, holders[peer_end])
            for change in end.leavers.values():
                self._check_leaver(end, change)
            peak = len(end.holders | end.takers.keys())  # If all takers came before any holder has left.
            if peak > end.capacity:
                self._make_room(end)

    def _list_link_changes(self) -> list[_LinkChange]:
        changes = []
        for draft in self._diff.drafts:
            for name in draft.list_changed_links():
                changes += self._compare_peers(draft, name)
        return changes

    def _compare_peers(self, draft: Draft, name: str) -> list[_LinkChange]:
        """Return the peers that a field gains or loses, if they have an end of their own."""
        current = draft.node.get_pointers(name) if draft.node else ()
        before = {pointer.id: pointer.kind for pointer in current if pointer.id in self._nodes}
        after = {pointer.id: pointer.kind for pointer in draft.links[name]}
        changes = []
        for peer_id in sorted(before.keys() ^ after.keys()):
            reverse = self._mapping.get_reverse(draft.row.kind, name, after.get(peer_id) or before[peer_id])
            if reverse is not None:
                changes.append(_LinkChange(draft, name, peer_id, reverse, is_added=peer_id in after))
        return changes

    def _get_wanted_peers(self, end: End) -> set[ObjectId] | None:
        """Return the peers that an object's own row gives for a relationship, or None if no row does."""
        if end not in self._wanted:
            object_id, name = end
            item = self._diff.objects.get(object_id)
            peers = None if item is None else item.peers.get(name)
            self._wanted[end] = None if peers is None else set(self._diff.matches.get_ids(peers))
        return self._wanted[end]

    def _find_holders(self, ends: Collection[End]) -> dict[End, set[ObjectId]]:
        """Return the current peers of each end, from whichever side of the link was read."""
        holders: dict[End, set[ObjectId]] = {end: set() for end in ends}
        for node in self._nodes.values():
            for name, pointer in node.iter_links():
                if (node.id, name) in holders and pointer.id in self._nodes:
                    holders[node.id, name].add(pointer.id)
                reverse = self._mapping.get_reverse(node.kind, name, pointer.kind)
                if reverse is not None and (pointer.id, reverse.name) in holders:
                    holders[pointer.id, reverse.name].add(node.id)
        return holders

    def _build_limited_end(self, changes: Sequence[_LinkChange], holders: Set[ObjectId]) -> _LimitedEnd:
        wanted = self._get_wanted_peers(changes[0].peer_end)
        return _LimitedEnd(
            capacity=_get_capacity(changes[0].reverse),
            holders=holders,
            takers={change.object_id: change for change in changes if change.is_added},
            leavers={change.object_id: change for change in changes if not change.is_added},
            wanted=wanted,
            mover=None if wanted is None else self._drafts.get(changes[0].peer_id),
        )

    def _check_leaver(self, end: _LimitedEnd, change: _LinkChange) -> None:
        """Handle a write that drops a peer whose end is mandatory, such as a site that stops listing a device.

        The device's own update must move it to another site first. Without one, the write can never be accepted.
        """
        if end.capacity != 1 or change.reverse.optional:
            return
        name = change.reverse.name
        if end.mover is not None:
            self._wait_for_link(change, end.mover, name)
        else:
            problem = f"{self._describe(change.peer_id)} would lose its mandatory {name}"
            self._add_error(change.draft, change.field, problem, f"set {name} on the peer instead of this field")

    def _make_room(self, end: _LimitedEnd) -> None:
        """Let the writes that link to a full end wait until its holders have left."""
        final = end.wanted
        if final is None:
            final = (end.holders - end.leavers.keys() - self._removed) | end.takers.keys()
        for change in end.takers.values():
            if len(final) > end.capacity:
                self._report_full_end(end, change, rival=min(final - {change.object_id}))
                continue
            for holder in sorted(end.holders - final):
                self._wait_for_holder(end, change, holder)

    def _wait_for_holder(self, end: _LimitedEnd, change: _LinkChange, holder: ObjectId) -> None:
        """Let a taker wait for the change that ends one current link: the holder's write, the mover, or a delete."""
        leaver = end.leavers.get(holder)
        # If both ends have a limit, the taker and the mover would each wait for the other, so the leaver goes first.
        has_two_limits = _get_capacity(change.relationship) > 0
        if leaver is not None and (end.mover is None or has_two_limits):
            self._wait_for_link(change, leaver.draft, leaver.field)
        elif end.mover is not None:
            self._wait_for_link(change, end.mover, change.reverse.name)
        elif holder in self._removed:
            self._wait_for_delete(change.draft, change.field, holder)

    def _report_full_end(self, end: _LimitedEnd, change: _LinkChange, rival: ObjectId) -> None:
        name = change.reverse.name
        limit = f"one {name}" if end.capacity == 1 else f"{end.capacity} peers in {name}"
        problem = (
            f"{self._describe(change.peer_id)} can have only {limit}, and is also linked to {self._describe(rival)}"
        )
        advice = "remove the other link"
        if end.wanted is None and len(end.takers) == 1:
            advice = f"set {name} on the peer to move it, or {advice}"
        self._add_error(change.draft, change.field, problem, advice)

    # Results

    def _wait_for_write(self, draft: Draft, name: str, releaser: Draft) -> None:
        self.dependencies.releases.setdefault(draft, []).append(Dependency(name, releaser))

    def _wait_for_link(self, change: _LinkChange, releaser: Draft, released_field: str) -> None:
        self._wait_for_write(change.draft, change.field, releaser)
        self.dependencies.awaited_ends.add((releaser.desired.id, released_field))

    def _wait_for_delete(self, draft: Draft, name: str, node_id: str) -> None:
        self.dependencies.awaited_deletes.setdefault(draft, {})[self._nodes[node_id]] = name

    def _add_error(self, draft: Draft, name: str, problem: str, advice: str) -> None:
        if not self._problems.is_skipped(draft.record):  # The first problem of a row often causes the others.
            message = f"Field {name!r} of {draft.row.label} cannot be written: {problem}."
            self._problems.add_error(draft.record, InvalidRowError(message, next_action=advice))

    def _describe(self, object_id: ObjectId) -> str:
        if item := self._diff.objects.get(object_id):
            return item.row.peer_label
        node = self._nodes.get(object_id)
        return object_id if node is None else node.label


def _get_capacity(relationship: Relationship) -> int:
    """Return the maximum number of peers, or 0 if there is no limit."""
    return 1 if relationship.cardinality == "one" else relationship.max_count
