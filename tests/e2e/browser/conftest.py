"""A shared browser and a server for the dashboard scenario."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass

import pytest
import pytest_asyncio
from playwright.async_api import Browser, BrowserContext

from ledger.app.context import Context
from ledger.app.settings import DestinationSettings, Settings
from ledger.app.submit import Submitter
from ledger.app.tokens import Role
from ledger.store.ledger import ApiLedger
from tests.support.ledgers.dashboard_scenario import create_dashboard_database
from tests.support.ledgers.recorded_runs import BINDING
from tests.support.servers.postgres import ROLES, PostgresServer, migrate_fully
from tests.support.web.api import Served, listening, served
from tests.support.web.browser import WIDE, MonitoredPage, Scheme, chromium, new_context

# Playwright objects are bound to the event loop that created them.
BROWSER_MARKS = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def browser() -> AsyncIterator[Browser]:
    async with chromium() as running:
        yield running


@dataclass
class Site:
    """A running dashboard and a browser."""

    origin: str
    api: Served
    browser: Browser

    async def context(
        self, role: Role | None, *, size: tuple[int, int] = WIDE, scheme: Scheme = "light"
    ) -> BrowserContext:
        """Return a browser context that is logged in with ``role``."""
        context = await new_context(self.browser, size=size, scheme=scheme)
        if role is not None:
            form: dict[str, str | float | bool] = {"token": self.api.tokens[role], "next": "/"}
            headers = {"Origin": self.origin, "Sec-Fetch-Site": "same-origin"}
            response = await context.request.post(f"{self.origin}/login", form=form, headers=headers, max_redirects=0)
            assert response.status == 303, await response.text()
        return context

    async def window(
        self, role: Role | None, *, size: tuple[int, int] = WIDE, scheme: Scheme = "light"
    ) -> MonitoredPage:
        """Open a blank page in a new context."""
        context = await self.context(role, size=size, scheme=scheme)
        return MonitoredPage(await context.new_page(), self.origin)


@contextmanager
def create_database(server: PostgresServer) -> Iterator[dict[str, str]]:
    """Yield the DSNs of an empty ledger."""
    name = server.create_database(server.template("newest", migrate_fully))
    yield {"admin": server.dsn(name)} | {key: server.dsn(name, user=role) for key, role in ROLES.items()}
    server.drop_database(name)


@pytest.fixture(scope="package")
def dashboard_dsns(postgres18_server: PostgresServer) -> Iterator[dict[str, str]]:
    """Yield the DSNs of a shared ledger that tests must not change."""
    yield from create_dashboard_database(postgres18_server)


@pytest_asyncio.fixture(scope="package", loop_scope="session")
async def site(browser: Browser, dashboard_dsns: dict[str, str]) -> AsyncIterator[Site]:
    """Serve the dashboard scenario."""
    async with open_site(dashboard_dsns, browser) as server:
        yield server


@asynccontextmanager
async def open_site(dsns: dict[str, str], browser: Browser) -> AsyncIterator[Site]:
    """Serve a test database on a real port, with commands enabled."""
    destination = DestinationSettings(url=BINDING.url, branch=BINDING.branch)
    async with await ApiLedger.open(dsns["writer"], allow_unsafe_fsync=True) as ledger:
        commands = Submitter(Context(Settings(destination=(destination,)), ledger=ledger), remote=True)
        async with served(dsns, submitter=commands) as api, listening(api) as origin:
            yield Site(origin, api, browser)
