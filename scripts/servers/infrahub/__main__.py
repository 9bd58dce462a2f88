"""Manage a local Infrahub server for the live tests.

install HOME          install the jars and Python packages into HOME
start HOME            start with an empty database and print the address as JSON
stop HOME             stop the server and report its peak memory
kill-api, start-api   kill or restart only the API
kill-db, start-db     kill or restart only the database
run HOME -- COMMAND   start or reuse the server, run COMMAND and stop the server; COMMAND receives
                      APPLY_LEDGER_TEST_INFRAHUB_ADDRESS, _TOKEN and _HOME
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from filelock import FileLock, Timeout

from scripts.servers.infrahub.errors import LiveServerError
from scripts.servers.infrahub.installation import install
from scripts.servers.infrahub.server import START_LIMIT, InfrahubServer

LOCK_TIMEOUT = 600.0
"""Seconds to wait for another command that uses the same folder."""


def main() -> int:
    """Run one action and return its exit code."""
    options = _parse_arguments()
    home: Path = options.home.resolve()  # Maven resolves relative paths against the POM.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    try:
        if options.action == "run":
            return _run(home, tuple(options.schema), options.limit, options.command)
        with _lock(home):
            _ACTIONS[options.action](home, tuple(options.schema), options.limit)
    except LiveServerError as exc:
        sys.stderr.write(f"live server: {exc}\n")
        return 1
    return 0


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m scripts.servers.infrahub",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("action", choices=[*_ACTIONS, "run"])
    parser.add_argument("home", type=Path, help="directory for the installation and its data")
    parser.add_argument(
        "--schema", action="append", default=[], type=Path, help="a schema file to load after the start"
    )
    parser.add_argument("--limit", type=float, default=START_LIMIT, help="startup timeout in seconds")
    arguments = sys.argv[1:]
    end = arguments.index("--") if "--" in arguments else len(arguments)
    return parser.parse_args(arguments[:end], argparse.Namespace(command=arguments[end + 1 :]))


def _lock(home: Path) -> FileLock:
    """Return the lock that serializes commands on ``home``."""
    home.mkdir(parents=True, exist_ok=True)
    return _HomeLock(f"{home}.lock", timeout=LOCK_TIMEOUT)


class _HomeLock(FileLock):
    """A file lock that raises ``LiveServerError`` on timeout."""

    def __enter__(self) -> _HomeLock:
        try:
            super().__enter__()
        except Timeout as exc:
            raise LiveServerError(f"another command has held {self.lock_file} for {LOCK_TIMEOUT:g} s") from exc
        return self


def _install(home: Path, _schemas: tuple[Path, ...], _limit: float) -> None:
    started = time.monotonic()
    install(home)
    sys.stderr.write(f"live server: installed after {time.monotonic() - started:.0f} s\n")


def _start(home: Path, schemas: tuple[Path, ...], limit: float) -> None:
    _install(home, schemas, limit)
    server = InfrahubServer(home)
    if server.is_complete:
        sys.stderr.write(f"live server: reusing {server.url}\n")
    else:
        server.stop()  # Clean up after an interrupted start or test.
        server.start(schemas, limit=limit)
    sys.stdout.write(json.dumps({"url": server.url, "token": server.token, "seconds": server.seconds}) + "\n")


def _stop(home: Path, _schemas: tuple[Path, ...], _limit: float) -> None:
    server = InfrahubServer(home)
    if not server.is_running:
        return
    memory = server.peak_memory()
    server.stop()
    parts = ", ".join(f"{name} {megabytes} MB" for name, megabytes in memory.items())
    sys.stderr.write(f"live server: stopped; peak memory {sum(memory.values())} MB ({parts})\n")


def _run(home: Path, schemas: tuple[Path, ...], limit: float, command: list[str]) -> int:
    try:
        with _lock(home):
            _start(home, schemas, limit)
        server = InfrahubServer(home)
        values = {"ADDRESS": server.url, "TOKEN": server.token, "HOME": str(home)}
        variables = {f"APPLY_LEDGER_TEST_INFRAHUB_{name}": value for name, value in values.items()}
        return subprocess.run(command, env={**os.environ, **variables}, check=False).returncode
    finally:
        with _lock(home):
            _stop(home, schemas, limit)


_ACTIONS: dict[str, Callable[[Path, tuple[Path, ...], float], None]] = {
    "install": _install,
    "start": _start,
    "stop": _stop,
    "kill-api": lambda home, _schemas, _limit: InfrahubServer(home).kill_api(),
    "start-api": lambda home, _schemas, limit: InfrahubServer(home).start_api(limit=limit),
    "kill-db": lambda home, _schemas, _limit: InfrahubServer(home).kill_database(),
    "start-db": lambda home, _schemas, limit: InfrahubServer(home).start_database(limit=limit),
}

if __name__ == "__main__":
    sys.exit(main())
