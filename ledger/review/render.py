"""The terminal form of a review.

Each action has a sign as well as a colour. Text from the plan is always escaped and never treated as markup.
"""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from ledger.plan.saved import SavedPlan
from ledger.review.context import NO_LEDGER, PlanOrigin, ReviewContext
from ledger.review.holds import print_holds
from ledger.review.printer import Printer
from ledger.review.problems import print_problems
from ledger.review.resources import (
    print_blocked_deletes,
    print_branch_agnostic,
    print_change_groups,
    print_changes,
    print_conflicts,
    print_executed_deletes,
    print_protected,
    print_recorded_deletes,
    print_undone_edits,
)
from ledger.review.selected import print_selected
from ledger.review.summary import (
    print_filtered_rows,
    print_header,
    print_notes,
    print_released,
    print_shared,
    print_stale,
    print_table,
    print_verification_failures,
    print_warnings,
)


def render_review(
    saved: SavedPlan,
    console: Console,
    *,
    detail: bool = False,
    listed: bool = True,
    kind: str | None = None,
    ledger: ReviewContext = NO_LEDGER,
    origin: PlanOrigin | None = None,
) -> None:
    """Print a plan. The last line always has the five action counts of the whole plan.

    Args:
        saved: The plan.
        console: The console to print to.
        detail: List every resource with its fields.
        listed: If False, list only deletes.
        kind: Show only resources of this kind.
        ledger: Information about the plan from the ledger.
        origin: The inputs of the plan, if they should be shown.
    """
    printer = Printer(console)
    resources = saved.resources(kind, unchanged=detail or kind is not None)
    print_header(printer, saved, origin)
    print_verification_failures(printer, saved)
    print_stale(printer, ledger.stale)
    print_holds(printer, saved, resources, ledger, detail=detail)
    print_warnings(printer, origin)
    print_branch_agnostic(printer, resources, detail=detail)
    print_table(printer, saved, kind)
    print_change_groups(printer, resources)
    print_filtered_rows(printer, origin, resources, kind)
    print_shared(printer, resources)
    print_conflicts(printer, resources, detail=detail)
    print_protected(printer, resources)
    print_undone_edits(printer, resources, detail=detail)
    problems = origin.problems if origin else ()
    if listed:
        changes = list(resources)
        if problems and not detail:  # The section on problems stands for the objects that have them.
            changes = [item for item in resources if not item.has_problem]
        print_changes(printer, changes, detail=detail)
    print_recorded_deletes(printer, saved, resources, detail=detail)
    print_blocked_deletes(printer, resources, detail=detail)
    print_executed_deletes(printer, resources, detail=detail)
    print_released(printer, saved, kind)
    print_problems(printer, problems)
    print_selected(printer, origin.selected if origin else ())
    print_notes(printer, saved, resources, kind)
    printer.finish(Text(saved.summary.line, style="bold"))
