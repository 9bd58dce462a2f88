"""The writer recovers when PostgreSQL is paused or runs out of disk, memory or connections."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from consumers.writer.failpoints import Failpoint
from ledger.audit.verification.verify import verify_binding
from ledger.core.exit_codes import ExitCode
from ledger.store import writer as store_writer
from ledger.store.connection import Timeouts
from ledger.store.errors import LedgerUnavailableError
from ledger.store.ledger import Ledger
from ledger.store.writer import WriterStore
from tests.support.harness.memory_writer import ScriptedFailpoints
from tests.support.harness.real_writer import SHORT_LEASE, RealWriter
from tests.support.ledgers.store import claim, connection_to
from tests.support.plans.inventory_operations import manufacturer
from tests.support.servers.database_faults import refusing
from tests.support.servers.sandbox import RunningSandbox
from tests.support.servers.small_database import SmallDatabase, small_database
from tests.support.waiting import until, until_true

pytestmark = [pytest.mark.integration, pytest.mark.postgres15]

COUNT = 60


@pytest.fixture(scope="module")
def database() -> Iterator[SmallDatabase]:
    with small_database() as running:
        yield running


@pytest.fixture
async def small(
    database: SmallDatabase, sandbox: RunningSandbox, branch: str, tmp_path: Path
) -> AsyncIterator[RealWriter]:
    async with await Ledger.open(database.writer) as ledger:
        yield RealWriter(
            dsn=database.writer, ledger=ledger, sandbox=sandbox, branch=branch, root=tmp_path, changes=dict(SHORT_LEASE)
        )


async def _is_applied(real: RealWriter) -> bool:
    return (await real.kinds("run-1"))[-1] == "run.applied"


async def _assert_applied_once(real: RealWriter, count: int) -> None:
    """Check that every operation succeeded once and at most one was sent twice."""
    successes = [ordinal for ordinal, outcome, _ in await real.outcomes("run-1") if outcome == "applied"]
    assert sorted(str(ordinal) for ordinal in successes) == sorted(str(ordinal) for ordinal in range(count))
    doubts = [outcome for _, outcome, _ in await real.outcomes("run-1") if outcome == "unknown"]
    assert len(doubts) <= 1
    assert count <= len(real.sent()) <= count + len(doubts)
    assert len(real.content()) == len({str(entry) for entry in real.content()})


def _run_at(point: Failpoint, occurrence: int, action: Callable[[], Awaitable[None]]) -> ScriptedFailpoints:
    """Return failpoints that run ``action`` at the given occurrence of ``point``."""
    passed = iter(range(1, 10_000))

    async def reached() -> None:
        if next(passed) == occurrence:
            await action()

    return ScriptedFailpoints(actions={point: reached})


@pytest.mark.rules("G3", "G4", "G5", "G6", "G8")
@pytest.mark.slow
@pytest.mark.parametrize("panic", [False, True], ids=["no room for rows", "no room for the log"])
async def test_g04_full_database_disk_leaves_at_most_one_unknown(
    small: RealWriter, database: SmallDatabase, panic: bool
) -> None:
    await small.commit("run-1", [manufacturer(f"m-{number:03}") for number in range(COUNT)])

    async def run_out() -> None:
        await database.fill()
        if panic:
            await database.exhaust_wal()

    failpoints = _run_at(Failpoint.BEFORE_DISPATCH, 3, run_out)
    stop = asyncio.Event()
    with capture_logs() as logs:
        serving = asyncio.create_task(small.writer(failpoints=failpoints).run_until(stop))
        await until(lambda: any(entry["event"] == "waiting for the lease" for entry in logs))
        sent = len(small.sent())
        await database.free()
        if panic:
            await asyncio.to_thread(database.start)
        await until_true(lambda: _is_applied(small))
        stop.set()
        await serving
    assert sent < COUNT
    await _assert_applied_once(small, COUNT)
    assert (await verify_binding(small.ledger, small.binding)).is_intact


@pytest.mark.rules("G3", "G4", "G11")
@pytest.mark.parametrize("state", ["53100", "53200", "53300"])
async def test_g04_writer_recovers_from_server_resource_error(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str], state: str
) -> None:
    await real.commit("run-1", [manufacturer(f"m-{number}") for number in range(3)])
    stop = asyncio.Event()
    with capture_logs() as logs:
        async with refusing(postgres18_ledger_dsns["admin"], "new.kind = 'operation.applied'", state):
            serving = asyncio.create_task(real.writer().run_until(stop))
            if state == "53300":  # transient: retried until the lease expires
                await until(lambda: len(real.sent()) == 1)
            else:
                await until(lambda: any(entry["event"] == "waiting for the lease" for entry in logs))
            assert "operation.applied" not in await real.kinds("run-1")
        await until_true(lambda: _is_applied(real))
        stop.set()
        await serving
    await _assert_applied_once(real, 3)


@pytest.mark.rules("G10", "G11")
async def test_connection_limit_is_reported_and_retried(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str]
) -> None:
    await real.commit("run-1", [manufacturer("first")])
    stop = asyncio.Event()
    database = real.dsn.split("@/")[1].split("?")[0]
    async with connection_to(postgres18_ledger_dsns["admin"]) as admin:
        await admin.execute(f'alter database "{database}" connection limit 0')
        with pytest.raises(LedgerUnavailableError, match="53300") as refused:
            await real.writer().drain("run-1", by="ada")
        assert refused.value.exit_code is ExitCode.BUSY
        with capture_logs() as logs:
            serving = asyncio.create_task(real.writer().run_until(stop))
            await until(lambda: any("53300" in entry.get("error", "") for entry in logs))
            await admin.execute(f'alter database "{database}" connection limit -1')
            await until_true(lambda: _is_applied(real))
            stop.set()
            await serving
    assert len(real.sent()) == 1


@pytest.mark.rules("G2", "G3", "G4")
@pytest.mark.slow
@pytest.mark.parametrize("longer", [False, True], ids=["shorter than the lease", "longer than the lease"])
async def test_g04_no_writes_while_database_is_paused(small: RealWriter, database: SmallDatabase, longer: bool) -> None:
    """An expired lease still allows an append as long as no other writer has claimed it."""
    await small.commit("run-1", [manufacturer(f"m-{number}") for number in range(4)])
    stop, frozen = asyncio.Event(), asyncio.Event()
    loop = asyncio.get_running_loop()
    with ExitStack() as pause:

        async def freeze() -> None:
            pause.enter_context(database.paused())
            frozen.set()

        failpoints = _run_at(Failpoint.AFTER_WRITE_BEFORE_APPEND, 2, freeze)
        serving = asyncio.create_task(small.writer(failpoints=failpoints).run_until(stop))
        await frozen.wait()
        frozen_until = loop.time() + (small.settings.lease_ttl + 0.3 if longer else 0.2)
        await until(lambda: loop.time() >= frozen_until)
        assert len(small.sent()) == 2  # the third request waits until the second outcome is recorded
    await until_true(lambda: _is_applied(small))
    stop.set()
    await serving
    await _assert_applied_once(small, 4)


@pytest.mark.rules("G4")
@pytest.mark.slow
async def test_lease_release_times_out_quickly(
    small: RealWriter, database: SmallDatabase, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The lease expires anyway, so a release must not delay shutdown."""
    monkeypatch.setattr(store_writer, "_RELEASE_RETRY_SECONDS", 0.1)
    limits = Timeouts(connect=0.3, statement=0.2, grace=0.1)
    async with await WriterStore.open(database.writer, timeouts=limits, retry_for=300.0) as store:
        lease = await claim(store, await small.binding_id())
        with database.paused():
            async with asyncio.timeout(30):
                with pytest.raises(LedgerUnavailableError):
                    await store.release(lease)
