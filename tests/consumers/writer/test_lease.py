"""The lease, the check before each request, and the takeover from a dead writer (G2, G4)."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import pytest

from consumers.writer.lease import LeaseExpiringError, LeaseGuard, LeaseLostError, run_to_completion
from consumers.writer.settings import Failpoint, WriterTimeouts
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError
from ledger.database.errors import (
    FencedError,
    IntegrityError,
    LeaseHeldError,
    LedgerSetupError,
    LedgerUnavailableError,
    SettlePeriodError,
    StoreError,
)
from ledger.database.log import InFlight, Lease
from ledger.events.commit import Policy
from ledger.plan.model import PlannedOperation
from ledger.store.append import WriterStore
from tests.support.fakes.scripted_destination import Answer, refused
from tests.support.harness.writer import RUN, Harness
from tests.support.ledgers.store import connection_to, expire_lease
from tests.support.plans.committed import tag
from tests.support.plans.operations import step
from tests.support.proxies.transaction_pooler import transaction_pooler
from tests.support.waiting import until

RAPID_RENEWAL = {"lease_ttl": 0.06, "request_timeout": 0.01, "margin": 0.0}
OUTAGE = LedgerUnavailableError("Simulated outage.", next_action="wait")


@pytest.fixture(autouse=True)
def _use_round_times(harness: Harness) -> None:
    """Make a request need 250 s of a lease of 600 s, so that only the test's clock uses the lease up."""
    harness.changes |= {"lease_ttl": 600.0, "request_timeout": 200.0, "margin": 50.0}


class Renewals:
    """Counts the renewals, and fails them with ``error`` if that is set."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.count = 0
        self.error: Exception | None = None
        renew = WriterStore.renew

        async def count_and_renew(store: WriterStore, lease: Lease) -> None:
            self.count += 1
            if self.error is not None:
                raise self.error
            await renew(store, lease)

        monkeypatch.setattr(WriterStore, "renew", count_and_renew)


@pytest.fixture
def renewals(monkeypatch: pytest.MonkeyPatch) -> Renewals:
    return Renewals(monkeypatch)


@pytest.fixture
async def admin(ledger_dsns: dict[str, str]) -> AsyncIterator[Any]:
    async with connection_to(ledger_dsns["admin"]) as connection:
        yield connection


def stall_then_send(harness: Harness, seconds: float) -> Answer:
    """Return an answer that lets time pass and then sends a second request."""

    async def answer(operation: PlannedOperation) -> str:
        harness.clock.offset += seconds
        assert harness.scripted.guard is not None
        harness.scripted.guard.before_send()
        return harness.scripted.write(operation)

    return answer


def stall(harness: Harness, point: Failpoint, seconds: float) -> None:
    def jump() -> None:
        harness.clock.offset += seconds

    harness.at_failpoint[point] = jump


@pytest.mark.rules("G2", "G11")
async def test_second_writer_is_told_who_holds_the_lease_and_does_nothing(harness: Harness) -> None:
    await harness.plan(tag("a"))
    async with harness.create_writer().claim():
        head = await harness.head()
        with pytest.raises(LeaseHeldError) as held:
            await harness.drain()
    assert held.value.facts["host"] in held.value.message
    assert (await harness.head(), harness.scripted.opened) == (head, 0)


@pytest.mark.rules("G2")
async def test_request_must_fit_into_the_lease_counted_from_before_the_claim(harness: Harness) -> None:
    stall(harness, Failpoint.AFTER_CLAIM, 300)
    async with harness.create_writer().claim() as session:
        guard = LeaseGuard(session.keeper)
        guard.before_send()
        harness.clock.offset += 51
        with pytest.raises(LeaseExpiringError):
            guard.before_send()


@pytest.mark.rules("G2")
async def test_deadline_counts_from_before_a_slow_renewal(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    async def renew_slowly(_store: WriterStore, _lease: Lease) -> None:
        harness.clock.offset += 100

    monkeypatch.setattr(WriterStore, "renew", renew_slowly)
    async with harness.create_writer().claim() as session:
        harness.clock.offset += 300
        await session.keeper.renew_if_needed()
        assert 400 < session.keeper.seconds_left <= 500


async def test_cancellation_while_renewal_stops_is_not_lost(harness: Harness) -> None:
    async def hold_lease() -> None:
        async with harness.create_writer().claim():
            asyncio.get_running_loop().call_soon(task.cancel)

    task = asyncio.create_task(hold_lease())
    with pytest.raises(asyncio.CancelledError):
        await task
    async with harness.create_writer().claim():  # The lease was released all the same.
        pass


async def test_fenced_close_of_a_command_loses_the_lease(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(*_arguments: object, **_options: object) -> None:
        raise FencedError("Simulated takeover.", next_action="wait")

    async with harness.create_writer().claim() as session:
        monkeypatch.setattr(WriterStore, "append", refuse)
        with pytest.raises(FencedError):
            await session.keeper.close_command(1)
        with pytest.raises(LeaseLostError):
            session.keeper.raise_if_lost()


@pytest.mark.parametrize(("timeout", "ttl", "seconds"), [(30, None, 60), (150, None, 180), (50, 70, 70), (50, 56, 60)])
def test_lease_follows_the_timeout_unless_it_is_set(timeout: float, ttl: float | None, seconds: float) -> None:
    assert WriterTimeouts(request_timeout=timeout, lease_ttl=ttl).lease_seconds == seconds


@pytest.mark.parametrize("ttl", [None, 250.001, 300.0])
async def test_request_may_start_just_before_each_renewal(
    harness: Harness, monkeypatch: pytest.MonkeyPatch, ttl: float | None
) -> None:
    harness.changes["lease_ttl"] = ttl
    sleeps: asyncio.Queue[float] = asyncio.Queue()
    wake = asyncio.Semaphore(0)

    async def sleep(seconds: float) -> None:
        sleeps.put_nowait(seconds)
        await wake.acquire()

    now = 0.0
    monkeypatch.setattr("consumers.writer.lease.asyncio", SimpleNamespace(**vars(asyncio) | {"sleep": sleep}))
    for module in ("lease", "writer"):
        monkeypatch.setattr(f"consumers.writer.{module}.read_clock", lambda: now)
    async with harness.create_writer().claim() as session:
        for _ in range(4):
            now += await sleeps.get() + 1  # A renewal takes time too.
            LeaseGuard(session.keeper).before_send(write=False)
            wake.release()


def test_lease_must_be_longer_than_a_request(harness: Harness) -> None:
    harness.changes["lease_ttl"] = 250.0
    with pytest.raises(ValueError, match="lease_ttl"):
        harness.create_writer()


@pytest.mark.rules("G2")
async def test_client_whose_timeout_exceeds_the_writers_sends_nothing(harness: Harness) -> None:
    await harness.plan(tag("a"))
    harness.scripted.request_timeout = 200.5
    with pytest.raises(ConfigurationError, match="same timeout"):
        await harness.drain()
    assert (harness.scripted.received, await harness.open_commands()) == ([], ["commit"])


@pytest.mark.rules("G2")
async def test_alias_with_its_own_binding_blocks_the_claim(harness: Harness) -> None:
    alias = DestinationBinding(url="http://10.0.0.5:8000", branch=harness.branch)
    await harness.ledger.bindings.register(alias)
    harness.changes["aliases"] = (alias,)
    with pytest.raises(ConfigurationError, match="declared as an alias"):
        await harness.drain()
    assert await harness.head() == 0


@pytest.mark.rules("G2")
async def test_renewal_is_retried_until_the_deadline(harness: Harness, renewals: Renewals) -> None:
    harness.changes |= RAPID_RENEWAL
    renewals.error = StoreError("Simulated failure.", next_action="wait")

    def turn_clock_back() -> None:
        harness.clock.offset -= 1000

    harness.at_failpoint[Failpoint.AFTER_CLAIM] = turn_clock_back
    async with harness.create_writer().claim() as session:
        await until(lambda: renewals.count >= 3)
        session.keeper.raise_if_lost()
        harness.clock.offset += 2000
        await until(lambda: is_lost(session))


@pytest.mark.rules("G2")
async def test_renewal_notices_another_writer(harness: Harness, admin: Any) -> None:
    harness.changes |= RAPID_RENEWAL
    async with harness.create_writer().claim() as session:
        await admin.execute("update ledger.binding set lease_owner = 'other' where id = $1", session.binding_id)
        await until(lambda: is_lost(session))
        with pytest.raises(LeaseLostError):
            LeaseGuard(session.keeper).before_send()
    assert (await harness.row()).lease_owner == "other"


def is_lost(session: Any) -> bool:
    try:
        session.keeper.raise_if_lost()
    except LeaseLostError:
        return True
    return False


@pytest.mark.rules("G2")
async def test_writer_that_lost_its_lease_unnoticed_is_fenced_at_its_next_append(harness: Harness, admin: Any) -> None:
    heads: list[int] = []

    async def take_over() -> None:
        await expire_lease(admin, await harness.binding_id())
        async with harness.writer(harness.scripted).claim():
            heads.append(await harness.head())

    planned = await harness.plan(tag("a"), tag("b"))
    harness.during(planned[0], take_over)
    with pytest.raises(FencedError):
        await harness.drain()
    assert (harness.scripted.received, [await harness.head()]) == (planned[:1], heads)


@pytest.mark.rules("G2")
async def test_request_waits_for_the_renewal_of_a_short_lease(harness: Harness, renewals: Renewals) -> None:
    planned = await harness.plan(tag("a"))
    stall(harness, Failpoint.BEFORE_DISPATCH, 500)
    await harness.drain()
    assert (renewals.count, harness.scripted.received) == (1, planned)
    assert await harness.outcomes(RUN) == [(0, "applied", 1)]


@pytest.mark.rules("G2")
@pytest.mark.parametrize(("seconds", "sends"), [(200, True), (500, False)])
async def test_failed_renewal_blocks_a_request_only_if_that_does_not_fit(
    harness: Harness, renewals: Renewals, seconds: int, sends: bool
) -> None:
    await harness.plan(tag("a"))
    renewals.error = OUTAGE
    stall(harness, Failpoint.AFTER_RUN_STARTED, seconds)
    with suppress(LeaseLostError):
        await harness.drain()
    assert (renewals.count, bool(harness.scripted.received)) == (1, sends)


@pytest.mark.rules("G2", "G5")
async def test_lease_is_renewed_between_operations_rather_than_during_one(harness: Harness) -> None:
    planned = await harness.plan(tag("a"), tag("b"))
    harness.answer(planned[0], stall_then_send(harness, 300))
    harness.answer(planned[1], stall_then_send(harness, 100))
    assert (await harness.drain()).ending == "run.applied"


@pytest.mark.rules("G2", "G5")
@pytest.mark.parametrize(
    ("reads_first", "stalls", "sent"), [(False, 1, True), (True, 1, None), (True, 3, False)], ids=str
)
async def test_blocked_attempt_starts_again_only_if_it_has_not_written(
    harness: Harness, reads_first: bool, stalls: int, sent: bool | None
) -> None:
    (operation_id,) = await harness.plan(tag("a"))
    harness.scripted.reads_first = reads_first
    harness.answer(operation_id, *[stall_then_send(harness, 500)] * stalls)
    await harness.drain()
    if sent is None:
        assert await harness.outcomes(RUN) == [(0, "applied", 1)]
    else:
        body = await harness.last("operation.unknown")
        assert (body["error"], body["sent"]) == ("LeaseExpiringError", sent)


@pytest.mark.rules("G2", "G4", "G7")
async def test_lease_does_not_depend_on_a_database_session(harness: Harness, admin: Any) -> None:
    async def end_sessions() -> None:
        await admin.execute(
            "select pg_terminate_backend(pid, 5000) from pg_stat_activity"
            " where datname = current_database() and application_name = 'apply-ledger writer'"
        )
        with pytest.raises(LeaseHeldError):
            await harness.drain()

    planned = await harness.plan(tag("a"), tag("b"))
    harness.during(planned[0], end_sessions)
    await harness.drain()
    assert await harness.outcomes(RUN) == [(0, "applied", 1), (1, "applied", 1)]


@pytest.mark.rules("G2")
async def test_lease_works_behind_a_transaction_pooler_that_keeps_prepared_statements(harness: Harness) -> None:
    async def claim_again() -> None:
        with pytest.raises(LeaseHeldError):
            await harness.writer(harness.scripted, dsn=dsn).drain(RUN, actor="grace")

    planned = await harness.plan(tag("a"), tag("b"))
    harness.during(planned[0], claim_again)
    async with transaction_pooler(harness.dsn, keeps_statements=False) as (_, dsn):
        with pytest.raises(LedgerSetupError, match="session mode"):
            await harness.writer(harness.scripted, dsn=dsn).drain(RUN, actor="ada")
    async with transaction_pooler(harness.dsn, keeps_statements=True) as (_, dsn):
        assert (await harness.writer(harness.scripted, dsn=dsn).drain(RUN, actor="ada")).ending == "run.applied"


@pytest.mark.rules("G3", "G4", "P124", "P128", "P130")
@pytest.mark.main_scenario
async def test_successor_records_the_operation_in_flight_and_repeats_it_after_settling(harness: Harness) -> None:
    planned = await harness.plan(tag("a"), tag("b"), tag("c"))
    await harness.die_after_writing(planned[1])
    assert (await harness.row()).in_flight == InFlight(RUN, 1, 1)
    harness.changes["settle_seconds"] = 0.2

    await harness.drain()

    assert await harness.outcomes(RUN) == [(0, "applied", 1), (1, "unknown", 1), (1, "applied", 2), (2, "applied", 1)]
    body = await harness.last("operation.unknown")
    assert (body["error"], body["wrote"], body["sent"]) == ("WriterDiedError", None, True)
    ended = await harness.last("run.interrupted")
    assert (ended["failed_operation"], ended["applied"], ended["not_attempted"]) == (planned[1], 1, 1)
    resumed = await harness.last("run.resumed")
    assert (resumed["actor"], resumed["from_ordinal"]) == ("writer", 1)
    events = await harness.events()
    claimed = [event for event in events if event.kind == "writer.opened"][-1]
    repeated = next(event for event in events if event.attempt == 2)
    assert (repeated.recorded_at - claimed.recorded_at).total_seconds() >= 0.19


@pytest.mark.rules("G3")
async def test_on_crash_stop_waits_for_a_person(harness: Harness) -> None:
    (operation_id,) = await harness.plan(tag("a"), policy=Policy(on_crash="stop"))
    await harness.die_after_writing(operation_id)
    assert (await harness.drain()).ending == "run.interrupted"
    assert await harness.open_commands() == []
    await harness.resume(RUN)
    await harness.drain()
    assert (await harness.last("run.resumed"))["actor"] == "grace"


@pytest.mark.rules("G3")
async def test_takeover_of_a_resumed_run_is_not_attributed_to_the_person_who_resumed_it(harness: Harness) -> None:
    (operation_id,) = await harness.plan(tag("a"))
    harness.answer(operation_id, refused())
    await harness.drain()
    await harness.resume(RUN)
    await harness.die_after_writing(operation_id)
    assert (await harness.drain()).ending == "run.applied"
    assert (await harness.last("run.resumed"))["actor"] == "writer"


@pytest.mark.rules("G3", "G6")
async def test_step_finds_the_created_node_after_a_takeover(harness: Harness) -> None:
    planned = await harness.plan(tag("a"), step(tag("a"), {"description": "later"}))
    await harness.die_after_writing(planned[1])
    assert (await harness.drain()).ending == "run.applied"
    (stored,) = harness.scripted.store.values()
    assert (await harness.last("operation.applied"))["node_id"] == stored["id"]


async def test_marker_of_an_unknown_operation_is_an_integrity_error(harness: Harness, admin: Any) -> None:
    (operation_id,) = await harness.plan(tag("a"))
    await harness.die_after_writing(operation_id)
    await admin.execute("update ledger.binding set in_flight_ordinal = 7 where id = $1", await harness.binding_id())
    with pytest.raises(IntegrityError, match="verify"):
        await harness.drain()


async def test_cancellation_is_not_lost_if_the_append_must_wait_for_a_settle_period() -> None:
    async def append() -> None:
        caller.cancel()
        await asyncio.sleep(0)
        raise SettlePeriodError("Not yet.", next_action="wait")

    caller = asyncio.create_task(run_to_completion(append()))
    with pytest.raises(asyncio.CancelledError):
        await caller
