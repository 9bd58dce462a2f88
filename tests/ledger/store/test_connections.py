"""Connecting, and what happens when the database is lost, stalls or runs out of resources."""

import asyncio
import re
import socket
from collections.abc import Awaitable
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, quote

import asyncpg
import pytest

from ledger.app.context import redact_dsn
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError
from ledger.core.exit_codes import ExitCode
from ledger.database.connections import PooledSession, Timeouts, parse_hosts, transaction
from ledger.database.errors import (
    LedgerPermissionError,
    LedgerSetupError,
    LedgerUnavailableError,
    StoreError,
    is_transient,
    translate_errors,
)
from ledger.database.log import InFlight, Lease
from ledger.database.queries import get_sql_dir
from ledger.store.ledger import Ledger
from tests.ledger.store.sql import rolled_back
from tests.support.ledgers.store import (
    RUN,
    applied,
    assert_chain_intact,
    claim,
    connection_to,
    make_commit,
    open_writer,
    until,
)
from tests.support.proxies.postgres import Fault, postgres_proxy
from tests.support.proxies.transaction_pooler import transaction_pooler
from tests.support.servers.postgres import PASSWORD, PostgresServer

LOCK_BINDING = "select from ledger.binding where id = $1 for update"


@pytest.fixture(scope="session")
def dsns(ledger_dsns: dict[str, str]) -> dict[str, str]:
    """Use only one server version, because these tests are about the client."""
    return ledger_dsns


async def wait_for_blocked_backend(admin: Any) -> int:
    """Return the process ID of a backend that waits for a lock of ``admin``."""
    query = "select pid from pg_locks where not granted and pg_backend_pid() = any(pg_blocking_pids(pid))"
    await until(lambda: admin.fetchval(query))
    return int(await admin.fetchval(query))


@pytest.mark.rules("G4")
async def test_server_without_fsync_is_refused(dsns: dict[str, str]) -> None:
    with pytest.raises(LedgerSetupError, match="fsync is off"):
        await Ledger.open(dsns["writer"])


async def test_ledger_closes_although_its_server_has_gone_away(
    dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    connections: list[Any] = []

    async def close(connection: Any, **_options: Any) -> None:
        connections.append(connection)
        raise BrokenPipeError  # The loss is noticed only when the client says goodbye.

    own_dsn = f"{dsns['writer']}&sslmode=disable"  # Sessions of the shared DSN are kept open for the next test.
    ledger = await Ledger.open(own_dsn, allow_unsafe_fsync=True)
    monkeypatch.setattr(asyncpg.Connection, "close", close)
    await ledger.close()
    assert {connection.is_closed() for connection in connections} == {True}


async def test_database_must_use_utf8(postgres: PostgresServer, admin: Any) -> None:
    await admin.execute("create database latin encoding 'LATIN1' template template0")
    with pytest.raises(LedgerSetupError, match="encoding is LATIN1"):
        await Ledger.open(postgres.dsn("latin"), allow_unsafe_fsync=True)
    postgres.drop_database("latin")


@pytest.mark.parametrize(
    ("address", "hosts"),
    [
        ("a:5432,b:5433/db", [("a", 5432), ("b", 5433)]),
        ("a,b/db", [("a", None), ("b", None)]),
        ("[::1]:1,[::2]:2/db", [("::1", 1), ("::2", 2)]),
        ("/db?host=a%2Cb&port=1%2C2", [("a", 1), ("b", 2)]),
    ],
)
def test_dsn_can_name_several_hosts(address: str, hosts: list[tuple[str, int | None]]) -> None:
    dsn = f"postgresql://me:hunter2@{address}"
    assert list(parse_hosts(dsn)) == hosts
    assert redact_dsn(dsn) == f"postgresql://me@{address}"


@pytest.mark.slow
async def test_hosts_that_are_down_or_silent_are_passed_over(dsns: dict[str, str]) -> None:
    login, _, query = dsns["writer"].partition("?")
    server = dict(parse_qsl(query))
    with socket.create_server(("127.0.0.1", 0)) as silent:
        hosts = f"127.0.0.1:{silent.getsockname()[1]},%2Fnowhere:1,{quote(server['host'], safe='')}:{server['port']}"
        dsn = login.replace("@/", f"@{hosts}/")
        timeouts = Timeouts(connect=1.5, open=60)
        async with await Ledger.open(dsn, timeouts=timeouts, retry_for=60, allow_unsafe_fsync=True) as ledger:
            assert (await ledger.read_login()).is_writer
    with pytest.raises(LedgerPermissionError):
        await Ledger.open(dsn.replace(PASSWORD, "wrong"))


async def test_pooler_must_keep_prepared_statements(dsns: dict[str, str]) -> None:
    async with transaction_pooler(dsns["writer"], keeps_statements=False) as (_, dsn):
        with pytest.raises(LedgerSetupError, match="session mode"):
            await Ledger.open(dsn, allow_unsafe_fsync=True)


@pytest.mark.rules("G12")
async def test_connection_errors_are_plain_and_hide_the_password(dsns: dict[str, str]) -> None:
    failures = {
        "mysql://me:hunter2@host/db": ConfigurationError,
        "postgresql://me:hunter2@a:1,b:x/db": ConfigurationError,
        "postgresql://me:hunter2@a:1,/db": ConfigurationError,
        "postgresql://me:hunter2/x@host/db": ConfigurationError,
        "postgresql://me:hunter2@host/db?sslmode=bogus": ConfigurationError,
        "postgresql://me@host/db?password=x&hunter2": ConfigurationError,
        "postgresql://me:hunter2@/db?host=/nowhere": LedgerUnavailableError,
        dsns["writer"].replace(PASSWORD, "hunter2"): LedgerPermissionError,
    }
    for dsn, error_class in failures.items():
        with pytest.raises(error_class) as caught:
            await Ledger.open(dsn, retry_for=0)
        assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize("parameter", ["sslrootcert", "sslcert", "sslkey", "sslcrl"])
async def test_missing_certificate_file_is_named_and_does_not_end_a_worker(tmp_path: Path, parameter: str) -> None:
    dsn = f"postgresql://me@localhost/db?sslmode=require&{parameter}={tmp_path}/missing.pem"
    with pytest.raises(LedgerUnavailableError, match=f"{parameter} .* not a readable file"):
        await Ledger.open(dsn, retry_for=0)


async def test_invalid_dsn_is_reported_without_the_drivers_hint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))  # It has no default root certificate.
    with pytest.raises(LedgerSetupError, match="root certificate") as caught:
        await Ledger.open("postgresql://me@localhost/db?sslmode=verify-full", retry_for=0)
    assert "HINT" not in caught.value.message


async def test_tls_failure_points_to_the_certificates(tmp_path: Path) -> None:
    (tmp_path / "ca.pem").write_text("not a certificate")
    dsn = f"postgresql://me@localhost/db?sslmode=verify-full&sslrootcert={tmp_path}/ca.pem"
    with pytest.raises(LedgerUnavailableError, match="TLS failed") as caught:
        await Ledger.open(dsn, retry_for=0)
    assert "sslrootcert" in caught.value.next_action


@pytest.mark.rules("G4", "G7")
@pytest.mark.parametrize("fault", ["lose response", "lose request"])
async def test_every_write_happens_once_although_its_commit_is_lost(
    dsns: dict[str, str], binding: DestinationBinding, binding_id: int, ledger: Ledger, fault: Fault
) -> None:
    async with (
        postgres_proxy(dsns["writer"]) as (proxy, dsn),
        open_writer(dsn) as writer,
        await Ledger.open(dsn, allow_unsafe_fsync=True) as client,
    ):

        async def interrupt(call: Awaitable[Any], *, after_reads: int = 0) -> Any:
            proxy.arm(fault, after=after_reads)
            result = await call
            assert proxy.triggered.is_set()
            return result

        receipt = await interrupt(client.inbox.submit_commit(binding_id, make_commit(binding=binding)), after_reads=1)
        lease = await interrupt(claim(writer, binding_id), after_reads=1)
        await interrupt(writer.append(lease, [], in_flight=InFlight(RUN, 0, 1)))
        await interrupt(writer.append(lease, [applied(lease, 0)], in_flight=InFlight(RUN, 1, 1)))
        await interrupt(writer.renew(lease))
        await interrupt(
            writer.append(lease, [applied(lease, 1)], in_flight=None, close_commands=[(receipt.inbox_id, "done")])
        )
        await interrupt(writer.release(lease))

    row = await ledger.bindings.get(binding)
    assert row is not None
    assert (row.writer_epoch, row.lease_owner, row.in_flight) == (1, None, None)
    assert await ledger.inbox.list_open_commands(binding_id) == []
    assert await assert_chain_intact(ledger, binding_id) == 4


@pytest.mark.rules("G4")
async def test_append_finishes_although_its_backend_is_killed_and_its_caller_cancelled(
    dsns: dict[str, str], lease: Lease, admin: Any, ledger: Ledger
) -> None:
    async with open_writer(dsns["writer"]) as writer:
        async with rolled_back(admin):
            await admin.execute(LOCK_BINDING, lease.binding_id)
            appending = asyncio.create_task(writer.append(lease, [applied(lease, 0)]))
            await admin.execute("select pg_terminate_backend($1)", await wait_for_blocked_backend(admin))
            appending.cancel()
        with pytest.raises(asyncio.CancelledError):
            await appending
    assert await assert_chain_intact(ledger, lease.binding_id) == 2


async def test_unresponsive_connection_is_replaced(dsns: dict[str, str], lease: Lease, ledger: Ledger) -> None:
    timeouts = Timeouts(statement=0.1, grace=0.1, open=60)
    async with postgres_proxy(dsns["writer"]) as (proxy, dsn), open_writer(dsn, timeouts=timeouts) as writer:
        proxy.arm("hold")
        await writer.append(lease, [applied(lease, 0)])
        assert proxy.accepted > 1
    assert await assert_chain_intact(ledger, lease.binding_id) == 2


async def test_wait_for_a_lock_ends_as_a_temporary_failure(dsns: dict[str, str], lease: Lease, admin: Any) -> None:
    async with open_writer(dsns["writer"], timeouts=Timeouts(lock=0.01), retry_for=0.05) as writer, rolled_back(admin):
        await admin.execute(LOCK_BINDING, lease.binding_id)
        with pytest.raises(LedgerUnavailableError, match="lock timeout") as caught:
            await writer.append(lease, [applied(lease, 0)])
    assert caught.value.exit_code is ExitCode.BUSY


async def test_cancelled_query_returns_its_connection(
    dsns: dict[str, str], binding: DestinationBinding, binding_id: int, admin: Any
) -> None:
    async with await Ledger.open(dsns["writer"], connections=1, allow_unsafe_fsync=True) as ledger, rolled_back(admin):
        await admin.execute(LOCK_BINDING, binding_id)
        blocked = asyncio.create_task(ledger.inbox.submit_commit(binding_id, make_commit(binding=binding)))
        await wait_for_blocked_backend(admin)
        blocked.cancel()
        with pytest.raises(asyncio.CancelledError):
            await blocked
        assert await ledger.inbox.list_open_commands(binding_id) == []


async def test_cancellation_that_the_driver_swallows_is_raised() -> None:
    class Pool:
        async def acquire(self, **_: float) -> None:
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                return

        async def release(self, *_: object, **__: float) -> None:
            pass

    pool: Any = Pool()
    reading = asyncio.create_task(PooledSession(pool, Timeouts(), 0).fetch_value("is_projector"))
    await asyncio.sleep(0)
    reading.cancel()
    with pytest.raises(asyncio.CancelledError):
        await reading


async def test_lost_connection_does_not_hide_the_error_of_a_transaction(dsns: dict[str, str]) -> None:
    async def fail_after_disconnecting(connection: Any) -> None:
        async with transaction(connection):
            connection.terminate()
            raise LookupError

    async with connection_to(dsns["reader"]) as connection:
        with pytest.raises(LookupError):
            await fail_after_disconnecting(connection)


@pytest.mark.parametrize(
    ("sqlstate", "advice", "is_retried"),
    [
        ("53100", "disk space", False),
        ("53300", "connections", True),
        ("58030", "its disk", False),
        ("57P01", "try again", True),
        ("25006", "primary", False),
    ],
)
async def test_server_trouble_is_a_temporary_failure(admin: Any, sqlstate: str, advice: str, is_retried: bool) -> None:
    with pytest.raises(LedgerUnavailableError) as caught, translate_errors("append"):
        await admin.execute(f"do $$ begin raise 'trouble' using errcode = '{sqlstate}'; end $$")
    assert advice in caught.value.next_action
    assert isinstance(caught.value.__cause__, asyncpg.PostgresError)
    assert is_transient(caught.value.__cause__) == is_retried


@pytest.mark.rules("G12")
async def test_error_does_not_quote_the_failing_row(admin: Any) -> None:
    with pytest.raises(StoreError, match="binding_branch_check") as caught, translate_errors("register"):
        await admin.execute("select ledger.register_binding('http://hunter2', '')")
    assert "hunter2" not in str(caught.value)


def test_only_programming_errors_lack_advice() -> None:
    raised = set(re.findall(r"errcode = '(LG\d+)'", (get_sql_dir() / "schema.sql").read_text()))
    bugs = set()
    for sqlstate in raised:
        error = asyncpg.PostgresError.new({"C": sqlstate, "M": "failed"})
        with pytest.raises(StoreError) as caught, translate_errors("call"):
            raise error
        if "bug" in caught.value.next_action:
            bugs.add(sqlstate)
    assert bugs == {"LG009", "LG021", "LG022", "LG023"}
