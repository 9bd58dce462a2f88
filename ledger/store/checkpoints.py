"""Queries for checkpoints and plan seals."""

from __future__ import annotations

import uuid
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ledger.events.catalog import NewEvent
from ledger.store.database import Session
from ledger.store.log import encode_events
from ledger.store.records import AppendResult

_PAGE_SIZE = 10_000
_MAX_POSITION = 2**63 - 1


@dataclass(frozen=True, slots=True)
class CheckpointEvent:
    """A ``plan.sealed`` or ``checkpoint.published`` event."""

    position: int
    event_id: uuid.UUID
    kind: str
    recorded_at: datetime
    body: bytes


class CheckpointQueries:
    """The checkpoint methods of ``Ledger``."""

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

    async def iter_checkpoint_events(
        self, binding_id: int, *, after: int = 0, until: int
    ) -> AsyncIterator[CheckpointEvent]:
        """Yield the seal and checkpoint events in ``(after, until]``."""
        while True:
            rows = await self._session.fetch_all("checkpoint_events", binding_id, after, until, _PAGE_SIZE)
            for row in rows:
                yield _parse_checkpoint(row)
            if len(rows) < _PAGE_SIZE:
                return
            after = rows[-1]["position"]

    async def get_last_checkpoint(self, binding_id: int) -> CheckpointEvent | None:
        """Return the latest checkpoint, or None."""
        row = await self._session.fetch_one("last_checkpoint", binding_id)
        return None if row is None else _parse_checkpoint(row)

    async def get_last_checkpoints(self, binding_ids: Sequence[int]) -> dict[int, CheckpointEvent]:
        """Return the latest checkpoint of each binding that has one, by ID."""
        rows = await self._session.fetch_all("last_checkpoints", list(binding_ids))
        return {row["binding_id"]: _parse_checkpoint(row) for row in rows}

    async def list_checkpoints(
        self, binding_id: int, *, before: int | None = None, limit: int
    ) -> Sequence[CheckpointEvent]:
        """Return the checkpoints before a position, newest first."""
        rows = await self._session.fetch_all(
            "checkpoints_page", binding_id, _MAX_POSITION if before is None else before, limit
        )
        return [_parse_checkpoint(row) for row in rows]

    async def iter_event_hashes(
        self, binding_id: int, *, after: int = 0, until: int
    ) -> AsyncIterator[tuple[int, bytes]]:
        """Yield the position and hash of each event in ``(after, until]``."""
        while after < until:
            rows = await self._session.fetch_all("event_hashes", binding_id, after, until, _PAGE_SIZE)
            if not rows:
                return
            for row in rows:
                yield row["position"], row["hash"]
            after = rows[-1]["position"]

    async def list_verified_plans(self, binding_id: int) -> list[str]:
        """Return the checksums of the plans that were verified for a binding."""
        return [row["plan_checksum"].hex() for row in await self._session.fetch_all("verified_plans", binding_id)]


def _parse_checkpoint(row: Any) -> CheckpointEvent:
    return CheckpointEvent(row["position"], row["event_id"], row["kind"], row["recorded_at"], row["body"].encode())
