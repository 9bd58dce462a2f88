"""Execution of one commit or resume command: admit the plan, store it, and apply it.

A run that asks for a Proposed Change passes through here twice. The default branch's writer admits it and hands it to
``delivery``. The writer of the run's own branch then applies it, and does not ask for an approval again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Literal, cast

from consumers.freshness import FreshnessMonitor
from consumers.writer.admission import (
    Admission,
    AdmittedPlan,
    find_exhausted_resource,
    read_committed_plan,
    require_valid_location,
)
from consumers.writer.apply import ApplyLoop, Ending, MergeInProgress, RefusedMidway
from consumers.writer.approval import GateResult, check_approval
from consumers.writer.branches import prepare_branch
from consumers.writer.commands import build_command_error, is_executed, load_commit, parse_policy
from consumers.writer.control import ControlledReader, RunControl, ShutdownRequested, Signals, StopRequested
from consumers.writer.delivery import BranchDelivery, check_delivery
from consumers.writer.history import RunHistory
from consumers.writer.lease import LeaseExpiringError, LeaseGuard, LeaseLostError
from consumers.writer.log import RunLog
from consumers.writer.narrowing import narrow_rejected, record_withdrawals
from consumers.writer.policy import record_policy, record_schema
from consumers.writer.proposals import remove_expired_branches, withdraw_own_proposal, withdraw_rival_proposals
from consumers.writer.session import WriterSession
from consumers.writer.settings import Failpoint
from ledger.core.errors import ApplyLedgerError, ConfigurationError, Finding, RefusalError, UnavailableError
from ledger.core.exit_codes import ExitCode
from ledger.core.telemetry import Attributes, span
from ledger.events.catalog import (
    MAX_BODY_BYTES,
    MAX_DETAIL_BYTES,
    WRITER_ACTOR,
    ApprovalRequested,
    DeliveryStarted,
    PlanRefused,
    PlanSuperseded,
    RunResumed,
    RunStarted,
    Truncation,
)
from ledger.events.commit import PlanCommit, Policy
from ledger.infrahub.destination import OpenDestination
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.errors import StoppedBeforeStartError, get_refusal_exit_code
from ledger.plan.read import RawPlanArtifact
from ledger.proposals import get_branch_name
from ledger.store.errors import StoreError
from ledger.store.inbox import RunCommand
from ledger.store.ledger import Ledger
from ledger.store.log import BindingRow
from ledger.store.proposals import RecordedDelivery

POSTPONING_ERRORS = (ConfigurationError, UnavailableError)
"""Problems of the writer or its surroundings, not of the plan. The command stays open and is tried again."""

CommandEnding = Literal[
    Ending, "plan.refused", "approval.requested", "plan.rejected", "plan.superseded", "run.proposed", "delivery.failed"
]

_EXIT_CODES = {
    "run.applied": ExitCode.DONE,
    "run.proposed": ExitCode.DONE,
    "delivery.failed": ExitCode.STOPPED_UNWRITTEN,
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
    """The result of a command. ``findings`` are the reasons for a refusal."""

    run_id: str
    ending: CommandEnding
    findings: tuple[Finding, ...] = ()

    @classmethod
    def from_history(cls, history: RunHistory) -> RunOutcome:
        """Return the recorded outcome of a run that has ended."""
        return cls(history.run_id, cast("CommandEnding", history.endings[-1].kind), tuple(history.run.findings))

    @property
    def exit_code(self) -> ExitCode:
        """The exit code of a CLI command that waited for this run."""
        return get_refusal_exit_code(self.findings) if self.ending == "plan.refused" else _EXIT_CODES[self.ending]


async def execute_command(session: WriterSession, command: RunCommand, signals: Signals) -> RunOutcome:
    """Execute a commit, resume or narrow command until its run ends or the process shuts down.

    Raises:
        StoreError, LeaseLostError: This process cannot record anything more.
        ApplyLedgerError: One of the :data:`POSTPONING_ERRORS`. The command stays open.
        Exception: An unexpected error, after it was recorded.
    """
    outcome = None
    while outcome is None:
        # A merge can change objects, their owners and the branch itself, so the rest of the run is admitted again.
        with suppress(MergeInProgress):
            outcome = await _execute(session, command, signals)
    if outcome.ending != "left_open":
        if not signals.is_set():
            await remove_expired_branches(session)
        await session.update_projections()
    return outcome


async def _execute(session: WriterSession, command: RunCommand, signals: Signals) -> RunOutcome:
    if command.kind == "narrow":
        await narrow_rejected(session.ledger, session.binding_id, command.run_id)
        return RunOutcome(command.run_id, "plan.rejected")

    history = await session.read_history(command.run_id)
    if is_executed(command, history):
        await session.keeper.close_command(command.inbox_id)
        return RunOutcome.from_history(history)

    run = _Run(session, command, history, signals)
    try:
        commit = await load_commit(session.ledger, session.binding_id, command)
        policy = parse_policy(command, commit)
    except RefusalError as error:
        return await run.refuse(error.findings)

    attributes: Attributes = {"apply_ledger.run_id": command.run_id, "apply_ledger.operations": commit.operations_count}
    with span("apply", parent=commit.traceparent, attributes=attributes) as run_span:
        outcome = await run.execute(commit, policy)
        if outcome.ending not in ("run.applied", "run.proposed", "approval.requested", "plan.superseded"):
            run_span.set_error(outcome.ending)
        return outcome


class _Run:
    """The execution of one command."""

    def __init__(self, session: WriterSession, command: RunCommand, history: RunHistory, signals: Signals) -> None:
        self._session = session
        self._command = command
        self._history = history
        self._signals = signals
        self._ledger = session.ledger
        self._keeper = session.keeper
        self._log = RunLog(session.keeper, history)
        self._guard = LeaseGuard(session.keeper)
        self._control = RunControl(session.ledger, session.keeper, command.run_id, signals)
        self._freshness = FreshnessMonitor(history, batch_size=session.keeper.settings.freshness_batch_size)
        self._base: BindingRow | None = None  # On a branch: the default branch's binding, as admission found it.
        self._origin: RecordedDelivery | None = None  # On a run's own branch: the delivery that has sent it here.

    async def execute(self, commit: PlanCommit, policy: Policy) -> RunOutcome:
        if self._history.run.running and self._history.run.proposal is not None:
            # The last writer died while delivering. A refusal now could leave an unrecorded Proposed Change behind.
            return await self._deliver(commit, is_takeover=True)
        origin = await self._ledger.find_delivery(commit)
        if origin is not None and origin.is_running:
            self._origin, policy = origin, origin.policy
            self._control.base_id = origin.binding_id

        async with AsyncExitStack() as resources:
            try:
                plan, gate, needs_delivery = await self._admit(commit, policy, resources)
            except Exception as exception:  # noqa: BLE001 - unexpected ones are raised again
                return await self._end_after(exception)

            self._keeper.hooks.on_failpoint(Failpoint.BEFORE_PLAN_STORED)
            if gate.duplicate is not None:
                return await self._end_at_gate("plan.superseded", gate.duplicate)
            await self._accept_plan(plan, commit)
            if gate.request is not None:
                return await self._end_at_gate("approval.requested", gate.request)
            if needs_delivery:
                await self._start_delivery(plan, commit, policy)
                return await self._deliver(commit, is_takeover=False)
            return await self._apply(plan, commit, policy)

    async def _apply(self, plan: AdmittedPlan, commit: PlanCommit, policy: Policy) -> RunOutcome:
        await record_schema(self._ledger, self._keeper, plan.schema, plan.artifact)
        await self._start(commit, policy)
        loop = ApplyLoop(plan, self._log, self._control, self._guard, policy, self._command.inbox_id)
        try:
            return RunOutcome(commit.run_id, await loop.run())
        except RefusedMidway as refusal:
            return await self.refuse(refusal.findings)

    async def _deliver(self, commit: PlanCommit, *, is_takeover: bool) -> RunOutcome:
        delivery = BranchDelivery(self._session, commit, self._log, self._control, self._signals)
        try:
            await delivery.run(execute_command, is_takeover=is_takeover)
        except Exception as exception:  # noqa: BLE001 - unexpected ones are raised again
            return await self._end_after(exception)
        await self._finish()
        return RunOutcome.from_history(self._history)

    # Admission

    def _find_deciding_binding(self) -> int | None:
        """Return the binding whose log has the run's request for approval, or None if it cannot have made one."""
        if self._origin is not None:
            return self._origin.binding_id
        return self._session.binding_id if self._history.endings else None  # A request is one of the endings.

    async def _read_plan(self, commit: PlanCommit, resources: AsyncExitStack) -> RawPlanArtifact:
        binding_id = self._find_deciding_binding()
        if binding_id is not None and await self._ledger.is_remainder(binding_id, commit.run_id):
            return (await self._ledger.read_plan(binding_id, commit.run_id)).raw
        root = self._keeper.settings.artifact_root
        if isinstance(root, Path):
            return await asyncio.to_thread(read_committed_plan, root, commit)
        require_valid_location(commit)
        # The download must outlive this call, because admission reads the source snapshots from it.
        downloads = Path(resources.enter_context(TemporaryDirectory(prefix="apply-ledger-run-")))
        await asyncio.to_thread(root.fetch, commit.artifact, downloads)
        return await asyncio.to_thread(read_committed_plan, downloads, commit)

    async def _admit(
        self, commit: PlanCommit, policy: Policy, resources: AsyncExitStack
    ) -> tuple[AdmittedPlan, GateResult, bool]:
        """Return the plan, what it has to wait for, and whether it is to be delivered through a branch.

        This also records the policy, and closes the proposals that the plan withdraws or conflicts with. The source's
        own is closed before ``check_delivery``, which refuses a plan while that is open.
        """
        self._keeper.hooks.on_failpoint(Failpoint.BEFORE_ADMISSION)
        settings, binding_id = self._keeper.settings, self._session.binding_id
        raw = await self._read_plan(commit, resources)
        destination = await self._control.read(partial(self._open_destination, resources))
        await self._prepare_branch(destination)
        recorded_policy = await record_policy(self._ledger, self._keeper, destination.schema, self._base)
        approval = await self._get_approval(commit)
        admission = Admission(
            ledger=self._ledger,
            binding_id=binding_id,
            bindings=(self._session.binding, *settings.aliases),
            destination=destination,
            commit=commit,
            policy=policy,
            history=self._history,
            freshness=self._freshness,
            max_deletes=recorded_policy.max_deletes,
            approved=approval,
            is_delivered=self._origin is not None,
        )
        plan = await admission.admit(raw)
        if admission.is_delivered:
            return plan, GateResult(), False

        gate = await check_approval(admission, plan.artifact, recorded_policy)
        must_wait = gate.request is not None or gate.duplicate is not None
        if must_wait:
            await self._control.raise_if_stopped()  # Otherwise an approval would undo the stop.
        if gate.duplicate is None:
            await withdraw_own_proposal(self._session, plan.artifact.manifest, commit.source)
        if must_wait:
            return plan, gate, False
        needs_delivery = await check_delivery(admission, plan.artifact, recorded_policy.deliver)
        await withdraw_rival_proposals(self._session, plan.artifact, commit.source)
        return plan, gate, needs_delivery

    async def _open_destination(self, resources: AsyncExitStack) -> OpenDestination:
        opening = self._session.opener(self._session.binding, run_id=self._command.run_id, guard=self._guard)
        destination = await resources.enter_async_context(opening)
        timeout = self._keeper.settings.request_timeout
        if destination.request_timeout > timeout:
            # A request that outlives the lease could overlap with the next writer's (G2).
            raise ConfigurationError(
                f"The client's timeout of {destination.request_timeout:g} s exceeds the writer's {timeout:g} s.",
                next_action="configure the same timeout for both",
            )
        if destination.reader is None:
            return destination
        return replace(destination, reader=ControlledReader(destination.reader, self._control))

    async def _prepare_branch(self, destination: OpenDestination) -> None:
        if destination.branches is None:
            return
        base_id = await self._control.read(partial(prepare_branch, self._session, destination.branches, self._history))
        self._base = None if base_id is None else await self._ledger.get_binding_by_id(base_id)

    async def _get_approval(self, commit: PlanCommit) -> ApprovalRequested | None:
        """Return the run's approved request, or None if the run has never asked for approval."""
        binding_id = self._find_deciding_binding()
        approval = None if binding_id is None else await self._ledger.get_approval(binding_id, commit.run_id)
        if approval is None:
            return None
        if approval.state != "approved" or approval.request.plan_checksum != commit.plan_checksum:
            raise build_command_error(self._command, "an approval of the committed plan", "none")
        return approval.request

    # Endings without an operation

    async def refuse(self, findings: Sequence[Finding]) -> RunOutcome:
        """Record ``plan.refused`` and close the command in the same transaction."""
        # If this command has already started the run, that event names its actor and reason.
        has_started = self._history.run.running or self._history.has_ended_since(self._command.position)
        actor, reason = (None, None) if has_started else self._get_requester()
        kept, truncation = await _truncate_findings(self._ledger, findings)
        body = PlanRefused(
            findings=kept, truncation=truncation, actor=actor, reason=reason, freshness=self._freshness.result
        )
        self._log.add_event("plan.refused", body)
        await self._log.finish([self._command.inbox_id], "refused")
        return RunOutcome(self._command.run_id, "plan.refused", tuple(findings))

    async def _end_after(self, exception: Exception) -> RunOutcome:
        """End a run whose admission or delivery has raised, so that its command does not block the inbox (G10).

        If the plan is not at fault, the command stays open instead.
        """
        run_id = self._command.run_id
        if isinstance(exception, ShutdownRequested):
            return RunOutcome(run_id, "left_open")
        if isinstance(exception, (StoreError, LeaseLostError, LeaseExpiringError, *POSTPONING_ERRORS)):
            raise exception
        exhausted = find_exhausted_resource(exception)
        if exhausted is not None:
            raise UnavailableError(
                f"Run {run_id} cannot be checked now: {exhausted}.",
                next_action="free that resource or raise its limit; the run stays queued",
            ) from exception
        if isinstance(exception, StopRequested):
            return await self._stop(exception)
        if isinstance(exception, ApplyLedgerError):
            return await self.refuse([_complete_finding(finding) for finding in exception.findings])
        await self.refuse(_describe_internal_error(exception))
        raise exception

    async def _stop(self, stop: StopRequested) -> RunOutcome:
        if not self._history.run.running:  # Otherwise it is being delivered, or the last writer has left it open.
            return await self.refuse(_describe_stop(self._command.run_id, stop))
        ending = self._log.add_stop(stop.actor, stop.reason)
        await self._finish()
        return RunOutcome(self._command.run_id, ending)

    async def _finish(self) -> None:
        """Append the queued ending, and close the command together with any request to stop it."""
        stop = await self._ledger.get_pending_stop(self._session.binding_id, self._command.run_id)
        await self._log.finish([command.inbox_id for command in (self._command, stop) if command is not None])

    async def _end_at_gate(self, kind: CommandEnding, body: ApprovalRequested | PlanSuperseded) -> RunOutcome:
        """Close the command without starting the run, so that it blocks nobody."""
        if self._history.run.running:  # Ownership takes in a run's writes only when it ends.
            self._log.add_stop(WRITER_ACTOR, "the policy has changed")
        self._log.add_event(kind, body)
        await self._log.finish([self._command.inbox_id])
        return RunOutcome(self._command.run_id, kind)

    # The start of the run

    async def _accept_plan(self, plan: AdmittedPlan, commit: PlanCommit) -> None:
        """Store the plan, so that an audit needs only the database, and record what it withdraws."""
        await self._ledger.store_plan(self._session.binding_id, plan.artifact, source=commit.source)
        reverted = plan.artifact.manifest.reverts
        if reverted is not None:  # The next scheduled pass would undo the revert.
            reason = f"Run {commit.run_id} reverts {reverted}."
            await self._ledger.pause_source(self._session.binding_id, commit.run_id, actor=commit.actor, reason=reason)
        is_new = self._history.run.approval is None and not self._history.started
        if is_new and self._origin is None:
            await record_withdrawals(self._ledger, self._keeper, plan.artifact.manifest, commit.source)

    async def _start_delivery(self, plan: AdmittedPlan, commit: PlanCommit, policy: Policy) -> None:
        actor, reason = self._get_requester()
        body = DeliveryStarted(
            plan_checksum=commit.plan_checksum,
            source=commit.source,
            branch=get_branch_name(commit.run_id),
            policy=policy,
            reverts=plan.artifact.manifest.reverts,
            actor=actor,
            reason=reason,
            freshness=self._freshness.result,
        )
        self._log.add_event("delivery.started", body)
        await self._log.flush()

    async def _start(self, commit: PlanCommit, policy: Policy) -> None:
        """Record ``run.started`` or ``run.resumed``, unless the last writer left the run open."""
        self._keeper.hooks.on_failpoint(Failpoint.BEFORE_RUN_STARTED)
        if not self._history.started:
            self._log.add_event("run.started", self._build_started(commit, policy))
        elif not self._history.run.running:
            self._log.add_event("run.resumed", self._build_resumed(policy))
        await self._log.flush()
        self._keeper.hooks.on_failpoint(Failpoint.AFTER_RUN_STARTED)

    def _build_started(self, commit: PlanCommit, policy: Policy) -> RunStarted:
        actor, reason = self._get_requester()
        return RunStarted(
            plan_checksum=commit.plan_checksum,
            operations_count=commit.operations_count,
            policy=policy,
            source=commit.source,
            base_position=None if self._base is None else self._base.head_position,
            actor=actor,
            reason=reason,
            freshness=self._freshness.result,
        )

    def _build_resumed(self, policy: Policy) -> RunResumed:
        actor, reason = self._get_requester()
        # A command that is older than the last terminal event did not ask for this resumption: a crash interrupted it.
        if actor is None or reason is None or self._history.has_ended_since(self._command.position):
            actor, reason = WRITER_ACTOR, "takeover from the previous writer"
        return RunResumed(
            actor=actor, reason=reason, from_ordinal=self._history.done, policy=policy, freshness=self._freshness.result
        )

    def _get_requester(self) -> tuple[str, str] | tuple[None, None]:
        """Return the actor and reason of a resume command. A commit has its own event for them."""
        if self._command.kind == "resume":
            return self._command.body["actor"], self._command.body["reason"]
        return None, None


async def _truncate_findings(ledger: Ledger, findings: Sequence[Finding]) -> tuple[list[Finding], Truncation | None]:
    """Return the findings that fit into an event. If some do not, store the full list and refer to it (G11)."""
    encoded = [canonical_json_bytes(finding.model_dump(mode="json")) for finding in findings]
    kept = _count_fitting(encoded, MAX_BODY_BYTES // 2)  # The other half is for the event's other fields.
    if kept == len(findings):
        return list(findings), None
    stored = encoded[: _count_fitting(encoded, MAX_DETAIL_BYTES - 1)]
    digest = await ledger.store_detail(b"[" + b",".join(stored) + b"]")
    return list(findings[:kept]), Truncation(total=len(findings), sha256=digest)


def _count_fitting(encoded: Sequence[bytes], limit: int) -> int:
    size = 0
    for count, item in enumerate(encoded):
        size += len(item) + 1  # One separator each.
        if size > limit:
            return count
    return len(encoded)


def _complete_finding(finding: Finding) -> Finding:
    """Give all four parts of a refusal (G11) to a general error, such as a rejected token."""
    if finding.checked:
        return finding
    parts = {"checked": "the plan and its destination", "expected": "both to be readable", "found": finding.code}
    return finding.model_copy(update=parts)


def _describe_stop(run_id: str, stop: StopRequested) -> Sequence[Finding]:
    return StoppedBeforeStartError(
        f"Run {run_id} was stopped by {stop.actor} before it started.",
        checked=f"run {run_id}, while connecting to its destination",
        expected="no stop request",
        found=f"stopped by {stop.actor}: {stop.reason}",
        next_action="use `apply-ledger resume` to start it again",
    ).findings


def _describe_internal_error(exception: Exception) -> Sequence[Finding]:
    """Describe an internal error without its text, which may contain secrets (G12)."""
    return RefusalError(
        "An internal error occurred while the plan was being checked.",
        checked="the plan, before the first write",
        expected="a completed check",
        found=f"internal error: {type(exception).__name__}",
        next_action="report the traceback in the log, then resume the run with a fixed version",
    ).findings
