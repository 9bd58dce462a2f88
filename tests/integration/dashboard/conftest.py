"""The pages over the shown ledger, spoken to without a socket."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator, Mapping

import pytest

from ledger.app.tokens import Role
from tests.support.ledgers.dashboard_scenario import create_dashboard_database
from tests.support.servers.postgres import PostgresServer
from tests.support.web.api import Served, make_tokens, served


@pytest.fixture(scope="package")
def shown_dsns(postgres18_server: PostgresServer) -> Iterator[dict[str, str]]:
    """A ledger that no test of this package changes, but for its tokens."""
    yield from create_dashboard_database(postgres18_server)


@pytest.fixture(scope="package")
def shown_tokens(shown_dsns: dict[str, str]) -> Mapping[Role, str]:
    """A token for each role."""
    return asyncio.run(make_tokens(shown_dsns))


@pytest.fixture
async def site(shown_dsns: dict[str, str], shown_tokens: Mapping[Role, str]) -> AsyncIterator[Served]:
    async with served(shown_dsns, tokens=shown_tokens) as opened:
        yield opened
