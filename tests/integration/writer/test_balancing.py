"""Load balancing between workers on a real ledger."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from consumers.writer.balancing import BalancerSettings, LoadBalancer
from consumers.writer.ports import postgres_connector
from consumers.writer.settings import WriterSettings
from consumers.writer.worker import Worker
from consumers.writer.writer import BindingWriter
from ledger.core.binding import DestinationBinding
from ledger.store.ledger import Ledger
from tests.support.harness.real_writer import TOKEN, build_writer_settings, opener_for
from tests.support.ledgers.store import BINDING
from tests.support.waiting import until, until_true

pytestmark = [pytest.mark.integration, pytest.mark.slow, pytest.mark.rules("G2")]

BINDINGS = [BINDING.model_copy(update={"branch": f"b{number}"}) for number in range(4)]
# A slow machine must not look like a dead worker, and a binding that returns must be able to move again.
TIMES = BalancerSettings(beat_interval=0.25, beat_ttl=10.0, grace=10.0, keep_returned=1.0)


@pytest.fixture
async def ledger(postgres18_ledger_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(postgres18_ledger_dsns["writer"], allow_unsafe_fsync=True) as result:
        yield result


@asynccontextmanager
async def run_worker(dsn: str, ledger: Ledger, root: Path) -> AsyncIterator[LoadBalancer]:
    """Run a worker for all bindings for the duration of the block."""
    settings = build_writer_settings(root, lease_ttl=600.0)  # Bindings must move by release, not by expiry.
    balancer, stop = LoadBalancer(BINDINGS, TIMES), asyncio.Event()
    writers = [_writer(dsn, binding, balancer, settings) for binding in BINDINGS]
    tasks = [
        asyncio.create_task(balancer.run_until(ledger, stop)),
        asyncio.create_task(Worker(writers).run_until(stop)),
    ]
    try:
        yield balancer
    finally:
        stop.set()
        await asyncio.gather(*tasks)


def _writer(dsn: str, binding: DestinationBinding, balancer: LoadBalancer, settings: WriterSettings) -> BindingWriter:
    return BindingWriter(
        dsn,
        binding,
        opener_for("http://127.0.0.1:1", binding.branch, TOKEN, settings.request_timeout),
        settings,
        connect=postgres_connector(settings, allow_unsafe_fsync=True),
        balancer=balancer,
    )


def held(*balancers: LoadBalancer) -> list[int]:
    return sorted(len(balancer.held) for balancer in balancers)


async def leases(ledger: Ledger) -> Sequence[bool]:
    return [row.has_live_lease for row in await ledger.list_bindings()]


async def test_g02_load_rebalances_when_workers_join_and_leave(
    postgres18_ledger_dsns: dict[str, str], ledger: Ledger, tmp_path: Path
) -> None:
    dsn = postgres18_ledger_dsns["writer"]
    async with run_worker(dsn, ledger, tmp_path) as first:
        await until(lambda: held(first) == [4])
        async with run_worker(dsn, ledger, tmp_path) as second:
            await until(lambda: held(first, second) == [2, 2])
            assert first.held | second.held == set(BINDINGS)
            async with run_worker(dsn, ledger, tmp_path) as third:
                await until(lambda: held(first, second, third) == [1, 1, 2])
            await until(lambda: held(first, second) == [2, 2])
        await until(lambda: held(first) == [4])

    async def is_free() -> bool:
        return not any(await leases(ledger))

    await until_true(is_free)
    claims = [
        sum([e.kind == "writer.opened" async for e in ledger.iter_events(r.id)]) for r in await ledger.list_bindings()
    ]
    assert sum(claims) <= 20, "the lease changed owner too often"
