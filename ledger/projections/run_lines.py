"""The ``run_lines`` projection: one small document per run, for run lists.

The ``runs`` projection has a document per operation, which is too slow to count for each row of a list. This one keeps
running totals. It lists unsuccessful operations individually, since a run stops at each of them.
"""

from __future__ import annotations

from typing import Any, Literal

from pydantic import BaseModel, ConfigDict

from ledger.events.catalog import OUTCOME_KINDS, OperationFailed, OperationUnknown, StoredEvent
from ledger.projections.fold import (
    Fold,
    Key,
    Projection,
    State,
    format_recorded_at,
    is_recognised,
    parse_body,
)
from ledger.projections.runs import RUN_FOLD, CommitInfo, RunState, Transition, changes_state

Unsettled = Literal["failed", "unknown"]


class UnsettledOperation(BaseModel):
    """An attempted operation that has not succeeded. ``position`` and ``error`` refer to its latest attempt."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    operation_id: str
    ordinal: int
    outcome: Unsettled
    error: str
    position: int


class RunLine(State):
    """A run as shown in a list.

    Attributes:
        commitment: The run's commit.
        last_start: Its latest start or resumption.
        last_end: Its latest terminal event or approval.
        applied: The number of applied operations.
        skipped: The number of deletes that were recorded but not executed.
        unsettled: The unsuccessful operations, ordered by latest attempt.
    """

    run_id: str
    commitment: CommitInfo | None = None
    first_start: Transition | None = None
    last_start: Transition | None = None
    last_end: Transition | None = None
    applied: int = 0
    skipped: int = 0
    unsettled: tuple[UnsettledOperation, ...] = ()

    @property
    def state(self) -> str:
        """The run's state. See :attr:`ledger.projections.runs.RunState.state`."""
        return self._run.state

    @property
    def is_running(self) -> bool:
        """Whether it was started or resumed and has not ended since."""
        return self._run.is_running

    @property
    def planned(self) -> int | None:
        """The number of operations in the plan, or None without a commit."""
        return self.commitment.operations_count if self.commitment else None

    def count(self, outcome: Unsettled) -> int:
        """Count the operations whose overall outcome is ``outcome``."""
        return sum(operation.outcome == outcome for operation in self.unsettled)

    @property
    def not_attempted(self) -> int | None:
        """The number of operations without an outcome."""
        done = self.applied + self.skipped + len(self.unsettled)
        return None if self.planned is None else max(0, self.planned - done)

    @property
    def failed_operation(self) -> str | None:
        """The operation that stopped the run and was not applied since."""
        return self.unsettled[-1].operation_id if self.unsettled else None

    @property
    def failed_operation_wrote(self) -> Literal[False] | None:
        """False if the failed operation is known to have written nothing, otherwise None."""
        return False if self.unsettled and self.unsettled[-1].outcome == "failed" else None

    @property
    def may_have_partially_written(self) -> bool:
        """Whether an unsuccessful operation may have written."""
        return self.failed_operation is not None and self.failed_operation_wrote is not False

    @property
    def _run(self) -> RunState:
        return RunState(
            run_id=self.run_id,
            position=self.position,
            starts=() if self.last_start is None else (self.last_start,),
            ends=() if self.last_end is None else (self.last_end,),
        )


def _get_key(event: StoredEvent) -> Key | None:
    return None if event.run_id is None else Key(event.run_id, "")


def _step(state: RunLine | None, event: StoredEvent) -> RunLine:
    before = state or RunLine(run_id=event.run_id or "", position=0)
    changes: dict[str, Any] = {"position": event.position}
    if not is_recognised(event):
        return before.model_copy(update=changes)
    if event.kind in OUTCOME_KINDS:
        return before.model_copy(update=changes | _get_outcome_changes(before, event))
    transition = Transition(kind=event.kind, position=event.position, at=format_recorded_at(event))
    if event.kind == "plan.committed":
        changes["commitment"] = RUN_FOLD.step(None, event).commitment
    elif event.kind in ("run.started", "run.resumed"):
        changes |= {"last_start": transition, "first_start": before.first_start or transition}
    elif changes_state(before.state, event):
        changes["last_end"] = transition
    return before.model_copy(update=changes)


def _get_outcome_changes(before: RunLine, event: StoredEvent) -> dict[str, Any]:
    previous = next((item for item in before.unsettled if item.operation_id == event.operation_id), None)
    others = tuple(item for item in before.unsettled if item is not previous)
    if event.kind in ("operation.applied", "operation.skipped"):
        name = event.kind.removeprefix("operation.")
        return {name: getattr(before, name) + 1, "unsettled": others}
    body = parse_body(event)
    may_have_written = event.kind == "operation.unknown" or (previous is not None and previous.outcome == "unknown")
    operation = UnsettledOperation(
        operation_id=event.operation_id or "",
        ordinal=event.ordinal or 0,
        outcome="unknown" if may_have_written else "failed",
        error=body.error if isinstance(body, OperationFailed | OperationUnknown) else "",
        position=event.position,
    )
    return {"unsettled": (*others, operation)}


RUN_LINE_FOLD = Fold(model=RunLine, key=_get_key, step=_step)
RUN_LINES = Projection(name="run_lines", version=1, folds=(RUN_LINE_FOLD,))
