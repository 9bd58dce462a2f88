"""The approval gate, which a plan reaches once it has passed admission."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from consumers.freshness import ObjectCheck, lacks_observed_values
from consumers.writer.admission import Admission
from ledger.approvals import Approval, fingerprint_plan, has_changes, list_approval_reasons
from ledger.core.text import shorten_text
from ledger.events.catalog import ApprovalRequested, PlanSuperseded
from ledger.events.policy import ApprovalPolicy
from ledger.plan.read import PlanArtifact


@dataclass(frozen=True, slots=True)
class GateResult:
    """What must happen before a run starts. It starts at once if there is neither a request nor a successor.

    Attributes:
        request: The request for approval that the run must wait for.
        superseded: Names the pending request of the same source that makes this run unnecessary.
        supersedes: The pending requests of the same source that this run makes unnecessary.
    """

    request: ApprovalRequested | None = None
    superseded: PlanSuperseded | None = None
    supersedes: Sequence[Approval] = ()


async def check_approval(admission: Admission, artifact: PlanArtifact, required: ApprovalPolicy) -> GateResult:
    """Decide whether a run without an approval may start. ``required`` is the destination's recorded setting."""
    commit = admission.commit
    request = await _build_request(admission, artifact, required)
    if admission.history.started:  # A resumption says nothing new about the source.
        return GateResult(request)

    pending = await admission.ledger.list_pending_approvals(admission.binding_id, commit.source)
    rivals = [approval for approval in pending if approval.yields_to(has_changes=has_changes(artifact))]
    for rival in rivals:
        is_duplicate = request is not None and rival.covers(request.fingerprint)
        if is_duplicate or _predates(artifact, commit.ledger_position, rival):
            body = PlanSuperseded(
                plan_checksum=commit.plan_checksum, superseded_by=rival.run_id, duplicate=is_duplicate
            )
            return GateResult(superseded=body)
    return GateResult(request, supersedes=rivals)


async def _build_request(
    admission: Admission, artifact: PlanArtifact, required: ApprovalPolicy
) -> ApprovalRequested | None:
    commit, schema, reader = admission.commit, admission.destination.schema, admission.destination.reader
    # Use the commit's own policy, because a resume command could leave its request out.
    reasons = await asyncio.to_thread(list_approval_reasons, artifact, schema, required, commit.policy)
    if not reasons:
        return None
    if lacks_observed_values(artifact):
        reasons.append("it has no observed values, so its freshness cannot be checked")
    if reader is not None:
        # Writes address nodes by id, so a hand-made plan could mislead its approver.
        check = await asyncio.to_thread(ObjectCheck, artifact, schema, reader, admission.history)
        misnamed = await check.find_misnamed()
        if misnamed:
            example = shorten_text(misnamed[0], 300)
            reasons.append(f"Infrahub has another name for {len(misnamed):,} of its objects: check {example}")
    return ApprovalRequested(
        plan_checksum=commit.plan_checksum,
        source=commit.source,
        reasons=reasons,
        fingerprint=await asyncio.to_thread(fingerprint_plan, artifact),
        policy=admission.policy,
        created_at=artifact.manifest.created_at,
        reverts=artifact.manifest.reverts,
    )


def _predates(artifact: PlanArtifact, ledger_position: int | None, rival: Approval) -> bool:
    """Return whether this plan is the older one. Clocks decide only where the log cannot."""
    was_planned_after_request = (ledger_position or 0) >= rival.requested_position
    if was_planned_after_request:
        return False
    return datetime.fromisoformat(artifact.manifest.created_at) < datetime.fromisoformat(rival.request.created_at)
