"""Load balancing decisions."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from consumers.writer.balancing import BalancerSettings, LoadBalancer
from ledger.core.binding import DestinationBinding
from ledger.store.errors import LedgerUnavailableError
from ledger.store.log import BindingRow
from ledger.store.workers import OtherWorker
from tests.support.waiting import until

BINDINGS = [DestinationBinding(url="http://infrahub.example:8000", branch=f"b{number}") for number in range(4)]
TIMES = BalancerSettings(beat_interval=1.0, beat_ttl=5.0, grace=4.0, keep_returned=300.0)


class Clock:
    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        return self.now


def make_balancer(clock: Clock | None = None) -> LoadBalancer:
    return LoadBalancer(BINDINGS, TIMES, clock=clock or Clock())


def make_peer(held: int, *serves: DestinationBinding) -> OtherWorker:
    return OtherWorker("other", frozenset(map(str, serves or BINDINGS)), held)


@contextmanager
def holding(balancer: LoadBalancer, count: int) -> Iterator[None]:
    with ExitStack() as stack:
        for binding in BINDINGS[:count]:
            stack.enter_context(balancer.holding(binding))
        yield


def test_no_claim_before_first_heartbeat() -> None:
    balancer = make_balancer()
    assert not balancer.may_claim(BINDINGS[0])
    balancer.update([])
    assert balancer.may_claim(BINDINGS[0])


def test_free_binding_is_reserved_during_grace_period() -> None:
    clock = Clock()
    balancer = make_balancer(clock)
    with holding(balancer, 2):
        balancer.update([make_peer(1)])
        assert not balancer.may_claim(BINDINGS[3])
        clock.now += TIMES.grace - 0.1
        assert not balancer.may_claim(BINDINGS[3])
        clock.now += 0.2
        assert balancer.may_claim(BINDINGS[3])
        balancer.update([make_peer(2)])
        assert balancer.may_claim(BINDINGS[2])
        balancer.update([make_peer(0, BINDINGS[0])])
        assert balancer.may_claim(BINDINGS[2]), "workers that do not serve the binding are ignored"


@pytest.mark.parametrize(("held", "others", "yields"), [(3, 1, True), (2, 1, False), (4, 4, False), (2, 0, True)])
def test_yields_only_to_worker_with_two_fewer(held: int, others: int, yields: bool) -> None:
    balancer = make_balancer()
    with holding(balancer, held):
        balancer.update([make_peer(others)])
        assert balancer.must_yield(BINDINGS[0]) is yields


def test_yields_once_per_heartbeat() -> None:
    balancer = make_balancer()
    with holding(balancer, 4):
        balancer.update([make_peer(0)])
        assert [balancer.must_yield(binding) for binding in BINDINGS] == [True, False, False, False]
        balancer.update([make_peer(0)])
        assert balancer.must_yield(BINDINGS[1])


def test_returned_binding_is_kept() -> None:
    clock = Clock()
    balancer = make_balancer(clock)
    with holding(balancer, 2):
        balancer.update([make_peer(0)])
        assert balancer.must_yield(BINDINGS[0])
    with holding(balancer, 2):  # No other worker claimed it.
        balancer.update([make_peer(0)])
        assert not balancer.must_yield(BINDINGS[0])
        clock.now += TIMES.keep_returned + 1
        balancer.update([make_peer(0)])
        assert balancer.must_yield(BINDINGS[0])


def test_leased_binding_is_not_claimed() -> None:
    clock = Clock()
    balancer = make_balancer(clock)
    row = BindingRow(
        id=1,
        url=BINDINGS[0].url,
        branch=BINDINGS[0].branch,
        head_position=0,
        head_hash=bytes(32),
        writer_epoch=1,
        lease_owner="another",
        lease_host="host",
        lease_taken_at=None,
        lease_expires_in=60.0,
        in_flight=None,
        settle_for=0.0,
    )
    balancer.update([], [row])
    assert (balancer.may_claim(BINDINGS[0]), balancer.may_claim(BINDINGS[1])) == (False, True)
    clock.now += 60.0
    assert balancer.may_claim(BINDINGS[0])
    balancer.update([], [row])
    assert not balancer.may_claim(BINDINGS[0])
    balancer.update([], [])
    assert balancer.may_claim(BINDINGS[0])


async def test_unavailable_ledger_only_suspends_balancing() -> None:
    class UnavailableRegistry:
        beats = 0

        async def send_heartbeat(self, worker_id: str, **_: object) -> list[OtherWorker]:
            self.beats += 1
            raise LedgerUnavailableError(
                "Simulated failure.", checked="ledger", expected="an answer", found="none", next_action="wait"
            )

        async def list_bindings(self) -> list[BindingRow]:
            raise AssertionError("nobody answers")

        async def remove_worker(self, worker_id: str) -> None:
            raise LedgerUnavailableError(
                "Simulated failure.", checked="ledger", expected="an answer", found="none", next_action="wait"
            )

    register, stop = UnavailableRegistry(), asyncio.Event()
    balancer = LoadBalancer(BINDINGS, TIMES.model_copy(update={"beat_interval": 0.001}))
    task = asyncio.create_task(balancer.run_until(register, stop))
    await until(lambda: register.beats > 1)
    assert balancer.last_heartbeat is None
    with holding(balancer, 2):
        assert balancer.may_claim(BINDINGS[2])
        assert not balancer.must_yield(BINDINGS[0])
    stop.set()
    await task
