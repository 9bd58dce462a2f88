"""Derivation of table rows, shared by writing and verifying an export."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC
from pathlib import Path
from typing import Any

from ledger.audit.export import layout
from ledger.audit.export.columns import EVENTS, OPERATIONS, to_int64
from ledger.core.errors import ApplyLedgerError
from ledger.events.catalog import StoredEvent
from ledger.plan.canonical import canonical_json_text, object_key
from ledger.plan.records import encode_old_and_new, join_coverage
from ledger.plan.table import iter_file_lines, write_table

OPERATION_ROW_GROUP_SIZE = 50_000


def build_event_columns(events: Sequence[StoredEvent]) -> dict[str, list[Any]]:
    """Convert events to the columns of the events table."""
    columns: dict[str, list[Any]] = {name: [] for name in EVENTS.names}
    for name, values in zip(StoredEvent._fields, zip(*events, strict=True), strict=True):
        columns[name] = list(values)
    columns["event_id"] = [str(value) for value in columns["event_id"]]
    columns["recorded_at"] = [value.astimezone(UTC) for value in columns["recorded_at"]]
    columns["body"] = [value.decode("utf-8", errors="backslashreplace") for value in columns["body"]]
    return columns


def write_operations_table(root: Path, plans: Sequence[str], *, on_progress: Callable[[], None] | None = None) -> int:
    """Write the operations table and return its row count, calling ``on_progress`` after each row group."""
    path = root / layout.OPERATIONS_TABLE
    return write_table(
        path,
        iter_operation_rows(root, plans),
        OPERATIONS,
        row_group_size=OPERATION_ROW_GROUP_SIZE,
        on_progress=on_progress,
    )


def iter_operation_rows(root: Path, plans: Sequence[str]) -> Iterator[dict[str, Any]]:
    """Yield one row per operation from the exported plan files."""
    for checksum in plans:
        lines, coverage = (
            iter_plan_lines(root, checksum, name) for name in (layout.PLAN_OPERATIONS, layout.PLAN_COVERAGE)
        )
        for ordinal, (record, coverage_record) in enumerate(join_coverage(lines, coverage)):
            yield _build_operation_row(checksum, ordinal, record, coverage_record)


def find_plan_file(root: Path, checksum: str, name: str) -> Path | None:
    """Return the path of a plan's file, or None if it is not a regular file."""
    return layout.find_file(root, layout.PLANS, layout.sanitize_digest(checksum), name)


def iter_plan_lines(root: Path, checksum: str, name: str) -> Iterator[bytes]:
    """Iterate over the lines of a plan's file. A missing file has none."""
    path = find_plan_file(root, checksum, name)
    return iter(()) if path is None else iter_file_lines(path)


def _build_operation_row(
    checksum: str, ordinal: int, record: Mapping[str, Any], coverage_record: Mapping[str, Any] | None
) -> dict[str, Any]:
    old, new = encode_old_and_new(record, coverage_record)
    identity, key = record.get("identity"), compute_object_key(record)
    return {
        "plan_checksum": checksum,
        "ordinal": ordinal,
        **{name: _to_text(record.get(name)) for name in ("operation_id", "action", "kind", "destination_id")},
        "identity": canonical_json_text(identity) if isinstance(identity, Mapping) else None,
        "tier": to_int64(record.get("tier")),
        "object_key": None if key is None else key.hex(),
        "old_value": old or None,
        "new_value": new or None,
    }


def _to_text(value: Any) -> str | None:
    return value if isinstance(value, str) else None


def compute_object_key(record: Mapping[str, Any]) -> bytes | None:
    """Return the object key of an operation record, or None if the record is malformed."""
    kind, identity = record.get("kind"), record.get("identity")
    if not isinstance(kind, str) or not isinstance(identity, Mapping):
        return None
    try:
        return object_key(kind, identity)
    except ApplyLedgerError:
        return None
