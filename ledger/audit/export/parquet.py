"""Reading of untrusted Parquet files in bounded memory."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from ledger.audit.export.layout import build_export_error, find_file
from ledger.audit.model.errors import InvalidAuditFileError

_BATCH_SIZE = 5_000
_ARROW_ERRORS = (pa.ArrowException, OSError)


class Table:
    """An open Parquet file of an export.

    Args:
        root: The export folder.
        name: The file's path relative to ``root``.
        columns: The required schema.
        max_group_size: The maximum number of rows in a row group.

    Raises:
        InvalidAuditFileError: The file is missing, has another schema, or has an oversized row group.
    """

    def __init__(self, root: Path, name: str, columns: pa.Schema, *, max_group_size: int) -> None:
        self._root, self._name, self._columns = root, name, columns
        path = find_file(root, *name.split("/"))
        if path is None:
            raise self._build_error("a table in", "no such file")
        try:
            self._file = pq.ParquetFile(path)
        except _ARROW_ERRORS as exc:
            raise self._build_error("a table in", str(exc)) from exc
        try:
            self._validate(max_group_size)
        except BaseException:
            self.close()
            raise

    @property
    def group_count(self) -> int:
        """The number of row groups."""
        return int(self._file.num_row_groups)

    def iter_batches(
        self, groups: Sequence[int] | None = None, *, columns: Sequence[str] | None = None, size: int = _BATCH_SIZE
    ) -> Iterator[pa.RecordBatch]:
        """Yield batches of up to ``size`` rows, optionally only from some row ``groups`` and ``columns``.

        Raises:
            InvalidAuditFileError: The file is corrupt.
        """
        names = None if columns is None else list(columns)
        try:
            yield from self._file.iter_batches(size, row_groups=groups, columns=names)
        except _ARROW_ERRORS as exc:
            raise self._build_error("rows of", str(exc)) from exc

    def iter_rows(self) -> Iterator[Mapping[str, Any]]:
        """Yield each row as a mapping."""
        for batch in self.iter_batches():
            yield from batch.to_pylist()

    def close(self) -> None:
        """Close the file."""
        self._file.close()

    def _validate(self, max_group_size: int) -> None:
        if not self._file.schema_arrow.equals(self._columns):
            raise self._build_error("the columns of", "a different schema")
        largest = max((self._file.metadata.row_group(index).num_rows for index in range(self.group_count)), default=0)
        if largest > max_group_size:
            raise self._build_error(f"at most {max_group_size:,} rows in a row group of", f"{largest:,}")

    def _build_error(self, expected: str, found: str) -> InvalidAuditFileError:
        return build_export_error(self._root, self._name, f"{expected} {self._name}", found)
