"""Writes that have failed or did not stay, and when a pass tries them again (ADR 0033).

The ledger's projections have everything that this needs, so nothing is stored for it.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from ledger.plan.model import PlannedOperation

MIN_REPEATS = 3
"""The number of equal writes that shows that a value does not stay. Two are normal: one may undo a manual edit."""

MIN_BACKOFF = timedelta(minutes=5)
MAX_BACKOFF = timedelta(hours=6)
_MAX_DOUBLINGS = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class Attempts:
    """The unsuccessful attempts at one write.

    Attributes:
        count: The number of runs that tried it.
        position: The position of the last attempt in the log.
        planned_at: When the last attempt was planned. Unlike the log's times, this is from the planner's clock.
        is_retry_requested: Whether to try again without delay, as after an operator has triggered the sync.
    """

    count: int
    position: int
    planned_at: datetime
    is_retry_requested: bool

    @property
    def backoff(self) -> timedelta:
        """The time until the next attempt. The first retry is not delayed, and each later delay is twice as long."""
        if self.count < 2 or self.is_retry_requested:
            return timedelta()
        doublings = min(self.count - 2, _MAX_DOUBLINGS)
        return min(MIN_BACKOFF * (1 << doublings), MAX_BACKOFF)


@dataclass(frozen=True, slots=True, kw_only=True)
class FailedWrite:
    """An operation that ended a run and has not been applied since.

    Attributes:
        error: The code of the failure.
        message: The failure, with the object and Infrahub's reason.
        is_denied: Whether the token lacks a permission. Infrahub grants those for all objects of a kind.
    """

    operation: PlannedOperation
    error: str
    message: str
    is_denied: bool
    attempts: Attempts


@dataclass(frozen=True, slots=True, kw_only=True)
class UnstableWrite:
    """A value or an object that the source has written at least ``MIN_REPEATS`` times, because it did not stay.

    Attributes:
        target: The node id, or the id of the create.
        field: None for a create.
    """

    target: str
    field: str | None
    value: Any
    attempts: Attempts


@dataclass(frozen=True, slots=True, kw_only=True)
class RetryPolicy:
    """Which of those writes a plan skips. By default, it tries them all again.

    Attributes:
        skip_after: Skip what was attempted after this position in the log.
        backs_off: Skip what is not due yet.
        only_relinks: Skip all other changes too, and only restore the links that a failed run has removed.
    """

    skip_after: int | None = None
    backs_off: bool = False
    only_relinks: bool = False

    def skips(self, attempts: Attempts, now: datetime) -> bool:
        """Return whether a plan that is made at ``now`` must not try a write again."""
        if self.skip_after is not None and attempts.position > self.skip_after:
            return True
        elapsed = now - attempts.planned_at
        # A plan that claims to be from the future must not keep a write out.
        return self.backs_off and timedelta() <= elapsed < attempts.backoff


def build_repeat_key(kind: str, field: str | None) -> str:
    """Return the ``Problem.key`` of a field whose values do not stay, or of a kind whose objects do not."""
    return f"not_staying:{kind}:{field or ''}"
