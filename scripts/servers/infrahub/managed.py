"""Background processes that outlive their launcher.

A process is identified by pid and start time, so that a reused pid is never signalled.
"""

import json
import os
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

_POLL_INTERVAL = 0.05
_TAIL_LINES = 25
_CHILDREN: list[subprocess.Popen[bytes]] = []
"""References that prevent a ResourceWarning for processes that are still running."""


@dataclass
class ManagedProcesses:
    """A set of named processes, with their logs and ``state.json`` in ``folder``."""

    folder: Path
    state: dict[str, Any] = field(init=False)

    def __post_init__(self) -> None:
        self.state = json.loads(self._file.read_text(encoding="utf-8")) if self._file.is_file() else {}

    @property
    def _file(self) -> Path:
        return self.folder / "state.json"

    @property
    def names(self) -> list[str]:
        """The processes in the order of their first start, including those that have ended."""
        return list(self.state.get("processes", {}))

    def save(self) -> None:
        """Write the state atomically."""
        temporary = self._file.with_suffix(".new")
        temporary.write_text(json.dumps(self.state, indent=1), encoding="utf-8")
        temporary.replace(self._file)

    def spawn(self, name: str, command: Sequence[str], environment: Mapping[str, str]) -> None:
        """Start a detached process."""
        with self.log(name).open("ab") as log:
            process = subprocess.Popen(
                command,
                cwd=self.folder,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        _CHILDREN.append(process)
        self.state.setdefault("processes", {})[name] = [process.pid, _read_start_time(process.pid)]
        self.save()

    def pid(self, name: str) -> int | None:
        """Return the pid of a process, or None if it is not running."""
        pid, started = self.state.get("processes", {}).get(name, (0, None))
        return pid if started is not None and _read_start_time(pid) == started else None

    def stop(self, name: str, signum: signal.Signals = signal.SIGTERM, *, grace: float = 30.0) -> None:
        """Signal the process group and wait for it to exit. Send SIGKILL after ``grace`` seconds."""
        pid = self.pid(name)
        if pid is None:
            return
        self._record_memory(name, pid)
        _signal(pid, signum)
        deadline = time.monotonic() + grace
        while self.pid(name) is not None:
            _reap_children()
            if time.monotonic() > deadline:
                _signal(pid, signal.SIGKILL)
            time.sleep(_POLL_INTERVAL)
        _reap_children()

    def peak_memory(self) -> dict[str, int]:
        """Return the peak resident memory of each process in MB."""
        for name in self.names:
            if (pid := self.pid(name)) is not None:
                self._record_memory(name, pid)
        peaks: dict[str, int] = self.state.get("peak_memory", {})
        return peaks

    def log(self, name: str) -> Path:
        """Return the path of a process's log."""
        return self.folder / f"{name}.log"

    def log_tail(self, name: str) -> str:
        """Return the last lines of a process's log."""
        return "\n".join(self.log(name).read_text(encoding="utf-8", errors="replace").splitlines()[-_TAIL_LINES:])

    def _record_memory(self, name: str, pid: int) -> None:
        peak = sum(_read_peak_memory(member) for member in _list_group(pid))
        memory = self.state.setdefault("peak_memory", {})
        memory[name] = max(memory.get(name, 0), round(peak * 1024 / 1e6))


def _read_start_time(pid: int) -> int | None:
    """Return the start time in ticks since boot, or None for a missing or zombie process."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text(encoding="ascii", errors="replace").rpartition(")")[2].split()
    except OSError:
        return None
    return None if fields[0] in "ZX" else int(fields[19])


def _list_group(leader: int) -> list[int]:
    """Return the pids in a process group."""
    pids = [int(path.name) for path in Path("/proc").iterdir() if path.name.isdecimal()]
    members = []
    for pid in pids:
        with suppress(OSError):
            if os.getpgid(pid) == leader:
                members.append(pid)
    return members


def _read_peak_memory(pid: int) -> int:
    """Return the peak resident memory in KiB, or 0 if the process has exited."""
    try:
        status = Path(f"/proc/{pid}/status").read_text(encoding="ascii", errors="replace")
    except OSError:
        return 0
    return next((int(line.split()[1]) for line in status.splitlines() if line.startswith("VmHWM:")), 0)


def _reap_children() -> None:
    _CHILDREN[:] = [child for child in _CHILDREN if child.poll() is None]


def _signal(pid: int, signum: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        os.killpg(pid, signum)
