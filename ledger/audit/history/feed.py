"""Build the messages of the change feed, which describe each operation and summarise each run (ADR 0014).

A message's *subject* identifies its operation or run. A message with a higher *revision* replaces earlier messages
about the same subject.

For example, Infrahub's response to an update of ``sw1`` is lost. The writer later checks Infrahub, and finds that the
update was applied. The events on the left produce the messages on the right::

    7  operation.unknown   the operation: unknown, revision 7
    8  run.interrupted     the run: 1 unknown, revision 8
    9  write.observed      the operation: applied, revision 9
                           the run: 1 applied, revision 9

Messages are built from the ledger's history tables, which keep only the corrected outcome. The feed may lag behind, and
read event 7 when event 9 already exists. Event 7 then produces the corrected message, with revision 9. Event 9 repeats
that message with the same message id.

Each branch has its own messages. When a branch is merged, its operations are published again for the default branch if
their outcome is "applied" or "unknown". The repeated messages keep their subjects, so a consumer that stores one
message per subject counts each operation only once.
"""

import hashlib
import json
import uuid
from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Sequence
from datetime import datetime
from itertools import chain
from typing import Annotated, Any, NamedTuple, cast

from pydantic import Field, WithJsonSchema

from ledger.audit.history.changes import PAGE_SIZE, FieldChange, build_missing_row_error, list_changes
from ledger.audit.history.links import list_peer_kinds, read_link_ends
from ledger.audit.history.signoff import Signoff
from ledger.core.models import Position, View
from ledger.core.principal import Principal
from ledger.database.log import BindingRow
from ledger.events.bodies.operations import Effect
from ledger.events.catalog import EVENT_KINDS, RUN_END_KINDS, EventKind
from ledger.events.commit import NAMESPACE
from ledger.events.envelope import StoredEvent
from ledger.events.run_state import RunState
from ledger.lifecycle.run import Run, derive_status
from ledger.ownership.link_ends import LinkEnds
from ledger.plan.canonical import canonical_json_text
from ledger.plan.coverage import SourceEdit, merge_source_edits
from ledger.plan.describe import escape_name
from ledger.store.changes import ChangeKey, LoggedRun, Selection
from ledger.store.feed import DecidingAttempt
from ledger.store.history import Action, Order, Outcome, RecordedMerge
from ledger.store.ledger import Ledger
from ledger.store.runs import RunFilter

_MERGE_PAGE_SIZE = 500
_MAX_REASON_LENGTH = 2000
"""Every operation repeats the reasons of its run, each of which can have 64 KiB."""

_PEER_SCHEMA = {
    "title": "Peer",
    "description": "A single linked object, under the name that it had when the write was planned.",
    "type": "object",
    "properties": {
        "peer_kind": {"type": "string"},
        "identity": {
            "type": "object",
            "description": "The key fields of the linked object, or only its `id`. A key field can itself be a link.",
        },
    },
    "required": ["identity", "peer_kind"],
    "additionalProperties": False,
}
_VALUE_SCHEMAS = [
    _PEER_SCHEMA,
    {"title": "Peers", "description": "A relationship of cardinality many.", "type": "array", "items": _PEER_SCHEMA},
    {
        "title": "Empty",
        "description": "An attribute without a value, or a relationship of cardinality one without a linked object.",
        "type": "null",
    },
    {"title": "Attribute", "description": "Any other JSON value."},
]
_FieldValue = Annotated[Any, WithJsonSchema({"anyOf": _VALUE_SCHEMAS})]


class ObjectChange(View):
    """What an operation did to one object. Names can change, so follow its links by `peer_ids`."""

    kind: str
    name: str = Field(examples=["Juniper / MX80"])
    node_id: str | None = Field(
        description="The object's ID in Infrahub. Null if the operation did not succeed in creating the object, "
        "and the ledger has no earlier record of the object."
    )
    action: Action = Field(description="The type of change. `unlink` means that a linked object was deleted.")
    before: dict[str, _FieldValue] | None = Field(
        default=None,
        description="The previous values of the fields that were written, where known. Null if `action` is `create`.",
    )
    after: dict[str, _FieldValue] | None = Field(
        default=None,
        description="The new values of the written fields. Other fields are not included. Null for a delete.",
    )
    unchecked_fields: list[str] = Field(
        default=[],
        description="The fields whose value in `before` was copied from the plan, and not verified against Infrahub.",
    )
    peer_ids: dict[str, list[str | None]] = Field(
        default={},
        description="For each relationship in `after`, the Infrahub IDs of the linked objects, in the same order "
        "as in `after`. The IDs are always in a list, even for a single link. An ID is null if the "
        "ledger does not know the object.",
    )
    reverse_fields: dict[str, dict[str, str]] = Field(
        default={},
        description="For each relationship in `after`, the name of the relationship that points back from the "
        "linked object. The names are keyed by the linked object's kind.",
    )
    source_edits: list[SourceEdit] = Field(
        default=[], description="Who changed the source row, as reported by the source."
    )


class FeedMessage(View):
    """The fields that all messages of the change feed have."""

    id: uuid.UUID = Field(description="The ID of the message. The ID stays the same if the message is delivered again.")
    subject: str = Field(
        description="An identifier of the operation or run that this message describes. Combine it with `url` to "
        "get a unique key. The subject does not change when a branch is merged."
    )
    revision: Position = Field(
        description="The version of the message. If several messages have the same `subject`, keep the message "
        "with the highest revision. If revisions are equal, keep the message that arrived last."
    )
    time: datetime = Field(
        description="The time at which the ledger recorded the reported event. That event is an operation's "
        "outcome, a merge or the end of a run."
    )
    url: str
    branch: str
    source: str
    run_id: str
    actor: str = Field(
        description="The name of the person or program that committed the plan. See `committer` for details."
    )
    committer: Principal
    approver: Principal | None
    releaser: Principal | None = Field(
        description="Who confirmed the changes after a safety check made them wait."
        " This decision does not satisfy an approval rule."
    )
    reason: str = Field(description=f"The reason for the run, truncated to {_MAX_REASON_LENGTH:,} characters.")
    approval_reason: str | None = Field(
        description="The reason that was given for approving or accepting the changes. It is truncated like `reason`."
    )


class Part(View):
    """A piece of the values of an operation that is too large for one message."""

    number: int = Field(ge=1)
    count: int = Field(ge=1)
    sha256: str = Field(
        description="The SHA-256 digest of the complete text, after the `text` of all parts is joined. Every part "
        "has the same digest."
    )
    text: str = Field(
        description="One fragment of a message that was split into parts. Join the fragments in sequence to get a "
        "JSON object. That object contains the fields that are empty in the split message."
    )


class OperationMessage(ObjectChange, FeedMessage):
    """An operation and its checked outcome. `before` and `after` are both null if it failed or was skipped."""

    operation_id: str
    attempt: int = Field(
        description="Which attempt at the operation this message reports. An operation can be attempted more than once."
    )
    outcome: Outcome = Field(
        description="The result of the operation. `unknown`: the write may or may not have been applied. `skipped`: a"
        " delete was recorded but not executed."
    )
    effect: Effect | None = Field(
        description="If Infrahub did not confirm the write, the result of checking afterwards whether it was applied."
    )
    error: str | None = Field(description="The code of the error, if Infrahub did not confirm the write.")
    error_message: str | None = Field(
        default=None, description="The error message, including Infrahub's reason. Secrets are masked."
    )
    choices: dict[str, Signoff] = Field(
        default={}, description="For each field, who resolved a conflict in favour of the written value, and why."
    )
    cascade: list[ObjectChange] = Field(default=[], description="The other objects that a delete removed or unlinked.")
    merge: RecordedMerge | None = Field(
        description="The merge that brought the change into this branch from another branch."
    )
    part: Part | None = Field(
        default=None,
        description="If the operation's values are split across several messages, this is the part in this message.",
    )


class RunMessage(FeedMessage):
    """The summary of a run, sent each time the run ends.

    Each operation on this branch is counted once, by its checked outcome.
    """

    status: RunState = Field(
        description="How the run ended. The status becomes `failed` if a later check finds that an unconfirmed write"
        " had no effect."
    )
    planned: int
    applied: int
    failed: int
    unknown: int
    skipped: int
    proposal_branch: str | None = Field(
        description="The branch that was created for the run's Proposed Change, if any. The run's operations are "
        "counted in a separate message for that branch."
    )


class FeedEntry(NamedTuple):
    """A message, and the event that it is published for."""

    event: StoredEvent
    message: OperationMessage | RunMessage


async def iter_feed(
    ledger: Ledger, binding: BindingRow, events: Sequence[StoredEvent]
) -> AsyncIterator[list[FeedEntry]]:
    """Yield the messages for one or more consecutive events, in order. A page can be empty, and a merge can fill many.

    Raises:
        TamperingError: The tables do not match the log.
    """
    await ledger.projections.update(binding.id, until=events[-1].position)
    closings = [event.position for event in events if event.kind == EventKind.BRANCH_CLOSED]
    merges = {merge.position: merge for merge in await ledger.history.list_merges(binding.id, closings)}

    pending: list[StoredEvent] = []
    for event in events:
        pending.append(event)
        if event.position in merges:
            yield await _read_entries(ledger, binding, pending)
            pending = []
            async for page in _iter_merge(ledger, binding, merges[event.position]):
                yield [FeedEntry(event, message) for message in page]
    if pending:
        yield await _read_entries(ledger, binding, pending)


async def _read_entries(ledger: Ledger, binding: BindingRow, events: Sequence[StoredEvent]) -> list[FeedEntry]:
    attempts = await ledger.feed.list_deciding_attempts(binding.id, events[0].position - 1, events[-1].position)
    messages = await _describe_operations(ledger, binding, attempts, merge=None)
    operations = {attempt.event_position: message for attempt, message in zip(attempts, messages, strict=True)}

    entries: dict[uuid.UUID, FeedEntry] = {}  # An outcome and its check can give the same message.
    for event in events:
        if operation := operations.get(event.position):
            entries.setdefault(operation.id, FeedEntry(event, operation))
        if summary := await _summarize_run(ledger, binding, event):
            entries.setdefault(summary.id, FeedEntry(event, summary))
    return list(entries.values())


async def _iter_merge(
    ledger: Ledger, binding: BindingRow, merge: RecordedMerge
) -> AsyncIterator[list[OperationMessage]]:
    await ledger.projections.update(merge.branch_binding_id, until=merge.head_position)
    for after in range(merge.opened_position, merge.head_position, _MERGE_PAGE_SIZE):
        until = min(after + _MERGE_PAGE_SIZE, merge.head_position)
        writes = {}
        for attempt in await ledger.feed.list_deciding_attempts(merge.branch_binding_id, after, until):
            if attempt.outcome in ("applied", "unknown"):
                writes[attempt.position] = attempt
        yield await _describe_operations(ledger, binding, list(writes.values()), merge)


# Operations


async def _describe_operations(
    ledger: Ledger, binding: BindingRow, attempts: Sequence[DecidingAttempt], merge: RecordedMerge | None
) -> list[OperationMessage]:
    """Return a message for each attempt.

    The values are read after the attempts. A check that is projected in between can therefore affect only a message
    that says ``unknown``. The check's own message then replaces that message.
    """
    if not attempts:
        return []
    log_id = merge.branch_binding_id if merge else binding.id
    runs = {}
    for run_id in {attempt.run_id for attempt in attempts}:
        runs[run_id] = await _load_run(ledger, LoggedRun(log_id, run_id))
    places = [Order(merge.position, attempt.position) if merge else Order(attempt.position) for attempt in attempts]
    changes = await _load_changes(ledger, binding, places)
    kinds = {}
    for change in chain.from_iterable(changes.values()):
        kinds[change.node_key] = change.kind
        kinds |= list_peer_kinds(change.new, change.peer_ids)
    ends = await read_link_ends(ledger, binding.id, kinds)

    messages = []
    for attempt, place in zip(attempts, places, strict=True):
        messages.append(_build_operation(binding, runs[attempt.run_id], attempt, changes[place], merge, ends=ends))
    return messages


async def _load_changes(
    ledger: Ledger, binding: BindingRow, places: Collection[Order]
) -> dict[Order, list[FieldChange]]:
    """Return the history's changes at some places, without reading a long gap between two of them."""
    changes: dict[Order, list[FieldChange]] = {place: [] for place in places}
    selection = Selection(binding=binding, after=0, until=max(places).position)
    after = ChangeKey(0)
    for place in sorted(changes):
        while Order(after.position, after.branch_position) <= place:
            after = max(after, ChangeKey(place.position, place.branch_position))
            page = await list_changes(ledger, selection, after=after, limit=PAGE_SIZE)
            for change in page:
                found_at = Order(change.position, change.branch_position)
                if found_at in changes:
                    changes[found_at].append(change.mask())
            if len(page) < PAGE_SIZE:
                return changes
            after = page[-1].key
    return changes


def _build_operation(
    binding: BindingRow,
    run: Run,
    attempt: DecidingAttempt,
    changes: Sequence[FieldChange],
    merge: RecordedMerge | None,
    *,
    ends: LinkEnds,
) -> OperationMessage:
    own_changes = []
    cascade: dict[str, list[FieldChange]] = defaultdict(list)
    for change in changes:
        if attempt.action == "delete" and change.node_id != attempt.node_id:
            cascade[change.node_key].append(change)
        else:
            own_changes.append(change)

    if own_changes:
        target = _describe_object(own_changes, ends)
    else:
        kind = escape_name(attempt.kind)  # Nothing limits the kind of a delete that was only recorded.
        # The history has no row for an attempt that wrote nothing.
        edits = json.loads(attempt.coverage or "{}").get("source_edits", [])
        target = ObjectChange(
            kind=kind, name=attempt.name, node_id=attempt.node_id, action=attempt.action, source_edits=edits
        )

    subject = f"{merge.branch if merge else binding.branch}/{attempt.run_id}/{attempt.operation_id}"
    merge_position = merge.position if merge else None
    return OperationMessage(
        id=_derive_id(binding.url, subject, attempt.position, attempt.outcome, attempt.effect, merge_position),
        subject=subject,
        revision=attempt.revision,
        time=changes[0].time if changes else attempt.recorded_at,
        **_describe_origin(binding, run),
        **dict(target),
        operation_id=attempt.operation_id,
        attempt=attempt.attempt,
        outcome=attempt.outcome,
        effect=attempt.effect,
        error=attempt.error,
        error_message=attempt.message and attempt.message[:_MAX_REASON_LENGTH],
        choices=_collect_choices(own_changes),
        cascade=[_describe_object(object_changes, ends) for object_changes in cascade.values()],
        merge=merge,
    )


def _collect_choices(changes: Sequence[FieldChange]) -> dict[str, Signoff]:
    choices = {}
    for change in changes:
        if change.field is not None and change.choice is not None:
            reason = change.choice.reason[:_MAX_REASON_LENGTH]
            choices[change.field] = change.choice.model_copy(update={"reason": reason})
    return choices


def _describe_object(changes: Sequence[FieldChange], ends: LinkEnds) -> ObjectChange:
    """Join the changes that one operation made to the fields of one object."""
    before, after, peer_ids, reverse_fields = {}, {}, {}, {}
    unchecked_fields = []
    for change in changes:
        if change.field is None:  # An unconfirmed create has all of its fields in one change.
            after.update(change.new)
            continue
        after[change.field] = change.new
        if change.peer_ids is not None:
            peer_ids[change.field] = change.peer_ids
            if reverse := ends.get_reverse_fields(change.kind, change.field):
                reverse_fields[change.field] = dict(reverse)
        if change.is_old_known:
            before[change.field] = _get_old_value(change, ends)
            if not change.is_old_checked:
                unchecked_fields.append(change.field)

    first = changes[0]
    return ObjectChange(
        kind=first.kind,
        name=first.name,
        node_id=first.node_id,
        action=first.action,
        before=None if first.action == "create" else before,
        after=None if first.action == "delete" else after,
        unchecked_fields=unchecked_fields,
        peer_ids=peer_ids,
        reverse_fields=reverse_fields,
        source_edits=merge_source_edits(change.source_edits for change in changes),
    )


def _get_old_value(change: FieldChange, ends: LinkEnds) -> Any:
    """Return the old value in the shape of a new one. The plan of a delete has a list even for a single link."""
    has_one_peer = isinstance(change.old, list) and len(change.old) == 1
    if change.action == "delete" and has_one_peer and ends.is_single(change.kind, str(change.field)):
        return change.old[0]
    return change.old


def split_message(message: OperationMessage, max_bytes: int) -> list[OperationMessage]:
    """Spread the values of an operation over messages of at most ``max_bytes``. Each has all of the other fields."""
    emptied: dict[str, Any] = {"before": None, "after": None, "unchecked_fields": [], "peer_ids": {}, "cascade": []}
    if message.choices:  # Each has a reason, so together they can be long too.
        emptied["choices"] = {}
    text = json.dumps(message.model_dump(mode="json", include=set(emptied)), separators=(",", ":"))
    digest = hashlib.sha256(text.encode()).hexdigest()

    # The text is ASCII, so quoting it at most doubles its size. That leaves a third for the other fields.
    length = max_bytes // 3
    pieces = [text[start : start + length] for start in range(0, len(text), length)]
    parts = []
    for number, piece in enumerate(pieces, start=1):
        part = Part(number=number, count=len(pieces), sha256=digest, text=piece)
        part_id = _derive_id(str(message.id), digest, number)
        parts.append(message.model_copy(update={**emptied, "id": part_id, "part": part}))
    return parts


# Runs


async def _summarize_run(ledger: Ledger, binding: BindingRow, event: StoredEvent) -> RunMessage | None:
    """Return the summary of the run that an event ends, or whose last write it checks after the end."""
    can_change_summary = event.kind in RUN_END_KINDS or event.kind == EventKind.WRITE_OBSERVED
    if not can_change_summary or event.run_id is None:
        return None
    end = await ledger.feed.find_run_end(binding.id, event.run_id, event.position)
    if end is None:
        return None

    run = await _load_run(ledger, LoggedRun(binding.id, event.run_id))
    state = cast(RunState, EVENT_KINDS[EventKind(end.kind)].state)  # Every end has one.
    is_delivery = run.proposal is not None and run.binding_id == binding.id
    subject = f"{binding.branch}/{run.run_id}"
    return RunMessage(
        id=_derive_id(binding.url, subject, end.position, end.kind, end.revision),
        subject=subject,
        revision=end.revision,
        time=end.recorded_at,
        **_describe_origin(binding, run),
        status=derive_status(state, failed=end.failed),
        planned=run.planned,
        applied=end.applied,
        failed=end.failed,
        unknown=end.unknown,
        skipped=end.skipped,
        proposal_branch=run.proposal.branch if run.proposal and is_delivery else None,
    )


async def _load_run(ledger: Ledger, logged: LoggedRun) -> Run:
    """Return a run with its decisions. A proposal's decisions are in the log of the default branch."""
    for run in await ledger.runs.list_all(RunFilter(run_ids=[logged.run_id]), limit=None):
        if logged.log_id in (run.binding_id, run.outcome_binding_id):
            return run
    # That list leaves out a run that somebody has committed to a branch with the name of its proposal.
    unlisted = await ledger.runs.get(logged.log_id, logged.run_id)
    if unlisted is None:
        raise build_missing_row_error(f"run {logged.run_id}")
    return unlisted


def _describe_origin(binding: BindingRow, run: Run) -> dict[str, Any]:
    return {
        "url": binding.url,
        "branch": binding.branch,
        "source": run.source,
        "run_id": run.run_id,
        "actor": run.committer.name,
        "committer": run.committer,
        "approver": run.approver,
        "releaser": run.releaser,
        "reason": run.reason[:_MAX_REASON_LENGTH],
        "approval_reason": None if run.approval_reason is None else run.approval_reason[:_MAX_REASON_LENGTH],
    }


def _derive_id(*facts: str | int | None) -> uuid.UUID:
    return uuid.uuid5(NAMESPACE, canonical_json_text(["change", *facts]))
