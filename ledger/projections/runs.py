"""The ``runs`` projection: one document per run and one per attempted operation.

Counts and flags are not stored in these documents.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Literal

from pydantic import BaseModel, ConfigDict

from ledger.events.catalog import OUTCOME_KINDS, OperationFailed, OperationUnknown, PlanCommitted, StoredEvent
from ledger.projections.fold import Fold, Key, Projection, State, format_recorded_at, is_recognised, parse_body

Outcome = Literal["applied", "skipped", "failed", "unknown"]
_OUTCOMES: Mapping[str, Outcome] = {
    "operation.applied": "applied",
    "operation.skipped": "skipped",
    "operation.failed": "failed",
    "operation.unknown": "unknown",
}
_STATES: Mapping[str, str] = {
    "run.applied": "applied",
    "run.stopped": "stopped",
    "run.failed": "failed",
    "run.interrupted": "interrupted",
    "plan.refused": "refused",
    "approval.requested": "waiting",
    "plan.approved": "open",
    "plan.rejected": "rejected",
    "plan.superseded": "superseded",
}
SUCCESSES: frozenset[Outcome] = frozenset({"applied", "skipped"})


class _FrozenModel(BaseModel):
    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)


class CommitInfo(_FrozenModel):
    """The details of a run's commit, as submitted."""

    position: int
    plan_checksum: str
    operations_count: int
    source: str
    actor: str
    committed_at: str


class Transition(_FrozenModel):
    """A start, resumption or end of a run."""

    kind: str
    position: int
    at: str


class RunState(State):
    """The lifecycle of a run.

    Attributes:
        commitment: The run's commit.
        starts: Its starts and resumptions, in order.
        ends: Its terminal events and its approval, in order.
        unrecognised: The number of its events that this version cannot read.
    """

    run_id: str
    commitment: CommitInfo | None = None
    starts: tuple[Transition, ...] = ()
    ends: tuple[Transition, ...] = ()
    unrecognised: int = 0

    @property
    def state(self) -> str:
        """How the run last ended, such as ``applied`` or ``waiting``, or else ``open``."""
        return _STATES[self.ends[-1].kind] if self.ends else "open"

    @property
    def is_running(self) -> bool:
        """Whether it was started or resumed and has not ended since."""
        return bool(self.starts) and (not self.ends or self.ends[-1].position < self.starts[-1].position)

    @property
    def planned(self) -> int | None:
        """The number of operations in the plan, or None without a commit."""
        return self.commitment.operations_count if self.commitment else None


class Attempt(_FrozenModel):
    """The outcome of one attempt."""

    attempt: int
    outcome: Outcome
    position: int
    error: str | None = None


class OperationState(State):
    """An operation of a run and its attempts, in order."""

    run_id: str
    operation_id: str
    ordinal: int
    attempts: tuple[Attempt, ...]

    @property
    def success(self) -> Attempt | None:
        """The attempt that applied or skipped the operation, if any."""
        return next((attempt for attempt in self.attempts if attempt.outcome in SUCCESSES), None)

    @property
    def outcome(self) -> Outcome:
        """The overall outcome of all attempts (G3).

        A later failure does not resolve an unknown attempt, so this is ``failed`` only if every attempt failed (G5).
        """
        if (success := self.success) is not None:
            return success.outcome
        return "unknown" if any(attempt.outcome == "unknown" for attempt in self.attempts) else "failed"


def changes_state(state: str, event: StoredEvent) -> bool:
    """Return whether an event gives a run a new state. A rejection wins a race with ``plan.superseded``."""
    return event.kind in _STATES and state != "rejected"


def _get_run_key(event: StoredEvent) -> Key | None:
    if event.run_id is None or (event.kind in OUTCOME_KINDS and is_recognised(event)):
        return None
    return Key(event.run_id, "")


def _run_step(state: RunState | None, event: StoredEvent) -> RunState:
    before = state or RunState(run_id=event.run_id or "", position=0)
    changes: dict[str, Any] = {"position": event.position}
    if not is_recognised(event):
        changes["unrecognised"] = before.unrecognised + 1
    elif event.kind == "plan.committed":
        body = parse_body(event)
        if isinstance(body, PlanCommitted):
            changes["commitment"] = _build_commit_info(body, event.position)
    elif changes_state(before.state, event):
        changes["ends"] = (*before.ends, _build_transition(event))
    elif event.kind in ("run.started", "run.resumed"):
        changes["starts"] = (*before.starts, _build_transition(event))
    return before.model_copy(update=changes)


def _build_transition(event: StoredEvent) -> Transition:
    return Transition(kind=event.kind, position=event.position, at=format_recorded_at(event))


def _build_commit_info(body: PlanCommitted, position: int) -> CommitInfo:
    return CommitInfo(
        position=position,
        plan_checksum=body.commit.plan_checksum,
        operations_count=body.commit.operations_count,
        source=body.commit.source,
        actor=body.commit.actor,
        committed_at=body.commit.committed_at,
    )


def _get_operation_key(event: StoredEvent) -> Key | None:
    if event.kind not in OUTCOME_KINDS or not is_recognised(event):
        return None
    if event.run_id is None or event.operation_id is None:
        return None
    return Key(event.run_id, event.operation_id)


def _operation_step(state: OperationState | None, event: StoredEvent) -> OperationState:
    before = state or OperationState(
        run_id=event.run_id or "",
        operation_id=event.operation_id or "",
        ordinal=event.ordinal or 0,
        attempts=(),
        position=0,
    )
    number = event.attempt or 1
    attempts = before.attempts
    # The database allows one outcome per attempt. Ignore duplicates in an edited log.
    if all(attempt.attempt != number for attempt in attempts):
        attempts = (*attempts, _build_attempt(number, event))
    return before.model_copy(update={"attempts": attempts, "position": event.position})


def _build_attempt(number: int, event: StoredEvent) -> Attempt:
    outcome = _OUTCOMES[event.kind]
    error = None
    if outcome not in SUCCESSES:
        body = parse_body(event)
        error = body.error if isinstance(body, OperationFailed | OperationUnknown) else None
    return Attempt(attempt=number, outcome=outcome, position=event.position, error=error)


RUN_FOLD = Fold(model=RunState, key=_get_run_key, step=_run_step)
OPERATION_FOLD = Fold(model=OperationState, key=_get_operation_key, step=_operation_step)
RUNS = Projection(name="runs", version=1, folds=(RUN_FOLD, OPERATION_FOLD))


def replay_run(events: Iterable[StoredEvent], run_id: str) -> tuple[RunState, list[OperationState]]:
    """Return the documents of a run and of its operations, computed from events alone."""
    run: RunState | None = None
    operations: dict[str, OperationState] = {}
    for event in events:
        if event.run_id != run_id:
            continue
        if RUN_FOLD.key(event):
            run = RUN_FOLD.apply(run, event)
        elif key := OPERATION_FOLD.key(event):
            operations[key.item] = OPERATION_FOLD.apply(operations.get(key.item), event)
    return run or RunState(run_id=run_id, position=0), list(operations.values())
