"""Reading from a run's destination, with retries.

A read is safe to cancel. A destination that hangs must not block a shutdown or a stop command.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from tenacity import AsyncRetrying, retry_if_exception_type, stop_after_attempt, wait_exponential

from consumers.writer.control import RunControl, StopRequest
from consumers.writer.errors import DispatchRefusedError
from consumers.writer.lease import LeaseKeeper
from consumers.writer.settings import WriterSettings
from ledger.infrahub.errors import DestinationUnavailableError
from ledger.infrahub.objects import FieldSelection, NodeReader, ObservedObject

TRANSIENT_ERRORS = (DestinationUnavailableError, DispatchRefusedError)
"""Errors that are retried: the destination is unavailable, or the lease needs renewal."""

_Result = TypeVar("_Result")


class ShutdownRequested(Exception):
    """The process is shutting down while a run waits for its destination. The run is unchanged."""


class StopRequested(Exception):
    """A run was told to stop while it waited for its destination."""

    def __init__(self, stop: StopRequest) -> None:
        super().__init__(stop.reason)
        self.stop = stop


@dataclass(frozen=True, slots=True)
class ReadRetrier:
    """Repeats the reads of one run during an outage."""

    keeper: LeaseKeeper
    control: RunControl
    settings: WriterSettings

    async def call(self, read: Callable[..., Awaitable[_Result]], *arguments: Any) -> _Result:
        """Return the result of ``read``, checking every ``poll_interval`` seconds for a stop or a shutdown.

        Raises:
            ShutdownRequested, StopRequested: The read was abandoned.
            DestinationUnavailableError: All ``open_attempts`` attempts failed.
            ApplyLedgerError: Any other error of ``read``, which is not retried.
        """

        async def attempt() -> _Result:
            await self.keeper.renew_if_needed()
            return await read(*arguments)

        retrying = AsyncRetrying(
            retry=retry_if_exception_type(TRANSIENT_ERRORS),
            stop=stop_after_attempt(self.settings.open_attempts),
            wait=wait_exponential(multiplier=self.settings.open_retry_wait),
            reraise=True,
        )
        task: asyncio.Future[_Result] = asyncio.ensure_future(retrying(attempt))
        try:
            while not task.done():
                await self.control.wait(self.settings.poll_interval, task=task)
                if not task.done() or isinstance(task.exception(), DestinationUnavailableError):
                    await self._raise_if_stopped()
            return task.result()
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def _raise_if_stopped(self) -> None:
        stop = await self.control.get_stop_request()
        if stop is not None:
            raise StopRequested(stop)
        if self.control.is_shutting_down:
            raise ShutdownRequested


@dataclass(frozen=True, slots=True)
class RetryingReader:
    """A :class:`~ledger.infrahub.destination.NodeReader` that makes each read through :meth:`ReadRetrier.call`."""

    reader: NodeReader
    retrier: ReadRetrier

    async def counts(self, kinds: Sequence[str]) -> Mapping[str, int]:
        """Return the current number of objects of each kind."""
        return await self.retrier.call(self.reader.counts, kinds)

    async def find(
        self, kind: str, fields: FieldSelection, filters: Mapping[str, Sequence[Any]]
    ) -> list[ObservedObject]:
        """Return the objects that match all filters."""
        return await self.retrier.call(self.reader.find, kind, fields, filters)

    async def is_default_branch(self) -> bool:
        """Return whether the branch is the default one."""
        return await self.retrier.call(self.reader.is_default_branch)
