"""Write ``plan.parquet``, a table with one row per operation, for ad-hoc queries.

The table is derived from the plan, and is not used when the plan is applied. It has the same columns as the table that
infrahub-sync writes. Columns that infrahub-sync defines but does not fill are left empty here too.
"""

import io
from collections.abc import Mapping
from itertools import batched
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from ledger.plan.canonical import canonical_json_text
from ledger.plan.describe import is_reference
from ledger.plan.files import DurableFile, translate_write_errors
from ledger.plan.read import read_raw_artifact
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
_ROWS_PER_GROUP = 2000


def write_plan_table(run_dir: Path) -> None:
    """Write ``plan.parquet`` for the plan that has just been saved in ``run_dir``.

    Raises:
        ApplyLedgerError: The plan cannot be read, or the write fails.
    """
    raw = read_raw_artifact(run_dir)
    records = join_coverage(io.BytesIO(raw.operations_bytes), raw.iter_stored_coverage())
    rows = (_build_row(operation, coverage) for operation, coverage in records)
    path = run_dir / PLAN_TABLE
    with DurableFile(path) as durable, translate_write_errors(path):
        with pq.ParquetWriter(durable.file, PLAN_COLUMNS, compression="zstd") as writer:
            for batch in batched(rows, _ROWS_PER_GROUP, strict=False):
                writer.write_table(pa.Table.from_pylist(batch, schema=PLAN_COLUMNS))
        durable.commit()


def _build_row(operation: Mapping[str, Any], coverage: Mapping[str, Any] | None) -> dict[str, str]:
    old, new = encode_old_and_new(operation, coverage)
    return dict.fromkeys(PLAN_COLUMNS.names, "") | {
        "action": operation["action"],
        "resource": operation["kind"],
        "source_id": _format_unique_id(operation["identity"]),
        "old_value": old,
        "new_value": new,
    }


def _format_unique_id(identity: Mapping[str, Any]) -> str:
    """Join the values of an identity in the format of a DiffSync unique id."""
    return "__".join(_format_key_part(value) for value in identity.values())


def _format_key_part(value: Any) -> str:
    if is_reference(value):
        return _format_unique_id(value["identity"])
    return value if isinstance(value, str) else canonical_json_text(value)
