"""Record the formats of a release: ``python -m tests.ledger.formats.record VERSION``.

The command line works through :mod:`tests.ledger.formats.scenario`, against a sandbox. These files are then packed into
``tests/data/formats/VERSION.tar.xz``::

    ledger.sql         the rows of the database
    migrations.json    the SHA-256 of each migration that the database had
    summary.json       what its projections said
    export/            the export of the default branch
    checkpoint.json    a checkpoint, and public-key.txt to verify it
    runs/RUN/          a saved plan in format 100
"""

import argparse
import asyncio
import json
import shutil
import subprocess
import tempfile
from importlib import metadata
from pathlib import Path
from unittest import mock

from ledger.core.exit_codes import ExitCode
from ledger.database.connections import load_migrations
from tests.ledger.formats.scenario import play_scenario
from tests.ledger.formats.scenario.lab import SCHEMA
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.ledgers.archives import get_archive, pack
from tests.support.ledgers.store import connection_to
from tests.support.servers.postgres import PostgresServer, get_binaries
from tests.support.servers.sandbox import RunningSandbox

_SUMMARY_QUERIES = {
    "runs": """
        select concat_ws(' ', branch, run_id, state, planned, applied, skipped, failed, unknown,
                         coalesce(approved_by, released_by))
        from ledger.run order by binding_id, committed_position
    """,
    "writes": """
        select concat_ws(' ', w.binding_id, w.position, w.action, n.name, w.field, w.new, w.confirmed)
        from ledger.field_write w join ledger.node n using (binding_id, node_id)
        order by w.binding_id, w.position, w.branch_position, w.node_id, w.field
    """,
    "owners": """
        select concat_ws(' ', binding_id, node_id, field, source, value)
        from ledger.field_owner order by binding_id, node_id, field collate "C"
    """,
}


async def summarise_projections(dsn: str) -> dict[str, list[str]]:
    """Return a line for each run, field write and field owner."""
    summary = {}
    async with connection_to(dsn) as connection:
        for name, query in _SUMMARY_QUERIES.items():
            summary[name] = [row[0] for row in await connection.fetch(query)]
    return summary


def save_evidence(cli: CommandLine, folder: Path) -> None:
    """Save a checkpoint, its public key and an export. The private key is discarded."""
    [key] = cli.read(ExitCode.DONE, "checkpoint", "key", "new", "audit")
    (folder / "public-key.txt").write_text(f"{key['key']}\n")
    [published] = cli.read(ExitCode.DONE, "checkpoint", "publish", "--branch", "main")
    shutil.copy(cli.folder / published["file"], folder / "checkpoint.json")
    cli.expect(ExitCode.DONE, "export", str(folder / "export"), "--branch", "main")


def save_database(server: PostgresServer, dsn: str, folder: Path) -> None:
    """Save the rows of the ledger, the checksums of its migrations and the summary of its projections."""
    filled_by_migrations = ["--exclude-table=ledger.event_kind", "--exclude-table=ledger.schema_migration"]
    pg_dump = get_binaries(server.version) / "pg_dump"
    dump = subprocess.check_output([pg_dump, "--data-only", "--inserts", *filled_by_migrations, dsn], encoding="utf-8")
    # Session settings and psql's own commands would tie the dump to one client and one version of PostgreSQL.
    statements = [line for line in dump.split("\n") if line and not line.startswith(("--", "\\", "SET "))]
    statements.insert(0, "DELETE FROM ledger.installation;")  # Its migration has made up another id.
    (folder / "ledger.sql").write_text("\n".join(statements) + "\n", encoding="utf-8")

    checksums = {migration.version: migration.checksum.hex() for migration in load_migrations()}
    (folder / "migrations.json").write_text(json.dumps(checksums, indent=2) + "\n")
    summary = asyncio.run(summarise_projections(dsn))
    (folder / "summary.json").write_text(json.dumps(summary, indent=2) + "\n")


def record(folder: Path) -> None:
    """Play the scenario, and save its files in an empty folder."""
    server = PostgresServer.start(durable=True)
    dsns = server.get_dsns(server.create_ledger())
    variables = {"APPLY_LEDGER_DSN": dsns["writer"], "APPLY_LEDGER_ADMIN_DSN": dsns["admin"], "LOGNAME": "ada"}
    with (
        tempfile.TemporaryDirectory() as temporary,
        RunningSandbox(SCHEMA, token=TOKEN) as sandbox,
        mock.patch("socket.gethostname", return_value="worker.example"),
    ):
        cli = CommandLine(Path(temporary), sandbox, "main", Path(temporary), variables)
        play_scenario(cli, dsns["admin"], folder / "runs")
        save_evidence(cli, folder)
        cli.expect(ExitCode.DONE, "rebuild")
    save_database(server, dsns["admin"], folder)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Record a ledger, an export, a checkpoint and a plan of a release.")
    parser.add_argument("version", help="the version that is about to be released")
    version = parser.parse_args().version
    installed = metadata.version("apply-ledger")
    if installed != version:  # The export names the installed version as its program.
        parser.error(f"Version {installed} is installed. Set {version} in pyproject.toml, and install it first.")
    archive = get_archive(version)
    if archive.exists():
        parser.error(f"{archive} exists. If that version is not released yet, delete the archive first.")
    with tempfile.TemporaryDirectory() as recording:
        record(Path(recording))
        pack(Path(recording), archive)
