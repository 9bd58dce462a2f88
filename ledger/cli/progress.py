"""Notices and progress on stderr: a bar on a terminal, a line every ten seconds elsewhere."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from rich.progress import (
    BarColumn,
    MofNCompleteColumn,
    Progress,
    ProgressColumn,
    Task,
    TaskID,
    TextColumn,
    TimeRemainingColumn,
)
from rich.text import Text

from ledger.cli.output import print_warning, stderr
from ledger.core.text import format_rate

if TYPE_CHECKING:
    from ledger.app.context import ProgressCallback

LINE_INTERVAL = 10.0
"""Seconds between two progress lines when stderr is not a terminal."""


class TerminalReporter:
    """The reporter of the command line."""

    def info(self, message: str) -> None:
        """Print a notice."""
        stderr.print(message)

    def warning(self, message: str) -> None:
        """Print a warning."""
        print_warning(message)

    @contextmanager
    def progress(self, unit: str) -> Iterator[ProgressCallback]:
        """Show progress while the block runs. ``unit`` names what is counted."""
        if not stderr.is_terminal:
            yield _ProgressLines(unit).report
            return
        columns = (TextColumn("{task.description}"), BarColumn(24), MofNCompleteColumn(), _RateColumn())
        with Progress(*columns, TimeRemainingColumn(), console=stderr, transient=True) as bars:
            yield _ProgressBars(bars).report


class _RateColumn(ProgressColumn):
    def render(self, task: Task) -> Text:
        return Text(f"{format_rate(task.speed or 0)}/s", style="dim")


class _ProgressBars:
    def __init__(self, bars: Progress) -> None:
        self._bars = bars
        self._tasks: dict[str, TaskID] = {}

    def report(self, phase: str, done: int, total: int | None) -> None:
        if phase not in self._tasks:
            self._tasks[phase] = self._bars.add_task(phase, total=total, completed=done)
        self._bars.update(self._tasks[phase], completed=done, total=total)


class _ProgressLines:
    def __init__(self, unit: str) -> None:
        self._unit = unit
        self._starts: dict[str, tuple[float, int]] = {}
        self._printed_at = time.monotonic()

    def report(self, phase: str, done: int, total: int | None) -> None:
        now = time.monotonic()
        started_at, done_at_start = self._starts.setdefault(phase, (now, done))
        if now - self._printed_at < LINE_INTERVAL:
            return
        self._printed_at = now
        count = f"{done:,}" if total is None else f"{done:,} of {total:,}"
        rate = _format_estimate(done - done_at_start, None if total is None else total - done, now - started_at)
        stderr.print(f"{phase}: {count} {self._unit}{rate}", style="dim")


def _format_estimate(done: int, remaining: int | None, seconds: float) -> str:
    """Format the rate and the remaining time. The first second is too short for an estimate."""
    if seconds < 1.0 or not done:
        return ""
    rate = done / seconds
    time_left = "" if remaining is None else f", about {max(remaining, 0) / rate:,.0f} s to go"
    return f", {format_rate(rate)}/s{time_left}"
