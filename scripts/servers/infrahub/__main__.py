"""Manage a local Infrahub server for the live tests.

install HOME          install the jars and Python packages into HOME
start HOME            start with an empty database and print the address as JSON
stop HOME             stop the server and report its peak memory
kill-api, start-api   kill or restart only the API
kill-db, start-db     kill or restart only the database
run HOME -- COMMAND   run COMMAND with the running server, or with one that lasts as long; COMMAND receives
                      APPLY_LEDGER_TEST_INFRAHUB_ADDRESS, _TOKEN and _HOME
"""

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
from scripts.servers.infrahub.installation import find_venv, install, install_services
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
            return _run(home, options)
        with _lock(home):
            _ACTIONS[options.action](home, options)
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
    parser.add_argument("--complete", action="store_true", help="also run a task worker, Redis and RabbitMQ")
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


def _install(home: Path, options: argparse.Namespace) -> None:
    started = time.monotonic()
    install(home)
    if options.complete:
        install_services(home)
    sys.stderr.write(f"live server: installed after {time.monotonic() - started:.0f} s\n")


def _start(home: Path, options: argparse.Namespace) -> None:
    _install(home, options)
    server = InfrahubServer(home)
    if server.is_ready and server.is_complete == options.complete and server.venv == find_venv(home):
        sys.stderr.write(f"live server: reusing {server.url}\n")
    else:
        server.stop()  # Clean up after an interrupted start or test.
        server.start(tuple(options.schema), limit=options.limit, complete=options.complete)
    sys.stdout.write(json.dumps({"url": server.url, "token": server.token, "seconds": server.seconds}) + "\n")


def _stop(home: Path) -> None:
    server = InfrahubServer(home)
    if not server.is_running:
        return
    memory = server.peak_memory()
    server.stop()
    parts = ", ".join(f"{name} {megabytes} MB" for name, megabytes in memory.items())
    sys.stderr.write(f"live server: stopped; peak memory {sum(memory.values())} MB ({parts})\n")


def _run(home: Path, options: argparse.Namespace) -> int:
    was_running = InfrahubServer(home).is_ready
    try:
        with _lock(home):
            _start(home, options)
        server = InfrahubServer(home)
        values = {"ADDRESS": server.url, "TOKEN": server.token, "HOME": str(home)}
        variables = {f"APPLY_LEDGER_TEST_INFRAHUB_{name}": value for name, value in values.items()}
        return subprocess.run(options.command, env={**os.environ, **variables}, check=False).returncode
    finally:
        if not was_running:
            with _lock(home):
                _stop(home)


_ACTIONS: dict[str, Callable[[Path, argparse.Namespace], None]] = {
    "install": _install,
    "start": _start,
    "stop": lambda home, _options: _stop(home),
    "kill-api": lambda home, _options: InfrahubServer(home).kill_api(),
    "start-api": lambda home, options: InfrahubServer(home).start_api(limit=options.limit),
    "kill-db": lambda home, _options: InfrahubServer(home).kill_database(),
    "start-db": lambda home, options: InfrahubServer(home).start_database(limit=options.limit),
}

if __name__ == "__main__":
    sys.exit(main())
