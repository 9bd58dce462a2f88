"""Conversion of a row's values, above all the text cells of CSV files, to the types that fields and filters need.

A value that cannot be converted stays as it is, so that validation reports it with its row.
"""

from __future__ import annotations

import ast
import json
import re
from contextlib import suppress
from typing import Any

from ledger.core.attribute_kinds import ValueType
from ledger.core.schema import Attribute
from ledger.plan.values import check_value
from producers.config.filters import CompiledFilter
from producers.planner.extract.mapping import FieldMapping

_BOOLEANS = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}
_WHOLE_NUMBER = re.compile(r"([+-]?[0-9]{1,20})(?:\.0{1,2})?")
"""Three decimal places do not match, because ``1.000`` is a thousand in many locales."""


def convert_value(value: Any, field: FieldMapping, *, is_cell: bool) -> Any:
    """Return a row's value as a value of the field. ``is_cell`` says that the source has no other type than text."""
    if not isinstance(value, str):
        is_json = field.attribute is not None and field.attribute.traits.type is ValueType.JSON
        return value if is_json else _unwrap_choices(value)
    if field.is_transformed:
        value = _parse_rendered_text(value, field)
        if not isinstance(value, str):
            return value
    if is_cell:
        return convert_cell(value, field)
    if not value.strip() and not _can_be_blank(field, value):
        return None
    return value if field.attribute is None else parse_if_number(field.attribute, value)


def _unwrap_choices(value: Any) -> Any:
    """Return the value of a choice, which NetBox and Nautobot send as ``{value, label}``, or of each in a list."""
    if isinstance(value, list):
        return [_unwrap_choices(item) for item in value]
    is_choice = isinstance(value, dict) and value.keys() == {"value", "label"}
    return value["value"] if is_choice else value


def _parse_rendered_text(text: str, field: FieldMapping) -> Any:
    """Return the value that a transform spells out, such as ``True`` or ``['a', 'b']``, unless the field is text."""
    value_type = None if field.attribute is None else field.attribute.traits.type
    stripped = text.strip()
    if value_type is ValueType.BOOLEAN and stripped.lower() in _BOOLEANS:
        return _BOOLEANS[stripped.lower()]
    takes_collection = value_type in (ValueType.LIST, ValueType.JSON) or field.relationship is not None
    is_collection = takes_collection and stripped.startswith(("[", "{"))
    is_null = stripped == "None" and value_type in (ValueType.NUMBER, ValueType.BOOLEAN)
    if not is_collection and not is_null:
        return text
    with suppress(ValueError, RecursionError):  # JSON comes first, because Python reads some escapes differently.
        return json.loads(stripped)
    try:
        return ast.literal_eval(stripped)
    except (ValueError, TypeError, SyntaxError, MemoryError, RecursionError):
        return text


def _can_be_blank(field: FieldMapping, blank: str) -> bool:
    """Return False for a dropdown, a pattern, a number, a peer and the like, for which blank text means no value."""
    attribute = field.attribute
    return attribute is not None and not attribute.regex and not check_value(attribute, blank)


def convert_cell(cell: str, field: FieldMapping) -> Any:
    """Return a cell as a value of the field. A blank cell is null, or an empty list of peers."""
    text = cell.strip()
    if field.relationship is not None and field.relationship.cardinality == "many":
        return _parse_list(text)
    if not text or field.attribute is None:
        return text or None
    value_type = field.attribute.traits.type
    if value_type is ValueType.NUMBER:
        return _parse_number(text)
    if value_type is ValueType.BOOLEAN:
        return _BOOLEANS.get(text.lower(), cell)
    if value_type is ValueType.LIST:
        return _parse_list(text)
    return _parse_json(text) if value_type is ValueType.JSON else cell


def parse_if_number(attribute: Attribute, value: Any) -> Any:
    """Return text such as ``"5"`` as a number if the attribute holds one, as Infrahub would for any source."""
    if attribute.traits.type is ValueType.NUMBER and isinstance(value, str):
        return _parse_number(value.strip())
    return value


def convert_for_filter(cell: str, condition: CompiledFilter) -> Any:
    """Return the filter's own value that a cell spells, such as 5 for ``"5"``, or else the cell as it is."""
    if condition.operation not in ("==", "!=", "in", "not in"):
        return cell
    text = cell.strip()
    conversions = {bool: _BOOLEANS.get(text.lower()), int: _parse_number(text), float: _parse_json(text)}
    values = condition.value if isinstance(condition.value, list) else [condition.value]
    for value in values:
        converted = conversions.get(type(value), cell or None)  # An empty cell equals null.
        if converted == value:
            return value
    return cell


def _parse_number(text: str) -> int | str:
    match = _WHOLE_NUMBER.fullmatch(text)
    return int(match[1]) if match else text


def _parse_list(text: str) -> Any:
    if text.startswith("["):
        return _parse_json(text)
    return [part.strip() for part in text.split(",") if part.strip()]


def _parse_json(text: str) -> Any:
    try:
        return json.loads(text)
    except (ValueError, RecursionError):
        return text
