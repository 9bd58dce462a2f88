"""Database connections that work in whichever event loop uses them.

The driver ties a connection to the loop that it is given. Here it gets a stand-in, which passes each call on to the
running loop, and which makes its own transport. Only Unix sockets are supported.
"""

import asyncio
import socket
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from typing import Any

from ledger.database.connections import open_connection

_READ_SIZE = 64 * 1024


class PortableConnection:
    """A connection of the driver. Call :meth:`park` after using it, and then any loop in any thread may use it next."""

    def __init__(self, driver: Any, transport: _Transport) -> None:
        self.driver = driver
        self._transport = transport

    @classmethod
    async def open(cls, dsn: str, **options: Any) -> PortableConnection:
        """Connect with the options of ``open_connection``."""
        loop = _RunningLoop()
        # A lifetime would need a timer, which belongs to one loop.
        driver = await open_connection(dsn, loop=loop, max_cached_statement_lifetime=0, **options)
        return cls(driver, loop.transports[0])

    async def run[T](self, func: Callable[[Any], Awaitable[T]]) -> T:
        """Call ``func`` with the driver's connection. An interrupted statement closes it."""
        try:
            return await func(self.driver)
        except asyncio.CancelledError, TimeoutError:
            with suppress(Exception):  # The caller wants the original error.
                await self.driver.close(timeout=5)  # This waits until the server has cancelled the statement.
            raise

    def park(self) -> None:
        """Leave the present loop."""
        self._transport.pause_reading()

    def is_usable(self) -> bool:
        """Return whether the connection is open and idle. Anything that the server has sent unasked is a farewell."""
        return not (self.driver.is_closed() or self.driver.is_in_transaction() or self._transport.has_input())


class _RunningLoop:
    """Stands for the event loop that is running."""

    def __init__(self) -> None:
        self.transports: list[_Transport] = []

    def __getattr__(self, name: str) -> Any:
        return getattr(asyncio.get_running_loop(), name)

    def create_future(self) -> asyncio.Future[Any]:  # The driver keeps this method, so it must not be that of one loop.
        return asyncio.get_running_loop().create_future()

    async def create_unix_connection(self, create_protocol: Callable[[], Any], path: str) -> tuple[_Transport, Any]:
        unix_socket = socket.socket(socket.AF_UNIX)
        try:
            unix_socket.connect(path)
        except OSError:
            unix_socket.close()
            raise
        protocol = create_protocol()
        transport = _Transport(unix_socket, protocol)
        self.transports.append(transport)
        protocol.connection_made(transport)
        return transport, protocol


class _Transport(asyncio.Transport):
    """Sends at once, and reads the answer in the loop that has sent the request."""

    def __init__(self, unix_socket: socket.socket, protocol: Any) -> None:
        super().__init__({"socket": unix_socket})
        self._socket = unix_socket
        self._protocol = protocol
        self._reading_loop: asyncio.AbstractEventLoop | None = None
        self._is_closed = False

    def write(self, data: Any) -> None:
        with suppress(OSError):  # The next read finds that the connection has ended.
            self._socket.sendall(data)
        self.resume_reading()

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        self.write(b"".join(list_of_data))

    def resume_reading(self) -> None:
        if self._reading_loop is None and not self._is_closed:
            self._reading_loop = asyncio.get_running_loop()
            self._reading_loop.add_reader(self._socket.fileno(), self._read)

    def pause_reading(self) -> None:
        if self._reading_loop is not None:
            self._reading_loop.remove_reader(self._socket.fileno())
            self._reading_loop = None

    def has_input(self) -> bool:
        try:
            self._socket.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
        except OSError as error:
            return not isinstance(error, BlockingIOError)
        return True

    def is_closing(self) -> bool:
        return self._is_closed

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self.pause_reading()
            self._socket.close()
            asyncio.get_running_loop().call_soon(self._protocol.connection_lost, None)

    def abort(self) -> None:
        self.close()

    def _read(self) -> None:
        try:
            data = self._socket.recv(_READ_SIZE, socket.MSG_DONTWAIT)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if data:
            self._protocol.data_received(data)
        else:
            self.close()
