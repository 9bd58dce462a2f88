"""Queries for checkpoints and verification."""

from __future__ import annotations

from collections.abc import Sequence

from ledger.events.catalog import NewEvent, StoredEvent
from ledger.store.database import Session
from ledger.store.log import encode_events, parse_event
from ledger.store.records import AppendResult


class CheckpointQueries:
    """The checkpoint and verification methods of ``Ledger``."""

    _session: Session

    async def append_control(
        self, binding_id: int, events: Sequence[NewEvent], *, expected_head: bytes | None = None
    ) -> AppendResult:
        """Append control events without a lease. Retrying with the same content is safe.

        Raises:
            EventConflictError: An event ID exists with different content.
            InvalidCallError: An event kind requires a lease, or the head of the chain is not ``expected_head``.
            LedgerPermissionError: The role is read-only.
        """
        row = await self._session.fetch_one("append_control", binding_id, encode_events(events), expected_head)
        return AppendResult(row["first_position"], row["last_position"], row["head_hash"])

    async def list_checkpoint_events(
        self, binding_id: int, *, until: int | None = None, limit: int
    ) -> list[StoredEvent]:
        """Return the latest ``checkpoint.published`` events up to a position, newest first."""
        return [
            parse_event(row) for row in await self._session.fetch_all("checkpoint_events", binding_id, until, limit)
        ]

    async def get_last_checkpoint_event(self, binding_id: int, *, until: int | None = None) -> StoredEvent | None:
        """Return the latest ``checkpoint.published`` event up to a position, or None."""
        events = await self.list_checkpoint_events(binding_id, until=until, limit=1)
        return events[0] if events else None

    async def count_surplus_events(self, binding_id: int) -> int:
        """Return how many more events a binding has than its head position allows."""
        return int(await self._session.fetch_value("count_surplus_events", binding_id))

    async def find_altered_commits(self, binding_id: int) -> list[int]:
        """Return the positions of the commits whose copy in the inbox is missing or different."""
        return [row["position"] for row in await self._session.fetch_all("altered_commits", binding_id)]

    async def find_unguarded_tables(self) -> list[str]:
        """Return the tables whose append-only triggers were disabled (G8)."""
        return [row["name"] for row in await self._session.fetch_all("unguarded_tables")]
