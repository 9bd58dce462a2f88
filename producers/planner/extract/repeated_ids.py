"""Decides what happens to source rows that have the same row id.

In an API, a repeated id shows that paging went wrong, so the read fails. In a file, somebody has more likely pasted a
row twice, and the other rows are still good::

    id  name  serial
    1   sw1   A1
    1   sw1   A1      Identical rows count as one. This *copy* is left out.
    2   sw2   A2      Either row may be the wrong one, so both rows are problems.
    2   sw9   A9
    3   sw3   A3      This row is synced as usual.

A file can also be the export of an API, in which a repeated row has taken the place of another row. Each copy and each
problem is therefore treated like a CSV row whose cells are shifted. Such a row may stand for any object, so none of the
file's objects is deleted (see ``match.missing_lists``).

A marker such as ``TBD`` is not an id, and any number of rows may have it.
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from ledger.core.text import escape_text
from ledger.infrahub.errors import IncompleteExtractionError
from producers.config.paths import ColumnPath, is_unidentifiable
from producers.errors import InvalidRowError
from producers.planner.extract.cells import find_unknown_cells
from producers.planner.extract.mapping import CompiledMapping, EntryMapping
from producers.planner.extract.records import MissingList, SourceRecord, format_row_number
from producers.planner.extract.rows import SourceRow, read_row_id

_RowWithEntries = tuple[Sequence[EntryMapping], SourceRow]


class _RowId(NamedTuple):
    """A row id. The entries of one row set can take their ids from different columns."""

    row_set: str
    paths: tuple[ColumnPath, ...]
    text: str


class RepeatedIds:
    """Finds the repeated row ids of one read.

    Attributes:
        missing_lists: A list for each repeated id and each entry of its file. These lists prevent the file's deletes.
        problem_rows: For each row that differs from another with its id, a record that has only the id and the error.
    """

    def __init__(self, mapping: CompiledMapping, *, is_file: bool) -> None:
        self.missing_lists: list[MissingList] = []
        self.problem_rows: list[SourceRecord] = []
        self._mapping = mapping
        self._is_file = is_file

    def screen(self, rows: Iterable[_RowWithEntries]) -> Iterator[_RowWithEntries]:
        """Yield the rows of one endpoint, without the copies and the problems, and without their nested rows.

        Raises:
            IncompleteExtractionError: An id repeats, and the source is not a file.
        """
        if not self._is_file:
            yield from self._require_new_ids(rows)
            return
        pending = deque(rows)  # The last row can put the first row in doubt.
        left_out = self._leave_out_repeats(pending)
        while pending:  # Each row is freed once its record is built.
            entries, row = pending.popleft()
            if not left_out or not _is_within(row, left_out):
                yield entries, row

    def _require_new_ids(self, rows: Iterable[_RowWithEntries]) -> Iterator[_RowWithEntries]:
        seen: set[_RowId] = set()
        for entries, row in rows:
            for row_id in _read_ids(entries, row):
                if row_id in seen and not self._is_marker(row_id, entries, row):
                    raise _build_paging_error(row_id, row)
                seen.add(row_id)
            yield entries, row

    def _leave_out_repeats(self, rows: Iterable[_RowWithEntries]) -> set[str]:
        """Record the copies and the problems among the rows of a file, and return their positions."""
        first_rows: dict[_RowId, SourceRow] = {}
        repeats: dict[_RowId, list[SourceRow]] = defaultdict(list)
        for entries, row in rows:
            for row_id in _read_ids(entries, row):
                if row_id not in first_rows:
                    first_rows[row_id] = row
                elif not self._is_marker(row_id, entries, row):
                    repeats[row_id].append(row)

        positions = set()
        for row_id, later_rows in repeats.items():
            first = first_rows[row_id]
            differing = next((row for row in later_rows if row.columns != first.columns), None)
            if differing is None:
                self._prevent_deletes(row_id, later_rows[0], is_copy=True)
            else:
                self._prevent_deletes(row_id, differing, is_copy=False)
                self._add_problem(row_id, first, differing)
                for row in later_rows:
                    self._add_problem(row_id, row, first)
                positions.add(first.position)
            positions.update(row.position for row in later_rows)
        return positions

    def _is_marker(self, row_id: _RowId, entries: Sequence[EntryMapping], row: SourceRow) -> bool:
        for entry in entries:
            unknown = find_unknown_cells(entry, row.columns, self._mapping.markers)
            if entry.id_paths == row_id.paths and unknown.isdisjoint(row_id.paths):
                return False
        return True

    def _prevent_deletes(self, row_id: _RowId, row: SourceRow, *, is_copy: bool) -> None:
        endpoint = self._find_entry(row_id).endpoint
        for entry in self._mapping.entries:
            if entry.endpoint == endpoint:
                missing = MissingList(entry, row.location, links={}, is_unreadable_row=True, is_copy=is_copy)
                self.missing_lists.append(missing)

    def _add_problem(self, row_id: _RowId, row: SourceRow, other: SourceRow) -> None:
        columns = " and ".join(".".join(path) for path in row_id.paths)
        error = InvalidRowError(
            f"The {escape_text(columns)} {escape_text(row_id.text)} is in both {row.location} and {other.location}, "
            "but these rows differ, so neither is synced.",
            next_action="remove or correct one of the rows. If other columns identify a row, list them in the entry's "
            "id_column",
        )
        record = SourceRecord(
            self._find_entry(row_id),
            row.number,
            row.item_numbers,
            row_id=row_id.text,
            errors=(error,),
            sheet_row=row.sheet_row,
        )
        self.problem_rows.append(record)

    def _find_entry(self, row_id: _RowId) -> EntryMapping:
        """Return the last entry that uses an id. Earlier entries usually derive objects, such as a device's site."""
        entries = reversed(self._mapping.entries)
        return next(entry for entry in entries if (entry.row_set, entry.id_paths) == (row_id.row_set, row_id.paths))


def _read_ids(entries: Sequence[EntryMapping], row: SourceRow) -> Iterator[_RowId]:
    if row.missing_levels or is_unidentifiable(row.columns):
        return
    for paths in dict.fromkeys(entry.id_paths for entry in entries):
        text = read_row_id(row, paths)
        if text is not None:
            yield _RowId(entries[0].row_set, paths, text)


def _is_within(row: SourceRow, positions: set[str]) -> bool:
    """Return whether a row, or a row whose nested list contains it, has one of the positions."""
    return row.position in positions or (row.parent is not None and _is_within(row.parent, positions))


def _build_paging_error(row_id: _RowId, row: SourceRow) -> IncompleteExtractionError:
    number = format_row_number(row.number, row.item_numbers)
    return IncompleteExtractionError(
        f"The source returned id {escape_text(row_id.text)} of {row_id.row_set} again in row {number}, "
        "which makes the read unreliable.",
        next_action="check that the ids are unique, and try again when the source is idle; "
        "if other columns identify a row, list them in the entry's id_column",
    )
