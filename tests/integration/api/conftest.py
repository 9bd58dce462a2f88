"""Fixtures that serve the API on a recorded ledger."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from ledger.app.settings import Settings
from tests.support.ledgers.audit_scenario import create_audit_database
from tests.support.ledgers.recorded_runs import Recorder, make_plan, recorder
from tests.support.servers.postgres import PostgresServer
from tests.support.web.api import Served, served


@pytest.fixture
async def recording(postgres18_ledger_dsns: dict[str, str]) -> AsyncIterator[Recorder]:
    async with recorder(postgres18_ledger_dsns) as recorded:
        yield recorded


@pytest.fixture
async def api(postgres18_ledger_dsns: dict[str, str], recording: Recorder, tmp_path: Path) -> AsyncIterator[Served]:
    """Serve a ledger with an applied, an interrupted and a queued run."""
    await record_sample_runs(recording)
    async with served(postgres18_ledger_dsns, settings=Settings(cache_dir=tmp_path / "runs")) as server:
        yield server


@pytest.fixture
def audit_dsns(postgres18_server: PostgresServer) -> Iterator[dict[str, str]]:
    """Yield the DSNs of a fresh copy of the audit scenario."""
    yield from create_audit_database(postgres18_server)


async def record_sample_runs(recording: Recorder) -> None:
    """Record ``run-1`` as applied, ``run-2`` as interrupted at its second operation and ``run-3`` as queued."""
    await recording.whole_run(make_plan("run-1"))
    broken = make_plan("run-2", creates=4, deletes=2, source="device-library")
    await recording.commit(broken)
    await recording.started(broken)
    await recording.outcome(broken, 0, "applied")
    await recording.outcome(broken, 1, "unknown")
    await recording.ended(broken, "run.interrupted")
    await recording.commit(make_plan("run-3", creates=1), store=False)
