"""List every guard, and run the guards of a stage.

A change has its holds in the order of :data:`GUARDS`. That order matters in two ways:

* A plan records only one cause for each change: that of the last hold of the highest rank.
* If two guards flag a row or a node with the same cause, the later one gives the reason. A suspected rename thus
  explains more than a similar name, and the next pass recognises a rejected guess by its hold.

Triage then adds the holds that last from earlier passes, and applies the waivers (see ``triage.holds``).
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from ledger.plan.holds import Waiver
from ledger.plan.ids import TargetId
from producers.planner.flags import Flag
from producers.planner.guards.adopted import hold_adopted_deletes
from producers.planner.guards.approval_rules import hold_agnostic_changes, hold_by_rules
from producers.planner.guards.copied_values import hold_copied_values
from producers.planner.guards.doubted_changes import hold_doubted_changes
from producers.planner.guards.entered_values import hold_entered_values
from producers.planner.guards.exemptions import hold_parts_of_dropped_objects
from producers.planner.guards.manual_edits import hold_manual_edits
from producers.planner.guards.mass_deletes import hold_mass_deletes
from producers.planner.guards.mass_loss import hold_lost_values
from producers.planner.guards.reassigned_ids import hold_reassigned_ids
from producers.planner.guards.reverts import hold_reverted_changes
from producers.planner.guards.similar_keys import hold_similar_keys
from producers.planner.guards.source_faults import (
    hold_after_changed_settings,
    hold_after_incomplete_read,
    hold_excluded_deletes,
    hold_repairs,
)
from producers.planner.guards.stages import (
    ChosenDeletes,
    FinalOperations,
    FinishedPlan,
    JudgedEdits,
    MatchedRows,
    PairedRows,
)
from producers.planner.guards.suspected_renames import hold_guessed_renames, hold_suspected_replacements
from producers.planner.guards.targets import locate_flags
from producers.planner.guards.totals import hold_totals
from producers.planner.guards.twins import hold_twins
from producers.planner.guards.unconfirmed_deletes import hold_claimed_deletes, hold_deletes, hold_replacing_deletes


@dataclass(frozen=True, slots=True)
class Guard[Stage]:
    """One row of the table.

    Attributes:
        check: Returns the guard's flags, whether or not they are waived.
        stage: When it runs, and what it sees.
        waiver: The option that gives the answer in advance. None if only a person can answer.
    """

    check: Callable[[Stage], Iterable[Flag[Any]]]
    stage: type[Stage]
    waiver: Waiver | None = None


GUARDS: Sequence[Guard[Any]] = (
    Guard(hold_mass_deletes, FinishedPlan, waiver="allow_rowcount_drop"),
    Guard(hold_lost_values, FinishedPlan, waiver="allow_rowcount_drop"),
    Guard(hold_deletes, FinishedPlan, waiver="prune"),
    Guard(hold_after_incomplete_read, FinishedPlan),
    Guard(hold_after_changed_settings, FinishedPlan),
    Guard(hold_claimed_deletes, FinishedPlan),
    Guard(hold_repairs, FinishedPlan),
    Guard(hold_reverted_changes, FinishedPlan),
    # The early guards flag rows and nodes. They stand together, because their flags are located together.
    Guard(hold_twins, FinalOperations),
    Guard(hold_manual_edits, JudgedEdits, waiver="overwrite_edits"),
    Guard(hold_replacing_deletes, ChosenDeletes),
    Guard(hold_similar_keys, MatchedRows),
    Guard(hold_totals, MatchedRows),
    Guard(hold_suspected_replacements, MatchedRows),
    Guard(hold_excluded_deletes, MatchedRows),
    Guard(hold_reassigned_ids, PairedRows),
    Guard(hold_guessed_renames, PairedRows),
    Guard(hold_copied_values, FinalOperations),
    # The rest flag changes again.
    Guard(hold_adopted_deletes, FinishedPlan),
    Guard(hold_entered_values, FinishedPlan, waiver="overwrite_edits"),
    Guard(hold_doubted_changes, FinishedPlan),
    Guard(hold_by_rules, FinishedPlan),
    Guard(hold_parts_of_dropped_objects, FinishedPlan),
    Guard(hold_agnostic_changes, FinishedPlan),
)

_FIRST_EARLY_POSITION = min(position for position, guard in enumerate(GUARDS) if guard.stage is not FinishedPlan)


def run_guards(
    stage: PairedRows | MatchedRows | ChosenDeletes | JudgedEdits | FinalOperations | FinishedPlan,
) -> list[Flag[Any]]:
    """Return the flags that the guards of one stage raise."""
    flags = []
    for position, guard in enumerate(GUARDS):
        if not isinstance(stage, guard.stage):
            continue
        for flag in guard.check(stage):
            waiver = guard.waiver if flag.is_waivable else None
            flags.append(Flag(flag.subject, flag.hold, flag.is_waivable, waiver, position))
    return flags


def collect_flags(plan: FinishedPlan) -> list[Flag[TargetId]]:
    """Run the last guards, and return the flags of all guards. Some may belong to changes that triage skips."""
    flags = run_guards(plan)
    before = [flag for flag in flags if flag.position < _FIRST_EARLY_POSITION]
    after = [flag for flag in flags if flag.position > _FIRST_EARLY_POSITION]
    return [*before, *locate_flags(plan.context, plan.computed), *after]
