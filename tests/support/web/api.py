"""Serves the HTTP API on a test database, in-process or on a real port."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx

from ledger.app.queries.connections import Connections
from ledger.app.settings import Settings
from ledger.app.submit import Submitter
from ledger.app.tokens import Role, generate_token
from ledger.audit.checkpoints.keys import KeyFolder
from ledger.core.http_server import get_listener_url, listen
from ledger.settings.api import ApiLimits
from ledger.store.ledger import ApiLedger
from ledger.web.application import PagesFactory
from ledger.web.dashboard.application import Dashboard
from ledger.web.middleware import SecurityMiddleware
from ledger.web.server import open_api, serve_until
from ledger.web.service import ApiService

BASE = "/api/v1"


@dataclass(frozen=True)
class Served:
    """An application with a token for each role."""

    app: SecurityMiddleware
    service: ApiService
    tokens: Mapping[Role, str]

    def client(self, role: Role | None = Role.OPERATOR, **options: Any) -> httpx.AsyncClient:
        """Return a client with the token of ``role``, or without a token."""
        headers = {} if role is None else {"Authorization": f"Bearer {self.tokens[role]}"}
        transport = httpx.ASGITransport(app=self.app, raise_app_exceptions=False)
        return httpx.AsyncClient(transport=transport, base_url="http://api.example", headers=headers, **options)


def connections(dsns: Mapping[str, str]) -> Connections:
    """Return the API's connections to a test database."""
    return Connections(dsns["reader"], dsns["writer"], dsns["projector"], allow_unsafe_fsync=True)


async def make_tokens(dsns: Mapping[str, str]) -> dict[Role, str]:
    """Create a token for each role."""
    tokens = {}
    async with await ApiLedger.open(dsns["admin"], allow_unsafe_fsync=True) as ledger:
        for role in Role:
            token = generate_token()
            await ledger.create_token(
                token.token_id, name=f"the {role}", role=role.value, digest=token.digest, seconds=None
            )
            tokens[role] = token.text
    return tokens


@asynccontextmanager
async def served(
    dsns: Mapping[str, str],
    *,
    limits: ApiLimits | None = None,
    submitter: Submitter | None = None,
    tokens: Mapping[Role, str] | None = None,
    local: bool = False,
    pages: PagesFactory | None = Dashboard,
    keys: Path | None = None,
    settings: Settings | None = None,
) -> AsyncIterator[Served]:
    """Open the API and the dashboard on a test database."""
    created = tokens if tokens is not None else await make_tokens(dsns)
    chosen = limits or ApiLimits(requests_per_second=1e6, burst=10**6, failed_logins_per_minute=1e6)
    folder = KeyFolder(keys or Path("/nonexistent/keys"))
    settings = settings or Settings()
    server = open_api(
        connections(dsns), limits=chosen, submitter=submitter, local=local, keys=folder, settings=settings, pages=pages
    )
    async with server as (app, service):
        yield Served(app, service, created)


@asynccontextmanager
async def listening(server: Served, *, port: int = 0) -> AsyncIterator[str]:
    """Serve on a real port and yield the URL."""
    listener = listen("127.0.0.1", port, local=True)
    stop = asyncio.Event()
    task = asyncio.create_task(serve_until(stop, server.app, server.service, listener))
    try:
        yield get_listener_url(listener)
    finally:
        stop.set()
        await task
        listener.close()
