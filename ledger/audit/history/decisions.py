"""List the rejections and reopenings of a period, with one note for each object or field that they concern (ADR 0032).

For example, switch ``sw1`` disappears from the source, and grace rejects its delete::

    20  approval.requested   The plan deletes sw1 with its ports, and its cable.
    21  plan.rejected        Grace keeps them, for CHG-88.

Nothing is written, so the tables of writes know nothing of event 21. This module reads the rejected plan instead, a few
hundred lines at a time. :class:`~ledger.lifecycle.held_changes.HeldChange` says what the decision means for each
change, as it does for the planner. A decision stays in the history after it has ended.

A note is found by the person and the reason of its decision, and by those of the edit in the source that was rejected.
"""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from itertools import batched, groupby
from operator import attrgetter
from typing import Any, NamedTuple

from ledger.audit.history.claims import read_named_nodes
from ledger.audit.history.notes import DecidedChange, Note, NoteAction
from ledger.lifecycle.approvals import Approval, Decision
from ledger.lifecycle.held_changes import HeldChange, list_held_changes
from ledger.plan.canonical import Identity, object_key
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import DELETION, CoverageLine, EditAuthor, SourceEdit, select_source_edits
from ledger.plan.derived import omit_derived
from ledger.plan.describe import format_name, mask_value
from ledger.plan.model import NODE_ID
from ledger.store.changes import ChangeKey, Selection
from ledger.store.history import Node
from ledger.store.ledger import Ledger
from ledger.store.notes import DecidedLine, DecisionEvent

LINES_PER_QUERY = 500
_DECISIONS_PER_QUERY = 50


class _Object(NamedTuple):
    """An object as a plan names it. ``node_id`` is None for a new object, but not for one that was deleted by hand."""

    node_id: str | None
    kind: str
    identity: Identity


class _Subject(NamedTuple):
    """An object or a field whose change was rejected. The attributes are those of :class:`Note`."""

    item: _Object
    action: NoteAction
    change: DecidedChange
    field: str | None = None
    kept_value: Any = None
    rejected_value: Any = None
    edit_author: EditAuthor | None = None
    source_edits: Sequence[SourceEdit] = ()


@dataclass(frozen=True, slots=True)
class _DecisionScope:
    """A rejection or a reopening, and the changes of its plan that it concerns.

    Attributes:
        targets: The changes that it is limited to, or None if it is about the whole plan.
        freed_earlier: The changes that earlier reopenings have already freed.
    """

    event: DecisionEvent
    approval: Approval
    decision: Decision
    targets: Set[str] | None
    freed_earlier: Set[str]

    @property
    def is_reopening(self) -> bool:
        return self.decision is not self.approval.rejection

    def includes(self, target: str) -> bool:
        return (self.targets is None or target in self.targets) and target not in self.freed_earlier


async def iter_decisions(
    ledger: Ledger, selection: Selection, after: ChangeKey | None, *, newest_first: bool
) -> AsyncIterator[Note]:
    """Yield the selected notes of the decisions that follow a key. Those of one decision are in plan order."""
    events = await _list_selected_events(ledger, selection)
    if newest_first:
        events.reverse()
    for batch in batched(events, _DECISIONS_PER_QUERY, strict=False):
        # The page before can have ended within a decision, and even within the cascade of one delete.
        last_shown = after if after is not None and after.position == batch[0].position else None
        async for note in _iter_notes(ledger, selection, batch, last_shown.branch_position if last_shown else 0):
            was_shown = last_shown is not None and _is_same_line(note.key, last_shown)
            if note.key == last_shown:
                last_shown = None
            if not was_shown and selection.includes_object(note.node_key, note.kind, note.position):
                yield note


async def _list_selected_events(ledger: Ledger, selection: Selection) -> list[DecisionEvent]:
    """Return the decisions with the selected person and reason, or whose plans have an edit with what they lack."""
    selected = []
    incomplete = defaultdict(list)  # By the user and the pattern that an edit must have.
    for event in await ledger.notes.list_decisions(selection):
        user = None if event.has_person else selection.actor
        pattern = None if event.has_reason else selection.reason_pattern
        if user is None and pattern is None:
            selected.append(event)
        else:
            incomplete[user, pattern].append(event)

    for (user, pattern), events in incomplete.items():
        edited = await ledger.changes.find_edited_operations({event.plan_checksum for event in events}, user, pattern)
        for event in events:
            if operation_ids := edited.get(event.plan_checksum):
                selected.append(event._replace(operation_ids=frozenset(operation_ids)))
    return sorted(selected, key=attrgetter("position"))


def _is_same_line(key: ChangeKey, other: ChangeKey) -> bool:
    return (key.position, key.branch_position) == (other.position, other.branch_position)


async def _iter_notes(
    ledger: Ledger, selection: Selection, events: Sequence[DecisionEvent], first_ordinal: int
) -> AsyncIterator[Note]:
    """Yield the notes of some decisions, from an ordinal in the first one. Some may be about unselected objects."""
    binding_id = selection.binding.id
    scopes: dict[DecisionEvent, _DecisionScope | None] = {}
    while lines := await ledger.notes.list_lines(selection, events, first_ordinal, LINES_PER_QUERY):
        for index, own_lines in groupby(lines, attrgetter("plan_index")):
            event = events[index]
            if event not in scopes:
                scopes[event] = await _read_scope(ledger, binding_id, event)
            if scope := scopes[event]:
                for note in await _describe_lines(ledger, selection, scope, list(own_lines)):
                    yield note
        if len(lines) < LINES_PER_QUERY:
            return
        events, first_ordinal = events[lines[-1].plan_index :], lines[-1].ordinal + 1


async def _read_scope(ledger: Ledger, binding_id: int, event: DecisionEvent) -> _DecisionScope | None:
    """Return None for an event that has had no effect, such as a rejection of a request that had already ended."""
    approval = await ledger.approvals.get(binding_id, event.run_id)
    if approval is None or approval.rejection is None:
        return None
    decisions = {decision.position: decision for decision in (approval.rejection, *approval.reopenings)}
    decision = decisions.get(event.position)
    if decision is None:
        return None

    is_partial_reopening = decision is not approval.rejection and bool(decision.targets)
    targets = decision.named if is_partial_reopening else await ledger.approvals.find_named_scope(binding_id, approval)
    freed_earlier: set[str] = set()
    for reopening in approval.partial_lifts:
        if reopening.position < decision.position:
            freed_earlier.update(reopening.targets)
    return _DecisionScope(event, approval, decision, targets, freed_earlier)


async def _describe_lines(
    ledger: Ledger, selection: Selection, scope: _DecisionScope, lines: Sequence[DecidedLine]
) -> list[Note]:
    binding_id = selection.binding.id
    covered = sorted((line.coverage_ordinal, line.coverage) for line in lines if line.coverage)
    operations = [line.operation for line in lines if line.operation]
    part = await ledger.plans.read_part(binding_id, scope.event.run_id, operations, [text for _, text in covered])
    held_changes = await asyncio.to_thread(list_held_changes, scope.approval, part)

    subjects: list[tuple[int, _Subject]] = []
    write_lines = [line for line in lines if line.operation]
    for line, held in zip(write_lines, held_changes, strict=True):
        if scope.includes(held.target):
            subjects += [(line.ordinal, subject) for subject in _iter_write_subjects(held)]
    for line in lines:
        claim = ClaimChange.model_validate_json(line.claim) if line.claim else None
        if claim is not None and scope.includes(claim.node):
            subjects += [(line.ordinal, subject) for subject in _iter_claim_subjects(claim)]
    subjects = [(ordinal, subject) for ordinal, subject in subjects if _has_author(selection, scope.event, subject)]

    node_ids = {subject.item.node_id for _, subject in subjects if subject.item.node_id}
    nodes = await read_named_nodes(ledger, binding_id, node_ids)
    return [_build_note(selection, scope, ordinal, subject, nodes) for ordinal, subject in subjects]


def _has_author(selection: Selection, event: DecisionEvent, subject: _Subject) -> bool:
    statements = [(edit.user, edit.message) for edit in subject.source_edits]
    return selection.includes_change(statements, has_person=event.has_person, has_reason=event.has_reason)


def _iter_write_subjects(held: HeldChange) -> Iterator[_Subject]:
    if held.follows_kept_edit:  # Nobody has rejected it, so the next sync applies it.
        return
    operation, line = held.operation, held.change.line
    if operation.cascade is not None:
        for removed in omit_derived(operation.cascade):
            item = _Object(removed.id, removed.kind, removed.identity)
            yield _Subject(item, "kept", "delete", source_edits=_get_edits_of_delete(line, removed.id))
        return

    node_id = operation.destination_id or (line.recreates if line else None)
    item = _Object(node_id, operation.kind, operation.identity)
    actions: dict[str, NoteAction] = dict.fromkeys(held.decided_fields, "rejected")  # By field.
    actions.update(dict.fromkeys(held.kept_fields, "kept"))
    if line is None or not actions:  # It is a create, or its plan has no coverage report.
        edit_author = line.edit_authors.get(DELETION) if line else None
        action: NoteAction = "kept" if held.keeps_edit else "rejected"
        edits = line.source_edits if line else []
        yield _Subject(item, action, operation.action, edit_author=edit_author, source_edits=edits)
        return
    for field, action in actions.items():
        difference = line.differences[field]
        kept_value, rejected_value = mask_value(field, difference.observed), mask_value(field, difference.desired)
        edits = select_source_edits(line.source_edits, field)
        yield _Subject(item, action, "update", field, kept_value, rejected_value, line.edit_authors.get(field), edits)


def _get_edits_of_delete(line: CoverageLine | None, node_id: str) -> Sequence[SourceEdit]:
    """Return who has deleted an object of a cascade in the source. One without a list of its own has the root's."""
    return line.cascade_edits.get(node_id, line.source_edits) if line else ()


def _iter_claim_subjects(record: ClaimChange) -> Iterator[_Subject]:
    named = record.loss or record.claim
    identity = named.identity if named else None
    item = _Object(record.node, record.kind, identity or {NODE_ID: record.node})
    if record.loss is not None and not record.loss.is_rename:
        is_whole_object = not record.loss.fields
        if is_whole_object:  # A pruning sync would have deleted it after its grace period.
            yield _Subject(item, "kept", "release")
        for field in record.loss.fields:
            yield _Subject(item, "rejected", "release", field)
        return
    if not record.forced:
        yield _Subject(item, "rejected", "claim" if record.claim else "release")
    for field in record.forced:
        yield _Subject(item, "rejected", "claim", field)


def _build_note(
    selection: Selection, scope: _DecisionScope, ordinal: int, subject: _Subject, nodes: Mapping[str, Node]
) -> Note:
    item, decision, binding = subject.item, scope.decision, selection.binding
    # A plan has the name that the object would have got, and the ledger has the name that it has kept.
    node = nodes.get(item.node_id) if item.node_id else None
    return Note(
        time=decision.at,
        action="lifted" if scope.is_reopening else subject.action,
        kind=node.kind if node else item.kind,
        name=node.name if node else format_name(item.identity),
        field=subject.field,
        change=subject.change,
        kept_value=subject.kept_value,
        rejected_value=subject.rejected_value,
        edit_author=subject.edit_author,
        source_edits=list(subject.source_edits),
        principal=decision.principal,
        reason=decision.reason,
        source=scope.event.source,
        run_id=scope.event.run_id,
        node_id=item.node_id,
        node_key=item.node_id or object_key(item.kind, item.identity).hex(),
        url=binding.url,
        branch=binding.branch,
        position=decision.position,
        ordinal=ordinal,
        log_binding_id=binding.id,
    )
