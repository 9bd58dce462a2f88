"""A record of every mutation that the sandbox received, and whether it was written."""

import threading
import time
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any

SENDER_HEADER = "x-sandbox-sender"
"""An optional header with which a client identifies itself in the journal. Infrahub has no equivalent."""


@dataclass(slots=True)
class JournalEntry:
    """A received mutation.

    Attributes:
        data: The coerced input. Empty if the request failed GraphQL validation.
        variables: The variables as sent.
        sender: The value of :data:`SENDER_HEADER`.
        received_at: The Unix time of arrival.
        decided_at: The Unix time after which the mutation can no longer write, or None while it is in progress.
        written: Whether it succeeded, even if it changed nothing.
        object_id: The id of the written object.
        fault: The injected fault, if any.
    """

    position: int
    branch: str
    mutation: str
    key: str
    kind: str | None
    action: str | None
    data: Mapping[str, Any]
    variables: Mapping[str, Any]
    sender: str | None = None
    received_at: float = 0.0
    decided_at: float | None = None
    written: bool = False
    object_id: str | None = None
    fault: str | None = None

    def finish(self) -> None:
        """Record that the mutation has been executed or discarded."""
        self.decided_at = time.time()


class Journal:
    """The thread-safe list of received mutations."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._entries: list[JournalEntry] = []
        self._dropped = 0

    def receive(self, **fields: Any) -> JournalEntry:
        """Append a mutation on arrival. Positions start at 1 and are never reused."""
        with self._lock:
            position = self._dropped + len(self._entries) + 1
            entry = JournalEntry(position=position, received_at=time.time(), **fields)
            self._entries.append(entry)
            return entry

    def entries(self, *, after: int = 0) -> list[JournalEntry]:
        """Return the entries after a position, oldest first."""
        with self._lock:
            return [entry for entry in self._entries if entry.position > after]

    def clear(self) -> None:
        """Remove all entries."""
        with self._lock:
            self._dropped += len(self._entries)
            self._entries.clear()

    def __len__(self) -> int:
        with self._lock:
            return len(self._entries)

    def as_json(self, *, after: int = 0) -> list[dict[str, Any]]:
        """Return the entries after a position as JSON objects."""
        return [asdict(entry) for entry in self.entries(after=after)]
