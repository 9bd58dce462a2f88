"""Turn the changed rows into records, and find the records that differ from those in the index."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from ledger.plan.canonical import same_bytes
from producers.narrow.changed_rows import ChangedRows
from producers.narrow.encoding import decode_record, encode_record, sum_up_exclusions
from producers.narrow.errors import WholePlanRequiredError, require
from producers.narrow.index import Index, StoredRecord
from producers.planner.extract.records import SourceRecord
from producers.planner.extract.source import SourceSide, load_source
from producers.planner.match.references import fill_default_namespace
from producers.planner.sync import OpenSync
from producers.sources import Source
from producers.sources.context import RowObserver


class Edit(NamedTuple):
    """A record that has changed.

    Attributes:
        old: The record in the index.
        new: The same with its present document.
        fields: The fields that differ.
    """

    old: StoredRecord
    new: StoredRecord
    kind: str
    fields: set[str]


class _ChangedSource:
    """Stands in for a source, and has only its changed rows."""

    def __init__(self, source: Source, changed: Sequence[ChangedRows]) -> None:
        self.YIELDS_TEXT = getattr(source, "YIELDS_TEXT", False)
        self.READS_FILES = getattr(source, "READS_FILES", False)
        self._rows = {item.endpoint: item.rows for item in changed}

    def count(self, endpoint: str) -> int:
        return len(self._rows.get(endpoint, {}))

    def rows(self, endpoint: str) -> Iterator[Mapping[str, Any]]:
        yield from self._rows.get(endpoint, {}).values()


def extract_changed_rows(
    sync: OpenSync, changed: Sequence[ChangedRows], observers: Sequence[RowObserver]
) -> SourceSide:
    """Return the records of the changed rows, which are numbered as if there were no other rows."""
    source = _ChangedSource(sync.source, changed)
    extracted = load_source(source, sync.mapping, lambda _: None, lambda *_: None, observers)
    is_readable = not extracted.missing_lists and not extracted.unreadable_rows
    require(is_readable and not extracted.has_list_filter, "a changed row has a problem")
    # A field that these rows lack is left out here. ``find_edits`` requires that they have not lost it.
    warnings = [*extracted.absent_columns, *extracted.warn_about_values(sync.mapping)]
    require(not warnings, "a changed row may need a warning")
    return extracted


def find_edits(sync: OpenSync, index: Index, changed: Sequence[ChangedRows], extracted: SourceSide) -> list[Edit]:
    """Return the records that differ. Each changed row must be selected by the same entries as before."""
    stored = _read_stored_records(sync, index, changed)
    row_numbers = {item.endpoint: list(item.rows) for item in changed}
    exclusions = sum_up_exclusions(extracted.exclusions)

    edits = []
    selected_rows = set()
    for record in extracted.records:
        row_number = row_numbers[record.entry.endpoint][record.row_number - 1]
        selected_rows.add((record.entry.endpoint, row_number))
        old = stored.pop((record.entry.index, row_number), None)
        if old is None or old.exclusions != exclusions.get(record.position, 0):
            raise WholePlanRequiredError("a filter selects other rows")
        require(old.row_id == record.row_id, "a row has another id")
        fill_default_namespace(sync.mapping.schema, record, index.facts.default_namespace)
        if edit := _compare(old, record):
            edits.append(edit)
    require(not stored, "a filter selects other rows")
    # The index has nothing with which to compare a row that no entry selects.
    require(len(selected_rows) == sum(map(len, row_numbers.values())), "a row that a filter excludes has changed")
    return edits


def _read_stored_records(
    sync: OpenSync, index: Index, changed: Sequence[ChangedRows]
) -> dict[tuple[int, int], StoredRecord]:
    """Return the earlier records of the changed rows, by entry and row number."""
    stored = {}
    for item in changed:
        entries = {entry.index for entry in sync.mapping.entries if entry.endpoint == item.endpoint}
        for record in index.find_by_row_number(item.rows):
            if record.entry in entries:
                stored[record.entry, record.row_number] = record
    return stored


def _compare(old: StoredRecord, record: SourceRecord) -> Edit | None:
    document = encode_record(record)
    require(document is not None and old.document is not None, "a changed row has a problem")
    if document == old.document:
        return None
    new = old._replace(document=document)
    before, after = decode_record(record.entry, old), decode_record(record.entry, new)

    old_fields, new_fields = _describe_fields(before), _describe_fields(after)
    require(old_fields.keys() <= new_fields.keys(), "a row has lost a column")  # It may have been the last with it.
    fields = {name for name, value in new_fields.items() if not same_bytes(value, old_fields.get(name))}
    require(_describe_rest(before) == _describe_rest(after), "a row has moved, or may get another name")
    return Edit(old, new, record.kind, fields)


def _describe_fields(record: SourceRecord) -> dict[str, list[Any]]:
    """Return all that a record says about each of its fields."""
    values = {**record.values, **dict.fromkeys(record.null_references)}
    for name, references in record.references.items():
        values[name] = repr(references)
    return {name: [value, name in record.defaulted, name in record.first_values] for name, value in values.items()}


def _describe_rest(record: SourceRecord) -> str | None:
    """Return all that a record has besides its fields."""
    empty: frozenset[str] = frozenset()
    return encode_record(
        replace(record, values={}, references={}, null_references=empty, defaulted=(), first_values=empty)
    )
