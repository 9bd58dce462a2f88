"""A registered binding with a writer, on each supported version of PostgreSQL."""

from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from ledger.core.binding import DestinationBinding
from ledger.database.log import Lease
from ledger.database.migrate import migrate
from ledger.store.append import WriterStore
from ledger.store.ledger import Ledger
from tests.support.ledgers.store import claim, connection_to, open_writer
from tests.support.servers.postgres import PostgresServer, run_in_thread


@pytest.fixture(
    scope="session",
    params=[pytest.param("15", marks=pytest.mark.postgres15), pytest.param("18", marks=pytest.mark.slow)],
    ids="pg{}".format,
)
def server(request: pytest.FixtureRequest) -> Iterator[PostgresServer]:
    """Yield a cluster of the oldest and then the newest supported version."""
    if request.param == "18":
        yield request.getfixturevalue("postgres")
    else:
        oldest = PostgresServer.start(request.param)
        yield oldest
        oldest.stop()


@pytest.fixture(scope="session")
def dsns(server: PostgresServer) -> dict[str, str]:
    """Return the DSNs of a ledger that the tests of this folder share."""
    dsns = server.get_dsns(server.create_ledger())
    run_in_thread(migrate(dsns["admin"]))  # A template does not copy the privileges on the database itself.
    return dsns


@pytest.fixture
async def ledger(dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(dsns["writer"], allow_unsafe_fsync=True) as ledger:
        yield ledger


@pytest.fixture
async def admin(dsns: dict[str, str]) -> AsyncIterator[Any]:
    async with connection_to(dsns["admin"]) as connection:
        yield connection


@pytest.fixture
async def binding_id(ledger: Ledger, binding: DestinationBinding) -> int:
    return await ledger.bindings.register(binding)


@pytest.fixture
async def writer(dsns: dict[str, str]) -> AsyncIterator[WriterStore]:
    async with open_writer(dsns["writer"]) as store:
        yield store


@pytest.fixture
async def lease(writer: WriterStore, binding_id: int) -> Lease:
    return await claim(writer, binding_id)
