"""The binary encoding over which an event is hashed (G8).

Fields are length-prefixed and in a fixed order, so different events never have the same encoding.
"""

from __future__ import annotations

import struct
from datetime import UTC, datetime

from ledger.events.catalog import StoredEvent

FORMAT = b"\x01"
ABSENT = b"\xff" * 8
_LENGTH = struct.Struct(">Q")
_INT, _LONG = struct.Struct(">Qi").pack, struct.Struct(">Qq").pack
_POSITION_AND_ID = struct.Struct(">QqQ16s").pack
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def encode_event(event: StoredEvent) -> bytes:
    """Return the bytes that an event's hash covers.

    Raises:
        ValueError: ``recorded_at`` has no time zone, or a number is out of range.
    """
    try:
        return b"".join(
            (
                FORMAT,
                event.prev_hash,
                _encode_text(event.url),
                _encode_text(event.branch),
                _POSITION_AND_ID(8, event.position, 16, event.event_id.bytes),
                _encode_text(event.kind),
                _INT(4, event.schema_version),
                ABSENT if event.writer_epoch is None else _LONG(8, event.writer_epoch),
                ABSENT if event.run_id is None else _encode_text(event.run_id),
                ABSENT if event.operation_id is None else _encode_text(event.operation_id),
                ABSENT if event.ordinal is None else _LONG(8, event.ordinal),
                ABSENT if event.attempt is None else _INT(4, event.attempt),
                _LONG(8, to_microseconds(event.recorded_at)),
                _LENGTH.pack(len(event.body)),
                event.body,
            )
        )
    except struct.error as exc:
        raise ValueError(f"event {event.position} has a number that does not fit its field: {exc}") from exc


def to_microseconds(timestamp: datetime) -> int:
    """Return exact microseconds since the Unix epoch. Raise ``ValueError`` for a naive timestamp."""
    if timestamp.tzinfo is None:
        raise ValueError("a timestamp without a time zone cannot be hashed")
    elapsed = timestamp - _EPOCH
    return (elapsed.days * 86_400 + elapsed.seconds) * 1_000_000 + elapsed.microseconds


def _encode_text(value: str) -> bytes:
    data = value.encode()
    return _LENGTH.pack(len(data)) + data
