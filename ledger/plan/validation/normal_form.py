"""Normalisation of values to the form that Infrahub stores, as observed on version 1.11.9.

Values from both sides are normalised once, on extraction, so that equal values never appear as a change.

* IPHost and IPNetwork get a prefix length. IPHost drops an IPv6 zone such as ``%eth0``.
* IPv6 is lower case and compressed. IPv4-mapped addresses use hexadecimal on every Python version.
* MacAddress is six upper-case pairs separated by colons.
* A whole float in a number attribute becomes an integer, unless it is too large to be exact.
* Null becomes the attribute's default, if it has one. Empty text is distinct from null.
* Everything else is unchanged, including case, whitespace, time zones and list order.

An invalid value is returned unchanged, so that validation can report it.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable, Mapping
from typing import Any

from ledger.core.schema import NUMBER_KINDS, Attribute, DestinationSchema
from ledger.plan.canonical import Identity, canonical_identity, canonical_value
from ledger.plan.describe import is_reference

_MAX_EXACT_FLOAT = 2**53

_MAC_FORMATS = (
    (re.compile(r"[0-9A-Fa-f]{1,2}(?:(?::[0-9A-Fa-f]{1,2}){5}|(?:-[0-9A-Fa-f]{1,2}){5})"), 2),
    (re.compile(r"[0-9A-Fa-f]{1,4}(?:(?:\.[0-9A-Fa-f]{1,4}){2}|(?::[0-9A-Fa-f]{1,4}){2}|(?:-[0-9A-Fa-f]{1,4}){2})"), 4),
    (re.compile(r"[0-9A-Fa-f]{6}[:-][0-9A-Fa-f]{6}"), 6),
    (re.compile(r"[0-9A-Fa-f]{12}"), 12),
)
"""MAC address formats, each with the width to which its groups are zero-padded."""


def normal_form(attribute: Attribute, value: Any, *, kind: str) -> Any:
    """Return a value as the destination would store it. ``kind`` is used in error messages.

    Raises:
        UnserializablePayloadValueError: The value has no canonical form.
    """
    if value is None:
        value = attribute.default
    canonical = canonical_value(value, kind=kind, field=attribute.name)
    if isinstance(canonical, float) and attribute.kind in NUMBER_KINDS:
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
    normaliser = _NORMALISERS.get(attribute.kind)
    return text if normaliser is None else normaliser(text)


def normalise_peer_identity(schema: DestinationSchema, peer_kind: str, identity: Mapping[str, Any]) -> Identity:
    """Normalise a peer's identity recursively, for plans written by other tools. Unknown fields are unchanged.

    Raises:
        UnserializablePayloadValueError: A value has no canonical form.
    """
    definition = schema.kinds.get(peer_kind)
    canonical = canonical_identity(identity, kind=peer_kind)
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
        return {"identity": normalise_peer_identity(schema, peer_kind, value["identity"]), "peer_kind": peer_kind}
    if isinstance(value, list):
        return [_normalise_field(schema, None, item, kind) for item in value]
    return value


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


_NORMALISERS: Mapping[str, Callable[[str], str | None]] = {
    "IPHost": _normalise_host,
    "IPNetwork": _normalise_network,
    "IPAddress": _normalise_address,
    "MacAddress": _normalise_mac,
}
