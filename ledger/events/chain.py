"""Compute and verify the hash chain of a destination's events (G8).

``docs/reference/chain.md`` specifies the chain. The database computes the hashes in SQL. This module is an independent
implementation, so the two implementations check each other.

The chain reveals changed, removed, inserted and reordered events. On its own, the chain cannot reveal that the log was
truncated, or that all hashes after a change were recomputed. Detecting those cases requires a copy of the latest hash
that is stored outside the database.
"""

import hashlib
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from enum import StrEnum

from ledger.events.envelope import StoredEvent

GENESIS = bytes(32)
"""The ``prev_hash`` of the first event."""

_FORMAT = b"\x01"
_NULL = b"\xff" * 8
_UNIX_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def event_hash(event: StoredEvent) -> bytes:
    """Compute the 32-byte hash of an event from its fields, including ``prev_hash``.

    Each field is prefixed with its length, so different events never have the same encoding.

    Raises:
        ValueError: ``recorded_at`` has no time zone, or a number is out of range.
    """
    if event.recorded_at.tzinfo is None:
        raise ValueError("a timestamp without a time zone cannot be hashed")
    microseconds = (event.recorded_at - _UNIX_EPOCH) // timedelta(microseconds=1)
    fields = (
        _encode_text(event.url),
        _encode_text(event.branch),
        _encode_integer(event.position, 8),
        _encode_bytes(event.event_id.bytes),
        _encode_text(event.kind),
        _encode_integer(event.schema_version, 4),
        _encode_integer(event.writer_epoch, 8),
        _encode_text(event.run_id),
        _encode_text(event.operation_id),
        _encode_integer(event.ordinal, 8),
        _encode_integer(event.attempt, 4),
        _encode_integer(microseconds, 8),
        _encode_bytes(event.body),
    )
    return hashlib.sha256(_FORMAT + event.prev_hash + b"".join(fields)).digest()


def _encode_bytes(value: bytes) -> bytes:
    return len(value).to_bytes(8, "big") + value


def _encode_text(value: str | None) -> bytes:
    return _NULL if value is None else _encode_bytes(value.encode())


def _encode_integer(value: int | None, size: int) -> bytes:
    if value is None:
        return _NULL
    try:
        return _encode_bytes(value.to_bytes(size, "big", signed=True))
    except OverflowError:
        raise ValueError(f"{value} does not fit in {size} bytes") from None


class ChainBreak(StrEnum):
    """How an event breaks the chain. Each value is a sentence about that event."""

    GAP = "One or more events before this event are missing."
    ORDER = "The event is duplicated or out of order."
    LINK = "The event does not link to the hash of the previous event."
    HASH = "The event's content does not match its hash."
    BINDING = "The event belongs to a different destination."


@dataclass(slots=True)
class ChainVerifier:
    """Checks the events of one binding, one at a time.

    Attributes:
        position: The position of the last event checked, initially 0.
        head: The hash of that event.
    """

    url: str
    branch: str
    position: int = 0
    head: bytes = GENESIS

    def feed(self, event: StoredEvent) -> list[ChainBreak]:
        """Check the next event, and return the ways in which it breaks the chain.

        Verification continues from the event's stored hash, so a changed event is reported only once.
        """
        breaks = []
        if (event.url, event.branch) != (self.url, self.branch):
            breaks.append(ChainBreak.BINDING)
        if event.position != self.position + 1:
            breaks.append(ChainBreak.GAP if event.position > self.position else ChainBreak.ORDER)
        if event.prev_hash != self.head:
            breaks.append(ChainBreak.LINK)
        if not _matches_hash(event):
            breaks.append(ChainBreak.HASH)
        self.position = event.position
        self.head = event.hash
        return breaks


def _matches_hash(event: StoredEvent) -> bool:
    try:
        return event_hash(event) == event.hash
    except ValueError:
        return False
