"""The grace period: which deletes are postponed, and until when (ADR 0030).

Suppose that a sync has ``prune_after: 7d``. It drops site ams on the 1st, and its last device sw1 on the 3rd:

* On the 1st, the plan releases ams. No event has recorded that yet, so the due date is ``AFTER_RELEASE``.
* Until the 8th, ams is no candidate for deletion, and nothing is read about it.
* From the 8th it is due, but sw1 refers to it. Nothing else blocks the delete, so ams takes the date of sw1 instead of
  becoming a problem. That is also so if another source has dropped sw1, and has a grace period.
* From the 10th, both are deleted.

Due dates are text, as in ``CoverageLine.due_at``. A later one sorts after an earlier one.

The period starts at the event that records the release. A plan cannot contain the current time, because the same data
must always produce the same plan (A77).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

from ledger.infrahub.cascades import DeleteGraph
from ledger.plan.coverage import AFTER_RELEASE
from ledger.plan.grace import compute_due_date, format_due_date
from producers.planner.deletes.containment import find_parts
from producers.planner.deletes.plan import DeletePlan
from producers.planner.model import PlanningContext

DueDates = Mapping[str, str]
"""The due date of each of some nodes, by node id."""


def find_due_dates(context: PlanningContext, node_ids: Iterable[str]) -> dict[str, str]:
    """Return the dates of those nodes whose grace period has yet to end. This source must have no row for them.

    Each node has the period of the source that was the last to map it.
    """
    releases = context.ledger.releases
    periods: dict[str, int | None] = {**releases.periods, context.source: context.sync.prune_after}
    if not any(periods.values()):
        return {}
    dates = {}
    for node_id in node_ids:
        source = context.claims.get_last_claimant(node_id)
        period = periods.get(source) if source else None
        if not period or context.claims.list_other_claimants(node_id):
            continue
        released_at = releases.times.get(node_id)
        if released_at is None or releases.read_at is None or context.claims.is_mapped(node_id):
            dates[node_id] = AFTER_RELEASE
            continue
        due_at = compute_due_date(released_at, period)
        if releases.read_at < due_at:
            dates[node_id] = format_due_date(due_at)
    return dates


def inherit_due_dates(graph: DeleteGraph, plan: DeletePlan, in_grace: DueDates) -> dict[str, str]:
    """Return the latest date among the nodes that block each blocked delete, directly or not, if any has one."""
    blocks: dict[str, set[str]] = defaultdict(set)
    for root, blockers in plan.blockers.items():
        for blocker in blockers:
            blocks[blocker].add(root)
    for root, parts in find_parts(graph, plan.blocked).items():
        blocks[root].update(parts)  # A blocked object stays whole.

    dates: dict[str, str] = {}
    for node_id in sorted(in_grace, key=in_grace.__getitem__, reverse=True):
        pending = [node_id]
        while pending:
            reached = [root for root in blocks[pending.pop()] if root not in dates]
            dates.update(dict.fromkeys(reached, in_grace[node_id]))
            pending += reached
    return dates
