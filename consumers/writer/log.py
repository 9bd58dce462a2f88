"""Record the events of one run, and keep a *marker* in the database that says which operation is being sent.

Events are first queued in memory. The transaction that stores the next operation's marker also stores the queued
events. At the end of the run, any queued events are stored with the final event. Each operation therefore costs one
transaction, and at most one operation is ever uncertain (G4).
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from consumers.writer.history import RunHistory
from consumers.writer.lease import LeaseKeeper, run_to_completion
from consumers.writer.peer_ids import fit_peer_ids
from consumers.writer.settings import Failpoint
from ledger.core.principal import Principal
from ledger.database.log import InFlight
from ledger.events.bodies.base import Body
from ledger.events.bodies.operations import (
    OperationApplied,
    OperationFailed,
    OperationSkipped,
    OperationUnknown,
    OutcomeBody,
    WriteObserved,
)
from ledger.events.bodies.runs import RunEnded, RunStopped
from ledger.events.catalog import EventKind
from ledger.events.details import detach_texts
from ledger.events.envelope import MAX_EVENTS_PER_APPEND, NewEvent, new_event, new_outcome
from ledger.store.inbox import CommandState

Outcome = OperationApplied | OperationFailed | OperationUnknown

_MAX_QUEUED = MAX_EVENTS_PER_APPEND - 2
"""Leaves room for the last outcome and the terminal event in the same append."""


@dataclass(frozen=True, slots=True)
class AttemptKey:
    """One attempt at an operation. Ordinals start at 0, and ``number`` at 1."""

    operation_id: str
    ordinal: int
    number: int


class RunLog:
    """Builds and appends the events of one run.

    Every method that appends finishes even if it is cancelled, and raises the errors of :meth:`LeaseKeeper.append`.

    Attributes:
        history: The state of the run, including the queued events.
        in_flight: The attempt whose marker is stored and whose outcome is not known yet.
    """

    def __init__(self, keeper: LeaseKeeper, history: RunHistory) -> None:
        self.keeper = keeper
        self.history = history
        self.in_flight: AttemptKey | None = None
        self._queued: list[NewEvent] = []
        self._settle: float | None = None

    async def begin(self, attempt: AttemptKey, *, stays_on_branch: bool) -> None:
        """Append the queued events and the marker of ``attempt`` in one transaction.

        Raises:
            SettlePeriodError, DestinationFrozenError: The database does not allow a write yet. The events stay queued.
        """
        await run_to_completion(self._append(attempt, (), stays_on_branch=stays_on_branch))

    def add_outcome(self, attempt: AttemptKey, outcome: OutcomeBody, *, is_sure_refusal: bool = False) -> None:
        """Queue the outcome of an attempt. A request that may still be running starts a settle period."""
        self._queue_for_attempt(attempt, outcome)
        self.in_flight = None
        if isinstance(outcome, OperationUnknown) and outcome.sent and not is_sure_refusal:
            self._settle = self.keeper.settings.settle_seconds

    def add_observation(self, attempt: AttemptKey, observation: WriteObserved) -> None:
        """Queue the result of checking an unknown outcome."""
        self._queue_for_attempt(attempt, observation)

    def _queue_for_attempt(self, attempt: AttemptKey, body: OutcomeBody | WriteObserved) -> None:
        lease = self.keeper.lease
        body, detail = detach_texts(body)
        event = new_outcome(
            fit_peer_ids(body),
            url=lease.url,
            branch=lease.branch,
            run_id=self.history.run_id,
            operation_id=attempt.operation_id,
            ordinal=attempt.ordinal,
            attempt=attempt.number,
        )
        self._queue(replace(event, detail=detail))

    async def skip(self, operation_id: str, ordinal: int) -> None:
        """Queue the outcome of a recorded delete, which is never sent. Consecutive skips share an append."""
        self.add_outcome(AttemptKey(operation_id, ordinal, 1), OperationSkipped(reason="recorded delete"))
        if len(self._queued) >= _MAX_QUEUED:
            await self.flush()

    def add_event(self, body: Body, *, kind: EventKind | None = None) -> None:
        """Queue an event of the run itself. See :func:`new_event` for ``kind``."""
        lease, history = self.keeper.lease, self.history
        key = len(history.endings)  # A resumed run repeats kinds of events, and each needs an id of its own.
        body, detail = detach_texts(body)
        event = new_event(body, kind=kind, url=lease.url, branch=lease.branch, run_id=history.run_id, key=key)
        self._queue(replace(event, detail=detail))

    def add_ending(self, kind: EventKind, failed_operation: str | None = None) -> None:
        """Queue a terminal event that accounts for every operation (G3)."""
        failed = 0 if failed_operation is None else 1
        body = RunEnded(
            applied=len(self.history.node_ids),
            skipped=len(self.history.skipped),
            not_attempted=self.history.run.planned - self.history.done - failed,
            failed_operation=failed_operation,
            failed_operation_wrote=False if kind == EventKind.RUN_FAILED else None,
            last_ordinal=self.history.last_ordinal,
        )
        self.add_event(body, kind=kind)

    def add_stop(self, principal: Principal, reason: str) -> None:
        """Queue ``run.stopped`` or, with an operation in doubt, ``run.interrupted`` (G3)."""
        if self.history.in_doubt:
            (operation_id,) = self.history.in_doubt  # A run never gets past an operation that is in doubt.
            self.add_ending(EventKind.RUN_INTERRUPTED, operation_id)
        else:
            self.add_event(RunStopped(**principal.to_fields(), reason=reason, last_ordinal=self.history.last_ordinal))

    async def flush(self) -> None:
        """Append the queued events, if there are any."""
        if self._queued:
            await run_to_completion(self._append(None, ()))

    async def finish(self, inbox_ids: Sequence[int], state: CommandState = "done") -> None:
        """Append the queued events and close commands, in one transaction."""
        self.keeper.hooks.on_failpoint(Failpoint.BEFORE_TERMINAL)
        await run_to_completion(self._append(None, [(inbox_id, state) for inbox_id in inbox_ids]))
        self.keeper.hooks.on_failpoint(Failpoint.AFTER_TERMINAL)

    def _queue(self, event: NewEvent) -> None:
        self._queued.append(event)
        self.history.add_queued(event)

    async def _append(
        self,
        attempt: AttemptKey | None,
        close_commands: Sequence[tuple[int, CommandState]],
        *,
        stays_on_branch: bool = False,
    ) -> None:
        marker = None if attempt is None else InFlight(self.history.run_id, attempt.ordinal, attempt.number)
        await self.keeper.append(
            self._queued,
            in_flight=marker,
            stays_on_branch=stays_on_branch,
            settle=self._settle,
            close_commands=close_commands,
        )
        self._queued = []
        self._settle = None
        self.in_flight = attempt
