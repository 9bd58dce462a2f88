"""Writing Parquet snapshots of the source and the destination (A74 to A76).

Each column has one type, and a value that the type would alter is rejected. Nested and mixed values are stored as
canonical JSON. Absent and null values are both stored as null. Each file is read back after it is written.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Mapping
from datetime import UTC, datetime
from enum import Enum
from pathlib import Path
from typing import Any, Final, Self

import pyarrow as pa
import pyarrow.parquet as pq

from ledger.plan.format.canonical import canonical_json_bytes, canonical_json_text, canonical_value
from ledger.plan.format.errors import (
    SnapshotCorruptError,
    SnapshotValueError,
)
from ledger.plan.format.layout import short_repr
from ledger.plan.format.model import SourceSnapshotRecord
from ledger.plan.storage.files import DurableFile, translate_write_errors
from ledger.plan.storage.snapshot_digest import EXTRACT_COLUMN, snapshot_digest
from ledger.plan.storage.snapshot_process import DigestResult, remember_digest

SOURCE_ID_COLUMN: Final = "_source_id"
TOMBSTONE_COLUMN: Final = "_tombstone"
BATCH_ROWS: Final = 10_000
"""The number of rows per write. It does not affect the digest."""


class ColumnType(Enum):
    """The type of a snapshot column. ``JSON`` is stored as canonical JSON text."""

    TEXT = "text"
    INTEGER = "integer"
    NUMBER = "number"
    BOOLEAN = "boolean"
    JSON = "json"


_ARROW_TYPES: Final = {
    ColumnType.TEXT: pa.string(),
    ColumnType.INTEGER: pa.int64(),
    ColumnType.NUMBER: pa.float64(),
    ColumnType.BOOLEAN: pa.bool_(),
    ColumnType.JSON: pa.string(),
}
_PYTHON_TYPES: Final[Mapping[ColumnType, type]] = {
    ColumnType.TEXT: str,
    ColumnType.INTEGER: int,
    ColumnType.NUMBER: float,
    ColumnType.BOOLEAN: bool,
}
_INT64: Final = range(-(2**63), 2**63)


class SnapshotWriter:
    """A batching writer for the snapshot of one kind. The file appears only when :meth:`close` succeeds.

    Args:
        path: The path of the file. Its directory must exist.
        kind: The kind, for error messages.
        columns: The type of each field. Rows may not have other fields.
        extracted_at: When the rows were read. Defaults to now.
    """

    def __init__(
        self,
        path: Path,
        *,
        kind: str,
        columns: Mapping[str, ColumnType],
        extracted_at: datetime | None = None,
    ) -> None:
        reserved = {SOURCE_ID_COLUMN, TOMBSTONE_COLUMN, EXTRACT_COLUMN} & columns.keys()
        if reserved:
            raise _value_error(kind, ", ".join(sorted(reserved)), "another field name", "a reserved name")
        self._path = path
        self._kind = kind
        self._columns = dict(columns)
        self._extracted_at = extracted_at if extracted_at is not None else datetime.now(UTC)
        self._schema = _build_schema(columns)
        self._rows: list[dict[str, Any]] = []
        self._count = 0
        self._digest = hashlib.sha256()
        self._durable = DurableFile(path)
        self._parquet = pq.ParquetWriter(self._durable.file, self._schema)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.discard()

    def discard(self) -> None:
        """Discard an unfinished file. A closed file is kept."""
        # A failure to write the footer must not hide the original error.
        with contextlib.suppress(OSError, ValueError):
            self._parquet.close()
        self._durable.discard()

    def write(self, source_id: str, row: Mapping[str, Any], *, tombstone: bool = False) -> None:
        """Add one row.

        Args:
            source_id: The row's id in the system that it came from.
            row: Values by field. Missing fields are stored as null.
            tombstone: Whether the row marks a deleted object.

        Raises:
            SnapshotValueError: A field has no column, or its column cannot store the value.
            UnserializablePayloadValueError: A value has no canonical form.
        """
        if not row.keys() <= self._columns.keys():
            names = ", ".join(sorted(short_repr(name) for name in row.keys() - self._columns.keys()))
            raise _value_error(self._kind, names, "a field of the model", "a field without a column")
        stored = {name: self._encode_cell(name, type_, row.get(name)) for name, type_ in self._columns.items()}
        stored[SOURCE_ID_COLUMN] = self._encode_cell(SOURCE_ID_COLUMN, ColumnType.TEXT, source_id)
        stored[TOMBSTONE_COLUMN] = tombstone
        if self._count:
            self._digest.update(b"\n")
        self._digest.update(canonical_json_bytes(stored))
        self._count += 1
        self._rows.append(stored)
        if len(self._rows) >= BATCH_ROWS:
            self._flush()

    def _encode_cell(self, name: str, type_: ColumnType, value: Any) -> Any:
        if value is None:
            return None
        canonical = canonical_value(value, kind=self._kind, field=name)
        if type_ is ColumnType.JSON:
            return canonical_json_text(canonical)
        if type(canonical) is not _PYTHON_TYPES[type_]:
            raise _value_error(self._kind, name, f"a value of type {type_.value}", type(value).__name__)
        if type_ is ColumnType.INTEGER and canonical not in _INT64:
            raise _value_error(self._kind, name, "a 64-bit integer", "a larger integer")
        return canonical

    def _flush(self) -> None:
        """Write the pending rows, after checking that Arrow preserves their values."""
        columns = []
        for column in self._schema:
            name = column.name
            if name == EXTRACT_COLUMN:
                columns.append(pa.repeat(pa.scalar(self._extracted_at, type=column.type), len(self._rows)))
                continue
            values = [row[name] for row in self._rows]
            array = pa.array(values, type=column.type)
            if array.to_pylist() != values:
                raise self._read_back_error(name, "other values")
            columns.append(array)
        with translate_write_errors(self._path):
            self._parquet.write_batch(pa.record_batch(columns, schema=self._schema))
        self._rows.clear()

    def close(self) -> SourceSnapshotRecord:
        """Finish the file, verify it, and return its record for the manifest.

        Raises:
            SnapshotCorruptError: The file reads back differently. It is removed.
            PlanWriteFailedError: The write fails.
        """
        if self._rows:
            self._flush()
        with translate_write_errors(self._path):
            self._parquet.close()
        self._durable.commit()
        self._durable.discard()
        try:
            digest, count = snapshot_digest(self._path)
        except SnapshotCorruptError as exc:
            self._path.unlink(missing_ok=True)
            raise self._read_back_error("any field", exc.found) from exc
        if (digest, count) != (self._digest.hexdigest(), self._count):
            lost = self._find_lost_columns()
            self._path.unlink(missing_ok=True)
            found = "a file without that column" if lost else f"{count} rows with another digest"
            raise self._read_back_error(lost or "any field", found)
        remember_digest(self._path, DigestResult(digest, count))
        relative = f"{self._path.parent.name}/{self._path.name}"
        return SourceSnapshotRecord(path=relative, digest=digest, row_count=count)

    def _find_lost_columns(self) -> str:
        """Return the names of the columns that are missing on disk or have another type."""
        stored = {(column.name, column.type) for column in pq.read_schema(self._path)}
        return ", ".join(column.name for column in self._schema if (column.name, column.type) not in stored)

    def _read_back_error(self, field: str, found: str) -> SnapshotCorruptError:
        return SnapshotCorruptError(
            f"The snapshot of {self._kind} reads back differently from what was written.",
            checked=f"the snapshot of {self._kind}, {field}",
            expected=f"the {self._count} rows that were written",
            found=found,
            next_action="check the disk, and run the command again",
        )


def _build_schema(columns: Mapping[str, ColumnType]) -> pa.Schema:
    fields = [pa.field(name, _ARROW_TYPES[type_]) for name, type_ in columns.items()]
    fields += [
        pa.field(SOURCE_ID_COLUMN, pa.string()),
        pa.field(TOMBSTONE_COLUMN, pa.bool_()),
        pa.field(EXTRACT_COLUMN, pa.timestamp("us", tz="UTC")),
    ]
    return pa.schema(fields)


def _value_error(kind: str, field: str, expected: str, found: str) -> SnapshotValueError:
    return SnapshotValueError(
        f"The field {kind}.{field} cannot be stored in a snapshot: expected {expected}, found {found}.",
        checked=f"the value of {kind}.{field}",
        expected=expected,
        found=found,
        next_action="correct the source or the mapping",
    )
