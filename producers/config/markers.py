"""Implement the ``na_values`` setting of file sources (ADR 0057).

The setting lists *markers*, which are cell values that mean "unknown". If the setting is present, spaces around the
text of each cell are also removed.

For example, with ``na_values: [TBD]``, the row ``{"Name": "sw1 ", "Rack": "tbd"}`` describes the device sw1 and leaves
its rack unchanged.
"""

import copy
from collections.abc import Iterable, Mapping
from typing import Any

from producers.config.paths import ColumnPath, find_keys

MARKERS_SETTING = "na_values"
FILE_SOURCES = ("csv", "json", "jsonl", "xlsx", "yaml")


class Markers:
    """The texts that mean "unknown". They are compared without regard to case and surrounding spaces."""

    def __init__(self, texts: Iterable[str | float]) -> None:
        self._folded = frozenset(map(fold_cell, texts)) - {""}  # A blank clears a value, so it is never a marker.

    def __contains__(self, value: object) -> bool:
        return isinstance(value, str | int | float) and not isinstance(value, bool) and fold_cell(value) in self._folded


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
