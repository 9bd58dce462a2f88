"""Find the earlier requests whose changes a plan takes over, so that its run can name their reasons too.

Suppose that a sync under the ticket CHG-1 asks to overwrite a manual edit of sw1, and also has a new serial number for
that switch. A person keeps the edit, and the next scheduled pass writes the serial number. That write still belongs to
CHG-1, so the first request is a *predecessor* of the new plan.
"""

from ledger.lifecycle.held_changes import HeldChange, HeldItem
from ledger.plan.canonical import same_bytes
from ledger.plan.changes import Change, PlanContent
from producers.planner.decisions import Decisions


def find_predecessors(decisions: Decisions, content: PlanContent) -> list[str]:
    """Return the run ids of the requests that had some changes of a plan, oldest first."""
    unanswered = [*decisions.waiting, *decisions.undecided]
    answered = [*decisions.rejected, *decisions.left_out]
    if not (unanswered or answered or decisions.waiting_claims):
        return []

    changes: dict[str, Change] = {change.target: change for change in content.changes}
    for change in content.changes:
        for member in change.cascade:  # The delete of a switch takes over that of its port.
            changes[member.id] = change

    taken_over: list[HeldItem] = []
    for earlier in unanswered:
        later = changes.get(earlier.later_target)
        if later is not None and _replaces(later, earlier):
            taken_over.append(earlier)
    for earlier in answered:
        later = changes.get(earlier.later_target)
        if later is not None and _completes(later, earlier):
            taken_over.append(earlier)
    for claim in decisions.waiting_claims:
        later = changes.get(claim.target)
        if later is not None and (later.loss or later.forced or later.cascade):
            taken_over.append(claim)

    positions = {item.approval.run_id: item.approval.requested_position for item in taken_over}
    return sorted(positions, key=positions.__getitem__)


def _replaces(later: Change, earlier: HeldChange) -> bool:
    """Return whether a change takes the place of one that has had no answer, even if it has another value."""
    if later.action != earlier.change.action:
        return False
    return later.action != "update" or not later.observed.keys().isdisjoint(earlier.change.observed)


def _completes(later: Change, earlier: HeldChange) -> bool:
    """Return whether a change makes a write that a rejection has held up, but has not forbidden.

    A rejection can last for years, so an update counts only if it goes from the same value to the same value.
    """
    if later.action != earlier.change.action or later.action == "delete":
        return False
    if later.action == "create":
        return True
    earlier_values, later_values = earlier.operation.field_values, later.merge_operations().field_values
    for name in later.observed.keys() & earlier.change.observed.keys():
        has_same_start = same_bytes(later.observed[name], earlier.change.observed[name])
        if has_same_start and same_bytes(later_values.get(name), earlier_values.get(name)):
            return True
    return False
