"""A PostgreSQL 15 server on a small file system. Tests that use it need the ``postgres15`` marker.

Without permission to mount, a trigger simulates the disk-full error.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import asyncpg

from ledger.store.embedded.cluster import Cluster, choose_socket_folder, find_processes
from ledger.store.embedded.system_account import get_server_account
from tests.support.ledgers.store import connection_to
from tests.support.servers.database_faults import refusing
from tests.support.servers.postgres import PASSWORD, get_binaries, migrate_fully, run_in_thread
from tests.support.servers.small_disk import SmallDisk, small_disk

_KIBIBYTES = 160 * 1024
_USE_LOG = "select pg_switch_wal(), pg_logical_emit_message(false, 'x', repeat('x', 99999))"
_SETTINGS = {"autovacuum": "off", "min_wal_size": "32MB", "max_wal_size": "48MB", "shared_buffers": "16MB"}


@dataclass
class SmallDatabase:
    """The server and its disk."""

    cluster: Cluster
    disk: SmallDisk
    _refusals: AsyncExitStack = field(default_factory=AsyncExitStack)

    @property
    def admin(self) -> str:
        """The superuser's DSN."""
        return self.cluster.dsn("ledger", user="postgres", password=PASSWORD)

    @property
    def writer(self) -> str:
        """The writer's DSN."""
        return self.cluster.dsn("ledger", user="ledger_writer", password=PASSWORD)

    async def fill(self) -> None:
        """Fill the disk so that new allocations fail."""
        self.disk.fill()
        if not self.disk.mounted:
            await self._refusals.enter_async_context(refusing(self.admin, "true", "53100"))

    async def free(self) -> None:
        """Free the disk space."""
        self.disk.free()
        await self._refusals.aclose()

    async def exhaust_wal(self) -> None:
        """Crash the server by making it allocate a WAL segment on the full disk."""
        if not self.disk.mounted:
            await self._refusals.aclose()
            await asyncio.to_thread(self.cluster.stop, mode="immediate")
            return
        with suppress(asyncpg.PostgresError, asyncpg.InterfaceError, OSError):
            async with connection_to(self.admin) as admin:
                for _ in range(64):
                    await admin.execute(_USE_LOG)
            raise AssertionError("the server still has room for its log")

    def start(self) -> None:
        """Start the server again."""
        self.cluster.stop(mode="immediate")
        self.cluster.start()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Stop every process of the server (SIGSTOP) while the block runs, as on a host that is frozen."""
        frozen = find_processes(self.cluster.data)
        assert frozen
        for pid in frozen:
            os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            for pid in frozen:
                os.kill(pid, signal.SIGCONT)


@contextmanager
def small_database() -> Iterator[SmallDatabase]:
    """Run a migrated database with fsync on a small disk."""
    with small_disk(kibibytes=_KIBIBYTES) as disk:
        account = get_server_account()
        root = disk.folder / "server"
        root.mkdir()
        account.take_ownership(root, mode=0o700)
        cluster = Cluster(
            binaries=get_binaries("15"),
            account=account,
            data=root / "data",
            sockets=choose_socket_folder(Path(root), account),
            log=root / "server.log",
            settings=_SETTINGS,
        )
        cluster.initialise(PASSWORD)
        cluster.start()
        try:
            run_in_thread(_create(cluster))
            yield SmallDatabase(cluster, disk)
        finally:
            disk.free()
            cluster.stop(mode="immediate")


async def _create(cluster: Cluster) -> None:
    async with connection_to(cluster.dsn("postgres", user="postgres", password=PASSWORD)) as admin:
        await admin.execute("create database ledger")
    await migrate_fully(cluster.dsn("ledger", user="postgres", password=PASSWORD))
