"""Detects filters whose configured value can never match the source's data.

Each of these filters would accept the rows that it is meant to exclude::

    {field: tags.slug, operation: not contains, value: [no-sync]}    The value is a list, but slugs are text.
    {field: site.id, operation: "!=", value: "7"}                    The value is text, but the ids are numbers.
    {field: status.value, operation: "!=", value: Offline}           "Offline" is the label. The value is "offline".

A filter may look for a value that no row currently has. The filter is only reported if the rows show that its value has
the wrong type or belongs to a different field.
"""

import json
import re
from collections.abc import Mapping
from datetime import date
from typing import Any, NamedTuple

from ledger.plan.values import is_blank
from producers.config.filters import CompiledFilter
from producers.config.paths import ColumnPath, PathValues, follow_path

_LIST_OPERATIONS = {
    "==": "in",
    "in": "in",
    "contains": "in",
    "!=": "not in",
    "not in": "not in",
    "not contains": "not in",
}
"""Maps each operation that looks for a value to the equivalent operation for a list of values."""

_OTHER_NAMES = {"value": "label", "label": "value", "slug": "name"}
"""Maps a key of a nested object to the key that people often confuse it with."""

_BOOLEANS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}  # As YAML reads them.
_NUMBER = re.compile(r"-?[0-9]{1,20}(\.[0-9]{1,20})?")


class Misspelling(NamedTuple):
    """Why a filter can never match, as a clause, and what to write instead."""

    reason: str
    advice: str


class ValueCheck:
    """Compares a filter's value with the rows' values. Row values are not kept, because they may be secrets."""

    def __init__(self, condition: CompiledFilter, *, is_text: bool) -> None:
        self._condition = condition
        self._field = ".".join(condition.path)
        self._looks_inside = condition.operation in ("contains", "not contains")
        self._converts_cells = is_text and not self._looks_inside
        self._other_name = _OTHER_NAMES.get(condition.path[-1]) if len(condition.path) > 1 else None
        self._types: set[type] = set()
        self._types_in_text: set[type] = set()  # The text "7" spells a number.
        self._searches_text = False
        self._searches_list = False
        # The filter's texts that rows have in its field, and those that they have only under the other name.
        self._found: set[str] = set()
        self._found_elsewhere: set[str] = set()

    def list_paths(self) -> list[ColumnPath]:
        """Return the paths at which :meth:`observe` looks."""
        path = self._condition.path
        return [path] if self._other_name is None else [path, (*path[:-1], self._other_name)]

    def observe(self, columns: Mapping[str, Any], found: PathValues) -> None:
        """Note what a row has at the filter's path."""
        condition = self._condition
        if condition.operation not in _LIST_OPERATIONS or condition.asks_if_empty:
            return
        has_match = False
        for value in self._list_compared_values(found):
            if is_blank(value):
                continue
            self._types.add(_get_type(value))
            if isinstance(value, str):
                self._types_in_text.add(_get_type(_parse_text(value)))
                if value in condition.operands:
                    self._found.add(value)
                    has_match = True
        if self._other_name is not None and not has_match:
            for value in follow_path(columns, (*condition.path[:-1], self._other_name)).values:
                if isinstance(value, str) and value in condition.operands:
                    self._found_elsewhere.add(value)

    def _list_compared_values(self, found: PathValues) -> list[Any]:
        if found.crosses_list:
            compares_lists = self._condition.operation in ("==", "!=") and isinstance(self._condition.value, list)
            return [found.items] if compares_lists else found.items
        if self._looks_inside and found.values:
            if isinstance(found.values[0], list | Mapping):
                self._searches_list = True
                return list(found.values[0])
            self._searches_text |= isinstance(found.values[0], str)
        return found.values

    def find_misspelling(self) -> Misspelling | None:
        """Return why a value of the filter can never match, if that is so. Call this after the last row."""
        if not self._types:
            return None
        for operand in self._condition.operands:
            if is_blank(operand) or operand in ([], {}) or _get_type(operand) in self._types:
                continue
            if misspelling := self._explain_type(operand):
                return misspelling
        misplaced = self._found_elsewhere - self._found
        if misplaced and not self._searches_text:
            other_field = ".".join((*self._condition.path[:-1], str(self._other_name)))
            return Misspelling(f"{min(misplaced)!r} is a value of {other_field}", f"write `field: {other_field}`")
        return None

    def _explain_type(self, operand: Any) -> Misspelling | None:
        """Explain a value of a type that no row has. A column of numbers may still get the text "n/a" one day."""
        if isinstance(operand, list):
            return Misspelling(f"it looks for a list among the values of {self._field}", self._advise_on_list())
        if isinstance(operand, dict):
            return Misspelling(f"{self._field} is not an object", "use text or a number as the filter's value")
        operands = self._condition.operands
        if isinstance(operand, str):
            parsed = _parse_text(operand)
            if _get_type(parsed) not in self._types or parsed in operands:
                return None
            return Misspelling(f"{self._field} is not text", f"write `{json.dumps(parsed)}` without quotes")

        if isinstance(operand, date):
            is_spelt_as_text = str in self._types
        else:
            is_spelt_as_text = not self._converts_cells and _get_type(operand) in self._types_in_text
        is_listed_as_text = any(isinstance(other, str) and _parse_text(other) == operand for other in operands)
        if is_listed_as_text or not (is_spelt_as_text or self._searches_text):
            return None
        if isinstance(operand, bool):  # YAML has lost its spelling.
            examples = '`"true"` or `"yes"`' if operand else '`"false"` or `"no"`'
            return Misspelling(
                f"{self._field} is text", f"write the value in quotes, as the source spells it, such as {examples}"
            )
        return Misspelling(f"{self._field} is text", f'write `"{operand}"` in quotes')

    def _advise_on_list(self) -> str:
        operation = _LIST_OPERATIONS[self._condition.operation]
        if operation == self._condition.operation:
            return "write the filter's values in one flat list"
        if self._searches_list:
            return f"write `field: {self._field}.value` and `operation: {operation}`"
        if self._searches_text:
            return (
                f"use a single string as the filter's value, or write `operation: {operation}` to compare whole values"
            )
        return f"write `operation: {operation}`"


def _get_type(value: Any) -> type:
    return int if isinstance(value, float) else type(value)


def _parse_text(text: str) -> Any:
    """Return the number or the boolean that a text spells, or else the text."""
    if match := _NUMBER.fullmatch(text):
        return float(text) if match[1] else int(text)
    return _BOOLEANS.get(text.lower(), text)
