"""Connect audit jobs to HTTP requests, and stream their output.

A job that fails before its first chunk gives a normal problem response. After that, the connection is dropped without
completing the response. The content shows the truncation too: NDJSON lacks the ``"complete": true`` line, and an
archive lacks its manifest.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import ExitStack, aclosing
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory, gettempdir
from typing import Any, TypeVar

import structlog
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.types import Receive, Scope, Send

from ledger.app.audit.binding import BindingAudit
from ledger.app.audit.models import ChangeRecord, StateRecord
from ledger.app.tokens import Caller, redact_tokens
from ledger.audit.export.archive import build_comment_header, format_archive_name, write_archive
from ledger.audit.export.layout import measure_size
from ledger.core.errors import ApplyLedgerError
from ledger.core.ndjson import format_record, format_stream_header
from ledger.plan.files import translate_write_errors
from ledger.web.errors import ExportTooLargeError
from ledger.web.jobs import Job, JobFunction
from ledger.web.problems import build_problem
from ledger.web.service import ApiService, build_download_headers
from ledger.web.streaming import KEEP_ALIVE, CredentialCheck, SlowReaderError, add_send_timeout

T = TypeVar("T")
RecordQuery = Callable[[BindingAudit], AsyncGenerator[StateRecord | ChangeRecord | dict[str, Any], None]]

NDJSON = "application/x-ndjson"
TAR = "application/x-tar"
CHUNK_SIZE = 64 * 1024
_SIZE_CHECK_INTERVAL = 1.0

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class JobRunner:
    """Runs a job for one request, and cancels it if the client disconnects."""

    request: Request
    service: ApiService
    caller: Caller
    is_still_valid: CredentialCheck

    async def run(self, audit: BindingAudit, use_case: Callable[[BindingAudit], Awaitable[T]]) -> T:
        """Run a use case as a job and return its result."""

        async def call(job: Job[T]) -> T:
            async with job.connect(audit) as connected:
                return await use_case(connected)

        job = self._start(call)
        return await self._wait(job, job.wait())

    async def stream_records(
        self, audit: BindingAudit, query: RecordQuery, stream: str, headers: Mapping[str, str]
    ) -> Response:
        """Stream the records of a query as NDJSON, followed by a line that marks the stream as complete."""

        async def write(job: Job[None]) -> None:
            buffer, count = bytearray(format_stream_header(stream).encode()), 0
            async with job.connect(audit) as connected, aclosing(query(connected)) as records:
                async for record in records:
                    buffer += format_record(record if isinstance(record, dict) else record.to_dict()).encode()
                    count += 1
                    if len(buffer) >= CHUNK_SIZE:
                        job.write(bytes(buffer))
                        buffer.clear()
            job.write(bytes(buffer) + format_record({"stream": stream, "complete": True, "records": count}).encode())

        return await self._stream(write, headers, stream)

    async def stream_export(self, audit: BindingAudit, *, row_group_size: int, ndjson: bool) -> Response:
        """Stream an export as a tar archive. The files are written to disk first, because tar needs their sizes."""
        name = format_archive_name(audit.row)

        async def write(job: Job[None]) -> None:
            with ExitStack() as stack:
                with translate_write_errors(Path(gettempdir())):
                    folder = Path(stack.enter_context(TemporaryDirectory()))
                monitor = _ExportMonitor(job, folder, self.service.limits.max_export_bytes)
                async with job.connect(audit, monitor.on_progress) as connected:
                    await connected.export(folder, row_group_size=row_group_size, ndjson=ndjson)
                monitor.check_size()
                write_archive(folder, name, job.write)

        return await self._stream(write, {"Cache-Control": "no-store", **build_download_headers(f"{name}.tar")}, None)

    def _start(self, function: JobFunction[T]) -> Job[T]:
        return self.service.audits.start(self.caller.token_id or "local", function)

    async def _stream(self, function: JobFunction[None], headers: Mapping[str, str], stream: str | None) -> Response:
        job = self._start(function)
        chunks = job.iter_chunks()
        first = await self._wait(job, anext(chunks, b""))
        return _JobResponse(self, job, first, chunks, headers=headers, stream=stream)

    async def _wait(self, job: Job[Any], awaitable: Awaitable[T]) -> T:
        disconnect = asyncio.create_task(_wait_for_disconnect(self.request.receive))
        result = asyncio.ensure_future(awaitable)
        try:
            await asyncio.wait({disconnect, result}, return_when=asyncio.FIRST_COMPLETED)
            if not result.done():
                job.cancel()
            return await result
        except BaseException:  # includes cancellation of the request
            job.cancel()
            raise
        finally:
            await _cancel_tasks(disconnect, result)


async def _wait_for_disconnect(receive: Receive) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass


async def _cancel_tasks(*tasks: asyncio.Future[Any]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


class _JobResponse(StreamingResponse):
    """The output of a job: the NDJSON stream named ``stream``, or a tar archive if that is None."""

    def __init__(
        self,
        runner: JobRunner,
        job: Job[None],
        first: bytes,
        chunks: AsyncGenerator[bytes, None],
        *,
        headers: Mapping[str, str],
        stream: str | None,
    ) -> None:
        super().__init__(chunks, media_type=NDJSON if stream else TAR, headers={"X-Accel-Buffering": "no", **headers})
        self._runner = runner
        self._job = job
        self._first = first
        self._chunks = chunks
        self._stream = stream
        self._authorized_at = time.monotonic()

    async def __call__(self, _scope: Scope, receive: Receive, send: Send) -> None:
        """Send until the job ends, the client disconnects or stalls, or its token becomes invalid."""
        service = self._runner.service
        disconnect = asyncio.create_task(_wait_for_disconnect(receive))
        sending = asyncio.create_task(self._send(add_send_timeout(send, service.limits.stream_send_seconds)))
        try:
            await asyncio.wait({disconnect, sending}, return_when=asyncio.FIRST_COMPLETED)
            if sending.done():
                sending.result()
        except SlowReaderError:
            service.metrics.slow_readers.inc()
        finally:
            self._job.cancel()
            await _cancel_tasks(disconnect, sending)
            await self._chunks.aclose()

    async def _send(self, send: Send) -> None:
        await send({"type": "http.response.start", "status": self.status_code, "headers": self.raw_headers})
        try:
            chunk = self._first
            while chunk:
                await send({"type": "http.response.body", "body": chunk, "more_body": True})
                if not await self._is_authorized():
                    return
                chunk = await anext(self._chunks, b"")
        except SlowReaderError:
            raise
        except ApplyLedgerError as exc:
            path = self._runner.request.url.path
            _log.warning("audit response aborted", path=redact_tokens(path), error=str(exc))
            if self._stream is not None:
                problem = build_problem(exc, path).model_dump(mode="json")
                trailer = format_record({"stream": self._stream, "complete": False, "problem": problem}).encode()
                await send({"type": "http.response.body", "body": trailer, "more_body": True})
            return
        await send({"type": "http.response.body", "body": b"", "more_body": False})

    async def _is_authorized(self) -> bool:
        """Recheck the token periodically, so that revoking it also ends a download."""
        if time.monotonic() - self._authorized_at < KEEP_ALIVE:
            return True
        self._authorized_at = time.monotonic()
        return await self._runner.is_still_valid()


@dataclass
class _ExportMonitor:
    """Limits the size of an export in progress, and keeps the idle connection alive."""

    job: Job[None]
    folder: Path
    max_size: int
    clock: Callable[[], float] = time.monotonic

    def __post_init__(self) -> None:
        self._checked_at = self._written_at = self.clock()

    def on_progress(self, done: int, total: int) -> None:
        """Check for cancellation, and run the periodic tasks that are due."""
        self.job.raise_if_cancelled()
        now = self.clock()
        if now - self._checked_at >= _SIZE_CHECK_INTERVAL:
            self._checked_at = now
            self.check_size()
        if now - self._written_at >= KEEP_ALIVE:  # proxies close idle connections; tar ignores comments
            self._written_at = now
            self.job.write(build_comment_header(f"{done} of {total} events"))

    def check_size(self) -> None:
        """Raise ``ExportTooLargeError`` if the files exceed the limit."""
        size = measure_size(self.folder)
        if size > self.max_size:
            raise ExportTooLargeError(
                f"The export exceeds this server's limit of {self.max_size:,} bytes.",
                checked="the size of the export",
                expected=f"at most {self.max_size:,} bytes",
                found=f"at least {size:,} bytes",
                next_action="use `apply-ledger export`, or raise api.max_export_bytes",
            )
