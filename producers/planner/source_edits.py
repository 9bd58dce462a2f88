"""Who changed a row in the source, according to its change log (ADR 0070).

Suppose that a plan updates the serial of sw1, and that NetBox has these entries for the device::

    Monday     ada  serial       CHG-70
    (a pass notes the end of the log, reads the rows, and writes ada's serial)
    Tuesday    bot  last_seen
    Wednesday  bob  serial       CHG-77

The update's coverage line gets bob's entry. That of ada precedes the read behind the last write, and that of the bot
changed no column from which the serial comes. It is the read that counts, and not the write: while a plan waits for an
approver, people go on editing.

This runs after triage, so the entries cannot influence what is applied, held or skipped.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cache

from ledger.core.text import shorten_text
from ledger.plan.canonical import object_key
from ledger.plan.changes import Change
from ledger.plan.coverage import MAX_MESSAGE_LENGTH, MAX_SOURCE_EDITS, SourceEdit
from ledger.plan.describe import escape_name
from ledger.plan.ids import TargetId
from producers.config.model import EntryTable, SyncConfiguration, TransformTable
from producers.config.paths import ColumnPath, split_path
from producers.config.transforms import find_transform_paths
from producers.planner.extract.records import SourceRecord
from producers.planner.extract.source import SourceSide
from producers.planner.model import PlanningContext
from producers.planner.pipeline import DecidedPlan
from producers.planner.run import PlanningRun
from producers.planner.triage.parts import PlanPart
from producers.sources.context import resolve_path
from producers.sources.log_entries import RowEdit, RowKey
from producers.sources.rest import LoggedSource

_CUSTOM_FIELDS = ("custom_fields",)


@dataclass(frozen=True, slots=True)
class _Columns:
    """The columns of an endpoint that a mapping entry reads.

    Attributes:
        by_field: Those from which each field comes.
        selecting: Those that decide whether a row gives a certain object: the columns of filters and identifiers.
    """

    by_field: Mapping[str, Collection[ColumnPath]]
    selecting: Collection[ColumnPath]


@dataclass(frozen=True, slots=True)
class _Origin:
    """The row behind a change."""

    change: Change
    row: RowKey
    columns: _Columns

    @property
    def node_key(self) -> str:
        """The node id or, for a create, the object key, under which an earlier object may have been written."""
        operation = self.change.merge_operations()
        return operation.destination_id or object_key(operation.kind, operation.identity).hex()


async def mark_source_edits(
    run: PlanningRun,
    context: PlanningContext,
    decided: DecidedPlan,
    *,
    source: LoggedSource,
    config: SyncConfiguration,
    extracted: SourceSide,
) -> DecidedPlan:
    """Return the plan with the ``source_edits`` of its writes. It stays without them if the log cannot be read."""
    is_first_load = not context.ledger.fingerprints
    if is_first_load or run.request.find_read_times is None:
        return decided
    finder = _OriginFinder(context, source, config, extracted)
    origins = await run.reporter.run_in_thread(finder.list_origins, decided)
    if not origins:
        return decided
    read_times = await run.request.find_read_times([origin.node_key for origin in origins])
    found = await run.reporter.run_in_thread(_read_edits, context, source, origins, read_times)
    found = await run.reporter.run_in_thread(_credit_unlinks, decided, found)
    parts = await run.reporter.run_in_thread(_mark_parts, context, decided.parts, found)
    return replace(decided, parts=parts)


# Which row is behind a change?


class _OriginFinder:
    def __init__(
        self, context: PlanningContext, source: LoggedSource, config: SyncConfiguration, extracted: SourceSide
    ) -> None:
        self._context = context
        self._source = source
        self._config = config
        self._extracted = extracted
        self._get_columns = cache(self._find_columns)

    def list_origins(self, decided: DecidedPlan) -> list[_Origin]:
        origins = []
        for part in decided.parts:
            for change in part.content.writes:
                if change.action == "delete":
                    origin = self._find_former_row(change)
                else:
                    origin = self._find_row(change, decided.records.get(change.target))
                if origin is not None:
                    origins.append(origin)
        return origins

    def _find_row(self, change: Change, record: SourceRecord | None) -> _Origin | None:
        if record is None:
            return None
        entry = record.entry
        is_one_of_identical_rows = record.row_id is None and not entry.for_each
        row_id = self._extracted.endpoint_ids[entry.endpoint][record.row_number - 1]
        if is_one_of_identical_rows or row_id is None:
            return None
        return _Origin(
            change, RowKey(self._source.get_type(entry.endpoint), str(row_id)), self._get_columns(entry.index)
        )

    def _find_former_row(self, change: Change) -> _Origin | None:
        """Return the row of a delete, whose id only the source's last claim still has."""
        claim = self._context.claims.get_last_claim(change.target)
        mapped = self._context.mapping.kinds.get(change.kind)
        if claim is None or mapped is None or claim.issuer != self._context.sync.issuer:
            return None
        for entry in mapped.entries:
            has_server_ids = not entry.for_each and entry.id_paths == (("id",),)
            if has_server_ids and entry.row_set in claim.rows:
                row = RowKey(self._source.get_type(entry.endpoint), claim.rows[entry.row_set])
                return _Origin(change, row, self._get_columns(entry.index))
        return None

    def _find_columns(self, index: int) -> _Columns:
        entry = self._config.schema_mapping[index]
        by_field = {}
        for mapped in entry.fields:
            if mapped.mapping is not None:
                by_field[mapped.name] = _trace_column(entry, split_path(mapped.mapping))

        selecting = {resolve_path(entry, split_path(condition.field)) for condition in entry.filters}
        for name in self._source.find_filtered_fields(str(entry.mapping)):
            selecting.add((name,))
        for name in self._context.mapping.kinds[entry.name].identifiers:
            selecting.update(by_field.get(name, ()))
        return _Columns(by_field, selecting)


def _trace_column(entry: EntryTable, path: ColumnPath) -> set[ColumnPath]:
    """Return the columns of the endpoint from which a value comes, through any transforms."""
    paths = {path}
    for transform in reversed(entry.transforms):  # A transform can use the result of an earlier one.
        results = {path for path in paths if path[0] == transform.field}
        if results:
            paths = (paths - results) | _list_inputs(transform)
    return {resolve_path(entry, path) for path in paths} - {()}


def _list_inputs(transform: TransformTable) -> set[ColumnPath]:
    paths = find_transform_paths(transform)
    inputs = paths - {path[:-1] for path in paths}  # Whoever reads site.name does not read all of site.
    if _CUSTOM_FIELDS in inputs:  # As in custom_fields.get('owner'). The other custom fields are not mapped.
        inputs.remove(_CUSTOM_FIELDS)
        inputs.update((*_CUSTOM_FIELDS, word) for word in re.findall(r"\w+", transform.expression))
    return inputs


# Which entries have led to it?


def _read_edits(
    context: PlanningContext, source: LoggedSource, origins: Sequence[_Origin], read_times: Mapping[str, datetime]
) -> dict[TargetId, list[SourceEdit]]:
    starts = {}
    starts_by_row: dict[RowKey, datetime] = {}  # Several objects can come from one row.
    for origin in origins:
        start = read_times.get(origin.node_key)
        if start is not None:
            starts[origin.change.target] = start
            starts_by_row[origin.row] = min(start, starts_by_row.get(origin.row, start))

    edits_by_row = source.change_log.read_edits(
        starts_by_row,
        ids_per_request=source.IDS_PER_REQUEST,
        progress=lambda done, total: context.progress("reading the change log", done, total),
    )
    found = {}
    for origin in origins:
        target = origin.change.target
        if target in starts:
            later = [edit for edit in edits_by_row.get(origin.row, ()) if edit.time > starts[target]]
            found[target] = _select_causes(origin, later)
    return found


def _select_causes(origin: _Origin, edits: Iterable[RowEdit]) -> list[SourceEdit]:
    action = origin.change.action
    causes = []
    for edit in edits:
        fields = _list_affected_fields(origin, edit)
        if edit.action == "create":
            is_about_object = action != "delete"
        elif edit.action == "delete":
            is_about_object = action == "delete"
        else:  # A row that enters or leaves a filter is created or deleted.
            is_about_object = action != "update" and edit.changes_any(origin.columns.selecting)
        if is_about_object or fields:
            cause = SourceEdit(
                user=escape_name(edit.user),
                time=edit.time.isoformat(timespec="microseconds").replace("+00:00", "Z"),
                message=shorten_text(edit.message, MAX_MESSAGE_LENGTH),
                fields=[] if is_about_object else fields,
            )
            causes.append(cause)
    return causes


def _list_affected_fields(origin: _Origin, edit: RowEdit) -> list[str]:
    """Return the fields that a change writes, and of which an edit has changed a column."""
    change = origin.change
    if change.action == "delete":
        return []
    written = change.observed if change.action == "update" else origin.columns.by_field
    return [name for name in sorted(written) if edit.changes_any(origin.columns.by_field.get(name, ()))]


def _credit_unlinks(
    decided: DecidedPlan, found: Mapping[TargetId, list[SourceEdit]]
) -> dict[TargetId, list[SourceEdit]]:
    """Add the entries of each delete to the updates that follow from it. The log has none for their own rows."""
    deleted_by: dict[str, TargetId] = {}
    for part in decided.parts:
        for change in part.content.changes:
            deleted_by.update((member.id, change.target) for member in change.cascade)
    fields: dict[tuple[TargetId, TargetId], set[str]] = defaultdict(set)
    for unlink in decided.unlinks:
        if unlink.peer.id in deleted_by:
            fields[TargetId(unlink.node.id), deleted_by[unlink.peer.id]].add(unlink.field)

    credited = dict(found)
    for (update, delete), names in fields.items():
        inherited = [edit.model_copy(update={"fields": sorted(names)}) for edit in found.get(delete, ())]
        credited[update] = [*inherited, *credited.get(update, ())]
    return credited


def _mark_parts(
    context: PlanningContext, parts: Sequence[PlanPart], found: Mapping[TargetId, list[SourceEdit]]
) -> list[PlanPart]:
    # A request can outlast the log's entries, and then be replaced. Its changes keep what is known about them.
    requested = {}
    for held in [*context.ledger.waiting, *context.ledger.proposed]:
        if held.change.line is not None and held.change.line.source_edits:
            requested[held.change.fingerprint] = held.change.line.source_edits

    marked_parts = []
    for part in parts:
        changes = []
        for change in part.content.changes:
            edits = found.get(change.target, [])
            if requested and change.operation is not None:
                edits = [*requested.get(change.fingerprint, ()), *edits]
            changes.append(_mark_change(change, edits))
        marked_parts.append(replace(part, content=replace(part.content, changes=changes)))
    return marked_parts


def _mark_change(change: Change, edits: Sequence[SourceEdit]) -> Change:
    if not edits or change.line is None:
        return change
    distinct = {(edit.time, edit.user): edit for edit in edits}
    latest = [distinct[key] for key in sorted(distinct)[-MAX_SOURCE_EDITS:]]
    return replace(change, line=change.line.model_copy(update={"source_edits": latest}))
