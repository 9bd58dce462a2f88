"""The ledger behind a real PgBouncer with its default settings."""

import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.database.connections import Timeouts, open_connection
from ledger.database.errors import LedgerUnavailableError
from ledger.store.ledger import Ledger
from scripts.servers.kafka_broker import free_ports
from tests.support.harness.cli import CommandLine, accept_test_cluster, make_tags
from tests.support.ledgers.store import BINDING, connection_to, make_commit
from tests.support.servers.postgres import PASSWORD, PostgresServer
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.pgbouncer]

_SETTINGS = """
[databases]
* = host={host} port={port}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {listen_port}
unix_socket_dir =
auth_file = users.txt
"""


@pytest.fixture
async def pooled_dsn(private_dsns: dict[str, str]) -> AsyncIterator[str]:
    """Yield the writer's DSN through PgBouncer."""
    program = shutil.which("pgbouncer") or shutil.which("/usr/sbin/pgbouncer")
    assert program, "This test needs PgBouncer. Run `bash scripts/require.sh pgbouncer`."
    direct = urlsplit(private_dsns["writer"])
    server = dict(parse_qsl(direct.query))
    [port] = free_ports(1)

    def is_listening() -> bool:
        assert process.poll() is None, "PgBouncer has exited."
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        Path(folder, "users.txt").write_text(f'"ledger_writer" "{PASSWORD}"\n')
        Path(folder, "pgbouncer.ini").write_text(_SETTINGS.format(**server, listen_port=port))
        account = os.stat(server["host"]).st_uid  # Only the server's account can reach its socket.
        with subprocess.Popen([program, "pgbouncer.ini"], cwd=folder, user=account) as process:
            try:
                await until(is_listening)
                yield f"postgresql://ledger_writer:{PASSWORD}@127.0.0.1:{port}{direct.path}"
            finally:
                process.kill()


async def test_sync_works(cli: CommandLine, pooled_dsn: str, monkeypatch: pytest.MonkeyPatch) -> None:
    accept_test_cluster(monkeypatch)
    cli.variables["APPLY_LEDGER_DSN"] = pooled_dsn
    cli.source(*make_tags("ab"))
    cli.sync()
    assert cli.mutations() == 2
    cli.expect(ExitCode.DONE, "verify")


@pytest.mark.rules("G4")
async def test_sessions_are_durable_and_time_out(private_dsns: dict[str, str], pooled_dsn: str) -> None:
    timeouts = Timeouts(lock=0.05, statement=45)
    expected = {"synchronous_commit": "on", "statement_timeout": "45s", "idle_in_transaction_session_timeout": "1min"}
    async with connection_to(private_dsns["admin"]) as admin:
        database = PostgresServer.get_database_name(pooled_dsn)
        await admin.execute(f"alter database {database} set synchronous_commit = off")
        connection = await open_connection(pooled_dsn, application_name="test", timeouts=timeouts)
        assert {name: await connection.fetchval(f"show {name}") for name in expected} == expected
        await connection.close()

        async with await Ledger.open(pooled_dsn, timeouts=timeouts, retry_for=0, allow_unsafe_fsync=True) as ledger:
            binding_id = await ledger.bindings.register(BINDING)
            await admin.execute("begin; select from ledger.binding for update")
            with pytest.raises(LedgerUnavailableError, match="lock timeout"):
                await ledger.inbox.submit_commit(binding_id, make_commit("run", "0" * 64, binding=BINDING))
