"""Signals that end a run early: a stop command, a user interrupt or a shutdown."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Any

import structlog

from consumers.writer.lease import Clock, suspend_clock
from consumers.writer.ports import StopCommandPort
from ledger.store.errors import StoreError

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class StopRequest:
    """A request to stop a run between operations. ``inbox_id`` is set if it came from a stop command."""

    by: str
    reason: str
    inbox_id: int | None = None


class RunControl:
    """Tracks whether a run should end. The inbox is polled in the background, so checks add no latency."""

    def __init__(
        self,
        ledger: StopCommandPort,
        binding_id: int,
        run_id: str,
        *,
        shutdown: asyncio.Event,
        interrupt: StopRequest | None = None,
        interrupted: asyncio.Event | None = None,
        poll_interval: float = 0.0,
        clock: Clock = suspend_clock,
    ) -> None:
        """Watch one run.

        Setting ``shutdown`` leaves the run open for the next writer. Setting ``interrupted`` stops it with the request
        ``interrupt``. If ``interrupt`` is None, the run belongs to another user and is left open instead.
        """
        self._ledger = ledger
        self._binding_id = binding_id
        self._run_id = run_id
        self._shutdown = shutdown
        self._interrupt = interrupt
        self._interrupted = interrupted
        self._poll_interval = poll_interval
        self._clock = clock
        self._polled_at: float | None = None
        self._poll: asyncio.Task[StopRequest | None] | None = None

    @property
    def is_shutting_down(self) -> bool:
        """Whether the writer should exit and leave the run open."""
        interrupted = self._interrupted is not None and self._interrupted.is_set()
        return self._shutdown.is_set() or (interrupted and self._interrupt is None)

    def start_poll(self) -> None:
        """Start polling for a stop command if a poll is due. :meth:`get_stop_request` reads the result."""
        due = self._polled_at is None or self._clock() - self._polled_at >= self._poll_interval
        if self._poll is None and due:
            self._polled_at = self._clock()
            self._poll = asyncio.create_task(self._fetch_stop_request(), name=f"stop poll for {self._run_id}")

    async def get_stop_request(self) -> StopRequest | None:
        """Return the request to stop this run, if there is one."""
        if self._interrupted is not None and self._interrupted.is_set():
            return self._interrupt
        self.start_poll()
        if self._poll is None:
            return None
        poll, self._poll = self._poll, None
        return await poll

    async def wait(self, seconds: float, *, task: asyncio.Future[Any] | None = None) -> None:
        """Sleep for ``seconds``, or until a shutdown, an interrupt or the completion of ``task``."""
        events = [self._shutdown] if self._interrupted is None else [self._shutdown, self._interrupted]
        waiters = [asyncio.create_task(event.wait()) for event in events]
        awaited = waiters if task is None else [*waiters, task]
        try:
            await asyncio.wait(awaited, timeout=max(seconds, 0.0), return_when=asyncio.FIRST_COMPLETED)
        finally:
            for waiter in waiters:
                waiter.cancel()
            await asyncio.gather(*waiters, return_exceptions=True)

    async def close(self) -> None:
        """Cancel any poll in progress."""
        if self._poll is not None:
            self._poll.cancel()
            await asyncio.gather(self._poll, return_exceptions=True)
            self._poll = None

    async def _fetch_stop_request(self) -> StopRequest | None:
        try:
            command = await self._ledger.get_pending_stop(self._binding_id, self._run_id)
        except StoreError as exc:
            # A failed poll must not stop the run. If the ledger is down, the next append fails.
            _log.warning("could not poll for a stop command", run_id=self._run_id, error=str(exc))
            return None
        if command is None:
            return None
        body = command.body
        return StopRequest(
            by=str(body.get("actor", body.get("by"))), reason=str(body["reason"]), inbox_id=command.inbox_id
        )
