"""Streams the ledger as server-sent events, exactly once and in order.

The event ID is the position, which has no gaps, so a client can reconnect to any server with its last ID. The next page
is read only after the previous one is sent, so a slow client holds at most one page in memory.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import suppress

from starlette.responses import StreamingResponse
from starlette.types import Message, Receive, Scope, Send

from ledger.app.queries import views
from ledger.app.queries.reader import LedgerReader
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import ApplyLedgerError
from ledger.events.catalog import StoredEvent
from ledger.web.errors import ApiError
from ledger.web.limits import StreamSlots
from ledger.web.metrics import ApiMetrics

PAGE = 100
KEEP_ALIVE = 15.0
"""Seconds between keep-alive comments, and between checks of the client's credentials."""

RETRY_MILLISECONDS = 1000
"""The delay before a browser reconnects."""


CredentialCheck = Callable[[], Awaitable[bool]]
"""Returns whether the client's token and session are still valid. May raise ``StoreError``."""


class HeadWatcher:
    """Polls the head positions for all waiting streams with a single query."""

    def __init__(self, reader: LedgerReader, interval: float) -> None:
        self._reader = reader
        self._interval = interval
        self._heads: dict[int, int] = {}
        self._watchers: dict[int, int] = {}
        self._moved = asyncio.Condition()
        self._closing = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    @property
    def closing(self) -> bool:
        """Whether the server is shutting down."""
        return self._closing.is_set()

    async def close(self) -> None:
        """End every stream after its current page."""
        self._closing.set()
        async with self._moved:
            self._moved.notify_all()
        if self._task is not None:
            self._task.cancel()
            with suppress(asyncio.CancelledError):
                await self._task

    async def wait_for_events(self, binding_id: int, position: int, *, max_wait: float) -> int:
        """Wait up to ``max_wait`` seconds for the log to pass ``position``. Return the last known head."""
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._watch(), name="heads")
        self._watchers[binding_id] = self._watchers.get(binding_id, 0) + 1
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(max_wait), self._moved:
                    await self._moved.wait_for(lambda: self._heads.get(binding_id, 0) > position or self.closing)
        finally:
            self._watchers[binding_id] -= 1
            if not self._watchers[binding_id]:
                del self._watchers[binding_id]
        return self._heads.get(binding_id, 0)

    async def _watch(self) -> None:
        """Poll until no stream has waited for 20 intervals. The next waiter restarts the task."""
        idle = 0
        while not self.closing and idle < 20:
            idle = 0 if self._watchers else idle + 1
            if self._watchers:
                with suppress(ApplyLedgerError):  # Streams keep waiting, and /readyz reports the problem.
                    self._heads.update(await self._reader.get_head_positions(list(self._watchers)))
                async with self._moved:
                    self._moved.notify_all()
            await wait_unless_stopped(self._closing, self._interval)


class EventStream:
    """The events of a binding or run after a given position."""

    def __init__(
        self,
        reader: LedgerReader,
        watch: HeadWatcher,
        metrics: ApiMetrics,
        *,
        binding_id: int,
        after: int,
        run: str | None,
        is_still_valid: CredentialCheck,
    ) -> None:
        self._reader = reader
        self._watch = watch
        self._metrics = metrics
        self._binding_id = binding_id
        self._seen = after
        self._sent = after
        self._run = run
        self._is_still_valid = is_still_valid
        self._last_sent_at = self._last_checked_at = time.monotonic()

    async def iter_chunks(self) -> AsyncIterator[bytes]:
        """Yield the response body until the server stops, the credentials expire or the ledger is unavailable."""
        yield b"retry: %d\n\n" % RETRY_MILLISECONDS
        while not self._watch.closing:
            try:
                if not await self._check_credentials():
                    return
                events = await self._read_page()
            except ApplyLedgerError:
                return  # The client reconnects with its last event ID.
            if events:
                yield b"".join(map(encode_event, events))
                self._metrics.streamed.inc(len(events))
                self._last_sent_at = time.monotonic()
                continue
            due = min(self._last_sent_at, self._last_checked_at) + KEEP_ALIVE
            await self._watch.wait_for_events(self._binding_id, self._seen, max_wait=max(0.0, due - time.monotonic()))
            if time.monotonic() - self._last_sent_at >= KEEP_ALIVE:
                yield b": keep-alive\n\n"
                self._last_sent_at = time.monotonic()

    async def _check_credentials(self) -> bool:
        """Return whether the credentials are valid, checking at most once per ``KEEP_ALIVE`` interval."""
        if time.monotonic() - self._last_checked_at < KEEP_ALIVE:
            return True
        self._last_checked_at = time.monotonic()
        return await self._is_still_valid()

    async def _read_page(self) -> Sequence[StoredEvent]:
        """Return the next events. After a short page, the remaining events up to the head belong to other runs."""
        head = (await self._reader.get_head_positions([self._binding_id])).get(self._binding_id, 0)
        if head <= self._seen:
            return ()
        events = await self._reader.list_event_range(
            self._binding_id, after=self._sent, until=head, limit=PAGE, run_id=self._run
        )
        if events:
            self._sent = events[-1].position
        self._seen = self._sent if len(events) == PAGE else head
        return events


def encode_event(event: StoredEvent) -> bytes:
    """Encode a server-sent event. The JSON has no line breaks, so it fits in one ``data`` line."""
    return f"id: {event.position}\nevent: {event.kind}\ndata: {views.serialize_event(event)}\n\n".encode()


class StreamResponse(StreamingResponse):
    """An event stream that occupies a slot while it is open."""

    media_type = "text/event-stream"

    def __init__(
        self,
        chunks: AsyncIterator[bytes],
        *,
        slots: StreamSlots,
        caller: str,
        metrics: ApiMetrics,
        send_seconds: float,
    ) -> None:
        super().__init__(chunks, headers={"Cache-Control": "no-store", "X-Accel-Buffering": "no"})
        self._slots = slots
        self._caller = caller
        self._metrics = metrics
        self._send_seconds = send_seconds

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Send until the stream ends, or the client disconnects or stops reading."""
        with self._slots.hold(self._caller):
            self._metrics.streams.set(self._slots.open)
            try:
                await super().__call__(scope, receive, add_send_timeout(send, self._send_seconds))
            except SlowReaderError:
                self._metrics.slow_readers.inc()
        self._metrics.streams.set(self._slots.open)


def add_send_timeout(send: Send, seconds: float) -> Send:
    """Wrap ``send`` so that it raises ``SlowReaderError`` after blocking for ``seconds``."""

    async def send_with_timeout(message: Message) -> None:
        try:
            async with asyncio.timeout(seconds):
                await send(message)
        except TimeoutError:
            raise SlowReaderError(
                f"The client read no data for {seconds:g} s.",
                checked="the client connection",
                expected=f"a read within {seconds:g} s",
                found="a timeout",
                next_action="reconnect; an event stream continues after the last event ID",
            ) from None

    return send_with_timeout


class SlowReaderError(ApiError):
    """The client stopped reading the response."""
