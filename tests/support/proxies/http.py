"""An HTTP proxy that drops, delays or truncates requests and responses.

Tests queue faults separately for mutations and reads. Because a test chooses the fault, it knows whether the server
received a request even when the client cannot.
"""

import asyncio
import ssl
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Literal
from urllib.parse import urlsplit

from scripts.paths import ROOT

CERTIFICATE = ROOT / "tests/data/localhost.pem"
"""The proxy's self-signed TLS certificate."""

Kind = Literal[
    "pass",
    "lose request",  # Disconnect without forwarding.
    "cut request",  # Forward half of the request.
    "hold request",  # Forward after a delay, even if the client has gone.
    "hold for next",  # Like "hold request", but forward as soon as the next mutation arrives.
    "lose response",  # Forward, then disconnect without responding.
    "cut response",  # Send half of the response.
    "hold response",  # Delay the response.
    "unavailable",  # Respond with 503 without forwarding.
    "shed",  # Respond with 429 without forwarding.
]

_MAX_BYTES = 64 * 1024 * 1024
"""The size limit of a chunked response."""


def _build_response(status: str, headers: str, body: str) -> bytes:
    return f"HTTP/1.1 {status}\r\n{headers}content-length: {len(body)}\r\n\r\n{body}".encode()


_CANNED_RESPONSES: dict[Kind, bytes] = {
    "unavailable": _build_response("503 Service Unavailable", "content-type: text/plain\r\n", "no healthy upstream"),
    "shed": _build_response(
        "429 Too Many Requests",
        "content-type: application/json\r\nretry-after: 1\r\nx-infrahub-admission: shed\r\n",
        '{"data":null,"errors":[{"message":"Server is shedding load; retry later.","extensions":{"code":429}}]}',
    ),
}
"""Responses that the proxy sends without contacting the server."""


@dataclass(frozen=True)
class HttpFault:
    """The fault to apply to one request.

    ``seconds`` is the delay of a hold. ``strike`` is called while the server processes the request or, if the response
    is to be lost, once it has arrived.
    """

    kind: Kind
    seconds: float = 0.0
    strike: Callable[[], Awaitable[None]] | None = None


@dataclass
class HttpProxy:
    """The proxy's fault queues and observations."""

    server: tuple[str, int]
    port: int = 0
    scheme: str = "http"
    faults: deque[HttpFault] = field(default_factory=deque)
    """Faults for the next mutations, in order."""
    read_faults: dict[bytes, deque[HttpFault]] = field(default_factory=dict)
    """Faults for the next reads, keyed by a substring of the request."""
    requests: list[bytes] = field(default_factory=list)
    """The raw requests, in order."""
    in_flight: int = 0
    """The number of mutations that are held or being processed."""
    max_in_flight: int = 0
    """The peak number of concurrent mutations."""
    _tasks: set[asyncio.Task[None]] = field(default_factory=set)
    _next: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the next mutation arrives."""

    @property
    def url(self) -> str:
        """The proxy's URL."""
        return f"{self.scheme}://127.0.0.1:{self.port}"

    async def drain(self) -> None:
        """Wait until all held and forwarded requests have completed."""
        while self._tasks:
            await asyncio.wait(list(self._tasks))

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one client connection."""
        try:
            while (request := await _read_message(reader)) is not None:
                self.requests.append(request)
                is_write = b"mutation" in request
                if not await self._apply_fault(
                    request, self._pop_fault(request, is_write=is_write), writer, is_write=is_write
                ):
                    return
        except ConnectionError, asyncio.IncompleteReadError:
            pass  # The client or the server disconnected.
        finally:
            writer.close()
            with suppress(ConnectionError):
                await writer.wait_closed()

    def _pop_fault(self, request: bytes, *, is_write: bool) -> HttpFault:
        queues = [self.faults] if is_write else [faults for word, faults in self.read_faults.items() if word in request]
        return next((faults.popleft() for faults in queues if faults), HttpFault("pass"))

    async def _apply_fault(
        self, request: bytes, fault: HttpFault, client: asyncio.StreamWriter, *, is_write: bool
    ) -> bool:
        """Apply a fault to a request and return whether to keep the connection open."""
        if fault.kind == "lose request":
            return False
        if fault.kind == "cut request":
            await self._send_half(request)
            return False
        if fault.kind in _CANNED_RESPONSES:
            client.write(_CANNED_RESPONSES[fault.kind])
            await client.drain()
            return True
        if is_write:
            self._next.set()
            self._next = asyncio.Event()
        result: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        task = asyncio.ensure_future(self._forward(request, fault, result, self._next if is_write else None))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        response = await result
        if fault.kind == "lose response":
            return False
        if fault.kind == "cut response":
            response = response[: len(response) - len(response.partition(b"\r\n\r\n")[2]) // 2 - 1]
        client.write(response)
        await client.drain()
        return fault.kind != "cut response"

    async def _forward(
        self, request: bytes, fault: HttpFault, result: asyncio.Future[bytes], following: asyncio.Event | None
    ) -> None:
        """Forward a request even if the client has gone. For a mutation, ``following`` is set when the next arrives."""
        is_write = following is not None
        self.in_flight += is_write
        self.max_in_flight = max(self.max_in_flight, self.in_flight)
        try:
            if fault.kind == "hold request":
                await asyncio.sleep(fault.seconds)
            if fault.kind == "hold for next" and following is not None:
                with suppress(TimeoutError):
                    await asyncio.wait_for(following.wait(), fault.seconds)
            response = await self._send(request, fault)
        except (OSError, asyncio.IncompleteReadError) as exc:
            if not result.done():
                result.set_exception(ConnectionResetError(str(exc)))
            return
        finally:
            self.in_flight -= is_write
        if fault.kind == "hold response":
            await asyncio.sleep(fault.seconds)
        if not result.done():  # The client handler may have been cancelled.
            result.set_result(response)

    async def _send(self, request: bytes, fault: HttpFault) -> bytes:
        """Send a request on a new connection and return the raw response."""
        reader, writer = await asyncio.open_connection(*self.server, limit=_MAX_BYTES)
        reading = asyncio.ensure_future(_read_message(reader))
        try:
            writer.write(request)
            await writer.drain()
            if fault.strike is not None and fault.kind != "lose response":
                await fault.strike()
            response = await reading
            if response is None:
                raise ConnectionResetError("the server disconnected without responding")
            if fault.strike is not None and fault.kind == "lose response":
                await fault.strike()
            return response
        finally:
            reading.cancel()
            writer.close()
            with suppress(ConnectionError):
                await writer.wait_closed()

    async def _send_half(self, request: bytes) -> None:
        _, writer = await asyncio.open_connection(*self.server)
        writer.write(request[: len(request) - 1 - len(request.partition(b"\r\n\r\n")[2]) // 2])
        await writer.drain()
        writer.close()
        await writer.wait_closed()


async def _read_message(reader: asyncio.StreamReader) -> bytes | None:
    """Read one HTTP message, or return None at the end of the stream."""
    try:
        head = await reader.readuntil(b"\r\n\r\n")
    except asyncio.IncompleteReadError as exc:
        if exc.partial:
            raise
        return None
    fields = dict(line.lower().split(b":", 1) for line in head.split(b"\r\n")[1:] if b":" in line)
    if fields.get(b"transfer-encoding", b"").strip() == b"chunked":
        return head + await reader.readuntil(b"0\r\n\r\n")
    return head + await reader.readexactly(int(fields.get(b"content-length", b"0")))


@asynccontextmanager
async def http_proxy(server_url: str, *, tls: bool = False) -> AsyncIterator[HttpProxy]:
    """Run a proxy for ``server_url``, optionally serving TLS."""
    parts = urlsplit(server_url)
    proxy = HttpProxy((parts.hostname or "127.0.0.1", parts.port or 80))
    context = None
    if tls:
        proxy.scheme, context = "https", ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(CERTIFICATE)
    handlers: set[asyncio.Task[None]] = set()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        if task is not None:
            handlers.add(task)
            task.add_done_callback(handlers.discard)
        with suppress(asyncio.CancelledError):  # asyncio would log a cancelled handler as an error.
            await proxy.serve(reader, writer)

    listener = await asyncio.start_server(serve, "127.0.0.1", 0, limit=_MAX_BYTES, ssl=context)
    proxy.port = listener.sockets[0].getsockname()[1]
    try:
        yield proxy
    finally:
        listener.close()
        for task in list(handlers):
            task.cancel()
        await asyncio.gather(*handlers, return_exceptions=True)
        await proxy.drain()
