"""Reconstruct the state of a run, and the result of each operation, from the run's events.

The writer reads the event log rather than the tables derived from it, because other database roles can change those
tables. A writer needs only these events to resume a run, take over from a dead writer, or count the earlier attempts at
an operation.
"""

from collections.abc import AsyncIterator
from datetime import UTC, datetime

from ledger.events.bodies.operations import CRASH_ERRORS, OperationApplied, WriteObserved
from ledger.events.catalog import TERMINAL_KINDS, EventKind
from ledger.events.envelope import NewEvent, StoredEvent
from ledger.events.loaded import LoadedEvent, parse_body
from ledger.lifecycle.run import Attempt, Run, RunStep
from ledger.lifecycle.run_fold import apply_event


class RunHistory:
    """The recorded progress of one run. Operations are given by their ids.

    Attributes:
        run: The state of the run.
        node_ids: The applied operations, each with the node id that it returned.
        skipped: The skipped operations.
        in_doubt: The operations with an unknown outcome and no later success, whatever a check has found.
        seen: The first check that has seen the effect of each operation.
        adopted: The creates whose object somebody else may have made.
        unchanged_fields: For each applied update, any fields that already had the desired values before the run began.
        last_ordinal: The ordinal of the last outcome.
    """

    def __init__(self, run_id: str) -> None:
        self.run_id = run_id
        self.run = Run(run_id=run_id)
        self.node_ids: dict[str, str] = {}
        self.skipped: set[str] = set()
        self.in_doubt: set[str] = set()
        self.seen: dict[str, WriteObserved] = {}
        self.adopted: set[str] = set()
        self.unchanged_fields: dict[str, list[str]] = {}
        self.last_ordinal: int | None = None

    @property
    def started(self) -> bool:
        """Whether the run has ever started."""
        return self.run.started_position is not None

    @property
    def endings(self) -> list[RunStep]:
        """The terminal events, oldest first."""
        return [step for step in self.run.timeline if step.kind in TERMINAL_KINDS]

    @property
    def done(self) -> int:
        """The number of applied and skipped operations. Operations run in order, so this is also the next ordinal."""
        return len(self.node_ids) + len(self.skipped)

    @property
    def interrupted_by_crash(self) -> bool:
        """Whether the last outcome since the last start is unknown because its writer died or was cancelled."""
        if self.run.failed_operation is None:
            return False
        attempts = self._list_attempts_since_start(self.run.failed_operation)
        return bool(attempts) and attempts[-1].error in CRASH_ERRORS

    def has_ended_since(self, position: int) -> bool:
        """Return whether the run has a terminal event after a position."""
        return any(ending.position > position for ending in self.endings)

    def has_success(self, operation_id: str) -> bool:
        """Return whether the operation was applied or skipped in this run."""
        return operation_id in self.node_ids or operation_id in self.skipped

    def count_attempts(self, operation_id: str) -> int:
        """Return the number of attempts at an operation that has not succeeded."""
        return max((attempt.attempt for attempt in self._list_attempts(operation_id)), default=0)

    def count_unknown_since_start(self, operation_id: str) -> int:
        """Return the number of unknown outcomes of an operation since the last start or resumption."""
        return sum(attempt.outcome == "unknown" for attempt in self._list_attempts_since_start(operation_id))

    def add(self, event: StoredEvent) -> None:
        """Update the state with the run's next event."""
        body = parse_body(event)
        self.run = apply_event(self.run, LoadedEvent(event, body))
        if event.operation_id is None:
            return
        self.last_ordinal = event.ordinal
        if isinstance(body, OperationApplied):
            self.node_ids[event.operation_id] = body.node_id
            self.in_doubt.discard(event.operation_id)
            if body.adopted:
                self.adopted.add(event.operation_id)
            if body.unchanged_fields:
                self.unchanged_fields[event.operation_id] = body.unchanged_fields
        elif event.kind == EventKind.OPERATION_SKIPPED:
            self.skipped.add(event.operation_id)
        elif event.kind == EventKind.OPERATION_UNKNOWN:
            self.in_doubt.add(event.operation_id)
        elif isinstance(body, WriteObserved) and body.effect == "seen":
            first_seen = self.seen.setdefault(event.operation_id, body)
            if first_seen.adopted:
                self.adopted.add(event.operation_id)

    def add_queued(self, event: NewEvent) -> None:
        """Update the state with an event that is not stored yet. Its position only orders it within the run."""
        self.add(
            StoredEvent(
                url=self.run.url,
                branch=self.run.branch,
                position=self.run.position + 1,
                event_id=event.event_id,
                kind=event.kind,
                schema_version=event.schema_version,
                run_id=event.run_id,
                operation_id=event.operation_id,
                ordinal=event.ordinal,
                attempt=event.attempt,
                writer_epoch=None,
                recorded_at=datetime.now(UTC),
                body=event.body,
                prev_hash=b"",
                hash=b"",
                detail=event.detail,
            )
        )

    def _list_attempts(self, operation_id: str) -> list[Attempt]:
        # A run never gets past an operation that has not succeeded, so only the latest one can be meant.
        latest = self.run.attempts[-1] if self.run.attempts else None
        return latest.attempts if latest and latest.operation_id == operation_id else []

    def _list_attempts_since_start(self, operation_id: str) -> list[Attempt]:
        start = self.run.last_start.position if self.run.last_start else 0
        return [attempt for attempt in self._list_attempts(operation_id) if attempt.position > start]


async def read_history(run_id: str, events: AsyncIterator[StoredEvent]) -> RunHistory:
    """Build a run's history from all of its events, which must be in stored order.

    Raises:
        TamperingError: An event was edited.
    """
    history = RunHistory(run_id)
    async for event in events:
        history.add(event)
    return history
