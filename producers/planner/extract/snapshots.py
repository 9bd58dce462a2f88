"""Writes Parquet snapshots of the source and the destination, with one file for each kind of object.

The folder ``A/`` contains the source rows that passed the filters. The plan's manifest records these files. The folder
``B/`` contains the destination's objects, and is for information only. It omits the values that seem to hold a
password, because run directories are kept and shared.
"""

from collections.abc import Iterable
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from ledger.core.schema import Attribute
from ledger.plan.errors import SchemaMismatchError
from ledger.plan.files import DESTINATION_SIDE, SOURCE_SIDE
from ledger.plan.manifest import SourceSnapshotRecord
from ledger.plan.snapshots import SnapshotWriter, TableWriter, build_column_error, get_column_type
from ledger.plan.values import check_value
from producers.config.secret_names import holds_secret
from producers.planner.extract.mapping import CompiledMapping
from producers.planner.extract.records import NodeRecord, SourceRecord, build_value_error, format_row_number
from producers.planner.extract.references import encode_reference


class SnapshotSet:
    """All snapshots of one run. A source kind without rows still gets a file with its columns.

    Use it as a context manager, which discards the files after an error, and call :meth:`close` to finish them.
    """

    def __init__(
        self, run_dir: Path, mapping: CompiledMapping, *, extracted_at: datetime, has_source: bool = True
    ) -> None:
        self._run_dir = run_dir
        self._mapping = mapping
        self._extracted_at = extracted_at
        self._stack = ExitStack()
        self._source: dict[str, SnapshotWriter] = {}
        self._destination: dict[str, TableWriter] = {}
        if has_source:
            for kind in sorted(mapping.kinds):
                self._source[kind] = self._open(SnapshotWriter, SOURCE_SIDE, kind, mapping.kinds[kind].fields)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, error_type: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is not None:
            self._stack.__exit__(error_type, error, trace)

    def _open[Writer: TableWriter](
        self, writer_class: type[Writer], side: str, kind: str, fields: tuple[str, ...]
    ) -> Writer:
        directory = self._run_dir / side
        directory.mkdir(exist_ok=True)
        attributes = self._mapping.schema.kinds[kind].attributes
        columns = {name: get_column_type(attributes.get(name)) for name in fields}
        writer = writer_class(directory / f"{kind}.parquet", columns=columns, extracted_at=self._extracted_at)
        self._stack.push(writer)
        return writer

    def add_source_records(self, records: Iterable[SourceRecord]) -> None:
        """Write source records. A record with wrongly typed values is not written, and gets an error per value."""
        for record in records:
            self._add_source_record(record)

    def _add_source_record(self, record: SourceRecord) -> None:
        attributes = self._mapping.schema.kinds[record.kind].attributes
        invalid = self._source[record.kind].list_invalid_fields(record.values)
        for name in invalid:
            record.errors += (_build_type_error(record, attributes[name], record.values[name]),)
            record.invalid_fields |= {name}
        if invalid:
            return
        row: dict[str, Any] = dict(record.values)
        for name, references in record.references.items():
            row[name] = [encode_reference(reference) for reference in references]
        source_id = record.row_id or format_row_number(record.row_number, record.item_numbers)
        self._source[record.kind].write(source_id, row)

    def add_node(self, node: NodeRecord) -> None:
        """Write an object of the destination."""
        if node.kind not in self._destination:
            selection = self._mapping.select_fields(node.kind)
            fields = (*selection.attributes, *selection.one, *selection.many)
            self._destination[node.kind] = self._open(TableWriter, DESTINATION_SIDE, node.kind, fields)
        if invalid_fields := self._destination[node.kind].list_invalid_fields(node.values):
            name = invalid_fields[0]
            found = f"a value of type {type(node.values[name]).__name__} at the destination, id {node.id}"
            raise build_column_error(node.kind, name, "a value of the attribute's kind, of at most 64 bits", found)
        row: dict[str, Any] = dict(node.values)
        for name, value in node.values.items():
            if value and holds_secret(value, name):
                row[name] = None
        for name, pointer in node.one.items():
            row[name] = None if pointer is None else pointer.id
        for name, pointers in node.many.items():
            row[name] = [pointer.id for pointer in pointers]
        self._destination[node.kind].write(node.id, row)

    def close(self) -> list[SourceSnapshotRecord]:
        """Close all files and return the manifest records of the source snapshots, sorted by path."""
        for writer in self._destination.values():
            writer.finish()
        return sorted((writer.close() for writer in self._source.values()), key=lambda record: record.path)


def _build_type_error(record: SourceRecord, attribute: Attribute, value: Any) -> SchemaMismatchError:
    faults = check_value(attribute, value)
    expected = faults[0].expected if faults else f"a value of kind {attribute.kind}"
    found = faults[0].found if faults else f"a value of type {type(value).__name__}"
    return build_value_error(record, attribute.name, expected, found)
