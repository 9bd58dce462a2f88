"""Lease renewal, the local deadline and shielded appends."""

from __future__ import annotations

import asyncio

import pytest

from consumers.writer.errors import DispatchRefusedError, LeaseLostError
from consumers.writer.lease import LeaseGuard, LeaseKeeper, run_to_completion, suspend_clock
from consumers.writer.settings import WriterSettings
from ledger.store.errors import FencedError, LedgerUnavailableError, StoreError
from tests.support.fakes.memory_ledger import MemoryLedger
from tests.support.harness.memory_writer import WriterHarness
from tests.support.waiting import until


async def _keeper(ledger: MemoryLedger, settings: WriterSettings) -> LeaseKeeper:
    sent_at = ledger.clock()
    lease = await ledger.claim(1, owner="me", ttl=settings.lease_ttl, settle=0, body_host="here", body_process_id="me")
    return LeaseKeeper(ledger, lease, settings, claim_sent_at=sent_at, clock=ledger.clock)


def _unavailable_error() -> LedgerUnavailableError:
    return LedgerUnavailableError(
        "Simulated failure.", checked="the ledger", expected="an answer", found="none", next_action="wait"
    )


@pytest.mark.rules("G2")
async def test_g02_deadline_starts_before_claim(harness: WriterHarness) -> None:
    keeper = await _keeper(harness.ledger, harness.settings)
    assert keeper.deadline == harness.ledger.clock.now + 60


@pytest.mark.rules("G2")
async def test_g02_deadline_starts_before_renewal(harness: WriterHarness) -> None:
    keeper = await _keeper(harness.ledger, harness.settings)
    harness.ledger.clock.now += 10
    before = harness.ledger.clock.now
    harness.ledger.renewal_takes = 7.0
    await keeper.renew()
    assert keeper.deadline == before + 60


@pytest.mark.rules("G2")
@pytest.mark.parametrize(("left", "may_send"), [(25.1, True), (24.9, False), (0.0, False), (-5.0, False)])
async def test_g02_request_must_fit_before_deadline(harness: WriterHarness, left: float, may_send: bool) -> None:
    keeper = await _keeper(harness.ledger, harness.settings)
    guard = LeaseGuard(keeper)
    harness.ledger.clock.now = keeper.deadline - left
    if may_send:
        guard.before_send()
        assert guard.allowed == 1
    else:
        with pytest.raises(DispatchRefusedError):
            guard.before_send()
        assert guard.allowed == 0


@pytest.mark.rules("G2")
async def test_g02_lease_is_renewed_periodically(harness: WriterHarness) -> None:
    harness.changes |= {"lease_ttl": 0.06, "request_timeout": 0.01, "margin": 0.0}
    keeper = await _keeper(harness.ledger, harness.settings)
    async with keeper:
        await until(lambda: harness.ledger.renewals >= 3)
    assert not keeper.is_lost
    assert harness.ledger.owner is None


@pytest.mark.rules("G2")
async def test_g02_fenced_renewal_is_not_retried(harness: WriterHarness) -> None:
    harness.changes |= {"lease_ttl": 0.03, "request_timeout": 0.01, "margin": 0.0}
    keeper = await _keeper(harness.ledger, harness.settings)
    harness.ledger.owner, harness.ledger.epoch = "other", 2
    async with keeper:
        await until(lambda: keeper.is_lost)
        renewals = harness.ledger.renewals
        with pytest.raises(LeaseLostError):
            await keeper.append([], in_flight=None)
        with pytest.raises(LeaseLostError):
            LeaseGuard(keeper).before_send()
    assert (renewals, harness.ledger.renewals) == (1, 1)
    assert harness.ledger.owner == "other"


@pytest.mark.rules("G2")
async def test_g02_outage_past_deadline_loses_lease(harness: WriterHarness) -> None:
    harness.changes |= {"lease_ttl": 0.03, "request_timeout": 0.01, "margin": 0.0}
    keeper = await _keeper(harness.ledger, harness.settings)
    harness.ledger.fail_renewals = _unavailable_error()
    async with keeper:
        await until(lambda: harness.ledger.renewals >= 1)
        assert not keeper.is_lost
        harness.ledger.clock.now = keeper.deadline
        await until(lambda: keeper.is_lost)


async def test_short_outage_keeps_lease(harness: WriterHarness) -> None:
    harness.changes |= {"lease_ttl": 0.03, "request_timeout": 0.01, "margin": 0.0}
    keeper = await _keeper(harness.ledger, harness.settings)
    harness.ledger.fail_renewals = _unavailable_error()
    async with keeper:
        await until(lambda: harness.ledger.renewals >= 1)
        harness.ledger.fail_renewals = None
        await until(lambda: harness.ledger.renewals >= 2)
        assert not keeper.is_lost


@pytest.mark.rules("G2")
async def test_g02_nothing_is_appended_after_fencing(harness: WriterHarness) -> None:
    keeper = await _keeper(harness.ledger, harness.settings)
    harness.ledger.owner, harness.ledger.epoch = "other", 2
    with pytest.raises(FencedError):
        await keeper.append([], in_flight=None)
    with pytest.raises(LeaseLostError):
        await keeper.append([], in_flight=None)
    with pytest.raises(LeaseLostError):
        await keeper.renew_if_needed()


async def test_failed_release_does_not_mask_error(harness: WriterHarness) -> None:
    keeper = await _keeper(harness.ledger, harness.settings)
    with pytest.raises(ValueError, match="the first error"):
        async with keeper:
            harness.ledger.owner = "other"
            raise ValueError("the first error")


@pytest.mark.rules("G2")
async def test_g02_lease_is_renewed_before_it_gets_short(harness: WriterHarness) -> None:
    """With a TTL of 60 s and 25 s per request, the lease is renewed below 42.5 s."""
    keeper = await _keeper(harness.ledger, harness.settings)
    harness.ledger.clock.now += 17
    await keeper.renew_if_needed()
    assert harness.ledger.renewals == 0
    harness.ledger.clock.now += 1
    await keeper.renew_if_needed()
    assert harness.ledger.renewals == 1


async def test_early_renewal_failure_is_tolerated(harness: WriterHarness) -> None:
    keeper = await _keeper(harness.ledger, harness.settings)
    harness.ledger.fail_renewals = _unavailable_error()
    harness.ledger.clock.now += 20
    await keeper.renew_if_needed()
    harness.ledger.clock.now += 16
    with pytest.raises(LeaseLostError):
        await keeper.renew_if_needed()


def test_clock_is_monotonic() -> None:
    first = suspend_clock()
    assert suspend_clock() >= first


def test_ttl_must_exceed_request_timeout(harness: WriterHarness) -> None:
    harness.changes |= {"lease_ttl": 25.0}
    with pytest.raises(ValueError, match="lease_ttl"):
        _ = harness.settings


async def test_shielded_work_survives_two_cancellations() -> None:
    release = asyncio.Event()
    done: list[str] = []

    async def work() -> str:
        await release.wait()
        done.append("done")
        return "answer"

    task = asyncio.create_task(run_to_completion(work()))
    await asyncio.sleep(0)
    task.cancel()
    await asyncio.sleep(0)
    task.cancel()
    await asyncio.sleep(0)
    assert not task.done()
    release.set()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert done == ["done"]


async def test_shielded_work_raises_its_error() -> None:
    async def work() -> None:
        raise KeyError("x")

    with pytest.raises(KeyError):
        await run_to_completion(work())


@pytest.mark.rules("G2")
async def test_g02_any_store_error_is_retried_until_deadline(
    harness: WriterHarness,
) -> None:
    """An unexpected database error must not silently end an idle writer's renewals."""
    harness.changes |= {"lease_ttl": 0.03, "request_timeout": 0.01, "margin": 0.0}
    keeper = await _keeper(harness.ledger, harness.settings)
    harness.ledger.fail_renewals = StoreError(
        "Simulated failure.",
        checked="the renewal",
        expected="an answer",
        found="out of memory [53200]",
        next_action="look",
    )
    async with keeper:
        await until(lambda: harness.ledger.renewals == 1)
        harness.ledger.fail_renewals = None
        await until(lambda: harness.ledger.renewals > 2)
        assert not keeper.is_lost
        harness.ledger.fail_renewals = _unavailable_error()
        harness.ledger.clock.now += 60
        await until(lambda: keeper.is_lost)
