"""The state of a run, folded from its events.

Resumption, takeover and attempt numbers depend only on this state, so they survive the death of a process.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from ledger.core.errors import Finding
from ledger.events.catalog import CRASH_ERRORS, OUTCOME_KINDS, TERMINAL_KINDS, UNAPPROVED_KINDS, NewEvent, StoredEvent


@dataclass(slots=True)
class RunHistory:
    """The recorded progress of one run. Operations are given by their ids.

    Attributes:
        started: Whether the run has ever started.
        operations_count: The number of operations in its plan, once it has started.
        open: Whether it has started or resumed since its last terminal event.
        endings: The number of terminal events.
        last_terminal: The kind of the last one.
        ended_at: The position of the last one that was read from the ledger, or 0.
        refusal: The findings of the last one, if it is ``plan.refused``.
        unapproved: Whether the plan is waiting for approval, rejected or superseded.
        node_ids: The applied operations, each with the node id that it returned.
        skipped: The skipped operations.
        in_doubt: The operations with an unknown outcome and no later success.
        attempts: The number of attempts at each operation.
        unknown_since_start: The number of unknown outcomes of each operation since the last start or resumption.
        interrupted_by_crash: Whether the last outcome is unknown because its writer died or was cancelled.
        last_ordinal: The ordinal of the last outcome.
    """

    run_id: str
    started: bool = False
    operations_count: int = 0
    open: bool = False
    endings: int = 0
    last_terminal: str | None = None
    ended_at: int = 0
    refusal: tuple[Finding, ...] = ()
    unapproved: bool = False
    node_ids: dict[str, str] = field(default_factory=dict)
    skipped: set[str] = field(default_factory=set)
    in_doubt: set[str] = field(default_factory=set)
    attempts: Counter[str] = field(default_factory=Counter)
    unknown_since_start: Counter[str] = field(default_factory=Counter)
    interrupted_by_crash: bool = False
    last_ordinal: int | None = None

    @property
    def done(self) -> int:
        """The number of applied and skipped operations. A run keeps their order, so this is also the next ordinal."""
        return len(self.node_ids) + len(self.skipped)

    def has_success(self, operation_id: str) -> bool:
        """Return whether the operation was applied or skipped in this run."""
        return operation_id in self.node_ids or operation_id in self.skipped

    def fold(self, event: StoredEvent | NewEvent) -> None:
        """Update the state with the run's next event."""
        if event.kind in OUTCOME_KINDS and event.operation_id is not None:
            self._fold_outcome(event, event.operation_id)
        elif event.kind in ("run.started", "run.resumed"):
            self._fold_start(event)
        elif event.kind == "plan.approved":
            # An approval that comes after the plan was superseded has no effect.
            self.unapproved = self.last_terminal != "approval.requested"
        elif event.kind in TERMINAL_KINDS:
            self._fold_ending(event)

    def _fold_start(self, event: StoredEvent | NewEvent) -> None:
        self.started = True
        self.open = True
        self.interrupted_by_crash = False
        self.unknown_since_start.clear()
        if event.kind == "run.started":
            self.operations_count = json.loads(event.body)["operations_count"]

    def _fold_outcome(self, event: StoredEvent | NewEvent, operation_id: str) -> None:
        self.last_ordinal = event.ordinal
        self.interrupted_by_crash = False
        if event.kind == "operation.skipped":
            self.skipped.add(operation_id)
            return
        self.attempts[operation_id] = max(self.attempts[operation_id], event.attempt or 0)
        if event.kind == "operation.applied":
            self.node_ids[operation_id] = json.loads(event.body).get("node_id")
            self.in_doubt.discard(operation_id)
        elif event.kind == "operation.unknown":
            self.in_doubt.add(operation_id)
            self.unknown_since_start[operation_id] += 1
            self.interrupted_by_crash = json.loads(event.body).get("error") in CRASH_ERRORS

    def _fold_ending(self, event: StoredEvent | NewEvent) -> None:
        self.open = False
        self.endings += 1
        self.last_terminal = event.kind
        self.refusal = ()
        if event.kind == "plan.refused":
            self.refusal = tuple(Finding.model_validate(finding) for finding in json.loads(event.body)["findings"])
        if event.kind in UNAPPROVED_KINDS:
            self.unapproved = True
        if isinstance(event, StoredEvent):
            self.ended_at = event.position


async def read_history(run_id: str, events: AsyncIterator[StoredEvent]) -> RunHistory:
    """Fold all events of a run, in stored order."""
    history = RunHistory(run_id=run_id)
    async for event in events:
        history.fold(event)
    return history
