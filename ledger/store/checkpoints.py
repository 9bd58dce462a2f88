"""Queries for checkpoints and verification."""

from __future__ import annotations

from ledger.events.catalog import StoredEvent
from ledger.store.database import Session
from ledger.store.log import parse_event


class CheckpointQueries:
    """The checkpoint and verification methods of ``Ledger``."""

    _session: Session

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
