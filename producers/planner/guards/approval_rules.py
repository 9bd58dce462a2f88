"""Hold the changes that the destination's policy, or an earlier decision about a delete, reserves for a person.

The writer enforces these rules itself, but can only make a whole plan wait.
"""

from collections.abc import Sequence

from ledger.lifecycle.approval_rules import AGNOSTIC_HOLD, find_agnostic_targets, match_approval_rules
from ledger.lifecycle.kept_objects import match_undecided
from ledger.lifecycle.rule_names import resolve_reach
from ledger.plan.changes import Change
from ledger.plan.ids import TargetId
from producers.planner.flags import Flag
from producers.planner.guards.protected_fields import match_protected_fields
from producers.planner.guards.stages import FinishedPlan


def hold_by_rules(plan: FinishedPlan) -> list[Flag[TargetId]]:
    """Check the changes of a standing request separately from later changes, as the writer does with their plans."""
    changes = plan.content.changes
    if plan.standing_run is None:
        return _match_rules(plan, changes)
    waiting = plan.requested | plan.postponed
    requested = [change for change in changes if change.target in plan.requested]
    postponed = [change for change in changes if change.target in plan.postponed]
    others = [change for change in changes if change.target not in waiting]
    flags = _match_rules(plan, requested)
    if plan.standing_run in plan.context.ledger.decisions.partial_requests:
        # The others may be the rest of the same bulk change, which ``--only`` must not bring below ``more_than``.
        return flags + _match_rules(plan, others, postponed + requested)
    return flags + _match_rules(plan, others, postponed, requested)


def _match_rules(
    plan: FinishedPlan,
    changes: Sequence[Change],
    postponed: Sequence[Change] = (),
    requested: Sequence[Change] = (),
) -> list[Flag[TargetId]]:
    ledger, schema = plan.context.ledger, plan.context.schema
    matches = plan.kept.objects.match_deletes(changes, schema)
    matches |= match_undecided(plan.kept.asked_again, changes)
    reach = resolve_reach(ledger.approval, schema)
    matches |= match_approval_rules(
        changes, reach, ledger.approval, ledger.max_deletes, postponed=postponed, requested=requested
    )
    matches |= match_protected_fields(plan.context, changes, waiting=[*postponed, *requested])
    flags = []
    for hold, targets in matches.items():
        flags += [Flag(target, hold) for target in targets]
    return flags


def hold_agnostic_changes(plan: FinishedPlan) -> list[Flag[TargetId]]:
    """Hold the writes that would bypass a Proposed Change, because Infrahub shares their data between all branches."""
    if plan.context.ledger.deliver != "proposed_change":
        return []
    return [Flag(target, AGNOSTIC_HOLD) for target in find_agnostic_targets(plan.content.changes, plan.context.schema)]
