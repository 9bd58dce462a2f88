"""Load balancing of bindings across workers.

Only the lease in PostgreSQL decides who may write, so missing or outdated heartbeats affect balance but not safety. A
free binding goes to the least loaded worker that serves it, or to any worker after a grace period. A worker with two
more bindings than a peer releases one between runs. If the peer does not claim it, the worker takes it back and keeps
it for a while, because every handover adds an event to the ledger.
"""

from __future__ import annotations

import asyncio
import socket
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Protocol

import structlog
from pydantic import BaseModel, ConfigDict, Field

from ledger.core.binding import DestinationBinding
from ledger.core.cancellation import wait_unless_stopped
from ledger.store.errors import StoreError
from ledger.store.log import BindingRow
from ledger.store.workers import OtherWorker

_log = structlog.get_logger(__name__)


class BalancerSettings(BaseModel):
    """Timing of load balancing, in seconds.

    Attributes:
        beat_interval: Time between heartbeats.
        beat_ttl: Time without a heartbeat after which a worker is considered dead.
        grace: How long a free binding is reserved for a less loaded worker.
        keep_returned: How long a worker keeps a binding that it released and no other worker claimed.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    beat_interval: float = Field(default=1.0, gt=0)
    beat_ttl: float = Field(default=5.0, gt=0)
    grace: float = Field(default=4.0, ge=0)
    keep_returned: float = Field(default=300.0, ge=0)


class WorkerRegistry(Protocol):
    """The methods of :class:`ledger.store.ledger.Ledger` that load balancing uses."""

    async def send_heartbeat(  # noqa: D102 - see the class
        self, worker_id: str, *, host: str, serves: Sequence[DestinationBinding], held: int, ttl: float
    ) -> list[OtherWorker]: ...

    async def remove_worker(self, worker_id: str) -> None: ...  # noqa: D102

    async def list_bindings(self) -> list[BindingRow]: ...  # noqa: D102


class LoadBalancer:
    """Decides which bindings this worker claims and releases, from the heartbeats of the others."""

    def __init__(
        self,
        serves: Iterable[DestinationBinding],
        settings: BalancerSettings | None = None,
        *,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.worker_id = uuid.uuid4().hex
        self.held: set[DestinationBinding] = set()
        self.last_heartbeat: float | None = None
        """The ``clock`` time of the last successful heartbeat."""
        self._serves = tuple(binding.normalised() for binding in serves)
        self._settings = settings or BalancerSettings()
        self._clock = clock
        self._others: Sequence[OtherWorker] = ()
        self._leased_until: dict[DestinationBinding, float] = {}
        self._reserved_since: dict[DestinationBinding, float] = {}
        self._yielded: set[DestinationBinding] = set()
        self._kept_until: dict[DestinationBinding, float] = {}
        self._may_yield = False
        self._initialized = False

    def may_claim(self, binding: DestinationBinding) -> bool:
        """Return whether the binding is free and not reserved for a less loaded worker.

        A binding known to be leased is skipped, because every claim attempt opens database connections.
        """
        now = self._clock()
        if not self._initialized or now < self._leased_until.get(binding, now):
            return False
        if not any(other.held < len(self.held) for other in self._find_peers(binding)):
            self._reserved_since.pop(binding, None)
            return True
        return now - self._reserved_since.setdefault(binding, now) >= self._settings.grace

    def must_yield(self, binding: DestinationBinding) -> bool:
        """Return whether to release the binding to a worker with two fewer. True at most once per heartbeat."""
        is_kept = self._clock() < self._kept_until.get(binding, 0.0)
        if (
            not self._may_yield
            or is_kept
            or not any(peer.held <= len(self.held) - 2 for peer in self._find_peers(binding))
        ):
            return False
        self._may_yield = False
        self._yielded.add(binding)
        return True

    @contextmanager
    def holding(self, binding: DestinationBinding) -> Iterator[None]:
        """Count the binding as held for the duration of the block."""
        if binding in self._yielded:
            self._yielded.discard(binding)
            self._kept_until[binding] = self._clock() + self._settings.keep_returned
        self._reserved_since.pop(binding, None)
        self.held.add(binding)
        try:
            yield
        finally:
            self.held.discard(binding)

    def update(self, others: Sequence[OtherWorker], rows: Iterable[BindingRow] = ()) -> None:
        """Store the latest state of the other workers and of the leases."""
        self._others = others
        now = self._clock()
        self._leased_until = {
            row.binding: now + row.lease_expires_in for row in rows if row.lease_expires_in is not None
        }
        self.last_heartbeat = self._clock()
        self._may_yield = self._initialized = True

    async def run_until(self, registry: WorkerRegistry, stop: asyncio.Event) -> None:
        """Exchange heartbeats until ``stop`` is set. Balancing is suspended while the ledger is unreachable."""
        warned = False
        while not stop.is_set():
            try:
                others = await registry.send_heartbeat(
                    self.worker_id,
                    host=socket.gethostname()[:255],
                    serves=self._serves,
                    held=len(self.held),
                    ttl=self._settings.beat_ttl,
                )
                self.update(others, await registry.list_bindings())
                warned = False
            except StoreError as exc:
                self._others, self._leased_until, self._may_yield, self._initialized = (), {}, False, True
                if not warned:
                    _log.warning("worker heartbeat failed", error=str(exc))
                warned = True
            await wait_unless_stopped(stop, self._settings.beat_interval)
        with suppress(StoreError):  # The heartbeat expires anyway.
            await registry.remove_worker(self.worker_id)

    def _find_peers(self, binding: DestinationBinding) -> Iterator[OtherWorker]:
        return (other for other in self._others if str(binding) in other.serves)
