"""Queries for the state that workers share outside the log: heartbeats and the outboxes of notifications."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from ledger.core.binding import ANY_BRANCH, DestinationBinding
from ledger.store.log import BindingQueries, BindingRow


@dataclass(frozen=True, slots=True)
class LiveWorker:
    """A worker whose heartbeat is valid for another ``expires_in`` seconds."""

    worker_id: str
    host: str
    serves: tuple[str, ...]
    expires_in: float

    def covers(self, binding: DestinationBinding) -> bool:
        """Return whether the worker serves a binding, by its name or as one of its server's branches."""
        return str(binding) in self.serves or str(binding.with_branch(ANY_BRANCH)) in self.serves


class WorkerQueries(BindingQueries):
    """The worker methods of ``Ledger``."""

    async def send_heartbeat(
        self, worker_id: str, *, host: str, serves: Collection[DestinationBinding], ttl: float
    ) -> None:
        """Register a worker as alive for ``ttl`` seconds."""
        names = sorted(str(binding) for binding in serves)
        await self._session.fetch_value("send_heartbeat", worker_id, host, names, ttl)

    async def list_live_workers(self) -> list[LiveWorker]:
        """Return the workers with a current heartbeat."""
        rows = await self._session.fetch_all("live_workers")
        return [LiveWorker(**(dict(row) | {"serves": tuple(row["serves"])})) for row in rows]

    async def is_served(self, binding: BindingRow) -> bool:
        """Return whether a process holds the binding's lease or is a worker that serves it."""
        return binding.has_live_lease or await self.find_worker(binding.binding) is not None

    async def find_worker(self, binding: DestinationBinding) -> LiveWorker | None:
        """Return a live worker that serves a binding, or None."""
        return next((worker for worker in await self.list_live_workers() if worker.covers(binding)), None)

    async def count_other_sessions(self, own_name: str) -> dict[str, int]:
        """Count the database's connections by application name, excluding ``own_name``."""
        return {row["name"]: row["sessions"] for row in await self._session.fetch_all("other_sessions", own_name)}

    async def remove_worker(self, worker_id: str) -> None:
        """Unregister a worker that is shutting down."""
        await self._session.fetch_value("remove_worker", worker_id)

    async def read_outbox(self, receiver: str) -> tuple[int, str, bool]:
        """Return the version and JSON of a receiver's outbox, and whether it is locked. A new one has version 0."""
        version, outbox, locked = await self._session.fetch_one("read_outbox", receiver) or (0, "", False)
        return version, outbox, locked

    async def save_outbox(self, receiver: str, version: int, outbox: str, lock_seconds: int = 0) -> bool:
        """Store the next version of an outbox. Return False if another worker has stored it first."""
        return bool(await self._session.fetch_value("save_outbox", receiver, version, outbox, lock_seconds))
