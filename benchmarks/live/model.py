"""Benchmark cases, their results and interleaved measurement."""

import operator
import statistics
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

Limit = Literal["at least", "at most"]


@dataclass(frozen=True, slots=True)
class RunOptions:
    """Options for one case. ``scratch`` is its private folder on disk, and ``smoke`` selects tiny inputs.

    ``baseline`` is the executable of another version, for the cases that compare with one.
    """

    rounds: int
    scratch: Path
    smoke: bool = False
    baseline: Path | None = None

    def choose_size(self, full: int, smoke: int) -> int:
        """Return the input size for this mode."""
        return smoke if self.smoke else full


@dataclass(frozen=True, slots=True)
class Series:
    """One value for each round."""

    label: str
    unit: str
    values: tuple[float, ...]

    @property
    def low(self) -> float:
        """The minimum."""
        return min(self.values)

    @property
    def median(self) -> float:
        """The median."""
        return statistics.median(self.values)

    @property
    def high(self) -> float:
        """The maximum."""
        return max(self.values)


@dataclass(frozen=True, slots=True)
class Target:
    """A bound on the median of a series."""

    limit: Limit
    bound: float

    def met(self, figure: Series) -> bool:
        """Return whether the median is within the bound."""
        return figure.median >= self.bound if self.limit == "at least" else figure.median <= self.bound


@dataclass(frozen=True, slots=True)
class Figure:
    """A reported result, with an optional target and supporting series."""

    name: str
    value: Series
    target: Target | None = None
    details: tuple[Series, ...] = ()
    remarks: tuple[str, ...] = ()

    @property
    def met(self) -> bool | None:
        """Whether the target is met; None without one."""
        return None if self.target is None else self.target.met(self.value)


@dataclass(frozen=True, slots=True)
class Case:
    """A benchmark.

    ``name`` is the value for ``--only``. Appended to ``runner``, it gives the command that runs this case.
    ``required_options`` has the options without which that command does not start.
    """

    name: str
    description: str
    measure: Callable[[RunOptions], Sequence[Figure]]
    runner: str
    required_options: str = ""

    @property
    def command(self) -> str:
        """The command that runs only this case."""
        return f"{self.runner}{self.name} {self.required_options}".rstrip()


def compute_ratio(name: str, numerator: Series, denominator: Series, target: Target | None = None) -> Figure:
    """Divide two series round by round, so that each ratio compares adjacent measurements."""
    values = tuple(map(operator.truediv, numerator.values, denominator.values, strict=False))
    return Figure(name, Series("ratio", "×", values), target, details=(numerator, denominator))


async def run_interleaved(
    rounds: int, variants: Mapping[str, Callable[[], Awaitable[float]]]
) -> dict[str, tuple[float, ...]]:
    """Run every variant once per round, reversing the order in alternate rounds to cancel drift."""
    values: dict[str, list[float]] = {name: [] for name in variants}
    turns = list(variants)
    for _ in range(rounds):
        for name in turns:
            values[name].append(await variants[name]())
        turns.reverse()
    return {name: tuple(samples) for name, samples in values.items()}
