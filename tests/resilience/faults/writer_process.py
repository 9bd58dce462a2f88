"""A writer process for fault tests that applies one run and reports its ending.

When it reaches ``point`` for the ``occurrence``-th time, it kills itself, freezes itself or waits for the test.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Literal

import structlog

from consumers.writer.errors import LeaseLostError
from consumers.writer.failpoints import Failpoint
from consumers.writer.ports import postgres_connector
from consumers.writer.writer import BindingWriter
from ledger.core.binding import DestinationBinding
from ledger.store.errors import FencedError, LeaseHeldError
from tests.support.harness.real_writer import SHORT_LEASE, build_writer_settings, opener_for

Action = Literal["kill", "freeze", "wait"]
WAITING = "waiting"
_LOST = (FencedError, LeaseLostError)


@dataclass(frozen=True)
class Task:
    """The run and the fault of a writer process."""

    dsn: str
    url: str
    branch: str
    token: str
    root: str
    run_id: str
    point: Failpoint | None = None
    occurrence: int = 1
    action: Action = "kill"
    retake: bool = True


class FaultHook:
    """A failpoint hook that triggers the task's fault."""

    def __init__(self, task: Task, connection: Connection) -> None:
        self._task = task
        self._connection = connection
        self._passed = 0

    async def reached(self, point: Failpoint) -> None:
        if not self._is_due(point):
            return
        if point is Failpoint.INSIDE_APPEND:
            # Let the append's task run until its statement has been sent.
            for _ in range(5):
                await asyncio.sleep(0)
        if self._task.action == "wait":
            self._connection.send(WAITING)
            await asyncio.to_thread(self._connection.recv)
            return
        self._trigger()

    def reached_guard(self) -> None:
        if self._is_due(Failpoint.AFTER_GUARD):
            self._trigger()

    def _is_due(self, point: Failpoint) -> bool:
        if point is not self._task.point:
            return False
        self._passed += 1
        return self._passed == self._task.occurrence

    def _trigger(self) -> None:
        os.kill(os.getpid(), signal.SIGKILL if self._task.action == "kill" else signal.SIGSTOP)


def run(task: Task, connection: Connection) -> None:
    """Apply the run and send its ending to the parent."""
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    connection.send(asyncio.run(_work(task, connection)))


async def _work(task: Task, connection: Connection) -> str:
    """Drain until the run has ended, waiting for the lease and reclaiming it if the task allows."""
    # A frozen writer must find its own deadline passed when it wakes, so its lease expires in real time.
    settings = build_writer_settings(Path(task.root), **(SHORT_LEASE if task.action == "freeze" else {}))
    writer = BindingWriter(
        task.dsn,
        DestinationBinding(url=task.url, branch=task.branch),
        opener_for(task.url, task.branch, task.token, settings.request_timeout),
        settings,
        connect=postgres_connector(settings, allow_unsafe_fsync=True),
        failpoints=FaultHook(task, connection),
    )
    shutdown = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, shutdown.set)
    while True:
        try:
            return (await writer.drain(task.run_id, by="the test", shutdown=shutdown)).ending
        except LeaseHeldError:
            await asyncio.sleep(0.05)
        except _LOST as lost:
            if not task.retake:
                return type(lost).__name__
