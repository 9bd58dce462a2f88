"""Read the cells of an untrusted Excel workbook as text.

The workbook is read with openpyxl, which uses defusedxml to guard against malicious XML. This module calls openpyxl's
low-level sheet parser, because the usual worksheet objects have two problems:

- They create an object for every cell in a range, however large the range is.
- They return an empty cell for a formula that has no saved result. A sync would then erase the value in Infrahub.
"""

# ruff: noqa: SLF001 - openpyxl keeps the inputs of its sheet parser in private attributes

import re
import sys
import warnings
from collections.abc import Iterator
from copy import copy
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from io import BytesIO
from pathlib import Path
from typing import Any
from zipfile import ZIP_DEFLATED, ZIP_STORED, BadZipFile, ZipFile

from openpyxl.cell.read_only import ReadOnlyCell
from openpyxl.packaging.relationship import get_dependents
from openpyxl.reader.excel import ExcelReader
from openpyxl.styles.numbers import STRIP_RE, is_datetime
from openpyxl.utils.cell import range_boundaries
from openpyxl.worksheet._reader import FORMULA_TAG, VALUE_TAG, WorkSheetParser
from openpyxl.xml.functions import fromstring

from producers.errors import SourceUnreadableError
from producers.sources.files.directory import build_file_error, build_os_error

Cells = dict[int, str | None]
"""The cells of a row that are not blank, by column from 1. None is an unknown value."""

_MEBIBYTE = 1024**2
_MAX_BYTES = 512 * _MEBIBYTE
_FREE_BYTES = 8 * _MEBIBYTE
_MAX_COMPRESSION = 100
"""The factor by which unpacking may enlarge a workbook, in addition to ``_FREE_BYTES``."""
_COMPOUND_FILE_MARK = b"\xd0\xcf\x11\xe0"
_NEEDS_CALCULATION = re.compile(rb'fullCalcOnLoad="(1|true)"')
_FIXED_DIGITS = re.compile(r"(0{1,30})(?:\.(0{1,30}))?")
_GROUPED_DIGITS = re.compile(r"0+(?:[- ]0+)+")


@dataclass(frozen=True, slots=True)
class Sheet:
    """The content of a sheet.

    Attributes:
        rows: The rows that are not blank, in the order of their numbers from 1.
        merged_ranges: The left column, top row, right column and bottom row of each merged cell.
        totals_rows: The rows in which a table declares its totals. ``rows`` lacks the cells of those totals.
    """

    rows: dict[int, Cells]
    merged_ranges: list[tuple[int, int, int, int]]
    totals_rows: set[int]
    is_visible: bool


def read_workbook(path: Path) -> dict[str, Sheet]:
    """Return a workbook's sheets by name.

    Raises:
        SourceUnreadableError: The file is unreadable, encrypted, damaged or too large.
    """
    try:
        content = path.read_bytes()
    except OSError as exc:
        raise build_os_error(path, exc) from exc
    if content.startswith(_COMPOUND_FILE_MARK):
        raise build_file_error(
            path.name, "it is encrypted, or in the old format .xls", "save it as .xlsx without a password"
        )
    # openpyxl warns about features that it could not save again, and quotes cells.
    warnings.filterwarnings("ignore", module=r"openpyxl\.")
    try:
        _require_modest_size(content, path)
        reader: Any = ExcelReader(BytesIO(content), read_only=True, data_only=True, keep_links=False)
        reader.read()
        worksheets = reader.wb.worksheets
        if len({sheet._worksheet_path for sheet in worksheets}) < len(worksheets):
            raise BadZipFile("several sheets share their content")
        is_calculated = not _NEEDS_CALCULATION.search(reader.archive.read(reader.parser.workbook_part_name))
        return {sheet.title: _read_sheet(sheet, path, is_calculated=is_calculated) for sheet in worksheets}
    except SourceUnreadableError:
        raise
    except Exception:  # noqa: BLE001  openpyxl can raise anything, with messages that quote the file.
        raise build_file_error(
            path.name, "it is damaged, incomplete or not a workbook", "save it as .xlsx again"
        ) from None


def _require_modest_size(content: bytes, path: Path) -> None:
    """Refuse a zip bomb. The parts are unpacked piece by piece, because their declared sizes may be false."""
    remaining = min(_MAX_BYTES, _FREE_BYTES + _MAX_COMPRESSION * len(content))
    with ZipFile(BytesIO(content)) as archive:
        for member in map(copy, archive.infolist()):
            if member.compress_type not in (ZIP_STORED, ZIP_DEFLATED):  # The others are unpacked all at once.
                raise BadZipFile("unknown compression")
            member.file_size = sys.maxsize
            with archive.open(member) as part:
                while piece := part.read(_MEBIBYTE):
                    remaining -= len(piece)
                    if remaining < 0:
                        raise _build_size_error(path)


def _build_size_error(path: Path) -> SourceUnreadableError:
    return build_file_error(path.name, "it unpacks to too much data", "if you trust it, export its sheets as CSV")


def _read_sheet(worksheet: Any, path: Path, *, is_calculated: bool) -> Sheet:
    rows: dict[int, Cells] = {}
    characters = 0  # Any number of cells can share one long text.
    with worksheet._get_source() as source:
        parser: Any = _SheetParser(source, worksheet, is_calculated=is_calculated)
        for number, cells in parser.parse():
            for cell in cells:
                text = _format_cell(ReadOnlyCell(worksheet, **cell))
                characters += len(text or "")
                if characters > _MAX_BYTES:
                    raise _build_size_error(path)
                if text is None or text.strip():
                    rows.setdefault(number, {})[cell["column"]] = text
    merged = [cell.bounds for cell in parser.merged_cells.mergeCell] if parser.merged_cells else []
    totals_rows = set()
    for number, columns in _iter_totals(worksheet):
        totals_rows.add(number)
        # The cells beside a table stay, because they may be a row of a longer table.
        if beside := {column: text for column, text in rows.pop(number, {}).items() if column not in columns}:
            rows[number] = beside
    return Sheet(dict(sorted(rows.items())), merged, totals_rows, is_visible=worksheet.sheet_state == "visible")


def _iter_totals(worksheet: Any) -> Iterator[tuple[int, range]]:
    """Yield the number and the columns of the last row of each table for which Excel's "Total Row" is switched on."""
    archive = worksheet.parent._archive
    parts = archive.NameToInfo
    folder, _, name = worksheet._worksheet_path.rpartition("/")
    links_path = f"{folder}/_rels/{name}.rels"
    if links_path not in parts:
        return
    tables = {link.target for link in get_dependents(archive, links_path) if link.Type.endswith("/table")}
    for part in tables & parts.keys():
        table = fromstring(archive.read(part))
        if int(table.get("totalsRowCount", "0")):
            left, _, right, bottom = map(int, filter(None, range_boundaries(table.get("ref"))))
            yield bottom, range(left, right + 1)


class _SheetParser(WorkSheetParser):
    """Gives a formula without a saved value the type of an error cell."""

    def __init__(self, source: Any, worksheet: Any, *, is_calculated: bool) -> None:
        workbook = worksheet.parent
        super().__init__(
            source,
            worksheet._shared_strings,
            data_only=True,
            epoch=workbook.epoch,
            date_formats=workbook._date_formats,
            timedelta_formats=workbook._timedelta_formats,
        )
        self._is_calculated = is_calculated

    def parse_cell(self, element: Any) -> dict[str, Any]:
        cell: dict[str, Any] = super().parse_cell(element)
        if element.find(FORMULA_TAG) is None:
            return cell
        saved = element.findtext(VALUE_TAG)
        is_empty_text = saved == "" and element.get("t") == "str"
        is_missing = cell["value"] is None and not is_empty_text
        is_placeholder = not self._is_calculated and saved in ("", "0")  # From a library that cannot calculate.
        if is_missing or is_placeholder:
            cell["data_type"] = "e"
        return cell


def _format_cell(cell: Any) -> str | None:
    if cell.data_type == "e":
        return None
    match value := cell.value:
        case None:
            return ""
        case bool():
            return "true" if value else "false"
        case int() | float():
            return _format_number(value, cell.number_format)
        case datetime() if is_datetime(STRIP_RE.sub("", cell.number_format.lower())) == "date":
            return value.date().isoformat()
        case date() | time():
            return value.isoformat()
        case timedelta():
            minutes, seconds = divmod(round(abs(value.total_seconds())), 60)
            sign = "-" if value < timedelta() else ""
            return f"{sign}{minutes // 60:02}:{minutes % 60:02}:{seconds:02}"
        case _:
            return str(value).replace("_x000D_", "\r")  # Excel's escape, which openpyxl leaves in.


def _format_number(number: float, number_format: str) -> str:
    """Return a number, padded with zeros as in a format such as ``0000``, ``00-00`` or ``0.00``.

    The number is never rounded to fit the format.
    """
    # A spreadsheet has 15 digits. Further ones are noise, as in 0.30000000000000004.
    digits = str(abs(number)) if isinstance(number, int) else format(Decimal(f"{abs(number):.15g}"), "f")
    whole, _, fraction = digits.partition(".")
    pattern = number_format.partition(";")[0].replace("\\", "").replace('"', "")
    if fixed := _FIXED_DIGITS.fullmatch(pattern):
        whole = whole.zfill(len(fixed[1]))
        fraction = fraction.ljust(len(fixed[2] or ""), "0")
    elif _GROUPED_DIGITS.fullmatch(pattern) and len(whole) <= pattern.count("0"):
        whole = pattern.replace("0", "{}").format(*whole.zfill(pattern.count("0")))
    sign = "-" if number < 0 else ""
    return f"{sign}{whole}.{fraction}" if fraction else f"{sign}{whole}"
