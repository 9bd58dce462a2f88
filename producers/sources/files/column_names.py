"""Give each column of a sheet a name of its own, although a sheet of cables repeats its headings for the second end.

A repeated heading gets the *group heading* above it, or else a number::

    Label,Source,,Destination,
    ,Device,Port,Device,Port      gives  Label, Source Device, Source Port, Destination Device, Destination Port

    Device,Port,Device,Port       gives  Device 1, Port 1, Device 2, Port 2

No column keeps the repeated heading as its name, so a mapping can never read one of two such columns by accident.
"""

import re
from collections import Counter
from collections.abc import Sequence
from itertools import zip_longest

_PORT_HEADING = re.compile(r"port|interface|\b(if|intf?|iface|nic)\b", re.IGNORECASE)


def find_repeated(headings: Sequence[str]) -> set[str]:
    """Return the headings that occur more than once. A blank is no heading."""
    return {heading for heading, count in Counter(headings).items() if heading and count > 1}


def repeats_an_end(headings: Sequence[str]) -> bool:
    """Return whether several headings repeat, or the heading of a port. A second ``Serial`` is a mistake instead."""
    repeated = find_repeated(headings)
    return len(repeated) > 1 or any(map(_PORT_HEADING.search, repeated))


def name_by_number(headings: Sequence[str]) -> list[str]:
    """Return the headings with a number after each that is repeated, counting from the left."""
    repeated = find_repeated(headings)
    seen: Counter[str] = Counter()
    names = []
    for heading in headings:
        seen[heading] += 1
        names.append(f"{heading} {seen[heading]}" if heading in repeated else heading)
    return names


def name_by_group(headings: Sequence[str], cells_above: Sequence[str]) -> list[str] | None:
    """Return the headings with their groups, or None if the cells above them do not tell the repeated ones apart.

    A CSV file does not show where a group ends, so its heading reaches only as far as its last repeated heading.
    A column without a heading gets the text above it, which is how a cell that spans both rows is exported.
    """
    repeated = find_repeated(headings)
    if not repeated:
        return None
    above = [cell for _, cell in zip_longest(headings, cells_above[: len(headings)], fillvalue="")]
    names = [heading or cell for heading, cell in zip(headings, above, strict=True)]
    for group, columns in _list_groups(above):
        repeated_columns = [column for column in columns if headings[column] in repeated]
        if not repeated_columns:
            continue
        if len(columns) < 2 or not any(map(str.isalpha, group)):  # One column is no group, and a date is a title.
            return None
        for column in range(columns[0], repeated_columns[-1] + 1):
            names[column] = f"{group.removesuffix(':')} {headings[column]}" if headings[column] else ""
    are_distinct = not find_repeated(names) and repeated.isdisjoint(names)
    return names if are_distinct else None


def _list_groups(cells: Sequence[str]) -> list[tuple[str, list[int]]]:
    """Return each group heading with its columns. It continues through blanks, and through copies of itself."""
    groups: list[tuple[str, list[int]]] = []
    for column, cell in enumerate(cells):
        if groups and cell in ("", groups[-1][0]):
            groups[-1][1].append(column)
        elif cell:
            groups.append((cell, [column]))
    return groups
