"""A sandbox in its own process, which can count the rows that it returns."""

import json
import multiprocessing
from collections.abc import Iterator
from contextlib import contextmanager
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import httpx
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from scripts.servers.sandbox.server import serve
from tests.support.harness.real_writer import TOKEN

REQUEST_TIMEOUT = 30.0
_ROWS_PATH = "/rows"


@contextmanager
def run_sandbox(schema: Path, *, count_rows: bool = False) -> Iterator[str]:
    """Run a sandbox in a subprocess and yield its URL. ``count_rows`` enables :func:`fetch_row_count`."""
    context = multiprocessing.get_context("spawn")
    receiver, sender = context.Pipe(duplex=False)
    process = context.Process(target=_serve, args=(sender, schema, count_rows))
    process.start()
    sender.close()
    try:
        yield str(receiver.recv())
    finally:
        process.terminate()
        process.join()
        receiver.close()


def fetch_row_count(url: str) -> int:
    """Return the number of objects in all of a sandbox's answers so far. Their peers do not count."""
    return int(httpx.get(url + _ROWS_PATH, trust_env=False, timeout=REQUEST_TIMEOUT).raise_for_status().text)


def _serve(started: Connection, schema: Path, count_rows: bool) -> None:
    middleware = _RowCounter if count_rows else None
    serve("127.0.0.1", 0, schema, TOKEN, middleware=middleware, started=started.send)


class _RowCounter:
    """Counts the rows in the GraphQL responses of an application, and serves their total."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app
        self._rows = 0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        body = bytearray()

        async def count_and_send(message: Message) -> None:
            body.extend(message.get("body", b""))
            if message["type"] == "http.response.body" and not message.get("more_body"):
                self._add_rows(json.loads(body).get("data") or {})
            await send(message)

        if scope["path"] == _ROWS_PATH:
            await JSONResponse(self._rows)(scope, receive, send)
        elif scope["path"].startswith("/graphql"):
            await self._app(scope, receive, count_and_send)
        else:
            await self._app(scope, receive, send)

    def _add_rows(self, data: dict[str, Any]) -> None:
        for result in data.values():
            if isinstance(result, dict):
                self._rows += len(result.get("edges", ()))
