"""The long-running worker: claims on demand, health, restarts and waiting for it."""

import asyncio
import errno
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from structlog.testing import capture_logs

from consumers.writer.control import wait_for_any
from consumers.writer.settings import Failpoint, WriterHooks
from consumers.writer.worker import Worker
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError, UnavailableError
from ledger.database.errors import LedgerUnavailableError
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.responses import ResponseCause
from ledger.store.workers import WorkerQueries
from tests.support.fakes.scripted_destination import ScriptedDestination, refused, unknown
from tests.support.harness.writer import RUN, Harness, serving, wait_until_applied, wait_until_idle
from tests.support.plans.committed import tag
from tests.support.waiting import until, until_true


def create_neighbour(harness: Harness) -> Harness:
    return replace(
        harness, branch=f"{harness.branch}-2", root=harness.root / "2", scripted=ScriptedDestination(), changes={}
    )


@pytest.mark.rules("G10")
async def test_idle_worker_records_its_policy_holds_no_lease_and_wakes_for_a_commit(harness: Harness) -> None:
    harness.changes |= {"max_deletes": 7, "poll_interval": 600.0}
    async with serving(harness) as worker:
        await wait_until_idle(harness)
        assert [event.kind for event in await harness.events()] == ["writer.opened", "policy.changed"]
        await harness.plan(tag("a"))
        await wait_until_applied(harness)
        await wait_until_idle(harness)
        assert worker.problems == {}
    assert (await harness.row()).writer_epoch == 2


@pytest.mark.rules("G2")
async def test_two_workers_apply_each_run_once(harness: Harness) -> None:
    async with serving(harness), serving(harness):
        for name in "abc":
            await harness.plan(tag(name), run_id=name)
            await wait_until_applied(harness, name)
    assert len(harness.scripted.received) == 3


async def test_idle_worker_checks_a_lost_write_once_it_can_and_continues_the_run(harness: Harness) -> None:
    def refuse_token() -> None:
        raise DestinationReadError("The token is invalid.", next_action="set a valid one")

    [operation_id] = await harness.plan(tag("a"))
    harness.scripted.answers[operation_id] = [unknown()]
    await harness.create_writer().drain(RUN, actor="ada")
    harness.scripted.before_open = refuse_token
    async with serving(harness) as worker:
        await until(lambda: "The token is invalid." in worker.problems.values())
        harness.scripted.before_open = None
        await wait_until_applied(harness)
    assert (await harness.kinds(RUN))[3:6] == ["run.interrupted", "write.observed", "run.resumed"]


async def test_binding_that_hangs_does_not_hold_up_another(harness: Harness) -> None:
    neighbour = create_neighbour(harness)
    (operation_id,) = await harness.plan(tag("a"))
    await neighbour.plan(tag("b"))
    harness.during(operation_id, lambda: wait_until_applied(neighbour))
    async with serving(harness, [harness.create_writer(), neighbour.create_writer()]):
        await wait_until_applied(harness)


@pytest.mark.slow
async def test_worker_does_not_announce_a_run_that_wrote_nothing(harness: Harness) -> None:
    await harness.plan(run_id="empty")
    await harness.plan(tag("a"), run_id="full")
    with capture_logs() as logs:
        async with serving(harness):
            await until(lambda: any("run full applied" in entry["event"] for entry in logs))
    assert (await harness.kinds("empty"))[-1] == "run.applied"
    assert [entry for entry in logs if "run empty" in entry["event"]] == []


@pytest.mark.rules("G4", "G11", "P142")
@pytest.mark.slow
async def test_worker_goes_on_after_a_failed_run_an_internal_error_and_a_lost_ledger(harness: Harness) -> None:
    failures = [refused(), TypeError("a defect"), LedgerUnavailableError("Gone.", next_action="wait")]
    for name, failure in zip("abc", failures, strict=True):
        (operation_id,) = await harness.plan(tag(name), run_id=name)
        harness.answer(operation_id, failure)
    with capture_logs() as logs:
        async with serving(harness) as worker:
            await wait_until_applied(harness, "c")
            await until(lambda: not worker.problems)

    assert [(await harness.kinds(name))[3] for name in "ab"] == ["run.failed", "run.interrupted"]
    assert await harness.outcomes("c") == [(0, "unknown", 1), (0, "applied", 2)]
    assert [entry["log_level"] for entry in logs if entry["event"] == "run ended"] == ["warning", "info"]
    assert "run c applied 1 change." in "\n".join(entry["event"] for entry in logs)
    assert any(entry.get("exc_info") is failures[1] for entry in logs)


@pytest.mark.rules("G10", "G11")
@pytest.mark.parametrize(
    "error",
    [ConfigurationError("The token is not set.", next_action="set it"), OSError(errno.EMFILE, "Too many open files")],
    ids=["configuration", "resources"],
)
async def test_problem_of_the_worker_refuses_no_plan_and_is_logged_once(harness: Harness, error: Exception) -> None:
    attempts: list[Exception] = []

    def fail() -> None:
        attempts.append(error)
        raise error

    await harness.plan(tag("a"))
    harness.scripted.before_open = fail
    with capture_logs() as logs:
        async with serving(harness) as worker:
            await until(lambda: len(attempts) >= 3)
            assert (list(worker.problems), await harness.steps()) == ([harness.binding], [])
            harness.scripted.before_open = None
            await wait_until_applied(harness)
    assert [entry["event"] for entry in logs if entry["log_level"] == "error"] == ["writer failed"]
    assert (await harness.row()).writer_epoch == 2


def cut_off(destination: ScriptedDestination) -> Mock:
    """Make a destination unreachable, and return a mock that counts the attempts."""
    connect = Mock(side_effect=DestinationUnavailableError("No route.", next_action="wait"))
    destination.before_open = connect
    return connect


async def wait_for_calls(mock: Mock, count: int) -> None:
    total = mock.call_count + count
    await until(lambda: mock.call_count >= total)


@pytest.mark.rules("G2", "G10")
async def test_cut_off_worker_leaves_this_run_and_the_next_to_a_healthy_one(harness: Harness) -> None:
    unreachable = ScriptedDestination()
    connect = cut_off(unreachable)
    await harness.plan(tag("a"))
    async with serving(harness, [harness.writer(unreachable)]) as worker:
        await wait_for_calls(connect, 6)
        assert not (await harness.row()).has_live_lease
        async with serving(harness):
            await wait_until_applied(harness)
        await harness.plan(tag("b"), run_id="next")
        await wait_for_calls(connect, 3)
        assert worker.problems == {harness.binding: "No route."}
    assert ((await harness.row()).writer_epoch, len(harness.scripted.received)) == (2, 1)


def deny_access(destination: ScriptedDestination, cause: ResponseCause) -> Mock:
    """Make a destination turn every read away, and return a mock that counts the attempts."""
    error = DestinationReadError("Access denied.", next_action="check the settings")
    error.cause = cause
    connect = Mock(side_effect=error)
    destination.before_open = connect
    return connect


@pytest.mark.parametrize("cause", [ResponseCause.TOKEN_REFUSED, ResponseCause.PROXY_RESPONSE])
async def test_worker_without_access_leaves_the_run_to_a_healthy_one(harness: Harness, cause: ResponseCause) -> None:
    harness.changes["poll_interval"] = 600.0
    closed = ScriptedDestination()
    deny_access(closed, cause)
    await harness.plan(tag("a"))
    async with serving(harness, [harness.writer(closed)]) as worker:
        await wait_until_idle(harness)
        assert await harness.open_commands() == ["commit"]
        assert worker.problems == {harness.binding: "Access denied."}
        async with serving(harness):
            await wait_until_applied(harness)


async def test_worker_without_access_refuses_a_run_that_no_other_takes(harness: Harness) -> None:
    async def is_refused() -> bool:
        return "plan.refused" in await harness.kinds(RUN)

    connect = deny_access(harness.scripted, ResponseCause.TOKEN_REFUSED)
    await harness.plan(tag("a"))
    async with serving(harness):
        await until_true(is_refused)
    assert connect.call_count == 2


@pytest.mark.slow
async def test_long_outage_appends_nothing_but_a_run_can_be_stopped(harness: Harness) -> None:
    async def is_stopped() -> bool:
        return await harness.open_commands() == ["commit"]

    connect = cut_off(harness.scripted)
    await harness.plan(tag("a"))
    await harness.plan(tag("b"), run_id="next")
    async with serving(harness):
        await wait_for_calls(connect, 6)
        harness.clock.offset += 86_400
        await wait_for_calls(connect, 3)
        assert (await harness.row()).writer_epoch == 1
        await harness.stop()
        await until_true(is_stopped)
        await wait_until_idle(harness)
        harness.scripted.before_open = None
        await wait_until_applied(harness, "next")
    assert ((await harness.row()).writer_epoch, len(harness.scripted.received)) == (3, 1)


@pytest.mark.slow
async def test_fault_that_no_probe_shows_releases_the_lease_ever_more_rarely(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    def reach(point: Failpoint) -> None:
        if point is Failpoint.BEFORE_ADMISSION:
            fail()

    monkeypatch.setattr("consumers.writer.worker._MAX_RETRY_DELAY", 0)  # The clock may jump during an attempt.
    fail = Mock(side_effect=UnavailableError("Out of memory.", next_action="free some"))
    writer = harness.writer(harness.scripted, hooks=WriterHooks(on_failpoint=reach))
    await harness.plan(tag("a"))
    epochs = []
    async with serving(harness, [writer]):
        for _ in range(4):
            await wait_for_calls(fail, 3)
            epochs.append((await harness.row()).writer_epoch)
            harness.clock.offset += writer.settings.lease_seconds
    assert epochs == [2, 3, 3, 4]


@pytest.mark.long
@pytest.mark.slow
async def test_writer_that_keeps_crashing_is_reported_and_backs_off(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    def crash(point: Failpoint) -> None:
        if point is Failpoint.BEFORE_PLAN_STORED:
            raise TypeError("secret text")

    delays: list[float] = []

    async def skip_wait(stop: asyncio.Event, seconds: float) -> None:
        if seconds >= 100:
            delays.append(seconds)
        if seconds < 100 or len(delays) == 4:
            await stop.wait()

    monkeypatch.setattr("consumers.writer.worker.wait_unless_stopped", skip_wait)
    monkeypatch.setattr(Worker, "_continue_runs", AsyncMock())  # Its pauses are not those of the writer.
    harness.changes["poll_interval"] = 100.0
    await harness.plan(tag("a"))
    async with serving(harness, [harness.writer(harness.scripted, hooks=WriterHooks(on_failpoint=crash))]) as worker:
        await until(lambda: len(delays) == 4)
        assert worker.problems == {harness.binding: "internal error: TypeError"}
    assert (delays, (await harness.row()).writer_epoch) == ([100, 200, 300, 300], 4)


@pytest.mark.slow
async def test_failure_is_reported_while_another_writer_holds_the_work(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_failed, is_taken, is_polling = asyncio.Event(), asyncio.Event(), asyncio.Event()

    def crash(point: Failpoint) -> None:
        if point is Failpoint.BEFORE_PLAN_STORED:
            has_failed.set()
            raise TypeError

    async def back_off(stop: asyncio.Event, seconds: float) -> None:
        await wait_for_any([stop, is_taken] if seconds >= 100 else [stop], 600)

    async def poll(events: Sequence[asyncio.Event], _seconds: float) -> None:
        is_polling.set()
        await events[0].wait()

    async def is_free() -> bool:
        return (await harness.row()).lease_owner is None

    monkeypatch.setattr("consumers.writer.worker.wait_unless_stopped", back_off)
    monkeypatch.setattr(Worker, "_continue_runs", AsyncMock())  # Its pauses are not those of the writer.
    monkeypatch.setattr("consumers.writer.worker.wait_for_any", poll)
    harness.changes["poll_interval"] = 100.0
    await harness.plan(tag("a"))
    async with serving(harness, [harness.writer(harness.scripted, hooks=WriterHooks(on_failpoint=crash))]) as worker:
        await until(has_failed.is_set)
        await until_true(is_free)
        async with harness.create_writer().claim():
            is_taken.set()
            await until(is_polling.is_set)
            assert worker.problems == {harness.binding: "internal error: TypeError"}


async def test_permanent_error_stops_its_writer_and_the_last_one_stops_the_worker(harness: Harness) -> None:
    alias = DestinationBinding(url="http://10.0.0.5", branch=harness.branch)
    await harness.ledger.bindings.register(alias)
    harness.changes["aliases"] = (alias,)
    neighbour = create_neighbour(harness)
    await neighbour.plan(tag("a"))

    async with serving(harness, [harness.create_writer(), neighbour.create_writer()]) as worker:
        await wait_until_applied(neighbour)
        await until(lambda: "alias" in worker.problems[harness.binding])
    with pytest.raises(ConfigurationError, match="alias"):
        await Worker(harness.dsn, [harness.create_writer()]).run_until(harness.ledger, asyncio.Event())


@pytest.mark.rules("G3", "G4")
async def test_shutdown_does_not_wait_for_a_destination_that_hangs(harness: Harness) -> None:
    opening = asyncio.Event()

    @asynccontextmanager
    async def hang(*_arguments: object, **_options: object) -> AsyncIterator[Any]:
        opening.set()
        yield await asyncio.Event().wait()

    await harness.plan(tag("a"))
    async with serving(harness, [harness.writer(hang)]):
        await opening.wait()
    assert (await harness.steps(), await harness.open_commands()) == ([], ["commit"])


async def test_shutdown_does_not_wait_to_remove_a_heartbeat_that_has_expired(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def hang(_worker_id: str) -> None:
        await asyncio.Event().wait()

    remove_worker = AsyncMock(side_effect=hang)
    monkeypatch.setattr(WorkerQueries, "remove", remove_worker)
    async with serving(harness):
        await wait_until_idle(harness)
        monkeypatch.setattr("consumers.writer.worker._HEARTBEAT_TTL", 0.01)
    remove_worker.assert_called_once()


async def test_read_that_keeps_timing_out_is_given_up_after_one_lease(harness: Harness) -> None:
    def time_out() -> None:
        harness.clock.offset += harness.settings.request_timeout
        connect()

    connect = cut_off(harness.scripted)
    harness.scripted.before_open = time_out
    harness.changes["read_attempts"] = 4
    await harness.plan(tag("a"))
    with pytest.raises(DestinationUnavailableError):
        await harness.drain()
    assert connect.call_count == 2


async def test_worker_enforces_the_policy_of_a_later_worker_and_warns(harness: Harness) -> None:
    harness.changes |= {"max_deletes": 7}
    async with serving(harness):
        await wait_until_idle(harness)
        harness.changes |= {"max_deletes": 3}
        async with serving(harness) as later:
            await until(lambda: not later.problems)
        with capture_logs() as logs:
            await harness.plan(tag("a"))
            await wait_until_applied(harness)
    _, policy = await harness.ledger.policies.get_last((await harness.row()).id)
    assert policy.max_deletes == 3
    assert "max_deletes" in [entry.get("settings") for entry in logs]
