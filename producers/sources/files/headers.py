"""Find the header of a CSV file or a spreadsheet, and build rows from the cells below the header.

The header is not always the first line. In this file, the header is line 4::

    Asset register,,,
    Exported:,2026-03-01,,

    Hostname,Serial,Site,Owner
    sw1,FOC1001,Amsterdam,Network

Lines 1 and 2 are treated as *titles*, because few of their cells are filled. However, a real header with many unnamed
columns also looks like a title, and the first data row could then be mistaken for the header.

The line below the titles is therefore accepted as the header only with further evidence. Either the line contains
column names that the mapping reads, or its cells look clearly different from the values below them.

A header that repeats its headings can have a row of group headings directly above it (see ``column_names``).
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from itertools import pairwise
from typing import Any, NamedTuple

from producers.config.paths import FileRow, PartialRow, is_nested_name
from producers.sources.files.column_names import find_repeated, name_by_group, name_by_number, repeats_an_end
from producers.sources.files.directory import build_file_error

SAMPLE_LINES = 50
"""The number of lines in which the header is looked for."""

_DIGITS = re.compile(r"\d+")
_LETTERS = re.compile(r"[^\W\d]+")


class Line(NamedTuple):
    """A line that is not blank.

    Attributes:
        number: The line's number in the file, from 1. If a CSV cell has line breaks, this is the row's last line.
        sheet_row: The number that a spreadsheet program shows. A line break inside a cell does not count.
    """

    number: int
    cells: Sequence[str]
    sheet_row: int

    @property
    def texts(self) -> list[str]:
        """The cells that are filled, without surrounding spaces."""
        return [cell.strip() for cell in self.cells if cell.strip()]

    @property
    def headings(self) -> list[str]:
        """All cells, without surrounding spaces."""
        return [cell.strip() for cell in self.cells]


class Header(NamedTuple):
    """A line with the name that each of its columns has as a header.

    Attributes:
        has_groups: Whether the line above it has group headings, and so is neither a title nor the header.
    """

    line: Line
    names: Sequence[str]
    has_groups: bool = False

    @property
    def renamed_columns(self) -> list[str]:
        """The names that differ from their heading."""
        return [name for name, heading in zip(self.names, self.line.headings, strict=True) if heading not in ("", name)]


def find_header(lines: Sequence[Line], mapped: Set[str], name: str) -> Header:
    """Return the header among the first lines of the table ``name``. ``mapped`` has the columns of the mapping.

    Raises:
        SourceUnreadableError: There is no line, or it is not certain which one is the header.
    """
    if not lines:
        raise build_file_error(name, "the header is missing")
    candidates = [_name_columns(line, above, mapped) for line, above in zip(lines, [None, *lines], strict=False)]
    matches = [_count_mapped({*header.names, *header.line.texts}, mapped) for header in candidates]
    index = matches.index(max(matches))
    is_mapped = matches[index] >= (2 if index else 1)  # One value of a row may equal a column's name by chance.
    if not is_mapped:
        index = _count_titles(lines, width=_measure_width(lines))
        if index + 1 < len(lines) and _is_below_groups(candidates[index + 1], lines[index], lines[index + 2 :]):
            index += 1
    header = candidates[index]
    if index == 0:
        return header

    titles = _count_titles(lines, width=len(list(filter(None, header.names))))
    has_only_titles_above = titles == index or (header.has_groups and titles == index - 1)
    rows = select_rows(lines, header.line, name)
    if has_only_titles_above and (matches[index] or _stands_out(header.line, lines[index - 1], rows)):
        return header
    raise build_file_error(
        name,
        f"it is not clear whether the header is line {lines[0].number} or line {header.line.number}",
        "remove the lines above the header, and give each column a name",
    )


def _name_columns(line: Line, above: Line | None, mapped: Set[str]) -> Header:
    """Return a line as a header. A mapping that reads numbered names keeps them if group headings are added."""
    headings = line.headings
    numbered = name_by_number(headings) if repeats_an_end(headings) else headings
    if above is None or above.sheet_row + 1 != line.sheet_row:
        return Header(line, numbered)
    grouped = name_by_group(headings, above.headings)
    if grouped is None:
        return Header(line, numbered)
    reads_numbers = _count_mapped(numbered, mapped) > _count_mapped(grouped, mapped)
    return Header(line, numbered if reads_numbers else grouped, has_groups=True)


def _is_below_groups(header: Header, above: Line, rows: Iterable[Line]) -> bool:
    """Return whether a line is the header, although the line above it has too many cells for a title."""
    return header.has_groups and repeats_an_end(header.line.headings) and _stands_out(header.line, above, rows)


def _count_mapped(names: Iterable[str], mapped: Set[str]) -> int:
    return sum(name in mapped or name.partition(".")[0] in mapped for name in set(names))


def _measure_width(lines: Sequence[Line]) -> int:
    """Return the largest number of filled cells in a line.

    A line with stray delimiters has more cells than its neighbours, and is ignored.
    """
    regular: list[Line] = []
    for line, following in pairwise(lines):
        if len(line.cells) == len(following.cells) > 1:
            regular += [line, following]
    return max(len(line.texts) for line in regular or lines)


def _count_titles(lines: Sequence[Line], width: int) -> int:
    """Return how many lines at the start are titles above a table with ``width`` columns."""
    count = 0
    for line, following in pairwise(lines):
        filled = len(line.texts)
        is_short = filled <= width / 2
        is_labelled = line.texts[0].startswith("# ") or line.texts[0].endswith(":")
        is_note = filled < width and (is_labelled or (_is_set_apart(line, following) and not _has_names(line)))
        if not is_short and not is_note:
            break
        count += 1
    return count


def _is_set_apart(line: Line, following: Line) -> bool:
    return following.number > line.number + 1 or line.texts[0].startswith("#")


def _has_names(line: Line) -> bool:
    return all(_LETTERS.search(text) for text in line.texts)


def _stands_out(header: Line, title: Line, rows: Iterable[Line]) -> bool:
    """Return whether a line looks like column names.

    No name may resemble a value below it, in the way that ``sw1`` resembles ``fw20``.
    """
    with_digits = [text for text in header.texts if _DIGITS.search(text)]
    if not _has_names(header) or len(with_digits) >= len(header.texts) / 2:
        return False
    has_evidence = _is_set_apart(title, header)
    for row in rows:
        for name, value in zip(header.cells, row.cells, strict=False):
            if not name.strip():
                continue
            if _DIGITS.search(name):
                if _reduce_to_pattern(name) == _reduce_to_pattern(value):
                    return False
            elif name == value:
                return False
            elif _DIGITS.search(value):
                has_evidence = True
    return has_evidence


def _reduce_to_pattern(text: str) -> str:
    return _DIGITS.sub("0", _LETTERS.sub("a", text.strip()))


def select_rows(lines: Iterable[Line], header: Line, name: str) -> Iterator[Line]:
    """Yield the lines below the header. If two exports were joined, skip the repeated header and its repeated titles.

    Raises:
        SourceUnreadableError: A later header has other columns, so the cells below it would be mixed up.
    """
    ignores_case = len(header.texts) > 1  # A single column "Switch" may well have the value "switch".
    names = _locate_texts(header, ignores_case=ignores_case)
    titles: list[list[str]] = []
    possible_titles: list[Line] = []  # A row can equal a title by chance, so the next lines decide.
    for line in lines:
        if line.number < header.number:
            titles.append(line.texts)
            continue
        texts = _locate_texts(line, ignores_case=ignores_case)
        if names.items() <= texts.items():
            possible_titles.clear()
        elif _resembles_header(texts, names):
            raise build_file_error(
                name,
                f"line {line.number} repeats the header of line {header.number}, but with other columns",
                "give both parts the same columns in the same order, or put each part in its own table",
            )
        elif titles and line.texts in titles:
            possible_titles.append(line)
        else:
            yield from possible_titles
            possible_titles.clear()
            yield line
    yield from possible_titles


def _locate_texts(line: Line, *, ignores_case: bool) -> dict[str, int]:
    """Return the column of each text in a line, from left to right."""
    columns: dict[str, int] = {}
    for column, cell in enumerate(line.cells):
        text = cell.removeprefix("\ufeff").strip()  # Excel keeps the byte order mark of a second export in its cell.
        if text:
            columns.setdefault(text.casefold() if ignores_case else text, column)
    return columns


def _resembles_header(texts: Mapping[str, int], names: Mapping[str, int]) -> bool:
    """Return whether a line has most column names, including the first.

    The row ``sw1,core,edge`` has most names of the header ``name,core,edge`` too, but it lacks the first.
    """
    shared = names.keys() & texts.keys()
    return len(shared) > max(1, len(names) / 2) and next(iter(names)) in shared


def parse_header(header: Header, mapped: Set[str], name: str) -> list[list[str]]:
    """Return the keys under which a row has each column.

    Raises:
        SourceUnreadableError: Two columns have the same name, or the mapping reads a heading that is repeated.
    """
    headings = header.line.headings
    ambiguous = find_repeated(header.names)
    for heading in find_repeated(headings):
        if heading in mapped or (is_nested_name(heading) and heading.partition(".")[0] in mapped):
            ambiguous.add(heading)
    for number, heading in enumerate(headings, start=1):
        if heading in ambiguous:
            problem = f"the name of column {number} appears in line {header.line.number} more than once"
            raise build_file_error(name, problem, "give each column a name of its own")
    return [_split_column(column, header.names) for column in header.names]


def _split_column(name: str, names: Sequence[str]) -> list[str]:
    """Split ``site.id``, unless ``site`` is a column too."""
    is_below_column = any(name.startswith(f"{other}.") for other in names)
    return name.split(".") if is_nested_name(name) and not is_below_column else [name]


def build_row(header: Sequence[Sequence[str]], cells: Sequence[str | None]) -> FileRow:
    """Return a row of texts and nested objects. It lacks the columns whose cells are None, which means unknown."""
    row: dict[str, Any] = {}
    unknown_columns = []
    for (*parents, key), cell in zip(header, cells, strict=True):
        if cell is None:
            unknown_columns.append(".".join([*parents, key]))
        target = row
        for parent in parents:
            target = target.setdefault(parent, {})
        target[key] = cell
    _collapse_empty_objects(row)
    return PartialRow(row, unknown_columns) if unknown_columns else FileRow(row)


def _collapse_empty_objects(row: dict[str, Any]) -> str | dict[str, Any] | None:
    """Remove a row's unknown cells, and return the row.

    A row without any text collapses to a single value: None if a cell was unknown, and otherwise an empty string.
    """
    has_unknown = False
    for name, value in list(row.items()):
        if isinstance(value, dict):
            row[name] = _collapse_empty_objects(value)
        if row[name] is None:
            has_unknown = True
            del row[name]
    if any(row.values()):
        return row
    return None if has_unknown else ""
