"""Serves the HTTP API on a test database, in-process or on a real port."""

import asyncio
import socket
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

import httpx
from fastapi import FastAPI

from ledger.app.context import Context
from ledger.app.producer_backend.versions import VERSION, VERSION_HEADER
from ledger.app.settings import Settings
from ledger.app.tokens import Role, generate_token
from ledger.core.http_server import get_listener_url, listen, serve_until
from ledger.database.embedded import Dsns
from ledger.store.ledger import Ledger
from ledger.web.application import open_app
from ledger.web.service import WebService

BASE = "/api/v1"
ORIGIN = "http://localhost"


@dataclass(frozen=True)
class Served:
    """An application with a token for each role."""

    app: FastAPI
    service: WebService
    tokens: Mapping[Role, str]

    def client(self, role: Role | None = Role.OPERATOR, **options: Any) -> httpx.AsyncClient:
        """Return a client with the token of ``role``, or without a token."""
        headers = {} if role is None else {"Authorization": f"Bearer {self.tokens[role]}"}
        headers[VERSION_HEADER] = VERSION
        transport = httpx.ASGITransport(app=self.app, raise_app_exceptions=False)
        return httpx.AsyncClient(transport=transport, base_url=ORIGIN, headers=headers, **options)


async def make_tokens(dsns: Mapping[str, str]) -> dict[Role, str]:
    """Create a token for each role."""
    tokens = {}
    async with await Ledger.open(dsns["admin"], allow_unsafe_fsync=True) as ledger:
        for role in Role:
            token = generate_token()
            await ledger.tokens.create(
                token.token_id, name=f"the {role}", role=role.value, digest=token.digest, seconds=None
            )
            tokens[role] = token.text
    return tokens


@asynccontextmanager
async def served(
    dsns: Mapping[str, str],
    *,
    commands: Context | None = None,
    tokens: Mapping[Role, str] | None = None,
    local: bool = False,
    settings: Settings | None = None,
) -> AsyncIterator[Served]:
    """Open the API and the dashboard on a test database."""
    created = tokens if tokens is not None else await make_tokens(dsns)
    roles = Dsns(admin="", writer=dsns["writer"], reader=dsns["reader"])
    async with open_app(roles, settings or Settings(), commands=commands, local=local, allow_unsafe_fsync=True) as app:
        yield Served(app, app.state.service, created)


@asynccontextmanager
async def listening(server: Served, listener: socket.socket | None = None) -> AsyncIterator[str]:
    """Serve on a real port and yield the URL."""
    listener = listener or listen("127.0.0.1", 0, local=True)
    stop = asyncio.Event()
    task = asyncio.create_task(serve_until(stop, server.app, listener, shutdown_timeout=5))
    try:
        yield get_listener_url(listener)
    finally:
        stop.set()
        await task
        listener.close()
