"""Checks of the DSN, server settings and schema when a connection opens (G4, G12)."""

from __future__ import annotations

import uuid
from typing import Any

import pytest

from ledger.core.errors import ConfigurationError
from ledger.store.connection import Timeouts, check_server
from ledger.store.errors import LedgerPermissionError, LedgerSetupError, LedgerUnavailableError
from ledger.store.ledger import Ledger
from ledger.store.migrate import migrate
from ledger.store.records import Lease
from ledger.store.sql_files import get_query
from ledger.store.writer import WriterStore
from tests.support.ledgers.store import applied, claim, connection_to, open_writer
from tests.support.servers.postgres import PostgresServer

pytestmark = pytest.mark.integration


@pytest.mark.rules("G4", "G11")
async def test_g04_server_without_fsync_is_rejected(private_dsns: dict[str, str]) -> None:
    for opening in (Ledger.open(private_dsns["writer"]), WriterStore.open(private_dsns["writer"])):
        with pytest.raises(LedgerSetupError) as exc_info:
            await opening
        assert exc_info.value.checked == "the server's setting fsync"
        assert exc_info.value.found == "off"


class FakeSettings:
    """A connection that reports the given server settings."""

    def __init__(self, connection: Any, **settings: Any) -> None:
        self._connection = connection
        self._settings = {
            "fsync": "on",
            "full_page_writes": "on",
            "synchronous_commit": "on",
            "server_encoding": "UTF8",
            "server_version": 150000,
        } | settings

    async def fetchrow(self, text: str) -> dict[str, Any]:
        assert text == get_query("server_settings")
        return self._settings

    def __getattr__(self, name: str) -> Any:
        return getattr(self._connection, name)


@pytest.mark.parametrize(
    ("setting", "value", "allowed_in_tests"),
    [
        ("fsync", "off", True),
        ("full_page_writes", "off", True),
        ("synchronous_commit", "off", False),
        ("synchronous_commit", "local", False),
        ("server_version", 140012, False),
        ("server_encoding", "SQL_ASCII", False),
    ],
)
@pytest.mark.rules("G4")
async def test_g04_unsafe_setting_is_named(admin: Any, setting: str, value: Any, allowed_in_tests: bool) -> None:
    await check_server(FakeSettings(admin), allow_unsafe_fsync=False)
    with pytest.raises(LedgerSetupError) as exc_info:
        await check_server(FakeSettings(admin, **{setting: value}), allow_unsafe_fsync=False)
    assert setting in exc_info.value.checked
    if allowed_in_tests:
        await check_server(FakeSettings(admin, **{setting: value}), allow_unsafe_fsync=True)
    else:
        with pytest.raises(LedgerSetupError):
            await check_server(FakeSettings(admin, **{setting: value}), allow_unsafe_fsync=True)


@pytest.mark.rules("G1", "G11")
async def test_g01_non_utf8_database_is_rejected(postgres_server: PostgresServer, admin: Any) -> None:
    name = f"t_{uuid.uuid4().hex[:16]}"
    await admin.execute(f"create database {name} encoding 'LATIN1' locale 'C' template template0")
    try:
        async with connection_to(postgres_server.dsn(name)) as connection:
            with pytest.raises(LedgerSetupError) as exc_info:
                await check_server(connection, allow_unsafe_fsync=True)
    finally:
        postgres_server.drop_database(name)
    assert (exc_info.value.checked, exc_info.value.found) == ("the server's setting server_encoding", "LATIN1")
    assert "encoding 'UTF8'" in exc_info.value.next_action


@pytest.mark.rules("G4")
async def test_g04_functions_force_synchronous_commit(private_dsns: dict[str, str], lease: Lease) -> None:
    async with connection_to(private_dsns["writer"]) as connection:
        for requested, expected in (("off", "on"), ("local", "on"), ("remote_apply", "remote_apply")):
            await connection.execute(f"set synchronous_commit = {requested}")
            async with connection.transaction():
                await connection.execute(
                    "select ledger.renew_v1($1, $2, $3, 60)", lease.binding_id, lease.owner, lease.epoch
                )
                assert await connection.fetchval("show synchronous_commit") == expected


async def test_session_sets_server_timeouts(private_dsns: dict[str, str], admin: Any) -> None:
    timeouts = Timeouts(lock=1.5, statement=2.5, idle_in_transaction=3.5)
    async with open_writer(private_dsns["writer"], timeouts=timeouts) as writer:
        settings = {
            name: await writer._connection.fetchval(f"show {name}")
            for name in (
                "lock_timeout",
                "statement_timeout",
                "idle_in_transaction_session_timeout",
                "application_name",
                "search_path",
                "TimeZone",
            )
        }
    assert settings == {
        "lock_timeout": "1500ms",
        "statement_timeout": "2500ms",
        "idle_in_transaction_session_timeout": "3500ms",
        "application_name": "apply-ledger writer",
        "search_path": "pg_catalog, pg_temp",
        "TimeZone": "UTC",
    }


@pytest.mark.parametrize(
    "dsn",
    [
        "postgresql://user:s3cret/@host/db",
        "postgresql://user:p@ss:s3cret@host:s3cret/db",
        "host=s3cret",
        "https://user:s3cret@host/db",
        "postgresql://user@host:99999/s3cret",
        "postgresql://[s3cret",
    ],
)
@pytest.mark.rules("G12")
async def test_g12_invalid_dsn_is_not_shown(dsn: str) -> None:
    for opening in (Ledger.open(dsn), WriterStore.open(dsn), migrate(dsn)):
        with pytest.raises((ConfigurationError, LedgerUnavailableError)) as exc_info:
            await opening
        assert "s3cret" not in str(exc_info.value)


@pytest.mark.rules("G11")
async def test_g11_unreachable_server_exits_with_busy_code(tmp_path: Any) -> None:
    dsn = f"postgresql://user:s3cret@/db?host={tmp_path}"
    timeouts = Timeouts(open=0.1)
    for opening in (Ledger.open(dsn, timeouts=timeouts), WriterStore.open(dsn, timeouts=timeouts), migrate(dsn)):
        with pytest.raises(LedgerUnavailableError) as exc_info:
            await opening
        assert exc_info.value.exit_code == 8
        assert "s3cret" not in str(exc_info.value)


async def test_wrong_password_or_database_is_reported(private_dsns: dict[str, str]) -> None:
    with pytest.raises(LedgerPermissionError):
        await WriterStore.open(private_dsns["writer"].replace("test-only", "wrong"), allow_unsafe_fsync=True)
    scheme, rest = private_dsns["writer"].split("@/", 1)
    with pytest.raises(LedgerUnavailableError, match="does not exist"):
        await Ledger.open(f"{scheme}@/nowhere?{rest.split('?', 1)[1]}", allow_unsafe_fsync=True)


async def test_closed_writer_reconnects_on_use(writer: WriterStore, lease: Lease) -> None:
    await writer.close()
    await writer.close()
    await writer.append(lease, [applied(lease, 0)])


async def test_wrong_argument_type_is_not_translated(writer: WriterStore, binding_id: int) -> None:
    with pytest.raises(Exception, match="invalid input for query argument") as raised:
        await claim(writer, "x")  # type: ignore[arg-type]
    assert not isinstance(raised.value, ConfigurationError | LedgerUnavailableError)
