"""Updates the projections in a background thread, so that this CPU-bound work does not delay requests."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from types import TracebackType
from typing import Protocol, Self

import structlog

from ledger.core.errors import ApplyLedgerError

_log = structlog.get_logger(__name__)

POLL_INTERVAL = 0.5
"""Seconds between updates when no request is waiting."""

WAIT_TIMEOUT = 1.0
"""Seconds that a request waits for the projections before it uses them as they are."""


class Projector(Protocol):
    """The part of ``ProjectionStore`` that the follower uses."""

    async def catch_up(self, *, page_size: int = ...) -> int:
        """Process all new events."""

    async def close(self) -> None:
        """Close the connections."""


class ProjectionFollower:
    """An asynchronous context manager that keeps the projections up to date."""

    def __init__(self, open_store: Callable[[], Awaitable[Projector]], *, interval: float = POLL_INTERVAL) -> None:
        self._open_store = open_store
        self._interval = interval
        self._thread = threading.Thread(target=self._run, name="projections", daemon=True)
        self._stopping = threading.Event()
        self._wakeup = threading.Event()
        self._round = 0
        self._waiters: list[tuple[int, asyncio.Future[None]]] = []
        self._loop: asyncio.AbstractEventLoop | None = None
        self.last_success = time.monotonic()
        self.last_error: str | None = None

    async def __aenter__(self) -> Self:
        self._loop = asyncio.get_running_loop()
        self._thread.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, exc: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stopping.set()
        self._wakeup.set()
        await asyncio.to_thread(self._thread.join)

    async def wait_until_current(self, *, max_wait: float = WAIT_TIMEOUT) -> bool:
        """Wait up to ``max_wait`` seconds for a complete update. Return whether it finished."""
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters.append((self._round + 1, waiter))
        self._wakeup.set()
        with suppress(TimeoutError):
            async with asyncio.timeout(max_wait):
                await waiter
        return waiter.done() and not waiter.cancelled()

    def _finish_round(self, number: int) -> None:
        """Wake the requests that waited for this round. Runs on their event loop."""
        for target, waiter in self._waiters:
            if target <= number and not waiter.done():
                waiter.set_result(None)
        self._waiters = [(target, waiter) for target, waiter in self._waiters if not waiter.done()]

    def _run(self) -> None:
        asyncio.run(self._follow())

    async def _follow(self) -> None:
        store: Projector | None = None
        while not self._stopping.is_set():
            self._wakeup.clear()
            self._round += 1
            try:
                store = store or await self._open_store()
                await store.catch_up()
                self.last_success, self.last_error = time.monotonic(), None
            except ApplyLedgerError as exc:
                self.last_error = exc.code
                _log.warning("projection update failed", error=str(exc))
            except Exception as exc:  # noqa: BLE001 - if the thread died, the projections would never advance again
                self.last_error = type(exc).__name__
                _log.error("projection update failed", exc_info=exc)
            if self._loop is not None:
                with suppress(RuntimeError):  # The event loop is closed during shutdown.
                    self._loop.call_soon_threadsafe(self._finish_round, self._round)
            self._wakeup.wait(self._interval)
        if store is not None:
            with suppress(ApplyLedgerError):
                await store.close()
