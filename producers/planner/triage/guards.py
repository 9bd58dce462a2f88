"""Guards hold the changes that are valid, but look like an accident at the source (ADR 0036).

A guard compares the plan with what the ledger knows about this destination, and keeps no state of its own.

The guards here judge a finished plan, above all its deletes. Those in ``match.similar_keys`` and ``match.renames``
judge new keys while rows are matched.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from ledger.plan.changes import PlanContent
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from ledger.plan.model import PlannedOperation
from producers.planner.model import PlanningContext
from producers.planner.triage.fingerprints import describe_changed_settings


def find_guard_holds(context: PlanningContext, content: PlanContent) -> list[tuple[TargetId, Hold]]:
    """Return the target of each change that a guard doubts, with the hold. A target can have several."""
    holds = []
    deletes = content.deletes
    if deletes:
        holds += _find_mass_deletes(context, content, deletes)
        for hold in _doubt_all_deletes(context):
            holds += [(delete.target, hold) for delete in deletes]
    if lost_run := context.ledger.lost_run:
        reason = f"the ledger does not know the applied run {lost_run}, so its owners and row ids may be out of date"
        hold = Hold(cause="ledger_behind", reason=reason)
        holds += [(target, hold) for target in content.targets]
    return holds


def _doubt_all_deletes(context: PlanningContext) -> Iterator[Hold]:
    if not context.options.prune_mode:
        yield Hold(cause="unconfirmed_delete", reason="it deletes without --prune")
    if context.sync.incomplete_read:
        yield Hold(cause="incomplete_source", reason=f"{context.sync.incomplete_read}, so missing rows may still exist")
    if change := describe_changed_settings(context):
        yield Hold(cause="source_changed", reason=f"{change}, so missing rows may only be hidden")


def _find_mass_deletes(
    context: PlanningContext, content: PlanContent, deletes: Sequence[PlannedOperation]
) -> list[tuple[TargetId, Hold]]:
    """Hold the deletes of each kind of which the source has lost more than half, and its creates.

    New rows do not make up for missing ones: a wrong export or a wrong key replaces every object with another.
    """
    is_prune = context.is_sync and context.options.prune_mode  # A document spells out what it deletes.
    if not is_prune or context.options.allow_rowcount_drop:
        return []
    lost, total = _count_lost_objects(context, content, deletes)
    holds_by_kind = {}
    for kind, count in total.items():
        if 2 * lost[kind] > count:
            reason = f"the source has lost more than half of its {kind} objects ({lost[kind]:,} of {count:,})"
            holds_by_kind[kind] = Hold(cause="mass_delete", reason=reason)
    holds = []
    for change in content.changes:
        if change.operation is not None and change.action in ("create", "delete"):
            doubted_kinds = sorted(change.operation.affected_kinds & holds_by_kind.keys())
            holds += [(change.target, holds_by_kind[kind]) for kind in doubted_kinds]
    return holds


def _count_lost_objects(
    context: PlanningContext, content: PlanContent, deletes: Sequence[PlannedOperation]
) -> tuple[Counter[str], Counter[str]]:
    """Return how many objects the source loses and how many it had, for each kind that has a delete.

    An object is lost if the plan deletes it, or only releases it because its delete is blocked. Without the latter, an
    empty export could stay below the limit and delete all the others. An object whose delete was rejected or blocked
    in an earlier pass is in neither count.
    """
    removed = {item.id: item.kind for delete in deletes for item in delete.cascade or ()}
    kinds = set(removed.values())
    released = {change.target for change in content.changes if change.claim and context.claims.is_release(change.claim)}
    rejected = {item.id for held in context.ledger.rejected for item in held.change.cascade}
    lost: Counter[str] = Counter()
    total: Counter[str] = Counter()
    for node in context.destination.nodes.values():
        if node.kind not in kinds:
            continue
        if node.id in removed or node.id in released:
            lost[node.kind] += 1
            total[node.kind] += 1
        elif context.claims.is_mapped(node.id) and node.id not in rejected:
            total[node.kind] += 1
    return lost, total
