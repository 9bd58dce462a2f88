"""PostgreSQL clusters for tests. They run without fsync, and in memory if possible, unless they are durable."""

import asyncio
import atexit
import os
import shutil
import signal
import tempfile
import time
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any, Literal
from urllib.parse import urlsplit

import asyncpg
import filelock
import psutil

from ledger.database.embedded import SUPERUSER, Cluster, find_bundled_binaries, get_server_account
from ledger.database.migrate import migrate
from ledger.store.ledger import Ledger
from tests.support.servers.sessions import keep_sessions

Version = Literal["15", "18"]
PASSWORD = "test-only"
ROLES = {name: f"ledger_{name}" for name in ("writer", "projector", "reader", "committer", "sign_in")}
_FAST = {"fsync": "off", "full_page_writes": "off", "autovacuum": "off", "shared_buffers": "32MB"}
_DURABLE = {"recovery_init_sync_method": "syncfs"}
"""Production settings, with a faster file sync during crash recovery."""
PARALLEL_PLANS = {
    "parallel_setup_cost": "0",
    "parallel_tuple_cost": "0",
    "min_parallel_table_scan_size": "0",
    "min_parallel_index_scan_size": "0",
}
"""Settings that give small tables the plans of large ones, whose rows arrive in any order.

Set ``PARALLEL_PLANS=yes`` to start every test cluster with them.
"""
_PREFIX = "apply-ledger-cluster-"


def get_binaries(version: Version) -> Path:
    """Return the ``bin`` directory of a version, or fail the test if it is missing.

    ``APPLY_LEDGER_TEST_NEWEST_POSTGRES`` names a directory that replaces that of the embedded version.
    """
    if version == "15":
        folder = Path("/usr/lib/postgresql/15/bin")
        assert folder.is_dir(), "This test needs the Debian package 'postgresql-15'."
        return folder
    if newest := os.environ.get("APPLY_LEDGER_TEST_NEWEST_POSTGRES"):
        return Path(newest)
    copy = Path(tempfile.gettempdir()) / f"apply-ledger-programs-{os.geteuid()}"
    with filelock.FileLock(copy.with_suffix(".lock")):
        return find_bundled_binaries(get_server_account(), copy_to=copy)


def run_in_thread(work: Coroutine[Any, Any, Any]) -> Any:
    """Run a coroutine in a new thread, so that it works with or without a running event loop."""
    with ThreadPoolExecutor(max_workers=1) as pool:
        return pool.submit(asyncio.run, work).result()


@dataclass
class PostgresServer:
    """A running cluster of one version."""

    version: Version
    cluster: Cluster
    _templates: dict[str, str] = field(default_factory=dict)

    @classmethod
    def start(cls, version: Version = "18", *, durable: bool = False) -> PostgresServer:
        """Create and start a private cluster. A ``durable`` one uses fsync and survives being killed."""
        parent = Path(tempfile.gettempdir())
        _remove_abandoned_clusters(parent)
        folder = Path(tempfile.mkdtemp(prefix=f"{_PREFIX}{os.getpid()}-", dir=parent))
        folder.chmod(0o711)
        settings = {"max_connections": "100"} | (_DURABLE if durable else _FAST)
        if os.environ.get("PARALLEL_PLANS"):
            settings |= PARALLEL_PLANS
        server = cls(version, Cluster(folder, binaries=get_binaries(version), settings=settings))
        atexit.register(server.stop)
        server.cluster.create(PASSWORD)
        server.cluster.start()
        return server

    def stop(self) -> None:
        """Stop the server immediately and remove its files. Calling it twice is safe."""
        _destroy(self.cluster)

    def crash(self, *, all_processes: bool) -> None:
        """Kill the postmaster, or all server processes, and restart with crash recovery."""
        postmaster = self.cluster.pid()
        assert postmaster is not None
        for pid in [postmaster, *(self.cluster.find_processes() if all_processes else ())]:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        while self.cluster.pid() is not None:
            time.sleep(0.005)
        self.cluster.start()

    def dsn(self, database: str, *, user: str = SUPERUSER) -> str:
        """Return a connection URI. All test roles share one password."""
        return self.cluster.dsn(database, user=user, password=PASSWORD)

    def get_dsns(self, database: str) -> dict[str, str]:
        """Return the DSNs of a database for ``admin`` and for each of ``ROLES``."""
        return {"admin": self.dsn(database)} | {name: self.dsn(database, user=role) for name, role in ROLES.items()}

    @staticmethod
    def get_database_name(dsn: str) -> str:
        """Return the database name of a DSN."""
        return urlsplit(dsn).path.lstrip("/")

    def create_database(self, template: str = "template0") -> str:
        """Create a uniquely named database and return its name."""
        name = f"t_{uuid.uuid4().hex[:16]}"
        # Copying files is faster, but forces checkpoints, which are cheap only without fsync.
        strategy = "file_copy" if self.cluster.settings.get("fsync") == "off" else "wal_log"
        run_in_thread(self._execute(f'create database "{name}" template "{template}" strategy {strategy}'))
        return name

    def create_ledger(self) -> str:
        """Create a migrated database and return its name."""
        return self.create_database(self.template("newest", migrate_fully))

    def drop_database(self, name: str) -> None:
        """Drop a database even if it has connections."""
        run_in_thread(self._execute(f'drop database if exists "{name}" with (force)'))

    def template(self, key: str, prepare: Callable[[str], Awaitable[object]]) -> str:
        """Return the name of a template database. On first use, ``prepare`` gets its admin DSN and fills it."""
        if key not in self._templates:
            name = self.create_database()

            async def fill() -> None:
                await prepare(self.dsn(name))

            run_in_thread(fill())
            self._templates[key] = name
        return self._templates[key]

    async def _execute(self, statement: str) -> None:
        connection = await asyncpg.connect(self.dsn("postgres"))
        try:
            await connection.execute(statement)
        finally:
            await connection.close()


async def migrate_fully(admin_dsn: str) -> None:
    """Install the schema and give the service roles the test password."""
    await migrate(admin_dsn)
    connection = await asyncpg.connect(admin_dsn)
    try:
        # The usual 4,096 iterations would be most of the cost of a connection. PostgreSQL 15 has no such setting.
        await connection.execute("select set_config(name, '1', false) from pg_settings where name = 'scram_iterations'")
        for role in [SUPERUSER, *ROLES.values()]:
            await connection.execute(f"alter role {role} login password '{PASSWORD}'")
    finally:
        await connection.close()


async def reuse_query_plans(admin_dsn: str) -> None:
    """Make new sessions plan each query only once. In a small ledger, planning is most of the server's work.

    The plans are made for empty tables, so this does not suit a ledger that grows large.
    """
    database = PostgresServer.get_database_name(admin_dsn)
    connection = await asyncpg.connect(admin_dsn)
    try:
        await connection.execute(f'alter database "{database}" set plan_cache_mode = force_generic_plan')
    finally:
        await connection.close()


def _remove_abandoned_clusters(parent: Path) -> None:
    """Remove the clusters of this user's test sessions that were killed."""
    for folder in parent.glob(f"{_PREFIX}*"):
        creator = folder.name.removeprefix(_PREFIX).partition("-")[0]
        with suppress(FileNotFoundError):  # Another session may be doing the same.
            if creator.isdigit() and not psutil.pid_exists(int(creator)) and folder.stat().st_uid == os.geteuid():
                _destroy(Cluster(folder))


def _destroy(cluster: Cluster) -> None:
    pid = cluster.pid()
    if pid is not None:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGQUIT)  # An immediate shutdown.
        while cluster.pid() is not None:
            time.sleep(0.005)
    shutil.rmtree(cluster.sockets, ignore_errors=True)
    shutil.rmtree(cluster.folder, ignore_errors=True)


@cache
def get_shared_server() -> PostgresServer:
    """Return the cluster of this test process. It is stopped at exit."""
    return PostgresServer.start()


def get_shared_dsns() -> dict[str, str]:
    """Return the DSNs of the ledger that the tests of this process share."""
    # Not cached, so that tests/support/stages.py notices every test that asks, and not only the first.
    return get_shared_server().get_dsns(_create_shared_ledger())


@cache
def _create_shared_ledger() -> str:
    server = get_shared_server()
    database = server.create_ledger()
    keep_sessions(server.get_dsns(database).values())
    return database


@asynccontextmanager
async def lend_database() -> AsyncIterator[str]:
    """Yield the administrator's DSN of an empty ledger on the shared cluster."""
    server = get_shared_server()
    database = server.create_ledger()
    try:
        yield server.dsn(database)
    finally:
        server.drop_database(database)


_open_ledgers: dict[tuple[asyncio.AbstractEventLoop, str], tuple[Ledger, AsyncIterator[Ledger]]] = {}


async def get_open_ledger(dsn: str) -> Ledger:
    """Return a connection to a ledger, which stays open until the running event loop ends."""
    key = (asyncio.get_running_loop(), dsn)
    if key not in _open_ledgers:
        holder = _hold_ledger(key)
        _open_ledgers[key] = (await anext(holder), holder)
    ledger, _ = _open_ledgers[key]
    return ledger


async def _hold_ledger(key: tuple[asyncio.AbstractEventLoop, str]) -> AsyncIterator[Ledger]:
    """Yield a ledger once. An event loop closes its unfinished generators when it ends, and so closes the ledger."""
    _, dsn = key
    async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
        try:
            yield ledger
        finally:
            _open_ledgers.pop(key, None)
