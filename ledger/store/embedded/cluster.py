"""Create, start and stop a local PostgreSQL cluster."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote, urlencode

import psutil
from tenacity import Retrying, retry_if_result, stop_after_delay, wait_fixed

from ledger.store.embedded.binaries import PostgresBinaries
from ledger.store.embedded.errors import DataFolderError, EmbeddedServerError, ServerStartError
from ledger.store.embedded.system_account import ServerAccount

SUPERUSER = "postgres"
PORT = 5432
MAX_SOCKET_DIR_BYTES = 88
"""Socket paths are limited to 103 bytes on macOS (107 on Linux), of which ``/.s.PGSQL.5432`` takes 14."""

_INHERITED = ("PATH", "HOME", "USER", "LOGNAME", "TMPDIR", "TZ", "LD_LIBRARY_PATH", "DYLD_LIBRARY_PATH")
"""Environment variables passed to the PostgreSQL binaries."""

_MAX_LOG_BYTES = 8 * 1024 * 1024
_CONFIGURATION = "apply-ledger.conf"


@dataclass(frozen=True, slots=True)
class Cluster:
    """A local PostgreSQL cluster that listens only on a Unix socket.

    Attributes:
        binaries: An installation of the cluster's major version.
        account: The account that owns the data and runs the server.
        data: The data directory (``PGDATA``).
        sockets: The socket directory.
        log: The server's log file.
        settings: Additional server settings.
    """

    binaries: PostgresBinaries
    account: ServerAccount
    data: Path
    sockets: Path
    log: Path
    settings: Mapping[str, str] = field(default_factory=dict)

    def dsn(self, database: str, *, user: str, password: str | None) -> str:
        """Return a connection URI. It contains the password, so never log it."""
        query = urlencode({"host": str(self.sockets), "port": PORT})
        login = quote(user, safe="") if password is None else f"{quote(user, safe='')}:{quote(password, safe='')}"
        return f"postgresql://{login}@/{quote(database, safe='')}?{query}"

    def initialise(self, password: str) -> None:
        """Create the cluster atomically, with ``password`` for the superuser.

        Raises:
            ServerStartError: ``initdb`` failed.
        """
        staging = Path(tempfile.mkdtemp(prefix=".initdb-", dir=self.data.parent))
        self.account.take_ownership(staging, mode=0o700)
        password_file = staging / "password"
        target = staging / "data"
        self.account.write_private(password_file, password + "\n")
        locale = ["--locale=C", "--encoding=UTF8"]
        if self.binaries.major >= 17:
            locale += ["--locale-provider=builtin", "--builtin-locale=C.UTF-8"]
        try:
            result = self._run(
                "initdb",
                [
                    "-D",
                    str(target),
                    "-U",
                    SUPERUSER,
                    "--auth=scram-sha-256",
                    f"--pwfile={password_file}",
                    "--data-checksums",
                ]
                + ([] if self.settings.get("fsync") != "off" else ["--no-sync"])
                + locale,
                timeout=120,
            )
            if result.returncode != 0:
                raise ServerStartError(
                    f"Could not create a PostgreSQL cluster in {self.data.parent}.",
                    checked=f"initdb of PostgreSQL {self.binaries.version} in {self.data.parent}",
                    expected="a new cluster",
                    found=result.stdout.strip()[-2000:] or f"exit status {result.returncode}",
                    next_action="check the directory's free space and permissions",
                )
            with (target / "postgresql.conf").open("a", encoding="utf-8") as configuration:
                configuration.write(f"\ninclude_if_exists = '{_CONFIGURATION}'\n")
            target.rename(self.data)
        finally:
            shutil.rmtree(staging, ignore_errors=True)

    def start(self, *, timeout: float = 60.0) -> None:
        """Start the server and wait up to ``timeout`` seconds until it accepts connections.

        Raises:
            ServerStartError: The server did not start.
            DataFolderError: The socket directory is not private.
        """
        self._clear_stale_pid(timeout)
        prepare_socket_folder(self.sockets, self.account)
        self._write_configuration()
        self._rotate_log()
        # pg_ctl detaches the server, so it outlives this process.
        result = self._run(
            "pg_ctl",
            ["start", "-w", "-s", "-D", str(self.data), "-l", str(self.log), "-t", str(int(timeout))],
            timeout=timeout + 10,
        )
        if result.returncode != 0 or not self.pid():
            raise ServerStartError(
                f"The PostgreSQL server in {self.data} did not start.",
                checked=f"the start of PostgreSQL {self.binaries.version} on {self.data}",
                expected=f"a server that accepts connections within {timeout:g} s",
                found=self._read_log_tail() or result.stdout.strip()[-2000:] or f"exit status {result.returncode}",
                next_action=f"read {self.log}",
            )

    def stop(self, *, mode: str = "fast", timeout: float = 60.0) -> bool:
        """Stop the server with a ``pg_ctl`` shutdown mode and return whether it was running.

        Raises:
            EmbeddedServerError: The server is still running after ``timeout`` seconds.
        """
        if self.pid() is None:
            return False
        result = self._run(
            "pg_ctl",
            ["stop", "-w", "-s", "-D", str(self.data), "-m", mode, "-t", str(int(timeout))],
            timeout=timeout + 10,
        )
        if self.pid() is not None:
            raise EmbeddedServerError(
                f"The PostgreSQL server in {self.data} did not stop within {timeout:g} s.",
                checked="the server shutdown",
                expected="a stopped server",
                found=result.stdout.strip()[-2000:] or "a running server",
                next_action=f"close its sessions, or read {self.log}",
            )
        return True

    def pid(self) -> int | None:
        """Return the server's process ID, or None if it is not running.

        After a crash the ID in ``postmaster.pid`` may have been reused, so the process is checked too.
        """
        try:
            pid = int((self.data / "postmaster.pid").read_text(encoding="utf-8").split("\n", 1)[0])
        except (FileNotFoundError, ValueError):
            return None
        return pid if process_runs_in(abs(pid), self.data) else None

    def accepts_connections(self) -> bool:
        """Return whether the server is running and ready."""
        try:
            lines = (self.data / "postmaster.pid").read_text(encoding="utf-8").splitlines()
        except FileNotFoundError:
            return False
        return self.pid() is not None and len(lines) >= 8 and lines[7].strip() == "ready"

    def wait_until_ready(self, *, timeout: float = 60.0) -> bool:
        """Wait for startup or crash recovery. Return False if the server exits or the timeout expires."""
        retrying = Retrying(
            stop=stop_after_delay(timeout),
            wait=wait_fixed(0.05),
            retry=retry_if_result(lambda ready: not ready),
            retry_error_callback=lambda _: False,
        )
        retrying(lambda: self.accepts_connections() or self.pid() is None)
        return self.accepts_connections()

    def _clear_stale_pid(self, timeout: float) -> None:
        """Remove the lock files of a dead server.

        PostgreSQL refuses to start if the recorded process ID was reused or belongs to a zombie. Removing the files
        also disables its check for leftover backends, so wait for those to exit first.
        """
        lock = self.data / "postmaster.pid"
        if not lock.exists() or self.pid() is not None:
            return
        retrying = Retrying(
            stop=stop_after_delay(timeout),
            wait=wait_fixed(0.1),
            retry=retry_if_result(bool),
            retry_error_callback=lambda _: None,
        )
        retrying(lambda: find_processes(self.data))
        if leftovers := find_processes(self.data):
            raise ServerStartError(
                f"Processes of a crashed PostgreSQL server are still running in {self.data}.",
                checked="leftover server processes",
                expected="none",
                found=", ".join(map(str, leftovers)),
                next_action="wait for them to exit or kill them, then try again",
            )
        for stale in (lock, self.sockets / f".s.PGSQL.{PORT}", self.sockets / f".s.PGSQL.{PORT}.lock"):
            stale.unlink(missing_ok=True)

    def _write_configuration(self) -> None:
        settings = {
            "listen_addresses": "",
            "port": str(PORT),
            "unix_socket_directories": str(self.sockets),
            "unix_socket_permissions": "0700",
            "password_encryption": "scram-sha-256",
            "timezone": "UTC",
            "log_timezone": "UTC",
            "log_line_prefix": "%m [%p] %u@%d ",
            # Do not log failed statements: ALTER ROLE can contain a password.
            "log_min_error_statement": "panic",
            "max_connections": "60",
            "shared_buffers": "64MB",
            **self.settings,
        }
        lines = [f"{name} = '{value.replace(chr(39), chr(39) * 2)}'\n" for name, value in settings.items()]
        self.account.write_private(self.data / _CONFIGURATION, "".join(lines))

    def _rotate_log(self) -> None:
        if self.log.exists() and self.log.stat().st_size > _MAX_LOG_BYTES:
            self.log.replace(self.log.with_suffix(".log.1"))
        self.log.touch(mode=0o600)
        self.account.take_ownership(self.log, mode=0o600)

    def _read_log_tail(self) -> str:
        try:
            return self.log.read_text(encoding="utf-8", errors="replace").strip()[-2000:]
        except OSError:
            return ""

    def _run(self, program: str, arguments: list[str], *, timeout: float) -> subprocess.CompletedProcess[str]:
        # Pass only essential variables. PG* would redirect the server, and others may contain secrets (G12).
        environment = {name: os.environ[name] for name in _INHERITED if name in os.environ}
        with tempfile.TemporaryFile("w+", encoding="utf-8", errors="replace") as output:
            # Use a file, because the server inherits the descriptor and would keep a pipe open.
            result = subprocess.run(
                [self.binaries.get_path(program), *arguments],
                check=False,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                cwd=self.data.parent,
                env={**environment, "LC_ALL": "C"},
                timeout=timeout,
                umask=0o077,
                **self.account.get_subprocess_options(),
            )
            output.seek(0)
            return subprocess.CompletedProcess(result.args, result.returncode, output.read(), "")


def choose_socket_folder(parent: Path, account: ServerAccount) -> Path:
    """Return a socket directory under ``parent``, or under ``/tmp`` if that path would be too long."""
    preferred = parent / "socket"
    if len(os.fsencode(preferred)) <= MAX_SOCKET_DIR_BYTES:
        return preferred
    digest = hashlib.sha256(os.fsencode(parent.resolve())).hexdigest()[:16]
    return Path(f"/tmp/apply-ledger-{account.uid}-{digest}")  # noqa: S108 - prepare_socket_folder checks its owner


def prepare_socket_folder(folder: Path, account: ServerAccount) -> None:
    """Create a directory private to ``account``. Raise ``DataFolderError`` if it exists and is not private."""
    try:
        folder.mkdir(mode=0o700)
        account.take_ownership(folder, mode=0o700)
    except FileExistsError:
        pass
    status = folder.lstat()
    if folder.is_symlink() or not folder.is_dir() or status.st_uid != account.uid or status.st_mode & 0o077:
        raise DataFolderError(
            f"Socket directory {folder} is not private to account {account.name!r}.",
            checked=f"the socket directory {folder}",
            expected=f"a folder of the account {account.name!r} with mode 0700",
            found=f"owner {status.st_uid}, mode {status.st_mode & 0o7777:04o}",
            next_action="remove that folder, or choose a shorter data folder",
        )


def process_runs_in(pid: int, folder: Path) -> bool:
    """Return whether ``folder`` is the working directory of a live process."""
    try:
        return Path(psutil.Process(pid).cwd()) == folder.resolve()
    except psutil.Error:  # The process has exited, is a zombie or belongs to another account.
        return False


def find_processes(folder: Path) -> list[int]:
    """Return the IDs of the processes that run in ``folder``, as PostgreSQL's do in the data directory."""
    return [pid for pid in psutil.pids() if process_runs_in(pid, folder)]
