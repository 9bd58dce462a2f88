"""Peak memory measurement in a fresh process."""

import multiprocessing
import resource
import sys
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

_MIB = 1024 * 1024
_STATUS = Path("/proc/self/status")


def run_in_subprocess[**P, T](function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> tuple[T, float]:
    """Call ``function`` in a new interpreter. Return its result and the peak memory in MiB, including imports."""
    with ProcessPoolExecutor(max_workers=1, mp_context=multiprocessing.get_context("spawn")) as pool:
        return pool.submit(_call_and_measure, function, args, kwargs).result()


def do_nothing() -> None:
    """Do nothing, to measure the memory of the interpreter itself."""


def read_peak_mib() -> float:
    """Return the peak memory of this process in MiB.

    Linux uses ``/proc``, because ``getrusage`` there includes the parent's memory from before ``exec``.
    """
    if _STATUS.exists():
        return parse_peak_mib(_STATUS)
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak / _MIB if sys.platform == "darwin" else peak / 1024


def parse_peak_mib(status: Path) -> float:
    """Return the peak memory in MiB from a process's ``status`` file in ``/proc``."""
    line = next(line for line in status.read_text(encoding="ascii").splitlines() if line.startswith("VmHWM:"))
    return int(line.split()[1]) * 1024 / _MIB


def _call_and_measure[T](function: Callable[..., T], args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[T, float]:
    result = function(*args, **kwargs)
    return result, read_peak_mib()
