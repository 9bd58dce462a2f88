"""A fork server that runs commands without importing the program each time.

Each call gets its own process, folder, environment, streams and exit code. Tests of startup, and tests that kill a
process, use a new interpreter instead.
"""

from __future__ import annotations

import array
import atexit
import contextlib
import functools
import gc
import importlib
import json
import os
import pkgutil
import select
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, NoReturn

_PACKAGES = ("ledger", "producers", "consumers")
# Libraries import these lazily.
_FIRST_USE = ("pandas", "asyncpg", "httpx", "anyio._backends._asyncio")


class ForkServer:
    """A client of the server process, which it starts."""

    def __init__(self) -> None:
        self._folder = tempfile.TemporaryDirectory(prefix="warm-")
        self._address = f"{self._folder.name}/calls"
        self._server = subprocess.Popen(
            [sys.executable, "-m", __name__, self._address], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        if not self._pipe(self._server.stdout).read(1):
            raise RuntimeError("the program cannot be imported")

    @staticmethod
    def _pipe(stream: IO[bytes] | None) -> IO[bytes]:
        if stream is None:
            raise RuntimeError("the server's pipe is missing")
        return stream

    def close(self) -> None:
        """Stop the server by closing its stdin."""
        self._pipe(self._server.stdin).close()
        self._server.wait()
        self._pipe(self._server.stdout).close()
        self._folder.cleanup()

    def run(
        self, arguments: Sequence[str], *, cwd: Path, env: Mapping[str, str], timeout: float
    ) -> subprocess.CompletedProcess[str]:
        """Run a command like ``subprocess.run`` with captured text. Kill it after ``timeout`` seconds."""
        if _get_startup_variables(env) != _get_startup_variables(os.environ):
            command = [sys.executable, "-m", "ledger.cli.main", *arguments]
            devnull = subprocess.DEVNULL
            return subprocess.run(
                command, cwd=cwd, env=env, stdin=devnull, capture_output=True, text=True, check=False, timeout=timeout
            )
        call = json.dumps({"arguments": list(arguments), "cwd": str(cwd), "env": dict(env)}).encode()
        with (
            tempfile.TemporaryFile() as out,
            tempfile.TemporaryFile() as err,
            socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection,
        ):
            connection.connect(self._address)
            descriptors = array.array("i", [out.fileno(), err.fileno()])
            connection.sendmsg([len(call).to_bytes(4)], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, descriptors)])
            connection.sendall(call)
            replies = connection.makefile("r", encoding="ascii")
            pid = int(replies.readline())
            connection.settimeout(timeout)
            try:
                code = int(replies.readline())
            except TimeoutError:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
                raise subprocess.TimeoutExpired(list(arguments), timeout) from None
            return subprocess.CompletedProcess(list(arguments), code, _read_text(out), _read_text(err))


def _get_startup_variables(env: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that Python reads at startup, which a forked process cannot change."""
    return {name: value for name, value in env.items() if name.startswith(("PYTHON", "LC_", "LANG"))}


@functools.cache
def get_fork_server() -> ForkServer:
    """Return the server of this test process."""
    program = ForkServer()
    atexit.register(program.close)
    return program


def _read_text(stream: IO[bytes]) -> str:
    stream.seek(0)
    return stream.read().decode("utf-8")


def _import_everything() -> None:
    for package in _PACKAGES:
        root = importlib.import_module(package)
        for module in pkgutil.walk_packages(root.__path__, f"{package}."):
            importlib.import_module(module.name)
    for name in _FIRST_USE:
        importlib.import_module(name)


def _serve(address: str) -> None:
    """Fork for each call until stdin closes. This returns only in a child, which then runs the program."""
    _import_everything()
    gc.freeze()  # Keeps the garbage collector from copying shared pages in each child.
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    listener.bind(address)
    listener.listen(64)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # Reap the monitor processes automatically.
    os.write(1, b"+")
    while _wait_for_call(listener):
        connection, _ = listener.accept()
        if os.fork() == 0:
            listener.close()
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            _handle_call(connection)
            return
        connection.close()
    os._exit(0)


def _wait_for_call(listener: socket.socket) -> bool:
    """Block until a call arrives, or return False when stdin closes."""
    ready, _, _ = select.select([listener, 0], [], [])
    return 0 not in ready


def _handle_call(connection: socket.socket) -> None:
    """Fork the program, which returns from here. The parent stays as its monitor."""
    size, descriptors, _, _ = socket.recv_fds(connection, 4, 2)
    call = json.loads(connection.makefile("rb").read(int.from_bytes(size)))
    child = os.fork()
    if child:
        _report_exit(connection, child)
    connection.close()
    _prepare_child(call, descriptors)


def _report_exit(connection: socket.socket, child: int) -> NoReturn:
    with contextlib.suppress(BrokenPipeError):  # The caller has timed out.
        connection.sendall(f"{child}\n".encode())
        _, status = os.waitpid(child, 0)
        connection.sendall(f"{os.waitstatus_to_exitcode(status)}\n".encode())
    os._exit(0)


def _prepare_child(call: dict[str, object], descriptors: Sequence[int]) -> None:
    """Adopt the caller's streams, folder, environment and arguments."""
    stdin = os.open(os.devnull, os.O_RDONLY)
    for number, descriptor in enumerate((stdin, *descriptors)):
        os.dup2(descriptor, number)
        os.close(descriptor)
    arguments, cwd, env = call["arguments"], call["cwd"], call["env"]
    if not (isinstance(arguments, list) and isinstance(cwd, str) and isinstance(env, dict)):
        raise TypeError("this is not a call")
    os.environ.clear()
    os.environ.update(env)
    os.chdir(cwd)
    sys.path[0] = cwd
    sys.argv = ["apply-ledger", *arguments]


if __name__ == "__main__":
    _serve(sys.argv[1])
    program = importlib.import_module("ledger.cli.main")
    sys.argv[0] = str(program.__file__)
    sys.modules["__main__"] = program  # usage lines name the program
    program.run()
