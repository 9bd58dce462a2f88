"""Hold the changes in which a source loses most values of one field (ADR 0035).

Such a loss usually means that the export is faulty. ``losses`` defines when a value is *lost*.

Suppose that a source has eight devices. If it loses six serial numbers, every change that contributes to the loss
waits. Each field is counted separately, so three lost serials and three lost descriptions do not add up to six.

For a field, only the objects that had a value are counted. If only six devices have a serial, then losing five serials
is a mass loss, however many devices there are.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Set

from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from producers.planner.flags import Flag
from producers.planner.guards.losses import MIN_MASS_LOSS, find_filled_nodes, find_moved_values, group_rewrites
from producers.planner.guards.stages import FinishedPlan
from producers.planner.model import ComputedPlan, PlanningContext

_LostNodes = Mapping[tuple[str, str], Set[str]]
"""The node ids of some lost values, by their kind and field."""


def hold_lost_values(plan: FinishedPlan) -> list[Flag[TargetId]]:
    """Hold the changes that contribute to the loss of most values of a field."""
    context, content, losses = plan.context, plan.content, plan.losses
    kept = plan.kept.accepted  # They do not count, because a person has already seen that they are missing.
    lost_nodes: dict[tuple[str, str], set[str]] = defaultdict(set)
    for change in content.changes:
        for loss in losses.get(change.target, ()):
            if loss.field is not None and loss.node_id not in kept:
                lost_nodes[loss.kind, loss.field].add(loss.node_id)
    # Part of a lost column may have been postponed behind a request. That part stays held if the rest was rejected.
    for item in context.ledger.decisions.list_rejected_items():
        for loss in losses.get(item.target, ()):
            if loss.field is not None and (loss.kind, loss.field) in lost_nodes:
                lost_nodes[loss.kind, loss.field].add(loss.node_id)
    doubts = list(_iter_doubted_fields(context, plan.computed, lost_nodes))

    flags = []
    for change in content.changes:
        subjects = {(loss.kind, loss.field) for loss in losses.get(change.target, ())}
        flags += [Flag(change.target, hold) for hold in doubts if (hold.kind, hold.field) in subjects]
    return flags


def _iter_doubted_fields(context: PlanningContext, computed: ComputedPlan, lost_nodes: _LostNodes) -> Iterator[Hold]:
    """Yield a hold for each field of a kind that loses too many of its values."""
    fields_by_kind: dict[str, list[str]] = defaultdict(list)
    for (kind, field), lost in lost_nodes.items():
        if len(lost) >= MIN_MASS_LOSS:
            fields_by_kind[kind].append(field)
    for kind, fields in fields_by_kind.items():
        filled = find_filled_nodes(context, computed.matches, kind, fields)
        rewrites = group_rewrites(context, [draft for draft in computed.drafts if draft.row.kind == kind])
        for field in fields:
            lost = lost_nodes[kind, field]
            total = len(filled[field].union(lost))
            if 2 * len(lost) <= total:
                continue
            moved = find_moved_values(rewrites.get((kind, field), ())).intersection(lost)
            fate = "have moved to other objects" if 2 * len(moved) > len(lost) else "are missing from the source"
            reason = f"{len(lost):,} of {total:,} {kind}.{field} values {fate}"
            yield Hold(cause="mass_delete", reason=reason, kind=kind, field=field)
