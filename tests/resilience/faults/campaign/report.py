"""The campaign's report of injected faults and violations."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from consumers.writer.failpoints import Failpoint

_IN_FLIGHT = frozenset({"mutation sent", Failpoint.AFTER_GUARD})
_MARKED = frozenset(
    {Failpoint.BEFORE_DISPATCH, Failpoint.AFTER_WRITE_BEFORE_APPEND, "mutation answered", "mutation unanswered"}
)
_APPENDING = frozenset({"append sent", Failpoint.INSIDE_APPEND})


@dataclass
class Report:
    """The results of all episodes so far."""

    seed: int
    episodes: list[dict[str, Any]] = field(default_factory=list)
    seconds: float = 0.0

    def add(self, result: dict[str, Any]) -> None:
        """Add the result of an episode."""
        self.episodes.append(result)

    @property
    def violations(self) -> list[tuple[int, str]]:
        """The episode number and text of each violation."""
        return [(result["episode"], text) for result in self.episodes for text in result["violations"]]

    @property
    def counts(self) -> Counter[str]:
        """The totals of all episodes."""
        total: Counter[str] = Counter()
        for result in self.episodes:
            total.update(result.get("counts", {}))
        return total

    def phases(self, key: str) -> Counter[str]:
        """Count the writers' phases for ``killed_in`` or ``frozen_in``."""
        return Counter(phase for result in self.episodes for phase in result.get(key, ()))

    @property
    def killed_in_flight(self) -> int:
        """The number of writers that died between a write request and its response."""
        return _count_phases(self.phases("killed_in"), _IN_FLIGHT)

    def lines(self) -> Sequence[str]:
        """Format the report."""
        killed, frozen, counts = self.phases("killed_in"), self.phases("frozen_in"), self.counts
        versions = Counter(result.get("version", "?") for result in self.episodes)
        return [
            f"seed {self.seed}: {len(self.episodes)} episodes in {self.seconds:.0f} s"
            f" ({', '.join(f'{n} on PostgreSQL {v}' for v, n in sorted(versions.items()))})",
            f"writers killed: {killed.total()} ({self.killed_in_flight} during a write,"
            f" {_count_phases(killed, _MARKED)} just before or after one,"
            f" {_count_phases(killed, _APPENDING)} during an append)",
            f"  by last step: {_format_counts(killed)}",
            f"writers frozen: {frozen.total()} ({_count_phases(frozen, _IN_FLIGHT)} during a write)",
            f"  by last step: {_format_counts(frozen)}",
            f"totals: {_format_counts(counts)}",
            f"violations: {len(self.violations)}",
        ]


def _count_phases(phases: Counter[str], expected: frozenset[str]) -> int:
    return sum(number for phase, number in phases.items() if phase in expected)


def _format_counts(counts: Counter[str]) -> str:
    return ", ".join(f"{name} {number}" for name, number in counts.most_common() if number) or "none"
