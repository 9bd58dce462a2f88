"""The script of a soak test. Every decision derives from the seed, and only the timing varies."""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Literal

from scripts.servers.sandbox import FaultAnswer, FaultRule

BINDINGS, SOURCES, WORKERS = 4, 3, 3
LEASE, REQUEST_TIMEOUT, SESSION = 6.0, 2.0, 6.0
"""The lease TTL, request timeout and Kafka session timeout in seconds."""

What = Literal[
    "worker kill",
    "worker freeze",
    "worker stop",
    "broker kill",
    "broker freeze",
    "database kill",
    "database kill all",
    "database restart",
    "answer",
]
Poison = Literal["not json", "cut", "tombstone", "no key", "no headers"]

_POISONS: Sequence[Poison] = ("not json", "cut", "tombstone", "no key", "no headers")
_WEIGHTS: dict[What, int] = {
    "worker kill": 5,
    "worker freeze": 5,
    "worker stop": 2,
    "broker kill": 2,
    "broker freeze": 1,
    "database kill": 1,
    "database kill all": 1,
    "database restart": 1,
    "answer": 5,
}
_ALWAYS: Sequence[What] = ("worker kill", "worker freeze", "broker kill", "database kill all", "answer")
"""The faults that every soak test includes, in random order."""

_LOST = (FaultAnswer.DROP, FaultAnswer.TEXT_500, FaultAnswer.TRUNCATED, FaultAnswer.UNAVAILABLE_503)
_PAUSE = 3.0
"""The mean number of seconds between faults."""


@dataclass(frozen=True)
class ScheduledFault:
    """A fault with its start time and duration in seconds."""

    at: float
    what: What
    worker: int
    lasts: float
    answer: FaultRule


@dataclass(frozen=True)
class ScheduledRun:
    """A run that is published ``times`` times, optionally followed by a ``poison`` message."""

    at: float
    source: int
    binding: int
    run_id: str
    size: int
    times: int
    poison: Poison | None

    @property
    def seed(self) -> str:
        """The seed of the plan's content."""
        return f"plan {self.run_id}"


@dataclass(frozen=True)
class Script:
    """One soak."""

    seed: int
    seconds: float
    strikes: tuple[ScheduledFault, ...]
    runs: tuple[ScheduledRun, ...]


def generate_script(seed: int, seconds: float, *, between: float = 4.0) -> Script:
    """Generate the script for a seed. ``between`` is the mean number of seconds between a source's runs."""
    rng = random.Random(f"soak {seed}")
    runs = [scheduled for source in range(SOURCES) for scheduled in _draw_runs(rng, source, seconds, between)]
    return Script(
        seed, seconds, tuple(_draw_faults(rng, seconds)), tuple(sorted(runs, key=lambda scheduled: scheduled.at))
    )


def _draw_faults(rng: random.Random, seconds: float) -> Iterator[ScheduledFault]:
    first = rng.sample(_ALWAYS, len(_ALWAYS))
    at, pause = seconds * 0.05, min(_PAUSE, seconds * 0.9 / (len(first) + 1))
    while at < seconds * 0.95:
        what = first.pop() if first else rng.choices(tuple(_WEIGHTS), tuple(_WEIGHTS.values()))[0]
        yield ScheduledFault(at, what, rng.randrange(WORKERS), _draw_duration(rng, what), _draw_response_fault(rng))
        at += pause * rng.uniform(0.5, 1.5) if first else rng.expovariate(1 / pause)


def _draw_duration(rng: random.Random, what: What) -> float:
    if what == "worker freeze":
        # Half of the freezes exceed the lease and the session.
        return rng.choice((rng.uniform(0.2, LEASE), max(LEASE, SESSION) + rng.uniform(1.0, 4.0)))
    if what == "broker freeze":
        return rng.uniform(1.0, SESSION * 1.5)
    return rng.uniform(0.1, 2.0)


def _draw_response_fault(rng: random.Random) -> FaultRule:
    """Choose between a few lost responses and a write that responds after the timeout."""
    if rng.random() < 0.3:
        return FaultRule(answer=FaultAnswer.DROP, delay_before_write=REQUEST_TIMEOUT * rng.uniform(0.5, 1.1))
    return FaultRule(answer=rng.choice(_LOST), write=rng.choice((True, False)), count=rng.choice((1, 1, 2)))


def _draw_runs(rng: random.Random, source: int, seconds: float, between: float) -> Iterator[ScheduledRun]:
    at, number = rng.uniform(0.0, 1.0), 0
    while at < seconds * 0.9:
        yield ScheduledRun(
            at=at,
            source=source,
            binding=rng.randrange(BINDINGS),
            run_id=f"s{source}-run-{number:04}",
            size=rng.randint(3, 9),
            times=rng.choice((1, 1, 1, 2, 3)),
            poison=rng.choice(_POISONS) if rng.random() < 0.2 else None,
        )
        at, number = at + rng.expovariate(1 / between), number + 1
