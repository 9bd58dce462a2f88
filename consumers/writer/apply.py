"""The apply loop: send a plan's operations in order and record each outcome (P100 to P148).

The loop starts after ``run.started`` or ``run.resumed`` is recorded. For each operation that has not succeeded yet:

1. A recorded delete is skipped and never sent. Consecutive ones share one append.
2. A stale batch, a changed cascade or a pending stop request ends the run. Runs stop only between operations.
3. One append records the previous outcome and sets the in-flight marker to this operation.
4. The destination is called, possibly during that append. The lease guard holds back the request until the marker
   is durable, and checks the lease immediately before sending.
5. A success is queued for the next append. Any other outcome ends the run, unless the policy allows a retry.

An unexpected exception or a cancellation is recorded before it propagates. If the lease or the ledger is lost, only
the marker remains, and the next writer records the operation as unknown.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Literal

import structlog

from consumers.freshness.monitor import FreshnessMonitor
from consumers.writer.control import RunControl, StopRequest
from consumers.writer.dispatch import Dispatcher
from consumers.writer.errors import BatchRefusedError, LeaseLostError, OutcomeMismatchError
from consumers.writer.failpoints import Failpoint, FailpointHook, NoFailpoints
from consumers.writer.lease import Clock, LeaseGuard, run_to_completion, suspend_clock
from consumers.writer.outcomes import AttemptOutcome, classify_cancellation, classify_exception, describe_exception
from consumers.writer.progress import WriterObserver, WriterProgress, ignore_progress
from consumers.writer.reading import TRANSIENT_ERRORS, ShutdownRequested, StopRequested
from consumers.writer.recorder import RunRecorder
from consumers.writer.settings import WriterSettings
from ledger.core.errors import ApplyLedgerError, Finding
from ledger.events.catalog import BY_WRITER, MAX_EVENTS_PER_APPEND, NewEvent, RunStopped
from ledger.events.commit import Policy
from ledger.infrahub.write_surface import PlannedWriteDestination
from ledger.plan.model import PartialUpdate, PlannedOperation
from ledger.plan.read import ObservedValues
from ledger.store.errors import SettlePeriodError, StoreError
from ledger.store.log import InFlight

_log = structlog.get_logger(__name__)

_PENDING_LIMIT = MAX_EVENTS_PER_APPEND - 2
"""Leaves room for the last outcome and the terminal event in the same append."""

_MIN_WAIT = 0.01
Ending = Literal["run.applied", "run.failed", "run.interrupted", "run.stopped", "left_open"]


@dataclass(frozen=True, slots=True)
class Attempt:
    """One attempt at an operation. ``number`` starts at 1."""

    operation: PlannedOperation
    ordinal: int
    number: int


class ApplyLoop:
    """Applies the remaining operations of an admitted plan. Call :meth:`run` only once."""

    def __init__(
        self,
        *,
        operations: Sequence[PlannedOperation],
        observed: ObservedValues | None = None,
        destination: PlannedWriteDestination,
        recorder: RunRecorder,
        guard: LeaseGuard,
        control: RunControl,
        policy: Policy,
        settings: WriterSettings,
        freshness: FreshnessMonitor | None = None,
        command_inbox_id: int | None = None,
        annotate: Callable[[PlannedOperation], dict[str, Any]],
        describe_origin: Callable[[PlannedOperation], str] | None = None,
        failpoints: FailpointHook | None = None,
        observe: WriterObserver = ignore_progress,
        clock: Clock = suspend_clock,
    ) -> None:
        """Set up the loop for ``operations``, the whole plan in stored order.

        Set ``prepare_early`` only if the destination's requests wait for the guard. An operation is then prepared while
        the database stores its in-flight marker. ``command_inbox_id`` is the command to close with the terminal event.
        ``annotate`` returns the note for the outcome of an applied operation. ``observed`` makes updates partial.
        """
        self._operations = operations
        self._observed = observed
        self._freshness = freshness
        self._recorder = recorder
        self._history = recorder.history
        self._keeper = recorder.keeper
        self._control = control
        self._policy = policy
        self._settings = settings
        self._command_inbox_id = command_inbox_id
        self._failpoints = failpoints or NoFailpoints()
        self._observe = observe
        self._dispatcher = Dispatcher(
            destination,
            guard,
            recorder.keeper,
            control,
            annotate=annotate,
            describe_origin=describe_origin,
            failpoints=self._failpoints,
            clock=clock,
        )
        self._current: Attempt | None = None

    async def run(self) -> Ending:
        """Send operations until the plan is complete, an operation fails or the run is stopped.

        Raises:
            StoreError, LeaseLostError: This process cannot record anything more.
            BatchRefusedError: The caller must end the run by refusing the rest of the plan.
            DestinationUnavailableError, DispatchRefusedError: A batch could not be checked. The run stays open.
            CancelledError: An operation in flight was recorded as unknown. Without one, the run stays open.
            Exception: An unexpected error. The run has been given a terminal event.
        """
        try:
            return await self._loop()
        except (StoreError, LeaseLostError):
            raise
        except BaseException as exc:  # Includes cancellation.
            if self._current is not None or not isinstance(exc, (BatchRefusedError, *TRANSIENT_ERRORS)):
                await run_to_completion(self._record_abnormal_end(exc))
            raise
        finally:
            await self._control.close()

    async def _loop(self) -> Ending:
        for ordinal, operation_id in enumerate(item.operation_id for item in self._operations):
            if self._history.has_success(operation_id):
                continue
            operation = self._operations[ordinal]
            if operation.is_recorded_delete:
                await self._skip(operation, ordinal)
                continue
            ending = await self._check_freshness(operation_id, ordinal) or await self._apply(
                self._bind(operation), ordinal
            )
            if ending is not None:
                return ending
            self._report_progress("applying")
        return await self._complete()

    async def _check_freshness(self, operation_id: str, ordinal: int) -> Ending | None:
        """Check the batch that starts with this operation, if a check is due. Return the ending if the run ends."""
        if self._freshness is None or not self._freshness.is_due(ordinal):
            return None
        return await self._run_check(operation_id, partial(self._freshness.check_batch, ordinal))

    async def _check_delete(self, operation: PlannedOperation) -> Ending | None:
        """Check that an executed delete still removes what was reviewed. Return the ending if the run ends."""
        if self._freshness is None or not operation.is_executed_delete:
            return None
        ending = await self._run_check(operation.operation_id, partial(self._freshness.check_delete, operation))
        return ending or await self._end_if_requested(operation.operation_id)

    async def _run_check(self, operation_id: str, check: Callable[[], Awaitable[list[Finding]]]) -> Ending | None:
        # With the last outcome recorded, a crash or an outage during the read leaves nothing in doubt (G4).
        await self._flush()
        try:
            findings = await check()
        except StopRequested as requested:
            return await self._end_on_request(operation_id, requested.stop)
        except ShutdownRequested:
            return "left_open"
        except (StoreError, LeaseLostError, *TRANSIENT_ERRORS):
            raise
        except ApplyLedgerError as error:
            raise BatchRefusedError(error.findings) from error
        if findings:
            raise BatchRefusedError(findings)
        return None

    def _bind(self, operation: PlannedOperation) -> PlannedOperation:
        """Add what an update's line does not contain: the node that this run created, and the observed values."""
        if operation.created_by is not None:
            # A pending outcome is stored with this operation's marker, so before its request is sent (G4).
            node_id = self._recorder.get_node_id(operation.created_by)
            operation = operation.model_copy(update={"destination_id": node_id})
        if operation.action != "update" or self._observed is None:
            return operation
        return PartialUpdate.model_construct(**dict(operation), observed=self._observed.get(operation.target, {}))

    async def _skip(self, operation: PlannedOperation, ordinal: int) -> None:
        self._recorder.pending.append(self._recorder.build_skipped_event(operation, ordinal))
        if len(self._recorder.pending) >= _PENDING_LIMIT:
            await self._flush()

    async def _apply(self, operation: PlannedOperation, ordinal: int) -> Ending | None:
        """Attempt an operation until it is applied (return None) or the run ends."""
        while True:
            attempt = Attempt(operation, ordinal, self._history.attempts.get(operation.operation_id, 0) + 1)
            ending = await self._set_marker(attempt)
            if ending is not None:
                return ending
            outcome = await self._dispatcher.attempt(operation)
            if outcome.kind == "operation.applied":
                self._queue_outcome(attempt, outcome)
                return None
            retry = self._should_retry(operation.operation_id, outcome)
            await run_to_completion(self._record_failure(attempt, outcome, end_run=not retry))
            if not retry:
                return "run.failed" if self._proves_unwritten(attempt, outcome) else "run.interrupted"
            self._back_off(operation.operation_id, outcome)

    def _should_retry(self, operation_id: str, outcome: AttemptOutcome) -> bool:
        """Return whether the policy allows another attempt after this outcome."""
        if outcome.kind != "operation.unknown" or outcome.final:
            return False
        attempts = self._history.unknown_in_episode.get(operation_id, 0) + 1
        return self._policy.on_unknown == "converge" and attempts < self._settings.max_converge_attempts

    def _back_off(self, operation_id: str, outcome: AttemptOutcome) -> None:
        """Back off before retrying an unsent operation, which has no settle period of its own."""
        if not outcome.settle:
            attempts = self._history.unknown_in_episode.get(operation_id, 1)
            self._keeper.extend_settle_period(self._settings.converge_wait * 2 ** (attempts - 1))

    def _proves_unwritten(self, attempt: Attempt, outcome: AttemptOutcome) -> bool:
        """Return whether the operation was rejected and no earlier attempt can have written it (G5)."""
        return outcome.kind == "operation.failed" and attempt.operation.operation_id not in self._history.in_doubt

    async def _set_marker(self, attempt: Attempt) -> Ending | None:
        """Append the pending events and set the in-flight marker. Return the ending if the run ends first."""
        marker = self._build_marker(attempt)
        operation = attempt.operation
        while True:
            ending = await self._wait_until_settled(operation.operation_id) or await self._check_delete(operation)
            if ending is not None:
                return ending
            await self._keeper.renew_if_needed()
            self._current = attempt
            self._dispatcher.may_have_sent = False
            try:
                await self._recorder.commit(in_flight=marker)
            except SettlePeriodError as exc:
                self._current = None
                self._keeper.extend_settle_period(max(float(exc.facts.get("seconds", 0.0)), _MIN_WAIT))
            else:
                return None

    def _build_marker(self, attempt: Attempt) -> InFlight:
        return InFlight(run_id=self._history.run_id, ordinal=attempt.ordinal, attempt=attempt.number)

    async def _wait_until_settled(self, operation_id: str) -> Ending | None:
        """Wait for the settle period to pass. Return the ending if the run ends first."""
        while True:
            ending = await self._end_if_requested(operation_id)
            if ending is not None:
                return ending
            remaining = self._keeper.settle_for()
            if remaining <= 0:
                return None
            await self._flush()
            self._report_progress("settling", seconds=remaining)
            await self._control.wait(min(remaining, self._settings.poll_interval))

    def _queue_outcome(self, attempt: Attempt, outcome: AttemptOutcome) -> None:
        """Queue the attempt's outcome for the next append."""
        self._current = None
        self._recorder.pending.append(
            self._recorder.build_operation_event(
                outcome.kind,
                outcome.body,
                operation_id=attempt.operation.operation_id,
                ordinal=attempt.ordinal,
                attempt=attempt.number,
            )
        )

    async def _record_failure(
        self, attempt: Attempt, outcome: AttemptOutcome, *, end_run: bool, keep_command: bool = False
    ) -> None:
        """Record the outcome, the settle period and, with ``end_run``, the terminal event in one append."""
        self._queue_outcome(attempt, outcome)
        settle = self._settings.settle_seconds if outcome.settle else None
        if not end_run:
            await self._recorder.commit(in_flight=None, settle=settle)
            return
        kind: Literal["run.failed", "run.interrupted"] = (
            "run.failed" if self._proves_unwritten(attempt, outcome) else "run.interrupted"
        )
        await self._failpoints.reached(Failpoint.BEFORE_TERMINAL)
        ending = self._recorder.build_terminal_event(kind, failed_operation=attempt.operation.operation_id)
        await self._finish(ending, settle=settle, keep_command=keep_command)

    async def _end_if_requested(self, operation_id: str) -> Ending | None:
        """End the run after a stop request, or leave it open on shutdown."""
        stop = await self._control.get_stop_request()
        if stop is not None:
            return await self._end_on_request(operation_id, stop)
        if self._control.is_shutting_down:
            await self._flush()
            return "left_open"
        return None

    async def _end_on_request(self, operation_id: str, stop: StopRequest) -> Ending:
        """End the run as stopped or, with an operation in doubt, as interrupted."""
        if operation_id not in self._history.in_doubt:
            await run_to_completion(self._stop(stop))
            return "run.stopped"
        ending = self._recorder.build_terminal_event("run.interrupted", failed_operation=operation_id)
        await run_to_completion(self._finish(ending, stop=stop))
        return "run.interrupted"

    async def _stop(self, stop: StopRequest) -> None:
        await self._failpoints.reached(Failpoint.BEFORE_TERMINAL)
        body = RunStopped(actor=stop.by, reason=stop.reason, last_ordinal=self._recorder.last_ordinal)
        await self._finish(self._recorder.build_run_event("run.stopped", body), stop=stop)

    async def _complete(self) -> Ending:
        """Check that every operation has a recorded success, then end the run (P114, P147)."""
        pending = {event.operation_id for event in self._recorder.pending if event.operation_id is not None}
        recorded = len(self._history.applied) + len(self._history.skipped) + len(pending)
        missing = sum(
            not self._history.has_success(operation_id) and operation_id not in pending
            for operation_id in (item.operation_id for item in self._operations)
        )
        planned = len(self._operations)
        if missing or recorded != planned:
            raise OutcomeMismatchError(
                f"Run {self._history.run_id} has {planned} operations planned and {recorded} recorded as done; "
                f"the two sets differ by {missing + recorded - (planned - missing)}."
            )
        await self._failpoints.reached(Failpoint.BEFORE_TERMINAL)
        await self._finish(self._recorder.build_terminal_event("run.applied"))
        skipped = len(self._history.skipped)
        if skipped:
            _log.info("recorded deletes were not executed", run_id=self._history.run_id, count=skipped)
        return "run.applied"

    async def _finish(
        self,
        terminal: NewEvent,
        *,
        settle: float | None = None,
        stop: StopRequest | None = None,
        keep_command: bool = False,
    ) -> None:
        """Append the terminal event and close the run's commands in the same transaction."""
        inbox_ids = [] if keep_command else [self._command_inbox_id]
        inbox_ids += [] if stop is None else [stop.inbox_id]
        self._recorder.pending.append(terminal)
        await self._recorder.commit(
            in_flight=None,
            settle=settle,
            close_commands=[(inbox_id, "done") for inbox_id in inbox_ids if inbox_id is not None],
        )
        await self._failpoints.reached(Failpoint.AFTER_TERMINAL)

    async def _flush(self) -> None:
        if self._recorder.pending:
            await self._recorder.commit(in_flight=None)

    async def _record_abnormal_end(self, exc: BaseException) -> None:
        """Record an unexpected exception or a cancellation, without masking it if recording fails."""
        try:
            if self._current is not None and self._recorder.in_flight == self._build_marker(self._current):
                await self._record_interrupted(self._current, exc)
            elif isinstance(exc, Exception):
                await self._stop(StopRequest(by=BY_WRITER, reason=describe_exception(exc)))
            else:
                await self._flush()
        except (StoreError, LeaseLostError) as store_error:
            _log.error("could not record the end of the run", run_id=self._history.run_id, error=str(store_error))
        else:
            exc.add_note(f"run {self._history.run_id}: recorded; last ordinal {self._history.last_ordinal}")

    async def _record_interrupted(self, attempt: Attempt, exc: BaseException) -> None:
        """Record the operation as unknown. After a cancellation, ``on_crash: resume`` keeps the command open."""
        if isinstance(exc, Exception):
            await self._record_failure(
                attempt, classify_exception(exc, sent=self._dispatcher.may_have_sent), end_run=True
            )
            return
        outcome = classify_cancellation(sent=self._dispatcher.may_have_sent)
        resumes = self._policy.on_crash == "resume"
        await self._record_failure(attempt, outcome, end_run=True, keep_command=resumes)

    def _report_progress(self, phase: Literal["applying", "settling"], *, seconds: float = 0.0) -> None:
        self._observe(
            WriterProgress(
                phase=phase,
                run_id=self._history.run_id,
                done=self._recorder.done,
                total=len(self._operations),
                seconds=seconds,
            )
        )
