"""Converts source values to the types of their Infrahub fields.

The same rule applies to all sources: a conversion must not lose information. The text "false" can become a Boolean, the
text "12" can become a number, and the number 4711 can become text. However, "007" does not become 7. The number 17.1
does not become text, because the source may have written it as 17.10. Such values are left unchanged, and validation
later reports them as errors in their rows.

Decimal numbers from YAML files are an exception. The YAML reader returns a number only if no digit is lost: 17.9 is
read as a number, but 17.10 is read as text. A decimal number from YAML can therefore safely become text.

Two notations are parsed before the conversion: comma-separated lists in CSV cells, and Python literals in the output of
transforms. Other text is not parsed in this way, so "Acme, Inc." remains one name. The field's ``values`` option then
translates the parsed value. Blank text is treated as null.
"""

import ast
import json
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from ledger.core.attribute_kinds import ValueType
from ledger.core.schema import Attribute
from ledger.plan.values import convert_blank, is_blank
from producers.config.filters import CompiledFilter
from producers.config.markers import Markers
from producers.config.paths import ColumnPath, ExactDecimal, find_value
from producers.planner.extract.mapping import EntryMapping, FieldMapping

BOOLEANS = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}
_WHOLE_NUMBER = re.compile(r"([+-]?(?:0|[1-9][0-9]{0,19}))(?:\.0{1,2})?")
"""Three decimal places do not match, because ``1.000`` is a thousand in many locales."""
_LEADING_ZEROS = re.compile(r"^([+-]?)0+(?=[0-9])")
_MAX_TEXT_BITS = 256  # Python refuses to convert very long integers to text.


def find_unknown_cells(entry: EntryMapping, row: Mapping[str, Any], markers: Markers | None) -> set[ColumnPath]:
    """Return the paths at which an entry reads a marker. A marker listed in a field's ``values`` is a real value."""
    unknown: set[ColumnPath] = set()
    if markers is None:
        return unknown
    for path in entry.input_paths:
        value = find_value(row, path)
        if value not in markers:
            continue
        translations = [field.translation for field in entry.fields if field.translation and path in field.paths]
        if not any(value in translation for translation in translations):
            unknown.add(path)
    return unknown


def convert_value(value: Any, field: FieldMapping, *, is_cell: bool) -> Any:
    """Convert a row's value to the field's type. ``is_cell`` means that all values of the source are text."""
    if value is None and field.translation is None:  # As in most fields of a wide mapping.
        return None
    value = _read_value(value, field, is_cell=is_cell)
    if value is None:
        return None
    if is_blank(value):
        return None if field.attribute is None else convert_blank(field.attribute, value)
    if field.attribute is None:
        return value
    if isinstance(value, str):
        return _convert_text(value, field.attribute)
    if isinstance(value, ExactDecimal) and _is_plain_text(field.attribute):
        return str(value)
    # YAML reads the constant 010 as 8, so its digits are lost already.
    return _convert_whole_number(value, field.attribute) if type(value) is int and not field.is_static else value


def _read_value(value: Any, field: FieldMapping, *, is_cell: bool) -> Any:
    if field.is_transformed and isinstance(value, str):
        value = _read_literal(value, field)
    if is_cell and isinstance(value, str) and not is_blank(value):
        value = _read_cell(value, field)
    if _get_type(field) is not ValueType.JSON:
        value = _unwrap_choices(value)
    if field.translation is not None:
        value = field.translation.apply(value)
    return value


def _convert_text(text: str, attribute: Attribute) -> Any:
    match attribute.traits.type:
        case ValueType.NUMBER:
            return _parse_number(text)
        case ValueType.BOOLEAN:
            return BOOLEANS.get(text.strip().lower(), text)
        case ValueType.LIST | ValueType.JSON:
            return _parse_json(text)
        case _:
            return text


def _convert_whole_number(number: int, attribute: Attribute) -> Any:
    if attribute.traits.type is ValueType.BOOLEAN and number in (0, 1):
        return bool(number)
    return str(number) if _is_plain_text(attribute) and number.bit_length() <= _MAX_TEXT_BITS else number


def _is_plain_text(attribute: Attribute) -> bool:
    traits = attribute.traits
    return traits.type is ValueType.TEXT and traits.format is None  # A number cannot be a date or an address.


def _get_type(field: FieldMapping) -> ValueType | None:
    return None if field.attribute is None else field.attribute.traits.type


def _unwrap_choices(value: Any) -> Any:
    """Return the value of a choice or of each choice in a list. NetBox and Nautobot send ``{value, label}``."""
    if isinstance(value, list):
        return [_unwrap_choices(item) for item in value]
    is_choice = isinstance(value, dict) and value.keys() == {"value", "label"}
    return value["value"] if is_choice else value


def _read_literal(text: str, field: FieldMapping) -> Any:
    """Return the value that a transform spells out, such as ``None`` or ``['a', 'b']``, unless the field is text."""
    value_type = _get_type(field)
    stripped = text.strip()
    takes_collection = value_type in (ValueType.LIST, ValueType.JSON) or field.relationship is not None
    is_collection = takes_collection and stripped.startswith(("[", "{"))
    is_null = stripped == "None" and value_type in (ValueType.NUMBER, ValueType.BOOLEAN)
    if not is_collection and not is_null:
        return text
    with suppress(ValueError, RecursionError):  # JSON comes first, because Python reads some escapes differently.
        return json.loads(stripped)
    try:
        return ast.literal_eval(stripped)
    except ValueError, TypeError, SyntaxError, MemoryError, RecursionError:
        return text


def _read_cell(cell: str, field: FieldMapping) -> Any:
    """Return the items of a cell if the field takes a list, and otherwise the cell's text."""
    text = cell.strip()
    if field.relationship is not None:
        return parse_list_cell(text) if field.relationship.cardinality == "many" else text
    return parse_list_cell(text) if _get_type(field) is ValueType.LIST else cell


def parse_if_number(attribute: Attribute, value: Any) -> Any:
    """Return a document's text such as ``"5"`` as a number if the attribute holds one, as Infrahub would."""
    if attribute.traits.type is ValueType.NUMBER and isinstance(value, str):
        return _parse_padded_number(value)
    return value


def convert_for_filter(cell: str, condition: CompiledFilter) -> Any:
    """Return the filter's own value that a cell spells, such as 5 for ``"5"``, or else the cell as it is."""
    if condition.operation not in ("==", "!=", "in", "not in"):
        return cell
    text = cell.strip()
    conversions = {bool: BOOLEANS.get(text.lower()), int: _parse_padded_number(text), float: _parse_json(text)}
    values = condition.value if isinstance(condition.value, list) else [condition.value]
    for value in values:
        converted = conversions.get(type(value), cell or None)  # An empty cell equals null.
        if converted == value:
            return value
    return cell


def _parse_number(text: str) -> int | str:
    """Return the whole number that a text spells without leading zeros, or else the text."""
    match = _WHOLE_NUMBER.fullmatch(text.strip())
    return int(match[1]) if match else text


def _parse_padded_number(text: str) -> int | str:
    """Parse a number that may have leading zeros, such as "007", for a filter or a document."""
    return _parse_number(_LEADING_ZEROS.sub(r"\1", text.strip()))


def parse_list_cell(text: str) -> Any:
    """Return the items of a cell, which has a JSON array or separates them by commas."""
    if text.startswith("["):
        return _parse_json(text)
    return [part.strip() for part in text.split(",") if part.strip()]


def _parse_json(text: str) -> Any:
    try:
        return json.loads(text)
    except ValueError, RecursionError:
        return text
