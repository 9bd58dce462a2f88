"""The embedded PostgreSQL server."""

import asyncio
import json
import os
import shutil
import signal
import stat
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import asyncpg
import filelock
import pytest

from ledger.core.binding import DestinationBinding
from ledger.database.embedded import (
    Cluster,
    EmbeddedPostgres,
    SystemAccount,
    find_bundled_binaries,
    get_default_data_dir,
    get_server_account,
)
from ledger.database.errors import StoreError
from ledger.store.ledger import Ledger
from tests.support.ledgers.store import connection_to, until
from tests.support.servers.postgres import run_in_thread


def _provide_folder(name: str) -> Iterator[Path]:
    """Yield the path of a data folder whose parent every account can enter."""
    parent = Path(tempfile.mkdtemp(prefix="apply-ledger-embedded-"))
    parent.chmod(0o711)
    cluster = Cluster(parent / name)
    yield cluster.folder
    if cluster.exists():
        cluster.stop(mode="immediate")
    shutil.rmtree(cluster.sockets, ignore_errors=True)
    shutil.rmtree(parent, ignore_errors=True)


@pytest.fixture
def folder() -> Iterator[Path]:
    yield from _provide_folder("db")


@pytest.fixture(scope="module")
def created_database() -> Iterator[Path]:
    """Yield the folder of a database that two processes created at once, under awkward conditions."""

    async def start_twice(folder: Path) -> None:
        first, second = await asyncio.gather(*(EmbeddedPostgres(folder).ensure_running() for _ in range(2)))
        assert first == second

    for path in _provide_folder("it's too long for a socket " * 4):
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("PGDATA", "/nowhere")
            patch.setenv("PGPORT", "1")
            run_in_thread(start_twice(path))
        yield path


@pytest.mark.rules("G12")
async def test_server_is_private_and_needs_passwords(created_database: Path) -> None:
    server = EmbeddedPostgres(created_database)
    dsns = await server.ensure_running()
    status = server.status()
    passwords = json.loads(status.credentials.read_text())

    assert status.reader is not None
    with pytest.raises(asyncpg.InvalidPasswordError):
        await asyncpg.connect(status.reader, password=passwords["writer"])
    await (await asyncpg.connect(status.reader, password=passwords["reader"])).close()
    async with connection_to(dsns.admin) as admin:
        assert await admin.fetchval("show listen_addresses") == ""
    assert stat.S_IMODE(status.credentials.stat().st_mode) == 0o600
    assert stat.S_IMODE(Cluster(created_database).sockets.stat().st_mode) == 0o700
    visible = repr(dsns) + repr(status) + Cluster(created_database).log.read_text()
    assert not any(password in visible for password in passwords.values())


@pytest.mark.slow
async def test_stopped_server_starts_again_with_its_data(created_database: Path, binding: DestinationBinding) -> None:
    server = EmbeddedPostgres(created_database)
    async with await Ledger.open((await server.ensure_running()).writer) as ledger:
        await ledger.bindings.register(binding)

    assert await server.stop()
    assert (server.status().exists, server.status().pid) == (True, None)
    assert not await server.stop()

    async with await Ledger.open((await server.ensure_running()).reader) as ledger:
        assert await ledger.bindings.get(binding) is not None


@pytest.mark.slow
async def test_killed_server_recovers_although_its_process_id_was_reused(
    created_database: Path, binding: DestinationBinding
) -> None:
    server, cluster = EmbeddedPostgres(created_database), Cluster(created_database)
    async with await Ledger.open((await server.ensure_running()).writer) as ledger:
        await ledger.bindings.register(binding)
    for pid in cluster.find_processes():
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    await until(lambda: asyncio.to_thread(lambda: cluster.pid() is None))
    pid_file = cluster.data / "postmaster.pid"
    pid_file.write_text(f"{os.getpid()}\n" + pid_file.read_text().partition("\n")[2])

    assert server.status().pid is None
    async with await Ledger.open((await server.ensure_running()).reader) as ledger:
        assert await ledger.bindings.get(binding) is not None


@pytest.mark.slow
async def test_killed_server_recovers_although_its_backends_hang(created_database: Path) -> None:
    await EmbeddedPostgres(created_database).ensure_running()
    cluster = Cluster(created_database)
    postmaster = cluster.pid()
    assert postmaster is not None
    hanging = cluster.find_processes()
    for pid in hanging:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGSTOP)
    os.kill(postmaster, signal.SIGKILL)
    await until(lambda: asyncio.to_thread(lambda: cluster.pid() is None))

    await asyncio.to_thread(cluster.start)

    assert cluster.pid() is not None
    assert set(hanging).isdisjoint(cluster.find_processes())


def test_shell_in_the_data_folder_is_not_a_server_process(created_database: Path) -> None:
    cluster = Cluster(created_database)
    with subprocess.Popen(["/bin/sh"], stdin=subprocess.PIPE, cwd=cluster.data) as shell:
        processes = cluster.find_processes()
    assert (cluster.pid() in processes, shell.pid in processes) == (True, False)


def test_dsn_names_the_socket_folder_as_libpq_reads_it() -> None:
    assert "?host=%2Fmy%20data%2Fsocket&" in Cluster(Path("/my data")).dsn("db", user="ada", password=None)
    assert "%2C" not in Cluster(Path("/one,two")).dsn("db", user="ada", password=None)


async def test_missing_credentials_are_not_regenerated(created_database: Path) -> None:
    server = EmbeddedPostgres(created_database)
    credentials = server.status().credentials
    backup = credentials.rename(credentials.with_suffix(".backup"))
    try:
        with pytest.raises(StoreError, match="missing or invalid"):
            await server.ensure_running()
        assert not credentials.exists()
    finally:
        backup.rename(credentials)


async def test_wait_for_the_folder_lock_times_out(created_database: Path) -> None:
    with filelock.FileLock(created_database / "owner.lock"), pytest.raises(StoreError, match="Another process"):
        await EmbeddedPostgres(created_database, timeout=0).ensure_running()


async def test_status_and_stop_create_nothing(folder: Path) -> None:
    server = EmbeddedPostgres(folder)
    assert (server.status().exists, server.status().pid, await server.stop()) == (False, None, False)
    assert not folder.exists()


async def test_unrelated_folder_is_left_untouched(folder: Path) -> None:
    (folder / "data").mkdir(parents=True)
    mode = folder.stat().st_mode
    with pytest.raises(StoreError, match="contains other files"):
        await EmbeddedPostgres(folder).ensure_running()
    assert ([path.name for path in folder.iterdir()], folder.stat().st_mode) == (["data"], mode)


async def test_file_is_refused_as_data_folder(folder: Path) -> None:
    folder.touch()
    with pytest.raises(StoreError, match="Cannot use"):
        await EmbeddedPostgres(folder).ensure_running()


async def test_folder_of_another_user_is_refused(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 54321)
    with pytest.raises(StoreError, match="belongs to another user"):
        await EmbeddedPostgres(folder).ensure_running()


@pytest.mark.slow
def test_failed_creation_leaves_no_cluster(folder: Path) -> None:
    binaries = folder / "bin"
    binaries.mkdir(parents=True)
    (binaries / "initdb").write_text('#!/bin/sh\nmkdir "$2"\necho No space left on device\nexit 1\n')
    for path in (folder, binaries, binaries / "initdb"):
        path.chmod(0o755)
    with pytest.raises(StoreError, match="No space left"):
        Cluster(folder, binaries=binaries).create("password")
    assert [path.name for path in folder.iterdir()] == ["bin"]


def test_two_new_installations_of_root_create_one_account(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    accounts, lookers = [], set()
    both_have_looked = threading.Barrier(2, timeout=60)

    def find_account() -> SystemAccount | None:
        account = accounts[-1] if accounts else None
        if threading.get_ident() not in lookers:
            lookers.add(threading.get_ident())
            both_have_looked.wait()
        return account

    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(subprocess, "run", lambda *_, **__: accounts.append(SystemAccount(900 + len(accounts), 900)))
    monkeypatch.setattr("ledger.database.embedded._find_account", find_account)
    monkeypatch.setattr("ledger.database.embedded._ACCOUNT_LOCK", tmp_path / "account.lock", raising=False)

    with ThreadPoolExecutor(2) as pool:
        futures = [pool.submit(get_server_account) for _ in range(2)]

    assert [future.result() for future in futures] == [SystemAccount(900, 900)] * 2
    assert len(accounts) == 1


def test_socket_folder_must_be_private_and_no_link(folder: Path) -> None:
    account = get_server_account()
    account.make_private_folder(folder)
    link = folder.with_name("link")
    link.symlink_to(folder)
    with pytest.raises(StoreError, match="not private"):
        account.make_private_folder(link)
    folder.chmod(0o755)
    with pytest.raises(StoreError, match="not private"):
        account.make_private_folder(folder)


@pytest.mark.slow
def test_binaries_are_copied_if_the_account_cannot_reach_them(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    account = get_server_account()
    monkeypatch.setattr(SystemAccount, "can_execute", lambda *_: False)
    binaries = find_bundled_binaries(account, copy_to=folder)
    assert binaries.is_relative_to(folder)
    assert account.run(binaries / "initdb", "--version")[0] == 0


@pytest.mark.parametrize(
    ("uid", "xdg_data_home", "expected"),
    [
        (0, "/data", "/var/lib/apply-ledger"),
        (1000, "/data", "/data/apply-ledger"),
        (1000, "relative", "/home/ada/.local/share/apply-ledger"),
    ],
)
def test_default_data_folder(monkeypatch: pytest.MonkeyPatch, uid: int, xdg_data_home: str, expected: str) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: uid)
    monkeypatch.setenv("HOME", "/home/ada")
    monkeypatch.setenv("XDG_DATA_HOME", xdg_data_home)
    assert get_default_data_dir() == Path(expected)
