"""What must be released before each write (ADR 0023).

Infrahub checks every single write. It rejects one that takes a unique value from another object, or that links to a
peer which has no room for another link. Such a write must wait for the update or the delete that releases the value or
the peer:

* If device a gets the serial number that b has now, a waits for the update that gives b another one.
* If port q gets the address that port p has now, and an address has only one port, q waits for p to let go.

If nothing in the plan releases it, the row gets an error now, instead of stopping the run later.

An *end* is one object's side of a link, such as the ``port`` of an address. A *step* is a further write to an object,
which sets the fields that its main operation has deferred to break a cycle.

Start with :func:`find_dependencies`. ``graph`` turns its result into an order.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence, Set
from dataclasses import dataclass, field
from functools import cache, partial
from typing import NamedTuple

from ledger.core.schema import DestinationSchema, Relationship
from ledger.plan.canonical import canonical_json_text
from producers.errors import InvalidRowError
from producers.planner.diff import Diff
from producers.planner.extract.destination import DestinationSide
from producers.planner.extract.records import Node
from producers.planner.model import Context, Draft, End, ObjectId, encode_node_field, encode_peer_ids
from producers.planner.problems import Problems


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
        releasing_ends: The relationships that must let go of their old peers early, because something waits for that.
        required_ends: The relationships that gain or lose a peer which cannot exist without such a link.

    The last two matter only if a write is split to break a cycle: see :meth:`can_defer`.
    """

    unique_values: UniqueValues
    releases: dict[Draft, list[Dependency]] = field(default_factory=dict)
    awaited_deletes: dict[Draft, dict[Node, str]] = field(default_factory=dict)
    releasing_ends: set[End] = field(default_factory=set)
    required_ends: set[End] = field(default_factory=set)

    def can_defer(self, draft: Draft, name: str) -> bool:
        """Return whether a step can write a field later, because Infrahub accepts the state in between.

        In between, an attribute is null, a relationship in ``releasing_ends`` has only the peers that stay, and any
        other relationship is as before. The field must not be an identifier.
        """
        if name in draft.desired.values:
            return self.unique_values.can_clear(draft, name)
        if self.unique_values.is_constrained(draft.row.kind, name):
            return False  # The state in between could collide, and only attributes are checked for that.
        relationship = draft.desired.kind.relationships[name]
        if draft.node is None:  # A new object has no peers in between.
            return relationship.optional
        end = (draft.desired.id, name)
        if end not in self.releasing_ends:
            return True
        # This end lets go early. The peers that stay must be enough, and no peer may be left without a link it needs.
        minimum = max(relationship.min_count, 0 if relationship.optional else 1)
        return len(draft.list_staying_peers(name)) >= minimum and end not in self.required_ends


def find_dependencies(context: Context, diff: Diff, removed: Set[str], problems: Problems) -> Dependencies:
    """Return what each draft waits for. The ``removed`` nodes are deleted, which releases their values and links."""
    recorder = _Recorder(context, diff, removed, problems)
    _add_link_dependencies(context, diff, recorder)
    for draft in diff.drafts:
        _add_value_dependencies(draft, recorder)
    # Deletes follow all writes and steps, unless a write waits for one. Only then can a peer have to be given up early.
    if recorder.dependencies.awaited_deletes:
        recorder.dependencies.releasing_ends.update(_list_ends_with_deleted_peers(diff.drafts, removed))
    return recorder.dependencies


def _list_ends_with_deleted_peers(drafts: Sequence[Draft], removed: Set[str]) -> list[End]:
    """Return the optional relationships that give up a deleted peer.

    An address may move from a deleted interface to its replacement, which cannot exist before that delete. The address
    must then let go first, and take its new peer in a step.
    """
    ends = []
    for draft in drafts:
        for name in draft.list_changed_links():
            peers = draft.node.get_pointers(name) if draft.node else ()
            if draft.desired.kind.relationships[name].optional and any(peer.id in removed for peer in peers):
                ends.append((draft.desired.id, name))
    return ends


def is_required_by_peer(end: Relationship, reverse: Relationship | None) -> bool:
    """Return whether only the peer requires a link, as an interface requires the device that lists it.

    The peer must be deleted before this end can let go of it.
    """
    return end.optional and reverse is not None and not reverse.optional


class _Recorder:
    """Collects ``dependencies``, and adds an error to each row whose write can never be accepted.

    Attributes:
        drafts: The plan's writes, by object.
        removed: The nodes that it deletes.
    """

    def __init__(self, context: Context, diff: Diff, removed: Set[str], problems: Problems) -> None:
        self.dependencies = Dependencies(UniqueValues(context.schema, context.destination, diff.drafts, removed))
        self.drafts = {draft.desired.id: draft for draft in diff.drafts}
        self.removed = removed
        self._nodes = context.destination.nodes
        self._objects = diff.objects
        self._problems = problems

    def wait_for_write(self, draft: Draft, name: str, releaser: Draft) -> None:
        """Let a field of a draft wait for another write."""
        self.dependencies.releases.setdefault(draft, []).append(Dependency(name, releaser))

    def wait_for_link(self, change: _LinkChange, releaser: Draft, released_field: str) -> None:
        """Let a change wait for another write, which gives up a peer in ``released_field``."""
        self.wait_for_write(change.draft, change.field, releaser)
        self.dependencies.releasing_ends.add((releaser.desired.id, released_field))

    def wait_for_delete(self, draft: Draft, name: str, node_id: str) -> None:
        """Let a field of a draft wait until a node is gone."""
        self.dependencies.awaited_deletes.setdefault(draft, {})[self._nodes[node_id]] = name

    def add_error(self, draft: Draft, name: str, subject: str, problem: str, advice: str) -> None:
        """Report that a field cannot be written, unless its row is skipped. See ``RootCause`` for ``subject``."""
        if not self._problems.is_skipped(draft.record):  # The first problem of a row often causes the others.
            message = f"Field {name!r} of {draft.row.label} cannot be written: {problem}."
            self._problems.add_error(draft.record, InvalidRowError(message, next_action=advice), f"{name} {subject}")

    def is_never_created(self, object_id: ObjectId) -> bool:
        """Return whether an object is new and its row is skipped, so that no link to it will be written."""
        item = self._objects.get(object_id)
        return item is not None and item.node is None and self._problems.is_skipped(item.record)

    def describe(self, object_id: ObjectId) -> str:
        """Return the name of an object in an error about another one."""
        if item := self._objects.get(object_id):
            return item.row.peer_label
        node = self._nodes.get(object_id)
        return object_id if node is None else node.label


# Unique values


class Constraint(NamedTuple):
    """Fields whose combined values only one object of the kind or generic ``scope`` may have."""

    scope: str
    fields: tuple[str, ...]


class UniqueValue(NamedTuple):
    """A combination of values that only one object may hold: the comparable text of each field of a constraint."""

    constraint: Constraint
    texts: tuple[str, ...]


class UniqueValues:
    """Who holds each unique value before and after a plan. As in Infrahub, a null attribute counts as a value.

    Only an update or a delete releases a value, so constraints that neither touches are not indexed. Collisions of
    creates are found by ``check_collisions``.
    """

    def __init__(
        self, schema: DestinationSchema, destination: DestinationSide, drafts: Sequence[Draft], removed: Set[str]
    ) -> None:
        self._get_constraints = cache(partial(list_constraints, schema))
        self._indexed = self._find_touched_constraints(destination, drafts, removed)
        self._before: dict[UniqueValue, list[ObjectId]] = defaultdict(list)
        self._after: dict[UniqueValue, list[ObjectId]] = defaultdict(list)
        if not self._indexed:
            return
        written = {draft.desired.id for draft in drafts}
        for node in destination.nodes.values():
            for value in self._list_current_values(node):
                self._before[value].append(node.id)
                if node.id not in written and node.id not in removed:
                    self._after[value].append(node.id)
        for draft in drafts:
            for value in self._list_final_values(draft):
                self._after[value].append(draft.desired.id)

    def is_constrained(self, kind: str, name: str) -> bool:
        """Return whether a field is part of any uniqueness constraint."""
        return any(name in constraint.fields for constraint in self._get_constraints(kind))

    def list_taken(self, draft: Draft) -> list[UniqueValue]:
        """Return the values that an object has after the plan, but not before."""
        values = self._list_final_values(draft)
        return [value for value in values if draft.desired.id not in self._before.get(value, ())]

    def get_final_holders(self, value: UniqueValue) -> Sequence[ObjectId]:
        """Return the objects that would have a value after the plan."""
        return self._after.get(value, ())

    def list_releasers(self, value: UniqueValue) -> list[ObjectId]:
        """Return the objects that give up a value."""
        final = self.get_final_holders(value)
        return [holder for holder in self._before.get(value, ()) if holder not in final]

    def list_cleared(self, draft: Draft, names: Collection[str]) -> list[UniqueValue]:
        """Return the values that an object would take if some of its attributes were null."""
        values = self._list_final_values(draft, nulls=names)
        return [value for value in values if any(name in value.constraint.fields for name in names)]

    def can_clear(self, draft: Draft, name: str) -> bool:
        """Return whether an update can set an attribute to null for a while, without colliding with another null."""
        attribute = draft.desired.kind.attributes.get(name)
        if draft.node is None or attribute is None or not attribute.optional or name in draft.operation.identity:
            return False
        return not any(value in self._before or value in self._after for value in self.list_cleared(draft, [name]))

    def _find_touched_constraints(
        self, destination: DestinationSide, drafts: Sequence[Draft], removed: Set[str]
    ) -> set[Constraint]:
        touched: set[Constraint] = set()
        for draft in drafts:
            if draft.node is None:
                continue
            for constraint in self._get_constraints(draft.row.kind):
                if any(name in draft.changed for name in constraint.fields):
                    touched.add(constraint)
        for node_id in destination.nodes.keys() & removed:
            touched.update(self._get_constraints(destination.nodes[node_id].kind))
        return touched

    def _list_current_values(self, node: Node) -> list[UniqueValue]:
        values = []
        for constraint in self._get_constraints(node.kind):
            if constraint in self._indexed:
                texts = tuple(encode_node_field(node, name) for name in constraint.fields)
                values.append(UniqueValue(constraint, texts))
        return _drop_incomplete(values)

    def _list_final_values(self, draft: Draft, nulls: Collection[str] = ()) -> list[UniqueValue]:
        values = []
        for constraint in self._get_constraints(draft.row.kind):
            if constraint in self._indexed:
                texts = tuple(_encode_final_field(draft, name, is_null=name in nulls) for name in constraint.fields)
                values.append(UniqueValue(constraint, texts))
        return _drop_incomplete(values)


def _drop_incomplete(values: list[UniqueValue]) -> list[UniqueValue]:
    """Drop the values with an empty text, which stands for a field that is unknown or has no peer."""
    return [value for value in values if all(value.texts)]


def _encode_final_field(draft: Draft, name: str, *, is_null: bool) -> str:
    """Return a field's text after the write, or "" if it is unknown. ``is_null`` clears a changed attribute instead."""
    if draft.node is not None and name not in draft.changed:
        return encode_node_field(draft.node, name)
    attribute = draft.desired.kind.attributes.get(name)
    if attribute is None:
        return encode_peer_ids(pointer.id for pointer in draft.links.get(name, ()))
    if attribute.read_only:  # The server computes it.
        return ""
    value = None if is_null else draft.desired.values.get(name)
    return canonical_json_text(attribute.default if value is None else value)


def list_constraints(schema: DestinationSchema, name: str) -> list[Constraint]:
    """Return the human-friendly id of a kind, its uniqueness constraints, and those of its generics."""
    kind = schema.kinds[name]
    keys = [(name, kind.human_friendly_id)]
    for scope in (name, *kind.inherit_from):
        if scope in schema.kinds:
            keys += [(scope, key) for key in schema.kinds[scope].uniqueness_constraints]
    constraints = set()
    for scope, key in keys:
        fields = sorted({path.field for path in key})
        if fields:
            constraints.add(Constraint(scope, tuple(fields)))
    return sorted(constraints)


def _add_value_dependencies(draft: Draft, recorder: _Recorder) -> None:
    """Let a draft wait for the objects that give up the unique values which it takes."""
    unique = recorder.dependencies.unique_values
    for value in unique.list_taken(draft):
        fields = value.constraint.fields
        # A create can take a value without sending any of its fields, through their defaults.
        changed = [name for name in fields if name in draft.changed] or list(fields)
        rival = next((holder for holder in unique.get_final_holders(value) if holder != draft.desired.id), None)
        if rival is not None and draft.node is not None:  # For a create, ``check_collisions`` reports this.
            problem = f"{', '.join(fields)} must be unique, and {recorder.describe(rival)} has the same"
            recorder.add_error(draft, changed[0], "is not unique", problem, "change the value of one of them")
        for holder in unique.list_releasers(value):
            # Any of the fields can be the one that waits. If two objects swap values, only a field that can be null
            # for a while breaks the cycle, so prefer that.
            clearable = [name for name in changed if unique.can_clear(draft, name)]
            name = (clearable or changed)[0]
            if holder in recorder.removed:
                recorder.wait_for_delete(draft, name, holder)
            else:
                recorder.wait_for_write(draft, name, recorder.drafts[holder])


# Links. A write changes a link from one end, but the rules of the peer's end decide whether Infrahub accepts it.


@dataclass(frozen=True, slots=True)
class _LinkChange:
    """A peer that a draft adds to or removes from ``field``, such as an address in the ``addresses`` of a port.

    Attributes:
        reverse: The peer's end of the link, such as the address's ``port``.
        wanted_by_peer: The objects that the peer's own row gives for that end, or None if no row maps it.
    """

    draft: Draft
    field: str
    peer_id: ObjectId
    reverse: Relationship
    is_added: bool
    wanted_by_peer: Set[ObjectId] | None

    @property
    def object_id(self) -> ObjectId:
        """The object that the draft writes."""
        return self.draft.desired.id

    @property
    def relationship(self) -> Relationship:
        """That object's end of the link."""
        return self.draft.desired.kind.relationships[self.field]

    @property
    def peer_end(self) -> End:
        return self.peer_id, self.reverse.name

    @property
    def is_contradicted(self) -> bool:
        """Whether the peer's row omits a link that this adds, or has a link that this removes."""
        if self.wanted_by_peer is None:
            return False
        is_wanted = self.object_id in self.wanted_by_peer
        return is_wanted != self.is_added


def _add_link_dependencies(context: Context, diff: Diff, recorder: _Recorder) -> None:
    """Check each added or removed link on its own, and then together those that compete for an end."""
    competing: dict[End, list[_LinkChange]] = defaultdict(list)  # By the peer's end, if that has limited room.
    for change in _list_link_changes(context, diff):
        if not change.reverse.optional:
            recorder.dependencies.required_ends.add((change.object_id, change.field))
        if change.peer_id in recorder.removed and is_required_by_peer(change.relationship, change.reverse):
            # A device stops listing a deleted interface. Any other deleted peer is checked below, as if it stayed.
            recorder.wait_for_delete(change.draft, change.field, change.peer_id)
        elif change.is_contradicted and not recorder.is_never_created(change.peer_id):
            # Port q adds an address whose own row names port p.
            problem = f"{recorder.describe(change.peer_id)} contradicts it in {change.reverse.name}"
            advice = "make both ends agree, or set only one of them"
            recorder.add_error(change.draft, change.field, "contradicts its reverse", problem, advice)
        elif _has_limit(change.reverse):  # Port q adds or drops an address, which has room for only one port.
            competing[change.peer_end].append(change)

    for peer_end, holders in _find_holders(context, competing).items():
        end = _build_limited_end(competing[peer_end], holders, recorder)
        _keep_mandatory_end_linked(end, recorder)
        _make_room(end, recorder)


def _list_link_changes(context: Context, diff: Diff) -> list[_LinkChange]:
    find_wanted = cache(partial(_find_wanted_peers, diff))  # Thousands of changes can have the same peer.
    changes = []
    for draft in diff.drafts:
        for name in draft.list_changed_links():
            changes += _compare_peers(context, draft, name, find_wanted)
    return changes


def _compare_peers(
    context: Context, draft: Draft, name: str, find_wanted: Callable[[End], Set[ObjectId] | None]
) -> list[_LinkChange]:
    """Return the peers that a field gains or loses, if they have an end of their own."""
    current = draft.node.get_pointers(name) if draft.node else ()
    before = {pointer.id: pointer.kind for pointer in current if pointer.id in context.destination.nodes}
    after = {pointer.id: pointer.kind for pointer in draft.links[name]}
    changes = []
    for peer_id in sorted(before.keys() ^ after.keys()):
        is_added = peer_id in after
        peer_kind = after[peer_id] if is_added else before[peer_id]
        reverse = context.mapping.get_reverse(draft.row.kind, name, peer_kind)
        if reverse is not None:
            wanted_by_peer = find_wanted((peer_id, reverse.name))
            changes.append(_LinkChange(draft, name, peer_id, reverse, is_added, wanted_by_peer))
    return changes


def _find_wanted_peers(diff: Diff, end: End) -> set[ObjectId] | None:
    """Return the peers that an object's own row gives for a relationship, or None if no row does."""
    object_id, name = end
    item = diff.objects.get(object_id)
    if item is None or name not in item.peers:
        return None
    return set(diff.matches.get_ids(item.peers[name]))


# Links that compete for an end with limited room


@dataclass(frozen=True, slots=True)
class _LimitedEnd:
    """An end that has room for a limited number of links, and what happens to it in the plan.

    For example, the end is the ``port`` of an address. The source now lists the address under port q instead of p.
    Then p is the *holder*, p's change is a *leaver*, and q's change is a *taker*, which must wait for p. If the
    address's own row also names q as its port, the update of the address is the *own write*, and q waits for that.

    Attributes:
        holders: The objects that are linked to it now.
        deleted: The holders that the plan deletes.
        takers, leavers: The changes by which other objects link to it or let go of it.
        wanted: Its links according to its own row, or None if no row maps this end.
        own_write: The write of that row, if any. It replaces the old links with the new ones in one operation.
    """

    relationship: Relationship
    holders: Set[ObjectId]
    deleted: Set[ObjectId]
    takers: Mapping[ObjectId, _LinkChange]
    leavers: Mapping[ObjectId, _LinkChange]
    wanted: Set[ObjectId] | None
    own_write: Draft | None

    @property
    def capacity(self) -> int:
        """The number of links that it has room for."""
        return 1 if self.relationship.cardinality == "one" else self.relationship.max_count

    def find_final_holders(self) -> Set[ObjectId]:
        """Return the objects that are linked to it after the plan."""
        if self.wanted is not None:
            return self.wanted
        staying = self.holders - self.leavers.keys() - self.deleted
        return staying | self.takers.keys()


def _find_holders(context: Context, ends: Collection[End]) -> dict[End, set[ObjectId]]:
    """Return the current peers of each end, from whichever side of the link was read."""
    if not ends:  # Spare the pass over the whole destination.
        return {}
    nodes = context.destination.nodes
    holders: dict[End, set[ObjectId]] = {end: set() for end in ends}
    for node in nodes.values():
        for name, pointer in node.iter_links():
            if (node.id, name) in holders and pointer.id in nodes:
                holders[node.id, name].add(pointer.id)
            reverse = context.mapping.get_reverse(node.kind, name, pointer.kind)
            if reverse is not None and (pointer.id, reverse.name) in holders:
                holders[pointer.id, reverse.name].add(node.id)
    return holders


def _build_limited_end(changes: Sequence[_LinkChange], holders: Set[ObjectId], recorder: _Recorder) -> _LimitedEnd:
    first = changes[0]  # All changes have the same peer's end.
    return _LimitedEnd(
        relationship=first.reverse,
        holders=holders,
        deleted=holders & recorder.removed,
        takers={change.object_id: change for change in changes if change.is_added},
        leavers={change.object_id: change for change in changes if not change.is_added},
        wanted=first.wanted_by_peer,
        own_write=None if first.wanted_by_peer is None else recorder.drafts.get(first.peer_id),
    )


def _keep_mandatory_end_linked(end: _LimitedEnd, recorder: _Recorder) -> None:
    """Handle the writes that drop the only link of a mandatory end, such as a site that stops listing a device.

    The device's own update must move it to another site first. Without one, the write can never be accepted.
    """
    if end.capacity != 1 or end.relationship.optional:
        return
    name = end.relationship.name
    for leaver in end.leavers.values():
        if end.own_write is not None:
            recorder.wait_for_link(leaver, end.own_write, name)
        else:
            problem = f"{recorder.describe(leaver.peer_id)} would lose its mandatory {name}"
            advice = f"set {name} on the peer instead of this field"
            recorder.add_error(leaver.draft, leaver.field, "is required by its peer", problem, advice)


def _make_room(end: _LimitedEnd, recorder: _Recorder) -> None:
    """Let the takers of a full end wait until its holders have left, or report that too few of them leave."""
    peak = len(end.holders | end.takers.keys())  # If all takers came before any holder has left.
    if peak <= end.capacity:
        return
    final = end.find_final_holders()
    if len(final) > end.capacity:
        first, second = sorted(final)[:2]
        for taker in end.takers.values():
            rival = second if taker.object_id == first else first
            _report_full_end(end, taker, rival, recorder)
        return
    for taker in end.takers.values():
        for holder in sorted(end.holders - final):
            _wait_for_holder(end, taker, holder, recorder)


def _wait_for_holder(end: _LimitedEnd, taker: _LinkChange, holder: ObjectId, recorder: _Recorder) -> None:
    """Let a taker wait for the change that unlinks one holder: the end's own write, a leaver, or a delete."""
    leaver = end.leavers.get(holder)
    # If the taker's end has a limit too, the own write may itself wait for room there, which would be a cycle.
    may_form_cycle = leaver is not None and _has_limit(taker.relationship)
    if end.own_write is not None and not may_form_cycle:
        recorder.wait_for_link(taker, end.own_write, end.relationship.name)
    elif leaver is not None:
        recorder.wait_for_link(taker, leaver.draft, leaver.field)
    elif holder in end.deleted:
        recorder.wait_for_delete(taker.draft, taker.field, holder)
    # Otherwise the end's own row omits the holder but has no write, so nothing in the plan can be waited for.


def _report_full_end(end: _LimitedEnd, taker: _LinkChange, rival: ObjectId, recorder: _Recorder) -> None:
    name = end.relationship.name
    peer = recorder.describe(taker.peer_id)
    limit = f"one {name}" if end.capacity == 1 else f"{end.capacity} peers in {name}"
    problem = f"{peer} can have only {limit}, and is also linked to {recorder.describe(rival)}"
    advice = "remove the other link"
    if end.wanted is None and len(end.takers) == 1:
        advice = f"set {name} on the peer to move it, or {advice}"
    recorder.add_error(taker.draft, taker.field, "has a taken peer", problem, advice)


def _has_limit(relationship: Relationship) -> bool:
    return relationship.cardinality == "one" or relationship.max_count > 0
