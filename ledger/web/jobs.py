"""Run audits as background jobs, each with its own thread and database connections.

This keeps hashing and replay off the server's event loop. Output passes through a small queue, so a slow client costs
little memory. A job is cancelled when its client disconnects, it times out, or the server stops. Its slot is freed only
after its thread has finished.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, ExitStack, suppress
from functools import partial
from typing import Any, Generic, TypeVar

from ledger.app.audit.binding import BindingAudit, LedgerOpener, Progress
from ledger.core.errors import ApplyLedgerError, get_error_code
from ledger.core.resources import find_resource_error
from ledger.settings.api import ApiLimits
from ledger.web.errors import AuditCancelledError, AuditTimeoutError
from ledger.web.limits import AuditSlots
from ledger.web.metrics import ApiMetrics

T = TypeVar("T")
JobFunction = Callable[["Job[T]"], Awaitable[T]]

_MAX_QUEUED_CHUNKS = 2


class Job(Generic[T]):
    """One audit in progress."""

    done: asyncio.Future[T]
    """The result, set by :class:`JobPool`. Await it only through a shield, because a thread cannot be cancelled."""

    def __init__(self, open_ledger: LedgerOpener, function: JobFunction[T]) -> None:
        self._open_ledger = open_ledger
        self._function = function
        self._server_loop = asyncio.get_running_loop()
        self._chunks: asyncio.Queue[bytes] = asyncio.Queue(_MAX_QUEUED_CHUNKS)
        self._cancelled = False
        self._error: ApplyLedgerError | None = None
        self._pending_write: concurrent.futures.Future[None] | None = None
        self._task: asyncio.Task[Any] | None = None
        self._unwinding = False  # a second CancelledError would interrupt the cleanup

    # These methods run on the job's thread.

    def run(self) -> T:
        """Run the job on a new event loop.

        Raises:
            AuditCancelledError, AuditTimeoutError: The job was cancelled.
            ResourceExhaustedError: The server ran out of disk space or file descriptors.
        """
        try:
            return asyncio.run(self._run())
        except asyncio.CancelledError:
            raise self._error or _build_cancelled_error("the client disconnected") from None
        except OSError as exc:
            if error := find_resource_error(exc):
                raise error from exc
            raise

    async def _run(self) -> T:
        self._task = asyncio.current_task()
        self.raise_if_cancelled()
        return await self._function(self)

    def connect(
        self, audit: BindingAudit, progress: Progress | None = None
    ) -> AbstractAsyncContextManager[BindingAudit]:
        """Give ``audit`` connections on this thread. By default, each progress report checks for cancellation."""
        return audit.reconnect(self._open_ledger, progress or (lambda _done, _total: self.raise_if_cancelled()))

    def raise_if_cancelled(self) -> None:
        """Provide a cancellation point for work that does not yield to the event loop."""
        if self._cancelled:
            self._unwinding = True
            raise asyncio.CancelledError

    def write(self, chunk: bytes) -> None:
        """Queue output for the client, blocking while the queue is full."""
        self._pending_write = asyncio.run_coroutine_threadsafe(self._chunks.put(chunk), self._server_loop)
        if self._cancelled:
            self._pending_write.cancel()
        try:
            self._pending_write.result()
        except concurrent.futures.CancelledError:
            self._unwinding = True
            raise asyncio.CancelledError from None

    def _cancel_task(self, task: asyncio.Task[Any]) -> None:
        if not self._unwinding:
            self._unwinding = True
            task.cancel()

    # These methods run on the server's event loop.

    def cancel(self, error: ApplyLedgerError | None = None) -> None:
        """Make the job stop and fail with ``error``. This has no effect on a finished job."""
        if self._cancelled:
            return
        self._error, self._cancelled = error, True
        if self._pending_write is not None:
            self._pending_write.cancel()
        if self._task is not None:
            with suppress(RuntimeError):  # the job has finished and closed its loop
                self._task.get_loop().call_soon_threadsafe(self._cancel_task, self._task)

    async def iter_chunks(self) -> AsyncGenerator[bytes, None]:
        """Yield all output of the job, then raise its error if it failed."""
        while not self.done.done():
            chunk = asyncio.ensure_future(self._chunks.get())
            try:
                pending: set[asyncio.Future[Any]] = {chunk, self.done}
                await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                if chunk.done():
                    yield chunk.result()
            finally:
                chunk.cancel()
        while not self._chunks.empty():
            yield self._chunks.get_nowait()
        self.done.result()

    async def wait(self) -> T:
        """Return the job's result, or raise its error."""
        return await asyncio.shield(self.done)


class JobPool:
    """Runs a limited number of audit jobs at a time. ``open_ledger`` must connect with the reader role."""

    def __init__(self, open_ledger: LedgerOpener, limits: ApiLimits, metrics: ApiMetrics) -> None:
        self._open_ledger = open_ledger
        self._timeout = limits.audit_seconds
        self._metrics = metrics
        self._threads = concurrent.futures.ThreadPoolExecutor(limits.max_audits, thread_name_prefix="audit")
        self._running: set[Job[Any]] = set()
        self._closing = False
        self.slots = AuditSlots(limits.max_audits, limits.max_audits_each)

    def start(self, caller: str, function: JobFunction[T]) -> Job[T]:
        """Start a job. The caller must cancel it if it stops waiting.

        Raises:
            TooManyAuditsError: No slot is free.
            AuditCancelledError: The server is shutting down.
        """
        if self._closing:
            raise _build_cancelled_error("the server is shutting down")
        self.slots.require_free(caller)
        loop = asyncio.get_running_loop()
        job = Job(self._open_ledger, function)
        job.done = loop.run_in_executor(self._threads, job.run)
        cleanup = ExitStack()
        cleanup.enter_context(self.slots.hold(caller))
        cleanup.callback(loop.call_later(self._timeout, job.cancel, _build_timeout_error(self._timeout)).cancel)
        self._running.add(job)
        job.done.add_done_callback(partial(self._release, job, cleanup))
        self._metrics.audits.set(self.slots.open)
        return job

    def _release(self, job: Job[Any], cleanup: ExitStack, done: asyncio.Future[Any]) -> None:
        cleanup.close()
        self._running.discard(job)
        error = None if done.cancelled() else done.exception()
        self._metrics.audits.set(self.slots.open)
        self._metrics.ended_audits.labels("done" if error is None else get_error_code(error)).inc()

    async def close(self) -> None:
        """Cancel all jobs and wait for their threads."""
        self._closing = True
        for job in list(self._running):
            job.cancel(_build_cancelled_error("the server is shutting down"))
        await asyncio.to_thread(self._threads.shutdown)


def _build_cancelled_error(reason: str) -> AuditCancelledError:
    return AuditCancelledError(
        f"The audit was cancelled because {reason}.",
        checked="the audit",
        expected="completion",
        found=reason,
        next_action="send the request again",
    )


def _build_timeout_error(seconds: float) -> AuditTimeoutError:
    return AuditTimeoutError(
        f"The audit timed out after {seconds:g} s.",
        checked="the duration of the audit",
        expected=f"at most {seconds:g} s",
        found="a longer time",
        next_action="request fewer events, raise api.audit_seconds, or use the command line",
    )
