"""The terminal form of a review (C38, C39, H11 to H22).

Each action has a sign as well as a colour. Text from the plan is always escaped and never treated as markup.
"""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from ledger.core.schema import DestinationSchema
from ledger.plan.describe import SecretFields
from ledger.plan.saved import SavedPlan
from ledger.review.context import NO_LEDGER, ReviewContext
from ledger.review.deletes import print_blocked_deletes, print_executed_deletes
from ledger.review.lineage import print_protected
from ledger.review.origin import PlanOrigin, print_filtered_rows, print_warnings
from ledger.review.ownership import print_conflicts, print_released, print_shared
from ledger.review.page import Page
from ledger.review.resources import SUMMARY_LIMIT, ResourceLists
from ledger.review.summary import (
    print_approval,
    print_header,
    print_notes,
    print_problems,
    print_stale,
    print_table,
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
    schema: DestinationSchema | None = None,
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
        schema: The destination's schema, to identify secret fields.
    """
    page = Page(console)
    resources = saved.resources(kind)
    print_header(page, saved, origin)
    print_problems(page, saved)
    print_stale(page, ledger.stale)
    print_approval(page, ledger.approval)
    print_warnings(page, origin)
    print_table(page, resources)
    print_filtered_rows(page, origin, resources, kind)
    print_shared(page, resources)
    secrets = SecretFields(schema)
    print_conflicts(page, resources, secrets, limit=None if detail else SUMMARY_LIMIT)
    print_protected(page, resources, secrets, limit=SUMMARY_LIMIT)
    lists = ResourceLists(page, secrets, saved, detail=detail)
    if listed:
        lists.print_groups(resources)
    lists.print_deletes(resources)
    print_blocked_deletes(page, resources, secrets)
    print_executed_deletes(page, resources, secrets, detail=detail, committed=ledger.committed)
    print_released(page, saved, kind)
    print_notes(page, saved, resources, kind)
    page.finish(Text(saved.summary.line, style="bold"))
