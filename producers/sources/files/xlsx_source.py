"""Read rows from Excel workbooks for the ``xlsx`` source.

Each sheet is a separate endpoint. For example, the sheet ``Devices`` in ``assets.xlsx`` is the endpoint
``assets/Devices``.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence, Set
from functools import cached_property
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar

from ledger.core.text import escape_text
from producers.config.markers import Markers
from producers.errors import SourceUnreadableError
from producers.sources.files.directory import FileSource, build_file_error
from producers.sources.files.headers import SAMPLE_LINES, Line, build_row, find_header, parse_header, select_rows

if TYPE_CHECKING:
    from producers.sources.files.workbook import Cells, Sheet

_MAX_CELLS = 20_000_000


class XlsxSource(FileSource):
    """Rows of text from the sheets of workbooks. A row lacks the columns whose values are unknown."""

    SUFFIXES = (".xlsx", ".xlsm")
    YIELDS_TEXT: ClassVar[bool] = True

    def list_endpoints(self) -> list[str]:
        """Return the visible sheets that have rows. If there are wider sheets, single-column sheets count as notes."""
        endpoints = []
        for workbook in super().list_endpoints():
            try:
                sheets = self._read_sheets(self._resolve_path(workbook))
            except SourceUnreadableError:
                endpoints.append(workbook)  # Reading it reports the error.
                continue
            filled = [name for name, sheet in sheets.items() if sheet.is_visible and len(sheet.rows) > 1]
            wide = [name for name in filled if any(len(cells) > 1 for cells in sheets[name].rows.values())]
            endpoints += [f"{workbook}/{name}" for name in wide or filled]
        return endpoints

    def rows(self, endpoint: str) -> Iterator[Mapping[str, Any]]:
        """Yield the rows below the header of a sheet, skipping blank ones, repeated headers and declared totals.

        Raises:
            SourceUnreadableError: The workbook is missing or invalid, or lacks the sheet or its header.
        """
        path = self._resolve_path(endpoint)
        sheets = self._read_sheets(path)
        name = endpoint.rpartition("/")[2]
        if name not in sheets:
            known = ", ".join(escape_text(f"{path.stem}/{other}") for other in sheets)
            raise build_file_error(path.name, f"it has no sheet {name!r}", f"restore the sheet, or map one of {known}")
        mapped = self._find_mapped_columns(endpoint)
        yield from _read_table(sheets[name], f"the sheet {name} of {path.name}", mapped, self._markers)

    def _list_candidates(self, endpoint: str) -> list[Path]:
        return super()._list_candidates(endpoint.rsplit("/", 1)[0])

    @cached_property
    def _workbooks(self) -> dict[Path, dict[str, Sheet]]:
        """The workbooks read so far. All sheets of one plan come from the same version of a file."""
        return {}

    def _read_sheets(self, path: Path) -> dict[str, Sheet]:
        from producers.sources.files.workbook import read_workbook  # openpyxl is slow to import.

        if path not in self._workbooks:
            self._workbooks[path] = read_workbook(path)
        return self._workbooks[path]


def _read_table(sheet: Sheet, name: str, mapped: Set[str], markers: Markers) -> Iterator[Mapping[str, Any]]:
    columns = sorted({column for cells in sheet.rows.values() for column in cells})
    if len(columns) * len(sheet.rows) > _MAX_CELLS:
        raise build_file_error(name, f"it has more than {_MAX_CELLS:,} cells", "split it, or export it as CSV")
    sample = [line for line in islice(_iter_lines(sheet, columns, markers), SAMPLE_LINES) if line.texts]
    header = find_header(sample, mapped, name)
    keys = parse_header(header, mapped, name)
    renamed_columns = header.renamed_columns

    covered = _find_covered_cells(sheet, columns, header.line, name)
    for line in select_rows(_iter_lines(sheet, columns, markers), header.line, name):
        cells = sheet.rows[line.number] | covered.get(line.number, {})
        row = build_row(keys, [cells.get(column, "") for column in columns])
        row.pop("", None)  # Notes beside the table.
        if line.number in sheet.totals_rows and not any(row.values()):  # Only a note stood beside the totals.
            continue
        row.sheet_row = line.number
        row.renamed_columns = renamed_columns
        yield row


def _iter_lines(sheet: Sheet, columns: Sequence[int], markers: Markers) -> Iterator[Line]:
    """Yield the rows of a sheet with a blank for each unknown value."""
    for number, cells in sheet.rows.items():
        texts = [cells.get(column) or "" for column in columns]
        if None in cells.values() or not markers.is_row_of_dashes(texts):  # An unknown value may be a name.
            yield Line(number, texts, sheet_row=number)


def _find_covered_cells(sheet: Sheet, columns: Sequence[int], header: Line, name: str) -> dict[int, Cells]:
    """Return the merged cells by row. A merged value fills the range's first column; other columns are unknown."""
    numbers = list(sheet.rows)
    covered: dict[int, Cells] = {}
    for left, top, right, bottom in sheet.merged_ranges:
        value = sheet.rows.get(top, {}).get(left, "")
        merged_columns = _select_between(columns, left, right)
        if not merged_columns:
            continue
        for number in _select_between(numbers, top, bottom):
            if value and top <= header.number < number:
                raise build_file_error(name, f"its header continues in line {number}", "put the header in one line")
            cells = covered.setdefault(number, {})
            for column in merged_columns:
                if column in cells:
                    raise build_file_error(name, f"merged cells overlap in line {number}")
                cells[column] = value if column == left else None
    return covered


def _select_between(numbers: Sequence[int], first: int, last: int) -> Sequence[int]:
    return numbers[bisect_left(numbers, first) : bisect_right(numbers, last)]
