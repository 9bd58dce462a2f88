"""The approval gate, which a plan reaches once it has passed all other checks (ADR 0032)."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime

from consumers.freshness.monitor import lacks_observed_values
from consumers.freshness.objects import ObjectCheck
from consumers.writer.errors import OperationRejectedError
from consumers.writer.history import RunHistory
from consumers.writer.ports import LedgerPort
from ledger.approvals.fingerprint import fingerprint_parts, fingerprint_plan, iter_changes
from ledger.approvals.model import Approval
from ledger.approvals.rules import has_changes, list_approval_reasons
from ledger.core.errors import Finding
from ledger.core.schema import DestinationSchema
from ledger.core.text import shorten_text
from ledger.events.catalog import ApprovalRequested, PlanSuperseded
from ledger.events.commit import PlanCommit, Policy
from ledger.events.policy import ApprovalPolicy
from ledger.infrahub.objects import NodeReader
from ledger.plan.describe import SecretFields, format_object
from ledger.plan.read import PlanArtifact


@dataclass(frozen=True, slots=True)
class Verdict:
    """The gate's result: the event that keeps the run from starting, if any, and the requests that it supersedes."""

    hold: ApprovalRequested | PlanSuperseded | None = None
    supersedes: Sequence[Approval] = ()


@dataclass(frozen=True, slots=True)
class ApprovalGate:
    """Decides whether a run without an approval may start. ``required`` is the destination's recorded setting."""

    ledger: LedgerPort
    binding_id: int
    commit: PlanCommit
    policy: Policy
    history: RunHistory
    required: ApprovalPolicy

    async def decide(self, artifact: PlanArtifact, schema: DestinationSchema, reader: NodeReader | None) -> Verdict:
        """Evaluate the policy on the whole plan, and compare the plan with its source's pending requests."""
        request = await asyncio.to_thread(self._build_request, artifact, schema)
        if request and reader:  # Writes address nodes by ID, so a hand-made plan could mislead its approver.
            check = await asyncio.to_thread(ObjectCheck, artifact, schema, reader, node_ids=self.history.node_ids)
            if names := await check.find_misnamed():
                example = shorten_text(names[0], 300)
                request.reasons.append(f"Infrahub has another name for {len(names):,} of its objects: check {example}")
        if self.history.started:  # A resumption says nothing new about the source.
            return Verdict(request)
        pending = await self.ledger.list_pending_approvals(self.binding_id, self.commit.source)
        changes = bool(pending) and await asyncio.to_thread(has_changes, artifact)
        rivals = [item for item in pending if item.yields_to(has_changes=changes)]
        for rival in rivals:
            duplicate = request is not None and rival.covers(request.fingerprint)
            if duplicate or self._predates(artifact, rival):
                checksum = self.commit.plan_checksum
                return Verdict(PlanSuperseded(plan_checksum=checksum, superseded_by=rival.run_id, duplicate=duplicate))
        return Verdict(request, rivals)

    def _build_request(self, artifact: PlanArtifact, schema: DestinationSchema) -> ApprovalRequested | None:
        # Use the commit's own policy, because a resume command could leave its request out.
        reasons = list_approval_reasons(artifact, schema, self.required, self.commit.policy)
        if not reasons:
            return None
        if lacks_observed_values(artifact):
            reasons.append("it has no observed values, so its freshness cannot be checked")
        return ApprovalRequested(
            plan_checksum=self.commit.plan_checksum,
            source=self.commit.source,
            reasons=reasons,
            fingerprint=fingerprint_plan(artifact),
            policy=self.policy,
            created_at=artifact.manifest.created_at,
            reverts=artifact.manifest.reverts,
        )

    def _predates(self, artifact: PlanArtifact, rival: Approval) -> bool:
        """Return whether this plan is the older one. Clocks decide only where the log cannot."""
        if (self.commit.ledger_position or 0) >= rival.requested_position:
            return False
        return datetime.fromisoformat(artifact.manifest.created_at) < datetime.fromisoformat(rival.request.created_at)


def check_rejections(
    artifact: PlanArtifact, schema: DestinationSchema, rejected: Mapping[str, Approval]
) -> list[Finding]:
    """Return a finding for each operation that has a fingerprint in ``rejected``."""
    findings: list[Finding] = []
    secrets = SecretFields(schema)
    for operation, observed in iter_changes(artifact.operations, artifact.raw.coverage_lines):
        rejection = next(filter(None, map(rejected.get, fingerprint_parts(operation, observed))), None)
        if rejection and (decision := rejection.decision):
            subject = f"{operation.action} of {format_object(operation.kind, operation.identity, secrets=secrets)}"
            findings += OperationRejectedError(
                f"The {subject} was rejected by {decision.actor}.",
                checked=f"the {subject}",
                expected="a change that has not been rejected",
                found=f"rejected by {decision.actor} in run {rejection.run_id}: {decision.reason}",
                next_action=f"create a new plan, or ask an approver to run `apply-ledger reopen {rejection.run_id}`",
            ).findings
    return findings
