"""Find what stays because of the blocked deletes of a prune, without being a problem itself (ADR 0030).

Suppose that the switches sw1, sw2 and sw3 have left the source with all their ports:

* The delete of sw1 is blocked, which is a problem. Its cable stays with it (see ``spared``).
* sw2 has ports that came from another source, which has given up sw2 too. That source prunes it (see ``screening``).
* sw3 is adopted, and stays with its ports. A VLAN that only these ports use has left the source, but must stay too.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence

from ledger.core.text import format_sources
from ledger.infrahub.cascades import DeleteGraph
from producers.planner.deletes.containment import find_parts
from producers.planner.deletes.plan import DeletePlan
from producers.planner.deletes.screening import Screening, explain_part
from producers.planner.model import PlanningContext
from producers.planner.reasons import Reason, Why

BLOCKED = Why(Reason.BLOCKED, "another object blocks its delete")

PlanRoots = Callable[[DeleteGraph], DeletePlan]
"""Plans the same deletes with the links of any graph."""


def find_parts_of_blocked(
    context: PlanningContext, screening: Screening, plan: DeletePlan, explained: Mapping[str, Why]
) -> dict[str, Why]:
    """Return why the parts of blocked objects stay that a plan deletes. Some objects are ``explained`` already."""
    reasons = {}
    for part_id, whole_id in screening.parts.find_staying(plan.blocked, plan.removed.keys()).items():
        if part_id in plan.removed:
            reasons[part_id] = explain_part(context.destination.nodes[whole_id], explained.get(whole_id, BLOCKED))
    return reasons


def find_left_to_other_sources(context: PlanningContext, screening: Screening, plan: DeletePlan) -> dict[str, Why]:
    """Return why some blocked nodes stay for another source to prune. The result includes their parts."""
    reasons = {}
    for root, blockers in plan.blockers.items():
        source = _find_source_taking_over(context, root, blockers)
        if source is None or not screening.parts.can_have_parts(root):
            continue
        why = Why(Reason.OTHER_SOURCE, f"{format_sources(source)} was the last to have some of its parts")
        reasons[root] = why
        part_why = explain_part(context.destination.nodes[root], why)
        for part_id in screening.parts.list_parts(root):
            if part_id in plan.blocked:
                reasons[part_id] = part_why
    return reasons


def _find_source_taking_over(context: PlanningContext, root: str, blockers: Iterable[str]) -> str | None:
    """Return another source that has dropped a root, and was the last to have one of its blockers."""
    claims = context.claims
    state = claims.get(root)
    if state is None or claims.is_used_by_others(root):
        return None
    for blocker in sorted(blockers):
        source = claims.get_last_claimant(blocker)
        if blocker != root and source != context.source and source in state.dropped_rows:
            return source
    return None


def find_used_by_spared_parts(
    context: PlanningContext, screening: Screening, graph: DeleteGraph, plan: DeletePlan, plan_roots: PlanRoots
) -> dict[str, Why]:
    """Return why the roots stay that only the parts of spared objects block."""
    parts = sorted(screening.spared_parts.keys() - plan.removed.keys() - plan.blocked.keys())
    reasons = {}
    for root, part_id in find_blocked_only_by(graph, plan, parts, plan_roots).items():
        part = context.destination.nodes[part_id]
        why = screening.explain_spared_part(part_id)
        reasons[root] = Why(why.reason, f"{part.short_label} needs it, and stays because {why.clause}")
    return reasons


def find_blocked_only_by(
    graph: DeleteGraph, plan: DeletePlan, node_ids: Sequence[str], plan_roots: PlanRoots
) -> dict[str, str]:
    """Return the blocked roots that could be deleted if some nodes were gone, each with the first that blocks it."""
    first_blockers = _trace_blockers(graph, plan, node_ids)
    if not first_blockers:
        return {}
    later_graph = graph.copy()
    for node_id in node_ids:
        later_graph.remove_links(later_graph.links[node_id])
    still_blocked = plan_roots(later_graph).blocked
    return {root: node_id for root, node_id in first_blockers.items() if root not in still_blocked}


def _trace_blockers(graph: DeleteGraph, plan: DeletePlan, node_ids: Sequence[str]) -> dict[str, str]:
    """Return for each blocked root the first of some nodes that blocks it, directly or not, if there is one."""
    blocks: dict[str, set[str]] = defaultdict(set)
    for root, blockers in plan.blockers.items():
        for blocker in blockers:
            blocks[blocker].add(root)
    for root, parts in find_parts(graph, plan.blocked).items():
        blocks[root].update(parts)  # A blocked object stays whole.

    first_blockers: dict[str, str] = {}
    for node_id in node_ids:
        pending = [node_id]
        while pending:
            reached = [root for root in blocks[pending.pop()] if root not in first_blockers]
            first_blockers.update(dict.fromkeys(reached, node_id))
            pending += reached
    return first_blockers
