"""Extraction of source rows: filtering, transforming and mapping them to records."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from ledger.core.attribute_kinds import ValueType
from ledger.core.errors import ApplyLedgerError, Finding, RefusalError
from ledger.core.schema import Attribute
from ledger.core.text import escape_text, format_count
from ledger.infrahub.errors import IncompleteExtractionError
from ledger.plan.canonical import canonical_value, same_bytes
from ledger.plan.errors import UnserializablePayloadValueError
from ledger.plan.masking import mask_quotes
from ledger.plan.report import EndpointRows
from ledger.plan.values import is_blank, matches_only_at_start, normal_form
from producers.config.markers import blank_cells, trim_cells
from producers.config.paths import (
    ABSENT,
    KEY_COLUMN,
    ColumnPath,
    UnreadableRow,
    count_parent_steps,
    find_keys,
    find_value,
    follow_path,
    get_path_value,
    is_unidentifiable,
    split_path,
)
from producers.config.secret_names import find_secret_key, is_secret, is_secret_column, may_be_secret
from producers.config.transforms import ROW_VARIABLE, CompiledTransform, apply_transforms, omit_unknown_results
from producers.errors import InvalidRowError, PlanningError, PlanRefusedError
from producers.planner.extract.cells import convert_for_filter, convert_value, find_unknown_cells
from producers.planner.extract.exclusions import Exclusions, list_key_fields
from producers.planner.extract.filtering import EntryFilters
from producers.planner.extract.mapping import CompiledMapping, EntryMapping, FieldMapping
from producers.planner.extract.parent_links import choose_parent_links, count_field_steps
from producers.planner.extract.records import (
    LinkPool,
    MissingList,
    SourceRecord,
    describe_typed_value,
    share_text,
)
from producers.planner.extract.references import (
    ParentRow,
    PlainValues,
    Reference,
    RowId,
    UniqueId,
    join_name_parts,
    parse_references,
)
from producers.planner.extract.rows import RowSet, SourceRow, read_row_id
from producers.planner.extract.snapshots import SnapshotSet
from producers.sources import Source
from producers.sources.context import RowObserver
from producers.sources.object_types import parse_type_name, parse_url_type

__all__ = ["ABSENT", "SourceSide", "get_path_value", "load_source", "select_transforms"]


@dataclass(slots=True)
class SourceSide:
    """The records extracted from a source.

    Attributes:
        exclusions: The rows that filters exclude, directly or with a parent.
        filtered: Their number, by entry index.
        has_list_filter: Whether the path of any filter has led through a list.
        rows: Row counts by row set.
        without_id: The number of selected rows that have no id, by entry index.
        extracted_entries: The indexes of the entries with a row that got through their filters and transforms.
        seen_fields: The ``(entry index, field)`` pairs for which at least one selected row has a column.
        missing_lists: The nested lists that rows lack, and the rows that cannot even be identified.
        unreadable_rows: For each row that cannot be read, a record that has only the error and is not planned.
        absent_columns: A warning for each list or filtered column that no row has.
        secrets: The column of each field that is seen to map a secret, by entry index and field.
        incomplete_read: Why rows may be missing although the read succeeded, as a clause. Deletes are then held.
        cleared: The number of values that transforms replaced with null, by entry index and column.
        endpoint_ids: The column ``id`` of each row of an endpoint, in order. The source's change log knows it by that.
    """

    exclusions: Exclusions
    records: list[SourceRecord] = field(default_factory=list)
    filtered: Counter[int] = field(default_factory=Counter)
    has_list_filter: bool = False
    rows: dict[str, EndpointRows] = field(default_factory=dict)
    without_id: Counter[int] = field(default_factory=Counter)
    extracted_entries: set[int] = field(default_factory=set)
    seen_fields: set[tuple[int, str]] = field(default_factory=set)
    missing_lists: list[MissingList] = field(default_factory=list)
    unreadable_rows: list[SourceRecord] = field(default_factory=list)
    absent_columns: list[str] = field(default_factory=list)
    secrets: dict[tuple[int, str], str] = field(default_factory=dict)
    incomplete_read: str | None = None
    cleared: Counter[tuple[int, str]] = field(default_factory=Counter)
    endpoint_ids: dict[str, list[Any]] = field(default_factory=dict)

    def collect_warnings(self, mapping: CompiledMapping) -> list[str]:
        """Return warnings about doubtful columns, values that block a merge, and an incomplete read."""
        warnings = [*self._warn_about_fields(mapping), *self.absent_columns, *self.warn_about_secrets(mapping)]
        warnings += [*self._warn_about_cleared(mapping), *self._warn_about_patterns(mapping)]
        if self.incomplete_read:
            warnings.append(f"Rows may be missing, so deletes wait for a decision: {self.incomplete_read}")
        return warnings

    def warn_about_secrets(self, mapping: CompiledMapping) -> Iterator[str]:
        """Yield a warning for each field that maps a secret."""
        kinds = {entry.index: entry.kind for entry in mapping.entries}
        for (index, name), column in sorted(self.secrets.items()):
            yield (
                f"schema_mapping.{index} ({kinds[index]}).{name}: {escape_text(column)} looks like a secret, which "
                "Infrahub would show and the ledger would keep for ever. Remove the field or, if it is no secret, set "
                "its refuse_secrets to false"
            )

    def _warn_about_fields(self, mapping: CompiledMapping) -> Iterator[str]:
        for entry in mapping.entries:
            if entry.index not in self.extracted_entries:
                continue
            for mapped in entry.fields:
                if (entry.index, mapped.name) in self.seen_fields:
                    continue
                if columns := _list_expected_columns(entry, mapped):
                    location = f"schema_mapping.{entry.index} ({entry.kind}).{mapped.name}"
                    yield f"{location}: no row of {entry.row_set} has {' or '.join(columns)}"

    def _warn_about_cleared(self, mapping: CompiledMapping) -> Iterator[str]:
        for (index, column), count in sorted(self.cleared.items()):
            entry = next(entry for entry in mapping.entries if entry.index == index)
            yield (
                f"schema_mapping.{index} ({entry.kind}).transforms: the result none clears {column} in "
                f"{format_count(count, 'row')}, where infrahub-sync would keep the value. If that is intended, give "
                "the result a new column name"
            )

    def _warn_about_patterns(self, mapping: CompiledMapping) -> Iterator[str]:
        with_pattern: dict[int, list[Attribute]] = {}  # By entry index.
        for entry in mapping.entries:
            attributes = [mapped.attribute for mapped in entry.fields]
            with_pattern[entry.index] = [attribute for attribute in attributes if attribute and attribute.regex]

        counts: Counter[str] = Counter()
        for record in self.records:
            for attribute in with_pattern[record.entry.index]:
                if matches_only_at_start(attribute, record.values.get(attribute.name)):
                    counts[f"{record.kind}.{attribute.name}"] += 1
        for name, count in sorted(counts.items()):
            yield (
                f"{name}: the schema's pattern matches only the start of {format_count(count, 'value')}. "
                "Infrahub stores such values, but refuses to merge a branch that has them"
            )


def load_source(
    source: Source,
    mapping: CompiledMapping,
    snapshots: SnapshotSet,
    progress: Callable[[int, int | None], None],
    on_row: RowObserver | None = None,
) -> SourceSide:
    """Read every mapped endpoint once. Errors in single rows are stored on their records.

    Args:
        source: The source plug-in.
        mapping: The compiled mapping.
        snapshots: Receives each selected row.
        progress: Called with the number of rows read and the total, if known.
        on_row: Is shown each row as it was read.

    Raises:
        IncompleteExtractionError: An id repeats, or the rows do not match the source's count.
        PlanRefusedError: A filter cannot see its value, or can never match it.
        ApplyLedgerError: The source cannot be read.
    """
    side = SourceSide(Exclusions(mapping))
    is_text = getattr(source, "YIELDS_TEXT", False)  # Every value is a string, as in a CSV file.
    row_sets_by_endpoint = _group_entries(mapping, is_text=is_text)
    total = _count_rows(source, row_sets_by_endpoint)
    filters = {entry.index: EntryFilters(entry, is_text=is_text) for entry in mapping.entries}
    builder = _RecordBuilder(mapping, side, filters, is_text=is_text)
    links = LinkPool()
    read: Counter[str] = Counter()
    left_out: Counter[str] = Counter()
    done = 0

    def read_endpoint(endpoint: str) -> Iterator[SourceRow]:
        nonlocal done
        for source_row in _read_rows(source, endpoint, is_trimmed=mapping.markers is not None):
            side.endpoint_ids.setdefault(endpoint, []).append(source_row.columns.get("id"))
            if on_row is not None:
                on_row(endpoint, source_row.columns)
            yield source_row
            done += 1
            progress(done, max(total, done) if total else total)  # The source may have grown since it was counted.

    for endpoint, row_sets in row_sets_by_endpoint.items():
        source_rows = builder.set_aside_unidentifiable(read_endpoint(endpoint))
        for row_set, row in _expand_rows(source_rows, row_sets, filters):
            if row.missing_levels:
                side.missing_lists += builder.build_missing_lists(row_set.entries, row)
                continue
            records = builder.build_records(row_set.entries, row)
            for record in records:
                record.references = links.share(record.references)
                side.records.append(record)
            read[row_set.name] += 1
            left_out[row_set.name] += not records
        for row_set in row_sets:
            side.rows[row_set.name] = EndpointRows(read=read[row_set.name], left_out=left_out[row_set.name])
            if row_set.lacks_list:
                side.absent_columns.append(f"No row has the list that for_each names in {row_set.name}")

    side.absent_columns += _check_filters(filters.values())
    side.has_list_filter = any(entry_filters.crosses_list for entry_filters in filters.values())
    side.incomplete_read = getattr(source, "incomplete_read", None)  # A source knows this only after the read.
    _exclude_dependants(side)
    snapshots.add_source_records(side.records)
    return side


def _exclude_dependants(side: SourceSide) -> None:
    """Take out the rows that cannot do without an excluded one, and count them as filtered."""
    dependants = side.exclusions.exclude_dependants(side.records)
    side.missing_lists = [missing for missing in side.missing_lists if not side.exclusions.exclude_list(missing)]
    if not dependants:
        return
    side.records = [record for record in side.records if record not in dependants]
    side.without_id -= Counter(record.entry.index for record in dependants if record.row_id is None)
    side.filtered.update(record.entry.index for record in dependants)

    row_sets = {record.position: record.entry.row_set for record in dependants}
    for record in side.records:  # Another entry may still map the row.
        row_sets.pop(record.position, None)
    for row_set, count in Counter(row_sets.values()).items():
        rows = side.rows[row_set]
        side.rows[row_set] = EndpointRows(read=rows.read, left_out=rows.left_out + count)


def _expand_rows(
    source_rows: Iterable[SourceRow], row_sets: Sequence[RowSet], filters: Mapping[int, EntryFilters]
) -> Iterator[tuple[RowSet, SourceRow]]:
    """Yield the rows of each row set in their order, once its filters have observed enough to decide about them."""
    waiting: dict[RowSet, list[SourceRow]] = {row_set: [] for row_set in row_sets}
    own_filters = {row_set: [filters[item.index] for item in row_set.entries if item.filters] for row_set in row_sets}
    for source_row in source_rows:
        for row_set, rows in waiting.items():
            for row in row_set.expand(source_row):
                rows.append(row)
                if row.missing_levels:
                    continue
                for entry_filters in own_filters[row_set]:
                    entry_filters.observe(row.columns)
            if not any(entry_filters.needs_more_rows for entry_filters in own_filters[row_set]):
                yield from ((row_set, row) for row in rows)
                rows.clear()
    for row_set, rows in waiting.items():
        yield from ((row_set, row) for row in rows)


def _check_filters(filters: Iterable[EntryFilters]) -> list[str]:
    """Return the warnings of the filters, or raise ``PlanRefusedError`` if any could not see its value."""
    warnings: list[str] = []
    findings: list[Finding] = []
    for entry_filters in filters:
        warnings += entry_filters.iter_warnings()
        for error in entry_filters.iter_errors():
            findings += error.findings
    if findings:
        raise PlanRefusedError(
            f"{format_count(len(findings), 'filter')} cannot be applied, so there is no plan.",
            findings=findings,
            next_action="correct the configuration or the source, and plan again",
        )
    return warnings


def _group_entries(mapping: CompiledMapping, *, is_text: bool) -> dict[str, list[RowSet]]:
    """Return the row sets of each endpoint."""
    entries_by_name: dict[str, list[EntryMapping]] = {}
    for entry in mapping.entries:
        entries_by_name.setdefault(entry.row_set, []).append(entry)
    row_sets: dict[str, list[RowSet]] = {}
    for entries in entries_by_name.values():
        row_sets.setdefault(entries[0].endpoint, []).append(RowSet(entries, is_text=is_text))
    return row_sets


def _count_rows(source: Source, endpoints: Iterable[str]) -> int | None:
    """Return the number of rows in all endpoints, or None if one cannot tell. A missing endpoint fails here, early."""
    counts = [source.count(endpoint) for endpoint in endpoints]
    known = [count for count in counts if count is not None]
    return sum(known) if len(known) == len(counts) else None


def _read_rows(source: Source, endpoint: str, *, is_trimmed: bool) -> Iterator[SourceRow]:
    """Yield an endpoint's rows, numbered from 1, checking for a wrong total."""
    # Count again, because the source may have changed while other endpoints were read.
    expected = None if getattr(source, "VERIFIES_READS", False) else source.count(endpoint)
    number = 0
    for number, columns in enumerate(source.rows(endpoint), start=1):
        yield SourceRow(trim_cells(columns) if is_trimmed else columns, endpoint, number)
    if expected is not None and number != expected:
        raise IncompleteExtractionError(
            f"The source endpoint {endpoint} returned {number} rows after counting {expected}, "
            "which makes the read unreliable.",
            next_action="plan again when the source is idle",
        )


class _RecordBuilder:
    """Turns rows into records, and notes in ``side`` what the warnings and later errors need."""

    def __init__(
        self, mapping: CompiledMapping, side: SourceSide, filters: Mapping[int, EntryFilters], *, is_text: bool
    ) -> None:
        self._mapping = mapping
        self._side = side
        self._filters = filters
        self._is_text = is_text
        self._endpoints_with_lists = {entry.endpoint for entry in mapping.entries if entry.for_each}
        self._has_row_column: dict[int, bool] = {}  # By entry index, as in the first row that the entry has selected.
        self._suspects = {entry.index: _list_suspected_secrets(entry) for entry in mapping.entries}
        self._key_readers = {entry.index: _select_key_readers(mapping, entry) for entry in mapping.entries}
        self._parent_links: dict[tuple[int, int], list[FieldMapping]] = {}  # By entry index and missing levels.
        self._unreadable_positions: set[str] = set()

    def build_records(self, entries: Iterable[EntryMapping], row: SourceRow) -> list[SourceRecord]:
        """Return a record for each entry whose filters select a row."""
        candidates = [self._build_record(entry, row) for entry in entries]
        records = [record for record in candidates if record is not None]
        if records:
            self._note_if_unreadable(records[0].entry, row)
        return records

    def build_missing_lists(self, entries: Iterable[EntryMapping], placeholder: SourceRow) -> list[MissingList]:
        """Return the list that a placeholder stands for, once for each entry that might select its items."""
        position = placeholder.get_real_row().position
        lists = []
        for entry in entries:
            if not self._excludes_all_items(entry, placeholder):
                lists.append(MissingList(entry, position, self._read_parent_links(entry, placeholder)))
                self._note_if_unreadable(entry, placeholder.get_real_row())
        return lists

    def set_aside_unidentifiable(self, rows: Iterable[SourceRow]) -> Iterator[SourceRow]:
        """Yield the rows that have cells. Any other is a missing list for each entry, whatever its filters."""
        for row in rows:
            if not is_unidentifiable(row.columns):
                yield row
                continue
            for entry in self._mapping.entries:
                if entry.endpoint == row.row_set:
                    self._side.missing_lists.append(MissingList(entry, row.position, links={}, is_unreadable_row=True))
                    self._note_if_unreadable(entry, row)

    def _note_if_unreadable(self, entry: EntryMapping, row: SourceRow) -> None:
        """Note the error of an unreadable row, once for all the entries that might select it."""
        if not isinstance(row.columns, UnreadableRow) or row.position in self._unreadable_positions:
            return
        self._unreadable_positions.add(row.position)
        origin = row.position
        if KEY_COLUMN in row.columns:
            origin += f", host {escape_text(row.columns[KEY_COLUMN])}"
        self._side.unreadable_rows.append(SourceRecord(entry, row.number, errors=(row.columns.error,), origin=origin))

    def _excludes_all_items(self, entry: EntryMapping, placeholder: SourceRow) -> bool:
        """Return whether a filter such as that on ``_parent.status`` decides without seeing an item."""
        convert = convert_for_filter if self._is_text else None
        for condition in entry.filters:
            if count_parent_steps(condition.path) < placeholder.missing_levels:
                continue
            found = follow_path(placeholder.columns, condition.path)
            if not found.values or any(isinstance(value, Mapping | list) for value in found.values):
                continue  # The filter may be unable to see its value, and there may be no item that shows it.
            with suppress(InvalidRowError):
                if not condition.accepts(found, convert):
                    return True
        return False

    def _read_parent_links(
        self, entry: EntryMapping, placeholder: SourceRow
    ) -> dict[str, tuple[Reference, ...] | None]:
        key = entry.index, placeholder.missing_levels
        if key not in self._parent_links:
            self._parent_links[key] = choose_parent_links(self._mapping, entry, placeholder.missing_levels)
        fields = self._parent_links[key]

        columns = placeholder.columns
        if any(mapped.is_transformed for mapped in fields):
            for transform in entry.transforms:
                with suppress(InvalidRowError):  # Most transforms need an item.
                    columns = apply_transforms((transform,), columns)

        record = SourceRecord(entry, placeholder.number)
        links: dict[str, tuple[Reference, ...] | None] = {}
        for mapped in fields:
            if count_field_steps(mapped) < placeholder.missing_levels:
                links[mapped.name] = None
                continue
            with suppress(ApplyLedgerError):
                self._extract_field(mapped, placeholder, columns, record)
            if not record.references.get(mapped.name):  # The row lacks this column too.
                return {}
            links[mapped.name] = record.references[mapped.name]
        return links

    def _build_record(self, entry: EntryMapping, row: SourceRow) -> SourceRecord | None:
        side, columns = self._side, row.columns
        record = SourceRecord(entry, row.number, row.item_numbers, url_type=parse_url_type(columns))
        _set_row_id(row, record)
        unknown = find_unknown_cells(entry, columns, self._mapping.markers)
        try:
            condition = self._filters[entry.index].find_excluding(columns, is_partial=row.is_partial, unknown=unknown)
            if condition is not None and row.has_only_key and condition.path != (KEY_COLUMN,):
                # To exclude a host that did not answer would drop its ports. Without values, it finds no object.
                return record
            if condition is not None:
                side.filtered[entry.index] += 1
                self._extract_key(row, record)
                side.exclusions.add(record, condition.text)
                return None
            # Transforms work on a copy, so other entries of this endpoint see the original row.
            transforms = _select_key_transforms(entry) if row.has_only_key else entry.transforms
            transformed = apply_transforms(transforms, columns, unknown) if transforms else columns
        except ApplyLedgerError as exc:
            record.errors += (_add_row_context(exc, record, columns),)
            record.invalid_fields |= {mapped.name for mapped in entry.fields}
            return record
        side.extracted_entries.add(entry.index)
        self._require_one_meaning_of_row(entry, row)
        self._note_secrets(entry, columns)
        if record.row_id is None:
            side.without_id[entry.index] += 1
        for column in {transform.field for transform in transforms}:
            if transformed.get(column, ABSENT) is None and not is_blank(columns.get(column)):
                side.cleared[entry.index, column] += 1
        transformed = omit_unknown_results(transforms, columns, transformed)
        self._extract_fields(row, transformed, unknown, record)
        if self._mapping.markers is not None and not entry.update_only:
            _forget_mandatory_blanks(record)
        return record

    def _extract_fields(
        self, row: SourceRow, transformed: Mapping[str, Any], unknown: Set[ColumnPath], record: SourceRecord
    ) -> None:
        for mapped in record.entry.fields:
            try:
                if unknown and not unknown.isdisjoint(mapped.input_paths):
                    self._extract_unknown_field(mapped, row, unknown, record)
                elif self._extract_field(mapped, row, transformed, record) or _has_input(mapped, row.columns):
                    self._side.seen_fields.add((record.entry.index, mapped.name))
            except ApplyLedgerError as exc:
                values = {**row.columns, mapped.name: find_value(transformed, mapped.path)}
                record.errors += (_add_row_context(exc, record, values).about(mapped.name),)
                record.invalid_fields |= {mapped.name}

    def _extract_unknown_field(
        self, mapped: FieldMapping, row: SourceRow, unknown: Set[ColumnPath], record: SourceRecord
    ) -> None:
        """Handle a field that reads a marker. It says nothing about an existing object.

        A new object has no value to keep. It gets what the field gives for a blank, such as the site for
        ``Rack or Site``.
        """
        entry = record.entry
        self._side.seen_fields.add((entry.index, mapped.name))
        if entry.update_only:  # It creates nothing, and a row without its key finds no object.
            return
        if mapped.name in entry.identifiers:
            column = escape_text(".".join(min(mapped.input_paths & unknown)))
            raise InvalidRowError(
                f"The cell {column} says that it is unknown, but the identifier {mapped.name} needs it.",
                next_action="complete the row or, if that is a real value, list it in the field's values",
            )

        trial = SourceRecord(entry, row.number)
        with suppress(ApplyLedgerError):  # Many expressions cannot handle a blank.
            transforms = tuple(select_transforms(entry, [mapped]))
            self._extract_field(mapped, row, apply_transforms(transforms, blank_cells(row.columns, unknown)), trial)
        has_value = not is_blank(trial.values.get(mapped.name)) and not trial.defaulted
        if has_value or trial.references.get(mapped.name):
            record.values |= trial.values
            record.references |= trial.references
            record.first_values |= {mapped.name}

    def _require_one_meaning_of_row(self, entry: EntryMapping, row: SourceRow) -> None:
        """Refuse the plan if ``row.name`` is the name of a rack's row for one rack, and the rack's own for another."""
        if not any(transform.looks_into_row for transform in entry.transforms):
            return
        has_column = ROW_VARIABLE in row.columns
        if self._has_row_column.setdefault(entry.index, has_column) != has_column:
            raise PlanningError(
                f"A transform of schema_mapping.{entry.index} ({entry.kind}) uses row, which is ambiguous because only "
                f"some rows of {row.row_set} have a column of that name.",
                next_action="write _row for the whole row, or _row['row'] for the column",
            )

    def _note_secrets(self, entry: EntryMapping, columns: Mapping[str, Any]) -> None:
        for name, path in self._suspects[entry.index]:
            keys = find_keys(columns, path)
            if keys is None or (entry.index, name) in self._side.secrets:
                continue
            column, value = ".".join(path), find_value(columns, path)
            neighbours = [entry.row_set, *keys[:-1], *map(str, find_value(columns, tuple(keys[:-1])))]
            if is_secret(column) or (not is_blank(value) and is_secret_column(column, [value], neighbours)):
                self._side.secrets[entry.index, name] = column

    def _extract_key(self, row: SourceRow, record: SourceRecord) -> None:
        """Copy what an excluded row has of its key, by which others may refer to it. The row need not be valid."""
        fields, transforms = self._key_readers[record.entry.index]
        columns = row.columns
        for transform in transforms:
            with suppress(ApplyLedgerError):
                columns = apply_transforms((transform,), columns)
        for mapped in fields:
            with suppress(ApplyLedgerError):
                self._extract_field(mapped, row, columns, record)

    def _extract_field(
        self, mapped: FieldMapping, row: SourceRow, transformed: Mapping[str, Any], record: SourceRecord
    ) -> bool:
        """Copy a field's value to the record, and return whether the row has the field."""
        if len(mapped.paths) > 1 and not mapped.is_static:
            name = join_name_parts(self._mapping, mapped, transformed)
            if name is not ABSENT:
                _set_references(record, mapped.name, None if name is None else (UniqueId(name),))
            return name is not ABSENT
        value = mapped.static if mapped.is_static else get_path_value(transformed, mapped.path)
        if value is ABSENT:
            return False
        if mapped.relationship is not None and (ancestor := row.find_ancestor(value)):
            _set_references(record, mapped.name, (ParentRow(ancestor.position),))
            return True
        value = convert_value(value, mapped, is_cell=self._is_text and not mapped.is_static)
        if mapped.attribute is not None:
            if mapped.refuses_secrets:
                _require_no_secret(mapped.attribute, value)
            _set_attribute(record, mapped.attribute, value)
            if isinstance(mapped.qualify, str):
                _set_qualified_name(record, mapped.name, get_path_value(transformed, split_path(mapped.qualify)))
        else:
            _set_references(record, mapped.name, self._parse_references(mapped, value, transformed))
        return True

    def _parse_references(
        self, mapped: FieldMapping, value: Any, columns: Mapping[str, Any]
    ) -> tuple[Reference, ...] | None:
        if value is None:
            return None
        is_many = mapped.relationship is not None and mapped.relationship.cardinality == "many"
        if mapped.reference_by is not None:
            plain = PlainValues(text=mapped.reference_by, number=mapped.reference_by)
        elif mapped.is_static:  # Whoever writes a constant knows the peer by name.
            plain = PlainValues(text="key", number="key")
        else:
            plain = PlainValues(text="key", number=self._mapping.get_number_meaning(mapped.reference or ""))
        references = parse_references(value, many=is_many, field=mapped.name, plain=plain)
        if references and isinstance(references[0], RowId) and not mapped.is_static and not isinstance(value, list):
            return (_add_peer_type(references[0], columns, mapped.path),)
        return references


def _forget_mandatory_blanks(record: SourceRecord) -> None:
    """Let a blank cell say nothing about a field that cannot be empty. A new object then lacks it, and is a problem."""
    for mapped in record.entry.fields:
        attribute, relationship = mapped.attribute, mapped.relationship
        if mapped.name in record.entry.identifiers or mapped.is_static:
            continue
        if relationship is not None and not relationship.optional:
            record.null_references -= {mapped.name}
        elif attribute is not None and not attribute.optional and is_blank(record.values.get(mapped.name)):
            record.values.pop(mapped.name, None)


def _has_input(mapped: FieldMapping, columns: Mapping[str, Any]) -> bool:
    """Return whether a row has a column that a field reads, even if a transform omits its value."""
    return any(find_value(columns, path) is not ABSENT for path in mapped.input_paths)


def _list_expected_columns(entry: EntryMapping, mapped: FieldMapping) -> list[str]:
    """Return the columns that a field reads, and that a row can lack without an error."""
    if not mapped.is_transformed:
        return [".".join(path) for path in mapped.paths]
    columns = set()
    for transform in entry.transforms:
        for path in mapped.input_paths.intersection(transform.optional_paths):
            columns.add(".".join(path))
    return sorted(columns)


def _select_key_transforms(entry: EntryMapping) -> tuple[CompiledTransform, ...]:
    """Return the transforms that need only a row's key. The others would fail, or write their defaults."""
    known = {KEY_COLUMN}
    selected = []
    for transform in entry.transforms:
        if transform.columns <= known:
            selected.append(transform)
            known.add(transform.field)
    return tuple(selected)


def _list_suspected_secrets(entry: EntryMapping) -> list[tuple[str, ColumnPath]]:
    """Return each field with each of its columns whose name may be that of a secret."""
    suspects = []
    for mapped in entry.fields:
        for path in sorted(mapped.input_paths):
            if path[-1] != KEY_COLUMN and may_be_secret(".".join(path)) and not mapped.allows_secrets:
                suspects.append((mapped.name, path))
    return suspects


def _select_key_readers(
    mapping: CompiledMapping, entry: EntryMapping
) -> tuple[list[FieldMapping], list[CompiledTransform]]:
    """Return the key fields of an entry, and the transforms that they need."""
    fields = [mapped for mapped in entry.fields if mapped.name in list_key_fields(mapping, entry)]
    return fields, select_transforms(entry, fields)


def select_transforms(entry: EntryMapping, fields: Iterable[FieldMapping]) -> list[CompiledTransform]:
    """Return the transforms that some fields of an entry need, in order."""
    needed: set[str] = set()
    for mapped in fields:
        if mapped.is_transformed:
            for path in mapped.paths:
                needed.update((path[0], ".".join(path)))
    transforms: list[CompiledTransform] = []
    for transform in reversed(entry.transforms):  # A transform can use the result of an earlier one.
        if transform.field in needed:
            transforms.insert(0, transform)
            needed.update(transform.columns)
    return transforms


def _set_row_id(row: SourceRow, record: SourceRecord) -> None:
    """Set the record's row id. Add an error if a plan cannot store it, or if the row lacks its ``id_column``."""
    entry = record.entry
    row_id = read_row_id(row, entry.id_paths)
    try:
        if row_id is not None:
            for path in entry.id_paths:
                canonical_value(find_value(row.columns, path), kind=record.kind, field=".".join(path))
            record.row_id = row_id
        elif entry.id_column:
            raise InvalidRowError(
                f"The row has no id in {' and '.join(entry.id_column)}.",
                next_action="correct the entry's id_column, which is read before transforms, or filter the row out",
            )
    except (UnserializablePayloadValueError, InvalidRowError) as exc:
        record.errors += (_add_row_context(exc, record, {}),)


def _require_no_secret(attribute: Attribute, value: Any) -> None:
    takes_only_json = attribute.traits.type in (ValueType.LIST, ValueType.JSON)
    if takes_only_json and isinstance(value, str):  # The usual error would quote the text.
        raise InvalidRowError(
            f"The value for {attribute.name} is text that is not a JSON list or object.",
            next_action="correct it in the source, or remove the field from the mapping",
        )
    key = find_secret_key(value, attribute.name)
    if key is not None:
        raise InvalidRowError(
            f"The value for {attribute.name} has the key '{escape_text(key)}', which suggests a secret "
            "that the ledger would keep for ever.",
            next_action="remove the key from the source or the field from the mapping. "
            "If it is no secret, set the field's refuse_secrets to false",
        )


def _set_attribute(record: SourceRecord, attribute: Attribute, value: Any) -> None:
    normal = normal_form(attribute, value, kind=record.kind)
    record.values[attribute.name] = share_text(normal)
    if value is normal:  # As for most values.
        return
    if value is None and attribute.optional:  # ``normal_form`` has put the default in place of the null.
        record.defaulted += (attribute.name,)
    is_scalar = not isinstance(value, list | tuple | Mapping)
    if is_scalar and not same_bytes(value, normal):
        record.original_values[attribute.name] = describe_typed_value(value)


def _set_qualified_name(record: SourceRecord, field_name: str, name: Any) -> None:
    if name and isinstance(name, str):
        canonical_value(name, kind=record.kind, field=field_name)  # Raises if a plan cannot store the text.
        record.qualified_names += ((field_name, name),)


def _set_references(record: SourceRecord, name: str, references: tuple[Reference, ...] | None) -> None:
    if references is None:
        record.null_references |= {name}
        return
    for reference in references:
        canonical_value(reference.text, kind=record.kind, field=name)  # Raises if a plan cannot store the text.
    record.references[name] = references


def _add_peer_type(reference: RowId, columns: Mapping[str, Any], path: ColumnPath) -> RowId:
    """Return a reference with the type that the row keeps beside it, without which region 5 could pass for site 5.

    ``scope_type`` has the type for each of the paths ``scope``, ``scope.id`` and ``scope_id``.
    """
    url_type = reference.url_type
    if len(path) > 1 and path[-1] == "id":
        path = path[:-1]
        peer = find_value(columns, path)
        url_type = parse_url_type(peer) if isinstance(peer, Mapping) else None
    type_path = (*path[:-1], f"{path[-1].removesuffix('_id')}_type")
    content_type = parse_type_name(find_value(columns, type_path)) or reference.content_type
    if (url_type, content_type) == (reference.url_type, reference.content_type):
        return reference
    return replace(reference, url_type=url_type, content_type=content_type)


def _add_row_context(error: ApplyLedgerError, record: SourceRecord, values: Mapping[str, Any]) -> ApplyLedgerError:
    """Return a copy of an error that names the row, and quotes none of the secrets among its values."""
    fields = [(str(name), value) for name, value in values.items()]
    message = f"{record.label}: {mask_quotes(error.message, fields)}"
    next_action = mask_quotes(error.next_action, fields)
    if isinstance(error, RefusalError):
        return type(error)(
            message,
            checked=f"{record.label}: {error.checked}",
            expected=error.expected,
            found=mask_quotes(error.found, fields),
            next_action=next_action,
        )
    return type(error)(message, next_action=next_action)
