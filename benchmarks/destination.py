"""The sandbox destination and the operations that the benchmarks write to it."""

import json
import multiprocessing
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import httpx
from pydantic import SecretStr
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from ledger.infrahub.destination import InfrahubOpener
from ledger.infrahub.settings import InfrahubSettings
from ledger.plan.model import PlannedOperation
from scripts.servers.sandbox.faults import FaultRule
from scripts.servers.sandbox.server import serve
from scripts.servers.sandbox.store.store import SandboxStore
from tests.support.harness.real_writer import REAL_SCHEMA, TOKEN
from tests.support.plans.committed import in_order
from tests.support.plans.inventory_operations import device_type, interface_template, manufacturer
from tests.support.servers.sandbox import build_settings_lookup

BRANCH = "main"
REQUEST_TIMEOUT = 30.0
_PORTS = 25
_ROWS_PATH = "/rows"


@contextmanager
def run_sandbox(
    *,
    schema: Path = REAL_SCHEMA,
    write_delay: float = 0.0,
    fill: Callable[[SandboxStore], None] | None = None,
    count_rows: bool = False,
) -> Iterator[str]:
    """Run a sandbox in a subprocess and yield its URL.

    ``write_delay`` is in seconds, ``fill`` creates objects, and ``count_rows`` enables :func:`fetch_row_count`.
    """
    context = multiprocessing.get_context("spawn")
    receiver, sender = context.Pipe(duplex=False)
    process = context.Process(target=_serve, args=(sender, schema, fill, count_rows))
    process.start()
    sender.close()
    try:
        url = str(receiver.recv())
        if write_delay > 0:
            _request_faults("POST", url, FaultRule(delay_before_write=write_delay, count=None))
        yield url
    finally:
        process.terminate()
        process.join()
        receiver.close()


def count_queries(url: str, action: Callable[[], object]) -> int:
    """Return the number of GraphQL queries that a sandbox receives during a call. Mutations do not count."""
    _request_faults("POST", url, FaultRule(operation="query", count=None))
    action()
    count: int = _request_faults("GET", url)[-1]["seen"]
    return count


def fetch_row_count(url: str) -> int:
    """Return the number of objects in all of a sandbox's answers so far. Their peers do not count."""
    return int(httpx.get(url + _ROWS_PATH, trust_env=False, timeout=REQUEST_TIMEOUT).raise_for_status().text)


def build_opener(url: str, branch: str) -> InfrahubOpener:
    """Return an opener for a branch of the sandbox."""
    settings = InfrahubSettings(url=url, branch=branch, token=SecretStr(TOKEN), request_timeout=REQUEST_TIMEOUT)
    return InfrahubOpener(build_settings_lookup(settings))


def build_operations(name: str, count: int) -> list[PlannedOperation]:
    """Return ``count`` creates: a manufacturer, its device types and their ports."""
    operations = [manufacturer(f"maker {name}")]
    while len(operations) < count:
        model = f"model {len(operations)}"
        operations.append(device_type(f"maker {name}", model))
        operations += [interface_template(f"maker {name}", model, f"Ethernet{port}") for port in range(_PORTS)]
    return in_order(operations[:count])


def _request_faults(method: str, url: str, rule: FaultRule | None = None) -> Any:
    body = None if rule is None else rule.model_dump(mode="json")
    headers = {"X-INFRAHUB-KEY": TOKEN}
    response = httpx.request(method, f"{url}/sandbox/faults", json=body, headers=headers, trust_env=False)
    return response.raise_for_status().json()


def _serve(started: Connection, schema: Path, fill: Callable[[SandboxStore], None] | None, count_rows: bool) -> None:
    middleware = _RowCounter if count_rows else None
    serve("127.0.0.1", 0, schema, TOKEN, fill=fill, middleware=middleware, started=started.send)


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
