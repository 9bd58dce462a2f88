"""The migration runner: upgrades, concurrency, atomicity and invalid files."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from ledger.store.errors import LedgerPermissionError, LedgerSetupError
from ledger.store.ledger import Ledger
from ledger.store.migrate import LOGIN_ROLES, migrate, set_role_passwords
from ledger.store.sql_files import get_sql_dir, load_migrations
from tests.support.ledgers.store import BINDING, connection_to, until
from tests.support.servers.postgres import VERSION_PARAMS, PostgresServer, Version, migrate_fully

pytestmark = pytest.mark.integration

VERSIONS = tuple(migration.version for migration in load_migrations())

CATALOGUE = {
    "columns": "select table_name, column_name, ordinal_position, data_type, collation_name, is_nullable,"
    " column_default, is_identity from information_schema.columns where table_schema = 'ledger'",
    "constraints": "select conrelid::regclass::text, conname, pg_get_constraintdef(oid) from pg_constraint"
    " where connamespace = 'ledger'::regnamespace",
    "indexes": "select indexdef from pg_indexes where schemaname = 'ledger'",
    "triggers": "select pg_get_triggerdef(t.oid), t.tgenabled from pg_trigger t join pg_class c on c.oid = t.tgrelid"
    " where c.relnamespace = 'ledger'::regnamespace and not t.tgisinternal",
    "functions": "select pg_get_functiondef(oid), proacl::text from pg_proc"
    " where pronamespace = 'ledger'::regnamespace",
    "relations": "select relname, relkind, relacl::text, reloptions::text, pg_get_userbyid(relowner) from pg_class"
    " where relnamespace = 'ledger'::regnamespace",
    "comments": "select objoid::regclass::text, objsubid, description from pg_description"
    " where classoid = 'pg_class'::regclass and objoid in"
    " (select oid from pg_class where relnamespace = 'ledger'::regnamespace)",
    "defaults": "select defaclnamespace::regnamespace::text, defaclobjtype, defaclacl::text from pg_default_acl",
    "kinds": "select kind, by_writer, by_control from ledger.event_kind",
}


async def read_catalog(dsn: str) -> dict[str, list[tuple[Any, ...]]]:
    """Return the sorted catalog rows that define the schema."""
    async with connection_to(dsn) as connection:
        return {
            name: sorted((tuple(row) for row in await connection.fetch(text)), key=repr)
            for name, text in CATALOGUE.items()
        }


def copy_migrations(folder: Path, count: int | None = None) -> Path:
    """Copy the first ``count`` migrations to ``folder``."""
    folder.mkdir()
    for path in sorted(get_sql_dir().glob("migrations/*.sql"))[:count]:
        shutil.copy(path, folder / path.name)
    return folder


@pytest.mark.rules("G8")
@pytest.mark.slow
async def test_g08_upgraded_schema_equals_fresh_schema(
    postgres_server: PostgresServer, empty_admin_dsn: str, tmp_path: Path
) -> None:
    other = postgres_server.dsn(postgres_server.create_database())
    assert await migrate(other) == list(VERSIONS)
    applied: list[str] = []
    for count in range(1, len(VERSIONS) + 1):
        applied += await migrate(empty_admin_dsn, folder=copy_migrations(tmp_path / str(count), count))
        async with connection_to(empty_admin_dsn) as connection:
            if await connection.fetchval(
                "select to_regprocedure('ledger.register_binding_v1(text, text)') is not null"
            ):
                await connection.execute("select ledger.register_binding_v1('http://a', $1)", str(count))
    assert applied == list(VERSIONS)
    fresh, upgraded = await read_catalog(other), await read_catalog(empty_admin_dsn)
    for name in CATALOGUE:
        assert upgraded[name] == fresh[name], name
    async with connection_to(empty_admin_dsn) as connection:
        branches = [row["branch"] for row in await connection.fetch("select branch from ledger.binding order by id")]
    assert branches == [str(count) for count in range(4, len(VERSIONS) + 1)]
    postgres_server.drop_database(postgres_server.get_database_name(other))


async def test_migrations_are_recorded_and_applied_once(empty_admin_dsn: str) -> None:
    assert await migrate(empty_admin_dsn) == list(VERSIONS)
    assert await migrate(empty_admin_dsn) == []
    async with connection_to(empty_admin_dsn) as connection:
        rows = await connection.fetch("select * from ledger.schema_migration order by version")
    assert [(row["version"], row["checksum"]) for row in rows] == [(m.version, m.checksum) for m in load_migrations()]
    assert {row["applied_by"] for row in rows} == {urlsplit(empty_admin_dsn).username}
    assert all(row["duration"].total_seconds() >= 0 for row in rows)


async def test_concurrent_runs_migrate_once(empty_admin_dsn: str) -> None:
    results = await asyncio.gather(*(migrate(empty_admin_dsn) for _ in range(3)))
    assert sorted(results, key=len) == [[], [], list(VERSIONS)]


async def test_databases_on_one_server_migrate_concurrently(postgres_server: PostgresServer) -> None:
    names = [postgres_server.create_database() for _ in range(3)]
    results = await asyncio.gather(*(migrate(postgres_server.dsn(name)) for name in names))
    assert results == [list(VERSIONS)] * 3
    for name in names:
        postgres_server.drop_database(name)


@pytest.mark.rules("G8")
async def test_g08_edited_migration_is_rejected(empty_admin_dsn: str, tmp_path: Path) -> None:
    folder = copy_migrations(tmp_path / "sql")
    await migrate(empty_admin_dsn, folder=folder)
    path = sorted(folder.glob("*.sql"))[1]
    path.write_text(path.read_text(encoding="utf-8") + "-- edited\n", encoding="utf-8")
    with pytest.raises(LedgerSetupError, match="edited after it was applied") as exc_info:
        await migrate(empty_admin_dsn, folder=folder)
    assert path.stem in exc_info.value.checked


async def test_newer_database_is_rejected(empty_admin_dsn: str, tmp_path: Path) -> None:
    folder = copy_migrations(tmp_path / "sql")
    (folder / "9999_later.sql").write_text("-- migrate:up\nselect 1;\n", encoding="utf-8")
    assert (await migrate(empty_admin_dsn, folder=folder))[-1] == "9999_later"
    for attempt in (migrate(empty_admin_dsn), Ledger.open(empty_admin_dsn, allow_unsafe_fsync=True)):
        with pytest.raises(LedgerSetupError) as exc_info:
            await attempt
        assert "9999_later" in exc_info.value.found


async def test_unmigrated_database_is_rejected(empty_admin_dsn: str, tmp_path: Path) -> None:
    for folder in (None, copy_migrations(tmp_path / "sql", 2)):
        if folder is not None:
            await migrate(empty_admin_dsn, folder=folder)
        with pytest.raises(LedgerSetupError) as exc_info:
            await Ledger.open(empty_admin_dsn, allow_unsafe_fsync=True)
        assert VERSIONS[-1] in exc_info.value.found
        assert "migrate" in exc_info.value.next_action


async def test_failed_migration_is_rolled_back(empty_admin_dsn: str, tmp_path: Path) -> None:
    folder = copy_migrations(tmp_path / "sql")
    broken = folder / "9998_broken.sql"
    broken.write_text("-- migrate:up\ncreate table ledger.half (x int);\nselect 1 / 0;\n", encoding="utf-8")
    with pytest.raises(LedgerSetupError) as exc_info:
        await migrate(empty_admin_dsn, folder=folder)
    assert "9998_broken" in exc_info.value.checked
    assert "22012" in exc_info.value.found
    async with connection_to(empty_admin_dsn) as connection:
        assert await connection.fetchval("select to_regclass('ledger.half')") is None
    broken.write_text("-- migrate:up\ncreate table ledger.half (x int);\n", encoding="utf-8")
    assert await migrate(empty_admin_dsn, folder=folder) == ["9998_broken"]


async def test_killed_migration_can_be_retried(empty_admin_dsn: str, tmp_path: Path) -> None:
    folder = copy_migrations(tmp_path / "sql")
    slow = folder / "9997_slow.sql"
    slow.write_text("-- migrate:up\ncreate table ledger.half (x int);\nselect pg_sleep(60);\n", encoding="utf-8")
    running = asyncio.ensure_future(migrate(empty_admin_dsn, folder=folder))
    async with connection_to(empty_admin_dsn) as connection:

        async def killed() -> bool:
            return bool(
                await connection.fetchval(
                    "select count(pg_terminate_backend(pid)) from pg_stat_activity"
                    " where application_name = 'apply-ledger migrate' and wait_event = 'PgSleep'"
                    " and datname = current_database()"
                )
            )

        await until(killed)
        with pytest.raises(LedgerSetupError) as exc_info:
            await running
        assert "terminating connection" in exc_info.value.found, "the first error is the one reported"
        assert await connection.fetchval("select to_regclass('ledger.half')") is None
    slow.write_text("-- migrate:up\ncreate table ledger.half (x int);\n", encoding="utf-8")
    assert await migrate(empty_admin_dsn, folder=folder) == ["9997_slow"]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("12_short.sql", "-- migrate:up\n"),
        ("0002_Upper.sql", "-- migrate:up\n"),
        ("9999_headless.sql", "select 1;\n"),
        ("0002_twice.sql", "-- migrate:up\n"),
    ],
    ids=["number", "letters", "header", "same number"],
)
def test_invalid_file_name_or_header_is_rejected(tmp_path: Path, name: str, text: str) -> None:
    folder = copy_migrations(tmp_path / "sql")
    (folder / name).write_text(text, encoding="utf-8")
    with pytest.raises(LedgerSetupError, match="Cannot load SQL"):
        load_migrations(folder)


async def test_out_of_order_migration_is_rejected(empty_admin_dsn: str, tmp_path: Path) -> None:
    folder = copy_migrations(tmp_path / "sql")
    await migrate(empty_admin_dsn, folder=folder)
    (folder / "0000_late.sql").write_text("-- migrate:up\nselect 1;\n", encoding="utf-8")
    with pytest.raises(LedgerSetupError, match="0000_late is numbered before"):
        await migrate(empty_admin_dsn, folder=folder)


async def test_empty_migration_directory_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(LedgerSetupError, match="expected migration files"):
        load_migrations(tmp_path)


async def test_service_role_cannot_migrate(private_dsns: dict[str, str], tmp_path: Path) -> None:
    folder = copy_migrations(tmp_path / "sql")
    (folder / "9999_later.sql").write_text("-- migrate:up\ncreate table ledger.mine (x int);\n", encoding="utf-8")
    with pytest.raises((LedgerSetupError, LedgerPermissionError), match="42501"):
        await migrate(private_dsns["writer"], folder=folder)


@pytest.mark.rules("G12")
async def test_g12_password_is_sent_as_scram_verifier(
    postgres_server: PostgresServer, admin_dsn: str, admin: Any
) -> None:
    await admin.execute("select pg_stat_reset()")
    await set_role_passwords(admin_dsn, {"ledger_reader": "p@ss'word \\ %"})
    stored = await admin.fetchval("select rolpassword from pg_authid where rolname = 'ledger_reader'")
    assert stored.startswith("SCRAM-SHA-256$4096:")
    assert "p@ss" not in stored
    dsn = postgres_server.cluster.dsn(
        postgres_server.get_database_name(admin_dsn), user="ledger_reader", password="p@ss'word \\ %"
    )
    async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
        assert await ledger.get_binding(BINDING) is None
    with pytest.raises(LedgerPermissionError) as exc_info:
        await Ledger.open(dsn.replace("word", "wrong"), allow_unsafe_fsync=True)
    assert "wrong" not in str(exc_info.value)
    await migrate_fully(admin_dsn)  # Restore the shared password.


@pytest.mark.parametrize(("role", "password"), [("ledger_owner", "x"), ("postgres", "x"), ("ledger_reader", "")])
async def test_invalid_role_or_password_is_rejected(admin_dsn: str, role: str, password: str) -> None:
    with pytest.raises(LedgerSetupError, match="Cannot set the password"):
        await set_role_passwords(admin_dsn, {role: password})
    with pytest.raises(LedgerSetupError, match="not printable ASCII"):
        await set_role_passwords(admin_dsn, {"ledger_reader": "contraseña"})


@pytest.mark.parametrize("version", VERSION_PARAMS)
@pytest.mark.slow
async def test_non_superuser_can_migrate(version: Version) -> None:
    server = PostgresServer.start(version)  # A new cluster, where the roles do not exist yet.
    try:
        name = server.create_database()
        async with connection_to(server.dsn(name)) as connection:
            await connection.execute("create role keeper login createrole password 'test-only'")
            await connection.execute(f'alter database "{name}" owner to keeper')
        keeper = server.dsn(name, user="keeper")
        assert await migrate(keeper) == list(VERSIONS)
        assert await migrate(keeper) == []
        await set_role_passwords(keeper, dict.fromkeys(LOGIN_ROLES, "test-only"))
        async with await Ledger.open(server.dsn(name, user="ledger_writer"), allow_unsafe_fsync=True) as ledger:
            assert await ledger.register_binding(BINDING) == 1
    finally:
        server.stop()
