"""A sandbox in a background thread, and helpers to connect to it and to compare its content."""

import asyncio
import json
import socket
import ssl
import threading
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from datetime import datetime
from pathlib import Path
from types import TracebackType
from typing import Any, Self
from unittest import mock

import httpx

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError
from ledger.core.http_server import get_listener_url, open_listener
from ledger.infrahub.destination import SettingsLookup
from ledger.infrahub.server import SchemaCache
from ledger.infrahub.settings import InfrahubSettings
from scripts.servers.sandbox.app import VERSION, Sandbox, create_app
from scripts.servers.sandbox.faults import SandboxFaults
from scripts.servers.sandbox.journal import Journal
from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.records import Node
from scripts.servers.sandbox.server import SandboxServer, load_schema_document
from scripts.servers.sandbox.store.store import SandboxStore, utc_now

SCHEMA_CACHE = SchemaCache()
"""For the clients of all harnesses. They still ask for the hash, and so notice another schema."""
_NO_AUTHORITIES = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
_START_SECONDS = 30.0
_STOP_SECONDS = 10.0
_used_urls: set[str] = set()


def _open_new_listener(host: str, port: int) -> socket.socket:
    """Listen on ``port`` or, for 0, on one that no earlier sandbox had, because its URL may be in the shared ledger."""
    listener = open_listener(host, port)
    while port == 0 and get_listener_url(listener) in _used_urls:
        listener.close()
        listener = open_listener(host, port)
    _used_urls.add(get_listener_url(listener))
    return listener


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
        self.app = create_app(document, token=token, reader_token=reader_token, seed=seed, clock=clock, version=version)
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
    def is_running(self) -> bool:
        """Whether the sandbox has been started, and not stopped since."""
        return self._url is not None

    @property
    def store(self) -> SandboxStore:
        """The sandbox's branches and objects."""
        return self.app.store

    @property
    def faults(self) -> SandboxFaults:
        """The active fault rules."""
        return self.app.faults

    @property
    def journal(self) -> Journal:
        """The mutations that were received."""
        return self.app.journal

    def start(self) -> Self:
        """Start the server and wait until it accepts requests.

        Raises:
            ConfigurationError: The address is not available.
            TimeoutError: The server did not start.
        """
        listener = _open_new_listener(*self._address)
        self._url = get_listener_url(listener)
        ready = threading.Event()
        server = self._server = _ThreadServer(self.app, ready.set)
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


class _ThreadServer(SandboxServer):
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


class SandboxTransport(httpx.AsyncHTTPTransport):
    """Calls a sandbox directly, which is much cheaper than HTTP, unless a fault rule needs a real connection.

    The bodies of its GraphQL requests are appended to ``sent``.
    """

    def __init__(self, sandbox: RunningSandbox, sent: list[dict[str, Any]] | None = None) -> None:
        super().__init__(verify=_NO_AUTHORITIES, trust_env=False)
        self._direct = httpx.ASGITransport(sandbox.app, raise_app_exceptions=False)
        self._faults = sandbox.faults
        self._sent = sent

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        if self._sent is not None and request.method == "POST":
            self._sent.append(json.loads(request.content))
        if self._faults.active():
            return await super().handle_async_request(request)
        return await self._direct.handle_async_request(request)


def bypass_http(sandbox: RunningSandbox) -> AbstractContextManager[object]:
    """Make all asynchronous clients of this process call a sandbox directly, while it runs without a fault rule."""
    direct = httpx.ASGITransport(sandbox.app, raise_app_exceptions=False)
    send_over_http = httpx.AsyncHTTPTransport.handle_async_request

    async def send(transport: httpx.AsyncHTTPTransport, request: httpx.Request) -> httpx.Response:
        is_for_sandbox = sandbox.is_running and str(request.url).startswith(f"{sandbox.url}/")
        if is_for_sandbox and not sandbox.faults.active():
            await asyncio.sleep(0)  # Let other tasks run, as a real request does.
            return await direct.handle_async_request(request)
        return await send_over_http(transport, request)

    return mock.patch.object(httpx.AsyncHTTPTransport, "handle_async_request", send)


def build_settings_lookup(*destinations: InfrahubSettings) -> SettingsLookup:
    """Return a function that finds the settings of a binding among ``destinations``."""
    by_binding = {settings.binding: settings for settings in destinations}

    def lookup(binding: DestinationBinding) -> InfrahubSettings:
        settings = by_binding.get(binding.normalised())
        if settings is None and binding.branch == "main":  # The writer of a branch may have to record a merge there.
            settings = destinations[0].model_copy(update={"branch": "main"})
        if settings is None:
            raise ConfigurationError(
                f"Destination {binding.normalised()} is not declared.",
                next_action="declare it, or commit the plan for a declared destination",
            )
        return settings

    return lookup


def dump_store(store: SandboxStore, *, branch: str = "main") -> list[dict[str, Any]]:
    """Return the objects of a branch without ids, timestamps or write order."""
    with store.lock:
        return dump_branch(store.branches[branch])


def dump_branch(branch: BranchStore) -> list[dict[str, Any]]:
    """Return the kind, name, values and peers of every object, sorted. Duplicates are listed twice.

    An object's name consists of its kind and the fields of its human-friendly id or first constraint, or of all its
    values if it has neither. Peers are represented by their names.
    """
    names: dict[str, list[Any]] = {}
    rows = [row for node in branch.nodes.values() for row in [_dump_node(branch, node, names)] * node.copies]
    return sorted(rows, key=lambda row: json.dumps(row, sort_keys=True))


def _dump_node(branch: BranchStore, node: Node, names: dict[str, list[Any]]) -> dict[str, Any]:
    relationships = {}
    for end in node.kind.ends.values():
        peers = [
            name
            for peer_id in node.peer_ids(end.slot)
            for name in [_build_name(branch, branch.nodes[peer_id], names)] * node.count_edges(end.slot, peer_id)
        ]
        if peers:
            relationships[end.name] = sorted(peers, key=json.dumps)
    return {
        "kind": node.kind.name,
        "name": _build_name(branch, node, names),
        "values": {name: node.read(name) for name in node.kind.attributes},
        "relationships": relationships,
    }


def _build_name(branch: BranchStore, node: Node, names: dict[str, list[Any]]) -> list[Any]:
    cached = names.get(node.id)
    if cached is not None:
        return cached
    names[node.id] = [node.kind.name, "itself"]
    components: list[Any] = [node.kind.name]
    for field in _get_name_fields(node):
        end = node.kind.ends.get(field)
        if end is None:
            components.append(node.values.get(field))
        else:
            components += [_build_name(branch, branch.nodes[peer_id], names) for peer_id in node.peer_ids(end.slot)]
    names[node.id] = components
    return components


def _get_name_fields(node: Node) -> tuple[str, ...]:
    groups = node.kind.groups
    preferred = next((group for group in groups if group.is_human_friendly_id), groups[0] if groups else None)
    return preferred.fields if preferred is not None else tuple(node.kind.attributes)
