"""Resource usage of subprocesses."""

import asyncio
import json
import signal
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

_CHILD = Path(__file__).parents[1] / "child.py"
_MAX_ERROR_LENGTH = 4000
_ABORTED = 256 - signal.SIGABRT
"""The exit code of the launcher if its command has aborted."""


@dataclass(frozen=True, slots=True)
class Usage:
    """Wall time, CPU time and peak memory of a command, and whether it ended with ``SIGABRT``."""

    seconds: float
    cpu_seconds: float
    peak_mib: float
    has_aborted: bool


async def run_measured(
    command: Sequence[str], *, folder: Path, environment: Mapping[str, str], report: Path, may_abort: bool = False
) -> tuple[str, Usage]:
    """Run a command in ``folder`` and return its output and resource usage. Raise ``RuntimeError`` if it fails.

    ``may_abort`` is for infrahub-sync 2.0.1. On a busy machine, it often aborts at exit, after its last write. The
    caller must then check what was written, and report the abort.
    """
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-I", "-S", str(_CHILD), str(report), *command),
        cwd=folder,
        env=dict(environment),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    output, error_output = await process.communicate()
    is_expected_abort = may_abort and process.returncode == _ABORTED
    if process.returncode != 0 and not is_expected_abort:
        tail = (error_output or output).decode(errors="replace")[-_MAX_ERROR_LENGTH:]
        raise RuntimeError(f"{' '.join(command)} ended with {process.returncode}\n{tail}")
    return output.decode(), Usage(**json.loads(report.read_text(encoding="ascii")), has_aborted=is_expected_abort)
