"""Fixtures that serve the dashboard scenario in-process."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator, Mapping

import pytest

from ledger.app.tokens import Role
from tests.support.ledgers.dashboard_scenario import create_dashboard_database
from tests.support.servers.postgres import PostgresServer
from tests.support.web.api import Served, make_tokens, served


@pytest.fixture(scope="package")
def dashboard_dsns(postgres18_server: PostgresServer) -> Iterator[dict[str, str]]:
    """Yield the DSNs of a shared ledger. Tests may change only its tokens."""
    yield from create_dashboard_database(postgres18_server)


@pytest.fixture(scope="package")
def dashboard_tokens(dashboard_dsns: dict[str, str]) -> Mapping[Role, str]:
    """Create a token for each role."""
    return asyncio.run(make_tokens(dashboard_dsns))


@pytest.fixture
async def site(dashboard_dsns: dict[str, str], dashboard_tokens: Mapping[Role, str]) -> AsyncIterator[Served]:
    async with served(dashboard_dsns, tokens=dashboard_tokens) as server:
        yield server
