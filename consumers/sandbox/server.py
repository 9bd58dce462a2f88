"""Running a sandbox in the foreground or in a background thread."""

from __future__ import annotations

import asyncio
import json
import signal
import socket
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import uvicorn
from starlette.types import ASGIApp

from consumers.sandbox.app import VERSION, Sandbox, create_app
from consumers.sandbox.faults import SandboxFaults
from consumers.sandbox.journal import Journal
from consumers.sandbox.store.store import SandboxStore, utc_now
from ledger.core.errors import ConfigurationError

_START_SECONDS = 30.0
_STOP_SECONDS = 10.0
_KEEP_ALIVE_SECONDS = 5


def load_schema_document(path: Path) -> Mapping[str, Any]:
    """Read a schema document from a file.

    Raises:
        ConfigurationError: The file is unreadable or does not contain a JSON object.
    """
    try:
        document = json.loads(path.read_bytes())
    except OSError as exc:
        raise _build_document_error(path, exc.strerror or str(exc)) from exc
    except ValueError as exc:
        raise _build_document_error(path, f"invalid JSON ({exc})") from exc
    if not isinstance(document, dict):
        raise _build_document_error(path, "not a JSON object")
    return document


def serve(
    host: str,
    port: int,
    schema_path: Path,
    token: str,
    *,
    seed: str | None = None,
    started: Callable[[str], None] = lambda _url: None,
) -> None:
    """Serve a sandbox until SIGINT or SIGTERM, calling ``started`` with its URL once it accepts requests.

    Raises:
        ConfigurationError: The schema document is invalid, or the address is not available.
    """
    sandbox = create_app(load_schema_document(schema_path), token=token, seed=seed)
    listener, url = _listen(host, port)
    _ForegroundServer(sandbox, lambda: started(url)).run(sockets=[listener])


class RunningSandbox:
    """A sandbox in a background thread, usable as a synchronous or asynchronous context manager.

    ``store``, ``faults`` and ``journal`` are live and can be used from any thread. Port 0 selects a free port.
    """

    def __init__(
        self,
        schema_path: Path | Mapping[str, Any],
        *,
        token: str,
        reader_token: str | None = None,
        port: int = 0,
        host: str = "127.0.0.1",
        seed: str | None = None,
        clock: Callable[[], datetime] = utc_now,
        version: str = VERSION,
    ) -> None:
        document = load_schema_document(schema_path) if isinstance(schema_path, Path) else schema_path
        self.token = token
        self._sandbox = create_app(
            document, token=token, reader_token=reader_token, seed=seed, clock=clock, version=version
        )
        self._address = (host, port)
        self._url: str | None = None
        self._server: _ThreadServer | None = None
        self._thread: threading.Thread | None = None

    @property
    def url(self) -> str:
        """The URL of the running sandbox, without a trailing slash."""
        if self._url is None:
            raise RuntimeError("the sandbox is not running")
        return self._url

    @property
    def store(self) -> SandboxStore:
        """The sandbox's branches and objects."""
        return self._sandbox.store

    @property
    def faults(self) -> SandboxFaults:
        """The active fault rules."""
        return self._sandbox.faults

    @property
    def journal(self) -> Journal:
        """The mutations that were received."""
        return self._sandbox.journal

    def start(self) -> Self:
        """Start the server and wait until it accepts requests.

        Raises:
            ConfigurationError: The address is not available.
            TimeoutError: The server did not start.
        """
        listener, self._url = _listen(*self._address)
        ready = threading.Event()
        server = self._server = _ThreadServer(self._sandbox, ready.set)
        self._thread = threading.Thread(
            target=lambda: server.run(sockets=[listener]), name="sandbox-infrahub", daemon=True
        )
        self._thread.start()
        if not ready.wait(_START_SECONDS):
            self.stop()
            raise TimeoutError(f"the sandbox did not start within {_START_SECONDS:.0f} s")
        return self

    def stop(self) -> None:
        """Stop the server and release held requests. The store remains readable."""
        self.faults.clear()
        if self._server is not None:
            self._server.request_stop()
        if self._thread is not None:
            self._thread.join(_STOP_SECONDS)
        self._server = self._thread = self._url = None

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(
        self, _type: type[BaseException] | None, _value: BaseException | None, _traceback: TracebackType | None
    ) -> None:
        self.stop()

    async def __aenter__(self) -> Self:
        return self.start()

    async def __aexit__(
        self, _type: type[BaseException] | None, _value: BaseException | None, _traceback: TracebackType | None
    ) -> None:
        self.stop()


class _Server(uvicorn.Server):
    """A uvicorn server that logs nothing and calls ``ready`` after startup."""

    def __init__(self, sandbox: ASGIApp, ready: Callable[[], None]) -> None:
        super().__init__(
            uvicorn.Config(
                sandbox,
                http="h11",
                ws="none",
                lifespan="off",
                log_config=None,
                access_log=False,
                date_header=False,
                server_header=False,
                proxy_headers=False,
                timeout_keep_alive=_KEEP_ALIVE_SECONDS,
            )
        )
        self._ready = ready

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup(sockets)
        self._ready()


class _ForegroundServer(_Server):
    """Exits normally on SIGINT and SIGTERM, which uvicorn would otherwise raise again."""

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        previous = {number: signal.signal(number, self.handle_exit) for number in (signal.SIGINT, signal.SIGTERM)}
        try:
            yield
        finally:
            for number, handler in previous.items():
                signal.signal(number, handler)


class _ThreadServer(_Server):
    """Stops immediately, without uvicorn's polling interval or its wait for open connections."""

    def __init__(self, sandbox: Sandbox, ready: Callable[[], None]) -> None:
        super().__init__(sandbox, ready)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._stopping = asyncio.Event()

    def request_stop(self) -> None:
        """Ask the server to stop. This is thread-safe."""
        if self._loop is not None and self._loop.is_running():
            self._loop.call_soon_threadsafe(self._stopping.set)

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        self._loop = asyncio.get_running_loop()
        await super().startup(sockets)

    async def main_loop(self) -> None:
        await self._stopping.wait()

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        for server in self.servers:
            server.close()
        for listener in sockets or ():
            listener.close()
        for connection in list(self.server_state.connections):
            if connection.transport is not None:
                connection.transport.abort()


def _listen(host: str, port: int) -> tuple[socket.socket, str]:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    # asyncio disables Nagle's algorithm only if the protocol is explicit. Otherwise each response waits 40 ms.
    listener = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        listener.bind((host, port))
    except OSError as exc:
        listener.close()
        raise ConfigurationError(
            f"The sandbox cannot listen on {host} port {port}: {exc.strerror or exc}.",
            checked="the address of the sandbox",
            expected="an available address",
            found=f"{host} port {port}: {exc.strerror or exc}",
            next_action="choose another port, or 0 for a free one",
        ) from exc
    url_host = f"[{host}]" if family is socket.AF_INET6 else host
    return listener, f"http://{url_host}:{listener.getsockname()[1]}"


def _build_document_error(path: Path, reason: str) -> ConfigurationError:
    return ConfigurationError(
        f"Could not load the schema document {path}: {reason}.",
        checked=f"the schema document {path}",
        expected="a JSON object",
        found=reason,
        next_action="pass a file that contains the response of Infrahub's GET /api/schema",
    )
