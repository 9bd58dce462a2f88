"""A reference summary of a run, derived from its operations, against which the running totals are checked."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Literal

from ledger.events.catalog import StoredEvent
from ledger.projections.fold import Key
from ledger.projections.runs import RUNS, OperationState, Outcome, RunState, replay_run
from ledger.store.projections import ProjectionStore

SUMMARY_KEYS = (
    "applied_operations",
    "skipped_delete_operations",
    "skipped_delete_count",
    "failed_operation",
    "failed_operation_wrote",
    "may_have_partially_written",
)


@dataclass(frozen=True, slots=True)
class RunSummary:
    """The result of a run. Counts and flags are derived rather than stored (P138).

    Attributes:
        run: The run's document.
        operations: The attempted operations, ordered by their success or else their latest attempt.
    """

    run: RunState
    operations: tuple[OperationState, ...]

    @property
    def state(self) -> str:
        """The run's state. See :attr:`ledger.projections.runs.RunState.state`."""
        return self.run.state

    @property
    def is_running(self) -> bool:
        """Whether it was started or resumed and has not ended since."""
        return self.run.is_running

    @property
    def planned(self) -> int | None:
        """The number of operations in the plan, or None without a commit."""
        return self.run.planned

    @property
    def applied_operations(self) -> list[str]:
        """The IDs of the applied operations, in the order in which they were applied (P110, P120)."""
        return self._list_operation_ids("applied")

    @property
    def skipped_delete_operations(self) -> list[str]:
        """The IDs of the recorded deletes, in plan order (P110, P145)."""
        return self._list_operation_ids("skipped")

    @property
    def skipped_delete_count(self) -> int:
        """The number of deletes that were recorded but not executed."""
        return len(self.skipped_delete_operations)

    @property
    def failed_operation(self) -> str | None:
        """The operation that stopped the run and was not applied since (P129)."""
        failure = self._find_last_failure()
        return failure.operation_id if failure else None

    @property
    def failed_operation_wrote(self) -> Literal[False] | None:
        """False if the failed operation is known to have written nothing, otherwise None (P130, P131)."""
        failure = self._find_last_failure()
        return False if failure is not None and failure.outcome == "failed" else None

    @property
    def may_have_partially_written(self) -> bool:
        """Whether an unsuccessful operation may have written (P134)."""
        return self.failed_operation is not None and self.failed_operation_wrote is not False

    @property
    def not_attempted(self) -> int | None:
        """The number of operations without an outcome."""
        return None if self.planned is None else max(0, self.planned - len(self.operations))

    def count(self, outcome: Outcome) -> int:
        """Count the operations whose overall outcome is ``outcome``. Each has exactly one (G3)."""
        return sum(operation.outcome == outcome for operation in self.operations)

    def get_summary_fields(self) -> dict[str, Any]:
        """Return the six summary fields, which are present for every outcome (P125, P126)."""
        return {name: getattr(self, name) for name in SUMMARY_KEYS}

    def to_dict(self) -> dict[str, Any]:
        """Return the summary fields, counts, state and positions as a JSON-compatible dict."""
        commitment, starts, ends = self.run.commitment, self.run.starts, self.run.ends
        return {
            **self.get_summary_fields(),
            "run_id": self.run.run_id,
            "state": self.state,
            "running": self.is_running,
            "source": commitment.source if commitment else None,
            "actor": commitment.actor if commitment else None,
            "plan_checksum": commitment.plan_checksum if commitment else None,
            "planned": self.planned,
            "applied": self.count("applied"),
            "skipped": self.count("skipped"),
            "failed": self.count("failed"),
            "unknown": self.count("unknown"),
            "not_attempted": self.not_attempted,
            "committed_position": commitment.position if commitment else None,
            "started_position": starts[0].position if starts else None,
            "started_at": starts[0].at if starts else None,
            "ended_position": ends[-1].position if ends else None,
            "ended_at": ends[-1].at if ends else None,
            "unrecognised_events": self.run.unrecognised,
            "position": max([self.run.position, *(operation.position for operation in self.operations)]),
        }

    def _list_operation_ids(self, outcome: Outcome) -> list[str]:
        return [operation.operation_id for operation in self.operations if operation.outcome == outcome]

    def _find_last_failure(self) -> OperationState | None:
        failures = [operation for operation in self.operations if operation.success is None]
        return failures[-1] if failures else None


def summarise(run: RunState, operations: Iterable[OperationState]) -> RunSummary:
    """Combine a run's documents into a summary. ``operations`` can be in any order."""

    def get_final_position(operation: OperationState) -> int:
        return operation.success.position if operation.success else operation.attempts[-1].position

    return RunSummary(run=run, operations=tuple(sorted(operations, key=get_final_position)))


def fold_run(events: Iterable[StoredEvent], run_id: str) -> RunSummary:
    """Compute the summary of a run from its events."""
    return summarise(*replay_run(events, run_id))


async def get_run_summary(store: ProjectionStore, binding_id: int, run_id: str) -> RunSummary | None:
    """Return the projected summary of a run, or None if none of its events has been processed."""
    query = (
        "select item, document from ledger.projection_document"
        " where projection = $1 and version = $2 and slot = 'live' and binding_id = $3 and subject = $4"
    )
    rows = await store.session.run(
        lambda connection: connection.fetch(query, RUNS.name, RUNS.version, binding_id, run_id), action="read a run"
    )
    documents = {row["item"]: row["document"] for row in rows}
    run = documents.pop("", None)
    if run is None and not documents:
        return None
    state = RunState.read(run, binding_id, Key(run_id, "")) if run else RunState(run_id=run_id, position=0)
    return summarise(
        state,
        [OperationState.read(text, binding_id, Key(run_id, item)) for item, text in documents.items()],
    )
