"""View models of the overview: the status of a destination and its activity over time."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from ledger.app.queries.models import BindingView
from ledger.app.queries.run_models import RunView
from ledger.dashboard.rendering.templating import parse_timestamp
from ledger.projections.binding_status import LifecycleEvent

MAX_BUCKETS = 60
_WIDTHS = (
    ("hour", timedelta(hours=1)),
    ("day", timedelta(days=1)),
    ("week", timedelta(weeks=1)),
    ("four weeks", timedelta(weeks=4)),
    ("year", timedelta(weeks=52)),
)
_MONDAY = datetime.fromisoformat("2024-01-01T00:00:00+00:00")


def get_destination_status(binding: BindingView) -> str:
    """Return the key in ``STATES`` for a destination. Unfinished work takes precedence over the last result."""
    if is_running(binding):
        return "running" if binding.writer.live else "stalled"
    if binding.open_commands:
        return "queued" if binding.writer.live else "no_writer"
    if binding.last_end is None:
        return "new"
    end = binding.last_end.kind.removeprefix("run.").removeprefix("plan.")
    return "settled" if end == "applied" else end


def is_running(binding: BindingView) -> bool:
    """Return whether a run has started and not ended."""
    start, end = binding.last_start, binding.last_end
    return start is not None and (end is None or end.position < start.position)


def get_latest_event(binding: BindingView) -> LifecycleEvent | None:
    """Return the latest commit, start or end of a run."""
    events = [event for event in (binding.last_commit, binding.last_start, binding.last_end) if event is not None]
    return max(events, key=lambda event: event.position, default=None)


@dataclass(frozen=True, slots=True)
class Bucket:
    """The totals of one interval. A run counts at its end or, failing that, at its start or receipt."""

    start: datetime
    runs: int = 0
    applied: int = 0
    skipped: int = 0
    failed: int = 0
    unknown: int = 0

    def add(self, run: RunView) -> Bucket:
        """Return a bucket that also counts ``run``."""
        return Bucket(
            self.start,
            self.runs + 1,
            self.applied + run.applied,
            self.skipped + run.skipped,
            self.failed + run.failed,
            self.unknown + run.unknown,
        )


@dataclass(frozen=True, slots=True)
class Activity:
    """Consecutive buckets of equal width, oldest first."""

    width: str
    buckets: tuple[Bucket, ...]


def build_activity(runs: Sequence[RunView]) -> Activity | None:
    """Group runs into the narrowest intervals that fit the chart. Return None if there are no runs."""
    if not runs:
        return None
    times = [parse_timestamp(run.ended_at or run.started_at or run.received_at) for run in runs]
    name, width = next((item for item in _WIDTHS if (max(times) - min(times)) / item[1] < MAX_BUCKETS - 1), _WIDTHS[-1])
    first, last = _round_down(min(times), width), _round_down(max(times), width)
    buckets = {first + number * width: Bucket(first + number * width) for number in range((last - first) // width + 1)}
    for run, when in zip(runs, times, strict=True):
        start = _round_down(when, width)
        buckets[start] = buckets[start].add(run)
    return Activity(name, tuple(buckets.values())[-10 * MAX_BUCKETS :])


def _round_down(when: datetime, width: timedelta) -> datetime:
    """Return the start of the interval that contains ``when``. Weeks start on Monday."""
    return _MONDAY + (when - _MONDAY) // width * width
