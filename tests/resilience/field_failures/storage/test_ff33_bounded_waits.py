"""FF33: every wait for the ledger is bounded, and no request is sent unless its outcome can be recorded."""

from __future__ import annotations

import asyncio
import json
import signal
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest

from consumers.writer.errors import LeaseLostError
from consumers.writer.failpoints import Failpoint
from consumers.writer.worker import Worker
from ledger.core.exit_codes import ExitCode
from ledger.store.connection import Timeouts
from ledger.store.database import Session
from ledger.store.errors import LedgerUnavailableError, StoreError
from ledger.store.ledger import Ledger
from ledger.store.projections import ProjectionStore
from ledger.store.writer import WriterStore
from scripts.servers.sandbox import FaultRule
from tests.support.harness.cli import SHORT_LEASE_VARIABLES, CommandLine
from tests.support.harness.memory_writer import ScriptedFailpoints
from tests.support.harness.real_writer import SHORT_LEASE, RealWriter
from tests.support.ledgers.store import connection_to
from tests.support.plans.inventory_operations import manufacturer
from tests.support.proxies.postgres import PostgresProxy, postgres_proxy

pytestmark = [pytest.mark.integration, pytest.mark.slow]

HANG_TIMEOUT = 30.0
"""Seconds after which a wait counts as a hang."""

SHORT_TIMEOUTS = Timeouts(open=0.2, connect=0.5, acquire=0.1, lock=0.2, statement=0.4, grace=0.1)
SHORT_ACQUIRE = Timeouts(acquire=3.0)
"""Only the wait for a pooled connection is short, so that the other calls of a test succeed."""


@pytest.mark.rules("G4", "G11")
async def test_ff33_nested_use_of_single_connection_pool_does_not_hang(real: RealWriter) -> None:
    """Paged reads release the connection between pages, and a truly nested call times out."""
    await real.commit("run-1", [manufacturer("first")])
    async with await Ledger.open(
        real.dsn, connections=1, timeouts=SHORT_ACQUIRE, retry_for=0.2, allow_unsafe_fsync=True
    ) as ledger:
        binding_id = await real.binding_id()
        async with asyncio.timeout(HANG_TIMEOUT):
            assert [await ledger.get_binding(real.binding) is not None async for _ in ledger.iter_events(binding_id)]
    session = await Session.open(
        real.dsn,
        application_name="a pool of one",
        timeouts=SHORT_ACQUIRE,
        connections=1,
        retry_for=0.2,
        allow_unsafe_fsync=True,
    )

    async def inner(_: object) -> object:
        return await session.fetch_all("bindings", None, None, None)

    async with asyncio.timeout(HANG_TIMEOUT):
        with pytest.raises(LedgerUnavailableError) as caught:
            await session.run(inner, action="a call inside another")
        assert caught.value.exit_code is ExitCode.BUSY
        assert await session.fetch_all("bindings", None, None, None)
        await session.close()


StoreOpener = Callable[[str], Awaitable[object]]


async def _open_ledger(dsn: str) -> object:
    return await Ledger.open(dsn, timeouts=SHORT_TIMEOUTS, retry_for=0.2, allow_unsafe_fsync=True)


async def _open_writer(dsn: str) -> object:
    return await WriterStore.open(dsn, timeouts=SHORT_TIMEOUTS, retry_for=0.2, allow_unsafe_fsync=True)


async def _open_projections(dsn: str) -> object:
    return await ProjectionStore.open(dsn, timeouts=SHORT_TIMEOUTS, allow_unsafe_fsync=True)


@asynccontextmanager
async def _unresponsive_server(dsn: str) -> AsyncIterator[str]:
    """Yield the DSN of a server that accepts connections but never responds."""
    finished = asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await finished.wait()
        writer.close()

    async with postgres_proxy(dsn) as (_, relay_dsn):
        parts = urlsplit(relay_dsn)
        folder = Path(parse_qs(parts.query)["host"][0])
        [socket] = folder.iterdir()
        socket.unlink()
        server = await asyncio.start_unix_server(serve, path=str(socket))
        yield relay_dsn
        finished.set()
        server.close()


@pytest.mark.rules("G11", "G12")
@pytest.mark.parametrize("open_store", [_open_ledger, _open_writer, _open_projections], ids=lambda f: f.__name__[1:])
@pytest.mark.parametrize("outage", ["unreachable", "unresponsive"])
async def test_ff33_unavailable_database_fails_promptly(real: RealWriter, open_store: StoreOpener, outage: str) -> None:
    async with _unresponsive_server(real.dsn) as silent:
        target = silent if outage == "unresponsive" else silent.replace("relay-", "nowhere-")
        async with asyncio.timeout(HANG_TIMEOUT):
            with pytest.raises(LedgerUnavailableError) as caught:
                await open_store(target)
    assert caught.value.exit_code is ExitCode.BUSY
    assert "test-only" not in str(caught.value)


async def _drop_requests(relay: PostgresProxy) -> None:
    while True:
        relay.arm("lose request")
        await relay.triggered.wait()


@pytest.mark.rules("G4", "G5")
@pytest.mark.parametrize("point", [Failpoint.AFTER_RUN_STARTED, Failpoint.BEFORE_ADMISSION], ids=str)
async def test_ff33_nothing_is_sent_during_ledger_outage(real: RealWriter, point: Failpoint) -> None:
    real.changes |= SHORT_LEASE
    await real.commit("run-1", [manufacturer("first"), manufacturer("second")])
    failpoints, outage = ScriptedFailpoints(), []
    async with postgres_proxy(real.dsn) as (relay, dsn):

        async def start_outage() -> None:
            outage.append(asyncio.create_task(_drop_requests(relay)))

        failpoints.actions[point] = start_outage
        async with asyncio.timeout(HANG_TIMEOUT):
            with pytest.raises((StoreError, LeaseLostError)) as caught:
                await real.writer(dsn=dsn, failpoints=failpoints).drain("run-1", by="ada")
        assert caught.value.exit_code is ExitCode.BUSY
        assert real.sent() == []
        outage[0].cancel()
    row = await real.ledger.get_binding(real.binding)
    assert row is not None
    assert row.in_flight is None


@pytest.mark.rules("G4")
async def test_ff33_cancelled_queries_release_connections(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str]
) -> None:
    await real.commit("run-1", [manufacturer("first")])
    limits = Timeouts(acquire=5.0, lock=5.0)
    ledger = await Ledger.open(real.dsn, connections=2, timeouts=limits, allow_unsafe_fsync=True)
    binding_id = await real.binding_id()
    async with connection_to(postgres18_ledger_dsns["admin"]) as holder:
        lock = holder.transaction()
        await lock.start()
        await holder.execute("lock table ledger.inbox in access exclusive mode")
        waiting = [asyncio.create_task(ledger.list_open_commands(binding_id)) for _ in range(12)]
        for turns, task in enumerate(waiting):
            for _ in range(turns):
                await asyncio.sleep(0)
            task.cancel()
        async with asyncio.timeout(HANG_TIMEOUT):
            results = await asyncio.gather(*waiting, return_exceptions=True)
        assert {type(result) for result in results} == {asyncio.CancelledError}
        await lock.rollback()
    async with asyncio.timeout(HANG_TIMEOUT):
        assert len(await asyncio.gather(*(ledger.list_open_commands(binding_id) for _ in range(6)))) == 6
        await ledger.close()


@pytest.mark.rules("G4")
async def test_ff33_lock_wait_times_out(real: RealWriter, postgres18_ledger_dsns: dict[str, str]) -> None:
    binding_id = await real.binding_id()
    async with (
        await WriterStore.open(real.dsn, timeouts=Timeouts(lock=0.2), retry_for=0.2, allow_unsafe_fsync=True) as writer,
        connection_to(postgres18_ledger_dsns["admin"]) as holder,
        holder.transaction(),
    ):
        await holder.execute("select from ledger.binding for update")
        async with asyncio.timeout(HANG_TIMEOUT):
            with pytest.raises(LedgerUnavailableError) as caught:
                await writer.claim(
                    binding_id, owner="me", ttl=60, settle=0, body_host="host", body_process_id="process"
                )
    assert caught.value.exit_code is ExitCode.BUSY


@pytest.mark.rules("G3", "G4")
async def test_ff33_worker_stops_during_ledger_outage(real: RealWriter) -> None:
    """The in-flight marker remains for the next writer to resolve."""
    real.changes |= SHORT_LEASE
    await real.commit("run-1", [manufacturer("first"), manufacturer("second")])
    stop = asyncio.Event()
    held = real.sandbox.faults.add(FaultRule(branch=real.branch, hold="before-answer"))
    async with postgres_proxy(real.dsn) as (relay, dsn):
        serving = asyncio.create_task(Worker([real.writer(dsn=dsn)]).run_until(stop))
        assert await asyncio.to_thread(held.wait_reached, 30.0)
        outage = asyncio.create_task(_drop_requests(relay))
        held.release()
        stop.set()
        async with asyncio.timeout(HANG_TIMEOUT):
            await serving
        outage.cancel()
    assert len(real.sent()) == 1


@pytest.fixture
def short_lease(cli: CommandLine) -> None:
    cli.variables |= SHORT_LEASE_VARIABLES


@pytest.mark.rules("G3", "G4", "P143")
@pytest.mark.usefixtures("short_lease")
def test_ff33_sigterm_records_outcome_of_hung_request(cli: CommandLine, service: subprocess.Popen[str]) -> None:
    """The service waits for the request timeout, records the outcome and exits."""
    cli.source(*({"name": name} for name in ("first", "second", "third")))
    planned = cli.plan()
    held = cli.sandbox.faults.add(FaultRule(branch=cli.branch, nth=2, hold="before-answer"))
    assert cli.run("commit", planned["run"], "--expected-checksum", planned["plan_checksum"]).returncode == 0
    assert held.wait_reached(60)
    service.send_signal(signal.SIGTERM)
    assert service.wait(timeout=HANG_TIMEOUT) == 0
    held.release()
    status = json.loads(cli.run("runs", "show", planned["run_id"], "--output", "json").stdout)
    assert (status["state"], status["applied"], status["unknown"], status["not_attempted"]) == ("interrupted", 1, 1, 1)
    assert cli.mutations() == 2
