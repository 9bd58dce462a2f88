"""A fake httpx transport that records requests and returns scripted Infrahub responses."""

import asyncio
import json
from collections import deque
from collections.abc import Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

import httpx

from ledger.core.binding import DestinationBinding
from ledger.infrahub.destination import InfrahubOpener, InfrahubWriteSurface
from ledger.infrahub.reader import InfrahubReader, open_reader
from ledger.infrahub.settings import InfrahubSettings
from tests.support.plans.lab_schema import lab_document
from tests.support.servers.sandbox import build_settings_lookup

URL = "http://infrahub.test"
TOKEN = "s3cr3t-t0ken-of-the-lab"
RUN_ID = "20261129T1200-0a1b2c3d"

ScriptedResponse = httpx.Response | Exception | Callable[[httpx.Request], httpx.Response]


def graphql(document: Any, status: int = 200, headers: dict[str, str] | None = None) -> httpx.Response:
    """Build a JSON response."""
    body = json.dumps(document).encode()  # ASCII escapes allow lone surrogates.
    return httpx.Response(status, content=body, headers={"content-type": "application/json", **(headers or {})})


def text(body: str | bytes, status: int = 200) -> httpx.Response:
    """Build a plain-text response."""
    return httpx.Response(status, content=body, headers={"content-type": "text/plain"})


def applied(field_name: str, node_id: str) -> httpx.Response:
    """Build the response to a successful write."""
    return graphql({"data": {field_name: {"ok": True, "object": {"id": node_id}}}})


def error(message: str, *, field_name: str, code: str, http_status: int, data: dict[str, Any] | None = None) -> Any:
    """Build an item of ``errors`` in Infrahub's format."""
    return {
        "message": message,
        "locations": [{"line": 1, "column": 1}],
        "path": [field_name],
        "extensions": {"code": code, "http_status": http_status, "data": data or {}},
    }


def refused(field_name: str, *errors: Any) -> httpx.Response:
    """Build an HTTP 200 response that has only errors."""
    return graphql({"data": {field_name: None}, "errors": list(errors)})


def found(kind: str, *nodes: dict[str, Any]) -> httpx.Response:
    """Build the response to a lookup."""
    return graphql({"data": {kind: {"count": len(nodes), "edges": [{"node": node} for node in nodes]}}})


@dataclass
class ScriptedInfrahub(httpx.AsyncBaseTransport):
    """Serves ``/api/schema`` itself, and all other responses from the script."""

    script: deque[ScriptedResponse] = field(default_factory=deque)
    requests: list[httpx.Request] = field(default_factory=list)
    schema_document: dict[str, Any] = field(default_factory=lab_document)
    opened: int = 0
    closed: int = 0

    def enqueue(self, *responses: ScriptedResponse) -> None:
        """Append responses to the script."""
        self.script.extend(responses)

    def new_transport(self) -> httpx.AsyncBaseTransport:
        """Create the transport for one pool, counting opens and closes."""
        self.opened += 1
        return _Pool(self)

    async def handle(self, request: httpx.Request) -> httpx.Response:
        self.requests.append(request)
        if request.url.path == "/api/schema":
            return graphql(self.schema_document)
        if not self.script:
            raise AssertionError(f"unexpected request: {request.content.decode()}")
        response = self.script.popleft()
        if isinstance(response, Exception):
            raise response
        return response(request) if callable(response) else response

    @property
    def sent(self) -> list[dict[str, Any]]:
        """Bodies of the GraphQL requests, in order."""
        return [json.loads(request.content) for request in self.requests if request.method == "POST"]

    @property
    def mutations(self) -> list[dict[str, Any]]:
        """Bodies of the mutation requests."""
        return [body for body in self.sent if body["query"].startswith("mutation")]


class _Pool(httpx.AsyncBaseTransport):
    def __init__(self, server: ScriptedInfrahub) -> None:
        self._server = server

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        return await self._server.handle(request)

    async def aclose(self) -> None:
        self._server.closed += 1


def _create_set_event() -> asyncio.Event:
    event = asyncio.Event()
    event.set()
    return event


@dataclass
class Guard:
    """A dispatch guard that counts calls, and raises from call number ``refuse_from`` onward."""

    calls: int = 0
    writes: list[bool] = field(default_factory=list)
    """The ``write`` argument of each call."""
    waits: list[float] = field(default_factory=list)
    """The seconds of each advised wait, which takes no time."""
    refuse_from: int | None = None
    marked: asyncio.Event = field(default_factory=_create_set_event)
    waited_for: asyncio.Event = field(default_factory=asyncio.Event)

    async def ready(self) -> None:
        self.waited_for.set()
        await self.marked.wait()

    async def before_write(self) -> None:
        pass

    def before_send(self, *, write: bool = True) -> None:
        self.calls += 1
        self.writes.append(write)
        if self.refuse_from is not None and self.calls >= self.refuse_from:
            raise LeaseTooShortError

    async def wait_to_resend(self, seconds: float, *, write: bool) -> bool:
        self.waits.append(seconds)
        return True


class LeaseTooShortError(Exception):
    """Raised by the fake guard."""


def lab_settings(**changes: Any) -> InfrahubSettings:
    """Return settings for the scripted server, without retry delays."""
    values: dict[str, Any] = {
        "url": URL,
        "branch": "lab1",
        "token": TOKEN,
        "retry_wait": 0,
        "retry_wait_max": 0,
        "request_timeout": 5,
    }
    return InfrahubSettings(**{**values, **changes})


@asynccontextmanager
async def open_surface(
    server: ScriptedInfrahub, *, guard: Guard | None = None, run_id: str = RUN_ID, **changes: Any
) -> Any:
    """Open the write surface of the scripted server as the writer does."""
    settings = lab_settings(**changes)
    opener = InfrahubOpener(build_settings_lookup(settings), factory=server.new_transport)
    binding = DestinationBinding(url=URL, branch="lab1")
    async with opener(binding, run_id=run_id, guard=guard or Guard()) as destination:
        surface = destination.writes
        assert isinstance(surface, InfrahubWriteSurface)
        yield surface


@asynccontextmanager
async def lab_reader(server: ScriptedInfrahub, **changes: Any) -> Any:
    """Open a reader of the scripted server."""
    async with open_reader(lab_settings(**changes), factory=server.new_transport) as reader:
        assert isinstance(reader, InfrahubReader)
        yield reader
