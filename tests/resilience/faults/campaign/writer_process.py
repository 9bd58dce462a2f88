"""The production writer, instrumented with a trail and a fault.

The instrumentation uses only existing extension points: the failpoint hook, the ledger connector to log
acknowledgements, and the HTTP transport to identify the sender of each request.
"""

from __future__ import annotations

import asyncio
import json
import signal
import sys
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Literal

import httpx
import structlog
from pydantic import SecretStr

from consumers.writer.failpoints import Failpoint
from consumers.writer.ports import StoreConnector, StorePorts, WriterStorePort, postgres_connector
from consumers.writer.settings import WriterSettings
from consumers.writer.worker import Worker
from consumers.writer.writer import BindingWriter
from ledger.core.binding import DestinationBinding
from ledger.events.catalog import NewEvent
from ledger.infrahub.destination import InfrahubOpener
from ledger.infrahub.settings import InfrahubSettings
from ledger.infrahub.transport import KEEPALIVE_SECONDS
from ledger.store.inbox import CommandState
from ledger.store.log import AppendResult, InFlight, Lease
from scripts.servers.sandbox.journal import SENDER_HEADER
from tests.resilience.faults.campaign.trail import SelfFault, Trail
from tests.support.harness.real_writer import TOKEN
from tests.support.servers.sandbox import build_settings_lookup


@dataclass(frozen=True)
class WriterTask:
    """The bindings, settings and fault of a writer process."""

    name: str
    dsn: str
    url: str
    branches: tuple[str, ...]
    root: Path
    trail: Path
    log: Path
    times: dict[str, float]
    strike: SelfFault | None = None


@dataclass
class WriterState:
    """A writer's epoch and in-flight marker, sent with each request to identify it in the journal."""

    name: str
    branch: str
    trail: Trail
    epoch: int | None = None
    mark: InFlight | None = None
    guarded_at: float = 0.0

    async def reached(self, point: Failpoint) -> None:
        """Log a failpoint."""
        self.trail.step(point, self.branch)

    def reached_guard(self) -> None:
        """Log the failpoint between the lease check and the request."""
        self.guarded_at = time.time()
        self.trail.step(Failpoint.AFTER_GUARD, self.branch)

    def sender(self) -> str:
        """Return the header value that identifies the sender."""
        marker = self.mark
        document = {
            "writer": self.name,
            "epoch": self.epoch,
            "guarded_at": self.guarded_at,
            "mark": None if marker is None else [marker.run_id, marker.ordinal, marker.attempt],
        }
        return json.dumps(document, separators=(",", ":"))


class TaggingTransport(httpx.AsyncBaseTransport):
    """The production transport, with a sender header on each request."""

    def __init__(self, state: WriterState) -> None:
        self._state = state
        limits = httpx.Limits(max_connections=4, keepalive_expiry=KEEPALIVE_SECONDS)
        self._inner = httpx.AsyncHTTPTransport(verify=False, limits=limits, trust_env=False)

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        """Send the request and log its start and end."""
        state = self._state
        request.headers[SENDER_HEADER] = state.sender()
        what = "mutation" if b'"mutation ' in request.content else "read"
        state.trail.step(f"{what} sent", state.branch)
        try:
            response = await self._inner.handle_async_request(request)
        except BaseException as exc:  # A cancellation counts as a lost response.
            state.trail.step(f"{what} unanswered", state.branch, error=type(exc).__name__)
            raise
        state.trail.step(f"{what} answered", state.branch, status=response.status_code)
        return response

    async def aclose(self) -> None:
        await self._inner.aclose()


class LoggingStore:
    """A writer store that logs what the database has acknowledged."""

    def __init__(self, store: WriterStorePort, state: WriterState) -> None:
        self._store = store
        self._state = state

    async def claim(
        self, binding_id: int, *, owner: str, ttl: float, settle: float, body_host: str, body_process_id: str
    ) -> Lease:
        lease = await self._store.claim(
            binding_id, owner=owner, ttl=ttl, settle=settle, body_host=body_host, body_process_id=body_process_id
        )
        self._state.epoch, self._state.mark = lease.epoch, None
        self._state.trail.step("claimed", self._state.branch, epoch=lease.epoch)
        return lease

    async def renew(self, lease: Lease) -> None:
        await self._store.renew(lease)

    async def release(self, lease: Lease) -> None:
        await self._store.release(lease)
        self._state.trail.step("released", self._state.branch, epoch=lease.epoch)

    async def append(
        self,
        lease: Lease,
        events: Sequence[NewEvent],
        *,
        in_flight: InFlight | Literal["keep"] | None = "keep",
        settle: float | None = None,
        close_commands: Sequence[tuple[int, CommandState]] = (),
    ) -> AppendResult:
        self._state.trail.step("append sent", self._state.branch, events=len(events))
        appended = await self._store.append(
            lease, events, in_flight=in_flight, settle=settle, close_commands=close_commands
        )
        if in_flight != "keep":
            self._state.mark = in_flight
        self._state.trail.step(
            "acknowledged",
            self._state.branch,
            epoch=lease.epoch,
            position=appended.last_position,
            hash=appended.head_hash.hex(),
        )
        return appended

    async def close_command(self, lease: Lease, inbox_id: int, state: CommandState) -> None:
        await self._store.close_command(lease, inbox_id, state)


def run(task: WriterTask, connection: Connection) -> None:
    """Serve until SIGTERM."""
    sys.stderr = task.log.open("a", buffering=1, encoding="utf-8")
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    asyncio.run(_serve(task))
    connection.send("ended")


async def _serve(task: WriterTask) -> None:
    trail = Trail(task.trail, task.strike)
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    trail.step("started")
    writers = [_writer(task, WriterState(task.name, branch, trail)) for branch in task.branches]
    await Worker(writers, restart_delay=0.2).run_until(stop)
    trail.step("ended")


def _writer(task: WriterTask, state: WriterState) -> BindingWriter:
    settings = WriterSettings(artifact_root=task.root, **task.times)
    infrahub = InfrahubSettings(
        url=task.url,
        branch=state.branch,
        token=SecretStr(TOKEN),
        request_timeout=settings.request_timeout,
        attempts=2,
        retry_wait=0.01,
    )
    return BindingWriter(
        task.dsn,
        DestinationBinding(url=task.url, branch=state.branch),
        InfrahubOpener(build_settings_lookup(infrahub), factory=lambda: TaggingTransport(state)),
        settings,
        connect=logging_connector(settings, state),
        failpoints=state,
    )


def logging_connector(settings: WriterSettings, state: WriterState) -> StoreConnector:
    """Wrap the production connector to log acknowledgements."""
    plain = postgres_connector(settings)

    @asynccontextmanager
    async def connected(dsn: str) -> AsyncIterator[StorePorts]:
        async with plain(dsn) as ports:
            yield StorePorts(ledger=ports.ledger, writer=LoggingStore(ports.writer, state))

    def connect(dsn: str) -> AbstractAsyncContextManager[StorePorts]:
        return connected(dsn)

    return connect
