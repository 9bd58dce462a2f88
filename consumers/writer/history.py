"""The state of a run, folded from its events.

Resumption, takeover and attempt numbers depend only on this state, so they survive the death of a process.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from ledger.core.errors import Finding
from ledger.events.catalog import CRASH_ERRORS, OUTCOME_KINDS, TERMINAL_KINDS, UNAPPROVED_KINDS, NewEvent, StoredEvent


@dataclass(slots=True)
class RunHistory:
    """The recorded progress of one run.

    Attributes:
        episodes: The number of terminal events, which is also the index of the current start or resumption.
        applied: The ids of applied operations, in stored order.
        node_ids: The node id that each applied operation returned, by operation id.
        skipped: The ids of skipped operations, in stored order.
        in_doubt: The ids of operations with an unknown outcome and no later success.
        refusal: The findings of the last terminal event, if it is ``plan.refused``.
        unapproved: Whether the plan is waiting for approval, rejected or superseded.
        ended_at: The ledger position of the last stored terminal event, or 0.
    """

    run_id: str
    started: bool = False
    episodes: int = 0
    open: bool = False
    last_terminal: str | None = None
    applied: list[str] = field(default_factory=list)
    node_ids: dict[str, str] = field(default_factory=dict)
    skipped: list[str] = field(default_factory=list)
    attempts: dict[str, int] = field(default_factory=dict)
    unknown_in_episode: dict[str, int] = field(default_factory=dict)
    in_doubt: set[str] = field(default_factory=set)
    interrupted_by_crash: bool = False
    last_ordinal: int | None = None
    refusal: tuple[Finding, ...] = ()
    unapproved: bool = False
    ended_at: int = 0

    _done: set[str] = field(default_factory=set, repr=False)

    def has_success(self, operation_id: str) -> bool:
        """Return whether the operation was applied or skipped in this run."""
        return operation_id in self._done

    def fold(self, event: StoredEvent | NewEvent) -> None:
        """Update the state with the run's next event."""
        if event.kind in OUTCOME_KINDS and event.operation_id is not None:
            self._fold_outcome(event, event.operation_id)
        elif event.kind in ("run.started", "run.resumed"):
            self._fold_start()
        elif event.kind == "plan.approved":
            self.unapproved = self.last_terminal != "approval.requested"
        elif event.kind in TERMINAL_KINDS:
            self.unapproved |= event.kind in UNAPPROVED_KINDS
            self.last_terminal = event.kind
            self.refusal = _parse_findings(event) if event.kind == "plan.refused" else ()
            self.episodes += 1
            self.open = False
            self.ended_at = event.position if isinstance(event, StoredEvent) else self.ended_at

    def _fold_outcome(self, event: StoredEvent | NewEvent, operation_id: str) -> None:
        self.last_ordinal = event.ordinal
        self.interrupted_by_crash = False
        if event.kind == "operation.skipped":
            self.skipped.append(operation_id)
            self._done.add(operation_id)
            return
        self.attempts[operation_id] = max(self.attempts.get(operation_id, 0), event.attempt or 0)
        if event.kind == "operation.applied":
            self.applied.append(operation_id)
            self.node_ids[operation_id] = json.loads(event.body).get("node_id")
            self._done.add(operation_id)
            self.in_doubt.discard(operation_id)
        elif event.kind == "operation.unknown":
            self.in_doubt.add(operation_id)
            self.unknown_in_episode[operation_id] = self.unknown_in_episode.get(operation_id, 0) + 1
            self.interrupted_by_crash = json.loads(event.body).get("error") in CRASH_ERRORS

    def _fold_start(self) -> None:
        self.started = True
        self.open = True
        self.interrupted_by_crash = False
        self.unknown_in_episode.clear()


def _parse_findings(event: StoredEvent | NewEvent) -> tuple[Finding, ...]:
    return tuple(Finding.model_validate(finding) for finding in json.loads(event.body)["findings"])


async def read_history(run_id: str, events: AsyncIterator[StoredEvent]) -> RunHistory:
    """Fold all events of a run, in stored order."""
    history = RunHistory(run_id=run_id)
    async for event in events:
        history.fold(event)
    return history
