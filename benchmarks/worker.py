"""A worker whose passes are triggered one at a time, and what they cost."""

import json
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, cast

import psutil

from benchmarks.installation import run_command

_SETTINGS = """
[[destination]]
url = "{url}"

[[sync]]
config_file = "config.yml"
schedule = "0 0 29 2 *"
"""


@dataclass
class Worker:
    """A running ``apply-ledger work`` that has one schedule, whose name is ``sync``."""

    executable: Path
    folder: Path
    environment: Mapping[str, str]
    sync: str
    process: psutil.Process
    log: IO[str]

    def time_pass(self) -> float:
        """Run a pass, and return its processor time in seconds. That leaves out the writer and the servers.

        Raises:
            RuntimeError: The pass has failed, or the worker has ended.
        """
        before = _sum_descendant_seconds(self.process)
        run_command(["syncs", "trigger", self.sync], self.folder, self.environment, executable=self.executable)
        self.wait_for_log("pass ended")
        return _sum_descendant_seconds(self.process) - before

    def measure_memory(self) -> float:
        """Return the proportional set size of the worker and its descendants in MiB. Only Linux reports it."""
        processes = [self.process, *self.process.children(recursive=True)]
        return sum(process.memory_full_info().pss for process in processes) / 1024**2

    def wait_for_log(self, text: str) -> None:
        """Read the log up to the next line that has a text."""
        for line in self.log:
            if "sync is failing" in line:
                raise RuntimeError(json.loads(line)["error"])
            if text in line:
                return
        raise RuntimeError("The worker has ended.")


@contextmanager
def run_worker(executable: Path, folder: Path, environment: Mapping[str, str], sync: str) -> Iterator[Worker]:
    """Yield a worker that schedules the ``config.yml`` of a folder, but never starts a pass by itself."""
    (folder / "apply-ledger.toml").write_text(_SETTINGS.format(url=environment["INFRAHUB_ADDRESS"]))
    # This starts the database, which would otherwise count as a child of the worker.
    run_command(["migrate"], folder, environment, executable=executable)
    with start_worker(executable, folder, environment, sync) as worker:
        yield worker


@contextmanager
def start_worker(executable: Path, folder: Path, environment: Mapping[str, str], sync: str) -> Iterator[Worker]:
    """Yield a worker for a folder that has its settings, and whose database is running."""
    command = [str(executable), "work"]
    with_log = {**environment, "APPLY_LEDGER_LOG_LEVEL": "info"}
    with subprocess.Popen(command, cwd=folder, env=with_log, stderr=subprocess.PIPE, text=True) as process:
        try:
            log = cast("IO[str]", process.stderr)
            worker = Worker(executable, folder, environment, sync, psutil.Process(process.pid), log)
            worker.wait_for_log(f"Scheduling {sync}")
            yield worker
        finally:
            process.terminate()
            process.communicate()


def _sum_descendant_seconds(parent: psutil.Process) -> float:
    """Return the processor time of a process's descendants so far, including those that have ended."""
    own = parent.cpu_times()
    total = own.children_user + own.children_system
    for process in parent.children(recursive=True):
        times = process.cpu_times()
        total += times.user + times.system + times.children_user + times.children_system
    return total
