"""Provide asyncio helpers for a sleep that can be interrupted, and for work that must finish despite cancellation."""

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from dataclasses import dataclass
from typing import Any


async def wait_unless_stopped(stop: asyncio.Event, seconds: float) -> None:
    """Return after ``seconds``, or as soon as ``stop`` is set."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await stop.wait()


@dataclass(slots=True)
class ShieldedResult[T]:
    """The outcome of :func:`run_shielded`.

    Attributes:
        value: The coroutine's return value.
        error: The exception that it raised, if any.
        cancelled: The latest cancellation of the caller, which the caller must re-raise.
    """

    value: T | None = None
    error: BaseException | None = None
    cancelled: asyncio.CancelledError | None = None

    def result(self) -> T:
        """Return the coroutine's value, or raise its exception."""
        if self.error is not None:
            raise self.error
        return self.value  # type: ignore[return-value] # set whenever there is no error


async def run_shielded[T](work: Coroutine[Any, Any, T]) -> ShieldedResult[T]:
    """Run ``work`` to completion, even if the calling task is cancelled.

    Unlike ``asyncio.shield``, this keeps waiting after a cancellation.
    """
    outcome: ShieldedResult[T] = ShieldedResult()

    async def run() -> None:
        try:
            outcome.value = await work
        except BaseException as exc:  # noqa: BLE001 - passed on to the caller
            outcome.error = exc

    task = asyncio.create_task(run())
    while not task.done():
        try:
            await asyncio.wait([task])  # Unlike awaiting the task, this does not pass a cancellation on to it.
        except asyncio.CancelledError as exc:
            outcome.cancelled = exc
    if task.cancelled():  # the loop shut down before the task started
        work.close()
        outcome.error = outcome.cancelled or asyncio.CancelledError()
    return outcome
