"""Long-running writers and the worker that supervises them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest
from structlog.testing import capture_logs

from consumers.writer.errors import WriterConfigurationError
from consumers.writer.worker import Worker
from ledger.core.errors import ConfigurationError
from ledger.plan.model import PlannedOperation
from ledger.store.errors import LedgerUnavailableError
from tests.support.fakes.scripted_destination import refused
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import tag
from tests.support.waiting import until


async def _serve(harness: WriterHarness, condition: Callable[[], bool]) -> None:
    """Run the writer until the condition holds, then stop it."""
    stop = asyncio.Event()
    task = asyncio.create_task(harness.writer().run_until(stop))
    await until(condition)
    stop.set()
    await task


async def test_executes_commands_and_releases_lease(harness: WriterHarness) -> None:
    stop = asyncio.Event()
    task = asyncio.create_task(harness.writer().run_until(stop))
    harness.commit([tag("a")], run_id="run-1")
    await until(lambda: "run.applied" in harness.ledger.kinds("run-1"))
    harness.commit([tag("b")], run_id="run-2")
    await until(lambda: "run.applied" in harness.ledger.kinds("run-2"))
    holders = [harness.ledger.owner]
    stop.set()
    await task
    holders.append(harness.ledger.owner)
    assert [holder is not None for holder in holders] == [True, False]
    assert [event.kind for event in harness.ledger.log].count("writer.opened") == 1


async def test_standby_writer_reports_waiting(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    held = await harness.ledger.claim(1, owner="other", ttl=60, settle=0, body_host="there", body_process_id="other")
    stop = asyncio.Event()
    task = asyncio.create_task(harness.writer().run_until(stop))
    await until(lambda: any(p.phase == "claiming" and p.seconds > 0 for p in harness.shown))
    assert harness.destination.opened == 0
    await harness.ledger.release(held)
    await until(lambda: "run.applied" in harness.ledger.kinds("run-1"))
    stop.set()
    await task


async def test_standby_writer_logs_holder_once(harness: WriterHarness) -> None:
    await harness.ledger.claim(1, owner="other", ttl=60, settle=0, body_host="there", body_process_id="other")
    stop = asyncio.Event()

    def looked(times: int) -> bool:
        harness.ledger.clock.now += 0.001
        return sum(progress.phase == "claiming" for progress in harness.shown) >= times

    with capture_logs() as logs:
        task = asyncio.create_task(harness.writer().run_until(stop))
        await until(lambda: looked(3))
        harness.ledger.owner = "another"
        await until(lambda: looked(6))
        stop.set()
        await task
    # Standing by is normal, so it is not a warning.
    assert [(entry["event"], entry["log_level"]) for entry in logs] == [("waiting for the lease", "info")] * 2


@pytest.mark.rules("G11")
async def test_g11_failed_runs_are_logged_as_warnings(harness: WriterHarness) -> None:
    failing = harness.commit([tag("a")], run_id="run-1")
    harness.commit([tag("b")], run_id="run-2", commit={"config_version": "another"})
    harness.commit([tag("c")], run_id="run-3")
    harness.destination.answers = {failing[0].operation_id: [refused()]}
    with capture_logs() as logs:
        await _serve(harness, lambda: "run.applied" in harness.ledger.kinds("run-3"))
    ends = [entry for entry in logs if entry["event"] == "run ended"]
    assert [(entry["run_id"], entry["ending"], entry["log_level"]) for entry in ends] == [
        ("run-1", "run.failed", "warning"),
        ("run-2", "plan.refused", "warning"),
        ("run-3", "run.applied", "info"),
    ]
    assert ends[1]["findings"].startswith("config_version: ")


@pytest.mark.rules("G4")
async def test_g04_writer_that_lost_its_ledger_claims_again_and_resumes(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b")])
    gone = LedgerUnavailableError(
        "Simulated failure.", checked="the ledger", expected="an answer", found="none", next_action="wait"
    )

    async def lose_the_ledger(operation: PlannedOperation) -> str:
        harness.ledger.fail_next_append = [gone]
        return harness.destination.write(operation)

    harness.destination.answers = {operations[0].operation_id: [lose_the_ledger]}
    await _serve(harness, lambda: "run.applied" in harness.ledger.kinds("run-1"))
    assert harness.ledger.kinds("run-1").count("operation.unknown") == 1
    assert len(harness.destination.store) == 2


@pytest.mark.rules("P142")
async def test_worker_continues_after_internal_error(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")], run_id="run-1")
    harness.commit([tag("b")], run_id="run-2")
    harness.destination.answers = {operations[0].operation_id: [TypeError("a defect")]}
    stop = asyncio.Event()
    with capture_logs() as logs:
        task = asyncio.create_task(Worker([harness.writer()], restart_delay=0.0).run_until(stop))
        await until(lambda: "run.applied" in harness.ledger.kinds("run-2"))
        stop.set()
        await task
    assert harness.ledger.kinds("run-1")[-1] == "run.interrupted"
    (logged,) = [entry for entry in logs if entry["log_level"] == "error"]
    assert "writer failed" in logged["event"]
    assert logged["exc_info"]


async def test_bindings_are_served_independently_of_each_other(
    harness: WriterHarness, tmp_path_factory: pytest.TempPathFactory
) -> None:
    broken = WriterHarness(root=tmp_path_factory.mktemp("other"))
    held = broken.commit([tag("x")])
    hangs, never = asyncio.Event(), asyncio.Event()

    async def hang(operation: PlannedOperation) -> str:
        hangs.set()
        await never.wait()
        return broken.destination.write(operation)

    broken.destination.answers = {held[0].operation_id: [hang]}
    harness.commit([tag("a")])
    stop = asyncio.Event()
    task = asyncio.create_task(Worker([broken.writer(), harness.writer()]).run_until(stop))
    await until(lambda: hangs.is_set() and "run.applied" in harness.ledger.kinds("run-1"))
    assert broken.ledger.kinds("run-1") == ["run.started"]
    stop.set()
    never.set()
    await task
    assert broken.ledger.owner is None


async def test_idle_writer_that_lost_its_lease_claims_again(harness: WriterHarness) -> None:
    harness.changes |= {"lease_ttl": 0.03, "request_timeout": 0.01, "margin": 0.0}
    stop = asyncio.Event()
    task = asyncio.create_task(harness.writer().run_until(stop))
    await until(lambda: harness.ledger.epoch == 1)
    harness.ledger.epoch, harness.ledger.owner = 2, None
    await until(lambda: harness.ledger.epoch == 3)
    stop.set()
    await task


def _raise_configuration_error() -> None:
    raise ConfigurationError(
        "Simulated failure.", checked="the token", expected="one", found="no variable", next_action="export it"
    )


@pytest.mark.rules("G10", "G11")
async def test_g10_misconfigured_writer_refuses_no_plan(harness: WriterHarness) -> None:
    """A missing token is the writer's problem, so the commands stay open."""
    harness.commit([tag("a")])
    harness.destination.before_open = _raise_configuration_error
    stop = asyncio.Event()
    with capture_logs() as logs:
        task = asyncio.create_task(harness.writer().run_until(stop))
        await until(lambda: any(entry["log_level"] == "error" for entry in logs))
        assert harness.ledger.kinds("run-1") == []
        harness.destination.before_open = None
        await until(lambda: "run.applied" in harness.ledger.kinds("run-1"))
        stop.set()
        await task
    (reported,) = [entry for entry in logs if entry["log_level"] == "error"]
    assert "no variable" in reported["error"]
    assert [event.kind for event in harness.ledger.log].count("writer.opened") == 1


@pytest.mark.rules("G10", "G11")
async def test_g10_misconfigured_drain_leaves_commands_open(harness: WriterHarness) -> None:
    harness.commit([tag("a")], run_id="theirs")
    harness.commit([tag("b")], run_id="ours")
    harness.destination.before_open = _raise_configuration_error
    with pytest.raises(WriterConfigurationError, match="Export it"):
        await harness.drain("ours")
    assert [command.state for command in harness.ledger.commands] == ["open", "open"]
    assert harness.ledger.owner is None
