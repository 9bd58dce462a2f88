"""Progress reporting from planning threads to the event loop."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

_Result = TypeVar("_Result")
_STEP = 250
"""Number of objects between two reports."""


@dataclass(frozen=True, slots=True)
class PlanProgress:
    """The current phase of planning, the number of items done and, if known, the total."""

    phase: str
    done: int
    total: int | None


class _StoppedError(Exception):
    """Raised inside a worker thread to end it after its caller was cancelled."""


class ProgressReporter:
    """A runner of blocking work that forwards its progress.

    Args:
        callback: Called in the thread of the event loop that created the reporter.
    """

    def __init__(self, callback: Callable[[PlanProgress], None] | None) -> None:
        self._callback = callback
        self._loop = asyncio.get_running_loop()
        self._loop_thread = threading.get_ident()
        self._stopped = threading.Event()

    def report(self, phase: str, done: int, total: int | None) -> None:
        """Report progress at intervals. This is safe to call from any thread."""
        if self._stopped.is_set():
            raise _StoppedError
        is_milestone = done % _STEP == 0 or done == total
        if self._callback is None or not is_milestone:
            return
        state = PlanProgress(phase=phase, done=done, total=total)
        if threading.get_ident() == self._loop_thread:
            self._callback(state)
        else:
            self._loop.call_soon_threadsafe(self._callback, state)

    def bind_phase(self, name: str) -> Callable[[int, int | None], None]:
        """Return a progress callback for one phase."""
        return partial(self.report, name)

    async def run_in_thread(self, work: Callable[..., _Result], *arguments: Any) -> _Result:
        """Run blocking work in a thread. On cancellation, stop it at its next report and wait for it."""
        future = self._loop.run_in_executor(None, partial(work, *arguments))
        try:
            return await asyncio.shield(future)
        except asyncio.CancelledError:
            self._stopped.set()
            await asyncio.wait([future])
            if not future.cancelled():
                future.exception()  # Retrieve it, or asyncio logs it as unhandled.
            raise
