"""List the changes made in a period, with one row for each written field (ADR 0054).

Each row says what was written, by whom, why, and with whose approval.

A change that was made on another branch appears in the default branch's history at the time of the merge. For example,
a run changes the serial number of ``sw1`` on a branch on Monday, and the branch is merged on Tuesday. The default
branch then has one change, whose ``written_at`` is Monday and whose ``time`` is Tuesday. The change appears in
Tuesday's report, and Monday's report stays the same.
"""

import json
from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from itertools import pairwise
from typing import Any, Protocol, Self

from pydantic import Field

from ledger.audit.bounds import Bound, find_latest_event, resolve_period
from ledger.audit.history.choices import find_choices_of_writes, list_chosen_writes
from ledger.audit.history.components import find_components
from ledger.audit.history.links import list_link_changes
from ledger.audit.history.lookup import Notify, find_nodes, require_known_kind
from ledger.audit.history.people import find_person
from ledger.audit.history.reasons import build_reason_pattern, find_itemised_runs
from ledger.audit.history.resumptions import find_resumption, list_resumed_periods, read_starts
from ledger.audit.history.signoff import Signoff
from ledger.audit.history.write_details import (
    BranchPosition,
    ConflictChoice,
    FoundName,
    IsMappingChanged,
    IsOldChecked,
    OldValue,
    OldValueAuthor,
    OutcomePosition,
    SourceEdits,
    Triggerers,
    WriteAction,
)
from ledger.core.errors import NotFoundError, TamperingError, UsageError
from ledger.core.principal import Principal
from ledger.core.text import with_close_match
from ledger.database.connections import Record
from ledger.database.log import BindingRow
from ledger.lifecycle.run import Run
from ledger.plan.canonical import object_key, same_bytes
from ledger.plan.describe import SENSITIVE, has_peers, mask_fields, mask_value
from ledger.plan.masking import Maskable
from ledger.plan.records import asserted_fields
from ledger.plan.selectors import Identity, ObjectSelector, parse_selector
from ledger.store.changes import WHOLE_LOG, ChangeKey, LoggedRun, Period, Selection, WrittenField
from ledger.store.history import Node, RecordedMerge
from ledger.store.ledger import Ledger
from ledger.store.runs import RunFilter

PAGE_SIZE = 2000


@dataclass(frozen=True, slots=True)
class ChangeFilter:
    """The changes that a user asks for. A change must match every field that is set.

    Attributes:
        start, end: The first and the last position or time.
        actor: The name of a person who is behind a run or has resumed it, proven or claimed, of a user of its
            source, or of the person who chose a value in a conflict. See ``find_person`` for its forms.
        selector: The object. Changes to its components are included.
        reason: Whole words in the reason of such a person, or in a source's message, from ``parse_reason``.
            :mod:`ledger.audit.history.reasons` says which changes they select.
    """

    start: Bound | None = None
    end: Bound | None = None
    source: str | None = None
    kind: str | None = None
    actor: str | None = None
    selector: ObjectSelector | None = None
    reason: str | None = None

    def __post_init__(self) -> None:
        # A pasted name often brings spaces along, and no source or kind has any.
        if self.source is not None:
            object.__setattr__(self, "source", self.source.strip())
        if self.kind is not None:
            object.__setattr__(self, "kind", self.kind.strip())

    def with_object(self, terms: Sequence[str | Identity]) -> Self:
        """Return the filter for the object that ``terms`` name, as in ``parse_selector``. ``kind`` helps to find it."""
        selector = parse_selector(terms)
        if self.kind is not None and selector.kind not in (None, self.kind):
            raise UsageError("The object's kind does not match the filter.", next_action="give only one kind")
        return replace(self, selector=replace(selector, kind=selector.kind or self.kind))


class FieldChange(Maskable):
    """One field that a run has written, or may have written."""

    time: datetime = Field(
        description="When the ledger recorded the write. If the write was merged from another branch, this is "
        "when the ledger recorded the merge."
    )
    action: WriteAction
    kind: str
    name: str = Field(
        description="The object's name, as given in the plan. If the change is a side effect of deleting another "
        "object, this is the latest known name instead."
    )
    found_name: FoundName
    field: str | None = Field(
        description="The name of the field. Null if the write tried to create the object and the outcome is "
        "unknown. In that case, `new` contains all fields."
    )
    old: OldValue
    new: Any
    is_old_known: bool
    is_old_checked: IsOldChecked
    edit_author: OldValueAuthor = None
    choice: ConflictChoice = None
    source_edits: SourceEdits = Field(default_factory=list)
    peer_ids: list[str | None] | None = Field(description="The node ID of each linked object in `new`, where known.")
    confirmed: bool = Field(
        description="Whether the write is known to have taken effect. False if the outcome is unknown."
    )
    source: str
    run_id: str
    reason: str
    is_mapping_changed: IsMappingChanged = False
    committer: Principal
    triggered_by: Triggerers = Field(default=[])
    approver: Principal | None
    releaser: Principal | None = Field(
        description="Who confirmed the changes after a safety check made them wait."
        " This decision does not satisfy an approval rule."
    )
    approval_reason: str | None = Field(
        default=None, description="The reason that was given for approving or accepting the changes."
    )
    resumption: Signoff | None = Field(default=None, description="Who last resumed the run before this write, and why.")
    merge: RecordedMerge | None
    written_at: datetime
    node_id: str | None
    node_key: str = Field(description="The key that identifies the object in URLs.")
    url: str
    branch: str
    position: OutcomePosition
    branch_position: BranchPosition
    run_binding_id: int = Field(description="The ID of the destination to which the run was committed.")
    log_binding_id: int = Field(description="The ID of the destination whose event log records the write's outcome.")

    @property
    def logged_run(self) -> LoggedRun:
        """The change's run. The run id alone is ambiguous, because a plan can be committed to several branches."""
        return LoggedRun(self.log_binding_id, self.run_id)

    @property
    def key(self) -> ChangeKey:
        """The change's place in the history."""
        return ChangeKey(self.position, self.branch_position, self.node_key, self.field or "")

    def mask(self) -> Self:
        """Return a copy with secrets masked."""
        if self.field is None:
            return self.model_copy(update={"new": mask_fields(self.new)})
        old, new = mask_value(self.field, self.old), mask_value(self.field, self.new)
        if old is self.old and new is self.new:  # As for most changes, of which a report can have millions.
            return self
        peer_ids = None if new == SENSITIVE else self.peer_ids
        return self.model_copy(update={"old": old, "new": new, "peer_ids": peer_ids})


class _OldAndNew(Protocol):
    """A written field, in the history of a period or of an object."""

    @property
    def old(self) -> Any: ...

    @property
    def new(self) -> Any: ...

    @property
    def is_old_checked(self) -> bool: ...


def label_equal_values(change: _OldAndNew) -> str | None:
    """Return the note to show instead of a checked old value that equals the new one, or else None."""
    if not change.is_old_checked or not same_bytes(change.old, change.new):
        return None
    if SENSITIVE in json.dumps(change.new):  # Any two masked values look equal.
        return None
    # The old value of a link has only the name of its peer, and the new peer may have taken over that name.
    return "same name" if has_peers(change.new) else "unchanged"


async def resolve_filter(
    ledger: Ledger, bindings: Sequence[BindingRow], where: ChangeFilter, notify: Notify | None = None
) -> list[Selection]:
    """Return what a filter selects in each binding, as far as the tables include its log.

    ``notify`` is as in ``find_nodes``.

    Raises:
        NotFoundError: The ledger has no such object, kind, source or person. A typo must not look like a quiet month.
        UsageError: The period ends before it starts.
    """
    binding_ids = [binding.id for binding in bindings]
    _require_order(where.start, where.end)
    await require_known_kind(ledger, binding_ids, where.kind)
    await _require_known_source(ledger, where.source)
    actor = None if where.actor is None else await find_person(ledger, where.actor)
    nodes = [] if where.selector is None else await find_nodes(ledger, binding_ids, where.selector, notify)
    pattern = None if where.reason is None else build_reason_pattern(where.reason)
    resumed_periods = await list_resumed_periods(ledger, actor, pattern)

    selections = []
    for binding in bindings:
        selection = await _select_period(ledger, binding, where.start, where.end)
        selection = replace(selection, source=where.source, kind=where.kind, actor=actor, reason_pattern=pattern)
        if nodes:
            selection = await select_nodes(ledger, selection, nodes)
        chosen_writes = await list_chosen_writes(ledger, selection)
        selection = replace(selection, chosen_writes=chosen_writes, resumed_periods=resumed_periods)
        selections.append(replace(selection, itemised_runs=await find_itemised_runs(ledger, selection)))
    return selections


async def _select_period(ledger: Ledger, binding: BindingRow, start: Bound | None, end: Bound | None) -> Selection:
    parts = await resolve_period(ledger, binding, start, end)
    projected = await ledger.projections.get_position(binding.id)
    if not parts:
        # The report of a quiet period still shows the rules that were in force.
        position = await find_latest_event(ledger, binding, end)
        return Selection(binding, after=position, until=min(position, projected))

    lag = 0
    for part in parts:
        first_missing = max(part.first, projected + 1)
        lag += max(part.last - first_missing + 1, 0)
    gaps = [Period(earlier.last + 1, later.first - 1) for earlier, later in pairwise(parts)]
    return Selection(binding, after=parts[0].first - 1, until=min(parts[-1].last, projected), lag=lag, gaps=gaps)


def _require_order(start: Bound | None, end: Bound | None) -> None:
    are_positions_reversed = isinstance(start, int) and isinstance(end, int) and start > end
    are_times_reversed = isinstance(start, datetime) and isinstance(end, datetime) and start > end
    if are_positions_reversed or are_times_reversed:
        raise UsageError("The period ends before it starts.", next_action="swap the start and the end")


async def _require_known_source(ledger: Ledger, source: str | None) -> None:
    if source is None:
        return
    known = await ledger.changes.list_run_sources()
    if source not in known:
        raise NotFoundError(
            f"The ledger has no run of the source {with_close_match(source, known)}.",
            next_action="check the name in the list of runs",
        )


async def select_nodes(ledger: Ledger, selection: Selection, nodes: Sequence[Node]) -> Selection:
    """Return a selection that is limited to some objects, their components and the writes that change their links."""
    keys = [node.key for node in nodes]
    components = await find_components(ledger, selection.binding.id, keys)
    keys += [component.node.key for component in components]
    names = await ledger.history.list_node_names(selection.binding.id, keys)
    keys += [name.object_key.hex() for name in names]
    keys += [object_key(node.kind, node.identity).hex() for node in nodes]  # They may be from another binding.
    periods = {item.node.key: list(item.periods) for item in components if WHOLE_LOG not in item.periods}

    parts = {component.node.key: component for component in components}
    unlimited_keys = set(keys) - periods.keys()
    for change in await list_link_changes(ledger, selection.binding.id, [*nodes, *(item.node for item in components)]):
        position = change.write.position
        is_selected = change.node_id not in parts or parts[change.node_id].includes(position)
        if is_selected and change.peer.key not in unlimited_keys:
            keys.append(change.peer.key)
            periods.setdefault(change.peer.key, []).append(Period(position, position))
    holders = [node for node in nodes if node.binding_id == selection.binding.id]
    return replace(selection, node_keys=keys, node_periods=periods, is_name_shared=len(holders) > 1)


async def list_changes(
    ledger: Ledger,
    selection: Selection,
    *,
    after: ChangeKey | None = None,
    limit: int = PAGE_SIZE,
    newest_first: bool = False,
) -> list[FieldChange]:
    """Return the selected changes that follow a key, oldest first or newest first.

    Raises:
        TamperingError: The tables contradict each other.
    """
    rows = await ledger.changes.list_rows(selection, after, limit, newest_first=newest_first)
    if not rows:
        return []
    runs = await load_runs(ledger, {LoggedRun(row["log_id"], row["run_id"]) for row in rows})
    merge_positions = {row["position"] for row in rows if row["branch_position"]}
    merges = {
        merge.position: merge for merge in await ledger.history.list_merges(selection.binding.id, merge_positions)
    }
    remapped = await ledger.changes.find_plans_with_changed_mapping({run.plan_checksum for run in runs.values()})
    origins = {logged: _describe_origin(run, selection.binding, remapped) for logged, run in runs.items()}
    written = [WrittenField.from_row(row) for row in rows if row["action"] in ("create", "update")]
    choices = await find_choices_of_writes(ledger, selection.binding.id, written)
    starts = await read_starts(ledger, runs.keys())
    changes = []
    for row in rows:
        run = LoggedRun(row["log_id"], row["run_id"])
        merge = merges.get(row["position"])
        choice = choices.get(WrittenField.from_row(row)) if choices else None
        resumption = find_resumption(starts[run], row["branch_position"] or row["position"])
        changes.append(
            FieldChange(**_decode_row(row), **origins[run], merge=merge, choice=choice, resumption=resumption)
        )
    return changes


async def iter_pages(ledger: Ledger, selections: Iterable[Selection]) -> AsyncIterator[list[FieldChange]]:
    """Yield all selected changes in pages that are not empty, oldest first within each binding."""
    for selection in selections:
        after = None
        while page := await list_changes(ledger, selection, after=after, limit=PAGE_SIZE):
            yield page
            after = page[-1].key


async def load_runs(ledger: Ledger, wanted: Collection[LoggedRun]) -> dict[LoggedRun, Run]:
    """Return runs with their decisions, even if those are in another log. Raise ``TamperingError`` if one is gone."""
    found = await ledger.runs.list_all(RunFilter(run_ids=[logged.run_id for logged in wanted]), limit=None)
    runs = {LoggedRun(run.outcome_binding_id, run.run_id): run for run in found}
    for logged in wanted:
        if logged not in runs:
            raise build_missing_row_error(f"run {logged.run_id}")
    return {logged: runs[logged] for logged in wanted}


def _describe_origin(run: Run, binding: BindingRow, remapped_plans: Collection[str]) -> dict[str, Any]:
    return {
        "source": run.source,
        "reason": run.reason,
        "is_mapping_changed": run.plan_checksum in remapped_plans,
        "committer": run.committer,
        "triggered_by": run.triggered_by,
        "approver": run.approver,
        "releaser": run.releaser,
        "approval_reason": run.approval_reason,
        "run_binding_id": run.binding_id,
        "log_binding_id": run.outcome_binding_id,
        "url": binding.url,
        "branch": binding.branch,
    }


def _decode_row(row: Record) -> dict[str, Any]:
    if row["kind"] is None:
        raise build_missing_row_error(f"node {row['node_id']}")
    values = dict(row.items())
    values["is_old_known"] = row["old"] is not None
    values["old"] = None if row["old"] is None else json.loads(row["old"])
    values["new"] = json.loads(row["new"])
    values["edit_author"] = None if row["edit_author"] is None else json.loads(row["edit_author"])
    values["source_edits"] = json.loads(row["source_edits"] or "[]")
    if row["node_id"] is None:  # An unconfirmed create comes with the line of its plan.
        values["field"] = None
        values["new"] = asserted_fields(values["new"])
    return values


def build_missing_row_error(subject: str) -> TamperingError:
    """Return the error for a run or a node that the log has, and the tables do not."""
    return TamperingError(f"The ledger's tables lack the {subject}.", next_action="run `apply-ledger verify`")
