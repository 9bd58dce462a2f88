"""Follow how the runs of a log have used the allowances of the approval rules on fields.

The writer reads the last hour before it records a start, so its hour begins slightly earlier than the one here. This
check therefore never counts more than an honest writer did.
"""

from collections import deque
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

from ledger.lifecycle.field_rules import WINDOW, Marks, merge_marks


class StartCount(NamedTuple):
    """The marks that a start has listed by rule, and those that the starts in the hour before it have listed."""

    listed: Marks
    earlier: Mapping[str, Sequence[str]]


class RecentStarts:
    """The starts of the last hour that have listed any marks."""

    def __init__(self) -> None:
        self._starts: deque[tuple[datetime, Marks]] = deque()

    def advance(self, now: datetime) -> None:
        """Forget the starts that are an hour old."""
        while self._starts and self._starts[0][0] <= now - WINDOW:
            self._starts.popleft()

    def add(self, started_at: datetime, listed: Marks) -> StartCount:
        """Record a start, and return what it has to be judged by."""
        earlier = merge_marks(marks for _, marks in self._starts)
        self._starts.append((started_at, listed))
        return StartCount(listed, earlier)
