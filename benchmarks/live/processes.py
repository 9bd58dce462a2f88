"""Resource usage of subprocesses."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

_CHILD = Path(__file__).with_name("child.py")
_MAX_ERROR_LENGTH = 4000


@dataclass(frozen=True, slots=True)
class Usage:
    """Wall time, CPU time and peak memory of a command."""

    seconds: float
    cpu_seconds: float
    peak_mib: float


async def run_measured(
    command: Sequence[str], *, folder: Path, environment: Mapping[str, str], report: Path
) -> tuple[str, Usage]:
    """Run a command in ``folder`` and return its output and resource usage. Raise ``RuntimeError`` if it fails."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-I", "-S", str(_CHILD), str(report), *command),
        cwd=folder,
        env=dict(environment),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    output, error_output = await process.communicate()
    if process.returncode != 0:
        tail = (error_output or output).decode(errors="replace")[-_MAX_ERROR_LENGTH:]
        raise RuntimeError(f"{' '.join(command)} ended with {process.returncode}\n{tail}")
    return output.decode(), Usage(**json.loads(report.read_text(encoding="ascii")))
