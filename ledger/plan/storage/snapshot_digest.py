"""The digest of the rows of a snapshot (A74, A75).

It is the SHA-256 of the canonical rows in file order, joined by line feeds. ``_extract_ts`` is excluded because it
differs between runs. For untrusted files, use :mod:`ledger.plan.storage.snapshot_process`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any, Final

import pyarrow.parquet as pq

from ledger.plan.format.canonical import canonical_json_bytes, canonical_value
from ledger.plan.format.errors import SnapshotCorruptError, UnserializablePayloadValueError
from ledger.plan.format.layout import REPLAN
from ledger.plan.storage.files import open_regular, unreadable_error

EXTRACT_COLUMN: Final = "_extract_ts"
READ_ROWS: Final = 1_000
"""The number of rows per read."""

MAX_ROWS: Final = 20_000_000
"""The maximum number of rows. A tiny Parquet file can declare any number."""

_BUFFER: Final = 1024 * 1024


def snapshot_digest(path: Path) -> tuple[str, int]:
    """Return the digest and row count of a snapshot, reading it in batches.

    Raises:
        PlanArtifactUnreadableError: The file is missing or cannot be read.
        SnapshotCorruptError: The file is not a Parquet table, or a value has no canonical form.
        MemoryError: A batch does not fit in memory.
    """
    digest = hashlib.sha256()
    count = 0
    for row in iter_snapshot_rows(path):
        digest.update(b"\n" if count else b"")
        digest.update(_encode_row(row, path))
        count += 1
    return digest.hexdigest(), count


def iter_snapshot_rows(path: Path) -> Iterator[dict[str, Any]]:
    """Yield the rows of a snapshot without ``_extract_ts``. See :func:`snapshot_digest` for errors."""
    file = open_regular(path)
    if file is None:
        raise unreadable_error(path, "no such file")
    with file:
        yield from _read_batches(_open_table(file, path), path)


def _open_table(file: IO[bytes], path: Path) -> pq.ParquetFile:
    try:
        table = pq.ParquetFile(file, buffer_size=_BUFFER)
        rows, names = table.metadata.num_rows, table.schema_arrow.names
    except MemoryError:  # Running out of memory does not mean that the file is corrupt.
        raise
    except Exception as exc:
        raise corrupt_snapshot_error(path, f"bytes that are not a Parquet table ({type(exc).__name__})") from exc
    if rows > MAX_ROWS:
        raise corrupt_snapshot_error(path, f"{rows:,} rows (the limit is {MAX_ROWS:,})")
    if len(set(names)) != len(names):
        raise corrupt_snapshot_error(path, "duplicate column names")
    return table


def _read_batches(table: pq.ParquetFile, path: Path) -> Iterator[dict[str, Any]]:
    try:
        for batch in table.iter_batches(batch_size=READ_ROWS, use_threads=False):
            columns = [index for index, name in enumerate(batch.schema.names) if name != EXTRACT_COLUMN]
            yield from batch.select(columns).to_pylist()
    except MemoryError:
        raise
    except Exception as exc:
        raise corrupt_snapshot_error(path, f"columns that cannot be read ({type(exc).__name__})") from exc


def _encode_row(row: dict[str, Any], path: Path) -> bytes:
    try:
        return canonical_json_bytes(row)
    except (TypeError, ValueError):
        pass  # Timestamps and decimals need conversion first.
    try:
        canonical = {name: canonical_value(value, kind=path.stem, field=name) for name, value in row.items()}
    except UnserializablePayloadValueError as exc:
        raise corrupt_snapshot_error(path, f"{exc.found} in {exc.checked}") from exc
    return canonical_json_bytes(canonical)


def corrupt_snapshot_error(path: Path, found: str) -> SnapshotCorruptError:
    """Return the error for a snapshot that contains ``found``."""
    return SnapshotCorruptError(
        f"The snapshot {path.parent.name}/{path.name} is invalid: it contains {found}.",
        checked=f"the snapshot {path.parent.name}/{path.name}",
        expected="a readable Parquet table",
        found=found,
        next_action=REPLAN,
    )
