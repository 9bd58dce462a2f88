"""A worker: one process that runs a writer task for each of its bindings."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import structlog

from consumers.writer.writer import BindingWriter
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.resources import find_resource_error

_log = structlog.get_logger(__name__)

_RESTART_DELAY = 5.0


class Worker:
    """Runs several writers and restarts any that fails, without affecting the others."""

    def __init__(self, writers: Sequence[BindingWriter], *, restart_delay: float = _RESTART_DELAY) -> None:
        """Set up the worker. ``restart_delay`` is in seconds."""
        self._writers = tuple(writers)
        self._restart_delay = restart_delay

    async def run_until(self, stop: asyncio.Event) -> None:
        """Serve all bindings until ``stop`` is set and every lease is released."""
        async with asyncio.TaskGroup() as group:
            for writer in self._writers:
                group.create_task(self._supervise(writer, stop))

    async def _supervise(self, writer: BindingWriter, stop: asyncio.Event) -> None:
        while not stop.is_set():
            try:
                await writer.run_until(stop)
            except Exception as exc:  # noqa: BLE001 - one binding must not take down the others
                exhaustion = find_resource_error(exc)
                if exhaustion is None:
                    _log.exception("writer failed and will restart")
                else:
                    _log.error("writer ran out of resources and will restart", error=str(exhaustion))
                await wait_unless_stopped(stop, self._restart_delay)
