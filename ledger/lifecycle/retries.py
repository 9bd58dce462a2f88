"""Decide when a sync retries an unsuccessful write (ADR 0033).

A write can be unsuccessful in two ways. A *failed* write ended its run with an error. An *unstable* write succeeds, but
later syncs keep finding that the same value has to be written again.

Both types of write can be found in the ledger's existing derived tables, so retries need no additional storage.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from ledger.plan.model import PlannedOperation

MIN_REPEATS = 3
"""The number of identical writes after which a value counts as unstable.

Two writes are normal, because the second write may undo a manual edit.
"""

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
    """A value or an object that does not persist, so that the source has written it ``MIN_REPEATS`` times or more.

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
    """The rules for skipping failed and unstable writes. By default, a plan retries all of these writes.

    Attributes:
        skip_after: Skip the writes that were attempted after this position in the log.
        backs_off: Skip the writes whose retry is not due yet.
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
        # A plan with a timestamp in the future must not delay a retry.
        return self.backs_off and timedelta() <= elapsed < attempts.backoff


def build_repeat_key(kind: str, field: str | None) -> str:
    """Return the ``Problem.key`` for unstable writes to a field or, if ``field`` is None, for unstable creates."""
    return f"not_staying:{kind}:{field or ''}"
