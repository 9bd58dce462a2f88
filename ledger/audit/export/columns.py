"""The schemas of the export tables. Any change requires a new version of the export format."""

from __future__ import annotations

import pyarrow as pa

_TIME = pa.timestamp("us", tz="UTC")

EVENTS = pa.schema(
    [
        pa.field("url", pa.string(), nullable=False),
        pa.field("branch", pa.string(), nullable=False),
        pa.field("position", pa.int64(), nullable=False),
        pa.field("event_id", pa.string(), nullable=False),
        pa.field("kind", pa.string(), nullable=False),
        pa.field("schema_version", pa.int32(), nullable=False),
        pa.field("run_id", pa.string()),
        pa.field("operation_id", pa.string()),
        pa.field("ordinal", pa.int64()),
        pa.field("attempt", pa.int32()),
        pa.field("writer_epoch", pa.int64()),
        pa.field("recorded_at", _TIME, nullable=False),
        pa.field("body", pa.string(), nullable=False),
        pa.field("prev_hash", pa.binary(), nullable=False),
        pa.field("hash", pa.binary(), nullable=False),
    ]
)
"""One row per event, in order, with all hashed fields. ``body`` is the exact hashed text."""

RUNS_V1 = pa.schema(
    [
        pa.field("run_id", pa.string(), nullable=False),
        pa.field("source", pa.string()),
        pa.field("actor", pa.string()),
        pa.field("reason", pa.string()),
        pa.field("committed_at", pa.string()),
        pa.field("committed_position", pa.int64()),
        pa.field("commit_id", pa.string()),
        pa.field("operations_count", pa.int64()),
        pa.field("plan_checksum", pa.string()),
        pa.field("artifact_digest", pa.string()),
        pa.field("commit", pa.string()),
        pa.field("stored_checksum", pa.string()),
        pa.field("stored_source", pa.string()),
        pa.field("stored_digest", pa.string()),
        pa.field("manifest", pa.binary()),
    ]
)
"""One row per committed run. ``stored_*`` and ``manifest`` are null if its plan was never admitted."""

APPROVAL_COLUMNS = ("approval", "approver", "approval_reason", "decided_at")
RUNS = pa.schema([*RUNS_V1, *(pa.field(name, pa.string()) for name in APPROVAL_COLUMNS)])
"""Version 2 adds the state of the run's request for approval, and who approved or rejected it."""

OPERATIONS = pa.schema(
    [
        pa.field("plan_checksum", pa.string(), nullable=False),
        pa.field("ordinal", pa.int64(), nullable=False),
        pa.field("operation_id", pa.string()),
        pa.field("action", pa.string()),
        pa.field("kind", pa.string()),
        pa.field("identity", pa.string()),
        pa.field("tier", pa.int64()),
        pa.field("destination_id", pa.string()),
        pa.field("object_key", pa.string()),
        pa.field("old_value", pa.string()),
        pa.field("new_value", pa.string()),
    ]
)
"""One row per planned operation, in order. ``identity``, ``old_value`` and ``new_value`` are JSON."""


def to_int64(value: object) -> int | None:
    """Return ``value`` if it fits an int64 column, otherwise None.

    Plans and commits allow larger integers. Their JSON is exported too and keeps the exact value.
    """
    return value if type(value) is int and -(2**63) <= value < 2**63 else None
