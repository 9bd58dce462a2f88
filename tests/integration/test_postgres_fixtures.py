"""The PostgreSQL fixtures of the test suite."""

from __future__ import annotations

import asyncpg
import pytest

from tests.support.servers.postgres import PostgresServer

pytestmark = pytest.mark.integration


async def test_server_has_expected_version_and_settings(postgres_server: PostgresServer, empty_admin_dsn: str) -> None:
    connection = await asyncpg.connect(empty_admin_dsn)
    try:
        assert connection.get_server_version().major == int(postgres_server.version)
        assert await connection.fetchval("show listen_addresses") == ""
        assert await connection.fetchval("show data_checksums") == "on"
        assert await connection.fetchval("show server_encoding") == "UTF8"
        assert await connection.fetchval("select 'B' < 'a'"), "text sorts by code point"
    finally:
        await connection.close()


async def test_wrong_password_is_rejected(postgres_server: PostgresServer, empty_admin_dsn: str) -> None:
    with pytest.raises(asyncpg.InvalidPasswordError):
        await asyncpg.connect(empty_admin_dsn.replace("test-only", "guess"))


@pytest.mark.parametrize("repetition", [1, 2])
async def test_each_test_gets_new_database(repetition: int, postgres18_empty_admin_dsn: str) -> None:
    connection = await asyncpg.connect(postgres18_empty_admin_dsn)
    try:
        await connection.execute("create table only_here (n int)")
    finally:
        await connection.close()
