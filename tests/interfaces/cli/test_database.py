"""The commands that manage the database, and what is printed about it."""

import os
import signal
import tomllib
import uuid
from pathlib import Path
from urllib.parse import urlsplit

import asyncpg
import pytest

from ledger.app.context import redact_dsn
from ledger.database.embedded import Cluster
from tests.support.harness.cli import (
    SYNC,
    CommandLine,
    make_tags,
)
from tests.support.waiting import until

PASSWORD = "canary-5d0e-database-password"


async def execute(dsn: str, *statements: str) -> None:
    connection = await asyncpg.connect(dsn)
    try:
        for statement in statements:
            await connection.execute(statement)
    finally:
        await connection.close()


@pytest.mark.rules("G12")
@pytest.mark.slow
async def test_external_server_is_migrated_and_used(cli: CommandLine) -> None:
    name = f"own_{uuid.uuid4().hex[:12]}"
    server = urlsplit(cli.get_dsns().admin)
    await execute(server.geturl(), f"create database {name}", f"create role {name} login password '{PASSWORD}'")
    admin = {"APPLY_LEDGER_ADMIN_DSN": server._replace(path=f"/{name}").geturl()}
    cli.variables["APPLY_LEDGER_DSN"] = server._replace(netloc=f"{name}:{PASSWORD}@", path=f"/{name}").geturl()
    cli.source(*make_tags("a"))

    printed = [cli.expect(1, "runs"), cli.expect(1, "migrate"), cli.expect(0, "migrate", **admin)]
    assert "migrate" in printed[0]
    assert "APPLY_LEDGER_ADMIN_DSN" in printed[1]
    assert "granted the role ledger_writer" in printed[2]
    await execute(server.geturl(), f"grant ledger_writer to {name}")
    printed += [cli.expect(0, *SYNC), cli.expect(0, "runs"), cli.expect(1, "down")]
    assert "up to date" in cli.expect(0, "migrate", "--status")
    assert PASSWORD not in "".join(printed)


@pytest.mark.parametrize("command", ["runs", "verify", "status"])
def test_mistyped_folder_does_not_pass_as_an_empty_ledger(cli: CommandLine, command: str) -> None:
    mistyped = cli.folder / "mistyped"
    assert f"There is no ledger in {mistyped}" in cli.expect(1, command, APPLY_LEDGER_DATA_DIR=str(mistyped))
    assert not mistyped.exists()


@pytest.mark.parametrize("command", ["runs", "down"])
def test_folder_with_other_files_is_not_a_ledger(cli: CommandLine, command: str) -> None:
    cli.source()
    assert "that this user can read" in cli.expect(1, command, APPLY_LEDGER_DATA_DIR=str(cli.folder))


@pytest.mark.long
def test_only_the_command_that_creates_a_ledger_announces_it(cli: CommandLine, private_cli_database: Path) -> None:
    cli.data_dir = private_cli_database
    cli.source(*make_tags("a"))
    assert f"Created a new ledger in {private_cli_database}." in cli.run(*SYNC).stderr
    cli.expect(0, "down", "--force")
    assert "new ledger" not in cli.expect(0, *SYNC)


@pytest.mark.long
@pytest.mark.slow
async def test_down_needs_force_while_the_database_is_in_use(
    cli: CommandLine, private_cli_database: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cli.data_dir = private_cli_database
    monkeypatch.setattr("ledger.app.admin.database._DISCONNECT_GRACE", 0)
    connection = await asyncpg.connect(cli.get_dsns().writer, server_settings={"application_name": "apply-ledger work"})
    try:
        assert "runs as process" in cli.expect(0, "migrate", "--status")
        assert "in use by apply-ledger work" in cli.expect(8, "down")
        assert "is stopped" in cli.expect(0, "down", "--force")
    finally:
        connection.terminate()
    assert "was not running" in cli.expect(0, "down")


@pytest.mark.long
@pytest.mark.slow
async def test_up_starts_its_database_again_or_exits_with_an_error(
    cli: CommandLine, private_cli_database: Path
) -> None:
    cli.data_dir = private_cli_database
    cluster, log = Cluster(private_cli_database), cli.folder / "up.log"
    configuration = cluster.data / "postgresql.conf"
    with log.open("w") as stderr:
        process = cli.start("up", "--port", "0", stderr=stderr)
    try:
        await until(lambda: "Ctrl-C" in log.read_text())
        crashed = cluster.pid()
        assert crashed is not None
        os.kill(crashed, signal.SIGQUIT)
        await until(lambda: cluster.pid() not in (None, crashed))
        cli.expect(0, "runs")
        assert process.poll() is None

        configuration.write_text("This server cannot start.")
        cluster.stop(mode="immediate")
        await until(lambda: process.poll() is not None)
    finally:
        process.kill()
        process.communicate()
    assert process.returncode == 1
    assert "free space" in " ".join(log.read_text().split())
    assert "Traceback" not in log.read_text()


@pytest.mark.long
@pytest.mark.slow
async def test_up_prints_the_settings_that_schedule_the_syncs_of_its_folder(
    cli: CommandLine, private_cli_database: Path
) -> None:
    cli.data_dir = private_cli_database
    cli.source()
    log = cli.folder / "up.log"
    with log.open("w") as stderr:
        process = cli.start("up", "--port", "0", stderr=stderr)
    try:
        await until(lambda: "Ctrl-C to stop" in log.read_text())
    finally:
        process.terminate()
        process.communicate()

    pasted = log.read_text().partition("<<'END'")[2].partition("END")[0]
    [entry] = tomllib.loads(pasted)["sync"]
    assert (cli.folder / entry["config_file"]).is_file()
    assert entry["schedule"]


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    "dsn",
    [
        f"postgresql://me:{PASSWORD}@[::1]:5432/ledger?sslmode=verify-full&password={PASSWORD}",
        f"postgresql://me:12/{PASSWORD}@db.example/ledger",
        f"postgresql://me:x?{PASSWORD}@db.example/ledger",
        f"postgresql://me:x#{PASSWORD}@db.example/ledger",
        f"postgresql://me:{PASSWORD}@[bad/ledger",
        f"host=db.example user=me password={PASSWORD}",
        f"postgresql://{PASSWORD}:{PASSWORD}",
    ],
)
def test_password_is_hidden_in_any_position_of_a_dsn(dsn: str) -> None:
    assert PASSWORD not in redact_dsn(dsn)


def test_redacted_dsn_keeps_user_host_and_database() -> None:
    redacted = redact_dsn(f"postgresql://me:{PASSWORD}@db.example:5432/ledger?sslmode=require&application_name=x")
    assert redacted == "postgresql://me@db.example:5432/ledger?sslmode=require"
    assert redact_dsn(f"postgresql://me:{PASSWORD}@[::1]:5432/l") == "postgresql://me@[::1]:5432/l"
