"""Ledgers with the audit scenario, which is recorded once per test run."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from ledger.audit.integrity.keys import KeyFolder
from ledger.database.log import BindingRow
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_scenario import create_audit_database
from tests.support.ledgers.recorded_runs import Recorder, recorder
from tests.support.servers.postgres import PostgresServer


@pytest.fixture(scope="session")
def scenario_dsns(postgres: PostgresServer) -> Iterator[dict[str, str]]:
    """Yield the DSNs of the scenario that all tests share. They must not change it."""
    yield from create_audit_database(postgres)


@pytest.fixture
def copy_dsns(postgres: PostgresServer) -> Iterator[dict[str, str]]:
    """Yield the DSNs of a copy of the scenario, which the test can change."""
    yield from create_audit_database(postgres)


@pytest.fixture
async def ledger(scenario_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    """Yield the shared scenario, opened with the reader role."""
    async with await Ledger.open(scenario_dsns["reader"], allow_unsafe_fsync=True) as opened:
        yield opened


@pytest.fixture
async def row(ledger: Ledger) -> BindingRow:
    """Return the binding of the shared scenario."""
    [binding] = await ledger.bindings.list_all()
    return binding


@pytest.fixture
async def projected(scenario_dsns: dict[str, str], ledger: Ledger) -> Ledger:
    """Return the shared scenario with current projections, opened with the reader role."""
    if any((await ledger.projections.get_lags()).values()):
        async with await Ledger.open(scenario_dsns["writer"], allow_unsafe_fsync=True) as writer:
            await writer.projections.catch_up()
    return ledger


@pytest.fixture
async def copy(copy_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    """Yield the copy of the scenario, opened with the writer role."""
    async with await Ledger.open(copy_dsns["writer"], allow_unsafe_fsync=True) as opened:
        yield opened


@pytest.fixture
async def recording(private_dsns: dict[str, str]) -> AsyncIterator[Recorder]:
    """Yield a recorder on an empty ledger."""
    async with recorder(private_dsns) as opened:
        yield opened


@pytest.fixture
def keys(tmp_path: Path) -> KeyFolder:
    """Return a folder with the key ``audit``."""
    folder = KeyFolder(tmp_path / "keys")
    folder.create("audit")
    return folder
