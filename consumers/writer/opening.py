"""Opening a run's destination, with retries.

Opening only reads, so it is safe to cancel. A destination that hangs must not block a shutdown or a stop command.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from tenacity import AsyncRetrying, retry_if_exception_type, stop_after_attempt, wait_exponential

from consumers.writer.state.control import RunControl
from consumers.writer.state.errors import DispatchRefusedError, StoppedBeforeStartError
from consumers.writer.state.settings import WriterSettings
from ledger.destination import DestinationUnavailableError, OpenDestination
from ledger.store.queries.records import RunCommand

_TRANSIENT_ERRORS = (DestinationUnavailableError, DispatchRefusedError)
"""Errors that are retried: the destination is unavailable, or the lease needs renewal."""


class ShutdownRequested(Exception):
    """The process is shutting down while a run waits for its destination. The run is unchanged."""


async def open_unless_stopped(
    open_once: Callable[[], Awaitable[OpenDestination]],
    *,
    command: RunCommand,
    control: RunControl,
    settings: WriterSettings,
) -> OpenDestination:
    """Open the destination, checking every ``poll_interval`` seconds for a stop or a shutdown.

    Raises:
        ShutdownRequested: The process is shutting down.
        StoppedBeforeStartError: The run was stopped.
        DestinationUnavailableError: All ``open_attempts`` attempts failed.
        ApplyLedgerError: Any other error of ``open_once``, which is not retried.
    """
    retrying = AsyncRetrying(
        retry=retry_if_exception_type(_TRANSIENT_ERRORS),
        stop=stop_after_attempt(settings.open_attempts),
        wait=wait_exponential(multiplier=settings.open_retry_wait),
        reraise=True,
    )
    opening: asyncio.Future[OpenDestination] = asyncio.ensure_future(retrying(open_once))
    try:
        while not opening.done():
            await control.wait(settings.poll_interval, task=opening)
            if not opening.done() or isinstance(opening.exception(), DestinationUnavailableError):
                await _raise_if_stopped(command, control)
        return opening.result()
    finally:
        opening.cancel()
        await asyncio.gather(opening, return_exceptions=True)


async def _raise_if_stopped(command: RunCommand, control: RunControl) -> None:
    stop = await control.get_stop_request()
    if stop is not None:
        raise StoppedBeforeStartError(
            f"Run {command.run_id} was stopped by {stop.by} before it started.",
            checked=f"run {command.run_id}, while connecting to its destination",
            expected="no stop request",
            found=f"stopped by {stop.by}: {stop.reason}",
            next_action="use `apply-ledger resume` to start it again",
        )
    if control.is_shutting_down:
        raise ShutdownRequested
