"""A writer that waits for a busy Infrahub, and what ends that wait."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from consumers.writer.lease import LeaseKeeper
from consumers.writer.run import RunOutcome
from ledger.core.principal import Principal
from ledger.store.ledger import Ledger
from scripts.servers.sandbox.faults import ActiveFault, FaultAnswer, FaultRule
from tests.support.harness.real_writer import TOKEN, RealWriter
from tests.support.plans.operations import create
from tests.support.plans.sandbox_schema import sandbox_schema
from tests.support.servers.sandbox import RunningSandbox

RUN = "run"


@pytest.fixture
async def real(private_dsns: dict[str, str], tmp_path: Path) -> AsyncIterator[RealWriter]:
    dsn = private_dsns["writer"]
    with RunningSandbox(sandbox_schema(), token=TOKEN) as sandbox:
        async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
            yield RealWriter(dsn=dsn, ledger=ledger, sandbox=sandbox, branch="main", root=tmp_path)


async def start_shed_write(
    real: RealWriter, shutdown: asyncio.Event | None = None
) -> tuple[asyncio.Task[RunOutcome], ActiveFault]:
    """Start a run whose only write is shed once. The refusal is held until the caller releases it."""
    await real.commit(RUN, [create("LabTag", {"name": "red"}, {"name": "red"})])
    fault = real.sandbox.faults.add(FaultRule(answer=FaultAnswer.SHED_429, hold="before-answer"))
    run = asyncio.create_task(real.writer().drain(RUN, actor="ada", shutdown=shutdown))
    assert await asyncio.to_thread(fault.wait_reached, 60)
    return run, fault


async def assert_refused_without_doubt(real: RealWriter) -> None:
    assert len(real.sent()) == 1
    assert (await real.body(RUN, "operation.unknown"))["http_status"] == 429
    row = await real.ledger.bindings.get(real.binding)
    assert row is not None
    assert row.in_flight is None
    assert row.settle_for == 0


async def test_write_that_succeeds_after_the_wait_has_one_outcome(real: RealWriter) -> None:
    run, fault = await start_shed_write(real)
    fault.release()
    await run
    assert await real.outcomes(RUN) == [(0, "applied", 1)]


async def test_shutdown_ends_the_wait_and_the_next_writer_continues(real: RealWriter) -> None:
    real.changes["settle_seconds"] = 600
    shutdown = asyncio.Event()
    run, fault = await start_shed_write(real, shutdown)
    shutdown.set()
    fault.release()
    assert (await run).ending == "left_open"
    await assert_refused_without_doubt(real)
    assert (await real.writer().drain(RUN, actor="ada")).ending == "run.applied"


async def test_stop_command_ends_the_wait(real: RealWriter) -> None:
    real.changes["settle_seconds"] = 600
    run, fault = await start_shed_write(real)
    await real.stop(RUN)
    fault.release()
    assert (await run).ending == "run.interrupted"
    await assert_refused_without_doubt(real)
    assert await real.ledger.inbox.list_open_commands(await real.binding_id()) == []


async def test_write_is_not_sent_again_during_a_freeze(real: RealWriter) -> None:
    real.changes["settle_seconds"] = 600
    run, fault = await start_shed_write(real)
    await real.ledger.freezes.freeze(await real.binding_id(), Principal(name="grace"), "INC-1")
    fault.release()
    assert (await run).ending == "left_open"
    await assert_refused_without_doubt(real)


@pytest.mark.rules("G2")
async def test_lease_that_runs_short_during_the_wait_keeps_the_refusal(
    real: RealWriter, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def renew_again(_keeper: LeaseKeeper) -> None:
        monkeypatch.undo()

    run, fault = await start_shed_write(real)
    monkeypatch.setattr(LeaseKeeper, "seconds_left", 1.0)
    monkeypatch.setattr(LeaseKeeper, "_renew", renew_again)
    fault.release()
    assert (await run).ending == "run.applied"
    assert (await real.body(RUN, "operation.unknown"))["http_status"] == 429
