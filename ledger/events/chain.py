"""Verification of a binding's hash chain (G8).

This is deliberately independent of the SQL function that builds the chain. Test vectors keep the two consistent.

The chain reveals changed, removed, inserted and reordered events. Detecting a truncated log, or one whose later hashes
were all recomputed, also requires a head that is stored elsewhere.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field
from enum import StrEnum

from ledger.events.catalog import StoredEvent
from ledger.events.encoding import encode_event

GENESIS = bytes(32)
"""The ``prev_hash`` of the first event."""


class BreakKind(StrEnum):
    """The ways in which a chain can be broken."""

    GAP = "gap"
    ORDER = "order"
    LINK = "link"
    HASH = "hash"
    BINDING = "binding"


@dataclass(frozen=True, slots=True)
class ChainBreak:
    """A failed check of the event at ``position``."""

    position: int
    kind: BreakKind
    expected: str
    found: str


def event_hash(event: StoredEvent) -> bytes:
    """Compute the 32-byte hash of an event from its fields, including ``prev_hash``.

    Raises:
        ValueError: ``recorded_at`` has no time zone, or a number is out of range.
    """
    return hashlib.sha256(encode_event(event)).digest()


@dataclass(slots=True)
class ChainVerifier:
    """A streaming verifier for the events of one binding.

    Attributes:
        position: The position of the last event checked, initially 0.
        head: The hash of that event.
        events: The number of events checked.
    """

    url: str
    branch: str
    position: int = 0
    head: bytes = GENESIS
    events: int = field(default=0, init=False)

    def feed(self, event: StoredEvent) -> list[ChainBreak]:
        """Check the next event and return its breaks.

        Verification continues from the stored hash, so a changed event is reported only once.
        """
        breaks = [*self._check_position(event), *self._check_link(event), *self._check_hash(event)]
        self.position = event.position
        self.head = event.hash
        self.events += 1
        return breaks

    def _check_position(self, event: StoredEvent) -> list[ChainBreak]:
        breaks = []
        if (event.url, event.branch) != (self.url, self.branch):
            breaks.append(
                ChainBreak(
                    event.position,
                    BreakKind.BINDING,
                    f"{self.url} [{self.branch}]",
                    f"{event.url} [{event.branch}]",
                )
            )
        if event.position != self.position + 1:
            kind = BreakKind.GAP if event.position > self.position else BreakKind.ORDER
            breaks.append(
                ChainBreak(event.position, kind, f"position {self.position + 1}", f"position {event.position}")
            )
        return breaks

    def _check_link(self, event: StoredEvent) -> list[ChainBreak]:
        if event.prev_hash == self.head:
            return []
        return [ChainBreak(event.position, BreakKind.LINK, self.head.hex(), event.prev_hash.hex())]

    def _check_hash(self, event: StoredEvent) -> list[ChainBreak]:
        try:
            computed = event_hash(event)
        except ValueError as exc:
            return [ChainBreak(event.position, BreakKind.HASH, "fields that can be hashed", str(exc))]
        if computed == event.hash:
            return []
        return [ChainBreak(event.position, BreakKind.HASH, computed.hex(), event.hash.hex())]
