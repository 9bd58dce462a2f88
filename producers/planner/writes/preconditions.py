"""Finds the writes that must wait until another object gives up a unique value or a link (ADR 0007).

Infrahub validates each write separately. It refuses a write that uses another object's unique value. It also refuses a
link to an object that already has its maximum number of links. Such a write must wait for the update or delete that
frees the value or the link:

* Device A gets the serial number that device B has now. The write to A waits until B has a different serial number.
* Port Q gets the address that port P has now, and an address can have only one port. The write to Q waits until the
  address is unlinked from P.

:func:`find_preconditions` finds these dependencies, and ``graph`` uses them to order the writes. If nothing in the plan
frees the value or the link, the source row gets an error during planning, instead of failing during the run.

In the code, a *draft* is a planned create or update.

A link has two *ends*, one on each object. In the second example, the port's ``addresses`` field is the write's *own
end*, and the address's ``port`` field is the *peer's end*. Port P is called the *holder*, because it has the address
now.
"""

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from typing import NamedTuple

from ledger.infrahub.composition import Composition
from ledger.plan.model import NODE_ID
from producers.errors import InvalidRowError
from producers.planner.extract.records import NodeRecord
from producers.planner.model import DesiredObject, Draft, End, ObjectId, PlanningContext
from producers.planner.problems import Problems
from producers.planner.writes.diff import Diff
from producers.planner.writes.links import (
    LimitedEnd,
    LinkChange,
    find_wanted_links,
    has_limit,
    is_required_by_peer,
    iter_limited_ends,
    list_link_changes,
)
from producers.planner.writes.unique import UniqueValues


class AwaitedWrite(NamedTuple):
    """A write that must come first, with the field of the waiting write that depends on it."""

    field: str
    draft: Draft


@dataclass(frozen=True, slots=True)
class Preconditions:
    """What each draft waits for. A draft that waits for nothing has no entry.

    Attributes:
        awaited_writes: The writes that must release something first.
        awaited_deletes: The nodes that must be deleted first, each with the field that depends on the delete.
        ends_to_unlink_early: The ends that must give up their old peers first, such as the ``addresses`` of port P.
        unique_values: Who has each unique value before and after the plan.
    """

    awaited_writes: Mapping[Draft, Sequence[AwaitedWrite]]
    awaited_deletes: Mapping[Draft, Mapping[NodeRecord, str]]
    ends_to_unlink_early: Set[End]
    unique_values: UniqueValues


class _Wait(NamedTuple):
    """A field's dependency on another object's write or delete. The other write may have to unlink an end."""

    draft: Draft
    field: str
    releaser_id: ObjectId
    unlinked_end: End | None = None


def find_preconditions(
    context: PlanningContext, diff: Diff, deleted_ids: Set[str], problems: Problems
) -> Preconditions:
    """Return what each draft waits for, and add an error to each row whose write Infrahub can never accept.

    ``deleted_ids`` are the nodes that the plan deletes, which releases their values and links.
    """
    reporter = _Reporter(context, diff, problems)
    unique_values = UniqueValues(context.schema, context.destination, diff.drafts, deleted_ids)
    waits = _check_links(context, diff, deleted_ids, problems)
    for draft in diff.drafts:
        waits += _check_unique_values(draft, unique_values, reporter)

    drafts = {draft.desired.id: draft for draft in diff.drafts}
    awaited_writes: dict[Draft, list[AwaitedWrite]] = {}
    awaited_deletes: dict[Draft, dict[NodeRecord, str]] = {}
    for wait in waits:
        if wait.releaser_id in deleted_ids:
            awaited_deletes.setdefault(wait.draft, {})[context.destination.nodes[wait.releaser_id]] = wait.field
        else:
            awaited_writes.setdefault(wait.draft, []).append(AwaitedWrite(wait.field, drafts[wait.releaser_id]))

    ends_to_unlink_early = {wait.unlinked_end for wait in waits if wait.unlinked_end}
    if awaited_deletes:  # Otherwise all deletes come last, when every link has been given up anyway.
        ends_to_unlink_early.update(_list_ends_with_deleted_peers(diff.drafts, deleted_ids))
    return Preconditions(awaited_writes, awaited_deletes, ends_to_unlink_early, unique_values)


def _list_ends_with_deleted_peers(drafts: Sequence[Draft], deleted_ids: Set[str]) -> list[End]:
    """Return the optional relationships that give up a deleted peer, because that delete waits for them.

    An address may move from a deleted interface to its replacement, which cannot exist before that delete. The address
    must then be unlinked first, and linked to the new interface later.
    """
    ends = []
    for draft in drafts:
        for name in draft.list_changed_links():
            peers = draft.node.get_pointers(name) if draft.node else ()
            if draft.desired.kind.relationships[name].optional and any(peer.id in deleted_ids for peer in peers):
                ends.append((draft.desired.id, name))
    return ends


class _Reporter:
    """Adds an error to the rows whose writes can never be accepted."""

    def __init__(self, context: PlanningContext, diff: Diff, problems: Problems) -> None:
        self._nodes = context.destination.nodes
        self._objects = diff.objects
        self._composition = Composition(context.schema)
        self._problems = problems

    def add_error(self, draft: Draft, name: str, subject: str, problem: str, advice: str) -> None:
        """Report that a field cannot be written, which skips its row. Errors with one ``subject`` are grouped."""
        if self._problems.is_skipped(draft.record):  # The first problem of a row often causes the others.
            return
        label = _describe_with_current_name(draft.desired)
        if self.is_cable_end(draft, name):
            message = f"{label} cannot be connected: {problem}."
        else:
            message = f"Field {name!r} of {label} cannot be written: {problem}."
        self._problems.add_error(draft.record, InvalidRowError(message, next_action=advice), f"{name} {subject}")

    def is_cable_end(self, draft: Draft, name: str) -> bool:
        """Return whether a field is the list of a cable's ports."""
        return name in draft.desired.kind.relationships and self._composition.has_cable_ends(draft.row.kind, name)

    def has_row(self, object_id: ObjectId) -> bool:
        """Return whether this source has a row for an object."""
        return object_id in self._objects

    def describe(self, object_id: ObjectId) -> str:
        """Return the name of an object for use in an error about a different object."""
        if item := self._objects.get(object_id):
            return _describe_with_current_name(item) if NODE_ID in item.row.ref.identity else item.row.peer_label
        node = self._nodes.get(object_id)
        return object_id if node is None else node.label


def _describe_with_current_name(item: DesiredObject) -> str:
    """Return an object's label, with its present name if a document or a revert declares it.

    Documents and reverts name an object by its future key, or only by its id if another object has that key.
    """
    if item.record.origin and item.node is not None and item.node.ref is not None:
        return item.record.describe(item.node.ref)
    return item.row.label


# Links. A write changes a link from its own end, but the rules of the peer's end decide whether Infrahub accepts it.


def _check_links(context: PlanningContext, diff: Diff, deleted_ids: Set[str], problems: Problems) -> list[_Wait]:
    """Check each added or removed link separately, and then check the links that share a peer's end together."""
    reporter = _Reporter(context, diff, problems)
    changes: list[LinkChange] = []
    for draft in diff.drafts:
        for name in draft.list_changed_links():
            changes += list_link_changes(context, draft, name)
    wanted_links = find_wanted_links(diff, changes)

    waits = []
    remaining = []
    for change in changes:
        if change.peer_id in deleted_ids and is_required_by_peer(change.own_end, change.peer_end):
            # A device stops listing a deleted interface, which must keep its device for as long as it exists.
            waits.append(_wait_for_peer(change))
        elif _contradicts_peer(change, wanted_links) and not _is_never_created(diff.objects[change.peer_id], problems):
            problem = f"{reporter.describe(change.peer_id)} contradicts it in {change.peer_end.name}"
            advice = "make both ends agree, or set only one of them"
            reporter.add_error(change.draft, change.own_end.name, "contradicts its reverse", problem, advice)
        else:
            remaining.append(change)

    for end in iter_limited_ends(context, diff, remaining, wanted_links, deleted_ids):
        waits += _check_removals(end, deleted_ids, reporter)
        waits += _check_additions(end, deleted_ids, reporter)
    return waits


def _wait_for_peer(change: LinkChange) -> _Wait:
    return _Wait(change.draft, change.own_end.name, change.peer_id, unlinked_end=change.peer_end_id)


def _is_never_created(peer: DesiredObject, problems: Problems) -> bool:
    return peer.node is None and problems.is_skipped(peer.record)


def _contradicts_peer(change: LinkChange, wanted_links: Mapping[End, Set[ObjectId]]) -> bool:
    """Return whether the peer's own row disagrees, as when port Q adds an address whose row names port P."""
    if change.peer_end_id not in wanted_links:
        return False
    is_wanted = change.object_id in wanted_links[change.peer_end_id]
    return is_wanted != change.is_added


def _check_removals(end: LimitedEnd, deleted_ids: Set[str], reporter: _Reporter) -> list[_Wait]:
    """Check the writes that remove the only link of a mandatory end, such as a site that stops listing a device.

    The device's own update must move it to another site first. Without that update, the write can never be accepted.
    """
    if end.capacity != 1 or end.relationship.optional:
        return []
    if end.peer_has_write:
        return [_wait_for_peer(removal) for removal in end.removals.values()]

    peer, name = reporter.describe(end.peer_id), end.relationship.name
    if end.peer_id in deleted_ids:
        # ``_check_links`` has already handled sites whose end is optional, so this site's end is mandatory. Infrahub
        # refuses the delete while the link exists, and refuses the write while the device exists.
        problem = f"{peer} can be neither deleted nor unlinked first, because both ends of the link are mandatory"
        advice = "keep the linked object, or make one end of the relationship optional in the schema"
    else:
        problem = f"{peer} would lose its mandatory {name}"
        advice = f"map the {name} of the linked object instead of this field"
    for removal in end.removals.values():
        reporter.add_error(removal.draft, removal.own_end.name, "is required by its peer", problem, advice)
    return []


def _check_additions(end: LimitedEnd, deleted_ids: Set[str], reporter: _Reporter) -> list[_Wait]:
    """Let the additions to a full end wait until its holders have left, or report that too few of them leave."""
    peak = len(end.holders | end.additions.keys())  # If all additions came before any holder has left.
    if peak <= end.capacity:
        return []
    if len(end.final_holders) > end.capacity:
        _report_full_end(end, reporter)
        return []

    leaving_holders = sorted(end.holders - end.final_holders)
    waits = []
    for addition in end.additions.values():
        waits += [_wait_for_capacity(end, addition, holder, deleted_ids) for holder in leaving_holders]
    return [wait for wait in waits if wait is not None]


def _wait_for_capacity(end: LimitedEnd, addition: LinkChange, holder: ObjectId, deleted_ids: Set[str]) -> _Wait | None:
    """Make port Q wait until the address leaves port P, through a write to the address or to P, or P's delete."""
    removal = end.removals.get(holder)
    # If Q has a limit too, the address's write may wait for capacity in Q, which would be a cycle. Prefer P's write.
    prefers_removal = removal is not None and has_limit(addition.own_end)
    if end.peer_has_write and not prefers_removal:
        return _wait_for_peer(addition)
    if removal is not None:
        return _Wait(addition.draft, addition.own_end.name, holder, unlinked_end=(holder, removal.own_end.name))
    if holder in deleted_ids:
        return _Wait(addition.draft, addition.own_end.name, holder)
    return None  # The address's row omits P but has no write, so the plan has nothing to wait for.


def _report_full_end(end: LimitedEnd, reporter: _Reporter) -> None:
    peer, name = reporter.describe(end.peer_id), end.relationship.name
    limit = f"one {name}" if end.capacity == 1 else f"{end.capacity} links in {name}"
    advice = "correct this row, or remove the other link first"
    if not end.peer_maps_end and len(end.additions) == 1:
        advice = f"{advice}. To let the sync move such links, map the {name} of the linked object instead"
    first, second = sorted(end.final_holders)[:2]
    for addition in end.additions.values():
        other_id = second if addition.object_id == first else first
        other = reporter.describe(other_id)
        draft, field = addition.draft, addition.own_end.name
        if reporter.is_cable_end(draft, field):
            cable_advice = "correct the port, or remove the other cable from its source or from Infrahub"
            if not reporter.has_row(other_id):
                cable_advice += ". If you have removed its row already, first correct the other problems with cables"
            reporter.add_error(draft, field, "has a taken peer", f"{peer} is also used by {other}", cable_advice)
        else:
            problem = f"{peer} can have only {limit}, and is also linked to {other}"
            reporter.add_error(draft, field, "has a taken peer", problem, advice)


# Unique values


def _check_unique_values(draft: Draft, unique_values: UniqueValues, reporter: _Reporter) -> list[_Wait]:
    """Make a draft wait until its new unique values are released. Report an error if another object keeps one."""
    waits = []
    for value in unique_values.list_taken(draft):
        fields = value.constraint.fields
        # A create can take a value without sending any of its fields, through their defaults.
        changed = [name for name in fields if name in draft.changed] or list(fields)
        other = next((holder for holder in unique_values.get_final_holders(value) if holder != draft.desired.id), None)
        if other is not None and draft.node is not None:  # For a create, ``check_collisions`` reports this.
            problem = f"{', '.join(fields)} must be unique, and {reporter.describe(other)} has the same value"
            reporter.add_error(
                draft, changed[0], "is not unique", problem, "correct the value of one of the two objects"
            )
        for releaser_id in unique_values.list_releasers(value):
            # Any of the fields can be the one that waits. If two objects swap values, only a field that can be null
            # for a while breaks the cycle, so prefer that.
            name = next((name for name in changed if unique_values.can_be_null(draft, name)), changed[0])
            waits.append(_Wait(draft, name, releaser_id))
    return waits
