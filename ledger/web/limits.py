"""Rate limits and concurrency limits."""

from __future__ import annotations

import time
from collections import OrderedDict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import ClassVar

from ledger.web.errors import TooManyRequestsError

MAX_PAGE = 500
MAX_NESTING = 32
_MAX_TRACKED_CALLERS = 10_000
"""The least recently seen caller is evicted first, and starts again with a full bucket."""


class RateLimiter:
    """A token bucket for each caller."""

    def __init__(self, per_second: float, burst: float, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._per_second = per_second
        self._burst = burst
        self._clock = clock
        self._buckets: OrderedDict[str, tuple[float, float]] = OrderedDict()

    def take(self, caller: str) -> None:
        """Count one request, or raise ``TooManyRequestsError`` if the caller's bucket is empty."""
        now = self._clock()
        tokens, updated_at = self._buckets.pop(caller, (self._burst, now))
        tokens = min(self._burst, tokens + (now - updated_at) * self._per_second)
        exceeded = tokens < 1.0
        self._buckets[caller] = (tokens if exceeded else tokens - 1.0, now)
        if len(self._buckets) > _MAX_TRACKED_CALLERS:
            self._buckets.popitem(last=False)
        if exceeded:
            raise TooManyRequestsError(
                f"Too many requests: the limit is {self._per_second:g} per second.",
                checked="the request rate",
                expected=f"at most {self._per_second:g} per second, in bursts of {self._burst:g}",
                found="a higher rate",
                next_action="retry after the delay in the Retry-After header",
                seconds=max(1, round((1.0 - tokens) / self._per_second)),
            )


class Slots:
    """Limits concurrent use of a resource, in total and per caller."""

    resource: ClassVar[str]
    """The resource as named in the settings ``max_<resource>`` and ``max_<resource>_each``."""

    def __init__(self, max_total: int, max_per_caller: int) -> None:
        self._max_total = max_total
        self._max_per_caller = max_per_caller
        self._open: dict[str, int] = {}

    @property
    def open(self) -> int:
        """The number of slots in use."""
        return sum(self._open.values())

    def require_free(self, caller: str) -> None:
        """Raise ``TooManyRequestsError`` if no slot is available to the caller."""
        for holder, used, limit, setting in (
            ("this token", self._open.get(caller, 0), self._max_per_caller, f"max_{self.resource}_each"),
            ("the server", self.open, self._max_total, f"max_{self.resource}"),
        ):
            if used >= limit:
                raise TooManyRequestsError(
                    f"Too many concurrent {self.resource}: {holder} has {used} of {limit}.",
                    checked=f"the number of concurrent {self.resource}",
                    expected=f"fewer than {limit}",
                    found=str(used),
                    next_action=f"retry in 10 s, or raise `api.{setting}`",
                    seconds=10,
                )

    @contextmanager
    def hold(self, caller: str) -> Iterator[None]:
        """Occupy a slot for the duration of the block."""
        self._open[caller] = self._open.get(caller, 0) + 1
        try:
            yield
        finally:
            self._open[caller] -= 1
            if not self._open[caller]:
                del self._open[caller]


class StreamSlots(Slots):
    """Limits open event streams."""

    resource = "streams"


class AuditSlots(Slots):
    """Limits running audits."""

    resource = "audits"
