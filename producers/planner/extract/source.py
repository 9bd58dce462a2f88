"""Extraction of source rows: filtering, transforming and mapping them to records."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from ledger.core.errors import ApplyLedgerError, RefusalError
from ledger.core.schema import Attribute
from ledger.core.text import escape_text, format_count
from ledger.infrahub.errors import IncompleteExtractionError
from ledger.plan.canonical import canonical_value, same_bytes
from ledger.plan.errors import UnserializablePayloadValueError
from ledger.plan.report import EndpointRows
from ledger.plan.values import matches_only_at_start, normal_form
from producers.config.filters import CompiledFilter
from producers.config.transforms import apply_transforms
from producers.errors import InvalidRowError
from producers.planner.extract.cells import convert_for_filter, convert_value
from producers.planner.extract.mapping import CompiledMapping, EntryMapping, FieldMapping
from producers.planner.extract.records import (
    UNKNOWN_PART,
    ExcludedRow,
    ExcludedRows,
    LinkPool,
    SourceRecord,
    describe_typed_value,
    share_text,
)
from producers.planner.extract.references import (
    Reference,
    RowId,
    UniqueId,
    format_row_id,
    parse_references,
    parse_static_references,
)
from producers.planner.extract.snapshots import SnapshotSet
from producers.sources import Source
from producers.sources.object_types import parse_type_name, parse_url_type


class _Absent:
    """A sentinel for a field that a row lacks, as opposed to a null."""


ABSENT = _Absent()


@dataclass(slots=True)
class SourceSide:
    """The records extracted from a source.

    Attributes:
        filtered: The number of rows that each entry's filters excluded, by entry index.
        excluded: Those rows, so that an error can say why a peer is missing.
        rows: Row counts by endpoint.
        seen_fields: The ``(entry index, field)`` pairs that at least one selected row has.
        seen_filter_paths: The ``(endpoint, path)`` pairs of filters that at least one row has.
        incomplete_read: Why rows may be missing although the read succeeded, as a clause. Deletes are then held.
        cleared: The number of values that transforms replaced with null, by entry index and column.
    """

    records: list[SourceRecord] = field(default_factory=list)
    filtered: Counter[int] = field(default_factory=Counter)
    excluded: ExcludedRows = field(default_factory=dict)
    rows: dict[str, EndpointRows] = field(default_factory=dict)
    seen_fields: set[tuple[int, str]] = field(default_factory=set)
    seen_filter_paths: set[tuple[str, tuple[str, ...]]] = field(default_factory=set)
    incomplete_read: str | None = None
    cleared: Counter[tuple[int, str]] = field(default_factory=Counter)

    def collect_warnings(self, mapping: CompiledMapping) -> list[str]:
        """Return warnings about misspelt or cleared columns, values that block a merge, and an incomplete read."""
        warnings = [*self._warn_about_fields(mapping), *self._warn_about_filters(mapping)]
        warnings += [*self._warn_about_cleared(mapping), *self._warn_about_patterns()]
        if self.incomplete_read:
            warnings.append(f"Rows may be missing, so deletes wait for a decision: {self.incomplete_read}")
        return warnings

    def _warn_about_filters(self, mapping: CompiledMapping) -> Iterator[str]:
        for entry in mapping.entries:
            if not self.rows[entry.endpoint].read:
                continue
            for path in sorted({condition.path for condition in entry.filters}):
                if (entry.endpoint, path) not in self.seen_filter_paths:
                    location = f"schema_mapping.{entry.index} ({entry.kind}).filters"
                    yield f"{location}: no row of {entry.endpoint} has {'.'.join(path)}"

    def _warn_about_fields(self, mapping: CompiledMapping) -> Iterator[str]:
        entries_with_rows = {record.entry.index for record in self.records}
        for entry in mapping.entries:
            if entry.index not in entries_with_rows:
                continue
            for mapped in entry.fields:
                if mapped.is_transformed:  # A transform may validly return nothing.
                    continue
                if (entry.index, mapped.name) not in self.seen_fields:
                    location = f"schema_mapping.{entry.index} ({entry.kind}).{mapped.name}"
                    yield f"{location}: no row of {entry.endpoint} has {mapped.dotted_path}"

    def _warn_about_cleared(self, mapping: CompiledMapping) -> Iterator[str]:
        for (index, column), count in sorted(self.cleared.items()):
            entry = next(entry for entry in mapping.entries if entry.index == index)
            yield (
                f"schema_mapping.{index} ({entry.kind}).transforms: the result none clears {column} in "
                f"{format_count(count, 'row')}, where infrahub-sync would keep the value. If that is intended, give "
                "the result a new column name"
            )

    def _warn_about_patterns(self) -> Iterator[str]:
        counts: Counter[str] = Counter()
        for record in self.records:
            for mapped in record.entry.fields:
                if mapped.attribute and matches_only_at_start(mapped.attribute, record.values.get(mapped.name)):
                    counts[f"{record.kind}.{mapped.name}"] += 1
        for name, count in sorted(counts.items()):
            yield (
                f"{name}: the schema's pattern matches only the start of {format_count(count, 'value')}. "
                "Infrahub stores such values, but refuses to merge a branch that has them"
            )


def load_source(
    source: Source, mapping: CompiledMapping, snapshots: SnapshotSet, progress: Callable[[int, int | None], None]
) -> SourceSide:
    """Read every mapped endpoint once. Errors in single rows are stored on their records.

    Args:
        source: The source plug-in.
        mapping: The compiled mapping.
        snapshots: Receives each selected row.
        progress: Called with the number of rows read and the total, if known.

    Raises:
        IncompleteExtractionError: An id repeats, or the rows do not match the source's count.
        ApplyLedgerError: The source cannot be read.
    """
    side = SourceSide()
    entries_by_endpoint: dict[str, list[EntryMapping]] = {}
    for entry in mapping.entries:
        entries_by_endpoint.setdefault(entry.endpoint, []).append(entry)
    total = _count_rows(source, entries_by_endpoint)
    is_text = getattr(source, "YIELDS_TEXT", False)  # Every value is a string, as in a CSV file.
    links = LinkPool()
    done = 0
    for endpoint, entries in entries_by_endpoint.items():
        read = left_out = 0
        for number, row in _read_rows(source, endpoint):
            candidates = [_build_record(mapping, entry, number, row, side, is_text=is_text) for entry in entries]
            records = [record for record in candidates if record is not None]
            for record in records:
                record.references = links.share(record.references)
                side.records.append(record)
                snapshots.add_source_record(record)
            if not records:
                left_out += 1
            read += 1
            done += 1
            progress(done, max(total, done) if total else total)  # The source may have grown since it was counted.
        side.rows[endpoint] = EndpointRows(read=read, left_out=left_out)
    side.incomplete_read = getattr(source, "incomplete_read", None)  # A source knows this only after the read.
    return side


def _count_rows(source: Source, endpoints: Iterable[str]) -> int | None:
    """Return the number of rows in all endpoints, or None if one cannot tell. A missing endpoint fails here, early."""
    counts = [source.count(endpoint) for endpoint in endpoints]
    known = [count for count in counts if count is not None]
    return sum(known) if len(known) == len(counts) else None


def _read_rows(source: Source, endpoint: str) -> Iterator[tuple[int, Mapping[str, Any]]]:
    """Yield an endpoint's rows, numbered from 1, checking for repeated ids and a wrong total."""
    # Count again, because the source may have changed while other endpoints were read.
    expected = None if getattr(source, "VERIFIES_READS", False) else source.count(endpoint)
    seen: set[str] = set()
    number = 0
    for number, row in enumerate(source.rows(endpoint), start=1):
        row_id = format_row_id(row.get("id"))
        if row_id is not None:
            if row_id in seen:
                raise _build_incomplete_error(endpoint, f"id {escape_text(row_id)} again in row {number}")
            seen.add(row_id)
        yield number, row
    if expected is not None and number != expected:
        raise _build_incomplete_error(endpoint, f"{number} rows after counting {expected}")


def _build_incomplete_error(endpoint: str, found: str) -> IncompleteExtractionError:
    return IncompleteExtractionError(
        f"The source endpoint {endpoint} returned {found}, which makes the read unreliable.",
        next_action="check that row ids are unique, and plan again when the source is idle",
    )


def _build_record(
    mapping: CompiledMapping,
    entry: EntryMapping,
    number: int,
    row: Mapping[str, Any],
    side: SourceSide,
    *,
    is_text: bool,
) -> SourceRecord | None:
    """Return the record of a row, or None if a filter excludes it. Note in ``side`` what the warnings need."""
    record = SourceRecord(entry=entry, row_number=number, url_type=parse_url_type(row))
    _set_row_id(row.get("id"), record)
    try:
        condition = _find_excluding_filter(entry, row, side, is_text=is_text)
        if condition is not None:
            side.filtered[entry.index] += 1
            _note_excluded_row(mapping, record, row, condition, side.excluded)
            return None
        # Transforms work on a copy, so other entries of this endpoint see the original row.
        transformed = apply_transforms(entry.transforms, row) if entry.transforms else row
    except ApplyLedgerError as exc:
        record.errors += (_add_row_context(exc, record),)
        record.invalid_fields |= {mapped.name for mapped in entry.fields}
        return record
    for column in {transform.field for transform in entry.transforms}:
        if transformed[column] is None and row.get(column) is not None:
            side.cleared[entry.index, column] += 1
    for mapped in entry.fields:
        try:
            if _extract_field(mapped, transformed, record, is_text=is_text):
                side.seen_fields.add((entry.index, mapped.name))
        except ApplyLedgerError as exc:
            record.errors += (_add_row_context(exc, record).about(mapped.name),)
            record.invalid_fields |= {mapped.name}
    return record


def _find_excluding_filter(
    entry: EntryMapping, row: Mapping[str, Any], side: SourceSide, *, is_text: bool
) -> CompiledFilter | None:
    """Return the first filter that a row fails. Note in ``side`` which of the filtered columns the row has."""
    for condition in entry.filters:
        with suppress(InvalidRowError):  # For a filter, a path below a plain value is merely absent.
            if get_path_value(row, condition.path) is not ABSENT:
                side.seen_filter_paths.add((entry.endpoint, condition.path))
    convert = convert_for_filter if is_text else None
    return next((condition for condition in entry.filters if not condition.matches(row, convert)), None)


def _note_excluded_row(
    mapping: CompiledMapping,
    record: SourceRecord,
    row: Mapping[str, Any],
    condition: CompiledFilter,
    excluded: ExcludedRows,
) -> None:
    entry = record.entry
    identifiers = mapping.kinds[entry.kind].declared_identifiers
    name = _guess_name(entry, row, identifiers)
    for reference in _list_references_to(record, row, identifiers) or [UniqueId(name)]:
        earlier = excluded.get((entry.kind, reference))
        if earlier is not None and (earlier.entry.endpoint, earlier.row_number) != (entry.endpoint, record.row_number):
            earlier = None  # Another row with the same name.
        excluded[entry.kind, reference] = ExcludedRow(
            entry, condition.text, record.row_number, record.url_type, name, earlier
        )


def _guess_name(entry: EntryMapping, row: Mapping[str, Any], identifiers: Sequence[str]) -> str:
    """Return the name of a row that is neither transformed nor resolved, with its parts in the usual order."""
    parents, values = [], []
    fields = [mapped for mapped in entry.fields if mapped.name in identifiers]
    for mapped in sorted(fields, key=lambda item: (item.name != "name", item.name)):
        value = mapped.static
        if not mapped.is_static:
            with suppress(InvalidRowError):
                value = get_path_value(row, mapped.path)
        if mapped.relationship is not None:
            name = value.get("name") if isinstance(value, Mapping) else value
            parents.append(name if isinstance(name, str) else UNKNOWN_PART)
        else:
            values.append(value if isinstance(value, str | int) else row.get("name", UNKNOWN_PART))
    return escape_text(" / ".join(map(str, parents + values)))


def _list_references_to(record: SourceRecord, row: Mapping[str, Any], identifiers: Sequence[str]) -> list[Reference]:
    """Return the references that could mean an excluded row: its id, and its name if that needs no transform."""
    references: list[Reference] = [] if record.row_id is None else [RowId(record.row_id)]
    paths = {item.name: item.path for item in record.entry.fields if item.path and not item.is_transformed}
    with suppress(InvalidRowError):
        parts = [get_path_value(row, paths[name]) if name in paths else None for name in identifiers]
        if all(isinstance(part, str | int) for part in parts):
            references.append(UniqueId("__".join(map(str, parts))))
    return references


def _set_row_id(value: Any, record: SourceRecord) -> None:
    """Set the record's row id, or add an error if a plan cannot store the id."""
    text = format_row_id(value)
    try:
        if text is not None:
            canonical_value(value, kind=record.kind, field="id")
            record.row_id = text
    except UnserializablePayloadValueError as exc:
        record.errors += (_add_row_context(exc, record),)


def _extract_field(mapped: FieldMapping, row: Mapping[str, Any], record: SourceRecord, *, is_text: bool) -> bool:
    """Copy a field's value to the record, and return whether the row has the field."""
    value = mapped.static if mapped.is_static else get_path_value(row, mapped.path)
    if value is ABSENT:
        return False
    value = convert_value(value, mapped, is_cell=is_text and not mapped.is_static)
    if mapped.attribute is not None:
        _set_attribute(record, mapped.attribute, value)
        if isinstance(mapped.qualify, str):
            _set_qualified_name(record, mapped.name, get_path_value(row, tuple(mapped.qualify.split("."))))
    elif mapped.relationship is not None:
        is_many = mapped.relationship.cardinality == "many"
        if mapped.is_static:
            references = parse_static_references(value, many=is_many, field=mapped.name)
        else:
            references = parse_references(_add_content_type(value, row, mapped.path), many=is_many, field=mapped.name)
        _set_references(record, mapped.name, references)
    return True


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


def _add_content_type(peer: Any, row: Mapping[str, Any], path: tuple[str, ...]) -> Any:
    """Return a peer with the type that a generic relation keeps beside it, such as ``scope_type`` for ``scope``."""
    if not isinstance(peer, Mapping):
        return peer
    content_type = parse_type_name(get_path_value(row, (*path[:-1], f"{path[-1]}_type")))
    return peer if content_type is None else {**peer, "object_type": content_type}


def get_path_value(row: Mapping[str, Any], path: tuple[str, ...]) -> Any:
    """Return the value at a dotted path: ``ABSENT`` if a key is missing, or None if a parent is null.

    As in infrahub-sync, an empty parent (``""``, ``0``, ``false``, ``[]``) counts as null.

    Raises:
        InvalidRowError: The path continues below a value that is not an object.
    """
    if len(path) == 1 and type(row) is dict:  # A shortcut for most fields of most rows.
        return row.get(path[0], ABSENT)
    current: Any = row
    for position, step in enumerate(path):
        if isinstance(current, Mapping):
            if step not in current:
                is_empty_parent = position > 0 and not current
                return None if is_empty_parent else ABSENT
            current = current[step]
        elif not current:
            return None
        else:
            raise InvalidRowError(
                f"The path {'.'.join(path)} looks for {step!r} in a {type(current).__name__}, which is not an object.",
                next_action="correct the mapping of this field",
            )
    return current


def _add_row_context(error: ApplyLedgerError, record: SourceRecord) -> ApplyLedgerError:
    """Return a copy of an error that names the row."""
    message = f"{record.label}: {error.message}"
    if isinstance(error, RefusalError):
        return type(error)(
            message,
            checked=f"{record.label}: {error.checked}",
            expected=error.expected,
            found=error.found,
            next_action=error.next_action,
        )
    return type(error)(message, next_action=error.next_action)
