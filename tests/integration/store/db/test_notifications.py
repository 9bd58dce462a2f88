"""Notifications of new commands."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from structlog.testing import capture_logs

from ledger.store.connection import Timeouts
from ledger.store.errors import LedgerUnavailableError
from ledger.store.ledger import Ledger
from ledger.store.notifications import CHANNEL, CommandListener, CommandNotifier
from tests.support.ledgers.store import make_commit
from tests.support.proxies.postgres import postgres_proxy
from tests.support.waiting import until

pytestmark = [pytest.mark.integration]

_END_LISTENERS = (
    "select count(pg_terminate_backend(pid)) from pg_stat_activity where application_name = 'apply-ledger listener'"
    " and datname = current_database()"
)

_LOGIN_MESSAGES = 3
"""The client's startup message and two SCRAM messages."""


@asynccontextmanager
async def run_listener(dsns: dict[str, str], check_interval: float = 60) -> AsyncIterator[CommandListener]:
    listener, stop = CommandListener(dsns["writer"], check_interval=check_interval), asyncio.Event()
    task = asyncio.create_task(listener.run_until(stop))
    try:
        await until(lambda: listener.is_listening)
        yield listener
    finally:
        stop.set()
        await task


async def test_g10_command_wakes_listener_of_its_binding(
    private_dsns: dict[str, str], ledger: Ledger, binding_id: int
) -> None:
    async with run_listener(private_dsns) as listener:
        notified, other = listener.subscribe(binding_id), listener.subscribe(binding_id + 1)
        await ledger.submit_commit(binding_id, make_commit("run-1", "1" * 64))
        await notified.wait()
        notified.clear()
        await ledger.submit_stop(binding_id, run_id="run-1", by="ada", reason="enough")
        await notified.wait()
        assert not other.is_set()


async def test_g10_close_flushes_notifications(private_dsns: dict[str, str], binding_id: int) -> None:
    """The commit command exits right after submitting."""
    async with run_listener(private_dsns) as listener:
        notified = listener.subscribe(binding_id)
        async with await Ledger.open(private_dsns["writer"], allow_unsafe_fsync=True) as ledger:
            await ledger.submit_commit(binding_id, make_commit("run-1", "1" * 64))
        await notified.wait()


@pytest.mark.slow
async def test_g10_listener_reconnects_and_wakes_subscribers(
    private_dsns: dict[str, str], admin: Any, binding_id: int
) -> None:
    async with run_listener(private_dsns, check_interval=3) as listener:
        notified = listener.subscribe(binding_id)
        assert await admin.fetchval(_END_LISTENERS) == 1
        await notified.wait()
        assert listener.is_listening


async def test_notifier_batches_bursts_and_survives_send_failure() -> None:
    sent: list[list[int]] = []

    async def send(bindings: list[int]) -> None:
        sent.append(bindings)
        if len(sent) == 1:
            raise LedgerUnavailableError("The database is down.", checked="x", expected="x", found="x", next_action="x")

    notifier = CommandNotifier(send)
    for number in range(100):
        notifier.notify(number % 3)
    await until(lambda: len(sent) == 1)
    notifier.notify(7)
    await notifier.close()
    assert sent == [[0, 1, 2], [7]]


@pytest.mark.rules("G11")
async def test_unexpected_notifier_error_is_logged(private_dsns: dict[str, str], binding_id: int) -> None:
    async def send(_bindings: list[int]) -> None:
        raise LookupError("a defect")

    with capture_logs() as logs:
        async with await Ledger.open(private_dsns["writer"], allow_unsafe_fsync=True) as ledger:
            ledger._session.notifier = CommandNotifier(send)
            await ledger.submit_commit(binding_id, make_commit("run-1", "1" * 64))
    assert ledger._session._pool._closed
    assert [(line["log_level"], line["exc_info"]) for line in logs] == [("error", True)]


async def test_pool_closes_when_flush_is_cancelled(private_dsns: dict[str, str], binding_id: int) -> None:
    sending = asyncio.Event()

    async def send(_bindings: list[int]) -> None:
        sending.set()
        await asyncio.Event().wait()

    ledger = await Ledger.open(private_dsns["writer"], allow_unsafe_fsync=True)
    ledger._session.notifier = CommandNotifier(send)
    ledger._session.notifier.notify(binding_id)
    closing = asyncio.create_task(ledger.close())
    await sending.wait()
    closing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await closing
    assert ledger._session._pool._closed


async def test_listener_ignores_unknown_payloads(private_dsns: dict[str, str], binding_id: int, admin: Any) -> None:
    """Every role may notify."""
    loop_errors: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: loop_errors.append(context))
    async with run_listener(private_dsns) as listener:
        notified = listener.subscribe(binding_id)
        for payload in (*map(str, range(100_000, 100_100)), "9" * 7_000, "", "\u0661", "-1", f"0{binding_id}"):
            await admin.execute("select pg_notify($1, $2)", CHANNEL, payload)
        assert not notified.is_set()
        await admin.execute("select pg_notify($1, $2)", CHANNEL, str(binding_id))
        await notified.wait()
        assert (len(listener._events), loop_errors) == (1, [])


async def test_listener_retries_after_listen_timeout(private_dsns: dict[str, str]) -> None:
    timeouts, stop = Timeouts(statement=2.0, grace=0.0), asyncio.Event()
    async with postgres_proxy(private_dsns["writer"]) as (proxy, dsn):
        listener = CommandListener(dsn, check_interval=0.05, timeouts=timeouts)
        proxy.arm("hold", after=_LOGIN_MESSAGES)
        task = asyncio.create_task(listener.run_until(stop))
        await proxy.triggered.wait()
        await until(lambda: listener.is_listening)
        assert proxy.accepted == 2
        stop.set()
        await task
