"""Describe each kind of attribute, such as ``Text`` or ``IPHost``, and how Infrahub 1.11.9 treats its values.

To support another kind, add a row to ``ATTRIBUTE_KINDS`` at the end of this module. Other code reads
``Attribute.traits`` instead of comparing the names of kinds.
"""

import ipaddress
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime
from enum import Enum, auto
from urllib.parse import urlsplit


class ValueType(Enum):
    """The type of an attribute's values."""

    TEXT = auto()
    NUMBER = auto()
    BOOLEAN = auto()
    LIST = auto()
    JSON = auto()
    ANY = auto()
    OPAQUE = auto()  # Neither converted nor checked for its type.


@dataclass(frozen=True, slots=True)
class TextFormat:
    """The form that the text of an attribute must have.

    Attributes:
        description: Completes "The value must be" in an error.
        normalise: Returns text as Infrahub stores it, or None if it is invalid.
        accepts: Returns whether text is valid, for a format that Infrahub stores unchanged.
        may_be_empty: Whether an optional attribute also takes empty text.
    """

    description: str
    normalise: Callable[[str], str | None] | None = None
    accepts: Callable[[str], bool] | None = None
    may_be_empty: bool = False

    def is_valid(self, text: str, *, optional: bool) -> bool:
        """Return whether Infrahub accepts text for an optional or a mandatory attribute."""
        if not text:
            return optional and self.may_be_empty
        if self.normalise is not None and self.normalise(text) is None:
            return False
        return self.accepts is None or self.accepts(text)


@dataclass(frozen=True, slots=True)
class AttributeTraits:
    """What all attributes of one kind have in common.

    Attributes:
        filter_type: The GraphQL type of a value that filters by the attribute.
        is_indexed: Whether Infrahub indexes the values, which limits their size.
        is_secret: Whether the values must never be stored or shown (G12).
        is_free_text: Whether the kind gives its text no meaning, so that a name or a number can go there.
        has_choices: Whether the schema lists the valid values as ``choices``.
        is_from_pool: Whether Infrahub allocates the values.
    """

    type: ValueType
    format: TextFormat | None = None
    filter_type: str = "String"
    is_indexed: bool = True
    is_secret: bool = False
    is_free_text: bool = False
    has_choices: bool = False
    is_from_pool: bool = False

    @property
    def can_hold_name(self) -> bool:
        """Whether the kind can hold a synthetic name, which requires free text that can be part of a key."""
        return self.is_free_text and self.is_indexed

    @property
    def is_typed(self) -> bool:
        """Whether a value can be something other than text."""
        return self.type not in (ValueType.TEXT, ValueType.OPAQUE)

    @property
    def is_structured(self) -> bool:
        """Whether a value can be a list or a mapping. Objects cannot be looked up by such values."""
        return self.type in (ValueType.LIST, ValueType.JSON, ValueType.ANY)

    @property
    def has_mixed_types(self) -> bool:
        """Whether the type differs from value to value, so that each one is taken literally."""
        return self.type in (ValueType.JSON, ValueType.ANY)


# Formats of text

_MAC_FORMATS = (
    (re.compile(r"[0-9A-Fa-f]{1,2}(?:(?::[0-9A-Fa-f]{1,2}){5}|(?:-[0-9A-Fa-f]{1,2}){5})"), 2),
    (re.compile(r"[0-9A-Fa-f]{1,4}(?:(?:\.[0-9A-Fa-f]{1,4}){2}|(?::[0-9A-Fa-f]{1,4}){2}|(?:-[0-9A-Fa-f]{1,4}){2})"), 4),
    (re.compile(r"[0-9A-Fa-f]{6}[:-][0-9A-Fa-f]{6}"), 6),
    (re.compile(r"[0-9A-Fa-f]{12}"), 12),
)
"""MAC address formats, each with the width to which its groups are zero-padded."""


def _normalise_host(text: str) -> str | None:
    try:
        interface = ipaddress.ip_interface(text)
    except ValueError:
        return None
    return f"{_format_address(interface.ip)}/{interface.network.prefixlen}"


def _normalise_network(text: str) -> str | None:
    try:
        network = ipaddress.ip_network(text)
    except ValueError:
        return None
    return f"{_format_with_zone(network.network_address)}/{network.prefixlen}"


def _normalise_address(text: str) -> str | None:
    try:
        return _format_with_zone(ipaddress.ip_address(text))
    except ValueError:
        return None


def _format_with_zone(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> str:
    zone = None if isinstance(address, ipaddress.IPv4Address) else address.scope_id
    return f"{_format_address(address)}%{zone}" if zone else _format_address(address)


def _format_address(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> str:
    if isinstance(address, ipaddress.IPv4Address):
        return str(address)
    number = int(address)
    if number >> 32 == 0xFFFF:
        return f"::ffff:{number >> 16 & 0xFFFF:x}:{number & 0xFFFF:x}"
    return str(ipaddress.IPv6Address(number))


def _normalise_mac(text: str) -> str | None:
    for pattern, width in _MAC_FORMATS:
        if pattern.fullmatch(text):
            digits = "".join(group.zfill(width) for group in re.split(r"[:.-]", text)).upper()
            return ":".join(digits[start : start + 2] for start in range(0, 12, 2))
    return None


def _is_url(text: str) -> bool:
    try:
        parts = urlsplit(text)
    except ValueError:
        return False
    return text.startswith("/") or bool("://" in text and parts.scheme and parts.netloc)


_DURATION = re.compile(r"\d+[smh]")
"""Infrahub accepts any text that contains a duration as a DateTime, and stores it unchanged."""


_ZONE_SUFFIX = re.compile(r"\[[^\[\]]+\]$")
_HOUR_24 = re.compile(r"\d{4}-?\d\d-?\d\d.24")


def _is_datetime(text: str) -> bool:
    if _DURATION.search(text):
        return True
    timestamp = _ZONE_SUFFIX.sub("", text).upper()
    if "W" in timestamp or (timestamp.isdigit() and len(timestamp) != len("20260101")):
        return False  # Python parses week dates and other all-digit forms, but Infrahub does not.
    if _HOUR_24.match(timestamp):
        return False  # Python reads it as the next midnight, but Infrahub refuses it.
    try:
        datetime.fromisoformat(timestamp)
    except ValueError:
        return False
    return True


_HOST = TextFormat("an IPv4 or IPv6 address, with or without a prefix length", normalise=_normalise_host)
_NETWORK = TextFormat("an IPv4 or IPv6 network without host bits", normalise=_normalise_network)
_ADDRESS = TextFormat("an IPv4 or IPv6 address without a prefix length", normalise=_normalise_address)
_MAC = TextFormat("a MAC address of 12 hexadecimal digits", normalise=_normalise_mac)
_DATETIME = TextFormat("a date, a date with a time, or a duration such as 5m", accepts=_is_datetime, may_be_empty=True)
_URL = TextFormat("an absolute URL, or a path that begins with /", accepts=_is_url)


# The kinds

ATTRIBUTE_KINDS: Mapping[str, AttributeTraits] = {
    "Text": AttributeTraits(ValueType.TEXT, is_free_text=True),
    "TextArea": AttributeTraits(ValueType.TEXT, is_free_text=True, is_indexed=False),
    "Dropdown": AttributeTraits(ValueType.TEXT, has_choices=True),
    "ID": AttributeTraits(ValueType.TEXT),
    "Color": AttributeTraits(ValueType.TEXT),
    "Email": AttributeTraits(ValueType.TEXT),
    "File": AttributeTraits(ValueType.TEXT),
    "DateTime": AttributeTraits(ValueType.TEXT, format=_DATETIME),
    "URL": AttributeTraits(ValueType.TEXT, format=_URL),
    "IPHost": AttributeTraits(ValueType.TEXT, format=_HOST),
    "IPNetwork": AttributeTraits(ValueType.TEXT, format=_NETWORK),
    "IPAddress": AttributeTraits(ValueType.TEXT, format=_ADDRESS),
    "MacAddress": AttributeTraits(ValueType.TEXT, format=_MAC),
    "Number": AttributeTraits(ValueType.NUMBER, filter_type="BigInt"),
    "NumberPool": AttributeTraits(ValueType.NUMBER, filter_type="BigInt", is_from_pool=True),
    "Bandwidth": AttributeTraits(ValueType.NUMBER, filter_type="BigInt"),
    "Boolean": AttributeTraits(ValueType.BOOLEAN, filter_type="Boolean"),
    "Checkbox": AttributeTraits(ValueType.BOOLEAN, filter_type="Boolean"),
    "List": AttributeTraits(ValueType.LIST, is_indexed=False),
    "JSON": AttributeTraits(ValueType.JSON, is_indexed=False),
    "Any": AttributeTraits(ValueType.ANY),
    "Password": AttributeTraits(ValueType.OPAQUE, is_secret=True),
    "HashedPassword": AttributeTraits(ValueType.OPAQUE, is_secret=True),
    # The SDK does not list these two.
    "String": AttributeTraits(ValueType.TEXT),
    "Integer": AttributeTraits(ValueType.NUMBER),
}

UNKNOWN_KIND = AttributeTraits(ValueType.OPAQUE)
"""The traits of a kind that is not in ``ATTRIBUTE_KINDS``, such as a kind from a later version of Infrahub."""
