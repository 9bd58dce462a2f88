"""The cost of a scheduled pass, and the memory of a worker at rest.

The processor time is that of the worker's descendants, so it leaves out the writer and the servers. The memory is the
proportional set size of the worker and its descendants, which only Linux reports. With ``--baseline``, two versions
take turns, each in its own installation.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from benchmarks.installation import THIS_EXECUTABLE, Installation, open_new_installation
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio, run_interleaved
from benchmarks.worker import Worker, run_worker

_OURS, _THEIRS = "this version", "the baseline"
_MAX_EXTRA_MIB = 150


@dataclass
class _Schedule:
    installation: Installation
    worker: Worker

    def time_edit(self) -> float:
        self.installation.edits += 1
        self.installation.write_rows()
        seconds = self.worker.time_pass()
        self.worker.time_pass()  # The next pass reads what this one wrote, so it is not idle.
        return seconds


def measure(options: RunOptions) -> Sequence[Figure]:
    """Trigger idle passes and passes with one edit, and then measure the memory."""
    size = options.choose_size(1_000, 30)
    executables = {_OURS: THIS_EXECUTABLE}
    if options.baseline is not None:
        executables[_THEIRS] = options.baseline.absolute()
    with ExitStack() as stack:
        schedules = {name: stack.enter_context(_run_schedule(path, size)) for name, path in executables.items()}

        def sample(method: Callable[[_Schedule], float], unit: str) -> list[Series]:
            variants = {name: partial(method, schedule) for name, schedule in schedules.items()}
            return [Series(name, unit, values) for name, values in run_interleaved(options.rounds, variants).items()]

        idle = sample(lambda schedule: schedule.worker.time_pass(), "s")
        edit = sample(_Schedule.time_edit, "s")
        memory = sample(lambda schedule: schedule.worker.measure_memory(), "MiB")

    if options.baseline is None:
        return [Figure("idle pass", idle[0]), Figure("pass with one edit", edit[0]), Figure("at rest", memory[0])]
    extra = Series("difference", "MiB", tuple(map(operator.sub, memory[0].values, memory[1].values)))
    return [
        compute_ratio("idle pass", idle[0], idle[1], Target("at most", 0.33)),
        compute_ratio("pass with one edit", edit[0], edit[1]),
        Figure("more memory at rest", extra, Target("at most", _MAX_EXTRA_MIB), details=tuple(memory)),
    ]


@contextmanager
def _run_schedule(executable: Path, size: int) -> Iterator[_Schedule]:
    """Yield a schedule whose sync has claimed ``size`` objects, and has nothing left to do."""
    with (
        open_new_installation(size, existing=size) as installation,
        run_worker(executable, installation.folder, installation.environment, "inventory") as worker,
    ):
        worker.time_pass()  # It claims the objects.
        worker.time_pass()
        yield _Schedule(installation, worker)


CASE = Case("scheduled", "a worker's idle pass, its pass with one edit, and its memory at rest", measure)
