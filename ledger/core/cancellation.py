"""Interruptible sleep, and shielding of work from cancellation."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Generic, TypeVar


async def wait_unless_stopped(stop: asyncio.Event, seconds: float) -> None:
    """Return after ``seconds``, or as soon as ``stop`` is set."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await stop.wait()


T = TypeVar("T")


@dataclass(slots=True)
class ShieldedResult(Generic[T]):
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


async def run_shielded(work: Coroutine[Any, Any, T]) -> ShieldedResult[T]:
    """Run ``work`` to completion, even if the calling task is cancelled.

    Unlike ``asyncio.shield``, this keeps waiting after a cancellation. The task signals completion itself, because a
    done callback would cost another loop iteration on every append.
    """
    loop = asyncio.get_running_loop()
    outcome: ShieldedResult[T] = ShieldedResult()
    finished = loop.create_future()

    async def run() -> None:
        try:
            outcome.value = await work
        except BaseException as exc:  # noqa: BLE001 - passed on to the caller
            outcome.error = exc
        if not finished.done():
            finished.set_result(None)

    task = loop.create_task(run())
    while not finished.done() or finished.cancelled():
        if finished.cancelled():  # Cancelling the caller also cancels the future that it awaits.
            finished = loop.create_future()
        try:
            await finished
        except asyncio.CancelledError as exc:
            outcome.cancelled = exc
            if task.done():
                break
    if task.cancelled():  # the loop shut down before the task started
        work.close()
        outcome.error = outcome.cancelled
    return outcome
