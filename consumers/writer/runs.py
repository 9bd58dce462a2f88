"""Execution of one command: admit and store the plan, start the run and apply its operations."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, ExitStack, asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Literal, cast

import structlog

from consumers.freshness.monitor import FreshnessMonitor
from consumers.freshness.replan import Replanner
from consumers.writer.admission.admit import Admission, AdmittedPlan, read_committed_plan, validate_location
from consumers.writer.admission.approval import ApprovalGate, Verdict
from consumers.writer.apply import ApplyLoop, Ending
from consumers.writer.control import RunControl, StopRequest
from consumers.writer.errors import (
    AdmissionInternalError,
    BatchRefusedError,
    DispatchRefusedError,
    InvalidCommandError,
    LeaseLostError,
    StoppedBeforeStartError,
    WriterConfigurationError,
    get_refusal_exit_code,
)
from consumers.writer.failpoints import Failpoint, FailpointHook, NoFailpoints
from consumers.writer.history import RunHistory, read_history
from consumers.writer.inbox import build_command_error, is_executed, parse_commit, parse_policy
from consumers.writer.lease import Clock, LeaseGuard, LeaseKeeper, run_to_completion, suspend_clock
from consumers.writer.policy import record_policy
from consumers.writer.ports import LedgerPort
from consumers.writer.progress import WriterObserver, WriterProgress, ignore_progress
from consumers.writer.reading import ReadRetrier, RetryingReader, ShutdownRequested, StopRequested
from consumers.writer.recorder import RunRecorder, sanitize_event_text, truncate_list
from consumers.writer.settings import WriterSettings
from ledger.approvals.model import Approval
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, ConfigurationError, Finding, UnavailableError, get_error_code
from ledger.core.exit_codes import ExitCode
from ledger.core.resources import ResourceExhaustedError, find_resource_error
from ledger.core.schema import DestinationSchema
from ledger.core.tracing import Attributes, Span, span
from ledger.events.catalog import (
    BY_WRITER,
    ApprovalRequested,
    Freshness,
    PlanRefused,
    PlanSuperseded,
    RunResumed,
    RunStarted,
    RunStopped,
    new_event,
)
from ledger.events.commit import PlanCommit, Policy
from ledger.infrahub.destination import DestinationOpener, OpenDestination
from ledger.infrahub.errors import DestinationUnavailableError
from ledger.plan.read import RawPlanArtifact
from ledger.plan.remote import fetch_run
from ledger.store.errors import StoreError
from ledger.store.inbox import RunCommand

_log = structlog.get_logger(__name__)
_MIN_OPERATIONS_TO_POOL = 50
"""A smaller run leaves its few coverage lines to the next plan, and saves the round trips."""

RETRYABLE_ERRORS = (
    WriterConfigurationError,
    DestinationUnavailableError,
    ResourceExhaustedError,
    UnavailableError,
)
"""Problems of the writer or the destination, not of the plan. The command stays open and is retried."""

_PROPAGATED_ERRORS = (StoreError, LeaseLostError, DispatchRefusedError, *RETRYABLE_ERRORS)
"""Errors that must never be recorded as ``plan.refused``."""

CommandEnding = Literal[Ending, "plan.refused", "approval.requested", "plan.rejected", "plan.superseded"]

_EXIT_CODES = {
    "run.applied": ExitCode.DONE,
    "run.failed": ExitCode.STOPPED_UNWRITTEN,
    "run.interrupted": ExitCode.STOPPED_MAYBE_WRITTEN,
    "run.stopped": ExitCode.INTERRUPTED,
    "left_open": ExitCode.INTERRUPTED,
    "approval.requested": ExitCode.APPROVAL_MISSING,
    "plan.rejected": ExitCode.REFUSED,
    "plan.superseded": ExitCode.STALE,
}


@dataclass(frozen=True, slots=True)
class RunOutcome:
    """The result of executing a command.

    ``findings`` are the reasons for a refusal. ``repeated`` is true if the run had already ended.
    """

    run_id: str
    ending: CommandEnding
    findings: tuple[Finding, ...] = ()
    repeated: bool = False

    @property
    def exit_code(self) -> ExitCode:
        """The exit code of a CLI command that waited for this run."""
        return get_refusal_exit_code(self.findings) if self.ending == "plan.refused" else _EXIT_CODES[self.ending]


@dataclass(frozen=True, slots=True)
class CommandExecutor:
    """Executes the commands of one binding under one lease, one at a time."""

    ledger: LedgerPort
    keeper: LeaseKeeper
    binding: DestinationBinding
    opener: DestinationOpener
    settings: WriterSettings
    aliases: tuple[DestinationBinding, ...] = ()
    replan: Replanner | None = None
    failpoints: FailpointHook = field(default_factory=NoFailpoints)
    observe: WriterObserver = ignore_progress
    clock: Clock = suspend_clock

    async def execute(self, command: RunCommand, control: RunControl) -> RunOutcome:
        """Execute a commit or resume command until its run ends or the process shuts down.

        Raises:
            StoreError, LeaseLostError: This process cannot record anything more.
            ApplyLedgerError: One of the :data:`RETRYABLE_ERRORS`. The command stays open.
            Exception: An unexpected error, after it was recorded.
        """
        history = await self._read_history(command.run_id)
        if is_executed(command, history):
            await self.keeper.close_command(command.inbox_id)
            return _build_recorded_outcome(history)
        try:
            commit = await self._load_commit(command)
        except InvalidCommandError as error:
            return await self.refuse(command, RunRecorder(self.keeper, history, operations_count=0), error.findings)
        recorder = RunRecorder(self.keeper, history, operations_count=commit.operations_count)
        with self._open_span(command, commit) as run_span:
            async with AsyncExitStack() as stack:
                stack.push_async_callback(control.close)
                outcome = await _Execution(self, command, commit, recorder, control, stack).execute()
            if outcome.ending not in ("run.applied", "approval.requested", "plan.superseded"):
                run_span.set_error(outcome.ending)
            return outcome

    async def publish_policy(self) -> None:
        """Record changed settings without waiting for a run, because planners on other hosts read them from the log.

        Raises:
            ApplyLedgerError: The schema cannot be read, or the settings do not match it.
        """
        schema = DestinationSchema({})
        if self.settings.approval_kinds or (self.settings.precedence and self.settings.precedence.needs_schema):
            async with self.opener(self.binding, run_id="", guard=LeaseGuard(self.keeper)) as opened:
                schema = opened.schema
        await record_policy(self.ledger, self.keeper, self.settings, schema)

    async def read_outcome(self, run_id: str) -> RunOutcome:
        """Return the recorded outcome of a run that has no open command.

        Raises:
            LookupError: The run has no terminal event.
        """
        history = await self._read_history(run_id)
        if history.last_terminal is None:
            raise LookupError(f"Run {run_id} has no open command and no recorded outcome.")
        return _build_recorded_outcome(history)

    def _open_span(self, command: RunCommand, commit: PlanCommit) -> AbstractContextManager[Span]:
        """Open the run's tracing span as a child of its commit's span."""
        attributes: Attributes = {
            "apply_ledger.run_id": command.run_id,
            "apply_ledger.operations": commit.operations_count,
        }
        return span("apply", parent=commit.traceparent, attributes=attributes)

    async def _read_history(self, run_id: str) -> RunHistory:
        return await read_history(run_id, self.ledger.iter_events(self.keeper.lease.binding_id, run_id=run_id))

    async def _load_commit(self, command: RunCommand) -> PlanCommit:
        if command.kind == "commit":
            return parse_commit(command)
        commit = await self.ledger.get_run_commit(self.keeper.lease.binding_id, command.run_id)
        if commit is None:
            raise build_command_error(command, "a commit of that run", "none")
        return commit

    async def refuse(
        self,
        command: RunCommand,
        recorder: RunRecorder,
        findings: Sequence[Finding],
        freshness: Freshness | None = None,
    ) -> RunOutcome:
        """Record the findings in ``plan.refused`` and close the command in the same transaction."""
        recorded = [
            finding.model_copy(update={name: sanitize_event_text(text) for name, text in finding if name != "remedy"})
            for finding in findings
        ]
        kept, truncation = await truncate_list(self.ledger, recorded)
        # A command that has already started the run is attributed in that event.
        has_started = recorder.history.open or command.position < recorder.history.ended_at
        attribution = {} if has_started else _get_attribution(command)
        refused = PlanRefused(findings=kept, truncation=truncation, freshness=freshness, **attribution)
        recorder.pending.append(recorder.build_run_event("plan.refused", refused))
        await recorder.commit(in_flight=None, close_commands=[(command.inbox_id, "refused")])
        self.observe(WriterProgress("ended", command.run_id, detail="plan.refused"))
        return RunOutcome(command.run_id, "plan.refused", tuple(findings))


def _get_attribution(command: RunCommand) -> dict[str, Any]:
    """Return the actor and reason of a resume command. A commit has its own event for them."""
    return (
        {"actor": command.body.get("actor", command.body.get("by")), "reason": command.body["reason"]}
        if command.kind == "resume"
        else {}
    )


def _build_recorded_outcome(history: RunHistory) -> RunOutcome:
    ending = cast("CommandEnding", history.last_terminal)
    return RunOutcome(history.run_id, ending, history.refusal, repeated=True)


class _Execution:
    """The state of one command's execution. ``stack`` closes the destination afterwards."""

    def __init__(
        self,
        executor: CommandExecutor,
        command: RunCommand,
        commit: PlanCommit,
        recorder: RunRecorder,
        control: RunControl,
        stack: AsyncExitStack,
    ) -> None:
        self._executor = executor
        self._command = command
        self._commit = commit
        self._recorder = recorder
        self._history = recorder.history
        self._control = control
        self._stack = stack
        self._guard = LeaseGuard(executor.keeper, executor.failpoints)
        self._retrier = ReadRetrier(executor.keeper, control, executor.settings)
        self._freshness = FreshnessMonitor(
            commit,
            node_ids=self._history.node_ids,
            in_doubt=self._history.in_doubt,
            replan=None if executor.replan is None else partial(self._retrier.call, executor.replan),
            batch_size=executor.settings.freshness_batch_size,
            clock=executor.clock,
        )

    async def execute(self) -> RunOutcome:
        await self._executor.failpoints.reached(Failpoint.BEFORE_ADMISSION)
        self._executor.observe(WriterProgress("verifying", self._command.run_id, total=self._commit.operations_count))
        try:
            policy = parse_policy(self._command, self._commit)
            admitted, verdict = await self._admit(policy)
        except _PROPAGATED_ERRORS:
            raise
        except ShutdownRequested:
            return RunOutcome(self._command.run_id, "left_open")
        except StopRequested as requested:
            return await self._refuse(_describe_stop(self._command.run_id, requested.stop))
        except ApplyLedgerError as error:
            _raise_if_exhausted(error)
            return await self._refuse(error.findings)
        except Exception as exc:  # Close the command, so that it does not block the inbox.
            _raise_if_exhausted(exc)
            await self._refuse(_describe_internal_error(exc))
            raise
        await self._executor.failpoints.reached(Failpoint.BEFORE_PLAN_STORED)
        if isinstance(verdict.hold, PlanSuperseded):
            return await self._hold("plan.superseded", verdict.hold)
        await self._store_plan(admitted)
        if reverted := admitted.artifact.manifest.reverts:  # The next scheduled pass would undo the revert.
            binding_id, run_id = self._executor.keeper.lease.binding_id, self._command.run_id
            reason = f"Run {run_id} reverts {reverted}."
            await self._executor.ledger.pause_source(binding_id, run_id, by=self._commit.actor, reason=reason)
        for approval in verdict.supersedes:
            await self._supersede(approval)
        if verdict.hold is not None:
            return await self._hold("approval.requested", verdict.hold)
        await self._start(admitted, policy)
        try:
            ending = await self._build_loop(admitted, policy).run()
        except BatchRefusedError as error:
            return await self._refuse(error.findings)
        self._executor.observe(WriterProgress("ended", self._command.run_id, detail=ending))
        if ending != "left_open" and self._commit.operations_count >= _MIN_OPERATIONS_TO_POOL:
            pass
        return RunOutcome(self._command.run_id, ending)

    async def _hold(self, kind: CommandEnding, body: ApprovalRequested | PlanSuperseded) -> RunOutcome:
        """Close the command without starting the run, so that it blocks nobody."""
        recorder = self._recorder
        if self._history.open:  # Ownership takes in a run's writes only when it ends.
            stopped = RunStopped(actor=BY_WRITER, reason="the policy has changed", last_ordinal=recorder.last_ordinal)
            recorder.pending.append(recorder.build_run_event("run.stopped", stopped))
        recorder.pending.append(recorder.build_run_event(kind, body))
        await recorder.commit(in_flight=None, close_commands=[(self._command.inbox_id, "done")])
        self._executor.observe(WriterProgress("ended", self._command.run_id, detail=kind))
        return RunOutcome(self._command.run_id, kind)

    async def _supersede(self, approval: Approval) -> None:
        """Withdraw another run's request. This also voids an approval that arrives at the same moment."""
        lease = self._executor.keeper.lease
        body = PlanSuperseded(plan_checksum=approval.request.plan_checksum, superseded_by=self._command.run_id)
        event = new_event("plan.superseded", body, url=lease.url, branch=lease.branch, run_id=approval.run_id, n=0)
        await run_to_completion(self._executor.keeper.append([event]))

    async def _refuse(self, findings: Sequence[Finding]) -> RunOutcome:
        return await self._executor.refuse(self._command, self._recorder, findings, self._freshness.result)

    async def _admit(self, policy: Policy) -> tuple[AdmittedPlan, Verdict]:
        async with self._open_artifact_root() as root:
            raw = await asyncio.to_thread(read_committed_plan, root, self._commit)
            return await self._admit_artifact(raw, policy)

    @asynccontextmanager
    async def _open_artifact_root(self) -> AsyncIterator[Path]:
        """Yield the local artifact root. A run in an object store is copied to a temporary one."""
        validate_location(self._commit.artifact)
        with ExitStack() as copies:
            fetched = fetch_run(self._executor.settings.artifact_root, self._commit.artifact)
            yield await asyncio.to_thread(copies.enter_context, fetched)

    async def _admit_artifact(self, raw: RawPlanArtifact, policy: Policy) -> tuple[AdmittedPlan, Verdict]:
        opened = await self._retrier.call(self._open_once)
        if opened.reader is not None:
            opened = replace(opened, reader=RetryingReader(opened.reader, self._retrier))
        ledger, binding_id = self._executor.ledger, self._executor.keeper.lease.binding_id
        recorded = await record_policy(ledger, self._executor.keeper, self._executor.settings, opened.schema)
        approval = await ledger.get_approval(binding_id, self._command.run_id) if self._history.episodes else None
        if approval and (approval.state, approval.request.plan_checksum) != ("approved", self._commit.plan_checksum):
            raise build_command_error(self._command, "an approval of the committed plan", "none")
        admission = Admission(
            ledger=ledger,
            binding_id=binding_id,
            binding=self._executor.binding,
            commit=self._commit,
            policy=policy,
            history=self._history,
            aliases=self._executor.aliases,
            max_deletes=recorded.max_deletes,
            approved=approval.request if approval else None,
            freshness=self._freshness,
        )
        admitted = await admission.admit(raw, opened)
        gate = ApprovalGate(ledger, binding_id, self._commit, policy, self._history, recorded.require_approval)
        verdict = Verdict() if approval else await gate.decide(admitted.artifact, opened.schema, opened.reader)
        if verdict.hold and (stop := await self._control.get_stop_request()):  # An approval must not undo a stop.
            raise StopRequested(stop)
        return admitted, verdict

    async def _open_once(self) -> OpenDestination:
        try:
            opening = self._executor.opener(self._executor.binding, run_id=self._command.run_id, guard=self._guard)
            opened = await self._stack.enter_async_context(opening)
        except ConfigurationError as exc:
            raise WriterConfigurationError(
                exc.message, checked=exc.checked, expected=exc.expected, found=exc.found, next_action=exc.next_action
            ) from exc
        timeout = self._executor.settings.request_timeout
        if opened.request_timeout > timeout:
            # A request that outlives the lease could overlap with the next writer's (G2).
            raise WriterConfigurationError(
                f"The client's timeout of {opened.request_timeout:g} s exceeds the writer's {timeout:g} s.",
                checked=f"the request timeout for {self._executor.binding}",
                expected=f"at most {timeout:g} s, the writer's request_timeout",
                found=f"{opened.request_timeout:g} s in the destination's client",
                next_action="configure the same timeout for both",
            )
        return opened

    async def _store_plan(self, admitted: AdmittedPlan) -> None:
        """Store the plan before the run starts, so that an audit needs only the database."""
        binding_id = self._executor.keeper.lease.binding_id
        await self._executor.ledger.store_plan(binding_id, admitted.artifact, source=self._commit.source)

    async def _start(self, admitted: AdmittedPlan, policy: Policy) -> None:
        """Record ``run.started`` or ``run.resumed``, unless the run is still open from a clean handover."""
        await self._executor.failpoints.reached(Failpoint.BEFORE_RUN_STARTED)
        if not self._history.open:
            body = (
                self._build_resumed(admitted, policy)
                if self._history.started
                else self._build_started(admitted, policy)
            )
            kind = "run.resumed" if self._history.started else "run.started"
            self._recorder.pending.append(self._recorder.build_run_event(kind, body))
            await self._recorder.commit(in_flight=None)
        await self._executor.failpoints.reached(Failpoint.AFTER_RUN_STARTED)

    def _build_started(self, admitted: AdmittedPlan, policy: Policy) -> RunStarted:
        return RunStarted(
            plan_checksum=admitted.artifact.manifest.plan_checksum,
            operations_count=len(admitted.artifact.operations),
            policy=policy,
            source=self._commit.source,
            freshness=self._freshness.result,
            **_get_attribution(self._command),
        )

    def _build_resumed(self, admitted: AdmittedPlan, policy: Policy) -> RunResumed:
        operations = admitted.artifact.operations
        remaining = (i for i, item in enumerate(operations) if not self._history.has_success(item.operation_id))
        by, reason = BY_WRITER, "takeover from the previous writer"
        # A command older than the last terminal event did not request this resumption: a crash interrupted it.
        if self._command.position >= self._history.ended_at and (attribution := _get_attribution(self._command)):
            by, reason = attribution["actor"], attribution["reason"]
        return RunResumed(
            actor=by,
            reason=reason,
            from_ordinal=next(remaining, len(operations)),
            policy=policy,
            freshness=self._freshness.result,
        )

    def _build_loop(self, admitted: AdmittedPlan, policy: Policy) -> ApplyLoop:
        return ApplyLoop(
            operations=admitted.artifact.operations,
            describe_origin=admitted.artifact.describe_origin,
            observed=admitted.observed,
            destination=admitted.destination,
            recorder=self._recorder,
            guard=self._guard,
            control=self._control,
            policy=policy,
            settings=self._executor.settings,
            freshness=self._freshness,
            command_inbox_id=self._command.inbox_id,
            annotate=admitted.annotate,
            failpoints=self._executor.failpoints,
            observe=self._executor.observe,
            clock=self._executor.clock,
        )


def _raise_if_exhausted(exc: Exception) -> None:
    """Re-raise resource exhaustion as such, so that the plan is not refused for it."""
    exhaustion = find_resource_error(exc)
    if exhaustion is not None:
        raise exhaustion from exc


def _describe_stop(run_id: str, stop: StopRequest) -> tuple[Finding, ...]:
    return StoppedBeforeStartError(
        f"Run {run_id} was stopped by {stop.by} before it started.",
        checked=f"run {run_id}, while connecting to its destination",
        expected="no stop request",
        found=f"stopped by {stop.by}: {stop.reason}",
        next_action="use `apply-ledger resume` to start it again",
    ).findings


def _describe_internal_error(exc: Exception) -> tuple[Finding, ...]:
    """Describe an internal error without its text, which may contain secrets."""
    return AdmissionInternalError(
        "An internal error occurred while the plan was being checked.",
        checked="the plan, before the first write",
        expected="a completed check",
        found=f"internal error: {get_error_code(exc)}",
        next_action="report the traceback in the log, then resume the run with a fixed version",
    ).findings
