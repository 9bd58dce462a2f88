"""Prepare the approval of some changes of a request (ADR 0032).

The request is *split* into two runs: one has the selected changes and is approved, and the other keeps waiting. A
selection is never widened here. If it cannot be applied alone, the refusal names the further changes that it needs.
"""

import asyncio
from collections import defaultdict
from collections.abc import Sequence, Set
from itertools import pairwise

from consumers.writer.parts import store_split
from ledger.app.context import Context
from ledger.app.policy import predict_policy
from ledger.app.runs.revert_filter import RevertFilter
from ledger.app.runs.selection import MAX_DECISION_TARGETS, DecidedChanges, describe_change, select_for_decision
from ledger.app.runs.submit import refuse_if_superseded
from ledger.core.errors import UsageError, WiderSelectionError
from ledger.core.text import format_count, join_examples
from ledger.database.log import BindingRow
from ledger.lifecycle.approval_rules import match_approval_rules
from ledger.lifecycle.approvals import Approval
from ledger.lifecycle.field_changes import find_field_changes, get_old_values
from ledger.lifecycle.field_rules import match_field_rules
from ledger.plan.changes import Change
from ledger.plan.holds import HOLD_CAUSES, Hold
from ledger.plan.ids import TargetId
from ledger.plan.read import PlanArtifact
from ledger.plan.split import find_reachable
from ledger.store.approvals import Split

# These keep the texts of an error within their limit.
_MAX_LISTED_CHANGES = 30
_MAX_LISTED_IDS = 150


async def split_selection(context: Context, row: BindingRow, approval: Approval, where: RevertFilter) -> Split | None:
    """Return a run with the selected changes and a run with the rest, or None if everything is selected.

    The log does not have these runs until ``approve_part`` records them.

    Raises:
        UsageError: The filter selects nothing.
        WiderSelectionError: The selection needs further changes.
    """
    ledger = await context.get_ledger()
    await refuse_if_superseded(ledger.runs, row.id, approval.run_id)
    plan = await ledger.plans.read(row.id, approval.run_id)
    changes = await asyncio.to_thread(lambda: plan.content.changes)
    selection = await select_for_decision(ledger, row.id, approval.run_id, changes, where)
    targets = await asyncio.to_thread(find_targets_to_approve, plan, selection, approval)
    if not any(change.needs_decision for change in changes if change.target not in targets):
        return None
    approval = await _apply_stricter_rules(context, row, approval, plan)
    return await store_split(ledger, row.id, approval, plan, targets)


def find_targets_to_approve(plan: PlanArtifact, selection: DecidedChanges, approval: Approval) -> set[TargetId]:
    """Return the selected changes with the claims that they need. Raise ``WiderSelectionError`` if they need more."""
    changes = plan.content.changes
    parts = _index_deleted_parts(changes)
    selected = find_reachable(parts, selection.targets)
    if _is_indivisible(plan, approval.request.holds):
        targets = plan.content.targets
    else:
        ties = _index_ties(changes, parts, selected, approval.request.holds)
        targets = find_reachable(ties, selected) & plan.content.targets

    # A write is never divided, so the edits of others in a selected write count as a further change.
    further_targets = (targets - selected) | selection.shared
    further_targets |= _find_parts_of_other_tickets(changes, selection, selected)
    decided = [change for change in changes if change.needs_decision]
    further = [change for change in decided if change.target in further_targets]
    if not further:
        return targets
    needed = [change.target for change in decided if change.target in targets]
    is_whole_request = len(needed) == len(decided)
    if len(needed) > MAX_DECISION_TARGETS and not is_whole_request:
        raise UsageError(
            f"The selection needs further changes, and a decision can name at most {MAX_DECISION_TARGETS:,}.",
            next_action="select fewer changes at a time, or approve the whole request",
        )
    raise _build_wider_error(approval, further, only=[] if is_whole_request else needed)


def _index_deleted_parts(changes: Sequence[Change]) -> dict[TargetId, list[TargetId]]:
    """Return the removals that go with each delete, such as those of a switch's cables."""
    # An edited plan could call any write a part of another, to have it approved unseen.
    removals = {change.target: change for change in changes if change.action not in ("create", "update")}
    parts: dict[TargetId, list[TargetId]] = defaultdict(list)
    for removal in removals.values():
        for whole in removal.line.part_of if removal.line else ():
            if whole in removals:
                parts[whole].append(removal.target)
    return dict(parts)


def _find_parts_of_other_tickets(
    changes: Sequence[Change], selection: DecidedChanges, with_parts: Set[TargetId]
) -> set[TargetId]:
    """Return the removals that go with a selected delete, but that somebody has made under another ticket."""
    named = selection.targets
    selected_tickets: set[str] = set()
    for change in changes:
        if change.target in named:
            selected_tickets |= _collect_tickets(change)
    parts = [change for change in changes if change.target in with_parts and change.target not in named]
    return {part.target for part in parts if not _collect_tickets(part) <= selected_tickets}


def _collect_tickets(change: Change) -> set[str]:
    edits = change.line.source_edits if change.line else []
    return {edit.message.strip() for edit in edits} - {""}


def _is_indivisible(plan: PlanArtifact, holds: Sequence[Hold]) -> bool:
    if plan.coverage is None:  # The dependencies are not recorded, so no change is known to work alone.
        return True
    if len(plan.content.targets) < len(plan.content.changes):  # A plan made by hand can write an object twice.
        return True
    # Applying any part of a repair, or of the first plan under new settings, would end the hold of the rest.
    return any(HOLD_CAUSES[hold.cause].covers_plan for hold in holds)


def _index_ties(
    changes: Sequence[Change], parts: dict[TargetId, list[TargetId]], selected: Set[TargetId], holds: Sequence[Hold]
) -> dict[TargetId, list[TargetId]]:
    """Return the changes that must be applied with each change."""
    ties = {}
    for change in changes:
        needs = set(change.needs)
        # A cable that goes with one switch does not need the other, although it would not be deleted without either.
        if change.line is not None and not selected.isdisjoint(change.line.part_of):
            needs.difference_update(change.line.part_of)
        ties[change.target] = [*needs, *parts.get(change.target, ())]

    if any(hold.doubts_renames for hold in holds):  # Either the ids of the rows are right, or they are not.
        doubted = [change.target for change in changes if _is_doubted_rename(change)]
        for target, following in pairwise(doubted):
            ties[target].append(following)
            ties[following].append(target)
    return ties


def _is_doubted_rename(change: Change) -> bool:
    cause = change.loss.cause if change.loss else change.hold_cause
    return cause == "reassigned_ids"


def _build_wider_error(approval: Approval, further: Sequence[Change], only: Sequence[TargetId]) -> WiderSelectionError:
    names = [describe_change(change, approval.request.source) for change in further]
    if not only:
        next_action = "to approve them too, approve the whole request"
    elif len(only) > _MAX_LISTED_IDS:
        next_action = "to approve them too, select exactly the changes in the `only` of this error"
    else:
        options = " ".join(f"--only {target}" for target in only)
        next_action = f"to approve them too, select exactly these changes: {options}"
    error = WiderSelectionError(
        f"The selection cannot be applied without {format_count(len(further), 'change')} that it does not cover: "
        f"{join_examples(names[:_MAX_LISTED_CHANGES], len(further), '; ')}.",
        next_action=next_action,
    )
    error.further, error.only = names, only
    return error


async def _apply_stricter_rules(context: Context, row: BindingRow, approval: Approval, plan: PlanArtifact) -> Approval:
    """Return the request, changed to need an approver if a rule that was added since now covers it.

    The request may have needed only a confirmation. The writer would notice the new rule, but would measure each part
    by itself, so that small parts could pass it.
    """
    request = approval.request
    if request.needs_approver:
        return approval
    rule_holds = await _match_rules(context, row, request.source, plan)
    if not rule_holds:
        return approval
    stricter = {"needs_approver": True, "holds": [*rule_holds, *request.holds]}
    return approval.model_copy(update={"request": request.model_copy(update=stricter)})


async def _match_rules(context: Context, row: BindingRow, source: str, plan: PlanArtifact) -> list[Hold]:
    policy = await predict_policy(context, row.binding)  # The recorded policy may be behind.
    required = policy.get_approval_policy(source)
    changes, old_values = plan.content.changes, get_old_values(plan)
    holds = await asyncio.to_thread(match_approval_rules, changes, policy.reach, required, policy.max_deletes)
    field_changes = await asyncio.to_thread(find_field_changes, changes, old_values, required, policy.reach)
    if field_changes:
        ledger = await context.get_ledger()
        usage = None if old_values is None else await ledger.approvals.read_field_usage(row.id, source)
        holds |= match_field_rules(field_changes, required, usage)
    return list(holds)
