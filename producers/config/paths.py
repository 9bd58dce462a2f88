"""Dotted paths, by which a configuration names a value in a row or in a response.

A dot leads into an object, or is part of a name. ``site.name`` therefore finds "ams" in both of these rows::

    {"site": {"name": "ams"}}
    {"site": 7, "site.name": "ams"}

If a row has both, the nested value counts. Every other character stands for itself, so a path needs no quoting.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from producers.errors import InvalidRowError

ColumnPath = tuple[str, ...]
"""The parts of a path between its dots."""

PARENT_COLUMN = "_parent"
"""The column in which a row from a nested list has the row that holds the list."""


class _Absent:
    """A sentinel for a field that a row lacks, as opposed to a null."""


ABSENT = _Absent()


def split_path(text: str) -> ColumnPath:
    """Return the parts of a dotted path."""
    return tuple(text.split("."))


def is_nested_name(text: str) -> bool:
    """Return whether a name looks like a path: ``site.id`` does, ``Serial No.`` and ``Mgmt. IP`` do not."""
    parts = split_path(text)
    return len(parts) > 1 and all(part and part == part.strip() for part in parts)


def find_keys(value: Any, path: ColumnPath) -> list[str] | None:
    """Return the keys that lead along a path, such as ``["site.name"]``, or None if there is no value at its end."""
    if not path:
        return []
    if not isinstance(value, Mapping):
        return None
    for length in range(1, len(path) + 1):
        key = ".".join(path[:length])
        below = find_keys(value[key], path[length:]) if key in value else None
        if below is not None:
            return [key, *below]
    return None


def find_value(value: Any, path: ColumnPath, default: Any = ABSENT) -> Any:
    """Return the value at the end of a path, or ``default`` if there is none."""
    if len(path) == 1 and type(value) is dict:  # A shortcut for most fields of most rows.
        return value.get(path[0], default)
    keys = find_keys(value, path)
    if keys is None:
        return default
    for key in keys:
        value = value[key]
    return value


def get_path_value(row: Mapping[str, Any], path: ColumnPath) -> Any:
    """Return the value that a path gives a field: ``ABSENT`` if a key is missing, or None if a parent is null.

    As in infrahub-sync, an empty parent (``""``, ``0``, ``false``, ``[]``) counts as null.

    Raises:
        InvalidRowError: The path continues below a value that is not an object.
    """
    value = find_value(row, path)
    if value is not ABSENT:
        return value
    for length in range(len(path) - 1, 0, -1):  # The last parent that exists decides.
        parent = find_value(row, path[:length])
        if parent is ABSENT:
            continue
        if not parent:
            return None
        if isinstance(parent, Mapping):
            return ABSENT
        raise InvalidRowError(
            f"The path {'.'.join(path)} looks for {path[length]!r} in a {type(parent).__name__}, "
            "which is not an object.",
            next_action="correct the mapping of this field",
        )
    return ABSENT
