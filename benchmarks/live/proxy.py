"""A TCP proxy that counts connections, HTTP requests and bytes. It is used only in untimed rounds."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from urllib.parse import urlsplit

_CHUNK = 65536
_HEAD_END = b"\r\n\r\n"


@dataclass
class Traffic:
    """Traffic counters. ``sent`` and ``received`` are the client's bytes, including headers."""

    url: str = ""
    connections: int = 0
    requests: int = 0
    mutations: int = 0
    sent: int = 0
    received: int = 0
    errors: list[ValueError] = field(default_factory=list)
    """Parse errors, which invalidate the counters."""


class _RequestCounter:
    """Counts the HTTP/1.1 requests in a byte stream. Chunked bodies are not supported."""

    def __init__(self, traffic: Traffic) -> None:
        self._traffic = traffic
        self._buffer = b""

    def feed(self, data: bytes) -> None:
        """Buffer ``data`` and count the requests that it completes."""
        self._buffer += data
        while (end := self._buffer.find(_HEAD_END)) >= 0:
            request_end = end + len(_HEAD_END) + _parse_content_length(self._buffer[:end])
            if len(self._buffer) < request_end:
                return
            self._traffic.requests += 1
            self._traffic.mutations += b"mutation" in self._buffer[end:request_end]
            self._buffer = self._buffer[request_end:]


def _parse_content_length(head: bytes) -> int:
    fields = dict(line.lower().split(b":", 1) for line in head.split(b"\r\n")[1:])
    if b"transfer-encoding" in fields:
        raise ValueError("Chunked requests are not supported.")
    return int(fields.get(b"content-length", b"0"))


@asynccontextmanager
async def count_traffic(server_url: str) -> AsyncIterator[Traffic]:
    """Run the proxy on a free local port. Clients connect to the ``url`` of the yielded counters."""
    parts = urlsplit(server_url)
    server = (parts.hostname or "127.0.0.1", parts.port or 80)
    traffic = Traffic()
    handlers: set[asyncio.Task[None]] = set()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        if task is not None:
            handlers.add(task)
            task.add_done_callback(handlers.discard)
        with suppress(asyncio.CancelledError, ConnectionError):
            await _forward(server, reader, writer, traffic)

    listener = await asyncio.start_server(serve, "127.0.0.1", 0)
    traffic.url = f"http://127.0.0.1:{listener.sockets[0].getsockname()[1]}"
    try:
        yield traffic
    finally:
        listener.close()
        for task in list(handlers):
            task.cancel()
        await asyncio.gather(*handlers, return_exceptions=True)
    if traffic.errors:
        raise RuntimeError("The traffic could not be counted.") from traffic.errors[0]


async def _forward(
    server: tuple[str, int], client_in: asyncio.StreamReader, client_out: asyncio.StreamWriter, traffic: Traffic
) -> None:
    """Forward one connection until either side closes it."""
    traffic.connections += 1
    server_in, server_out = await asyncio.open_connection(*server)
    requests = _RequestCounter(traffic)

    async def forward_requests() -> None:
        while data := await client_in.read(_CHUNK):
            traffic.sent += len(data)
            try:
                requests.feed(data)
            except ValueError as exc:
                traffic.errors.append(exc)
            server_out.write(data)
            await server_out.drain()
        if server_out.can_write_eof():
            server_out.write_eof()

    async def forward_responses() -> None:
        while data := await server_in.read(_CHUNK):
            traffic.received += len(data)
            client_out.write(data)
            await client_out.drain()

    request_task = asyncio.create_task(forward_requests())
    try:
        await forward_responses()
    finally:
        request_task.cancel()
        for side in (client_out, server_out):  # Close both first, because the waits may be cancelled.
            side.close()
        await asyncio.gather(request_task, return_exceptions=True)
        for side in (client_out, server_out):
            with suppress(ConnectionError):
                await side.wait_closed()
