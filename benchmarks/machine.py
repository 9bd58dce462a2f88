"""The description of the machine, which heads every report."""

import os
import platform
from pathlib import Path


def describe_machine() -> str:
    """Return a one-line description of this machine."""
    system = f"{platform.system()} {platform.release()}"
    return f"{os.cpu_count()} cores, {_read_cpu_model()}, {system}, Python {platform.python_version()}"


def _read_cpu_model() -> str:
    """Return the CPU model, which ``platform`` does not report on Linux."""
    cpus = Path("/proc/cpuinfo")
    if cpus.exists():
        for line in cpus.read_text(encoding="utf-8", errors="replace").splitlines():
            if line.startswith("model name"):
                return line.partition(":")[2].strip()
    return platform.processor() or platform.machine()
