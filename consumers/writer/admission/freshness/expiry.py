"""Decide how long a freshness check may be relied on. No write is sent on a check that has expired.

A check lasts for one second, or for ten times as long as it took, and at most 30 seconds. For example, a check that
took 0.3 s expires 3 s after it began. With a fixed second, a run on a slow server would do little else than check.

A check ages from its start, because its first results get old while the rest are read.
"""

import math
from dataclasses import dataclass
from typing import Self

from consumers.writer.lease import read_clock

MIN_LIFETIME = 1.0
MAX_LIFETIME = 30.0
_LIFETIME_PER_DURATION = 10


@dataclass(frozen=True, slots=True)
class PassedCheck:
    """A check that has found no edit.

    Attributes:
        ordinals: The operations that were checked.
        started_at: The time from :func:`read_clock` just before the first read.
        lifetime: The number of seconds from that time until the check expires.
    """

    ordinals: range
    started_at: float
    lifetime: float

    @classmethod
    def ending_now(cls, ordinals: range, started_at: float) -> Self:
        """Return a check whose last read has just ended."""
        duration = read_clock() - started_at
        lifetime = max(MIN_LIFETIME, _LIFETIME_PER_DURATION * duration)
        return cls(ordinals, started_at, min(lifetime, MAX_LIFETIME))

    def allows(self, ordinal: int) -> bool:
        """Return whether an operation may be sent now."""
        return ordinal in self.ordinals and self._age <= self.lifetime

    def estimate_batch_size(self, next_ordinal: int, *, limit: int) -> int:
        """Return how many operations the next check should cover.

        That is as many as the run, at its rate since this check, sends in this check's lifetime. A larger batch would
        expire unused, and would also make the check slower and therefore longer-lived.
        """
        sent = next_ordinal - self.ordinals.start
        age = self._age
        if age <= 0:
            return limit
        expected = math.ceil(sent / age * self.lifetime)
        return max(1, min(expected, limit))

    @property
    def _age(self) -> float:
        return read_clock() - self.started_at
