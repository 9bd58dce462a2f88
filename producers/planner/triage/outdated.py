"""Find the proposed and the deferred changes that can no longer be delivered as they were approved (ADR 0042)."""

from collections import defaultdict
from collections.abc import Sequence

from ledger.lifecycle.held_changes import HeldChange
from ledger.plan.canonical import same_bytes
from ledger.plan.changes import Change
from ledger.plan.holds import HOLD_CAUSES
from producers.planner.guards.entered_values import takes_unreviewed_values
from producers.planner.triage.earlier_changes import EarlierChanges
from producers.planner.triage.holds import find_holds
from producers.planner.triage.selection import Selection
from producers.planner.triage.wanted import WantedPlan


def find_outdated_proposed(wanted: WantedPlan, selection: Selection | None) -> list[HeldChange]:
    """Return the outdated changes that cause the pass to close the open proposal."""
    proposed = wanted.context.ledger.decisions.proposed
    if selection is not None:  # With --only, an unselected change never closes a proposal.
        proposed = [item for item in proposed if selection.selects(item.change)]
    return _find_outdated(wanted, proposed)


def find_valid_deferred(wanted: WantedPlan) -> dict[str, list[HeldChange]]:
    """Return the changes of the deferred runs by run id, without the runs whose proposal the next pass would close."""
    changes_by_run = defaultdict(list)
    for change in wanted.context.ledger.decisions.waiting:
        if change.approval.is_deferred:
            changes_by_run[change.approval.run_id].append(change)
    return {run_id: changes for run_id, changes in changes_by_run.items() if not _find_outdated(wanted, changes)}


def _find_outdated(wanted: WantedPlan, items: Sequence[HeldChange]) -> list[HeldChange]:
    """Return the changes of one run that are outdated, or would now be held for a cause that nobody has approved."""
    if not items:
        return []
    # They are judged without the newer changes, which would count towards a rule such as ``more_than``.
    targets = {item.target for item in items}
    repeats = wanted.content.select([change for change in wanted.content.writes if change.target in targets])
    approved = {hold.cause for hold in items[0].approval.request.holds}
    held = set()
    holds_by_target, _ = find_holds(wanted, EarlierChanges(), repeats)
    for target, holds in holds_by_target.items():
        # The writer checks the rules on fields when it delivers a run. Later runs must not close its proposal.
        causes = {hold.cause for hold in holds if hold.rule is None}
        causes -= approved | {"manual_edit"}  # Edits are compared one by one below.
        if any(HOLD_CAUSES[cause].waiver is None for cause in causes):  # The proposing pass may have had a waiver.
            held.add(target)
    for item in items:  # Nobody has decided about a value that was entered after the change was planned.
        delete = wanted.find_delete(item.target)
        if item.change.cascade and delete is not None and takes_unreviewed_values(delete, item.change):
            held.add(item.target)
        repeat = wanted.find_repeat(item)
        is_held_for_edit = any(hold.cause == "manual_edit" for hold in holds_by_target.get(item.target, ()))
        if repeat is not None and is_held_for_edit and _undoes_unreviewed_edits(repeat, item.change):
            held.add(item.target)
    return [item for item in items if item.target in held or wanted.is_outdated(item)]


def _undoes_unreviewed_edits(repeat: Change, reviewed: Change) -> bool:
    if repeat.line is None or reviewed.line is None:
        return False
    for name in repeat.line.undone_edits:
        if name not in reviewed.line.undone_edits:
            return True
        if not same_bytes(repeat.observed.get(name), reviewed.observed.get(name)):
            return True
    return False
