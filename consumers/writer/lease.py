"""The holder's side of a lease: renewal, the local deadline and the check before each request (G2).

The database grants the lease by its own clock and checks the epoch in every append, but it cannot stop a request to the
destination. The holder therefore keeps a local deadline: the time just before it sent the claim or renewal, plus the
TTL. It never starts a request whose timeout could pass that deadline.

One gap remains: a process that freezes between the check and the socket write still sends that request when it wakes.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any, Literal, Self, TypeVar

import structlog

from consumers.writer.errors import DispatchRefusedError, LeaseLostError
from consumers.writer.failpoints import Failpoint, FailpointHook, NoFailpoints
from consumers.writer.ports import WriterStorePort
from consumers.writer.progress import AppendObserver, ignore_events
from consumers.writer.settings import WriterSettings
from ledger.core.cancellation import run_shielded
from ledger.events.catalog import NewEvent
from ledger.store.errors import FencedError, LedgerUnavailableError, StoreError
from ledger.store.inbox import CommandState
from ledger.store.log import AppendResult, InFlight, Lease

Clock = Callable[[], float]
_T = TypeVar("_T")
_SUSPEND_CLOCK: int = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
"""On Linux, ``CLOCK_MONOTONIC`` stops while the machine is suspended, but the lease keeps expiring."""

_RENEWAL_RETRY_DELAY = 0.2
_log = structlog.get_logger(__name__)


def suspend_clock() -> float:
    """Return monotonic time in seconds, including time spent suspended."""
    return time.clock_gettime(_SUSPEND_CLOCK)


async def run_to_completion(work: Coroutine[Any, Any, _T]) -> _T:
    """Await ``work`` and defer any cancellation until it has finished.

    Cancelling an append would not undo it. It would only leave its result unknown (G4).
    """
    outcome = await run_shielded(work)
    result = outcome.result()
    if outcome.cancelled is not None:
        raise outcome.cancelled
    return result


class LeaseKeeper:
    """A context manager that renews a lease and serialises access to its database connection."""

    def __init__(
        self,
        store: WriterStorePort,
        lease: Lease,
        settings: WriterSettings,
        *,
        claim_sent_at: float,
        clock: Clock = suspend_clock,
        failpoints: FailpointHook | None = None,
        on_append: AppendObserver = ignore_events,
    ) -> None:
        """Wrap a claimed lease.

        ``claim_sent_at`` is the ``clock`` time just before the claim. ``on_append`` receives the events of each append.
        """
        self._store = store
        self._settings = settings
        self._clock = clock
        self._failpoints = failpoints or NoFailpoints()
        self._on_append = on_append
        self._connection = asyncio.Lock()
        self._renewal: asyncio.Task[None] | None = None
        self._lost: LeaseLostError | None = None
        self.lease = lease
        self.deadline = claim_sent_at + settings.lease_ttl
        self._settle_until = clock() + lease.settle_for

    @property
    def is_lost(self) -> bool:
        """Whether another process has claimed the binding or the lease expired without renewal."""
        return self._lost is not None

    async def __aenter__(self) -> Self:
        """Start renewing the lease three times per TTL."""
        self._renewal = asyncio.create_task(self._keep_renewing(), name="lease renewal")
        return self

    async def __aexit__(self, *_exc_info: object) -> None:
        """Stop renewing and release the lease if it is still held."""
        if self._renewal is not None:
            self._renewal.cancel()
            with suppress(asyncio.CancelledError):
                await self._renewal
        if not self.is_lost:
            await self._failpoints.reached(Failpoint.BEFORE_RELEASE)
            await run_to_completion(self._release())

    async def append(
        self,
        events: Sequence[NewEvent],
        *,
        in_flight: InFlight | Literal["keep"] | None = "keep",
        settle: float | None = None,
        close_commands: Sequence[tuple[int, CommandState]] = (),
    ) -> AppendResult:
        """Append events under the lease. Wrap the call in :func:`run_to_completion`.

        The callback runs each time the statement has been sent, while the database executes it.

        Raises:
            LeaseLostError: The lease was already lost. Nothing was sent.
            FencedError: Another process has claimed the binding. Nothing was appended.
            LedgerUnavailableError: The result of the append is unknown.
        """
        self.raise_if_lost()
        async with self._connection:
            pending: Awaitable[AppendResult] = self._store.append(
                self.lease,
                events,
                in_flight=in_flight,
                settle=settle,
                close_commands=close_commands,
            )
            if not isinstance(self._failpoints, NoFailpoints):  # Only tests need the extra task.
                pending = asyncio.ensure_future(pending)
                await self._failpoints.reached(Failpoint.INSIDE_APPEND)
            try:
                appended = await pending
            except FencedError:
                self._mark_lost("the append was fenced")
                raise
        self._on_append(events)
        if settle is not None:
            self.extend_settle_period(settle)
        await self._failpoints.reached(Failpoint.AFTER_APPEND)
        return appended

    async def renew(self) -> None:
        """Renew the lease and extend the deadline.

        Raises:
            FencedError: Another process has claimed the binding.
        """
        async with self._connection:
            sent_at = self._clock()
            try:
                await self._store.renew(self.lease)
            except FencedError:
                self._mark_lost("the renewal was fenced")
                raise
            self.deadline = sent_at + self._settings.lease_ttl

    async def close_command(self, inbox_id: int, state: CommandState = "done") -> None:
        """Close a command without recording an event.

        Raises:
            FencedError: Another process has claimed the binding.
        """
        self.raise_if_lost()
        async with self._connection:
            await run_to_completion(self._store.close_command(self.lease, inbox_id, state))

    async def renew_if_needed(self) -> None:
        """Renew the lease if the remaining time will soon be too short for a request.

        Raises:
            LeaseLostError: The lease is lost or could not be renewed in time.
        """
        spare = self._settings.lease_ttl - self._request_budget
        if self._lost is None and self._get_remaining() < self._request_budget + spare / 2:
            try:
                await self.renew()
            except LedgerUnavailableError as exc:
                if self._get_remaining() < self._request_budget:
                    raise self._mark_lost("the lease could not be renewed in time") from exc
        self.raise_if_lost()

    @property
    def _request_budget(self) -> float:
        """The maximum duration of a request in seconds, including the safety margin."""
        return self._settings.request_timeout + self._settings.margin

    def _get_remaining(self) -> float:
        return self.deadline - self._clock()

    def settle_for(self) -> float:
        """Return the seconds left in the settle period. Zero or less means that writing is allowed."""
        return self._settle_until - self._clock()

    def extend_settle_period(self, seconds: float) -> None:
        """Make the settle period last at least ``seconds`` from now."""
        self._settle_until = max(self._settle_until, self._clock() + seconds)

    def raise_if_lost(self) -> None:
        """Raise :class:`LeaseLostError` if the lease is known to be lost."""
        if self._lost is not None:
            raise self._lost

    def require_time_for_request(self) -> None:
        """Check that a request started now would end before the lease does.

        Raises:
            LeaseLostError: The lease is lost.
            DispatchRefusedError: Too little time remains.
        """
        self.raise_if_lost()
        remaining = self._get_remaining()
        if remaining < self._request_budget:
            raise DispatchRefusedError(
                f"The request was not sent because only {max(remaining, 0):.2f} s remain on the lease.",
                checked=f"the lease on {self.lease.url} [{self.lease.branch}]",
                expected=f"at least {self._request_budget:.2f} s",
                found=f"{remaining:.2f} s",
                next_action="wait for the run to continue after the lease is renewed",
            )

    async def _keep_renewing(self) -> None:
        wait = self._settings.lease_ttl / 3
        while not self.is_lost:
            await asyncio.sleep(wait)
            wait = self._settings.lease_ttl / 3
            try:
                await self.renew()
            except FencedError:
                return
            except StoreError as exc:
                # Catch every store error: if this task died, an idle writer would not notice the lease expire.
                if self._clock() >= self.deadline:
                    self._mark_lost("the ledger was unreachable until the lease expired")
                    return
                _log.warning("lease renewal failed, retrying", error=str(exc))
                wait = min(wait, _RENEWAL_RETRY_DELAY)

    async def _release(self) -> None:
        async with self._connection:
            try:
                await self._store.release(self.lease)
            except StoreError as exc:
                # The lease expires anyway, and this error must not mask the one that ended the block.
                _log.warning("could not release the lease, leaving it to expire", error=str(exc))

    def _mark_lost(self, reason: str) -> LeaseLostError:
        if self._lost is None:
            self._lost = LeaseLostError(
                f"This process lost the lease on {self.lease.url} [{self.lease.branch}].",
                checked=f"the lease on {self.lease.url} [{self.lease.branch}]",
                expected=f"held by this process with epoch {self.lease.epoch}",
                found=reason,
                next_action="wait for the next writer to continue the run",
            )
            _log.error("lease lost", url=self.lease.url, branch=self.lease.branch, epoch=self.lease.epoch, found=reason)
        return self._lost


class LeaseGuard:
    """The :class:`~ledger.infrahub.destination.DispatchGuard` of one run, called immediately before each request."""

    def __init__(self, keeper: LeaseKeeper, failpoints: FailpointHook | None = None) -> None:
        self._keeper = keeper
        self._failpoints = failpoints or NoFailpoints()
        self.allowed = 0
        """The number of requests allowed in the current attempt."""
        self.writes = 0
        """The number of those that can write. Zero proves that the attempt wrote nothing (G5)."""

    def begin(self) -> None:
        """Start an attempt whose in-flight marker is durable."""
        self.allowed = self.writes = 0

    def before_send(self, *, write: bool = True) -> None:
        """Check the lease and count the request.

        Raises:
            LeaseLostError, DispatchRefusedError: The request must not be sent.
        """
        self._keeper.require_time_for_request()
        self.allowed += 1
        self.writes += write
        self._failpoints.reached_guard()
