"""Uses the source's change log to record who caused each change in a plan (ADR 0054).

Suppose that a plan updates the serial number of sw1 from B to C, and that NetBox has these log entries for sw1::

    Monday     Ada  serial: A -> B   CHG-70
    (a sync notes the end of the log, reads the rows, and writes the serial number B)
    Tuesday    bot  last_seen
    Wednesday  Bob  serial: B -> C   CHG-77

The plan attributes the update to Bob. Ada's entry is ignored, because she made her edit before the previous sync of sw1
read the source. The cutoff is the time of that read rather than the time of the write, because people keep editing
while a plan waits for a decision. ``row_history`` then works out which of the entries after the cutoff changed the
planned value.

If a delete cascades to other objects, the person who deleted each object is looked up separately. Suppose that Ben
deletes a port, and Cleo then deletes the switch. The plan has a single delete, which names Ben for the port and Cleo
for the switch.

This module runs after the planner has decided which changes to apply, hold for a decision or skip. The log entries
therefore cannot influence those decisions.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cache, partial
from itertools import chain
from typing import Any

from ledger.core.errors import ApplyLedgerError
from ledger.core.labelled_passwords import mask_passwords
from ledger.core.text import shorten_text
from ledger.plan.canonical import object_key
from ledger.plan.changes import Change
from ledger.plan.coverage import MAX_MESSAGE_LENGTH, MAX_SOURCE_EDITS, SourceEdit, select_source_edits
from ledger.plan.describe import SENSITIVE, escape_name
from ledger.plan.ids import TargetId
from ledger.plan.model import RemovedObject
from ledger.plan.values import is_blank, normal_form
from producers.cache import FullReadRequiredError
from producers.config.paths import ABSENT, get_path_value
from producers.config.transforms import apply_transforms
from producers.planner.authors.row_history import RowHistory
from producers.planner.extract.cells import convert_value
from producers.planner.extract.mapping import EntryMapping, FieldMapping
from producers.planner.extract.record_builder import select_transforms
from producers.planner.extract.records import SourceRecord
from producers.planner.extract.references import (
    PlainValues,
    Reference,
    RowId,
    UniqueId,
    join_name_parts,
    parse_references,
)
from producers.planner.extract.rows import RowSet, SourceRow, read_row_id
from producers.planner.extract.source import SourceSide
from producers.planner.model import Matches, PlanningContext
from producers.planner.pipeline import DecidedPlan
from producers.planner.run import PlanningRun
from producers.planner.triage.parts import PlanPart
from producers.sources.log_entries import PartialObject, RowEdit, RowKey, RowVersion
from producers.sources.pages import Row
from producers.sources.rest import LoggedSource


@dataclass(frozen=True, slots=True)
class _Origin:
    """The row behind a change, or behind the object ``member_id`` of its cascade. A delete has no record."""

    change: Change
    row: RowKey
    entry: EntryMapping
    record: SourceRecord | None = None
    member_id: str | None = None

    @property
    def node_key(self) -> str:
        """The node id or, for a create, the object key, under which an earlier object may have been written."""
        if self.member_id is not None:
            return self.member_id
        operation = self.change.merge_operations()
        return operation.destination_id or object_key(operation.kind, operation.identity).hex()


async def mark_source_edits(
    run: PlanningRun,
    context: PlanningContext,
    decided: DecidedPlan,
    *,
    source: LoggedSource,
    extracted: SourceSide,
    log_time: datetime | None,
    is_mapping_changed: bool,
) -> DecidedPlan:
    """Return the plan with the ``source_edits`` of its writes, and warn if they cannot all be read.

    ``log_time`` is the end of the log before the rows were read.
    """
    is_first_load = not context.ledger.fingerprints
    if is_first_load or run.request.find_read_times is None:
        return decided
    fetched_rows = run.source_cache.fetched_rows if run.source_cache else {}
    finder = _AuthorFinder(
        context, decided, source, extracted, log_time, fetched_rows=fetched_rows, is_mapping_changed=is_mapping_changed
    )
    origins = await run.reporter.run_in_thread(finder.list_origins)
    if not origins:
        return decided
    read_times = await run.request.find_read_times([origin.node_key for origin in origins])
    parts = await run.reporter.run_in_thread(finder.mark_parts, origins, read_times)
    if finder.failure is not None:
        run.warnings.append(f"Some changes may lack their author and ticket, because {finder.failure}.")
    return replace(decided, parts=parts)


class _AuthorFinder:
    def __init__(
        self,
        context: PlanningContext,
        decided: DecidedPlan,
        source: LoggedSource,
        extracted: SourceSide,
        log_time: datetime | None,
        *,
        fetched_rows: Mapping[tuple[str, str], Row],
        is_mapping_changed: bool,
    ) -> None:
        self.failure: str | None = None  # Why the search for authors has ended early.
        self._context = context
        self._decided = decided
        self._source = source
        self._extracted = extracted
        self._log_time = log_time
        self._fetched_rows = fetched_rows
        self._is_mapping_changed = is_mapping_changed
        self._updated_nodes: set[str] = set()
        self._updated_rows: dict[str, list[SourceRecord]] = defaultdict(list)  # By row id.
        self._get_read_ids = cache(self._collect_read_ids)
        self._get_server_filters = cache(source.list_value_filters)
        self._found: dict[TargetId, list[SourceEdit]] = {}
        self._found_in_cascades: dict[str, list[SourceEdit]] = {}  # By node id.
        self._judged_times: set[str] = set()  # The times of the entries that the log still has.

    # Which row is behind a change?

    def list_origins(self) -> list[_Origin]:
        origins = []
        for part in self._decided.parts:
            for change in part.content.writes:
                if change.action == "delete":
                    origins += [self._find_former_row(change, removed) for removed in change.cascade]
                else:
                    origins.append(self._find_row(change))
        return [origin for origin in origins if origin is not None]

    def _find_row(self, change: Change) -> _Origin | None:
        record = self._decided.records.get(change.target)
        if record is None:
            return None
        entry = record.entry
        is_one_of_identical_rows = record.row_id is None and not entry.for_each
        row_id = self._extracted.endpoint_ids[entry.endpoint][record.row_number - 1]
        if is_one_of_identical_rows or row_id is None:
            return None
        return _Origin(change, RowKey(self._source.get_type(entry.endpoint), str(row_id)), entry, record)

    def _find_former_row(self, change: Change, removed: RemovedObject) -> _Origin | None:
        """Return the row of an object that a delete removes. Only the source's last claim still has the row's id."""
        claim = self._context.claims.get_last_claim(removed.id)
        mapped = self._context.mapping.kinds.get(removed.kind)
        if claim is None or mapped is None or claim.issuer != self._context.sync.issuer:
            return None
        for entry in mapped.entries:
            has_server_ids = not entry.for_each and entry.id_paths == (("id",),)
            if has_server_ids and entry.row_set in claim.rows:
                row = RowKey(self._source.get_type(entry.endpoint), claim.rows[entry.row_set])
                return _Origin(change, row, entry, member_id=None if removed.id == change.target else removed.id)
        return None

    # Which entries have led to it?

    def mark_parts(self, origins: Sequence[_Origin], read_times: Mapping[str, datetime]) -> list[PlanPart]:
        for origin in origins:
            if origin.change.action == "update" and origin.record is not None:
                self._updated_nodes.add(origin.change.target)
                self._updated_rows[origin.row.id].append(origin.record)
        explained: list[tuple[_Origin, Mapping[RowEdit, Collection[str]]]] = []
        for origin, versions, current in self._read_histories(origins, read_times):
            recent = _drop_earlier(versions, read_times[origin.node_key])
            if origin.record is None:
                explained.append((origin, dict.fromkeys(self._explain_delete(origin, recent, current), ())))
            else:
                explained.append((origin, self._explain_write(origin, origin.record, recent, current)))
            self._judged_times.update(_format_time(edit.time) for _, edit in versions if edit is not None)
        self._credit_edits(explained)
        self._keep_expired_entries()
        self._credit_unlinks()

        parts = []
        for part in self._decided.parts:
            changes = [self._mark_change(change) for change in part.content.changes]
            parts.append(replace(part, content=replace(part.content, changes=changes)))
        return parts

    def _mark_change(self, change: Change) -> Change:
        source_edits = _select_latest(self._found.get(change.target, ()))
        cascade_edits = {}
        for member in change.cascade[1:]:
            cascade_edits[member.id] = _select_latest(self._found_in_cascades.get(member.id, ()))
        has_authors = bool(source_edits) or any(cascade_edits.values())
        if change.line is None or not has_authors:
            return change
        line = change.line.model_copy(update={"source_edits": source_edits, "cascade_edits": cascade_edits})
        return replace(change, line=line)

    def _read_histories(
        self, origins: Sequence[_Origin], read_times: Mapping[str, datetime]
    ) -> Iterator[tuple[_Origin, list[RowVersion], Row | None]]:
        """Yield each origin that has new entries, with the versions of its row, and with that row if it exists."""
        origins_by_row: dict[RowKey, list[_Origin]] = defaultdict(list)  # Several objects can come from one row.
        starts: dict[RowKey, datetime] = {}
        for origin in origins:
            if start := read_times.get(origin.node_key):
                origins_by_row[origin.row].append(origin)
                starts[origin.row] = min(start, starts.get(origin.row, start))

        progress = partial(self._context.progress, "reading the change log")
        try:
            for batch in self._source.change_log.read_versions(starts, progress=progress):
                edited = [origin for row in batch for origin in origins_by_row[row]]
                rows = self._read_current_rows(edited, batch)
                for origin in edited:
                    yield origin, batch[origin.row], rows.get((origin.entry.endpoint, origin.row.id))
        except FullReadRequiredError as exc:
            self.failure = exc.reason
        except ApplyLedgerError as exc:
            self.failure = f"a request for the edited rows failed: {exc.message.removesuffix('.')}; {exc.next_action}"

    def _read_current_rows(
        self, origins: Iterable[_Origin], versions: Mapping[RowKey, Sequence[RowVersion]]
    ) -> dict[tuple[str, str], Row]:
        """Return the rows that still exist, by endpoint and id.

        To save memory, the source read keeps only a few complete rows. The other rows are fetched again.
        """
        rows = {}
        ids_to_fetch: dict[str, set[str]] = defaultdict(set)
        for origin in origins:
            if _find_deletion(versions[origin.row]):
                continue
            key = (origin.entry.endpoint, origin.row.id)
            if key in self._fetched_rows and not self._is_edited_after_read(versions[origin.row]):
                rows[key] = self._fetched_rows[key]
            else:
                ids_to_fetch[origin.entry.endpoint].add(origin.row.id)
        for endpoint, row_ids in ids_to_fetch.items():
            for row in self._source.fetch_rows(endpoint, row_ids):
                rows[endpoint, str(row["id"])] = row
        return rows

    def _is_edited_after_read(self, versions: Sequence[RowVersion]) -> bool:
        if self._log_time is None:
            return True
        return any(edit is not None and edit.time > self._log_time for _, edit in versions)

    def _explain_write(
        self, origin: _Origin, record: SourceRecord, versions: Sequence[RowVersion], current: Row | None
    ) -> dict[RowEdit, list[str]]:
        change = origin.change
        is_create = change.action == "create"
        is_restore = is_create and change.line is not None and bool(change.line.undone_edits)
        if current is None or is_restore:
            return {}

        history = RowHistory(versions, current, self._log_time)
        first_edit = versions[0].edit
        creation = first_edit if first_edit and first_edit.action == "create" else None
        has_other_cause = self._may_have_other_cause(origin)
        admissions = set()  # The edits that have made the row pass the filters.
        if is_create:
            passes_filters = partial(self._passes_filters, origin)
            admissions = history.find_authors(passes_filters, True, has_changed=not (creation or has_other_cause))
            admissions |= self._explain_server_filters(origin, versions, is_selected=True)

        values = _FieldValues(self._context, self._decided.matches, change, record)
        written = [mapped for mapped in origin.entry.fields if is_create or mapped.name in change.observed]
        fields_by_edit: dict[RowEdit, list[str]] = defaultdict(list)
        for mapped in written:
            formula = partial(values.compute, mapped)
            planned, previous = values.get_planned(mapped), values.get_previous(mapped)
            authors = history.find_authors(formula, planned, previous, has_changed=not has_other_cause)
            is_original = not authors and planned != previous and history.starts_with(formula, planned)
            if is_original:
                authors = {*admissions, creation} if creation else admissions
            for edit in authors:
                fields_by_edit[edit].append(mapped.name)

        for fields in fields_by_edit.values():
            if is_create and len(fields) == len(written):
                fields.clear()  # It is about the whole object.
        return fields_by_edit

    def _explain_delete(self, origin: _Origin, versions: Sequence[RowVersion], current: Row | None) -> set[RowEdit]:
        if origin.row.id not in self._get_read_ids(origin.entry.endpoint):
            deletion = _find_deletion(versions)
            return {deletion} if deletion else self._explain_server_filters(origin, versions, is_selected=False)
        if current is None:  # It was deleted after the read, so that is not the cause.
            return set()
        history = RowHistory(versions, current, self._log_time)
        passes_filters = partial(self._passes_filters, origin)
        return history.find_authors(passes_filters, False, True, has_changed=not self._may_have_other_cause(origin))

    def _credit_edits(self, explained: Sequence[tuple[_Origin, Mapping[RowEdit, Collection[str]]]]) -> None:
        """Give each object the authors of its own entries, which are given with the fields that they explain.

        NetBox logs the message of a delete only for the object that the user has selected. The other entries of the
        same request get that message too, such as the delete of a switch's address, or the update of a trunk that
        loses a VLAN.
        """
        messages: dict[str | None, set[str]] = defaultdict(set)  # By request id.
        for origin, fields_by_edit in explained:
            for edit in fields_by_edit:
                if origin.record is None and edit.request_id and edit.message:
                    messages[edit.request_id].add(edit.message)

        for origin, fields_by_edit in explained:
            completed = {}
            for edit, fields in fields_by_edit.items():
                message = edit.message
                if not message and len(messages[edit.request_id]) == 1:
                    [message] = messages[edit.request_id]
                completed[edit._replace(message=message)] = fields
            source_edits = _build_edits(completed)
            if origin.member_id is None:
                self._found[origin.change.target] = source_edits
            else:
                self._found_in_cascades[origin.member_id] = source_edits

    def _may_have_other_cause(self, origin: _Origin) -> bool:
        """Return whether the mapping, or one of the row's old or new peers, has changed as well."""
        old_peer_ids = self._context.claims.get_baseline(origin.member_id or origin.change.target).list_peers()
        if self._is_mapping_changed or not self._updated_nodes.isdisjoint(old_peer_ids):
            return True
        if origin.record is None:
            return False
        for reference in chain.from_iterable(origin.record.references.values()):
            for peer in self._updated_rows.get(reference.text, ()):
                if isinstance(reference, RowId) and reference.accepts(peer.url_type, peer.entry.endpoint):
                    return True
        return False

    def _collect_read_ids(self, endpoint: str) -> set[str]:
        return set(map(str, self._extracted.endpoint_ids.get(endpoint, ())))

    def _passes_filters(self, origin: _Origin, row: Mapping[str, Any]) -> bool:
        """Return whether any entry takes an object of the origin's kind from a row. Filters on items do not count."""
        for entry in self._context.mapping.kinds[origin.entry.kind].entries:
            if entry.row_set != origin.entry.row_set:
                continue
            if entry.for_each or all(condition.matches(row) for condition in entry.filters):
                return True
        return False

    def _explain_server_filters(
        self, origin: _Origin, versions: Sequence[RowVersion], *, is_selected: bool
    ) -> set[RowEdit]:
        """Return the edits that have set or removed a value which a query parameter names, as in ``status=active``."""
        authors = set()
        for condition in self._get_server_filters(origin.entry.endpoint):
            history = RowHistory(versions, {condition.column: None}, self._log_time)
            authors |= history.find_authors(condition.matches, is_selected, not is_selected)
        return authors

    def _keep_expired_entries(self) -> None:
        """Copy the authors of expired log entries from a change's waiting request, which this plan may replace."""
        requested = {}
        for held in self._context.ledger.decisions.list_pending_changes():
            line = held.change.line
            if line is not None and (line.source_edits or line.cascade_edits):
                requested[held.change.fingerprint] = line
        if not requested:
            return

        for part in self._decided.parts:
            for change in part.content.writes:
                line = requested.get(change.fingerprint)
                if line is None:
                    continue
                self._found[change.target] = self._add_expired(self._found.get(change.target, []), line.source_edits)
                for member_id, edits in line.cascade_edits.items():
                    found = self._found_in_cascades.get(member_id, [])
                    self._found_in_cascades[member_id] = self._add_expired(found, edits)

    def _add_expired(self, found: Sequence[SourceEdit], requested: Iterable[SourceEdit]) -> list[SourceEdit]:
        kept = []
        for edit in requested:
            if edit.time in self._judged_times:
                continue
            unexplained = [name for name in edit.fields if not select_source_edits(found, name)]
            if unexplained or not found:
                kept.append(edit.model_copy(update={"fields": unexplained}))
        return [*kept, *found]

    def _credit_unlinks(self) -> None:
        """Give an unlink the authors of its peer's delete, unless the entries of its own row explain it."""
        deleted_by: dict[str, list[SourceEdit]] = {}
        for part in self._decided.parts:
            for change in part.content.changes:
                for member in change.cascade:
                    if member.id == change.target:
                        deleted_by[member.id] = self._found.get(change.target, [])
                    else:
                        deleted_by.setdefault(member.id, self._found_in_cascades.get(member.id, []))
        causes: dict[tuple[TargetId, str], list[SourceEdit]] = defaultdict(list)
        for unlink in self._decided.unlinks:
            if unlink.peer.id in deleted_by:
                causes[TargetId(unlink.node.id), unlink.field] += deleted_by[unlink.peer.id]

        for (target, name), inherited in causes.items():
            own = self._found.get(target, [])
            if not self._source.LOG_API.has_old_values:  # The row's next entry then seems to have removed the link.
                own = _withdraw_field(own, name, since=min((edit.time for edit in inherited), default=""))
            if not select_source_edits(own, name):
                own = [*own, *(edit.model_copy(update={"fields": [name]}) for edit in inherited)]
            self._found[target] = own


class _FieldValues:
    """The values of an object's fields in comparable form: as planned, as last written, and in any version of its row.

    A relationship is represented as a set. Peers from the last write appear as node ids, and other peers appear as the
    text of their references.
    """

    def __init__(self, context: PlanningContext, matches: Matches, change: Change, record: SourceRecord) -> None:
        self._context = context
        self._matches = matches
        self._record = record
        self._entry = record.entry
        self._node = context.destination.nodes.get(change.target)
        self._baseline = context.claims.get_baseline(change.target)
        self._previous_peers: dict[str, dict[str, list[str]]] = {}

    def get_planned(self, mapped: FieldMapping) -> Any:
        if mapped.attribute is not None:
            is_null = mapped.name in self._record.defaulted
            return None if is_null else _fold_blank(self._record.values.get(mapped.name))
        return self._identify_peers(mapped.name, self._record.references.get(mapped.name, ()))

    def get_previous(self, mapped: FieldMapping) -> Any:
        if self._node is None:
            return ABSENT
        if mapped.attribute is not None:
            return _fold_blank(self._baseline.values.get(mapped.name))
        return set(self._list_previous_peers(mapped.name))

    def compute(self, mapped: FieldMapping, columns: Mapping[str, Any]) -> Any:
        """Return the value that a row of the endpoint gives, or ``ABSENT`` if its list lacks the object's item."""
        row = SourceRow(columns, self._entry.endpoint, self._record.row_number)
        if not self._entry.for_each:
            return self._read_field(mapped, row)
        for item in RowSet([self._entry], is_text=False).expand(row):
            if not item.missing_levels and self._is_own_item(item):
                return self._read_field(mapped, item)
        return ABSENT

    def _is_own_item(self, item: SourceRow) -> bool:
        if self._record.row_id is not None:
            return read_row_id(item, self._entry.id_paths) == self._record.row_id
        for mapped in self._entry.fields:
            if mapped.name in self._entry.identifiers and self._read_field(mapped, item) != self.get_planned(mapped):
                return False
        return True

    def _read_field(self, mapped: FieldMapping, row: SourceRow) -> Any:
        if mapped.is_static:
            return self.get_planned(mapped)
        columns = row.columns
        if mapped.is_transformed:
            columns = apply_transforms(tuple(select_transforms(self._entry, [mapped])), columns)
        if len(mapped.paths) > 1:
            name = join_name_parts(self._context.mapping, mapped, columns)
            return self._identify_peers(mapped.name, [UniqueId(name)] if isinstance(name, str) else [])
        value = get_path_value(columns, mapped.path)
        if mapped.attribute is not None:
            if value is ABSENT:
                return None
            value = convert_value(_unwrap_choice(value), mapped, is_cell=False)
            if value is None and mapped.attribute.optional:  # A sync writes the null, although it shows as the default.
                return None
            return _fold_blank(normal_form(mapped.attribute, value, kind=self._entry.kind))

        if value is ABSENT:
            return set()
        if row.find_ancestor(value):
            return self.get_planned(mapped)
        value = convert_value(_unwrap_peers(value), mapped, is_cell=False)
        references = parse_references(value, many=True, field=mapped.name, plain=PlainValues("key", "id"))
        return self._identify_peers(mapped.name, references or ())

    def _list_previous_peers(self, name: str) -> Sequence[str]:
        if self._node is None:
            return []
        if name in self._node.one:
            peer_id = self._baseline.links.get(name)
            return [peer_id] if peer_id else []
        claim = self._context.claims.get_own_claim(self._node.id)  # The baseline has the peers of all sources.
        if claim is not None and name in claim.peers:
            return claim.peers[name]
        return [peer.id for peer in self._node.get_pointers(name)]

    def _identify_peers(self, name: str, references: Iterable[Reference]) -> set[str]:
        if name not in self._previous_peers:
            self._previous_peers[name] = self._index_previous_peers(name)
        peers = set()
        for reference in references:
            candidates = self._previous_peers[name].get(reference.text, ())
            node_ids = [node_id for node_id in candidates if self._has_type(node_id, reference)]
            peers.add(node_ids[0] if node_ids else reference.text)
        return peers

    def _index_previous_peers(self, name: str) -> dict[str, list[str]]:
        """Return the node ids of the last write's peers, by their row ids and by their names."""
        index = defaultdict(list)
        for node_id in self._list_previous_peers(name):
            row = self._matches.get_row(node_id)
            if row is not None and row.record.row_id is not None:
                index[row.record.row_id].append(node_id)
            ref = self._matches.get_final_ref(node_id)
            if ref is not None and list(ref.identity) == ["name"]:
                index[str(ref.identity["name"])].append(node_id)
        return index

    def _has_type(self, node_id: str, reference: Reference) -> bool:
        row = self._matches.get_row(node_id)
        if row is None or not isinstance(reference, RowId):
            return True
        return reference.accepts(row.record.url_type, row.record.entry.endpoint)


def _fold_blank(value: Any) -> Any:
    return None if is_blank(value) else value


def _unwrap_choice(value: Any) -> Any:
    if isinstance(value, list):
        return [_unwrap_choice(item) for item in value]
    return value["value"] if isinstance(value, PartialObject) else value


def _unwrap_peers(value: Any) -> Any:
    if isinstance(value, list):
        return [_unwrap_peers(item) for item in value]
    return value.to_reference() if isinstance(value, PartialObject) else value


def _drop_earlier(versions: Sequence[RowVersion], start: datetime) -> list[RowVersion]:
    """Return the versions after a time, preceded by the row as it was then."""
    kept: list[RowVersion] = []
    for version in versions:
        if version.edit is not None and version.edit.time <= start:
            kept = [RowVersion(version.columns, None)]
        else:
            kept.append(version)
    return kept


def _find_deletion(versions: Sequence[RowVersion]) -> RowEdit | None:
    for _, edit in versions:  # NetBox can log an update of a row after its deletion.
        if edit is not None and edit.action == "delete":
            return edit
    return None


def _build_edits(fields_by_edit: Mapping[RowEdit, Collection[str]]) -> list[SourceEdit]:
    edits = []
    for edit, fields in fields_by_edit.items():
        if edit.user:
            user = escape_name(edit.user)
            message = shorten_text(mask_passwords(edit.message, SENSITIVE), MAX_MESSAGE_LENGTH)
            edits.append(SourceEdit(user=user, time=_format_time(edit.time), message=message, fields=sorted(fields)))
    return edits


def _format_time(time: datetime) -> str:
    return time.isoformat(timespec="microseconds").replace("+00:00", "Z")


def _withdraw_field(edits: Iterable[SourceEdit], name: str, *, since: str) -> list[SourceEdit]:
    kept = []
    for edit in edits:
        others = [field for field in edit.fields if field != name]
        if edit.time < since:
            kept.append(edit)
        elif others:
            kept.append(edit.model_copy(update={"fields": others}))
    return kept


def _select_latest(edits: Iterable[SourceEdit]) -> list[SourceEdit]:
    distinct: dict[tuple[str, str], SourceEdit] = {}
    for edit in edits:  # One delete can unlink several fields.
        same = distinct.get((edit.time, edit.user), edit)
        distinct[edit.time, edit.user] = edit.model_copy(update={"fields": sorted({*same.fields, *edit.fields})})
    return [distinct[key] for key in sorted(distinct)[-MAX_SOURCE_EDITS:]]
