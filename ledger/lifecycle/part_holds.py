"""Work out why a part of a request waits (ADR 0032).

Suppose that a request needs an approver because it changes 300 objects, and that 298 of them leave it. The other two
would pass that rule, but must not escape it. A part is therefore measured as the whole request: it never needs less
authority, and its holds end no sooner.
"""

from collections.abc import Sequence
from dataclasses import replace

from ledger.events.bodies.policy import PolicyChanged
from ledger.lifecycle.approval_rules import match_approval_rules
from ledger.lifecycle.approvals import Approval
from ledger.lifecycle.field_changes import find_field_changes, get_old_values
from ledger.plan.changes import PlanContent
from ledger.plan.holds import Hold
from ledger.plan.read import PlanArtifact
from ledger.plan.split import find_dependents, select_applicable


def list_part_holds(
    approval: Approval, whole: PlanArtifact, part: PlanContent, policy: PolicyChanged, keep_holds: Sequence[Hold]
) -> list[Hold]:
    """Return the holds of a part of a request. ``keep_holds`` name the kept objects that the part deletes."""
    guard_holds = [*keep_holds, *_list_guard_holds(approval, whole, part)]
    if approval.request.needs_approver:
        return [*_list_rule_holds(approval, whole, part, policy), *guard_holds]
    # It goes on waiting even if only the changes that left were held.
    reason = f"it is a part of run {approval.run_id}, which needed a confirmation"
    return guard_holds or [Hold(cause="undecided_delete", reason=reason)]


def hold_unheld_writes(part: PlanContent, holds: Sequence[Hold]) -> PlanContent:
    """Record the need for an approver on each write of a part that has no other reason to wait.

    Such a write has waited for a change that has left, or its plan has waited as a whole. Later plans inherit only the
    holds that a change records, so the next pass would apply it without a decision.
    """
    rule_holds = [hold for hold in holds if hold.cause == "approval_rule"]
    if not rule_holds:
        return part
    held = {change.target for change in part.changes if change.hold_cause or change.loss}
    held.update(find_dependents(part.changes, held))
    changes = []
    for change in part.changes:
        is_unheld = change.operation is not None and change.target not in held
        changes.append(replace(change, holds=rule_holds) if is_unheld else change)
    return replace(part, changes=changes)


def _list_guard_holds(approval: Approval, whole: PlanArtifact, part: PlanContent) -> list[Hold]:
    # The lines say nothing about a hold that the writer added. Admission adds it again if it still applies.
    planned_causes = {hold.cause for hold in whole.manifest.holds or ()} - {"approval_rule"}
    planned_holds = [hold for hold in approval.request.holds if hold.cause in planned_causes and not hold.kept_by]
    return select_applicable(planned_holds, part, whole.content)


def _list_rule_holds(approval: Approval, whole: PlanArtifact, part: PlanContent, policy: PolicyChanged) -> list[Hold]:
    """Return the rules that the part matches by itself, and those of the request that cover any of its changes."""
    required = policy.get_approval_policy(approval.request.source)
    reason = f"it is a part of run {approval.run_id}, which needed an approver"
    holds = list(match_approval_rules(part.changes, policy.reach, required, policy.max_deletes))

    # A hold with a limit lapses when the limit is raised, so it cannot stand for a hold without one.
    own_limits = {hold.limit for hold in holds}
    for limit in _list_inherited_limits(approval, whole, part, policy):
        if limit not in own_limits:
            holds.append(Hold(cause="approval_rule", reason=reason, limit=limit))

    requested_rules = {hold.rule for hold in approval.request.holds}
    for rule in find_field_changes(part.changes, get_old_values(whole), required, policy.reach):
        if rule in requested_rules:
            holds.append(Hold(cause="approval_rule", reason=f"{reason} for {rule}", rule=rule))
    return holds or approval.pass_on_holds(reason)


def _list_inherited_limits(
    approval: Approval, whole: PlanArtifact, part: PlanContent, policy: PolicyChanged
) -> list[int | None]:
    """Return the ``limit`` of each hold of the request that may cover the part, apart from the rules on fields."""
    required = policy.get_approval_policy(approval.request.source)
    covered_targets = match_approval_rules(whole.content.changes, policy.reach, required, policy.max_deletes)
    part_targets = part.targets
    limits = []
    for hold in approval.request.holds:
        if hold.cause != "approval_rule" or hold.rule is not None:
            continue
        # If the rules do not find the hold again, it was inherited too, and can cover any change.
        covered = covered_targets.get(hold, part_targets)
        if not covered.isdisjoint(part_targets) and hold.limit not in limits:
            limits.append(hold.limit)
    return limits
