"""Extraction of source rows: filtering, transforming and mapping them to records."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from ledger.core.errors import ApplyLedgerError
from ledger.core.text import escape_text
from ledger.infrahub.errors import IncompleteExtractionError
from ledger.plan.canonical import canonical_value, same_bytes
from ledger.plan.errors import UnserializablePayloadValueError
from ledger.plan.validation.attribute_values import matches_only_at_start
from ledger.plan.validation.normal_form import normal_form
from producers.config.transforms import apply_transforms
from producers.errors import InvalidRowError
from producers.planner.extract.cells import coerce_value, convert_for_field, convert_for_filter
from producers.planner.extract.mapping import CompiledMapping, EntryMapping, FieldMapping
from producers.planner.extract.object_types import parse_type_name, parse_url_type
from producers.planner.extract.records import SourceRecord, describe_typed_value
from producers.planner.extract.references import format_local_id, parse_references, parse_static_references
from producers.planner.extract.snapshots import SnapshotSet
from producers.run_directory import EndpointRows
from producers.sources import Source


class _Absent:
    """A sentinel for a field that a row lacks, as opposed to a null."""


ABSENT = _Absent()


@dataclass(slots=True)
class SourceSide:
    """The records extracted from a source.

    Attributes:
        filtered: The number of rows that each entry's filters excluded, by entry index.
        rows: Row counts by endpoint.
        seen_fields: The ``(entry index, field)`` pairs that at least one selected row has.
        seen_filter_paths: The ``(endpoint, path)`` pairs of filters that at least one row has.
    """

    records: list[SourceRecord] = field(default_factory=list)
    filtered: Counter[int] = field(default_factory=Counter)
    rows: dict[str, EndpointRows] = field(default_factory=dict)
    seen_fields: set[tuple[int, str]] = field(default_factory=set)
    seen_filter_paths: set[tuple[str, tuple[str, ...]]] = field(default_factory=set)

    def collect_warnings(self, mapping: CompiledMapping) -> list[str]:
        """Return warnings about values that block a merge, and about columns that no row has and may be misspelt.

        Results of transforms need not exist, because a transform may validly return nothing.
        """
        selected = {record.entry.index for record in self.records}
        field_warnings = [
            f"schema_mapping.{entry.index} ({entry.kind}).{mapped.name}: no row of {entry.endpoint} has {mapped.source}"
            for entry in mapping.entries
            for mapped in entry.fields
            if entry.index in selected
            and (entry.index, mapped.name) not in self.seen_fields
            and mapped.path[:1] not in {(transform.field,) for transform in entry.transforms}
        ]
        filter_warnings = [
            f"schema_mapping.{entry.index} ({entry.kind}).filters: no row of {entry.endpoint} has {path}"
            for entry, path in self.list_missing_filter_paths(mapping)
        ]
        return field_warnings + filter_warnings + self._warn_about_patterns()

    def list_missing_filter_paths(self, mapping: CompiledMapping) -> list[tuple[EntryMapping, str]]:
        """Return the dotted paths that an entry filters on and that no row of its endpoint has."""
        return [
            (entry, ".".join(path))
            for entry in mapping.entries
            for path in sorted({condition.path for condition in entry.filters})
            if self.rows[entry.endpoint].read and (entry.endpoint, path) not in self.seen_filter_paths
        ]

    def _warn_about_patterns(self) -> list[str]:
        counts = Counter(
            f"{record.kind}.{mapped.name}"
            for record in self.records
            for mapped in record.entry.fields
            if mapped.attribute and matches_only_at_start(mapped.attribute, record.values.get(mapped.name))
        )
        return [
            f"{name}: the schema's pattern matches only the start of {count:,} values. Infrahub stores them, "
            "but refuses to merge a branch that has them"
            for name, count in sorted(counts.items())
        ]

    def count_rows(self, kinds: Mapping[str, Any]) -> dict[str, int]:
        """Return the number of selected rows for each kind, including zeros."""
        counted = Counter(record.kind for record in self.records)
        return {kind: counted[kind] for kind in kinds}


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
        IncompleteExtractionError: An id repeats, or the rows do not match the source's count (FF01).
        ApplyLedgerError: The source cannot be read.
    """
    side = SourceSide()
    endpoints: dict[str, list[EntryMapping]] = {}
    for entry in mapping.entries:
        endpoints.setdefault(entry.endpoint, []).append(entry)
    counts = {endpoint: source.count(endpoint) for endpoint in endpoints}
    known = [count for count in counts.values() if count is not None]
    total = sum(known) if len(known) == len(counts) else None
    is_text = getattr(source, "YIELDS_TEXT", False)
    # Every row of an entry with only static fields describes the same object, so the first one stands for all.
    constant = {entry.index for entry in mapping.entries if all(mapped.is_static for mapped in entry.fields)}
    finished: set[int] = set()
    done = 0
    for endpoint, entries in endpoints.items():
        read = selected = 0
        for number, row in _read_rows(source, endpoint):
            records = [
                record
                for entry in entries
                if (record := _build_record(entry, number, row, side, is_text=is_text)) is not None
            ]
            for record in records:
                if record.entry.index in constant and not record.errors:
                    if record.entry.index in finished:
                        continue
                    finished.add(record.entry.index)
                side.records.append(record)
                snapshots.add_source_record(record)
            read += 1
            selected += bool(records)
            progress(done + read, total and max(total, done + read))
        done += read
        side.rows[endpoint] = EndpointRows(read=read, left_out=read - selected)
    return side


def _read_rows(source: Source, endpoint: str) -> Iterator[tuple[int, Mapping[str, Any]]]:
    """Yield an endpoint's rows, numbered from 1, checking for repeated ids and a wrong total."""
    # Count again, because the source may have changed while other endpoints were read.
    expected = None if getattr(source, "VERIFIES_READS", False) else source.count(endpoint)
    seen: set[str] = set()
    number = 0
    for number, row in enumerate(source.rows(endpoint), start=1):
        local_id = format_local_id(row.get("id"))
        if local_id is not None and local_id in seen:
            raise _incomplete_error(endpoint, "each id once", f"id {escape_text(local_id)} again in row {number}")
        if local_id is not None:
            seen.add(local_id)
        yield number, row
    if expected is not None and number != expected:
        raise _incomplete_error(endpoint, f"{expected} rows, as reported by the source", f"{number} rows")


def _incomplete_error(endpoint: str, expected: str, found: str) -> IncompleteExtractionError:
    return IncompleteExtractionError(
        f"The source endpoint {endpoint} returned {found}, which makes the read unreliable.",
        checked=f"the source side, endpoint {endpoint}",
        expected=expected,
        found=found,
        next_action="check that row ids are unique, and plan again when the source is idle",
    )


def _build_record(
    entry: EntryMapping, number: int, row: Mapping[str, Any], side: SourceSide, *, is_text: bool
) -> SourceRecord | None:
    """Return the record of a row, or None if a filter excludes the row."""
    record = SourceRecord(entry=entry, row=number, local_id=None, url_type=parse_url_type(row))
    _set_local_id(row.get("id"), record)
    for condition in entry.filters:
        with suppress(InvalidRowError):  # For a filter, a path below a plain value is merely absent.
            if get_path_value(row, condition.path) is not ABSENT:
                side.seen_filter_paths.add((entry.endpoint, condition.path))
    try:
        if not all(condition.matches(row, convert_for_filter if is_text else None) for condition in entry.filters):
            side.filtered[entry.index] += 1
            return None
        # Transforms work on a copy, so other entries of this endpoint see the original row.
        changed = apply_transforms(entry.transforms, row) if entry.transforms else row
    except ApplyLedgerError as exc:
        record.errors.append(_add_row_context(exc, record))
        record.invalid_fields |= {mapped.name for mapped in entry.fields}
        return record
    for mapped in entry.fields:
        try:
            if _extract(mapped, changed, record, is_text=is_text):
                side.seen_fields.add((entry.index, mapped.name))
        except ApplyLedgerError as exc:
            record.errors.append(_add_row_context(exc, record))
            record.invalid_fields |= {mapped.name}
    return record


def _set_local_id(value: Any, record: SourceRecord) -> None:
    """Set the record's source id, or add an error if a plan cannot store the id."""
    text = format_local_id(value)
    try:
        if text is not None:
            canonical_value(value, kind=record.kind, field="id")
            record.local_id = text
    except UnserializablePayloadValueError as exc:
        record.errors.append(_add_row_context(exc, record))


def _extract(mapped: FieldMapping, row: Mapping[str, Any], record: SourceRecord, *, is_text: bool) -> bool:
    """Copy a field's value to the record, and return whether the row has the field."""
    value = mapped.static if mapped.is_static else get_path_value(row, mapped.path)
    if isinstance(value, _Absent):
        return False
    if is_text and isinstance(value, str) and not mapped.is_static:
        value = convert_for_field(value, mapped)
    elif mapped.attribute is not None:
        value = coerce_value(mapped.attribute, value)
    if mapped.attribute is not None:
        normal = record.values[mapped.name] = normal_form(mapped.attribute, value, kind=record.kind)
        if value is None and normal is not None and mapped.attribute.optional:
            record.defaulted += (mapped.name,)
        if value is not normal and not isinstance(value, list | tuple | Mapping) and not same_bytes(value, normal):
            record.original_values[mapped.name] = describe_typed_value(value)
    elif mapped.relationship is not None:
        if isinstance(value, Mapping) and not mapped.is_static:
            value = _add_content_type(value, row, mapped.path)
        parse = parse_static_references if mapped.is_static else parse_references
        references = parse(value, many=mapped.relationship.cardinality == "many", field=mapped.name)
        if references is None:
            record.null_references |= {mapped.name}
            return True
        for reference in references:
            canonical_value(reference.text, kind=record.kind, field=mapped.name)
        record.references[mapped.name] = references
    return True


def _add_content_type(peer: Mapping[str, Any], row: Mapping[str, Any], path: tuple[str, ...]) -> Mapping[str, Any]:
    """Return a peer with the type that a generic relation keeps beside it, such as ``scope_type`` for ``scope``."""
    content_type = parse_type_name(get_path_value(row, (*path[:-1], f"{path[-1]}_type")))
    return peer if content_type is None else {**peer, "object_type": content_type}


def get_path_value(row: Mapping[str, Any], path: tuple[str, ...]) -> Any:
    """Return the value at a dotted path: ``ABSENT`` if a key is missing, or None if a parent is null.

    As in infrahub-sync, an empty parent (``""``, ``0``, ``false``, ``[]``) counts as null.

    Raises:
        InvalidRowError: The path continues below a value that is not an object.
    """
    if len(path) == 1 and type(row) is dict:
        return row.get(path[0], ABSENT)
    current: Any = row
    for position, step in enumerate(path):
        if isinstance(current, Mapping):
            if step not in current:
                return None if position and not current else ABSENT
            current = current[step]
        elif not current:
            return None
        else:
            raise InvalidRowError(
                f"The path {'.'.join(path)} looks for {step!r} in a value that is not an object.",
                checked=f"the path {'.'.join(path)}",
                expected=f"an object that holds {step!r}",
                found=f"a value of type {type(current).__name__}",
                next_action="correct the mapping of this field",
            )
    return current


def _add_row_context(error: ApplyLedgerError, record: SourceRecord) -> ApplyLedgerError:
    """Return a copy of an error that names the row."""
    return type(error)(
        f"{record.label}: {error.message}",
        checked=error.checked and f"{record.label}: {error.checked}",
        expected=error.expected,
        found=error.found,
        next_action=error.next_action,
    )
