"""Installing and migrating the schema."""

import asyncio
import re
import shutil
import subprocess
import uuid
from pathlib import Path
from typing import Any

import pytest

from ledger.database.connections import BASE_VERSION
from ledger.database.errors import LedgerPermissionError, LedgerSetupError, StoreError
from ledger.database.log import Lease
from ledger.database.migrate import get_schema_state, migrate, set_role_passwords
from ledger.database.queries import get_sql_dir
from ledger.store.ledger import Ledger
from tests.support.ledgers.store import applied, assert_chain_intact, connection_to, open_writer
from tests.support.servers.postgres import PASSWORD, PostgresServer, get_binaries

ADD_TABLE = "create table ledger.label (name text);"


async def fetch_value(dsn: str, query: str) -> Any:
    async with connection_to(dsn) as connection:
        return await connection.fetchval(query)


def dump_schema(server: PostgresServer, dsn: str) -> list[str]:
    """Return the lines that define every object of a database, with its owner and its privileges."""
    pg_dump = get_binaries(server.version) / "pg_dump"
    dump = subprocess.check_output([pg_dump, "--schema-only", "--restrict-key=same", dsn], text=True)
    # PostgreSQL 18 names a NOT NULL constraint after its column, and keeps that name when the column is renamed.
    dump = re.sub(r"CONSTRAINT \w+_not_null NOT NULL", "NOT NULL", dump)
    return dump.splitlines()


def dump_rows(server: PostgresServer, dsn: str) -> list[str]:
    """Return the rows of a database as sorted statements, without the list of migrations and the random ledger ID."""
    pg_dump = get_binaries(server.version) / "pg_dump"
    options = ["--data-only", "--inserts", "--exclude-table=ledger.schema_migration"]
    dump = subprocess.check_output([pg_dump, *options, dsn], text=True)
    dump = re.sub(r"'[0-9a-f-]{36}'", "UUID", dump)
    return sorted(re.findall(r"^INSERT .*", dump, re.MULTILINE))


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """Return a copy of the bundled migrations, to which a test can add its own."""
    return Path(shutil.copytree(get_sql_dir() / "migrations", tmp_path / "migrations"))


async def test_concurrent_runs_install_the_schema_once(empty_dsn: str) -> None:
    assert (await get_schema_state(empty_dsn)).missing[0] == BASE_VERSION
    with pytest.raises(LedgerSetupError, match="apply-ledger migrate"):
        await Ledger.open(empty_dsn, allow_unsafe_fsync=True)

    results = await asyncio.gather(migrate(empty_dsn), migrate(empty_dsn))

    state = await get_schema_state(empty_dsn)
    assert (sorted(results), state.missing) == ([[], list(state.applied)], ())


async def test_migration_follows_the_schema_and_cannot_be_edited(private_dsns: dict[str, str], folder: Path) -> None:
    admin = private_dsns["admin"]
    (folder / "9002_labels.sql").write_text(ADD_TABLE)
    assert await migrate(admin, folder=folder) == ["9002_labels"]
    assert await fetch_value(private_dsns["reader"], "select count(*) from ledger.label") == 0

    with pytest.raises(LedgerSetupError, match="newer version of apply-ledger: 9002_labels"):
        await Ledger.open(private_dsns["reader"], allow_unsafe_fsync=True)
    (folder / "9002_labels.sql").write_text(ADD_TABLE + " ")
    with pytest.raises(LedgerSetupError, match="9002_labels"):
        await migrate(admin, folder=folder)
    (folder / "9001_too_late.sql").write_text("select 1")
    with pytest.raises(LedgerSetupError, match="9001_too_late"):
        await migrate(admin, folder=folder)


@pytest.mark.slow
async def test_upgrade_gives_the_schema_of_a_new_installation(
    postgres: PostgresServer, private_dsns: dict[str, str], empty_dsn: str, folder: Path
) -> None:
    (folder / "9001_labels.sql").write_text(ADD_TABLE)
    schemas = []
    for dsn in (private_dsns["admin"], empty_dsn):
        await migrate(dsn, folder=folder)
        schemas.append(dump_schema(postgres, dsn))

    assert "ALTER TABLE ledger.label OWNER TO ledger_owner;" in schemas[0]
    assert schemas[0] == schemas[1]


@pytest.mark.slow
async def test_migrations_arrive_at_the_schema_file(
    postgres: PostgresServer, private_dsns: dict[str, str], empty_dsn: str, tmp_path: Path
) -> None:
    # As the only migration, the file gets its privileges in the same way as the real ones.
    shutil.copy(get_sql_dir() / "schema.sql", tmp_path / f"{BASE_VERSION}.sql")
    assert await migrate(empty_dsn, folder=tmp_path) == [BASE_VERSION]

    advice = "Make the same change in sql/schema.sql as in the migration. A new column comes last in its table."
    assert dump_schema(postgres, empty_dsn) == dump_schema(postgres, private_dsns["admin"]), advice
    migrated_rows = dump_rows(postgres, private_dsns["admin"])
    assert "INSERT INTO ledger.event_kind VALUES ('run.started', true, false);" in migrated_rows
    assert dump_rows(postgres, empty_dsn) == migrated_rows, advice


async def migrate_until(dsn: str, folder: Path, version: str) -> None:
    """Apply the migrations that come before ``version``, and remove the others from the folder."""
    for path in folder.glob("*.sql"):
        if path.name >= version:
            path.unlink()
    await migrate(dsn, folder=folder)


@pytest.mark.slow
@pytest.mark.parametrize("first_pending", ["0001", "0011", "0013", "0019"])
async def test_earlier_schema_is_upgraded(server: PostgresServer, folder: Path, first_pending: str) -> None:
    database = server.create_database()
    await migrate_until(server.dsn(database), folder, first_pending)

    versions = await migrate(server.dsn(database))

    assert versions[0].startswith(first_pending)
    assert (await get_schema_state(server.dsn(database))).missing == ()
    server.drop_database(database)


async def test_no_function_keeps_a_table_from_being_altered(server: PostgresServer) -> None:
    # Only a patched server refuses the statements below. The catalog shows the cause on any server.
    blocking_functions = """
        select array(
            select distinct proname from pg_proc
            join pg_depend on classid = 'pg_proc'::regclass and objid = pg_proc.oid
            join pg_type on refclassid = 'pg_type'::regclass and refobjid in (pg_type.oid, typarray)
            where pronamespace = 'ledger'::regnamespace and prosqlbody is not null and typtype = 'c')
    """
    database = server.create_ledger()
    async with connection_to(server.dsn(database)) as admin:
        assert await admin.fetchval(blocking_functions) == []
        for (table,) in await admin.fetch("select tablename from pg_tables where schemaname = 'ledger'"):
            await admin.execute(f"alter table ledger.{table} add column is_added boolean not null default false")
    server.drop_database(database)


@pytest.mark.slow
async def test_upgrade_makes_a_committer_a_reader(empty_dsn: str, folder: Path) -> None:
    privileges = """
        select array(
            select proname from pg_proc
            where pronamespace = 'ledger'::regnamespace and has_function_privilege('{role}', oid, 'execute')
            union all
            select relname from pg_class
            where relnamespace = 'ledger'::regnamespace and has_table_privilege('{role}', oid, 'select')
            order by 1)
    """
    await migrate_until(empty_dsn, folder, "0017")
    assert "decide_plan" in await fetch_value(empty_dsn, privileges.format(role="ledger_committer"))

    await migrate(empty_dsn)

    of_reader = await fetch_value(empty_dsn, privileges.format(role="ledger_reader"))
    assert await fetch_value(empty_dsn, privileges.format(role="ledger_committer")) == of_reader


@pytest.mark.slow
async def test_upgrade_keeps_only_the_uploads_whose_files_are_in_the_database(empty_dsn: str, folder: Path) -> None:
    await migrate_until(empty_dsn, folder, "0017")
    async with connection_to(empty_dsn) as admin:
        await admin.executemany(
            "insert into ledger.upload (artifact_digest, url, branch, run_id, artifact, paths, contents)"
            " values (sha256(''), 'http://infrahub', 'main', $1, $1, $2, $3)",
            [("in-s3", [], []), ("in-database", ["plan/manifest.json"], [b"{}"])],
        )
    await migrate(empty_dsn)
    assert await fetch_value(empty_dsn, "select array_agg(run_id) from ledger.upload") == ["in-database"]


@pytest.mark.slow
async def test_sync_that_was_failing_before_the_upgrade_still_is(empty_dsn: str, folder: Path) -> None:
    await migrate_until(empty_dsn, folder, "0034")
    record = "select ledger.record_pass($1, 'http://infrahub', 'main', $2, $3, '', '{}')"
    async with connection_to(empty_dsn) as admin:
        await admin.executemany(record, [("down", False, "Gone."), ("back", False, "Gone."), ("back", True, "")])

    await migrate(empty_dsn)

    async with connection_to(empty_dsn) as admin:
        rows = await admin.fetch("select name, failing_since is not null, error from ledger.sync order by name")
    assert list(map(tuple, rows)) == [("back", False, None), ("down", True, "Gone.")]


async def test_failed_migration_changes_nothing(private_dsns: dict[str, str], folder: Path) -> None:
    (folder / "9001_labels.sql").write_text(ADD_TABLE)
    (folder / "9002_broken.sql").write_text("select 1 / 0")
    with pytest.raises(StoreError, match="9002_broken: division by zero"):
        await migrate(private_dsns["admin"], folder=folder)
    assert await fetch_value(private_dsns["admin"], "select to_regclass('ledger.label')") is None


async def test_database_of_an_earlier_release_is_refused_and_left_untouched(empty_dsn: str) -> None:
    async with connection_to(empty_dsn) as admin:
        await admin.execute(
            "create schema ledger;"
            "create table ledger.schema_migration as select '0001_roles' as version, sha256('') as checksum"
        )
    snapshot = """
        select (array(select t::text from ledger.schema_migration t), (select count(*) from pg_class),
                (select datacl from pg_database where datname = current_database()))::text
    """
    before = await fetch_value(empty_dsn, snapshot)

    for call in (migrate(empty_dsn), get_schema_state(empty_dsn), Ledger.open(empty_dsn, allow_unsafe_fsync=True)):
        with pytest.raises(LedgerSetupError, match=r"0\.1\.0 or 0\.2\.0.*Nothing was changed"):
            await call
    assert await fetch_value(empty_dsn, snapshot) == before


async def test_service_role_cannot_migrate(ledger_dsns: dict[str, str]) -> None:
    with pytest.raises(LedgerPermissionError):
        await migrate(ledger_dsns["writer"])


async def test_administrator_need_not_be_a_superuser(server: PostgresServer, admin: Any) -> None:
    role, database = f"dba_{uuid.uuid4().hex}", server.create_database()
    await admin.execute(
        f"create role {role} createrole; grant ledger_owner to {role} with admin option;"
        f"alter database {database} owner to {role}"
    )
    await set_role_passwords(server.dsn(database), {role: PASSWORD})
    assert BASE_VERSION in await migrate(server.dsn(database, user=role))
    await (await Ledger.open(server.dsn(database, user="ledger_writer"), allow_unsafe_fsync=True)).close()
    server.drop_database(database)


@pytest.mark.rules("G8")
async def test_restored_dump_verifies_and_accepts_events(
    server: PostgresServer, dsns: dict[str, str], lease: Lease
) -> None:
    binaries, database = get_binaries(server.version), server.create_database()
    dump = subprocess.check_output([binaries / "pg_dump", "--format=custom", dsns["admin"]])
    subprocess.run([binaries / "pg_restore", "--exit-on-error", "-d", server.dsn(database)], input=dump, check=True)

    restored = server.get_dsns(database)["writer"]
    async with open_writer(restored) as writer, await Ledger.open(restored, allow_unsafe_fsync=True) as ledger:
        await writer.append(lease, [applied(lease, 0)])
        assert await assert_chain_intact(ledger, lease.binding_id) == 2
    server.drop_database(database)
