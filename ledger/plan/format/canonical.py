"""Canonical JSON, the encoding of everything that is hashed (A14 to A20).

It is UTF-8 without a byte order mark, with sorted keys, no whitespace and no ASCII escaping. Values without a unique
encoding are rejected, so equal bytes mean equal values. Timestamps keep their time zone. Nesting and integer length
have fixed limits, so that every process can read what another one wrote.
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Mapping
from datetime import date, datetime
from decimal import Decimal
from typing import Any

from ledger.plan.format.errors import UnserializablePayloadValueError

Identity = dict[str, Any]
"""Canonical values by field name. A reference is ``{"identity": ..., "peer_kind": ...}`` and may nest (A47)."""

MAX_VALUE_NESTING = 64
"""The maximum depth of one value. The record around it adds up to five levels."""

MAX_INTEGER_DIGITS = 640
"""The longest integer that Python converts to text under every setting of PYTHONINTMAXSTRDIGITS."""

_INTEGER_LIMIT = 10**MAX_INTEGER_DIGITS
_ENCODER = json.JSONEncoder(sort_keys=True, separators=(",", ":"), ensure_ascii=False, allow_nan=False)


def canonical_value(value: Any, *, kind: str, field: str) -> Any:
    """Convert ``value`` to its canonical JSON value. ``kind`` and ``field`` are used in error messages.

    Raises:
        UnserializablePayloadValueError: The value has no canonical form (A20).
    """
    return _convert(value, kind, field, MAX_VALUE_NESTING)


def _convert(value: Any, kind: str, field: str, depth_left: int) -> Any:
    if type(value) is str and value.isascii() and "\x00" not in value:
        return value  # By far the most common case.
    match value:
        case None | bool():
            return value
        case int():
            if not -_INTEGER_LIMIT < value < _INTEGER_LIMIT:
                raise _value_error(kind, field, value, f"an integer of at most {MAX_INTEGER_DIGITS} digits")
            return int(value)
        case str():
            return _convert_text(value, kind, field)
        case float():
            return float(_require_finite(value, kind, field))
        case Decimal():
            return str(_require_finite(value, kind, field))
        case datetime() | date():
            return value.isoformat()
        case list() | tuple():
            inner = _descend(value, kind, field, depth_left)
            return [_convert(item, kind, field, inner) for item in value]
        case Mapping():
            return _convert_mapping(value, kind, field, depth_left)
        case _:
            raise _value_error(kind, field, value, "text, number, boolean, null, date, list or mapping")


def _convert_mapping(value: Mapping[Any, Any], kind: str, field: str, depth_left: int) -> dict[str, Any]:
    inner = _descend(value, kind, field, depth_left)
    entries = {_convert_key(key, kind, field): item for key, item in value.items()}
    return {key: _convert(entries[key], kind, field, inner) for key in sorted(entries)}


def _require_finite(value: float | Decimal, kind: str, field: str) -> float | Decimal:
    finite = value.is_finite() if isinstance(value, Decimal) else math.isfinite(value)
    if not finite:
        raise _value_error(kind, field, value, "a finite number")
    return value


def _descend(value: Any, kind: str, field: str, depth_left: int) -> int:
    if depth_left == 0:
        raise _value_error(kind, field, value, f"at most {MAX_VALUE_NESTING} levels of lists and mappings")
    return depth_left - 1


def _convert_text(value: str, kind: str, field: str) -> str:
    if "\x00" in value:
        raise _value_error(kind, field, value, "text without U+0000")
    try:
        value.encode("utf-8")
    except UnicodeEncodeError:
        raise _value_error(kind, field, value, "text without lone surrogates") from None
    # Subclasses such as enums may override __str__, but JSON encodes the underlying string.
    return str.__str__(value)


def _convert_key(key: Any, kind: str, field: str) -> str:
    if not isinstance(key, str):
        raise _value_error(kind, field, key, "mapping keys that are text")
    return _convert_text(key, kind, field)


def _value_error(kind: str, field: str, value: Any, expected: str) -> UnserializablePayloadValueError:
    return UnserializablePayloadValueError(
        f"The {type(value).__name__} value of {kind}.{field} cannot be stored in a plan, which requires {expected}.",
        checked=f"the value of {kind}.{field}",
        expected=expected,
        found=f"a value of type {type(value).__name__} without a canonical form",
        next_action="correct the value in the source, or convert it in the mapping",
    )


def canonical_json_text(value: Any) -> str:
    """Encode a canonical value as text. See :func:`canonical_json_bytes` for errors."""
    return _ENCODER.encode(value)


def canonical_json_bytes(value: Any) -> bytes:
    """Encode a canonical value as UTF-8.

    Raises:
        ValueError: The value contains NaN, an infinity or a lone surrogate.
        TypeError: The value contains a type that JSON does not support (A20).
    """
    return canonical_json_text(value).encode("utf-8")


def same_bytes(left: Any, right: Any) -> bool:
    """Return whether two canonical values have the same encoding. 1, 1.0 and True all differ."""
    if type(left) is not type(right):
        return False
    if isinstance(left, dict):
        return left.keys() == right.keys() and all(same_bytes(value, right[key]) for key, value in left.items())
    if isinstance(left, list):
        return len(left) == len(right) and all(map(same_bytes, left, right))
    # 0.0 and -0.0 compare equal but are encoded differently.
    return bool(left == right) and (not isinstance(left, float) or math.copysign(1, left) == math.copysign(1, right))


def canonical_identity(identity: Mapping[str, Any], *, kind: str) -> Identity:
    """Return an identity with canonical values and sorted keys (A26, P70)."""
    return {
        name: canonical_value(identity[name], kind=kind, field=name)
        for name in sorted(_convert_key(key, kind, "identity") for key in identity)
    }


def identity_bytes(kind: str, identity: Mapping[str, Any]) -> bytes:
    """Return the canonical bytes of ``[kind, identity]``, which identify one object."""
    return canonical_json_bytes([kind, canonical_identity(identity, kind=kind)])


def object_key(kind: str, identity: Mapping[str, Any]) -> bytes:
    """Return the 32-byte SHA-256 digest by which the ledger indexes an object."""
    return hashlib.sha256(identity_bytes(kind, identity)).digest()


def operation_id(action: str, kind: str, identity: Mapping[str, Any], step: int | None = None) -> str:
    """Return ``op_`` and 16 hex digits derived from action, kind, identity and step, not the payload (A53, A54)."""
    return canonical_operation_id(action, kind, canonical_identity(identity, kind=kind), step)


def canonical_operation_id(action: str, kind: str, identity: Identity, step: int | None = None) -> str:
    """Return the operation id for an identity that is already canonical."""
    parts: list[Any] = [action, kind, identity] if step is None else [action, kind, identity, step]
    digest = hashlib.sha256(canonical_json_bytes(parts)).hexdigest()
    return f"op_{digest[:16]}"
