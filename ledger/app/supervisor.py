"""Supervision of the long-running tasks of a worker.

A component is restarted if a service that it needs is unavailable. Any other error ends the whole process, because a
process that kept running without a component would hide the problem.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

import structlog

from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import UnavailableError

_log = structlog.get_logger(__name__)

Run = Callable[[asyncio.Event], Awaitable[None]]
"""A task that runs until the event is set."""

_RESTART_DELAY = 2.0


class Component:
    """One long-running task, and its health.

    Args:
        name: The name in logs, metrics and health checks.
        run: The task.
        check: Returns what is wrong while the task runs, or "" if all is well.
    """

    def __init__(self, name: str, run: Run, check: Callable[[], str] = lambda: "") -> None:
        self.name = name
        self._run = run
        self._check = check
        self._outage = ""

    @property
    def problem(self) -> str:
        """Why the component cannot do its work, or "" if it can."""
        return self._outage or self._check()

    async def supervise(self, stop: asyncio.Event) -> None:
        """Run the task until ``stop`` is set, and restart it after each ``UnavailableError``."""
        while not stop.is_set():
            try:
                await self._run(stop)
            except UnavailableError as error:
                _log.warning("component failed and will restart", component=self.name, error=str(error))
                self._outage = error.message
                await wait_unless_stopped(stop, _RESTART_DELAY)
                self._outage = ""
            else:
                return


async def run_components(components: Sequence[Component], stop: asyncio.Event) -> None:
    """Run all components until ``stop`` is set or one fails, let the others finish their work, and raise its error."""
    tasks = [asyncio.create_task(component.supervise(stop), name=component.name) for component in components]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
    finally:
        # A task group would cancel the writers in the middle of a request, which makes its outcome unknown.
        stop.set()
        outcomes = await asyncio.gather(*tasks, return_exceptions=True)
    errors = [outcome for outcome in outcomes if isinstance(outcome, Exception)]
    for error in errors[1:]:
        _log.error("another component also failed", error=str(error))
    if errors:
        raise errors[0]
