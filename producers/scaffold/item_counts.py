"""Count the items of a file's nested tables, such as the ports inside each device, for the forecast of ``init``.

An item is an object like any row. If ``init`` cannot map a table, the forecast must say that its items are left out.
"""

from collections import Counter
from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field

from producers.config.markers import Markers
from producers.config.model import SyncConfiguration
from producers.config.paths import WHOLE_ROW, split_path
from producers.planner.extract.mapping import format_row_set
from producers.planner.extract.records import SourceRecord
from producers.planner.model import ComputedPlan
from producers.scaffold.catalog import Table
from producers.scaffold.completeness import Completeness, Share
from producers.scaffold.draft import Expression, Row, has_data
from producers.scaffold.inventory import Inventory
from producers.scaffold.tables import describe_file, list_items, list_nested_tables
from producers.sources.context import find_entry_paths, resolve_path

HAS_PROBLEM = "of the problems below"
HAS_NO_ENTRY = "the mapping has no entry for them"
IS_FILTERED = "a filter excludes them or their parents"
IS_WAITING = "they wait for a confirmation"


@dataclass(slots=True)
class ItemCounts:
    """What becomes of the items of all files.

    Attributes:
        arriving: The number of items that Infrahub has or would get.
        left_out: The number of the other items, by reason and row set. A reason is a clause.
        unmapped: The number of values that no field reads in the tables that are mapped, by row set and column.
    """

    arriving: int = 0
    left_out: Counter[tuple[str, str]] = field(default_factory=Counter)
    unmapped: Counter[tuple[str, str]] = field(default_factory=Counter)

    def add_to(self, objects: Share, left_out: Mapping[str, dict[str, int]], completeness: Completeness) -> None:
        """Add the counts to those of the rows."""
        objects.arriving += self.arriving
        objects.total += self.arriving + self.left_out.total()
        for (reason, row_set), count in self.left_out.items():
            left_out[reason][row_set] = count
        completeness.values.total += self.unmapped.total()
        for (row_set, column), count in self.unmapped.items():
            completeness.unmapped[row_set][column] = count


class ItemCounter:
    """Adds the items inside the rows of one file to ``counts``, given that file's records."""

    def __init__(
        self,
        counts: ItemCounts,
        inventory: Inventory,
        endpoint: str,
        config: SyncConfiguration,
        records: Sequence[SourceRecord],
        computed: ComputedPlan,
        waiting: Set[SourceRecord],
    ) -> None:
        self._counts = counts
        self._inventory = inventory
        self._endpoint = endpoint
        self._entries = [item for item in config.schema_mapping if inventory.find_name(item.mapping or "") == endpoint]
        self._records = records
        self._computed = computed
        self._waiting = waiting
        self._markers = config.markers or Markers([])

    def count(self, rows: Sequence[Row], for_each: tuple[str, ...] = ()) -> None:
        """Count the tables inside some rows, at any depth. ``for_each`` leads from the file's own rows to those."""
        start = Table(name=self._endpoint, endpoint=self._endpoint, for_each=for_each[-1] if for_each else "")
        table = describe_file(self._inventory, start, rows, {})
        nested_paths = [nested.for_each for nested in list_nested_tables(table, rows)]
        if for_each and self._has_entry(for_each):
            self._count_unmapped_values(table, rows, for_each)
        for path in nested_paths:
            items, _ = list_items(rows, path)
            is_one_value = self._is_read(for_each, path) and not self._has_entry((*for_each, path))
            if not items or is_one_value or path == WHOLE_ROW:  # A row that is nothing but items is counted itself.
                continue
            self._count_items(len(items), (*for_each, path))
            self.count(items, (*for_each, path))

    def _count_items(self, total: int, for_each: tuple[str, ...]) -> None:
        row_set = format_row_set(self._endpoint, for_each)
        if not self._has_entry(for_each):
            self._counts.left_out[HAS_NO_ENTRY, row_set] += total
            return
        records = [record for record in self._records if record.entry.for_each == for_each]
        selected = {record.position for record in records}
        skipped = {record.position for record in records if self._computed.problems.is_skipped(record)}
        unmatched = selected.intersection(self._computed.matches.unmatched_rows)  # The report names these instead.
        waiting = {record.position for record in records if record in self._waiting} - skipped
        self._counts.arriving += len(selected - skipped - unmatched - waiting)
        self._counts.left_out += Counter({(IS_WAITING, row_set): len(waiting)})
        self._counts.left_out += Counter({(HAS_PROBLEM, row_set): len(skipped - unmatched)})
        self._counts.left_out += Counter({(IS_FILTERED, row_set): total - len(selected)})

    def _count_unmapped_values(self, table: Table, items: Sequence[Row], for_each: tuple[str, ...]) -> None:
        for column in table.columns:
            if column.derived or self._is_read(for_each, column.name) or self._has_entry((*for_each, column.name)):
                continue
            for value in Expression.from_column(column).evaluate(items):
                if has_data(value) and value is not False and value not in self._markers:
                    self._counts.unmapped[format_row_set(self._endpoint, for_each), column.name] += 1

    def _has_entry(self, for_each: tuple[str, ...]) -> bool:
        return any(tuple(entry.for_each) == for_each for entry in self._entries)

    def _is_read(self, for_each: tuple[str, ...], column: str) -> bool:
        """Return whether an entry reads a column, a part of it, or an object around it. ``for_each`` is no read."""
        parts = split_path(".".join([*for_each, column]))
        for entry in self._entries:
            for path in find_entry_paths(entry) - {resolve_path(entry, ())}:
                if path[: len(parts)] == parts or path == parts[: len(path)]:
                    return True
        return False
