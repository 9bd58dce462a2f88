"""Reading snapshot rows back as typed values.

Parquet stores both text and JSON columns as strings, so the schema determines how a cell is decoded.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from ledger.core.schema import Attribute, Kind
from ledger.plan.storage.snapshot import SOURCE_ID_COLUMN, TOMBSTONE_COLUMN, ColumnType
from ledger.plan.storage.snapshot_digest import corrupt_snapshot_error, iter_snapshot_rows
from ledger.plan.storage.snapshot_process import digest_snapshots

_COLUMN_TYPES: Final[Mapping[str, ColumnType]] = {
    **dict.fromkeys(("Number", "NumberPool", "Bandwidth", "Integer"), ColumnType.INTEGER),
    **dict.fromkeys(("Boolean", "Checkbox"), ColumnType.BOOLEAN),
    **dict.fromkeys(("ID", "Text", "TextArea", "String", "Dropdown", "Color", "DateTime"), ColumnType.TEXT),
    **dict.fromkeys(("Email", "URL", "File", "MacAddress", "IPHost", "IPNetwork", "IPAddress"), ColumnType.TEXT),
}
"""Column type by attribute kind; every other kind (lists, JSON, unknown ones) is canonical JSON text."""


def get_column_type(attribute: Attribute | None) -> ColumnType:
    """Return the column type of an attribute. Pass None for a relationship."""
    return ColumnType.JSON if attribute is None else _COLUMN_TYPES.get(attribute.kind, ColumnType.JSON)


@dataclass(frozen=True, slots=True)
class SnapshotRow:
    """The id and fields of one object. Absent fields are None."""

    source_id: str
    fields: Mapping[str, Any]


def read_rows(path: Path, kind: Kind) -> Iterator[SnapshotRow]:
    """Yield the rows of a snapshot in file order, skipping tombstones.

    The file is untrusted, so it is first read in a subprocess with resource limits.

    Raises:
        PlanArtifactUnreadableError: The file cannot be read.
        SnapshotCorruptError: The file or one of its cells is invalid.
        ResourceExhaustedError: The subprocess cannot run.
    """
    (result,) = digest_snapshots([path])
    if result.problem:
        raise corrupt_snapshot_error(path, result.problem)
    for row in iter_snapshot_rows(path):
        source_id = row.pop(SOURCE_ID_COLUMN, None)
        if not isinstance(source_id, str):
            raise corrupt_snapshot_error(path, f"a row without {SOURCE_ID_COLUMN}")
        if not row.pop(TOMBSTONE_COLUMN, False):
            yield SnapshotRow(source_id, {name: _decode_cell(path, kind, name, value) for name, value in row.items()})


def _decode_cell(path: Path, kind: Kind, name: str, value: Any) -> Any:
    if value is None or get_column_type(kind.attributes.get(name)) is not ColumnType.JSON:
        return value
    try:
        return json.loads(value)
    except (TypeError, ValueError, RecursionError) as exc:
        raise corrupt_snapshot_error(path, f"invalid JSON in column {name}") from exc
