"""The binary encoding over which an event is hashed (G8).

Fields are length-prefixed and in a fixed order, so different events never have the same encoding.
"""

from __future__ import annotations

import struct
import uuid
from datetime import UTC, datetime, timedelta
from functools import lru_cache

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
                encode_cached_text(event.url),
                encode_cached_text(event.branch),
                _POSITION_AND_ID(8, event.position, 16, event.event_id.bytes),
                encode_cached_text(event.kind),
                _INT(4, event.schema_version),
                ABSENT if event.writer_epoch is None else _LONG(8, event.writer_epoch),
                ABSENT if event.run_id is None else encode_cached_text(event.run_id),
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


def decode_event(encoded: bytes, stored_hash: bytes) -> StoredEvent:
    """Decode an event and attach its stored hash.

    Raises:
        ValueError: The encoding is invalid.
        OverflowError: The timestamp is out of range.
    """
    reader = _FieldReader(encoded)
    prev_hash, url, branch = reader.read_raw(33)[1:], reader.read_text(), reader.read_text()
    position, event_id, kind = reader.read_int(), uuid.UUID(bytes=reader.read_bytes() or b""), reader.read_text()
    schema_version, epoch, run_id, operation_id = (
        reader.read_int(),
        reader.read_int(),
        reader.read_text(),
        reader.read_text(),
    )
    ordinal, attempt, timestamp, body = reader.read_int(), reader.read_int(), reader.read_int(), reader.read_bytes()
    if (
        None in (url, branch, position, kind, schema_version, timestamp, body)
        or encoded[:1] != FORMAT
        or reader.has_more()
    ):
        raise ValueError("invalid event encoding")
    return StoredEvent(
        url or "",
        branch or "",
        position or 0,
        event_id,
        kind or "",
        schema_version or 0,
        run_id,
        operation_id,
        ordinal,
        attempt,
        epoch,
        _EPOCH + timedelta(microseconds=timestamp or 0),
        body or b"",
        prev_hash,
        stored_hash,
    )


def decode_position(encoded: bytes) -> int:
    """Return the position of an encoded event. Raise ``ValueError`` if the encoding is truncated."""
    reader = _FieldReader(encoded)
    reader.read_raw(33)
    reader.read_bytes()
    reader.read_bytes()
    return reader.read_int() or 0


def to_microseconds(timestamp: datetime) -> int:
    """Return exact microseconds since the Unix epoch. Raise ``ValueError`` for a naive timestamp."""
    if timestamp.tzinfo is None:
        raise ValueError("a timestamp without a time zone cannot be hashed")
    elapsed = timestamp - _EPOCH
    return (elapsed.days * 86_400 + elapsed.seconds) * 1_000_000 + elapsed.microseconds


class _FieldReader:
    """A sequential reader of encoded fields."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._offset = 0

    def read_raw(self, size: int) -> bytes:
        """Read ``size`` bytes that have no length prefix."""
        content = self._data[self._offset : self._offset + size]
        if len(content) != size:
            raise ValueError("truncated event encoding")
        self._offset += size
        return content

    def read_bytes(self) -> bytes | None:
        """Read a length-prefixed field, or None if it is absent."""
        length = self.read_raw(8)
        return None if length == ABSENT else self.read_raw(_LENGTH.unpack(length)[0])

    def read_text(self) -> str | None:
        content = self.read_bytes()
        return None if content is None else content.decode()

    def read_int(self) -> int | None:
        content = self.read_bytes()
        return None if content is None else int.from_bytes(content, "big", signed=True)

    def has_more(self) -> bool:
        return self._offset != len(self._data)


def _encode_text(value: str) -> bytes:
    data = value.encode()
    return _LENGTH.pack(len(data)) + data


encode_cached_text = lru_cache(maxsize=256)(_encode_text)
"""A cached encoder for texts that repeat from event to event."""
