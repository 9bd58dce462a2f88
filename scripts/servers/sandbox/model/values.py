"""Validation and normalization of attribute values, with Infrahub's error messages.

This follows the observed behavior of a real server. It deliberately shares no code with the planner's normalization, so
that a mistake there shows up as a difference.
"""

import ipaddress
import json
import re
from collections.abc import Callable
from datetime import datetime
from typing import Any
from urllib.parse import urlsplit

from ledger.core.schema import Attribute
from scripts.servers.sandbox.model.errors import ResolverError

NULL_TEXT = "NULL"
"""Infrahub stores null as this string, so the same text reads back as null."""

MAX_TEXT_BYTES = 4092
"""The maximum UTF-8 size of an indexed text attribute."""

_MAX_NUMBER = 2**63 - 1
_UNINDEXED = frozenset({"TextArea", "List", "JSON"})
_DURATION = re.compile(r"\d+[smh]")
# "$" deliberately allows a trailing line break, as Infrahub does.
_MACS = (
    (re.compile(r"^[0-9a-f]{1,2}(?:(?::[0-9a-f]{1,2}){5}|(?:-[0-9a-f]{1,2}){5})$", re.IGNORECASE), 2),
    (
        re.compile(
            r"^[0-9a-f]{1,4}(?:(?::[0-9a-f]{1,4}){2}|(?:-[0-9a-f]{1,4}){2}|(?:\.[0-9a-f]{1,4}){2})$", re.IGNORECASE
        ),
        4,
    ),
    (re.compile(r"^[0-9a-f]{5,6}[:-][0-9a-f]{5,6}$", re.IGNORECASE), 6),
    (re.compile(r"^[0-9a-f]{11,12}$", re.IGNORECASE), 12),
)
"""Each MAC address format, with the number of digits in a full group."""


class InvalidValueError(Exception):
    """An attribute value is invalid. The message is Infrahub's.

    ``part`` is the invalid property of the attribute. If ``names_field`` is False, the error does not name the field.
    """

    def __init__(self, reason: str, *, names_field: bool = True, part: str | None = None) -> None:
        super().__init__(reason)
        self._names_field = names_field
        self._part = part

    def format_field(self, attribute: str) -> str:
        """Return the field path for the error message, or an empty string if it has none."""
        if not self._names_field:
            return ""
        return f"{attribute}.{self._part}" if self._part else attribute


def normalize_filter(attribute: Attribute, value: Any) -> Any:
    """Return the stored form of an address or a prefix, so that a filter finds it in any spelling."""
    if attribute.kind not in ("IPAddress", "IPHost", "IPNetwork") or not isinstance(value, str):
        return value
    try:
        return _NORMALIZERS[attribute.kind](value)
    except ValueError:
        return value


def clean_value(attribute: Attribute, value: Any, *, creating: bool) -> Any:
    """Validate a value and return the form in which it is stored.

    Raises:
        InvalidValueError: The value is invalid for the field.
        ResolverError: Infrahub fails without naming the field, as for a bad enum value in an update.
    """
    if value is None:
        if not attribute.optional:
            raise InvalidValueError(f"A value must be provided for {attribute.name}")
        return None
    if not creating and attribute.enum is not None and value not in attribute.enum:
        raise ResolverError(f"{value!r} is not a valid {attribute.name.title()}Enum")
    normalizer = _NORMALIZERS.get(attribute.kind)
    if normalizer is not None:
        value = _apply_normalizer(normalizer, attribute, value)
    if isinstance(value, str):
        _check_text(attribute, value)
    if attribute.kind == "Any":
        _check_property(value)
    _check_content(attribute, value)
    return value


def _check_property(value: Any) -> None:
    """Check that Neo4j can store the value as a property. Values of kind Any are not serialized first."""
    if isinstance(value, dict):
        reason = "Property values can only be of primitive types or arrays thereof."
        raise ResolverError(f"{reason} Encountered: {_format_property(value)}.")
    if not isinstance(value, list):
        return
    if None in value:
        raise ResolverError("Collections containing null values can not be stored in properties.")
    if any(isinstance(item, list) for item in value):
        raise ResolverError("Collections containing collections can not be stored in properties.")
    if len({type(item) for item in value}) > 1:
        raise ResolverError(
            "Neo4j only supports a subset of Cypher types for storage as singleton or array properties. "
            "Please refer to section cypher/syntax/values of the manual for more details."
        )


def _format_property(value: Any) -> str:
    """Format a value as in Neo4j's error messages."""
    if isinstance(value, dict):
        return f"Map{{{', '.join(f'{name} -> {_format_property(item)}' for name, item in value.items())}}}"
    return f"Long({value})" if isinstance(value, int) else f'String("{value}")'


def _check_text(attribute: Attribute, value: str) -> None:
    try:
        size = _utf8_length(value)
    except UnicodeEncodeError as exc:
        raise ResolverError(str(exc)) from exc
    if attribute.kind not in _UNINDEXED and size > MAX_TEXT_BYTES:
        raise InvalidValueError("Text attribute length should be less than 4096 characters.", names_field=False)


def _apply_normalizer(normalizer: Callable[[Any], Any], attribute: Attribute, value: Any) -> Any:
    try:
        return normalizer(value)
    except ValueError as exc:
        raise InvalidValueError(f"{value} is not a valid {attribute.kind}") from exc


def _check_content(attribute: Attribute, value: Any) -> None:
    """Check the regex, length, range, enum and choices in Infrahub's order, stopping at the first failure."""
    for entry in value if attribute.kind == "List" and isinstance(value, list) else (value,):
        if attribute.regex and not re.match(attribute.regex, str(entry)):
            raise InvalidValueError(f"{entry} must conform with the regex: {attribute.regex!r}")
    if isinstance(value, str | list):
        if attribute.min_length and len(value) < attribute.min_length:
            raise InvalidValueError(f"{value} must have a minimum length of {attribute.min_length!r}")
        if attribute.max_length and len(value) > attribute.max_length:
            raise InvalidValueError(f"{value} must have a maximum length of {attribute.max_length!r}")
    if isinstance(value, int) and not isinstance(value, bool):
        _check_range(attribute, value)
    if attribute.enum is not None and value not in attribute.enum:
        raise InvalidValueError(f"{value} must be one of {list(attribute.enum)!r}")
    if attribute.choices is not None and value not in attribute.choices:
        names = ", ".join(sorted(attribute.choices))
        raise InvalidValueError(f"{value} must be one of {names!r}")


def _check_range(attribute: Attribute, value: int) -> None:
    if abs(value) > _MAX_NUMBER:
        raise InvalidValueError(f"{value} is outside the supported range of numbers (-{_MAX_NUMBER} to {_MAX_NUMBER})")
    if attribute.min_value is not None and value < attribute.min_value:
        raise InvalidValueError(f"{value} is lower than the minimum allowed value {attribute.min_value!r}")
    if attribute.max_value is not None and value > attribute.max_value:
        raise InvalidValueError(f"{value} is higher than the maximum allowed value {attribute.max_value!r}")
    for first, last in attribute.excluded_ranges:
        if first == last == value:
            raise InvalidValueError(f"{value} is in the excluded values")
        if first <= value <= last:
            raise InvalidValueError(f"{value} is in an the excluded range {first}-{last}")


def _utf8_length(text: str) -> int:
    return len(text) if text.isascii() else len(text.encode())


def _normalize_host(value: str) -> str:
    interface = ipaddress.ip_interface(value)
    if isinstance(interface, ipaddress.IPv6Interface):
        return f"{_format_ipv6(int(interface.ip))}/{interface.network.prefixlen}"
    return interface.with_prefixlen


def _normalize_network(value: str) -> str:
    """Normalize a network. Unlike a host, it keeps its IPv6 zone."""
    network = ipaddress.ip_network(value)
    if isinstance(network, ipaddress.IPv6Network):
        zone = network.network_address.scope_id
        return f"{_format_ipv6(int(network.network_address))}{f'%{zone}' if zone else ''}/{network.prefixlen}"
    return network.with_prefixlen


def _normalize_address(value: str) -> str:
    """Normalize an address without a prefix length, keeping its IPv6 zone."""
    address = ipaddress.ip_address(value)
    if isinstance(address, ipaddress.IPv6Address):
        return f"{_format_ipv6(int(address))}{f'%{address.scope_id}' if address.scope_id else ''}"
    return str(address)


def _format_ipv6(number: int) -> str:
    """Format an IPv6 address. Unlike Python, Infrahub writes mapped IPv4 addresses in hexadecimal."""
    if number >> 32 == 0xFFFF:
        return f"::ffff:{number >> 16 & 0xFFFF:x}:{number & 0xFFFF:x}"
    return str(ipaddress.IPv6Address(number))


def _normalize_mac(value: str) -> str:
    width = next((width for shape, width in _MACS if shape.match(value)), None)
    if width is None:
        raise ValueError(value)
    digits = "".join(group.zfill(width) for group in re.split(r"[:.-]", value.strip())).upper()
    return ":".join(digits[index : index + 2] for index in range(0, 12, 2))


def _validate_datetime(value: str) -> str:
    """Validate a timestamp and return it unchanged. Any text that contains a duration is accepted."""
    if value and not _DURATION.search(value):
        if "W" in value or (value.isdigit() and len(value) != len("20260101")):
            raise ValueError(value)  # Python accepts week dates and some numbers that Infrahub refuses.
        if re.match(r"\d{4}-?\d\d-?\d\d.24", value):
            raise ValueError(value)  # It also accepts the hour 24.
        timestamp = re.sub(r"\[[^\[\]]+\]$", "", value.upper())
        datetime.fromisoformat(re.sub(r"(?<=\d\d:\d\d:)60", "59", timestamp))  # Infrahub accepts a leap second.
    return value


def _validate_url(value: str) -> str:
    parts = urlsplit(value)
    if not value.startswith("/") and not (parts.scheme and parts.netloc):
        raise ValueError(value)
    return value


def _validate_list(value: Any) -> Any:
    """Validate a list and return it unchanged. A string must be empty or contain a JSON list."""
    parsed = _load_json(value, "a valid JSON list") if isinstance(value, str) and value else value
    if not isinstance(parsed, list) and parsed != "":
        raise InvalidValueError(f"{parsed} is not a valid List")
    return value


def _validate_json(value: Any) -> Any:
    parsed = _load_json(value, "valid JSON") if isinstance(value, str) and value else value
    if not isinstance(parsed, dict | list) and parsed != "":
        raise InvalidValueError(f"{parsed} is not a valid JSON")
    return value


def _load_json(text: str, description: str) -> Any:
    try:
        return json.loads(text)
    except ValueError as exc:
        raise InvalidValueError(f"{text} is not {description}") from exc


_NORMALIZERS: dict[str, Callable[[Any], Any]] = {
    "IPHost": _normalize_host,
    "IPAddress": _normalize_address,
    "IPNetwork": _normalize_network,
    "MacAddress": _normalize_mac,
    "DateTime": _validate_datetime,
    "URL": _validate_url,
    "List": _validate_list,
    "JSON": _validate_json,
}
