"""An embedded PostgreSQL server that starts on demand and is private to one user.

It listens only on a Unix socket in a private directory, and each role has a random password. It keeps running after the
process that started it exits.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import asyncpg
import filelock
import structlog
from platformdirs.unix import Unix
from tenacity import AsyncRetrying, RetryError, retry_if_exception_type, stop_after_attempt, wait_exponential

from ledger.core.cancellation import wait_unless_stopped
from ledger.store.embedded.binaries import PostgresBinaries, choose_binaries, ensure_runnable, find_binaries
from ledger.store.embedded.cluster import SUPERUSER, Cluster, choose_socket_folder
from ledger.store.embedded.data_folder import DataFolder
from ledger.store.embedded.errors import (
    BinariesError,
    DataFolderError,
    MajorVersionMismatchError,
    ServerStartError,
)
from ledger.store.embedded.system_account import ServerAccount, get_server_account
from ledger.store.migrate import migrate, set_role_passwords

DATABASE = "apply_ledger"
ROLE_NAMES = {"writer": "ledger_writer", "projector": "ledger_projector", "reader": "ledger_reader"}

_NO_BINARIES = PostgresBinaries(folder=Path(), major=0, minor=0, origin="none")
"""A placeholder for status checks, which must work even if the binaries were uninstalled."""


@dataclass(frozen=True, slots=True)
class Dsns:
    """The connection URI of each role. They contain passwords, so ``repr`` omits them."""

    admin: str = field(repr=False)
    writer: str = field(repr=False)
    projector: str = field(repr=False)
    reader: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class EmbeddedStatus:
    """The status of an embedded database.

    Attributes:
        exists: Whether ``folder`` contains a database.
        pid: The server's process ID, if it is running.
        major: The PostgreSQL major version, if the database exists.
        credentials: The file with the role passwords.
        reader: The reader role's URI without a password, if the database exists.
        crashed: Whether the server exited without a clean shutdown.
    """

    folder: Path
    exists: bool
    pid: int | None
    major: int | None
    log: Path
    credentials: Path
    reader: str | None = None
    crashed: bool = False


def get_default_data_dir() -> Path:
    """Return the XDG data directory, also on macOS, or ``/var/lib/apply-ledger`` for root."""
    if os.geteuid() == 0:
        return Path("/var/lib/apply-ledger")
    folder = Unix("apply-ledger").user_data_path
    # The XDG specification requires ignoring a relative XDG_DATA_HOME.
    return folder if folder.is_absolute() else Path.home() / ".local/share/apply-ledger"


class EmbeddedPostgres:
    """The embedded database in one folder.

    Args:
        data_dir: The data folder.
        bin_dir: A directory of PostgreSQL binaries to use instead of the bundled ones.
        timeout: Seconds to wait for the folder's lock, and for the server to start or stop.
    """

    def __init__(self, data_dir: Path, *, bin_dir: Path | None = None, timeout: float = 60.0) -> None:
        self._folder = DataFolder(Path(os.path.abspath(data_dir)))
        self._bin_dir = bin_dir
        self._timeout = timeout

    async def ensure_running(self) -> Dsns:
        """Start the server if necessary, migrate it and return its DSNs. Concurrent calls are safe.

        Raises:
            EmbeddedServerError: The server could not be started.
            StoreError: The migration failed.
        """
        account = await asyncio.to_thread(get_server_account)
        await asyncio.to_thread(self._folder.prepare, account)
        async with self._hold_lock():
            cluster, passwords = await self._start_and_connect(account)
            dsns = Dsns(
                admin=cluster.dsn(DATABASE, user=SUPERUSER, password=passwords["admin"]),
                **{key: cluster.dsn(DATABASE, user=name, password=passwords[key]) for key, name in ROLE_NAMES.items()},
            )
            await migrate(dsns.admin)
            await set_role_passwords(dsns.admin, {name: passwords[key] for key, name in ROLE_NAMES.items()})
        return dsns

    async def stop(self) -> bool:
        """Shut the server down cleanly and return whether it was running.

        Raises:
            EmbeddedServerError: The server did not stop, or another process holds the folder's lock.
        """
        if self.status().pid is None:
            return False
        async with self._hold_lock():
            account = await asyncio.to_thread(get_server_account)
            cluster = self._build_cluster(account, self._choose_binaries())
            return await asyncio.to_thread(cluster.stop, timeout=self._timeout)

    def status(self) -> EmbeddedStatus:
        """Return the current status without starting the server."""
        major = self._folder.read_major_version() if self._folder.is_managed() else None
        pid, reader = None, None
        if major is not None:
            owner = self._folder.data.stat()
            account = ServerAccount(name=str(owner.st_uid), uid=owner.st_uid, gid=owner.st_gid)
            cluster = self._build_cluster(account, _NO_BINARIES)
            pid = cluster.pid()
            reader = cluster.dsn(DATABASE, user=ROLE_NAMES["reader"], password=None)
        return EmbeddedStatus(
            folder=self._folder.path,
            exists=major is not None,
            pid=pid,
            major=major,
            log=self._folder.log,
            reader=reader,
            credentials=self._folder.credentials_file,
            crashed=major is not None and pid is None and not self._folder.was_shut_down(),
        )

    async def _start_and_connect(self, account: ServerAccount) -> tuple[Cluster, dict[str, str]]:
        """Start the server and connect, retrying if it exits in between."""
        retrying = AsyncRetrying(
            stop=stop_after_attempt(5),
            wait=wait_exponential(0.1),
            retry=retry_if_exception_type(
                (OSError, asyncpg.CannotConnectNowError, asyncpg.ConnectionDoesNotExistError)
            ),
        )
        try:
            async for attempt in retrying:
                with attempt:
                    cluster, passwords = await asyncio.to_thread(self._start, account)
                    await _create_database(cluster, passwords["admin"])
        except RetryError as exc:
            raise ServerStartError(
                f"Could not connect to the embedded database in {self._folder.path}.",
                checked="the embedded database",
                expected="a connection",
                found=type(exc.last_attempt.exception()).__name__,
                next_action=f"read {self._folder.log}",
            ) from exc
        return cluster, passwords

    def _start(self, account: ServerAccount) -> tuple[Cluster, dict[str, str]]:
        self._folder.remove_leftovers()
        passwords = self._folder.load_credentials()
        running = self._build_cluster(account, _NO_BINARIES)
        if running.pid() is not None and running.wait_until_ready(timeout=self._timeout):
            return running, passwords
        if running.pid() is not None:
            raise ServerStartError(
                f"The embedded database in {self._folder.path} was not ready within {self._timeout:g} s.",
                checked="the embedded database",
                expected="a server that accepts connections",
                found="a server that is still starting, recovering or stopping",
                next_action=f"wait, or read {self._folder.log}",
            )
        binaries = ensure_runnable(self._choose_binaries(), account, copy_under=self._folder.programs)
        cluster = self._build_cluster(account, binaries)
        if self._folder.read_major_version() is None:
            cluster.initialise(passwords["admin"])
        cluster.start(timeout=self._timeout)
        return cluster, passwords

    def _build_cluster(self, account: ServerAccount, binaries: PostgresBinaries) -> Cluster:
        return Cluster(
            binaries=binaries,
            account=account,
            data=self._folder.data,
            sockets=choose_socket_folder(self._folder.path, account),
            log=self._folder.log,
        )

    def _choose_binaries(self) -> PostgresBinaries:
        """Return binaries that match the cluster's major version, or the preferred ones for a new cluster."""
        major = self._folder.read_major_version()
        installed = find_binaries(self._bin_dir)
        try:
            return choose_binaries(installed, major=major)
        except BinariesError as exc:
            if major is None or not installed:
                raise
            raise MajorVersionMismatchError(
                f"The database in {self._folder.path} requires PostgreSQL {major}, which is not installed.",
                checked="the database's major version",
                expected=f"PostgreSQL {installed[0].major}",
                found=f"PostgreSQL {major}",
                next_action=(
                    f"install PostgreSQL {major} (Debian: 'postgresql-{major}') to keep using it, or move its data"
                    " with that version's pg_dumpall into a new folder"
                ),
            ) from exc

    @asynccontextmanager
    async def _hold_lock(self) -> AsyncIterator[None]:
        lock = filelock.AsyncFileLock(self._folder.lock, timeout=self._timeout, mode=0o600)
        try:
            await lock.acquire()
        except filelock.Timeout as exc:
            raise DataFolderError(
                f"Another process is starting or stopping the embedded database in {self._folder.path}.",
                checked=f"the lock file {self._folder.lock}",
                expected=f"a free lock within {self._timeout:g} s",
                found="a held lock",
                next_action="wait for it, then try again",
            ) from exc
        except OSError as exc:
            raise DataFolderError(
                f"Cannot write the lock file {self._folder.lock}.",
                checked=f"the lock file {self._folder.lock}",
                expected="a writable file",
                found=exc.strerror or type(exc).__name__,
                next_action="choose another folder, or set APPLY_LEDGER_DSN to another PostgreSQL",
            ) from exc
        try:
            yield
        finally:
            await lock.release()


async def _create_database(cluster: Cluster, password: str) -> None:
    """Create the ledger database unless it exists."""
    connection = await asyncpg.connect(cluster.dsn("postgres", user=SUPERUSER, password=password), timeout=30)
    try:
        if not await connection.fetchval("select true from pg_database where datname = $1", DATABASE):
            await connection.execute(f'create database "{DATABASE}"')
    finally:
        await connection.close()


_log = structlog.get_logger(__name__)


async def keep_running(server: EmbeddedPostgres, stop: asyncio.Event, *, interval: float = 2.0) -> None:
    """Restart the server after a crash, checking every ``interval`` seconds until ``stop`` is set.

    A server that was stopped cleanly stays stopped. Raise ``EmbeddedServerError`` if a restart fails.
    """
    while not stop.is_set():
        status = await asyncio.to_thread(server.status)
        if status.crashed:
            _log.error("restarting the embedded database after a crash", log=str(status.log))
            await server.ensure_running()
        await wait_unless_stopped(stop, interval)
