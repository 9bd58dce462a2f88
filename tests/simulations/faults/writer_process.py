"""A writer in a child process that kills or freezes itself at a failpoint.

It labels each request with the epoch and the attempt that it belongs to, so that the checker can match the sandbox's
journal with the log.
"""

import asyncio
import json
import os
import signal
import time
from contextlib import suppress
from dataclasses import asdict, dataclass
from multiprocessing.connection import Connection
from typing import Any, Literal
from unittest.mock import patch

import httpx
import structlog

from consumers.writer import lease
from consumers.writer.lease import LeaseGuard, LeaseKeeper, LeaseLostError
from consumers.writer.settings import Failpoint, WriterHooks, WriterSettings
from consumers.writer.worker import Worker
from consumers.writer.writer import BindingWriter
from ledger.database.errors import FencedError, LedgerUnavailableError
from ledger.infrahub.destination import InfrahubOpener
from ledger.infrahub.settings import InfrahubSettings
from ledger.store.ledger import Ledger
from scripts.servers.sandbox.journal import SENDER_HEADER
from tests.support.harness.processes import RealProcess
from tests.support.harness.real_writer import RealWriter

WAITING = "waiting"
DIRECT_POINTS = [point for point in Failpoint if "branch" not in point and "proposal" not in point]
"""The failpoints that a run reaches without a delivery."""


@dataclass(frozen=True)
class Fault:
    """What a writer does when it reaches ``point`` for the ``occurrence``-th time.

    ``suspend`` freezes it, and makes its clock show on waking that the lease has run out, so that a test need not wait.
    ``wait`` sends :data:`WAITING` to the parent and blocks until that replies.
    """

    point: Failpoint
    occurrence: int = 1
    action: Literal["kill", "freeze", "suspend", "wait"] = "kill"


@dataclass(frozen=True)
class Task:
    """A writer's job: to apply ``run_id`` and report its ending or, without one, to be a worker until SIGTERM."""

    dsn: str
    destination: InfrahubSettings
    settings: WriterSettings
    run_id: str | None
    fault: Fault | None


def start_writer(
    real: RealWriter, run_id: str | None = None, fault: Fault | None = None, *, dsn: str | None = None
) -> RealProcess:
    """Start a writer process for the branch."""
    return start_task(Task(dsn or real.dsn, real.destination, real.settings, run_id, fault))


def start_task(task: Task) -> RealProcess:
    """Start a writer process for any destination."""
    return RealProcess(_run, task)


def _run(task: Task, parent: Connection) -> None:
    with (task.settings.artifact_root / "writers.log").open("a", encoding="utf-8") as log:
        structlog.configure(logger_factory=structlog.PrintLoggerFactory(log))
        parent.send(asyncio.run(_work(task, parent)))


async def _work(task: Task, parent: Connection) -> str:
    label = _track_attempts()
    opener = InfrahubOpener(
        lambda binding: task.destination.model_copy(update={"branch": binding.branch}),
        factory=lambda: _LabellingTransport(label),
    )
    hooks = WriterHooks(on_failpoint=_Trigger(task, parent).reach)
    writer = BindingWriter(task.dsn, task.destination.binding, opener, task.settings, hooks)
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    if task.run_id is None:
        with suppress(LedgerUnavailableError):  # The ledger may be down when the process starts.
            async with await Ledger.open(task.dsn, allow_unsafe_fsync=True) as ledger:
                await Worker(task.dsn, [writer]).run_until(ledger, stop)
        return "stopped"
    try:
        return (await writer.drain(task.run_id, actor="ada", shutdown=stop)).ending
    except FencedError, LeaseLostError:
        return "lost"


class _Trigger:
    def __init__(self, task: Task, parent: Connection) -> None:
        self._task = task
        self._parent = parent
        self._occurrences = 0

    def reach(self, point: Failpoint) -> None:
        fault = self._task.fault
        if fault is None or point is not fault.point:
            return
        self._occurrences += 1
        if self._occurrences != fault.occurrence:
            return
        if point is Failpoint.INSIDE_APPEND:  # Strike while the statement is on its way.
            asyncio.get_running_loop().call_later(0.0002, self._strike, fault)
        else:
            self._strike(fault)

    def _strike(self, fault: Fault) -> None:
        if fault.action == "wait":
            self._parent.send(WAITING)
            self._parent.recv()
            return
        os.kill(os.getpid(), signal.SIGKILL if fault.action == "kill" else signal.SIGSTOP)
        if fault.action == "suspend":
            clock, ttl = time.clock_gettime, self._task.settings.lease_seconds
            patch.object(vars(lease)["time"], "clock_gettime", lambda clock_id: clock(clock_id) + ttl).start()


def _track_attempts() -> dict[str, Any]:
    """Return a dictionary that always has the current attempt, its epoch and the time of the last lease check."""
    label: dict[str, Any] = {}
    append, before_send = LeaseKeeper.append, LeaseGuard.before_send

    async def note_attempt(keeper: LeaseKeeper, events: Any, **options: Any) -> None:
        if options.get("in_flight") is not None:
            label.update(asdict(options["in_flight"]), epoch=keeper.lease.epoch)
        await append(keeper, events, **options)

    def note_check(guard: LeaseGuard, *, write: bool = True) -> None:
        label["checked_at"] = time.time()
        before_send(guard, write=write)

    patch.object(LeaseKeeper, "append", note_attempt).start()
    patch.object(LeaseGuard, "before_send", note_check).start()
    return label


class _LabellingTransport(httpx.AsyncHTTPTransport):
    def __init__(self, label: dict[str, Any]) -> None:
        super().__init__(verify=False, trust_env=False)  # Plain HTTP needs no certificate authorities.
        self._label = label

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        request.headers[SENDER_HEADER] = json.dumps(self._label)
        return await super().handle_async_request(request)
