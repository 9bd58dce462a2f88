"""Write and verify snapshots, which are Parquet files of the data read from the source and from Infrahub.

Each column has one type. Nested values and values of mixed types are stored as canonical JSON. A missing value is
stored as null.

A plan records the digest of each source snapshot. The digest is the SHA-256 of the rows in file order, encoded as
canonical JSON and joined by line feeds. The timestamp column ``_extract_ts`` is excluded because it differs between
runs.

``SnapshotWriter`` computes the digest from the rows in memory, whereas verification computes it from the file. If a
value was lost on the way to the file, the digests differ and the plan is not applied.
"""

import contextlib
import hashlib
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from enum import Enum
from pathlib import Path
from typing import IO, Any, Self

import pyarrow as pa
import pyarrow.parquet as pq

from ledger.core.attribute_kinds import ValueType
from ledger.core.distinct import once_per_value
from ledger.core.schema import Attribute
from ledger.plan.canonical import canonical_identity, canonical_json_bytes, canonical_json_text
from ledger.plan.errors import InvalidPlanError, SchemaMismatchError, UnserializablePayloadValueError
from ledger.plan.files import DurableFile, open_regular, translate_write_errors
from ledger.plan.manifest import SourceSnapshotRecord

SOURCE_ID_COLUMN = "_source_id"
TOMBSTONE_COLUMN = "_tombstone"
EXTRACT_COLUMN = "_extract_ts"

BATCH_ROWS = 2_500
"""The number of rows per read or write. It does not affect the digest."""

_MAX_BATCH_BYTES = 128 * 1024**2
MAX_EXPANDED_BYTES = 1024**3
MAX_ROWS = 2_000_000
"""The maximum number of rows that verification reads. A tiny Parquet file can declare any number."""

MAX_COLUMNS = 2_000
_MAX_LIST_BYTES = 256 * 1024**2
_OBJECT_BYTES = 64
"""A rough size of a value in memory without its text, for each level of nesting."""


class ColumnType(Enum):
    """A column type, mapped to the Python type of its values. ``JSON`` stores any value as canonical JSON."""

    TEXT = str
    INTEGER = int
    BOOLEAN = bool
    JSON = object


_COLUMN_TYPES = {
    ValueType.NUMBER: ColumnType.INTEGER,
    ValueType.BOOLEAN: ColumnType.BOOLEAN,
    ValueType.TEXT: ColumnType.TEXT,
}
_ARROW_TYPES = {
    ColumnType.TEXT: pa.string(),
    ColumnType.INTEGER: pa.int64(),
    ColumnType.BOOLEAN: pa.bool_(),
    ColumnType.JSON: pa.string(),
}
_INT64 = range(-(2**63), 2**63)


def get_column_type(attribute: Attribute | None) -> ColumnType:
    """Return the column type of an attribute. Lists, unknown kinds and relationships (None) are stored as JSON."""
    if attribute is None:
        return ColumnType.JSON
    return _COLUMN_TYPES.get(attribute.traits.type, ColumnType.JSON)


class _RowDigest:
    """The running digest, count and size in bytes of canonical rows."""

    def __init__(self) -> None:
        self.sha256 = hashlib.sha256()
        self.count = 0
        self.size = 0

    def add(self, row: Mapping[str, Any]) -> None:
        if self.count:
            self.sha256.update(b"\n")
        encoded = canonical_json_bytes(row)
        self.sha256.update(encoded)
        self.size += len(encoded)
        self.count += 1


class TableWriter:
    """A batching writer for the snapshot of one kind. The file appears only when :meth:`finish` succeeds.

    Args:
        path: The path of the file. Its directory must exist.
        columns: The type of each field.
        extracted_at: When the rows were read. Defaults to now.

    Raises:
        SchemaMismatchError: A field has the name of one of the snapshot's own columns.
    """

    def __init__(self, path: Path, *, columns: Mapping[str, ColumnType], extracted_at: datetime | None = None) -> None:
        reserved = {SOURCE_ID_COLUMN, TOMBSTONE_COLUMN, EXTRACT_COLUMN} & columns.keys()
        if reserved:
            raise build_column_error(path.stem, ", ".join(sorted(reserved)), "another field name", "a reserved name")
        self._path = path
        self._nulls = dict.fromkeys(columns)
        self._json_columns = [name for name, type_ in columns.items() if type_ is ColumnType.JSON]
        self._encode = once_per_value(canonical_json_text)  # Many rows have the same links.
        self._types = {name: type_.value for name, type_ in columns.items() if type_ is not ColumnType.JSON}
        self._extracted_at = extracted_at or datetime.now(UTC)
        self._schema = _build_schema(columns)
        self._rows: list[dict[str, Any]] = []
        self._durable = DurableFile(path)
        self._parquet = pq.ParquetWriter(self._durable.file, self._schema)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Discard an unfinished file. A finished file is kept."""
        with contextlib.suppress(OSError, ValueError):  # Do not hide the original error.
            self._parquet.close()
        self._durable.discard()

    def list_invalid_fields(self, row: Mapping[str, Any]) -> list[str]:
        """Return the fields whose values their columns would alter or refuse."""
        invalid_fields = []
        for name, value in row.items():
            if value is None or name not in self._types:
                continue
            if type(value) is not self._types[name] or (type(value) is int and value not in _INT64):
                invalid_fields.append(name)
        return invalid_fields

    def write(self, source_id: str, row: Mapping[str, Any]) -> None:
        """Add a row of canonical values that fit their columns. ``source_id`` is the row's id in its own system."""
        stored = {**self._nulls, **row, SOURCE_ID_COLUMN: source_id, TOMBSTONE_COLUMN: False}
        for name in self._json_columns:
            if stored[name] is not None:
                stored[name] = self._encode(stored[name])
        self._rows.append(stored)
        if len(self._rows) >= BATCH_ROWS:
            self._flush()

    def _flush(self) -> None:
        columns = []
        for column in self._schema:
            if column.name == EXTRACT_COLUMN:
                columns.append(pa.repeat(pa.scalar(self._extracted_at, type=column.type), len(self._rows)))
            else:
                columns.append(pa.array([row[column.name] for row in self._rows], type=column.type))
        with translate_write_errors(self._path):
            self._parquet.write_batch(pa.record_batch(columns, schema=self._schema))
        self._rows.clear()

    def finish(self) -> None:
        """Write the remaining rows and close the file.

        Raises:
            ApplyLedgerError: The write fails.
        """
        if self._rows:
            self._flush()
        with translate_write_errors(self._path):
            self._parquet.close()
        self._durable.commit()
        self._durable.discard()  # Closes the file, and keeps what was committed.


class SnapshotWriter(TableWriter):
    """A :class:`TableWriter` that also digests its rows, which binds a snapshot of the source to its plan."""

    def __init__(self, path: Path, *, columns: Mapping[str, ColumnType], extracted_at: datetime | None = None) -> None:
        super().__init__(path, columns=columns, extracted_at=extracted_at)
        self._digest = _RowDigest()

    def _flush(self) -> None:
        for row in self._rows:
            self._digest.add(row)
        super()._flush()

    def close(self) -> SourceSnapshotRecord:
        """Call :meth:`finish`, and return the file's record for the manifest."""
        self.finish()
        relative = f"{self._path.parent.name}/{self._path.name}"
        return SourceSnapshotRecord(path=relative, digest=self._digest.sha256.hexdigest(), row_count=self._digest.count)


def _build_schema(columns: Mapping[str, ColumnType]) -> pa.Schema:
    fields = [pa.field(name, _ARROW_TYPES[type_]) for name, type_ in columns.items()]
    fields += [
        pa.field(SOURCE_ID_COLUMN, pa.string()),
        pa.field(TOMBSTONE_COLUMN, pa.bool_()),
        pa.field(EXTRACT_COLUMN, pa.timestamp("us", tz="UTC")),
    ]
    return pa.schema(fields)


def build_column_error(kind: str, field: str, expected: str, found: str) -> SchemaMismatchError:
    """Return the error for a field that a snapshot cannot store."""
    return SchemaMismatchError(
        f"The field {kind}.{field} cannot be stored in a snapshot: expected {expected}, found {found}.",
        checked=f"the value of {kind}.{field}",
        expected=expected,
        found=found,
        next_action="correct the source or the mapping",
    )


def snapshot_digest(path: Path) -> tuple[str, int]:
    """Return the digest and the row count of a snapshot, which any tool may have written.

    Raises:
        PlanArtifactUnreadableError: The file exists but cannot be read.
        InvalidPlanError: The file is missing or is not a Parquet table, or a value has no canonical form.
    """
    file = open_regular(path)
    if file is None:
        raise _invalid_error(path, "no such file (keep the whole run directory, not only plan/)")
    digest = _RowDigest()
    with file:
        try:
            for row in _read_rows(file, path):
                digest.add(row)
                # The size of a batch would count a column's name, or a value in a dictionary, only once.
                if digest.size > MAX_EXPANDED_BYTES:
                    raise _too_large_error(path)
        except UnserializablePayloadValueError as exc:
            raise _invalid_error(path, f"{exc.found} in {exc.checked}") from exc
        except (pa.ArrowException, OSError, ValueError, TypeError, OverflowError) as exc:
            raise _invalid_error(path, f"bytes that are not a Parquet table ({type(exc).__name__})") from exc
    return digest.sha256.hexdigest(), digest.count


def _read_rows(file: IO[bytes], path: Path) -> Iterator[dict[str, Any]]:
    """Yield the canonical rows without ``_extract_ts``."""
    table = _open_table(file)
    names = table.schema_arrow.names
    if table.metadata.num_rows > MAX_ROWS:
        raise _invalid_error(path, f"{table.metadata.num_rows:,} rows (the limit is {MAX_ROWS:,})")
    if len(set(names)) != len(names):
        raise _invalid_error(path, "duplicate column names")
    _check_schema(table, path)
    _check_lists(file, table, path)
    columns = [name for name in names if name != EXTRACT_COLUMN]
    # Other tools may store timestamps, decimals or nested values. Converting is slow, so it is done only for those.
    is_canonical = all(table.schema_arrow.field(name).type in _ARROW_TYPES.values() for name in columns)
    for batch in _read_batches(table, path):
        for row in batch.select(columns).to_pylist():
            yield row if is_canonical else canonical_identity(row, kind=path.stem)


def _open_table(file: IO[bytes], **options: Any) -> pq.ParquetFile:
    # To read ahead, Arrow uses a thread of its own. If that still holds a Python buffer at exit, the process aborts.
    return pq.ParquetFile(file, pre_buffer=False, **options)


def _check_schema(table: pq.ParquetFile, path: Path) -> None:
    """Refuse a schema under which even a row of nulls is large."""
    if len(table.schema) > MAX_COLUMNS:
        raise _invalid_error(path, f"{len(table.schema):,} columns (the limit is {MAX_COLUMNS:,})")
    types = list(table.schema_arrow.types)
    while types:
        type_ = types.pop()
        if isinstance(type_, pa.BaseExtensionType):
            type_ = type_.storage_type
        if pa.types.is_fixed_size_list(type_):
            raise _invalid_error(path, "a list of fixed size")
        types.extend(type_.field(index).type for index in range(type_.num_fields))
    if _estimate_row_bytes(table) > _MAX_BATCH_BYTES:
        raise _invalid_error(path, f"rows of more than {_MAX_BATCH_BYTES:,} bytes")


def _check_lists(file: IO[bytes], table: pq.ParquetFile, path: Path) -> None:
    """Refuse lists and maps that may not fit in memory. One row can hold all their items, so batches do not help."""
    repeated = {index: column for index, column in enumerate(table.schema) if column.max_repetition_level}
    total = 0
    for group in range(table.num_row_groups):
        for index, column in repeated.items():
            chunk = table.metadata.row_group(group).column(index)
            count, stored_bytes = max(0, chunk.num_values), max(0, chunk.total_uncompressed_size)
            total += stored_bytes + count * _estimate_value_bytes(column)
            if column.physical_type == "BYTE_ARRAY" and total <= _MAX_LIST_BYTES:
                is_text = column.logical_type.type == "STRING"
                can_measure = is_text and not any(name.startswith("DELTA") for name in chunk.encodings)
                total += _measure_text(file, table, group, index) if can_measure else count * stored_bytes
            if total > _MAX_LIST_BYTES:
                raise _invalid_error(path, f"lists that may take more than {_MAX_LIST_BYTES:,} bytes")


def _measure_text(file: IO[bytes], table: pq.ParquetFile, group: int, column: int) -> int:
    """Return the bytes of text in a column chunk. Reading it as a dictionary keeps repeated values from expanding."""
    encoded = _open_table(file, metadata=table.metadata, read_dictionary=[column])
    arrays = encoded.reader.read_row_group(group, column_indices=[column], use_threads=False).column(0).chunks
    total = 0
    while arrays:
        array = arrays.pop()
        if isinstance(array, pa.DictionaryArray):
            lengths = pa.array([len(text.as_buffer()) for text in array.dictionary], pa.int64())
            total += lengths.take(array.indices).sum().as_py() or 0
        elif isinstance(array, pa.StructArray):
            arrays.extend(array.flatten())
        elif pa.types.is_nested(array.type):
            arrays.append(array.values)
        else:
            total += array.nbytes
    return total


def _estimate_row_bytes(table: pq.ParquetFile) -> int:
    return sum(_estimate_value_bytes(column) for column in table.schema)


def _estimate_value_bytes(column: pq.ColumnSchema) -> int:
    depth = column.path.count(".") + 1
    return int(depth * _OBJECT_BYTES + len(column.path) + max(0, column.length))


def _read_batches(table: pq.ParquetFile, path: Path) -> Iterator[pa.RecordBatch]:
    """Yield batches of limited size. A small file can expand to any size, because it stores a repeated value once."""
    groups = [table.metadata.row_group(index) for index in range(table.metadata.num_row_groups)]
    largest_group = max([1, *(group.total_byte_size for group in groups)])
    if largest_group > MAX_EXPANDED_BYTES:
        raise _too_large_error(path)
    # At worst, each row repeats a value that takes up its whole group.
    largest_row = largest_group + _estimate_row_bytes(table)
    batch_size = max(1, min(BATCH_ROWS, _MAX_BATCH_BYTES // largest_row))
    total = 0
    for batch in table.iter_batches(batch_size=batch_size, use_threads=False):
        total += batch.nbytes
        if total > MAX_EXPANDED_BYTES:
            raise _too_large_error(path)
        yield batch


def _too_large_error(path: Path) -> InvalidPlanError:
    return _invalid_error(path, f"more than {MAX_EXPANDED_BYTES:,} bytes of data")


def _invalid_error(path: Path, found: str) -> InvalidPlanError:
    name = f"the snapshot {path.parent.name}/{path.name}"
    return InvalidPlanError(f"Cannot use {name}: {found}.", checked=name, expected="a Parquet table", found=found)
