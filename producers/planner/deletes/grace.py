"""Postpone deletes until their grace period has ended (ADR 0030).

Suppose that a sync has ``prune_after: 7d``. Site ams disappears from the source on 1 May, and its last device sw1
disappears on 3 May:

* On 1 May, the plan releases the source's ownership of ams. The grace period starts when the ledger records this
  release. That time is not yet known during planning, so the due date is the placeholder ``AFTER_RELEASE``.
* Until 8 May, the planner does not try to delete ams, and does not read what the delete would affect.
* From 8 May, the delete of ams is due, but sw1 still refers to ams. If nothing else blocks the delete, no problem is
  reported. Instead, ams is kept until the grace period of sw1 ends, even if sw1 came from a different source.
* From 10 May, both objects are deleted.

Due dates are strings that sort chronologically, as in ``CoverageLine.due_at``.

The grace period cannot start at the time of planning. A plan must not contain the current time, because the same data
must always produce the same plan (A77).
"""

from collections.abc import Iterable, Mapping

from ledger.plan.coverage import AFTER_RELEASE
from ledger.plan.grace import compute_due_date, format_due_date
from producers.planner.model import PlanningContext

DueDates = Mapping[str, str]
"""The due date of each of some nodes, by node id."""


def find_due_dates(context: PlanningContext, node_ids: Iterable[str]) -> dict[str, str]:
    """Return the due dates of the nodes that are still in a grace period. This source must have no row for them.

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
