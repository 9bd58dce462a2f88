"""Produces the rows for a mapping entry, either directly from a source endpoint or from nested lists (ADR 0057).

Suppose that the third row of the endpoint ``devices`` is ``{"serial": "A1", "ports": [{"number": 1}, {"number": 2}]}``.
A mapping entry with ``for_each: ports`` gets one row for each port. These rows belong to the *row set*
``devices[ports]``. The second port has the position ``devices[ports] row 3.2``, and these columns::

    {"number": 2, "_parent": {"serial": "A1", "ports": [...]}}

With ``id_column: [_parent.serial, number]``, the port's row id is ``A1__2``. A row id is never guessed.

If a device row has no ``ports`` column, its ports are unknown. The device then produces one *placeholder* row, whose
only column is ``_parent``.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ledger.plan.values import is_blank
from producers.config.paths import (
    ABSENT,
    KEY_COLUMN,
    PARENT_COLUMN,
    VALUE_COLUMN,
    WHOLE_ROW,
    ColumnPath,
    FileRow,
    PartialRow,
    find_value,
    get_path_value,
    list_keyed_rows,
    split_path,
)
from producers.errors import InvalidRowError, SourceUnreadableError
from producers.planner.extract.cells import parse_list_cell
from producers.planner.extract.mapping import EntryMapping, format_row_set
from producers.planner.extract.records import format_position
from producers.planner.extract.references import format_row_id


@dataclass(slots=True)
class SourceRow:
    """A row before filters and transforms.

    Attributes:
        row_set: The name of the rows that it belongs to.
        number, item_numbers: As ``row_number`` and ``item_numbers`` of a record.
        parent: The row whose nested list contains this row.
        missing_levels: For a placeholder, the number of levels up to the nearest real row. Otherwise 0.
    """

    columns: Mapping[str, Any]
    row_set: str
    number: int
    item_numbers: tuple[int, ...] = ()
    parent: SourceRow | None = None
    missing_levels: int = 0

    @property
    def position(self) -> str:
        """The key of the row in this read, such as ``devices row 3``. Messages use :attr:`location` instead."""
        return format_position(self.row_set, self.number, self.item_numbers)

    @property
    def sheet_row(self) -> int | None:
        """The number that a spreadsheet program shows for the row. An item of a list has its parent's number."""
        if self.parent is not None:
            return self.parent.sheet_row
        return self.columns.sheet_row if isinstance(self.columns, FileRow) else None

    @property
    def location(self) -> str:
        """The row's place in messages, such as ``devices row 4`` for the third row below a sheet's header."""
        return format_position(self.row_set, self.sheet_row or self.number, self.item_numbers)

    @property
    def has_only_key(self) -> bool:
        """Whether the row has only its name, as when a host did not answer."""
        return len(self.columns) == 1 and KEY_COLUMN in self.columns

    @property
    def is_partial(self) -> bool:
        """Whether the columns that the row lacks are unknown, as opposed to empty."""
        return self.has_only_key or isinstance(self.columns, PartialRow)

    def get_real_row(self) -> SourceRow:
        """Return the row that lacks the list if this row is a placeholder, and otherwise this row."""
        return self.parent.get_real_row() if self.missing_levels and self.parent else self

    def find_ancestor(self, value: Any) -> SourceRow | None:
        """Return the ancestor row if ``value`` is that row's columns, as taken from ``_parent``."""
        ancestor = self.parent
        while ancestor is not None and ancestor.columns is not value:
            ancestor = ancestor.parent
        return ancestor


class RowSet:
    """Produces the rows for entries that have the same endpoint and the same ``for_each``.

    Attributes:
        name: The endpoint, followed by the paths of the lists.
    """

    def __init__(self, entries: Sequence[EntryMapping], *, is_text: bool) -> None:
        self.entries = entries
        self.name = entries[0].row_set
        self._for_each = entries[0].for_each
        self._is_text = is_text
        self._searched_levels: set[int] = set()
        self._found_levels: set[int] = set()

    def expand(self, row: SourceRow) -> Iterator[SourceRow]:
        """Yield the rows that one row of the endpoint gives, and a placeholder for each missing list.

        Raises:
            SourceUnreadableError: ``for_each`` leads to a value that is not a list.
        """
        rows = [row]
        for level in range(len(self._for_each)):
            rows = [item for parent in rows for item in self._list_items(parent, level)]
        yield from rows

    @property
    def lacks_list(self) -> bool:
        """Whether there were rows to look into, and none had the column that ``for_each`` names."""
        return self._searched_levels != self._found_levels

    def _list_items(self, parent: SourceRow, level: int) -> Iterator[SourceRow]:
        path = self._for_each[level]
        name = format_row_set(self.entries[0].endpoint, self._for_each[: level + 1])
        value = ABSENT if parent.missing_levels else _find_list(parent, path)
        self._searched_levels.add(level)
        if value is ABSENT or value is None:  # Many tools give null for what they could not collect.
            columns = _add_parent({}, parent)
            yield SourceRow(columns, name, parent.number, parent.item_numbers, parent, parent.missing_levels + 1)
            return
        self._found_levels.add(level)
        if self._is_text and isinstance(value, str):
            value = parse_list_cell(value)
        items = convert_to_objects(value)
        if items is None:
            raise _build_list_error(parent, path, "is not a list")
        for number, item in enumerate(items, start=1):
            columns = _add_parent(item, parent)
            yield SourceRow(columns, name, parent.number, (*parent.item_numbers, number), parent)


def _add_parent(item: Mapping[str, Any], parent: SourceRow) -> Mapping[str, Any]:
    """Return the columns of a nested row. What is unknown in its parent is also unknown through ``_parent``."""
    columns = {**item, PARENT_COLUMN: parent.columns}
    if not isinstance(parent.columns, PartialRow):
        return columns
    return PartialRow(columns, [f"{PARENT_COLUMN}.{name}" for name in parent.columns.unknown_columns])


def read_row_id(row: SourceRow, paths: Sequence[ColumnPath]) -> str | None:
    """Return the values at some paths, joined by ``__``, or None if there are no paths or a value cannot be an id."""
    parts = []
    for path in paths:
        part = format_row_id(find_value(row.columns, path))
        if part is None:
            return None
        parts.append(part)
    return "__".join(parts) or None


def _find_list(row: SourceRow, path: str) -> Any:
    """Return the value at a path of ``for_each``, or ``ABSENT``. As for a field, a null on the way is null."""
    if path == WHOLE_ROW:
        return find_members(row.columns)
    try:
        return get_path_value(row.columns, split_path(path))
    except InvalidRowError:
        raise _build_list_error(row, path, "is nested under a value that is not an object") from None


def find_members(columns: Mapping[str, Any]) -> Any:
    """Return the object from which ``for_each: .`` takes the items of a row, or ``ABSENT``."""
    members = {name: value for name, value in columns.items() if name not in (KEY_COLUMN, PARENT_COLUMN)}
    # A host that did not answer has no members, or only error details such as {"failed": true}.
    return members if list_keyed_rows(members) else ABSENT


def _build_list_error(row: SourceRow, path: str, problem: str) -> SourceUnreadableError:
    """Return an error for the whole read, because skipping the row would make its items look deleted."""
    return SourceUnreadableError(
        f"The column {path} of {row.location} {problem}, so for_each cannot take rows from it.",
        next_action="correct the source row or for_each; for nested lists, use the form for_each: [ports, addresses]",
    )


def convert_to_objects(value: Any) -> list[Mapping[str, Any]] | None:
    """Return the items of a list, or of an object that has them by name, or None if the value is neither."""
    if is_blank(value):
        return []
    if isinstance(value, list):
        return [item if isinstance(item, Mapping) else {VALUE_COLUMN: item} for item in value]
    if isinstance(value, Mapping):
        return list_keyed_rows(value)
    return None
