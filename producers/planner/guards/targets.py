"""Find the changes that belong to the rows and nodes which guards have flagged before the plan was finished."""

from collections import defaultdict
from collections.abc import Iterator

from ledger.plan.claims import ClaimChange
from ledger.plan.holds import HoldCause
from ledger.plan.ids import TargetId
from producers.planner.flags import Flag, NodeChange, PlannedSubject
from producers.planner.model import ComputedPlan, PlanningContext


def locate_flags(context: PlanningContext, computed: ComputedPlan) -> list[Flag[TargetId]]:
    """Return the flags of a computed plan, with the targets of their changes as their subjects.

    One change can have several subjects, as a delete has the nodes of its cascade. It keeps one flag of each cause. The
    flags of its first subject take precedence, and so come last.
    """
    if not computed.flags.by_row and not computed.flags.by_node:
        return []
    by_target: dict[TargetId, dict[HoldCause, Flag[TargetId]]] = defaultdict(dict)
    for target, flag in _iter_by_precedence(context, computed):
        located = Flag(target, flag.hold, flag.is_waivable, flag.waiver, flag.position)
        by_target[target].setdefault(flag.hold.cause, located)

    flags: list[Flag[TargetId]] = []
    for by_cause in by_target.values():
        flags += reversed(by_cause.values())
    return flags


def _iter_by_precedence(
    context: PlanningContext, computed: ComputedPlan
) -> Iterator[tuple[TargetId, Flag[PlannedSubject]]]:
    by_row, by_node = computed.flags.by_row, computed.flags.by_node
    for draft in computed.drafts:
        for flag in reversed(by_row.get(draft.record, ())):
            yield draft.operation.target, flag
    for claim in computed.claims:
        for flag in _list_claim_flags(context, computed, claim):
            yield claim.node, flag
    for operation in computed.operations:
        for removed in operation.cascade or ():
            for flag in reversed(by_node.get(NodeChange("delete", removed.id), ())):
                yield operation.target, flag


def _list_claim_flags(
    context: PlanningContext, computed: ComputedPlan, claim: ClaimChange
) -> list[Flag[PlannedSubject]]:
    flags = []
    # A rename that cannot be written is only a claim. That claim would still tie the row to the node for good.
    if row := computed.matches.get_row(claim.node):
        row_flags = computed.flags.by_row.get(row.record, ())
        flags += [flag for flag in row_flags if flag.hold.cause == "reassigned_ids"]
    release_flags = computed.flags.by_node.get(NodeChange("release", claim.node))
    if release_flags and context.claims.is_release(claim):
        flags += reversed(release_flags)
    return flags
