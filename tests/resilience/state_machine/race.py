"""Concurrent writers that compete for two bindings while their leases expire."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from ledger.core.binding import DestinationBinding
from ledger.events.catalog import OUTCOME_KINDS, NewEvent
from ledger.store.errors import EpochMovedError, FencedWriterError, LeaseHeldError, SettlePeriodError
from ledger.store.ledger import Ledger
from ledger.store.queries.records import AppendResult, InFlight, Lease
from ledger.store.writer import WriterStore
from tests.resilience.state_machine import builders
from tests.resilience.state_machine.database import LONG
from tests.resilience.state_machine.model import SUCCESSES, Marker

FENCED = (FencedWriterError, LeaseHeldError, EpochMovedError)


@dataclass
class Track:
    """A binding and the results that its writers received."""

    id: int
    binding: DestinationBinding
    leases: list[Lease] = field(default_factory=list)
    appended: list[tuple[Lease, Sequence[NewEvent], AppendResult]] = field(default_factory=list)
    marked: set[InFlight] = field(default_factory=set)
    fenced: int = 0


@dataclass
class RacingWriter:
    """A writer that claims, takes over, resumes, dispatches a little, and releases or dies."""

    name: str
    track: Track
    store: WriterStore
    ledger: Ledger
    rng: random.Random

    async def race(self, rounds: int) -> None:
        """Try to claim and write ``rounds`` times."""
        for _ in range(rounds):
            try:
                lease = await self.store.claim(
                    self.track.id,
                    owner=self.name,
                    ttl=LONG,
                    settle=LONG,
                    body_host=builders.HOST,
                    body_process_id=f"process of {self.name}",
                )
                self.track.leases.append(lease)
                await self._write(lease)
            except FENCED:
                self.track.fenced += 1
            await asyncio.sleep(0)

    async def _write(self, lease: Lease) -> None:
        binding, run_id = self.track.binding, self.rng.choice(builders.RUNS)
        if marker := lease.in_flight:
            outcome = builders.outcome("operation.unknown", binding, marker.run_id, marker.ordinal, marker.attempt)
            ended = builders.lifecycle_event(
                "run.interrupted", binding, marker.run_id, await self._starts(marker.run_id) - 1
            )
            await self._append(lease, [outcome, ended], None)
        starts = await self._starts(run_id)
        await self._append(
            lease, [builders.lifecycle_event("run.resumed" if starts else "run.started", binding, run_id, starts)]
        )
        events: list[NewEvent] = []
        while following := await self._next(run_id, events):
            if self.rng.random() < 0.2:
                return  # Simulate a crash, possibly with an operation in flight.
            try:
                await self._append(lease, events, following)
            except SettlePeriodError:
                await self._append(lease, events, None)
                return
            kind = self.rng.choice(("operation.applied", "operation.applied", "operation.failed"))
            events = [builders.outcome(kind, binding, run_id, following.ordinal, following.attempt)]
        await self._append(lease, events, None)
        if self.rng.random() < 0.5:
            await self.store.release(lease)

    async def _append(self, lease: Lease, events: Sequence[NewEvent], marker: Marker = "keep") -> None:
        appended = await self.store.append(lease, events, in_flight=marker)
        self.track.appended.append((lease, events, appended))
        if isinstance(marker, InFlight):
            self.track.marked.add(marker)

    async def _starts(self, run_id: str) -> int:
        events = self.ledger.iter_events(self.track.id, run_id=run_id)
        return sum([event.kind in ("run.started", "run.resumed") async for event in events])

    async def _next(self, run_id: str, pending: Sequence[NewEvent]) -> InFlight | None:
        recorded = [e async for e in self.ledger.iter_events(self.track.id, run_id=run_id) if e.kind in OUTCOME_KINDS]
        for ordinal in range(builders.CREATES):
            matching = [e.kind for e in recorded if e.ordinal == ordinal] + [
                e.kind for e in pending if e.ordinal == ordinal
            ]
            if not SUCCESSES & set(matching):
                return InFlight(run_id, ordinal, len(matching) + 1)
        return None


async def expire_repeatedly(admin: Any, track: Track, done: asyncio.Event, rng: random.Random) -> None:
    """Keep expiring leases and settle periods until ``done`` is set."""
    while not done.is_set():
        column = rng.choice(("lease_expires_at", "lease_expires_at", "settle_until"))
        await admin.execute(
            f"update ledger.binding set {column} = clock_timestamp() - interval '1 ms'"
            f" where id = $1 and {column} is not null",
            track.id,
        )
        await asyncio.sleep(0)


async def commit_both_runs(ledger: Ledger, track: Track) -> int:
    """Commit both runs and return how many of the commits were new."""
    receipts = [
        await ledger.submit_commit(track.id, builders.commit(track.binding, run_id)) for run_id in builders.RUNS
    ]
    return sum(receipt.first for receipt in receipts)
