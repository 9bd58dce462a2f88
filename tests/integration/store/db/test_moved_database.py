"""The restore procedure of docs/how-to/backup.md."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from ledger.audit.verification.verify import verify_binding
from ledger.store.ledger import Ledger
from ledger.store.migrate import migrate
from tests.support.ledgers.audit_scenario import create_audit_database
from tests.support.ledgers.recorded_runs import BINDING, make_plan, recorder
from tests.support.ledgers.store import connection_to
from tests.support.servers.postgres import ROLES, PostgresServer, migrate_fully

pytestmark = pytest.mark.integration


def _run(server: PostgresServer, program: str, *arguments: str) -> None:
    result = subprocess.run(
        [server.cluster.binaries.get_path(program), *arguments], check=False, capture_output=True, text=True, timeout=60
    )
    assert result.returncode == 0, result.stderr
    assert result.stderr == ""


@pytest.fixture
def source_dsns(postgres_server: PostgresServer) -> Iterator[dict[str, str]]:
    """Yield the DSNs of a ledger with several runs."""
    yield from create_audit_database(postgres_server)


@pytest.mark.rules("G8")
@pytest.mark.slow
async def test_g08_restored_dump_verifies_and_accepts_events(
    postgres_server: PostgresServer, postgres18_server: PostgresServer, source_dsns: dict[str, str], tmp_path: Path
) -> None:
    dump = tmp_path / "ledger.dump"
    _run(postgres_server, "pg_dump", "--format=custom", f"--file={dump}", source_dsns["admin"])
    postgres18_server.template("newest", migrate_fully)  # Create the roles, which a dump does not include.
    name = postgres18_server.create_database()
    admin = postgres18_server.dsn(name)
    _run(postgres18_server, "pg_restore", "--exit-on-error", f"--dbname={admin}", str(dump))
    assert await migrate(admin) == []
    restored = {"admin": admin} | {key: postgres18_server.dsn(name, user=role) for key, role in ROLES.items()}

    async with (
        await Ledger.open(source_dsns["reader"], allow_unsafe_fsync=True) as before,
        await Ledger.open(restored["reader"], allow_unsafe_fsync=True) as after,
    ):
        old, new = await before.get_binding(BINDING), await after.get_binding(BINDING)
        assert old is not None
        assert new is not None
        assert (new.head_position, new.head_hash) == (old.head_position, old.head_hash)
        report = await verify_binding(after, BINDING)
        assert report.is_intact, report.findings
        assert await after.find_unguarded_tables() == []
        assert await after.find_missing_keys() == []
    async with connection_to(admin) as connection:
        await connection.execute("update ledger.binding set lease_expires_at = clock_timestamp()")
    async with recorder(restored) as recording:
        await recording.whole_run(make_plan("run-after-the-restore"))
        assert (await verify_binding(recording.ledger, BINDING)).is_intact
    postgres18_server.drop_database(name)
