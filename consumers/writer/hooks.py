"""Callbacks through which the command line, metrics and fault tests follow a writer."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Literal

from ledger.events.catalog import NewEvent


@dataclass(frozen=True, slots=True)
class WriterProgress:
    """The progress of a run: ``done`` of ``total`` operations. ``seconds`` is what is left of a settle period."""

    phase: Literal["applying", "settling", "merging"]
    run_id: str
    done: int
    total: int
    seconds: float = 0.0


class Failpoint(StrEnum):
    """The places at which a test can pause, freeze or kill the writer, in the order in which a run reaches them."""

    BEFORE_CLAIM = "before_claim"
    AFTER_CLAIM = "after_claim"
    AT_TAKEOVER = "at_takeover"
    AFTER_TAKEOVER = "after_takeover"
    BEFORE_ADMISSION = "before_admission"
    BEFORE_PROPOSAL_CLOSED = "before_proposal_closed"
    AFTER_PROPOSAL_CLOSED = "after_proposal_closed"
    BEFORE_PLAN_STORED = "before_plan_stored"
    BEFORE_BRANCH_CREATED = "before_branch_created"
    AFTER_BRANCH_CREATED = "after_branch_created"
    AFTER_BRANCH_COMMIT = "after_branch_commit"
    BEFORE_RUN_STARTED = "before_run_started"
    AFTER_RUN_STARTED = "after_run_started"
    BEFORE_DISPATCH = "before_dispatch"
    AFTER_GUARD = "after_guard"
    AFTER_WRITE_BEFORE_APPEND = "after_write_before_append"
    INSIDE_APPEND = "inside_append"
    AFTER_APPEND = "after_append"
    BEFORE_TERMINAL = "before_terminal"
    AFTER_TERMINAL = "after_terminal"
    BEFORE_PROPOSAL_OPENED = "before_proposal_opened"
    AFTER_PROPOSAL_OPENED = "after_proposal_opened"
    AFTER_BRANCH_DELETED = "after_branch_deleted"
    BEFORE_RELEASE = "before_release"


WriterObserver = Callable[[WriterProgress], None]
AppendObserver = Callable[[Sequence[NewEvent]], None]


def _ignore(_value: object) -> None:
    pass


@dataclass(frozen=True, slots=True)
class WriterHooks:
    """A writer's callbacks. They run on its event loop, so they must not block.

    Attributes:
        on_progress: Receives the progress after each operation, and during a settle period.
        on_append: Receives the events of each committed append.
        on_failpoint: For fault tests. No setting and no environment variable can install it.
    """

    on_progress: WriterObserver = _ignore
    on_append: AppendObserver = _ignore
    on_failpoint: Callable[[Failpoint], None] = _ignore
