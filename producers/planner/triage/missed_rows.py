"""Missed rows: what a pass must remember about the deletes and releases that it skips (ADR 0027).

Suppose that row 17, device sw1, disappears while a proposal is open. Its delete waits for the next proposal, so the log
has no trace of it. If the source then gives id 17 to the new device sw9, that looks like a rename of sw1. The pass
therefore notes the node of sw1 in its status, and ``match.renames`` holds the rename.
"""

from __future__ import annotations

from collections.abc import Sequence

from ledger.lifecycle.delete_limit import check_delete_limit
from ledger.plan.ids import TargetId
from producers.planner.triage.parts import PlanPart
from producers.planner.triage.wanted import WantedPlan

MAX_MISSED_NODES = 1_000
"""This keeps the status of a sync small."""


def list_missed_nodes(wanted: WantedPlan, parts: Sequence[PlanPart]) -> tuple[str, ...]:
    """Return the tracked nodes whose rows are gone, and whose delete or release the pass will not commit.

    Those of earlier passes stay on the list until their rows are back.
    """
    context = wanted.context
    node_ids = set(context.ledger.missed_nodes)
    for target in wanted.losses.keys() - _collect_committed(wanted, parts):
        node_ids.update(loss.node_id for loss in wanted.losses[target] if loss.field is None)

    missed = sorted(node_id for node_id in node_ids if _is_still_missed(wanted, node_id))
    nodes = [context.destination.nodes[node_id] for node_id in missed]
    # Parents must survive the cut, because the hold of a parent also covers its children.
    nodes.sort(key=lambda node: node.ref.parents_first_key if node.ref else 0)
    return tuple(node.id for node in nodes[:MAX_MISSED_NODES])


def _collect_committed(wanted: WantedPlan, parts: Sequence[PlanPart]) -> set[TargetId]:
    targets: set[TargetId] = set()
    for part in parts:
        if check_delete_limit(part.content.deletes, wanted.context.ledger.max_deletes) is not None:
            return set()  # The pass then commits neither part.
        targets.update(part.content.targets)
    return targets


def _is_still_missed(wanted: WantedPlan, node_id: str) -> bool:
    """Return whether a node is claimed with a row id, but has no row with the claimed key."""
    claims = wanted.context.claims
    claim = claims.get_own_claim(node_id)
    if claim is None or node_id not in claims.issuers:
        return False
    row = wanted.computed.matches.get_row(node_id)
    return row is None or row.source_ref.identity != claim.identity
