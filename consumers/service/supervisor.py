"""Supervision of the service's components.

A component is restarted if the brokers or the ledger are unavailable. Any other error ends the whole service, because a
process that kept running without a component would hide the problem.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

import structlog

from consumers.intake.errors import BrokerUnavailableError
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import ApplyLedgerError
from ledger.store.errors import LedgerUnavailableError

_log = structlog.get_logger(__name__)

TRANSIENT_ERRORS = (BrokerUnavailableError, LedgerUnavailableError)

RETRY_WAIT = 2.0

Run = Callable[[asyncio.Event], Awaitable[None]]


@dataclass(slots=True)
class Component:
    """One long-running task of the service.

    Attributes:
        name: The name in logs, metrics and health checks.
        run: Runs until the event is set.
        problem: Why the component is down, or "" while it runs.
    """

    name: str
    run: Run
    problem: str = ""


async def run_components(
    components: Sequence[Component],
    stop: asyncio.Event,
    *,
    retry_wait: float = RETRY_WAIT,
    on_restart: Callable[[str], None] = lambda _: None,
) -> None:
    """Run all components until ``stop`` is set or one fails, then wait for the others to finish their work.

    The first permanent error is raised. After a transient one, ``on_restart`` receives the component's name, and the
    component is restarted ``retry_wait`` seconds later.
    """
    tasks = [
        asyncio.create_task(_supervise(component, stop, retry_wait, on_restart), name=component.name)
        for component in components
    ]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
    finally:
        stop.set()
        outcomes = await asyncio.gather(*tasks, return_exceptions=True)
    errors = [outcome for outcome in outcomes if isinstance(outcome, Exception)]
    for error in errors[1:]:
        _log.error("another component also failed", error=str(error))
    if errors:
        raise errors[0]


async def _supervise(
    component: Component, stop: asyncio.Event, retry_wait: float, on_restart: Callable[[str], None]
) -> None:
    while not stop.is_set():
        try:
            await component.run(stop)
        except TRANSIENT_ERRORS as exc:
            component.problem = f"{exc.code}: {exc.checked}: {exc.found}"
            on_restart(component.name)
            _log.warning("component failed and will restart", part=component.name, error=str(exc))
            await wait_unless_stopped(stop, retry_wait)
            component.problem = ""
        except ApplyLedgerError as exc:
            component.problem = f"{exc.code}: {exc.checked}: {exc.found}"
            _log.error("component failed, stopping the service", part=component.name, error=str(exc))
            raise
        except Exception as exc:
            component.problem = f"internal error: {type(exc).__name__}"
            raise
