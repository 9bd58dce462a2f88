"""The approval gate, which a plan reaches once it has passed admission.

A plan waits for one of two decisions. If an approval rule applies, it needs an *approver*. If only the planner has held
it, any committer may *release* it. Either decision makes its request an approved one.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from consumers.freshness import ObjectCheck, lacks_observed_values
from consumers.writer.admission import Admission
from ledger.approvals import (
    AGNOSTIC_HOLD,
    HeldChange,
    find_agnostic_targets,
    fingerprint_operation,
    fingerprint_plan,
    iter_changes,
    list_approval_reasons,
)
from ledger.core.text import format_count, shorten_text
from ledger.events.catalog import ApprovalRequested, PlanSuperseded, PolicyChanged
from ledger.plan.manifest import Hold
from ledger.plan.read import PlanArtifact
from ledger.plan.split import PlanContent

_MAX_HOLDS_PER_CAUSE = 5
_MAX_REASON_LENGTH = 500


@dataclass(frozen=True, slots=True)
class GateResult:
    """What must happen before a run starts. It starts at once if both attributes are None.

    Attributes:
        request: The request for a decision that the run must wait for.
        duplicate: Names the pending request that already has the same changes.
    """

    request: ApprovalRequested | None = None
    duplicate: PlanSuperseded | None = None


async def check_approval(admission: Admission, artifact: PlanArtifact, policy: PolicyChanged) -> GateResult:
    """Decide whether a run may start under the destination's recorded ``policy``.

    Two lists decide. ``planned`` has the holds that any committer may release, unless one predicts an approval rule.
    ``reasons`` has the writer's own reasons to ask for an approver. A run that comes back with a decision passes the
    gate again, because the policy may have changed while it waited.
    """
    commit, schema = admission.commit, admission.destination.schema
    planned = list(artifact.manifest.holds or ())
    agnostic = set()  # The targets of the changes that cannot go through the proposal that was asked for.
    if admission.asks_for_proposal(policy.deliver):
        agnostic = find_agnostic_targets(artifact.operations, artifact.coverage or (), schema)
    if agnostic and AGNOSTIC_HOLD not in planned:
        planned.append(AGNOSTIC_HOLD)

    decided = admission.approved
    if agnostic and decided is not None and AGNOSTIC_HOLD not in decided.holds:
        decided = None  # That person expected a proposal, and has not agreed to a direct write.
    if decided is not None and decided.needs_approver:
        return GateResult()  # An approver has agreed, which satisfies every rule.

    required = policy.get_approval_policy(commit.source)
    reasons = await asyncio.to_thread(list_approval_reasons, artifact, schema, required)
    if policy.deliver == "proposed_change":
        reasons += _list_bypass_reasons(artifact, planned, agnostic)
    if decided is not None and not reasons:
        return GateResult()  # A committer has released it, and no rule applies.

    is_new = admission.approved is None and not admission.history.started
    if is_new and not reasons:
        waiting = await admission.ledger.list_waiting_changes(admission.binding_id, commit.source)
        reasons = await asyncio.to_thread(_list_inherited_reasons, artifact, waiting)

    holds = _combine_holds(planned, reasons)
    if not holds:
        return GateResult()
    request = await _build_request(admission, artifact, holds)
    duplicate = await _find_duplicate(admission, artifact, request) if is_new else None
    return GateResult(duplicate=duplicate) if duplicate else GateResult(request=request)


def _list_bypass_reasons(artifact: PlanArtifact, holds: Sequence[Hold], agnostic: set[str]) -> list[str]:
    """Return a reason if a plan that is held as branch-agnostic would take other writes past the proposal."""
    if not any(hold.cause == "branch_agnostic" for hold in holds):
        return []
    others = PlanContent(artifact.operations).written_targets - agnostic
    return [f"it changes {format_count(len(others), 'ordinary object')} without a Proposed Change"] if others else []


def _list_inherited_reasons(artifact: PlanArtifact, waiting: Sequence[HeldChange]) -> list[str]:
    """Return a reason if the plan repeats or replaces a change that waits for an approver.

    Otherwise a smaller plan could take a change past a rule about size. A held plan needs an approver if it has the
    same action on the object. A plan without holds needs one only if it repeats exactly what a rule has held.
    """
    needing_approver = {change.target: change for change in waiting if change.approval.request.needs_approver}
    if not needing_approver:
        return []
    for operation, observed in iter_changes(artifact.operations, artifact.raw.coverage_lines):
        earlier = needing_approver.get(operation.target)
        if earlier is None or earlier.operation.action != operation.action:
            continue
        is_held_by_rule = earlier.hold is not None and earlier.hold.cause == "approval_rule"
        is_repeated = is_held_by_rule and earlier.fingerprint == fingerprint_operation(operation, observed)
        if artifact.manifest.holds or is_repeated:
            return [f"it has changes that were waiting for an approver in run {earlier.approval.run_id}"]
    return []


def _combine_holds(planned: Sequence[Hold], rule_reasons: Sequence[str]) -> list[Hold]:
    """Return the plan's holds and those of the rules, shortened so that they fit into an event."""
    holds = [Hold(cause="approval_rule", reason=reason) for reason in rule_reasons]
    # The writer's own reasons replace the planner's prediction of them.
    holds += [hold for hold in planned if hold.cause != "approval_rule" or not rule_reasons]
    counts: Counter[str] = Counter()
    kept = []
    for hold in holds:
        counts[hold.cause] += 1
        if counts[hold.cause] <= _MAX_HOLDS_PER_CAUSE:
            kept.append(Hold(cause=hold.cause, reason=shorten_text(hold.reason, _MAX_REASON_LENGTH)))
    return kept


async def _build_request(admission: Admission, artifact: PlanArtifact, holds: list[Hold]) -> ApprovalRequested:
    commit, schema, reader = admission.commit, admission.destination.schema, admission.destination.reader
    warnings = []
    if lacks_observed_values(artifact):
        warnings.append("it has no observed values, so its freshness cannot be checked")
    if reader is not None:
        # Writes address nodes by id, so a hand-made plan could mislead its approver.
        check = await asyncio.to_thread(ObjectCheck, artifact, schema, reader, admission.history)
        misnamed = await check.find_misnamed()
        if misnamed:
            example = shorten_text(misnamed[0], 300)
            warnings.append(f"Infrahub has another name for {len(misnamed):,} of its objects: check {example}")
    return ApprovalRequested(
        plan_checksum=commit.plan_checksum,
        source=commit.source,
        holds=holds,
        needs_approver=any(hold.cause == "approval_rule" for hold in holds),
        warnings=warnings,
        fingerprint=await asyncio.to_thread(fingerprint_plan, artifact),
        policy=admission.policy.model_copy(update={"allow_deletes": True}),  # An approval is the consent to deletes.
        created_at=artifact.manifest.created_at,
        reverts=artifact.manifest.reverts,
        narrows=admission.approved.narrows if admission.approved else None,
    )


async def _find_duplicate(
    admission: Admission, artifact: PlanArtifact, request: ApprovalRequested
) -> PlanSuperseded | None:
    """Return the ending of a run whose changes already wait in a request that the run does not withdraw."""
    replaced = artifact.manifest.withdraws or {}
    for pending in await admission.ledger.list_pending_approvals(admission.binding_id, request.source):
        is_strict_enough = pending.request.needs_approver or not request.needs_approver
        if pending.covers(request.fingerprint) and is_strict_enough and pending.run_id not in replaced:
            return PlanSuperseded(plan_checksum=request.plan_checksum, superseded_by=pending.run_id, duplicate=True)
    return None
