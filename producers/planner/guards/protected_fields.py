"""Hold the changes that exceed an approval rule on a field (see ``ledger.lifecycle.field_rules``).

The writer enforces these rules itself, but can only make a whole plan wait. Holding the covered changes here lets the
rest of the sync flow.
"""

from collections.abc import Sequence

from ledger.lifecycle.field_changes import FieldChanges, collect_old_values, find_field_changes, get_field_rules
from ledger.lifecycle.field_rules import collect_targets, match_field_rules
from ledger.lifecycle.rule_names import resolve_reach
from ledger.plan.changes import Change
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from producers.planner.model import PlanningContext


def match_protected_fields(
    context: PlanningContext, changes: Sequence[Change], waiting: Sequence[Change]
) -> dict[Hold, set[TargetId]]:
    """Return the holds of some changes, given the changes that wait in the standing request or behind it."""
    ledger = context.ledger
    if not get_field_rules(ledger.approval):
        return {}
    unanswered = _find_unanswered_targets(context, [*changes, *waiting])
    changed = find_protected_changes(context, [change for change in changes if change.target not in unanswered])
    beside = find_protected_changes(context, [change for change in waiting if change.target not in unanswered])
    return match_field_rules(changed, ledger.approval, ledger.field_usage, beside)


def find_protected_changes(context: PlanningContext, changes: Sequence[Change]) -> FieldChanges:
    """Return what some changes do to protected fields."""
    required = context.ledger.approval
    if not get_field_rules(required):
        return {}
    reach = resolve_reach(required, context.schema)
    return find_field_changes(changes, collect_old_values(changes), required, reach, schema=context.schema)


def _find_unanswered_targets(context: PlanningContext, changes: Sequence[Change]) -> set[TargetId]:
    """Return the protected changes that already wait for a confirmation, such as the overwrite of a manual edit.

    They use no allowance until somebody confirms them. The writer then checks the rules again.
    """
    if context.options.overwrite_edits:  # This pass answers for them.
        return set()
    waiting = context.ledger.decisions.waiting
    asked = {held.target: held.change for held in waiting if not held.approval.request.needs_approver}
    unanswered = []
    for change in changes:
        earlier = asked.get(change.target)
        # Another change of the same object may need no confirmation, as after the edit was undone.
        if earlier is not None and change.operation is not None and change.fingerprint == earlier.fingerprint:
            unanswered.append(change)
    return collect_targets(find_protected_changes(context, unanswered))
