"""The approval gate: whether a plan that has passed admission starts now, or waits for a person.

A plan waits for its *holds*. One that the planner has put on it, as on a mass delete, any committer may *release*. One
with the cause ``approval_rule``, as for "it deletes 9 objects", needs an *approver*. The writer applies those rules
itself, because a plan is not trusted to list them.

After either decision, the run comes back with its request as ``Admission.approved``. It passes the gate again, because
the destination's policy may have changed while it waited.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence

from consumers.freshness.names import find_misnamed
from consumers.freshness.observations import lacks_observed_values
from consumers.writer.admission import Admission
from ledger.approval_rules import AGNOSTIC_HOLD, find_agnostic_targets, match_approval_rules
from ledger.core.text import format_count, shorten_text
from ledger.events.catalog import ApprovalRequested, PlanSuperseded
from ledger.held_changes import HeldChange, fingerprint_plan, iter_changes
from ledger.plan.manifest import Hold
from ledger.plan.read import PlanArtifact
from ledger.plan.split import PlanContent

_MAX_HOLDS_PER_CAUSE = 5
_MAX_REASON_LENGTH = 500


async def check_approval(admission: Admission, artifact: PlanArtifact) -> ApprovalRequested | PlanSuperseded | None:
    """Return None if the run may start, and otherwise the event that ends its command.

    That is a request for a decision, or ``PlanSuperseded`` if another request already waits with the same changes.
    """
    holds = await _list_open_holds(admission, artifact)
    if not holds:
        return None
    request = await _build_request(admission, artifact, holds)
    duplicate = await _find_duplicate(admission, artifact, request) if _is_new(admission) else None
    return duplicate or request


def _is_new(admission: Admission) -> bool:
    """Return whether the run has neither waited nor started before."""
    return admission.approved is None and not admission.history.started


async def _list_open_holds(admission: Admission, artifact: PlanArtifact) -> list[Hold]:
    """Return why the run must wait, or nothing if it has no holds or a decision has settled them."""
    # A branch-agnostic write, such as that of a number pool, reaches the default branch without a merge.
    bypasses_proposal = admission.asks_for_proposal and bool(_find_agnostic_targets(admission, artifact))
    decision = _get_valid_decision(admission, bypasses_proposal=bypasses_proposal)
    if decision is not None and decision.needs_approver:
        return []  # An approver has agreed, which satisfies every rule.

    plan_holds = list(artifact.manifest.holds or ())
    if bypasses_proposal and AGNOSTIC_HOLD not in plan_holds:
        plan_holds.append(AGNOSTIC_HOLD)
    approver_reasons = await _list_approver_reasons(admission, artifact, plan_holds)
    if decision is not None and not approver_reasons:
        return []  # A committer has released it, and no rule applies.
    return _combine_holds(plan_holds, approver_reasons)


def _find_agnostic_targets(admission: Admission, artifact: PlanArtifact) -> set[str]:
    return find_agnostic_targets(artifact.operations, artifact.coverage or (), admission.destination.schema)


def _get_valid_decision(admission: Admission, *, bypasses_proposal: bool) -> ApprovalRequested | None:
    """Return the run's approved request, unless the person who approved it expected a proposal and would get none."""
    request = admission.approved
    if request is not None and bypasses_proposal and AGNOSTIC_HOLD not in request.holds:
        return None
    return request


# Why a plan needs an approver


async def _list_approver_reasons(admission: Admission, artifact: PlanArtifact, plan_holds: Sequence[Hold]) -> list[str]:
    """Return why a release is not enough, as clauses such as "it deletes 9 objects"."""
    source, policy = admission.commit.source, admission.destination_policy
    rules = policy.get_approval_policy(source)
    reasons = list(await asyncio.to_thread(match_approval_rules, artifact, admission.destination.schema, rules))

    is_held_as_agnostic = any(hold.cause == "branch_agnostic" for hold in plan_holds)
    if policy.deliver == "proposed_change" and is_held_as_agnostic:
        reasons += _list_bypass_reasons(admission, artifact)

    if reasons or not _is_new(admission):
        return reasons
    waiting = await admission.ledger.list_waiting_changes(admission.binding_id, source)
    return await asyncio.to_thread(_list_inherited_reasons, artifact, waiting)


def _list_bypass_reasons(admission: Admission, artifact: PlanArtifact) -> list[str]:
    """Return a reason if a plan has ordinary writes. Held as branch-agnostic, it takes them past the proposal too."""
    ordinary = PlanContent(artifact.operations).written_targets - _find_agnostic_targets(admission, artifact)
    if not ordinary:
        return []
    return [f"it changes {format_count(len(ordinary), 'ordinary object')} without a Proposed Change"]


def _list_inherited_reasons(artifact: PlanArtifact, waiting: Sequence[HeldChange]) -> list[str]:
    """Return a reason if the plan takes over a change that waits for an approver in another run.

    Otherwise a rule such as ``more_than = 50`` could be evaded by planning the waiting changes again, a few at a time.
    """
    needing_approver = {change.target: change for change in waiting if change.approval.request.needs_approver}
    if not needing_approver:
        return []
    for change in iter_changes(artifact.operations, artifact.raw.coverage_lines):
        earlier = needing_approver.get(change.target)
        if earlier is None or earlier.operation.action != change.operation.action:
            continue
        # A held plan takes over any change with the same action. Any other plan only one that it repeats exactly.
        was_held_by_rule = earlier.hold is not None and earlier.hold.cause == "approval_rule"
        is_repeated = was_held_by_rule and earlier.fingerprint == change.fingerprint
        if artifact.manifest.holds or is_repeated:
            return [f"it has changes that were waiting for an approver in run {earlier.approval.run_id}"]
    return []


# The request


def _combine_holds(plan_holds: Sequence[Hold], approver_reasons: Sequence[str]) -> list[Hold]:
    """Return the holds of a request, shortened so that they fit into an event."""
    holds = list(plan_holds)
    if approver_reasons:  # They replace the planner's prediction of the rules.
        rule_holds = [Hold(cause="approval_rule", reason=reason) for reason in approver_reasons]
        holds = rule_holds + [hold for hold in plan_holds if hold.cause != "approval_rule"]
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
    misnamed = await find_misnamed(artifact, schema, reader, admission.history)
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
