"""Servers on the recorded scenario. They are shared, so their tests run on one event loop."""

from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import pytest
import pytest_asyncio

from ledger.app.context import Context
from ledger.app.settings import DestinationSettings, Settings
from ledger.store.inbox import RunCommand
from ledger.store.ledger import Ledger
from tests.interfaces.web.scenario import create_dashboard_database
from tests.support.ledgers.recorded_runs import BINDING, Recorder, make_plan, recorder
from tests.support.ledgers.store import connection_to, expire_lease
from tests.support.servers.postgres import PostgresServer
from tests.support.web.api import Served, served

SHARED_LOOP = pytest.mark.asyncio(loop_scope="session")

copy_database = contextmanager(create_dashboard_database)


@pytest.fixture(scope="package")
def scenario_dsns(postgres: PostgresServer) -> Iterator[dict[str, str]]:
    """Yield the DSNs of the scenario. Tests may change only its tokens."""
    yield from create_dashboard_database(postgres)


@pytest_asyncio.fixture(scope="package", loop_scope="session")
async def site(scenario_dsns: dict[str, str], tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Served]:
    """Serve the scenario, read-only."""
    async with served(scenario_dsns, settings=Settings(cache_dir=tmp_path_factory.mktemp("runs"))) as server:
        yield server


@dataclass
class WritableSite:
    """A server that accepts commands, and a recorder that plays the writer. Each test records runs of its own."""

    server: Served
    recording: Recorder
    dsns: dict[str, str]

    async def record_interrupted_run(self, run_id: str) -> str:
        """Record a run that can be resumed, and return the path of its page."""
        plan = make_plan(run_id)
        await self.recording.commit(plan)
        await self.recording.started(plan)
        await self.recording.outcome(plan, 0, "unknown")
        await self.recording.ended(plan, "run.interrupted")
        return f"/bindings/1/runs/{run_id}"

    async def record_queued_run(self, run_id: str) -> str:
        """Record a run that can be stopped, and return the path of its page."""
        await self.recording.commit(make_plan(run_id))
        return f"/bindings/1/runs/{run_id}"

    async def list_commands(self, run_id: str, kind: str) -> list[RunCommand]:
        """Return the open commands of one kind for a run."""
        commands = await self.recording.ledger.inbox.list_open_commands(1)
        return [command for command in commands if (command.run_id, command.kind) == (run_id, kind)]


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
