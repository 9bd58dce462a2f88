"""Normalise, compare and validate attribute values, based on the behaviour of Infrahub 1.11.9."""

import json
import re
from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any, NamedTuple, assert_never

from ledger.core.attribute_kinds import ValueType
from ledger.core.schema import Attribute, DestinationSchema
from ledger.plan.canonical import Identity, canonical_identity, canonical_json_bytes, canonical_value, same_bytes
from ledger.plan.describe import SENSITIVE, format_value, is_reference, list_nested_secrets

# Normalisation
#
# Values from both sides are normalised once, on extraction, so that equal values never appear as a change.
#
# * IPHost and IPNetwork get a prefix length. IPHost drops an IPv6 zone such as %eth0.
# * IPv6 is lower case and compressed. IPv4-mapped addresses use hexadecimal on every Python version.
# * MacAddress is six upper-case pairs separated by colons.
# * A whole float in a number attribute becomes an integer, unless it is too large to be exact.
# * Null becomes the attribute's default, if it has one.
# * Everything else is unchanged, including case, whitespace, time zones and list order.
#
# An invalid value is returned unchanged, so that validation can report it.

_MAX_EXACT_FLOAT = 2**53


def normal_form(attribute: Attribute, value: Any, *, kind: str) -> Any:
    """Return a value as the destination would store it. ``kind`` is used in error messages.

    Raises:
        UnserializablePayloadValueError: The value has no canonical form.
    """
    if value is None:
        value = attribute.default
    canonical = canonical_value(value, kind=kind, field=attribute.name)
    if isinstance(canonical, float) and attribute.traits.type is ValueType.NUMBER:
        return normalise_float(canonical)
    if not isinstance(canonical, str):
        return canonical
    normalised = normalise_text(attribute, canonical)
    return canonical if normalised is None else normalised


def normalise_float(value: float) -> int | float:
    """Return a float as an integer if that loses nothing."""
    return int(value) if value.is_integer() and abs(value) < _MAX_EXACT_FLOAT else value


def normalise_text(attribute: Attribute, text: str) -> str | None:
    """Return the normal form of a text value, or None if it is invalid for the attribute's kind."""
    text_format = attribute.traits.format
    if text_format is None or text_format.normalise is None:
        return text
    return text_format.normalise(text)


def normalise_peer_identity(schema: DestinationSchema, peer_kind: str, identity: Mapping[str, Any]) -> Identity:
    """Normalise a peer's identity recursively, for plans written by other tools. Unknown fields are unchanged.

    Raises:
        UnserializablePayloadValueError: A value has no canonical form.
    """
    return _normalise_canonical_identity(schema, peer_kind, canonical_identity(identity, kind=peer_kind))


def _normalise_canonical_identity(schema: DestinationSchema, peer_kind: str, canonical: Identity) -> Identity:
    definition = schema.kinds.get(peer_kind)
    if definition is None:
        return canonical
    return {
        name: _normalise_field(schema, definition.attributes.get(name), value, peer_kind)
        for name, value in canonical.items()
    }


def _normalise_field(schema: DestinationSchema, attribute: Attribute | None, value: Any, kind: str) -> Any:
    if attribute is not None:
        return normal_form(attribute, value, kind=kind)
    if is_reference(value):
        peer_kind = value["peer_kind"]
        return {"identity": _normalise_canonical_identity(schema, peer_kind, value["identity"]), "peer_kind": peer_kind}
    if isinstance(value, list):
        return [_normalise_field(schema, None, item, kind) for item in value]
    return value


# Blank text
#
# NetBox sends "" for a serial number that nobody has filled in, and Infrahub stores "" and null as two values. Here,
# both mean that there is none: the planner turns a source's blank text into null, and no comparison tells them apart.


def is_blank(value: Any) -> bool:
    """Return whether there is no value: null, or text that is empty or has only whitespace."""
    return value is None or (isinstance(value, str) and not value.strip())


def convert_blank(attribute: Attribute, value: Any) -> Any:
    """Convert a source's blank text to null, except for mandatory text that accepts the blank but not null."""
    if value is None or not is_blank(value):
        return value
    is_mandatory_text = not attribute.optional and attribute.traits.type is ValueType.TEXT
    return value if is_mandatory_text and not check_value(attribute, value) else None


def omit_blanks(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields that have a value."""
    return {name: value for name, value in values.items() if not is_blank(value)}


# Equality
#
# Infrahub stores a time as it is spelt, so times have no normal form, and are compared as instants instead.

_INSTANT = re.compile(r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d)(?:(:\d\d)(?:[.,](\d+))?)?(Z|[+-]\d\d(?::?\d\d)?)")


def same_value(attribute: Attribute, left: Any, right: Any) -> bool:
    """Return whether two values in normal form are equal. All blank values are equal to each other."""
    return same_bytes(left, right) or (is_blank(left) and is_blank(right)) or same_instant(attribute, left, right)


def same_instant(attribute: Attribute, left: Any, right: Any) -> bool:
    """Return whether two values of a DateTime attribute both have an offset, and name the same instant."""
    instant = _parse_instant(left) if attribute.kind == "DateTime" else None
    return instant is not None and instant == _parse_instant(right)


def _parse_instant(value: Any) -> tuple[datetime, str] | None:
    """Return the whole seconds and the digits of the fraction, of which ``datetime`` would keep only six."""
    match = _INSTANT.fullmatch(value.upper()) if isinstance(value, str) else None
    if match is None:
        return None
    minutes, seconds, fraction, offset = match.groups(default="")
    try:
        return datetime.fromisoformat(minutes + seconds + offset), fraction.rstrip("0")
    except ValueError:
        return None


# Validation of type, range, length, pattern and choices
#
# These checks are stricter than Infrahub only where it would silently change a value: it stores 5.7 as 5, and reads the
# text NULL back as null.

MAX_TEXT_BYTES = 4092
"""The maximum UTF-8 size of indexed text. Longer text needs a TextArea attribute."""

NUMBER_RANGE = (1 - 2**63, 2**63 - 1)
"""The destination's database stores numbers as signed 64-bit integers. Infrahub 1.12 refuses the smallest of them."""

NULL_TEXT = "NULL"
"""Infrahub's internal representation of null. As a value, it reads back as null and breaks merges."""

_TYPE_NAMES = {bool: "boolean", int: "whole number", float: "fraction", str: "text", list: "list"}


class ValueProblem(NamedTuple):
    """Descriptions of the expected and the actual value."""

    expected: str
    found: str


def check_value(attribute: Attribute, value: Any) -> list[ValueProblem]:
    """Return all problems with a canonical value.

    Problems quote the value, unless it is a secret (G12).
    """
    if value is None:
        return [] if attribute.optional else [ValueProblem("a value, because the attribute is mandatory", "null")]
    if is_pool_request(value) and not attribute.traits.has_mixed_types:
        return [ValueProblem("a literal value", "a request for a value from a pool")]
    if attribute.traits.type is ValueType.NUMBER and isinstance(value, float):
        value = normalise_float(value)  # Plans of other tools are not normalised.
    type_problem = check_type(attribute, value)
    if type_problem is not None:
        problems = [type_problem]
    else:
        problems = (
            _check_text(attribute, value) + _check_number(attribute, value) + _check_constraints(attribute, value)
        )
    if problems and (attribute.is_secret or list_nested_secrets({attribute.name: value})):
        return [ValueProblem(problem.expected, SENSITIVE) for problem in problems]
    return problems


def is_missing_choice(attribute: Attribute, value: Any) -> bool:
    """Return whether the only fault of a value is that a dropdown does not have it among its choices."""
    if not attribute.traits.has_choices or attribute.choices is None:
        return False
    if is_blank(value) or value in attribute.choices:
        return False
    return not check_value(replace(attribute, choices=None), value)


def is_pool_request(value: Any) -> bool:
    """Return whether a value requests an allocation from a pool, which gives a different result each time."""
    return isinstance(value, dict) and "from_pool" in value


def check_type(attribute: Attribute, value: Any) -> ValueProblem | None:
    """Return the problem with the type of a non-null canonical value, if any."""
    match attribute.traits.type:
        case ValueType.NUMBER:
            valid, description = isinstance(value, int) and not isinstance(value, bool), "a whole number"
        case ValueType.BOOLEAN:
            valid, description = isinstance(value, bool), "true or false"
        case ValueType.TEXT:
            valid, description = isinstance(value, str), "text"
        case ValueType.LIST:
            valid, description = isinstance(_decode_text(value), list), "a list"
        case ValueType.JSON:
            valid, description = isinstance(_decode_text(value), (list, dict)), "a list or a mapping"
        case ValueType.ANY:
            valid, description = _is_storable(value), "text, a whole number, true, false, or a list of one of these"
        case ValueType.OPAQUE:
            return None
        case unhandled:
            assert_never(unhandled)
    if valid:
        return None
    type_name = _TYPE_NAMES.get(type(value), "mapping")
    return ValueProblem(f"{description} ({attribute.kind})", f"the {type_name} {format_value(value)}")


def _decode_text(value: Any) -> Any:
    """Decode a value if it is JSON text or empty, which Infrahub accepts for a list or a mapping and stores as text."""
    try:
        return json.loads(value or "[]") if isinstance(value, str) else value
    except ValueError, RecursionError:
        return value


def _is_storable(value: Any) -> bool:
    """Return whether an attribute of kind Any stores the value unchanged."""
    items = value if isinstance(value, list) else [value]
    types = {type(item) for item in items}
    return len(types) <= 1 and types <= {str, int, bool}


def _check_text(attribute: Attribute, value: Any) -> list[ValueProblem]:
    if not isinstance(value, str):
        return []
    problems = []
    if value == NULL_TEXT:
        problems.append(ValueProblem("any text but NULL, which Infrahub reads back as null", 'the text "NULL"'))
    size = len(value.encode("utf-8"))
    if attribute.traits.is_indexed and size > MAX_TEXT_BYTES:
        problems.append(ValueProblem(f"at most {MAX_TEXT_BYTES:,} bytes of UTF-8", f"{size:,} bytes"))
    text_format = attribute.traits.format
    if text_format is not None and not text_format.is_valid(value, optional=attribute.optional):
        problems.append(ValueProblem(text_format.description, format_value(value)))
    return problems


def _check_number(attribute: Attribute, value: Any) -> list[ValueProblem]:
    if attribute.traits.type is not ValueType.NUMBER:
        return []
    low, high = NUMBER_RANGE
    problems = []
    if not low <= value <= high:
        return [ValueProblem("a number that fits in 64 bits (-2^63+1 to 2^63-1)", _format_number(value))]
    if attribute.min_value is not None and value < attribute.min_value:
        problems.append(ValueProblem(f"at least {attribute.min_value}", _format_number(value)))
    if attribute.max_value is not None and value > attribute.max_value:
        problems.append(ValueProblem(f"at most {attribute.max_value}", _format_number(value)))
    for start, end in attribute.excluded_ranges:
        if start <= value <= end:
            problems.append(ValueProblem(f"a number outside the range {start} to {end}", _format_number(value)))
    return problems


def _format_number(value: int) -> str:
    # Python refuses to convert very long integers to text.
    return str(value) if value.bit_length() <= 256 else f"a number of {value.bit_length():,} bits"


def _check_constraints(attribute: Attribute, value: Any) -> list[ValueProblem]:
    """Check length (in code points or list entries), pattern, choices and enum."""
    problems = []
    if isinstance(value, (str, list)):
        unit = "characters" if isinstance(value, str) else "entries"
        if attribute.min_length is not None and len(value) < attribute.min_length:
            problems.append(
                ValueProblem(f"at least {attribute.min_length} {unit}", f"{len(value)} in {format_value(value)}")
            )
        if attribute.max_length and len(value) > attribute.max_length:
            problems.append(
                ValueProblem(f"at most {attribute.max_length} {unit}", f"{len(value)} in {format_value(value)}")
            )
    problems += _check_pattern(attribute, value)
    if attribute.traits.has_choices and attribute.choices is not None and value not in attribute.choices:
        problems.append(ValueProblem(f"one of {', '.join(sorted(attribute.choices))}", format_value(value)))
    if attribute.enum and not _in_enum(attribute.enum, value):
        problems.append(ValueProblem(f"one of {', '.join(map(format_value, attribute.enum))}", format_value(value)))
    return problems


def _check_pattern(attribute: Attribute, value: Any) -> list[ValueProblem]:
    if attribute.regex is None or isinstance(value, dict):
        return []
    try:
        pattern = re.compile(attribute.regex)
    except (re.error, OverflowError, RecursionError) as exc:
        return [ValueProblem("a valid pattern in the schema", f"{attribute.regex!r}: {exc}")]
    entries = value if isinstance(value, list) else [value]
    return [
        ValueProblem(f"a value that matches {attribute.regex}", format_value(entry))
        for entry in entries
        if not pattern.match(str(entry))
    ]


def matches_only_at_start(attribute: Attribute, value: Any) -> bool:
    """Return whether Infrahub accepts the text on write, but not in a merge, which matches patterns as a whole."""
    if not attribute.regex or not isinstance(value, str) or _check_pattern(attribute, value):
        return False
    return re.fullmatch(attribute.regex, value) is None


def _in_enum(enum: tuple[Any, ...], value: Any) -> bool:
    # Compare encodings, because 1 == 1.0 == True in Python but not at the destination.
    return canonical_json_bytes(value) in {canonical_json_bytes(item) for item in enum}
