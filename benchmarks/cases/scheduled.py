"""The cost of a scheduled pass, and the memory of a worker at rest.

The processor time is that of the worker's descendants, so it leaves out the writer and the servers. The memory is the
proportional set size of the worker and its descendants, which only Linux reports. With ``--baseline``, two versions
take turns, each in its own installation.
"""

from __future__ import annotations

import json
import operator
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import IO, cast

import psutil

from benchmarks.installation import THIS_EXECUTABLE, Installation, open_new_installation, run_command
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio, run_interleaved

_SETTINGS = """
[[destination]]
url = "{url}"

[[sync]]
config_file = "config.yml"
schedule = "0 0 29 2 *"
"""
_OURS, _THEIRS = "this version", "the baseline"
_MAX_EXTRA_MIB = 150


@dataclass
class _Worker:
    installation: Installation
    executable: Path
    process: psutil.Process
    log: IO[str]

    def time_idle_pass(self) -> float:
        before = self._sum_seconds()
        self.run("syncs", "trigger", "inventory")
        self.wait_for_log("pass ended")
        return self._sum_seconds() - before

    def time_edit(self) -> float:
        self.installation.edits += 1
        self.installation.write_rows()
        seconds = self.time_idle_pass()
        self.time_idle_pass()  # The next pass reads what this one wrote, so it is not idle.
        return seconds

    def measure_memory(self) -> float:
        processes = [self.process, *self.process.children(recursive=True)]
        return sum(process.memory_full_info().pss for process in processes) / 1024**2

    def run(self, *arguments: str) -> None:
        run_command(arguments, self.installation.folder, self.installation.environment, executable=self.executable)

    def wait_for_log(self, text: str) -> None:
        for line in self.log:
            if "sync is failing" in line:
                raise RuntimeError(json.loads(line)["error"])
            if text in line:
                return
        raise RuntimeError("The worker has ended.")

    def _sum_seconds(self) -> float:
        own = self.process.cpu_times()
        total = own.children_user + own.children_system
        for process in self.process.children(recursive=True):
            times = process.cpu_times()
            total += times.user + times.system + times.children_user + times.children_system
        return total


def measure(options: RunOptions) -> Sequence[Figure]:
    """Trigger idle passes and passes with one edit, and then measure the memory."""
    size = options.choose_size(1_000, 30)
    executables = {_OURS: THIS_EXECUTABLE}
    if options.baseline is not None:
        executables[_THEIRS] = options.baseline.absolute()
    with ExitStack() as stack:
        workers = {name: stack.enter_context(_run_worker(path, size)) for name, path in executables.items()}

        def sample(method: Callable[[_Worker], float], unit: str) -> list[Series]:
            variants = {name: partial(method, worker) for name, worker in workers.items()}
            return [Series(name, unit, values) for name, values in run_interleaved(options.rounds, variants).items()]

        idle = sample(_Worker.time_idle_pass, "s")
        edit = sample(_Worker.time_edit, "s")
        memory = sample(_Worker.measure_memory, "MiB")

    if options.baseline is None:
        return [Figure("idle pass", idle[0]), Figure("pass with one edit", edit[0]), Figure("at rest", memory[0])]
    extra = Series("difference", "MiB", tuple(map(operator.sub, memory[0].values, memory[1].values)))
    return [
        compute_ratio("idle pass", idle[0], idle[1], Target("at most", 0.33)),
        compute_ratio("pass with one edit", edit[0], edit[1]),
        Figure("more memory at rest", extra, Target("at most", _MAX_EXTRA_MIB), details=tuple(memory)),
    ]


@contextmanager
def _run_worker(executable: Path, size: int) -> Iterator[_Worker]:
    """Yield a worker whose sync has claimed ``size`` objects, and has nothing left to do."""
    with open_new_installation(size, existing=size) as installation:
        folder = installation.folder
        (folder / "apply-ledger.toml").write_text(_SETTINGS.format(url=installation.url))
        environment = installation.environment | {"APPLY_LEDGER_LOG_LEVEL": "info"}
        # This starts the database, which would otherwise count as a child of the worker.
        run_command(["migrate"], folder, environment, executable=executable)
        command = [str(executable), "work"]
        with subprocess.Popen(command, cwd=folder, env=environment, stderr=subprocess.PIPE, text=True) as process:
            try:
                worker = _Worker(installation, executable, psutil.Process(process.pid), cast("IO[str]", process.stderr))
                worker.wait_for_log("Scheduling inventory")
                worker.time_idle_pass()  # It claims the objects.
                worker.time_idle_pass()
                yield worker
            finally:
                process.terminate()
                process.communicate()


CASE = Case("scheduled", "a worker's idle pass, its pass with one edit, and its memory at rest", measure)
