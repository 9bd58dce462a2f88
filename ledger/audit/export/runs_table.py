"""Lookup by run id in an export's runs table."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from ledger.audit.export import layout
from ledger.audit.export.columns import RUNS, RUNS_V1
from ledger.audit.export.parquet import Table

_MAX_ROW_GROUP_SIZE = 10_000
RUN_ROW_GROUP_SIZE = 500
"""Small, because each row contains a complete manifest."""


class RunsTable:
    """The runs table, with an index of run ids and one cached row group.

    If a run has several rows, the first is used. The ``tables`` level reports the duplicate.

    Raises:
        InvalidAuditFileError: The table is missing or malformed.
    """

    def __init__(self, root: Path, version: int) -> None:
        self.columns = RUNS_V1 if version == 1 else RUNS
        self._table = Table(root, layout.RUNS_TABLE, self.columns, max_group_size=_MAX_ROW_GROUP_SIZE)
        self._locations: dict[str, tuple[int, int]] = {}
        self._cached_group: tuple[int, list[Any]] = (-1, [])
        try:
            for group in range(self._table.group_count):
                batches = self._table.iter_batches([group], columns=["run_id"])
                for index, row in enumerate(row for batch in batches for row in batch.to_pylist()):
                    self._locations.setdefault(row["run_id"], (group, index))
        except BaseException:
            self.close()
            raise

    def find_row(self, run_id: str) -> Mapping[str, Any] | None:
        """Return the row of a run, if it has one."""
        location = self._locations.get(run_id)
        if location is None:
            return None
        group, offset = location
        if self._cached_group[0] != group:
            self._cached_group = (group, list(self._table.iter_batches([group], size=_MAX_ROW_GROUP_SIZE)))
        for batch in self._cached_group[1]:
            if offset < batch.num_rows:
                row: Mapping[str, Any] = batch.slice(offset, 1).to_pylist()[0]
                return row
            offset -= batch.num_rows
        return None

    def iter_rows(self) -> Iterator[Mapping[str, Any]]:
        """Yield all rows in file order, without the manifest column."""
        for batch in self._table.iter_batches(columns=[name for name in self.columns.names if name != "manifest"]):
            yield from batch.to_pylist()

    def close(self) -> None:
        """Close the file."""
        self._table.close()
