"""Implement the ``na_values`` setting of file sources (ADR 0057).

The setting lists *markers*, which are cell values that mean "unknown". If the setting is present, spaces around the
text of each cell are also removed.

For example, with ``na_values: [TBD]``, the row ``{"Name": "sw1 ", "Rack": "tbd"}`` describes the device sw1 and leaves
its rack unchanged.

The marker ``---`` stands for any number of dashes. With it, a sheet's row of nothing but dashes is no data.
"""

import copy
import re
from collections.abc import Iterable, Mapping
from typing import Any

from producers.config.paths import ColumnPath, find_keys

MARKERS_SETTING = "na_values"
FILE_SOURCES = ("csv", "json", "jsonl", "xlsx", "yaml")

_ANY_DASHES = "---"
_DASH = r"\-\u2010-\u2015\u2212\u2500"
_DASHES = re.compile(rf"[{_DASH}][{_DASH} ]*")
_RULE = re.compile(rf"[ :+|]*[{_DASH}][{_DASH} :+|]*")
"""What people and tools draw across a table, such as ``-----+----``."""


class Markers:
    """The texts that mean "unknown". They are compared without regard to case and surrounding spaces."""

    def __init__(self, texts: Iterable[str | float]) -> None:
        self._folded = frozenset(map(fold_cell, texts)) - {""}  # A blank clears a value, so it is never a marker.

    def __contains__(self, value: object) -> bool:
        if not isinstance(value, str | int | float) or isinstance(value, bool):
            return False
        text = fold_cell(value)
        return text in self._folded or (_ANY_DASHES in self._folded and _DASHES.fullmatch(text) is not None)

    def is_row_of_dashes(self, cells: Iterable[str]) -> bool:
        """Return whether a sheet's row only separates other rows, and the markers say that dashes are no data."""
        return _ANY_DASHES in self._folded and _RULE.fullmatch("".join(cell.strip() for cell in cells)) is not None


def fold_cell(value: Any) -> str:
    """Return the text by which a cell is compared with a marker, or with a key of ``values``."""
    text = "" if value is None else str(value).strip().lower()
    return text.removesuffix(".0") if text == "-1.0" or isinstance(value, float) else text


def trim_cells(value: Any) -> Any:
    """Return a copy of a row, or of a value in it, without spaces around any text."""
    if isinstance(value, str):
        return value.strip()
    if isinstance(value, list):
        return [trim_cells(item) for item in value]
    if not isinstance(value, dict):
        return value
    trimmed = copy.copy(value)  # A subclass, such as ``PartialRow``, keeps its attributes.
    for name, item in value.items():
        trimmed[name] = trim_cells(item)
    return trimmed


def blank_cells(row: Mapping[str, Any], paths: Iterable[ColumnPath]) -> Mapping[str, Any]:
    """Return a row with a blank at each of the paths that it has. The original stays as it is."""
    for path in paths:
        if keys := find_keys(row, path):
            row = _blank_cell(row, keys)
    return row


def _blank_cell(holder: Any, keys: list[str]) -> Any:
    key, *below = keys
    changed = copy.copy(holder)
    if below:
        changed[key] = _blank_cell(holder[key], below)
    else:
        changed[key] = "" if isinstance(holder[key], str) else None
    return changed
