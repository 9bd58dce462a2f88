"""The ``plans``, ``outcomes`` and ``approvals`` levels for all runs of a binding."""

from __future__ import annotations

from dataclasses import dataclass, field

from ledger.approvals.model import Approval, fold_approval
from ledger.approvals.rules import PlanContent, list_approval_reasons
from ledger.audit.checkpoints.verifier import CheckpointVerifier
from ledger.audit.model.report import LevelReport
from ledger.audit.model.source import AuditSource
from ledger.audit.verification.plans import RunAudit
from ledger.audit.verification.run_traces import CommitSummary, RunTrace
from ledger.events.approval_policy import ApprovalPolicy, ApprovalRules
from ledger.plan.claims import ClaimChange
from ledger.plan.model import PlannedOperation
from ledger.projections.ownership.progress import iter_records
from ledger.store.records import BindingRow


@dataclass(slots=True)
class RunAudits:
    """Audits runs in any order, then reports sealed plans that belong to none of them."""

    ledger: AuditSource
    row: BindingRow
    checkpoints: CheckpointVerifier
    plans: LevelReport
    outcomes: LevelReport
    approvals: LevelReport
    _unmatched_seals: set[str] = field(init=False)

    def __post_init__(self) -> None:
        self._unmatched_seals = set(self.checkpoints.seals)

    async def audit(self, trace: RunTrace) -> None:
        """Audit one run."""
        audit = RunAudit(
            self.ledger, self.row.id, self.row.head_position, trace, self.plans, self.outcomes, self.checkpoints.seals
        )
        checksum = await audit.run()
        if checksum is not None:
            self._unmatched_seals.discard(checksum)
        self.approvals.checked += bool(trace.starts)
        for position, required in trace.starts.items():
            approval = fold_approval(trace.run_id, (item for item in trace.approval_events if item.position < position))
            if trace.commit and (problem := await self._check_start(trace.commit, approval, required)):
                self.approvals.add(
                    "ApprovalMissing",
                    f"Run {trace.run_id} started at event {position:,} without a valid approval: {problem}.",
                    checked=f"the approval of run {trace.run_id}",
                    expected=f"an earlier approval of plan {trace.commit.plan_checksum} by a second person",
                    found=problem,
                    position=position,
                )

    async def finish(self, *, resumed: bool) -> None:
        """Report each seal whose plan or run is missing. Only plans of admitted runs are ever sealed."""
        for checksum in sorted(self._unmatched_seals):
            expected = "the plan and a run that used it"
            if await self.ledger.get_plan(checksum) is None:
                self._report_missing(checksum, expected, "no such plan")
            elif not resumed:
                self._report_missing(checksum, expected, "no such run")
        self.plans.finish()
        self.outcomes.finish()
        self.approvals.finish()

    async def _check_start(self, commit: CommitSummary, approval: Approval | None, required: ApprovalPolicy) -> str:
        """Return why a run should not have started, or an empty string."""
        if approval is None:
            reasons = await self._list_reasons(commit, required)
            return f"none was requested, although {' and '.join(reasons)}" if reasons else ""
        if approval.grant is None:
            return f"its request was {approval.state}"
        if approval.grant.plan_checksum != commit.plan_checksum:
            return "the approval is for another plan"
        is_own = commit.actor.partition(" (token ")[0] == approval.grant.actor
        return "its committer approved it" if is_own else ""

    async def _list_reasons(self, commit: CommitSummary, required: ApprovalPolicy) -> list[str]:
        """Evaluate the policy on the stored plan, in batches unless a rule counts across them."""
        if required == "never" and commit.policy.require_approval is None:
            return []
        counted: list[PlannedOperation] = []
        async for operations in iter_records(self.ledger.iter_plan_lines(commit.plan_checksum), PlannedOperation):
            if reasons := list_approval_reasons(PlanContent(counted + operations), None, required, commit.policy):
                return reasons
            if isinstance(required, ApprovalRules) and required.more_than is not None:
                counted += (item for item in operations if not item.is_recorded_delete)
        lines = (line async for line in self.ledger.iter_claim_lines(commit.plan_checksum) if b'"forced"' in line)
        claims = [claim async for batch in iter_records(lines, ClaimChange) for claim in batch]
        return list_approval_reasons(PlanContent(claims=claims), None, required, commit.policy)

    def _report_missing(self, checksum: str, expected: str, found: str) -> None:
        self.plans.add(
            "SealedPlanMissing",
            f"The log seals plan {checksum}, but the plan or its run is missing.",
            checked=f"the sealed plan {checksum}",
            expected=expected,
            found=found,
        )
