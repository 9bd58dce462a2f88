"""Long-running writers and the worker that supervises them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest
from structlog.testing import capture_logs

from consumers.writer.state.errors import WriterConfigurationError
from consumers.writer.worker import Worker
from ledger.core.errors import ConfigurationError
from ledger.plan.format.model import PlannedOperation
from ledger.store.db.errors import LedgerUnavailableError
from tests.support.fakes.scripted_destination import refused
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import tag
from tests.support.waiting import until


async def _serve(bench: WriterHarness, condition: Callable[[], bool]) -> None:
    """Run the writer until the condition holds, then stop it."""
    stop = asyncio.Event()
    task = asyncio.create_task(bench.writer().run_until(stop))
    await until(condition)
    stop.set()
    await task


async def test_executes_commands_and_releases_lease(bench: WriterHarness) -> None:
    stop = asyncio.Event()
    task = asyncio.create_task(bench.writer().run_until(stop))
    bench.commit([tag("a")], run_id="run-1")
    await until(lambda: "run.applied" in bench.ledger.kinds("run-1"))
    bench.commit([tag("b")], run_id="run-2")
    await until(lambda: "run.applied" in bench.ledger.kinds("run-2"))
    holders = [bench.ledger.owner]
    stop.set()
    await task
    holders.append(bench.ledger.owner)
    assert [holder is not None for holder in holders] == [True, False]
    assert [event.kind for event in bench.ledger.log].count("writer.opened") == 1


async def test_standby_writer_reports_waiting(bench: WriterHarness) -> None:
    bench.commit([tag("a")])
    held = await bench.ledger.claim(1, owner="other", ttl=60, settle=0, body_host="there", body_process_id="other")
    stop = asyncio.Event()
    task = asyncio.create_task(bench.writer().run_until(stop))
    await until(lambda: any(p.phase == "claiming" and p.seconds > 0 for p in bench.shown))
    assert bench.destination.opened == 0
    await bench.ledger.release(held)
    await until(lambda: "run.applied" in bench.ledger.kinds("run-1"))
    stop.set()
    await task


async def test_standby_writer_logs_holder_once(bench: WriterHarness) -> None:
    await bench.ledger.claim(1, owner="other", ttl=60, settle=0, body_host="there", body_process_id="other")
    stop = asyncio.Event()

    def looked(times: int) -> bool:
        bench.ledger.clock.now += 0.001
        return sum(progress.phase == "claiming" for progress in bench.shown) >= times

    with capture_logs() as logs:
        task = asyncio.create_task(bench.writer().run_until(stop))
        await until(lambda: looked(3))
        bench.ledger.owner = "another"
        await until(lambda: looked(6))
        stop.set()
        await task
    # Standing by is normal, so it is not a warning.
    assert [(entry["event"], entry["log_level"]) for entry in logs] == [("not writing now", "info")] * 2


@pytest.mark.rules("G11")
async def test_g11_failed_runs_are_logged_as_warnings(bench: WriterHarness) -> None:
    failing = bench.commit([tag("a")], run_id="run-1")
    bench.commit([tag("b")], run_id="run-2", commit={"config_version": "another"})
    bench.commit([tag("c")], run_id="run-3")
    bench.destination.answers = {failing[0].operation_id: [refused()]}
    with capture_logs() as logs:
        await _serve(bench, lambda: "run.applied" in bench.ledger.kinds("run-3"))
    ends = [entry for entry in logs if entry["event"] == "a run has ended"]
    assert [(entry["run_id"], entry["ending"], entry["log_level"]) for entry in ends] == [
        ("run-1", "run.failed", "warning"),
        ("run-2", "plan.refused", "warning"),
        ("run-3", "run.applied", "info"),
    ]
    assert ends[1]["findings"].startswith("config_version: ")


@pytest.mark.rules("G4")
async def test_g04_a_writer_that_lost_its_ledger_claims_again_and_resumes(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a"), tag("b")])
    gone = LedgerUnavailableError(checked="the ledger", expected="an answer", found="none", next_action="wait")

    async def lose_the_ledger(operation: PlannedOperation) -> str:
        bench.ledger.fail_next_append = [gone]
        return bench.destination.write(operation)

    bench.destination.answers = {operations[0].operation_id: [lose_the_ledger]}
    await _serve(bench, lambda: "run.applied" in bench.ledger.kinds("run-1"))
    assert bench.ledger.kinds("run-1").count("operation.unknown") == 1
    assert len(bench.destination.store) == 2


@pytest.mark.rules("P142")
async def test_worker_continues_after_internal_error(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a")], run_id="run-1")
    bench.commit([tag("b")], run_id="run-2")
    bench.destination.answers = {operations[0].operation_id: [TypeError("a defect")]}
    stop = asyncio.Event()
    with capture_logs() as logs:
        task = asyncio.create_task(Worker([bench.writer()], restart_delay=0.0).run_until(stop))
        await until(lambda: "run.applied" in bench.ledger.kinds("run-2"))
        stop.set()
        await task
    assert bench.ledger.kinds("run-1")[-1] == "run.interrupted"
    (logged,) = [entry for entry in logs if entry["log_level"] == "error"]
    assert "defect" in logged["event"]
    assert logged["exc_info"]


async def test_bindings_are_served_independently_of_each_other(
    bench: WriterHarness, tmp_path_factory: pytest.TempPathFactory
) -> None:
    broken = WriterHarness(root=tmp_path_factory.mktemp("other"))
    held = broken.commit([tag("x")])
    hangs, never = asyncio.Event(), asyncio.Event()

    async def hang(operation: PlannedOperation) -> str:
        hangs.set()
        await never.wait()
        return broken.destination.write(operation)

    broken.destination.answers = {held[0].operation_id: [hang]}
    bench.commit([tag("a")])
    stop = asyncio.Event()
    task = asyncio.create_task(Worker([broken.writer(), bench.writer()]).run_until(stop))
    await until(lambda: hangs.is_set() and "run.applied" in bench.ledger.kinds("run-1"))
    assert broken.ledger.kinds("run-1") == ["run.started"]
    stop.set()
    never.set()
    await task
    assert broken.ledger.owner is None


async def test_an_idle_writer_that_lost_its_lease_claims_again(bench: WriterHarness) -> None:
    bench.changes |= {"lease_ttl": 0.03, "request_timeout": 0.01, "margin": 0.0}
    stop = asyncio.Event()
    task = asyncio.create_task(bench.writer().run_until(stop))
    await until(lambda: bench.ledger.epoch == 1)
    bench.ledger.epoch, bench.ledger.owner = 2, None
    await until(lambda: bench.ledger.epoch == 3)
    stop.set()
    await task


def _raise_configuration_error() -> None:
    raise ConfigurationError(checked="the token", expected="one", found="no variable", next_action="export it")


@pytest.mark.rules("G10", "G11")
async def test_g10_misconfigured_writer_refuses_no_plan(bench: WriterHarness) -> None:
    """A missing token is the writer's problem, so the commands stay open."""
    bench.commit([tag("a")])
    bench.destination.before_open = _raise_configuration_error
    stop = asyncio.Event()
    with capture_logs() as logs:
        task = asyncio.create_task(bench.writer().run_until(stop))
        await until(lambda: any(entry["log_level"] == "error" for entry in logs))
        assert bench.ledger.kinds("run-1") == []
        bench.destination.before_open = None
        await until(lambda: "run.applied" in bench.ledger.kinds("run-1"))
        stop.set()
        await task
    (told,) = [entry for entry in logs if entry["log_level"] == "error"]
    assert "no variable" in told["error"]
    assert [event.kind for event in bench.ledger.log].count("writer.opened") == 1


@pytest.mark.rules("G10", "G11")
async def test_g10_misconfigured_drain_leaves_commands_open(bench: WriterHarness) -> None:
    bench.commit([tag("a")], run_id="theirs")
    bench.commit([tag("b")], run_id="ours")
    bench.destination.before_open = _raise_configuration_error
    with pytest.raises(WriterConfigurationError, match="export it"):
        await bench.drain("ours")
    assert [order.state for order in bench.ledger.orders] == ["open", "open"]
    assert bench.ledger.owner is None
