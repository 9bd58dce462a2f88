"""Record in a plan which of the source's objects were deleted in Infrahub, for the history of those objects.

Suppose that sw1 has left the source, but stays in Infrahub because it is kept, in its grace period or not pruned.
Somebody then deletes it by hand. The next plan has nothing to write, so only ``is_gone`` on its claim says that sw1 no
longer exists. The ledger remembers that, so the plans that follow do not repeat it.

A restore of Infrahub can bring sw1 back with the same node id. The next plan then sets ``is_gone`` to False.
"""

from collections.abc import Collection, Sequence

from ledger.plan.claims import ClaimChange
from ledger.plan.ids import TargetId
from producers.planner.model import PlanningContext


def mark_gone_nodes(
    context: PlanningContext, changes: Sequence[ClaimChange], *, deleted_first: Collection[str]
) -> list[ClaimChange]:
    """Return the changes of claims with ``is_gone`` set wherever the ledger's record differs from the destination.

    The ``deleted_first`` nodes exist, but a document or a revert plans its writes as if they did not.
    """
    findings = _compare_existence(context, deleted_first)
    marked = []
    for change in changes:
        if change.node in findings:
            marked.append(change.model_copy(update={"is_gone": findings.pop(change.node)}))
        else:
            marked.append(change)
    if context.ledger.destination_change is not None:  # Every change would need a decision, so the rest can wait.
        return marked

    for node_id, is_gone in sorted(findings.items()):
        state = context.claims.get(node_id)
        if state is not None:
            # The claim stays as it is, as for a manual deletion that a person has kept.
            claim = state.claims[context.source] if node_id in context.claims.own else None
            contested = state.find_contested(context.source, claim)
            target = TargetId(node_id)
            marked.append(ClaimChange(kind=state.kind, node=target, claim=claim, contested=contested, is_gone=is_gone))
    return marked


def _compare_existence(context: PlanningContext, deleted_first: Collection[str]) -> dict[str, bool]:
    """Return whether each of the source's present and former nodes is gone, unless the ledger knows that already."""
    claims, destination = context.claims, context.destination
    supplied = claims.own | claims.released | claims.dropped | claims.orphans
    # A branch lacks the nodes that were created after its fork, and still has those that were deleted after it.
    node_ids = supplied.difference(claims.inherited, deleted_first)
    missing = node_ids.difference(destination.nodes, claims.gone)
    returned = node_ids.intersection(claims.gone, destination.nodes)

    findings = {}
    for node_id in missing | returned:
        state = claims.get(node_id)
        if state is None or state.kind not in destination.by_id:  # Its kind was not read.
            continue
        is_gone = node_id not in destination.by_id[state.kind]
        if is_gone != state.is_gone:
            findings[node_id] = is_gone
    return findings
