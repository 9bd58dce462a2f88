"""The soak test's ``apply-ledger work`` processes."""

from __future__ import annotations

import asyncio
import os
import random
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Mapping
from pathlib import Path

from scripts.paths import ROOT
from tests.resilience.faults.facts import Freeze
from tests.resilience.faults.soak.script import ScheduledFault

_PROGRAM = (sys.executable, "-m", "ledger.cli.main")
_STOPS_WITHIN = 60.0


class WorkerProcess:
    """A worker that is restarted whenever it exits."""

    def __init__(self, name: str, environment: Mapping[str, str], folder: Path) -> None:
        self.name = name
        self.freezes: list[Freeze] = []
        self.violations: list[str] = []
        self.counts: Counter[str] = Counter()
        self.log = folder / f"{name}.log"
        self._environment = dict(environment)
        self._process: subprocess.Popen[bytes] | None = None
        self._busy = asyncio.Lock()
        self._began_at = 0

    def start(self) -> None:
        """Start the worker, appending its output to its log."""
        with self.log.open("ab") as log:
            self._began_at = log.tell()
            self._process = subprocess.Popen(
                [*_PROGRAM, "work"],
                cwd=ROOT,
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        self.counts["workers started"] += 1

    async def inject(self, strike: ScheduledFault, rng: random.Random) -> None:
        """Inject a fault. Concurrent faults are serialised."""
        async with self._busy:
            self.restart_if_exited()
            match strike.what:
                case "worker freeze":
                    await self._freeze(strike.lasts)
                case "worker stop":
                    await self.stop()
                    self.start()
                case _:
                    await self._kill()
                    await asyncio.sleep(rng.uniform(0.0, strike.lasts))
                    self.start()
            self.counts[strike.what] += 1

    def restart_if_exited(self) -> None:
        """Restart the worker if it has exited, as a supervisor would."""
        process = self._process
        if process is not None and process.poll() is not None:
            self.counts["workers that ended by themselves"] += 1
            self.start()

    async def watch(self) -> None:
        """Supervise the worker until cancelled."""
        while True:
            if not self._busy.locked():
                self.restart_if_exited()
            await asyncio.sleep(1.0)

    async def stop(self) -> None:
        """Send SIGTERM and check that the worker exits with status 0 in time."""
        process = self._running()
        process.terminate()
        try:
            status = await asyncio.to_thread(process.wait, _STOPS_WITHIN)
        except subprocess.TimeoutExpired:
            self.violations.append(f"{self.name} did not end within {_STOPS_WITHIN:g} s of its SIGTERM")
            await self._kill()
            return
        # A process that is still starting may die from the signal.
        if status != 0 and not (status == -signal.SIGTERM and not self._is_serving()):
            self.violations.append(f"{self.name} ended with {status} after its SIGTERM")

    def clean_up(self) -> None:
        """Kill the process and check its log for internal errors."""
        if self._process is not None and self._process.poll() is None:
            self._process.kill()
            self._process.wait()
        if self.log.exists() and "Traceback" in self.log.read_text(encoding="utf-8", errors="replace"):
            self.violations.append(f"{self.name}: internal error, see {self.log}")

    async def _freeze(self, seconds: float) -> None:
        process = self._running()
        os.kill(process.pid, signal.SIGSTOP)
        since = time.time()
        try:
            await asyncio.sleep(seconds)
        finally:
            until = time.time()
            os.kill(process.pid, signal.SIGCONT)
        self.freezes.append(Freeze(self.name, since, until))

    async def _kill(self) -> None:
        process = self._running()
        process.kill()
        await asyncio.to_thread(process.wait)

    def _is_serving(self) -> bool:
        """Return whether the current process has logged that it is serving."""
        with self.log.open("rb") as log:
            log.seek(self._began_at)
            return b"Serving " in log.read().lower()

    def _running(self) -> subprocess.Popen[bytes]:
        if self._process is None:
            raise RuntimeError(f"{self.name} was not started")
        return self._process
