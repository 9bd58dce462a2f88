"""Handle requests to end a run early: a stop command, Ctrl-C or a shutdown.

A write is never abandoned, so a run stops only between operations. A read is safe to abandon, so a run can stop even
while it waits for a read from an unresponsive server.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import structlog
from tenacity import AsyncRetrying, RetryCallState, retry_if_exception_type, wait_exponential

from consumers.writer.lease import LeaseExpiringError, LeaseKeeper, read_clock
from ledger.core.principal import WRITER, Principal
from ledger.database.errors import StoreError
from ledger.infrahub.errors import DestinationUnavailableError
from ledger.infrahub.nodes import FieldSelection, NodeReader, ObservedObject
from ledger.store.inbox import InboxQueries, RunCommand

_log = structlog.get_logger(__name__)

TRANSIENT_READ_ERRORS = (DestinationUnavailableError, LeaseExpiringError)
"""Errors after which a read is tried again."""


class StopRequested(Exception):
    """Somebody asked to stop the run. ``inbox_id`` identifies the stop command, if there is one."""

    def __init__(self, principal: Principal, reason: str, inbox_id: int | None = None) -> None:
        super().__init__(reason)
        self.principal = principal
        self.reason = reason
        self.inbox_id = inbox_id


class ShutdownRequested(Exception):
    """The process is shutting down. The run stays open for the next writer."""


@dataclass(frozen=True, slots=True)
class Signals:
    """The asyncio events that a process sets to end its own writer.

    Attributes:
        shutdown: Leaves the current run open.
        interrupt: Stops the run ``own_run`` on behalf of ``principal``. Any other run is left open.
    """

    shutdown: asyncio.Event
    interrupt: asyncio.Event = field(default_factory=asyncio.Event)
    own_run: str | None = None
    principal: Principal = WRITER

    def is_set(self) -> bool:
        """Return whether either event is set."""
        return self.shutdown.is_set() or self.interrupt.is_set()


class RunControl:
    """Watches for requests to end one run."""

    def __init__(
        self, inbox: InboxQueries, keeper: LeaseKeeper, run_id: str, signals: Signals, base_id: int | None
    ) -> None:
        """Set up the watch. For a delivered run, a stop command on the default branch ``base_id`` counts too."""
        self._base_id = base_id
        self._inbox = inbox
        self._keeper = keeper
        self._run_id = run_id
        self._signals = signals
        self._next_poll_at = 0.0

    async def raise_if_stopped(self) -> None:
        """Raise :class:`StopRequested` after a stop command or an interrupt."""
        if self._signals.interrupt.is_set() and self._signals.own_run == self._run_id:
            raise StopRequested(self._signals.principal, "interrupted while waiting for the run")
        if read_clock() < self._next_poll_at:
            return
        self._next_poll_at = read_clock() + self._keeper.settings.stop_poll_interval
        if command := await self._poll_stop_command(self._keeper.lease.binding_id):
            raise StopRequested(command.principal, command.body["reason"], command.inbox_id)
        if self._base_id is None:
            return
        if command := await self._poll_stop_command(self._base_id):
            raise StopRequested(command.principal, command.body["reason"])  # That branch's writer closes it.

    async def is_stopped(self) -> bool:
        """Return whether :meth:`raise_if_stopped` raises."""
        try:
            await self.raise_if_stopped()
        except StopRequested:
            self._next_poll_at = 0.0  # The caller that ends the run must find the command too.
            return True
        return False

    async def raise_if_requested(self) -> None:
        """Raise :class:`StopRequested` or :class:`ShutdownRequested` if the run should not go on."""
        await self.raise_if_stopped()
        if self._signals.is_set():
            await self.raise_if_stopped()  # The interrupt may have arrived during the poll.
            raise ShutdownRequested

    async def sleep(self, seconds: float, *, until: asyncio.Future[Any] | None = None) -> None:
        """Sleep for ``seconds``, or until a signal arrives or ``until`` completes, whichever happens first."""
        await wait_for_any([self._signals.shutdown, self._signals.interrupt], seconds, until)

    async def read[T](self, read: Callable[[], Awaitable[T]]) -> T:
        """Return the result of a read from the destination, trying again during an outage.

        Raises:
            StopRequested, ShutdownRequested: The read was abandoned.
            DestinationUnavailableError, LeaseExpiringError: Every attempt failed.
        """
        settings = self._keeper.settings
        deadline = read_clock() + settings.lease_seconds

        def is_last_attempt(state: RetryCallState) -> bool:
            # Behind a firewall that drops packets, each attempt takes a whole timeout, while other writers wait.
            return state.attempt_number >= settings.read_attempts or read_clock() >= deadline

        async def attempt() -> T:
            await self._keeper.renew_if_needed()
            return await read()

        retrying = AsyncRetrying(
            retry=retry_if_exception_type(TRANSIENT_READ_ERRORS),
            stop=is_last_attempt,
            wait=wait_exponential(multiplier=settings.read_retry_wait),
            reraise=True,
        )
        task: asyncio.Future[T] = asyncio.ensure_future(retrying(attempt))
        try:
            while not task.done():
                await self.sleep(settings.poll_interval, until=task)
                # A request to end the run also takes priority over an outage, which would leave the run open.
                is_unanswered = not task.done() or isinstance(task.exception(), DestinationUnavailableError)
                if is_unanswered:
                    await self.raise_if_requested()
            return task.result()
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def _poll_stop_command(self, binding_id: int) -> RunCommand | None:
        try:
            return await self._inbox.get_pending_stop(binding_id, self._run_id)
        except StoreError as error:
            # A failed poll must not stop the run. If the ledger is down, the next append fails.
            _log.warning("could not poll for a stop command", run_id=self._run_id, error=str(error))
            return None


@dataclass(frozen=True, slots=True)
class ControlledReader:
    """A :class:`NodeReader` that makes each read through :meth:`RunControl.read`."""

    reader: NodeReader
    control: RunControl

    async def counts(self, kinds: Sequence[str]) -> Mapping[str, int]:
        """Return the current number of objects of each kind."""
        return await self.control.read(partial(self.reader.counts, kinds))

    async def find(
        self, kind: str, fields: FieldSelection, filters: Mapping[str, Sequence[Any]]
    ) -> list[ObservedObject]:
        """Return the objects that match all filters."""
        return await self.control.read(partial(self.reader.find, kind, fields, filters))

    async def is_default_branch(self) -> bool:
        """Return whether the branch is the default one."""
        return await self.control.read(self.reader.is_default_branch)


async def wait_for_any(
    events: Sequence[asyncio.Event], seconds: float | None, future: asyncio.Future[Any] | None = None
) -> None:
    """Return after ``seconds``, if given, or as soon as one of the events is set or ``future`` completes."""
    waiters = [asyncio.create_task(event.wait()) for event in events]
    awaited = waiters if future is None else [*waiters, future]
    try:
        await asyncio.wait(awaited, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for waiter in waiters:
            waiter.cancel()
        await asyncio.gather(*waiters, return_exceptions=True)
