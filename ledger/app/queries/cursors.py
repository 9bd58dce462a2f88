"""Opaque pagination cursors.

A cursor contains nothing secret, so it is validated but not signed. A checksum detects corruption, and a digest of the
list's name and filters detects use with a different list.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import json
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Annotated, Any

from pydantic import AfterValidator, AwareDatetime

from ledger.core.errors import UsageError


def to_utc(value: datetime) -> datetime:
    """Convert a timestamp to UTC.

    Raises:
        ValueError: The timestamp has no time zone, or is out of range in UTC.
    """
    if value.tzinfo is None:
        raise ValueError("the timestamp needs a time zone")
    try:
        return value.astimezone(UTC)
    except OverflowError:
        raise ValueError("the year must be between 1 and 9999 in UTC") from None


UtcDatetime = Annotated[AwareDatetime, AfterValidator(to_utc)]
"""A timestamp parameter, converted on input so that later conversions cannot overflow."""


MAX_LENGTH = 1024
_VERSION = 1
_CHECKSUM_SIZE = 8
_MAX_INTEGER = 2**63 - 1

Part = int | str | datetime


def encode_cursor(scope: Sequence[Any], parts: Sequence[Part]) -> str:
    """Return a cursor.

    Args:
        scope: The list's name and filters.
        parts: The key after which the list continues.
    """
    values = [part.isoformat() if isinstance(part, datetime) else part for part in parts]
    payload = json.dumps([_VERSION, _hash_scope(scope), *values], separators=(",", ":")).encode()
    return base64.urlsafe_b64encode(_compute_checksum(payload) + payload).rstrip(b"=").decode()


def decode_cursor(cursor: str, scope: Sequence[Any], kinds: Sequence[type[Part]]) -> tuple[Any, ...]:
    """Return the key in a cursor. ``kinds`` are the types of its parts.

    Raises:
        UsageError: The cursor is malformed or was created for a different ``scope``.
    """
    try:
        if len(cursor) > MAX_LENGTH:
            raise ValueError(cursor)
        data = base64.b64decode(cursor.encode("ascii") + b"=" * (-len(cursor) % 4), altchars=b"-_", validate=True)
        payload = data[_CHECKSUM_SIZE:]
        if data[:_CHECKSUM_SIZE] != _compute_checksum(payload):
            raise ValueError(cursor)
        version, digest, *values = json.loads(payload)
        if (version, digest, len(values)) != (_VERSION, _hash_scope(scope), len(kinds)):
            raise ValueError(cursor)
        return tuple(_decode_part(value, kind) for value, kind in zip(values, kinds, strict=True))
    except (ValueError, TypeError, RecursionError, binascii.Error):
        raise UsageError(
            "The cursor is malformed, or belongs to a different list or different filters.",
            next_action="start again without a cursor",
        ) from None


def _decode_part(value: Any, kind: type[Part]) -> Part:
    if kind is datetime:
        return to_utc(datetime.fromisoformat(value))
    if type(value) is not kind or (isinstance(value, int) and not -1 <= value <= _MAX_INTEGER):
        raise ValueError(value)
    if isinstance(value, str) and b"\0" in value.encode():  # encode() raises ValueError for a lone surrogate.
        raise ValueError(value)
    return value


def _hash_scope(scope: Sequence[Any]) -> str:
    return hashlib.sha256(json.dumps(scope, separators=(",", ":"), default=str).encode()).hexdigest()[:16]


def _compute_checksum(payload: bytes) -> bytes:
    return hashlib.sha256(b"apply-ledger cursor" + payload).digest()[:_CHECKSUM_SIZE]
