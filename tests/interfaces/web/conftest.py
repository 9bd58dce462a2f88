"""Servers on the recorded scenario. They are shared, so their tests run on one event loop."""

from collections.abc import AsyncIterator, Iterator

import pytest
import pytest_asyncio

from ledger.app.context import Context
from ledger.app.settings import DestinationSettings, Settings
from ledger.store.ledger import Ledger
from tests.support.ledgers.recorded_runs import BINDING, recorder
from tests.support.ledgers.store import connection_to, expire_lease
from tests.support.servers.postgres import PostgresServer
from tests.support.web.api import Served, served
from tests.support.web.scenario import create_dashboard_database
from tests.support.web.sites import WritableSite, copy_database


@pytest.fixture(scope="package")
def scenario_dsns(postgres: PostgresServer) -> Iterator[dict[str, str]]:
    """Yield the DSNs of the scenario. Tests may change only its tokens."""
    yield from create_dashboard_database(postgres)


@pytest_asyncio.fixture(scope="package", loop_scope="session")
async def site(scenario_dsns: dict[str, str], tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Served]:
    """Serve the scenario, read-only."""
    async with served(scenario_dsns, settings=Settings(cache_dir=tmp_path_factory.mktemp("runs"))) as server:
        yield server


@pytest_asyncio.fixture(scope="package", loop_scope="session")
async def writable(postgres: PostgresServer, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[WritableSite]:
    """Serve a second copy of the scenario, of which only the first destination is declared."""
    destination = DestinationSettings(url=BINDING.url, branch=BINDING.branch)
    settings = Settings(destination=(destination,), cache_dir=tmp_path_factory.mktemp("runs"))
    with copy_database(postgres) as dsns:
        async with connection_to(dsns["admin"]) as admin:
            await expire_lease(admin, 1)
        async with recorder(dsns) as recording, await Ledger.open(dsns["writer"], allow_unsafe_fsync=True) as ledger:
            commands = Context(settings, ledger=ledger)
            async with served(dsns, commands=commands, settings=settings) as server:
                yield WritableSite(server, recording, dsns)
