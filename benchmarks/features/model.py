"""Features, what they cost, and how they check their results."""

import time
from collections.abc import Callable
from dataclasses import asdict, dataclass

_MIN_SECONDS = 0.3


class WrongResultError(Exception):
    """A step has failed or has given a wrong result, so its time means nothing."""


class MissingFeatureError(Exception):
    """The installed version does not have the command, option, parameter or table."""


@dataclass(frozen=True)
class Cost:
    """What one step has cost. A figure that its interface cannot report is None.

    Attributes:
        seconds: The wall time, which includes PostgreSQL and the sandbox.
        cpu_seconds: The processor time of apply-ledger alone.
        peak_mib: The peak memory of apply-ledger alone.
        rows: The objects that the sandbox has returned.
        disk_mib: The size of the ledger and of the saved plans and caches afterwards.
    """

    seconds: float
    cpu_seconds: float | None = None
    peak_mib: float | None = None
    rows: int | None = None
    disk_mib: float | None = None

    def describe(self) -> str:
        """Return the figures that are known, as one line."""
        figures = [f"{name} {round(value, 3)}" for name, value in asdict(self).items() if value is not None]
        return ", ".join(figures)


def expect(subject: str, found: object, expected: object) -> None:
    """Raise ``WrongResultError`` unless two values are equal."""
    if found != expected:
        raise WrongResultError(f"Expected {subject} to be {expected!r}, but found {found!r}.")


def expect_at_least(subject: str, found: int, minimum: int) -> None:
    """Raise ``WrongResultError`` if a number is too small."""
    if found < minimum:
        raise WrongResultError(f"Expected at least {minimum} {subject}, but found {found}.")


def expect_text(output: str, text: str) -> None:
    """Raise ``WrongResultError`` unless an output contains a text."""
    if text not in output:
        raise WrongResultError(f"Expected {text!r} in the output, which starts with {output[:300]!r}.")


def repeat_briefly(action: Callable[[], object]) -> tuple[float, int]:
    """Repeat an action that may be too quick to time once. Return the total seconds, and the number of calls."""
    started = time.perf_counter()
    calls = 0
    while True:
        action()
        calls += 1
        seconds = time.perf_counter() - started
        if seconds >= _MIN_SECONDS:
            return seconds, calls
