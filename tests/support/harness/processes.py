"""Child processes that fault tests can kill, freeze and thaw."""

import asyncio
import multiprocessing
import os
import signal
from collections.abc import Callable
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from tests.support.waiting import until

_CONTEXT = multiprocessing.get_context("forkserver")
# Imported once in the server that the processes are forked from: a writer starts in milliseconds instead of seconds.
# The list includes what a writer imports only on first use.
_CONTEXT.set_forkserver_preload(
    ["tests.simulations.faults.writer_process", "ledger.infrahub.sdk", "httpcore", "anyio._backends._asyncio"]
)


_TIMEOUT = 100.0
"""Seconds to wait for a message from a process or for its exit."""


class RealProcess:
    """Runs ``target`` in a child process and passes it a pipe as its last argument."""

    def __init__(self, target: Callable[..., None], *arguments: Any) -> None:
        self._connection, child_end = _CONTEXT.Pipe()
        self._process = _CONTEXT.Process(target=target, args=(*arguments, child_end))
        self._process.start()
        child_end.close()

    @property
    def connection(self) -> Connection:
        """The parent's end of the pipe."""
        return self._connection

    async def wait_for_exit(self) -> tuple[int | None, str]:
        """Wait for the exit and return the status (negative for a signal) and the last message, or "".

        The wait is bounded, because a blocked thread would keep pytest from exiting.
        """
        await asyncio.to_thread(self._process.join, _TIMEOUT)
        if self._process.exitcode is None:
            self._process.kill()
            raise AssertionError(f"the process did not end within {_TIMEOUT:.0f} s")
        return self._process.exitcode, self._read_last_message()

    async def expect_message(self, message: str) -> None:
        """Wait for this message, and fail on any other message or on exit."""
        if not await asyncio.to_thread(self._connection.poll, _TIMEOUT):
            raise AssertionError(f"expected {message!r}, but the process sent nothing for {_TIMEOUT:.0f} s")
        received = self._connection.recv()
        if received != message:
            raise AssertionError(f"expected {message!r}, but the process sent {received!r}")

    @property
    def is_alive(self) -> bool:
        """Whether the process is running."""
        return self._process.is_alive()

    @property
    def is_frozen(self) -> bool:
        """Whether it is stopped (SIGSTOP)."""
        return self._state() == "T"

    async def wait_until_frozen(self) -> None:
        """Wait until the process is stopped."""
        while not self.is_frozen:
            if not self._process.is_alive():
                raise AssertionError(f"the process ended with {self._process.exitcode} instead of freezing")
            await asyncio.sleep(0.005)

    def proceed(self) -> None:
        """Let a waiting process continue."""
        self._connection.send("go on")

    def send_signal(self, number: signal.Signals) -> None:
        """Send it a signal."""
        os.kill(self._pid, number)

    async def deliver_signal(self, number: signal.Signals) -> None:
        """Send a signal and wait until it has been delivered."""
        self.send_signal(number)
        await until(lambda: not self._pending() & (1 << (number - 1)))

    def _pending(self) -> int:
        status = Path(f"/proc/{self._pid}/status").read_text(encoding="ascii", errors="replace")
        return int(next(line for line in status.splitlines() if line.startswith("ShdPnd:")).split()[1], 16)

    def clean_up(self) -> None:
        """Kill the process if it is running, and close the pipe."""
        if self._process.is_alive():
            self._process.kill()
        self._process.join()
        self._process.close()
        self._connection.close()

    @property
    def _pid(self) -> int:
        if self._process.pid is None:
            raise RuntimeError("the process was not started")
        return self._process.pid

    def _state(self) -> str:
        try:
            status = Path(f"/proc/{self._pid}/stat").read_text(encoding="ascii", errors="replace")
        except FileNotFoundError, ProcessLookupError:
            return ""  # The process has exited.
        return status.rpartition(")")[2].split()[0]

    def _read_last_message(self) -> str:
        try:
            return str(self._connection.recv()) if self._connection.poll() else ""
        except EOFError:
            return ""
