"""Ledger fixtures, recorded once per PostgreSQL version and copied for each test."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator

import pytest

from tests.support.ledgers.audit_scenario import create_audit_database
from tests.support.ledgers.inbox_scenario import record_inbox_scenario
from tests.support.ledgers.recorded_runs import Recorder, copy_scenario, make_plan, recorder
from tests.support.servers.postgres import PostgresServer


async def record_two_runs(recording: Recorder) -> None:
    """Record one applied run, and one that is interrupted, resumed and stopped."""
    await recording.whole_run(make_plan("run-1"))
    stopped = make_plan("run-2", creates=4, deletes=1, source="device-library")
    await recording.commit(stopped)
    await recording.started(stopped)
    await recording.outcome(stopped, 0, "applied")
    await recording.outcome(stopped, 1, "unknown")
    await recording.ended(stopped, "run.interrupted")
    await recording.resumed(stopped, 1)
    await recording.outcome(stopped, 1, "applied", attempt=2)
    await recording.ended(stopped, "run.stopped")


@pytest.fixture
async def recording(private_dsns: dict[str, str]) -> AsyncIterator[Recorder]:
    """Yield a recorder on a ledger that has two runs."""
    async with recorder(private_dsns) as recorded:
        await record_two_runs(recorded)
        yield recorded


@pytest.fixture
def recorded_dsns(postgres_server: PostgresServer) -> Iterator[dict[str, str]]:
    """Yield the DSNs of a ledger with two runs, on each PostgreSQL version."""
    yield from copy_scenario(postgres_server, record_two_runs)


@pytest.fixture
def scenario_dsns(postgres18_server: PostgresServer) -> Iterator[dict[str, str]]:
    """Yield the DSNs of a ledger with the audit scenario."""
    yield from create_audit_database(postgres18_server)


@pytest.fixture
def inbox_dsns(postgres18_server: PostgresServer) -> Iterator[dict[str, str]]:
    """Yield the DSNs of a ledger with the inbox scenario."""
    yield from copy_scenario(postgres18_server, record_inbox_scenario)
