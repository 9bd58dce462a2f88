"""A PostgreSQL proxy that drops a request, drops a response or stalls.

A response is dropped only after ReadyForQuery, so the server has always committed by then.
"""

import asyncio
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Literal
from urllib.parse import parse_qs, urlencode, urlsplit, urlunsplit

_PARSE = b"P"
_LOG_IN = (b"\x00", b"p")
_READY = b"Z\x00\x00\x00\x05"
"""ReadyForQuery; one byte follows, which says whether a transaction is open."""
Fault = Literal["lose response", "lose request", "hold"]


class PostgresProxy:
    """A proxy that forwards traffic and applies an armed fault once."""

    def __init__(self, server_socket: str) -> None:
        self._server_socket = server_socket
        self._fault: Fault | None = None
        self._after = 0
        self._connections: set[asyncio.Task[None]] = set()
        self._released = asyncio.Event()
        self.accepted = 0
        self.triggered = asyncio.Event()

    def arm(self, fault: Fault, *, after: int = 0) -> None:
        """Apply a fault after skipping ``after`` client messages. Parse messages are not counted."""
        self._fault = fault
        self._after = after
        self.triggered.clear()
        self._released.clear()

    def disarm(self) -> None:
        """Cancel the fault and release any held message."""
        self._fault = None
        self._released.set()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one client connection."""
        self.accepted += 1
        try:
            server_reader, server_writer = await asyncio.open_unix_connection(self._server_socket)
        except OSError:  # The server is down.
            writer.close()
            return
        lost = asyncio.Event()
        directions = {
            asyncio.ensure_future(self._forward_responses(server_reader, writer, lost)),
            asyncio.ensure_future(self._forward_requests(reader, server_writer, lost)),
        }
        task = asyncio.current_task()
        if task is not None:
            self._connections.add(task)
            task.add_done_callback(self._connections.discard)
        with suppress(asyncio.CancelledError):  # asyncio would log a cancelled handler as an error.
            await asyncio.wait(directions, return_when=asyncio.FIRST_COMPLETED)
        for direction in directions:
            direction.cancel()
        writer.close()
        server_writer.close()
        with suppress(asyncio.CancelledError):
            await asyncio.gather(*directions, writer.wait_closed(), server_writer.wait_closed(), return_exceptions=True)

    async def end(self) -> None:
        """Close all current connections."""
        connections = list(self._connections)
        for task in connections:
            task.cancel()
        await asyncio.gather(*connections, return_exceptions=True)

    def _pop_fault(self, data: bytes) -> Fault | None:
        if self._fault is None or data.startswith(_PARSE):
            return None
        if self._fault == "lose response" and data.startswith(_LOG_IN):
            return None  # Login responses have no ReadyForQuery, so dropping one would hang.
        if self._after > 0:
            self._after -= 1
            return None
        fault, self._fault = self._fault, None
        self.triggered.set()
        return fault

    async def _forward_requests(
        self, reader: asyncio.StreamReader, server: asyncio.StreamWriter, lost: asyncio.Event
    ) -> None:
        while data := await reader.read(1 << 16):
            fault = self._pop_fault(data)
            if fault == "lose request":
                return
            if fault == "hold":
                await self._released.wait()
            if fault == "lose response":
                lost.set()
            server.write(data)
            await server.drain()

    async def _forward_responses(
        self, server: asyncio.StreamReader, writer: asyncio.StreamWriter, lost: asyncio.Event
    ) -> None:
        swallowed = b""
        while data := await server.read(1 << 16):
            if lost.is_set():
                swallowed += data
                if swallowed[-len(_READY) - 1 : -1] == _READY:
                    return
                continue
            writer.write(data)
            await writer.drain()


@asynccontextmanager
async def postgres_proxy(dsn: str) -> AsyncIterator[tuple[PostgresProxy, str]]:
    """Yield a proxy for the server of ``dsn`` and a DSN that connects through it."""
    parts = urlsplit(dsn)
    query = {name: values[0] for name, values in parse_qs(parts.query).items()}
    port = query.get("port", "5432")
    with tempfile.TemporaryDirectory(prefix="relay-") as folder:
        proxy = PostgresProxy(str(Path(query["host"]) / f".s.PGSQL.{port}"))
        server = await asyncio.start_unix_server(proxy.serve, path=str(Path(folder) / f".s.PGSQL.{port}"))
        try:
            yield proxy, urlunsplit(parts._replace(query=urlencode(query | {"host": folder})))
        finally:
            server.close()
            await proxy.end()
