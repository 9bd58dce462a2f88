"""Queries for the timelines of runs, refusals and writers."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime

from ledger.events.catalog import StoredEvent
from ledger.projections.fold import Key
from ledger.projections.run_lines import RUN_LINES, RunLine
from ledger.store.database import Session
from ledger.store.log import parse_event
from ledger.store.pages import MAX_BIGINT, MAX_TIMESTAMP, CommandRow, PageKey, parse_command_row

UNINDEXED_KINDS = frozenset({"operation.applied", "operation.skipped"})
"""Event kinds that are too frequent to index by kind."""


@dataclass(frozen=True, slots=True)
class RefusalEvent:
    """A stored ``plan.refused`` event."""

    binding_id: int
    run_id: str
    position: int
    recorded_at: datetime
    body: bytes

    @property
    def page_key(self) -> PageKey:
        """The refusal's pagination key."""
        return (self.recorded_at, self.binding_id, self.position)


@dataclass(frozen=True, slots=True)
class WriterOpenedEvent:
    """A stored ``writer.opened`` event."""

    binding_id: int
    epoch: int
    position: int
    recorded_at: datetime
    body: bytes


class TimelineQueries:
    """The timeline methods of ``ApiLedger``."""

    _session: Session

    async def list_refusals(self, *, before: PageKey | None, limit: int) -> list[RefusalEvent]:
        """Return plan refusals, newest first, including those of runs that were later resumed."""
        key = before or (MAX_TIMESTAMP, MAX_BIGINT, MAX_BIGINT)
        return [
            RefusalEvent(row["binding_id"], row["run_id"], row["position"], row["recorded_at"], row["body"].encode())
            for row in await self._session.fetch_all("refusals_page", *key, limit)
        ]

    async def list_events_by_kind(self, binding_id: int, kind: str, *, before: int, limit: int) -> list[StoredEvent]:
        """Return events of one kind before a position, newest first. :data:`UNINDEXED_KINDS` are not supported."""
        return [
            parse_event(row) for row in await self._session.fetch_all("events_of_kind", binding_id, kind, before, limit)
        ]

    async def list_attempted_ordinals(
        self, binding_id: int, run_id: str, outcome: str, *, since: int, until: int, after: int, limit: int
    ) -> list[int]:
        """Return the sorted ordinals of the operations that had a failed or unknown attempt.

        Args:
            binding_id: The run's binding.
            run_id: The run to search.
            outcome: ``failed`` or ``unknown``.
            since: The position of the run's commit.
            until: The position of its latest event.
            after: The exclusive lower ordinal.
            limit: The number of recent events with this outcome to scan.
        """
        rows = await self._session.fetch_all(
            "attempted_ordinals", binding_id, f"operation.{outcome}", run_id, since, until, after, limit
        )
        return sorted({row["ordinal"] for row in rows})

    async def list_writer_openings(self, epochs: Sequence[tuple[int, int]]) -> list[WriterOpenedEvent]:
        """Return the ``writer.opened`` event of each ``(binding ID, epoch)``, sorted by that pair."""
        bindings, numbers = [binding_id for binding_id, _ in epochs], [epoch for _, epoch in epochs]
        return [
            WriterOpenedEvent(
                row["binding_id"], row["writer_epoch"], row["position"], row["recorded_at"], row["body"].encode()
            )
            for row in await self._session.fetch_all("writer_openings", bindings, numbers)
        ]

    async def list_run_commands(self, binding_id: int, run_id: str, *, limit: int) -> list[CommandRow]:
        """Return the commands of a run, newest first."""
        return [
            parse_command_row(row) for row in await self._session.fetch_all("run_commands", binding_id, run_id, limit)
        ]

    async def get_run_lines(self, runs: Collection[tuple[int, str]]) -> dict[tuple[int, str], RunLine]:
        """Return the projected list entry of each ``(binding ID, run ID)`` that has one."""
        bindings, run_ids = [binding_id for binding_id, _ in runs], [run_id for _, run_id in runs]
        rows = await self._session.fetch_all("lines_of_runs", bindings, run_ids, RUN_LINES.name, RUN_LINES.version)
        return {
            (row["binding_id"], row["run_id"]): RunLine.read(row["document"], row["binding_id"], Key(row["run_id"], ""))
            for row in rows
        }
