"""The ``plan.parquet`` table, with one row per operation, for ad-hoc queries.

It is derived from the plan and never used to apply it. The columns match those of infrahub-sync, and the ones that it
reserves are empty.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from ledger.plan.canonical import canonical_json_text
from ledger.plan.files import DurableFile
from ledger.plan.records import encode_old_and_new, join_coverage

PLAN_TABLE = "plan.parquet"
PLAN_COLUMNS = pa.schema(
    [
        pa.field("action", pa.string(), nullable=False),
        pa.field("resource", pa.string(), nullable=False),
        pa.field("source_id", pa.string(), nullable=False),
        pa.field("dest_id", pa.string()),
        pa.field("attribute", pa.string()),
        pa.field("old_value", pa.string()),
        pa.field("new_value", pa.string()),
        pa.field("owner", pa.string()),
        pa.field("skip_reason", pa.string()),
        pa.field("conflict_class", pa.string()),
    ]
)
ROW_GROUP_SIZE = 10_000
_KEY_SEPARATOR = "__"


def iter_plan_rows(lines: Iterable[bytes], coverage: Iterable[bytes]) -> Iterator[dict[str, str]]:
    """Yield the rows of the table in plan order."""
    for record, coverage_record in join_coverage(lines, coverage):
        old, new = encode_old_and_new(record, coverage_record)
        row = dict.fromkeys(PLAN_COLUMNS.names, "")
        identity = record.get("identity")
        row |= {
            "action": str(record.get("action")),
            "resource": str(record.get("kind")),
            "source_id": _format_unique_id(identity) if isinstance(identity, Mapping) else "",
            "old_value": old,
            "new_value": new,
        }
        yield row


def write_table(
    path: Path,
    rows: Iterable[Mapping[str, Any]],
    columns: pa.Schema,
    *,
    row_group_size: int,
    on_progress: Callable[[], None] | None = None,
) -> int:
    """Write a Parquet table atomically and return its number of rows.

    ``on_progress`` is called after each row group. If it raises, no file is written.

    Raises:
        PlanWriteFailedError: The write fails.
    """
    remaining, count = iter(rows), 0
    with DurableFile(path) as durable:
        with pq.ParquetWriter(durable.file, columns, compression="zstd") as writer:
            while batch := list(islice(remaining, row_group_size)):
                writer.write_table(pa.Table.from_pylist(batch, schema=columns), row_group_size=row_group_size)
                count += len(batch)
                if on_progress is not None:
                    on_progress()
        durable.commit()
    return count


def write_plan_table(
    run_dir: Path, operations: Path, coverage: Path, *, on_progress: Callable[[], None] | None = None
) -> int:
    """Write ``plan.parquet`` into ``run_dir`` and return its number of rows."""
    rows = iter_plan_rows(iter_file_lines(operations), iter_file_lines(coverage))
    return write_table(run_dir / PLAN_TABLE, rows, PLAN_COLUMNS, row_group_size=ROW_GROUP_SIZE, on_progress=on_progress)


def iter_file_lines(path: Path) -> Iterator[bytes]:
    """Yield the lines of a file with their newlines, or nothing if the file does not exist."""
    try:
        file = path.open("rb")
    except FileNotFoundError:
        return
    with file:
        yield from file


def _format_unique_id(identity: Mapping[str, Any]) -> str:
    """Join the values of an identity in the format of a DiffSync unique id."""
    return _KEY_SEPARATOR.join(_format_key_part(value) for value in identity.values())


def _format_key_part(value: Any) -> str:
    if isinstance(value, Mapping) and isinstance(value.get("identity"), Mapping):
        return _format_unique_id(value["identity"])
    return value if isinstance(value, str) else canonical_json_text(value)
