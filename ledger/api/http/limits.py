"""How much one caller may ask for, and how fast."""

from __future__ import annotations

import time
from collections import OrderedDict
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from ledger.api.http.errors import TooManyAuditsError, TooManyRequestsError, TooManyStreamsError

MAX_PAGE = 500
MAX_NESTING = 32
_KNOWN = 10_000
"""Callers that are tracked; the least recently seen one is dropped first and starts again with a full bucket."""


class RateLimiter:
    """A bucket of requests for each caller, filled again at a steady rate."""

    def __init__(self, per_second: float, burst: float, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._per_second = per_second
        self._burst = burst
        self._clock = clock
        self._buckets: OrderedDict[str, tuple[float, float]] = OrderedDict()

    def take(self, caller: str) -> None:
        """Take one request out of a caller's bucket.

        Raises:
            TooManyRequestsError: it is empty; its header says when to come again.
        """
        now = self._clock()
        left, then = self._buckets.pop(caller, (self._burst, now))
        left = min(self._burst, left + (now - then) * self._per_second)
        refused = left < 1.0
        self._buckets[caller] = (left if refused else left - 1.0, now)
        if len(self._buckets) > _KNOWN:
            self._buckets.popitem(last=False)
        if refused:
            raise TooManyRequestsError(
                checked="how fast requests come",
                expected=f"{self._per_second:g} a second of one caller, {self._burst:g} at once",
                found="more",
                next_action="wait as long as the header Retry-After says",
                seconds=max(1, round((1.0 - left) / self._per_second)),
            )


class Slots:
    """Counts what is open at once, and by whom."""

    def __init__(self, most: int, most_each: int) -> None:
        self._most = most
        self._most_each = most_each
        self._open: dict[str, int] = {}

    @property
    def open(self) -> int:
        """How many are open."""
        return sum(self._open.values())

    def require_free(self, caller: str) -> None:
        """Refuse one more.

        Raises:
            TooManyRequestsError: as many are open as may be; of the class of these slots.
        """
        if self.open >= self._most or self._open.get(caller, 0) >= self._most_each:
            raise self._refused(f"at most {self._most} in all, {self._most_each} of one token")

    def _refused(self, expected: str) -> TooManyRequestsError:
        raise NotImplementedError

    @contextmanager
    def taken(self, caller: str) -> Iterator[None]:
        """One is open."""
        self._open[caller] = self._open.get(caller, 0) + 1
        try:
            yield
        finally:
            self._open[caller] -= 1
            if not self._open[caller]:
                del self._open[caller]


class StreamSlots(Slots):
    """Event streams."""

    def _refused(self, expected: str) -> TooManyStreamsError:
        return TooManyStreamsError(
            checked="the open event streams",
            expected=expected,
            found="as many",
            next_action="close one, or raise max_streams in the settings",
            seconds=10,
        )


class AuditSlots(Slots):
    """Audits."""

    def _refused(self, expected: str) -> TooManyAuditsError:
        return TooManyAuditsError(
            checked="the audits that run",
            expected=expected,
            found="as many",
            next_action="wait until one has ended, use the command line, or raise max_audits in the settings",
            seconds=10,
        )
