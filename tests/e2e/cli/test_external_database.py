"""An external PostgreSQL server, configured with APPLY_LEDGER_DSN and APPLY_LEDGER_ADMIN_DSN."""

from __future__ import annotations

import asyncio
import json
import uuid
from urllib.parse import urlsplit

import asyncpg
import pytest

from ledger.store.embedded import EmbeddedPostgres
from tests.support.harness.cli import CommandLine

pytestmark = pytest.mark.integration

PASSWORD = "canary-5d0e-database-password"


async def _create_database(admin_dsn: str) -> tuple[str, str]:
    """Create a database and a login role. Return the administrator's DSN and the role's."""
    name = f"own_{uuid.uuid4().hex[:12]}"
    connection = await asyncpg.connect(admin_dsn)
    try:
        await connection.execute(f'create database "{name}"')
        await connection.execute(f"create role \"{name}\" login password '{PASSWORD}'")
    finally:
        await connection.close()
    parts = urlsplit(admin_dsn)
    admin = parts._replace(path=f"/{name}").geturl()
    external = parts._replace(netloc=f"{name}:{PASSWORD}@", path=f"/{name}").geturl()
    return admin, external


async def _grant(admin_dsn: str, role: str, roles: str = "ledger_writer, ledger_projector") -> None:
    connection = await asyncpg.connect(admin_dsn)
    try:
        await connection.execute(f'grant {roles} to "{role}"')
    finally:
        await connection.close()


async def _create_login(service_dsn: str, admin_dsn: str, roles: str) -> str:
    """Create another login with these roles and return its DSN."""
    name = f"login_{uuid.uuid4().hex[:12]}"
    connection = await asyncpg.connect(admin_dsn)
    try:
        await connection.execute(f"create role \"{name}\" login password '{PASSWORD}'")
    finally:
        await connection.close()
    await _grant(admin_dsn, name, roles)
    return urlsplit(service_dsn)._replace(netloc=f"{name}:{PASSWORD}@").geturl()


@pytest.mark.rules("G12")
@pytest.mark.slow
def test_g12_commands_work_on_external_server(cli: CommandLine) -> None:
    embedded = asyncio.run(EmbeddedPostgres(cli.data_dir).ensure_running())
    admin_dsn, service_dsn = asyncio.run(_create_database(embedded.admin))
    external = {"APPLY_LEDGER_DSN": service_dsn}
    cli.source({"name": "prod", "description": None})

    before = cli.run("runs", **external)
    assert before.returncode == 1
    assert "migrate" in before.stderr
    unmigrated = cli.run("migrate", "--status", **external, APPLY_LEDGER_ADMIN_DSN=admin_dsn)
    assert "at schema none" in unmigrated.stderr, unmigrated.stderr
    assert "missing: 0001_roles" in unmigrated.stderr
    migrated = cli.run("migrate", **external, APPLY_LEDGER_ADMIN_DSN=admin_dsn)
    assert migrated.returncode == 0, migrated.stderr
    assert "Applied 0001_roles" in migrated.stderr, "--status must not apply migrations"
    assert cli.run("migrate", **external, APPLY_LEDGER_ADMIN_DSN=admin_dsn).stderr.startswith(
        "The database is up to date"
    )
    forgotten = cli.run("runs", **external)
    assert forgotten.returncode == 1
    assert "grant" in forgotten.stderr.lower()
    asyncio.run(_grant(admin_dsn, urlsplit(service_dsn).username or ""))

    status = cli.run("migrate", "--status", **external)
    assert (status.returncode, "It is up to date" in status.stderr) == (0, True), status.stderr

    planned = json.loads(cli.run("plan", "--config-file", "config.yml", "--output", "json", **external).stdout)
    checksum = planned["plan_checksum"]
    results = [
        cli.run("apply", planned["run"], "--expected-checksum", checksum, "--reason", "own server", **external),
        cli.run("runs", **external),
        cli.run("runs", "show", planned["run"], **external),
        cli.run("replay", "--output", "ndjson", **external),
        cli.run("verify", **external),
        cli.run("rebuild", **external),
        cli.run("show", planned["run"], **external),
    ]
    assert [result.returncode for result in results] == [0] * len(results), [a.stderr for a in results]
    assert PASSWORD not in "".join(a.stdout + a.stderr for a in [before, migrated, forgotten, *results])
    assert cli.run("down", **external).returncode == 1

    # A read-only login works even if the projections lag.
    assert cli.run("checkpoint", "key", "new", "ours", **external).returncode == 0
    assert cli.run("checkpoint", "publish", **external).returncode == 0
    auditor = {"APPLY_LEDGER_DSN": asyncio.run(_create_login(service_dsn, admin_dsn, "ledger_reader"))}
    shown = [
        cli.run("runs", **auditor),
        cli.run("runs", "show", planned["run"], **auditor),
        cli.run("blame", "BuiltinTag", "name=prod", **auditor),
        cli.run("verify", **auditor),
    ]
    assert [result.returncode for result in shown] == [0] * len(shown), [result.stderr for result in shown]
    assert "applied" in shown[0].stdout
    assert "last 2 events are not counted here yet" in shown[0].stderr
    assert cli.run("rebuild", **auditor).returncode == 1


@pytest.mark.rules("G12")
@pytest.mark.slow
def test_g12_invalid_dsn_hides_password(cli: CommandLine) -> None:
    result = cli.run("runs", APPLY_LEDGER_DSN=f"postgresql://me:{PASSWORD}@127.0.0.1:1/nowhere")
    assert result.returncode in (1, 8)
    assert PASSWORD not in result.stdout + result.stderr
    malformed = cli.run("runs", APPLY_LEDGER_DSN=f"postgresql://me:{PASSWORD}@[bad/nowhere")
    assert malformed.returncode == 1
    assert PASSWORD not in malformed.stdout + malformed.stderr
