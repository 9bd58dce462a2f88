"""A process's trail: a log with one line per step, written before the step.

Each line is a single appending ``write``, so it survives SIGKILL. Timestamps are Unix times from the clock that the
database and the sandbox also use.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

Action = Literal["kill", "freeze"]


@dataclass(frozen=True)
class SelfFault:
    """A self-inflicted fault, ``delay`` seconds after the ``nth`` step named ``at`` (any step if empty)."""

    action: Action
    at: str = ""
    nth: int = 1
    delay: float = 0.0


@dataclass
class Trail:
    """Writes the trail of one process and triggers its fault."""

    path: Path
    strike: SelfFault | None = None
    _passed: int = field(default=0, init=False)

    def __post_init__(self) -> None:
        self._file = os.open(self.path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)

    def step(self, name: str, branch: str = "", **facts: Any) -> None:
        """Log a step and trigger the fault if it is due."""
        line = json.dumps({"t": time.time(), "step": name, "branch": branch, **facts}, separators=(",", ":"))
        os.write(self._file, line.encode() + b"\n")
        if self.strike is not None and self.strike.at in ("", name):
            self._passed += 1
            if self._passed == self.strike.nth:
                self._schedule_fault(self.strike)

    def _schedule_fault(self, strike: SelfFault) -> None:
        if strike.delay:
            asyncio.get_running_loop().call_later(strike.delay, self._trigger, strike.action)
        else:
            self._trigger(strike.action)

    def _trigger(self, action: Action) -> None:
        os.kill(os.getpid(), signal.SIGKILL if action == "kill" else signal.SIGSTOP)


def read_trail(path: Path) -> list[dict[str, Any]]:
    """Read the steps of a process, ignoring a truncated last line."""
    if not path.exists():
        return []
    lines = path.read_bytes().split(b"\n")
    return [json.loads(line) for line in lines[:-1]]
