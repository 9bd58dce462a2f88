"""Missed rows: what a pass must remember about the deletes and releases that it skips (ADR 0027).

Suppose that row 17, device sw1, disappears while a proposal is open. Its delete waits for the next proposal, so the log
has no trace of it. If the source then gives id 17 to the new device sw9, that looks like a rename of sw1. The pass
therefore notes the node of sw1 in its status, and ``match.renames`` holds the rename.
"""

from __future__ import annotations

from ledger.plan.changes import PlanContent
from producers.planner.triage.wanted import WantedPlan

MAX_MISSED_NODES = 1_000
"""This keeps the status of a sync small."""


def list_missed_nodes(wanted: WantedPlan, ready: PlanContent) -> tuple[str, ...]:
    """Return the ids of the tracked nodes whose loss ``ready`` skips, or an earlier pass has skipped."""
    context = wanted.context
    node_ids = set(context.ledger.missed_nodes)
    for target in wanted.losses.keys() - ready.targets:
        node_ids.update(loss.node_id for loss in wanted.losses[target] if loss.field is None)

    nodes = [context.destination.nodes[node_id] for node_id in sorted(node_ids) if _is_still_missed(wanted, node_id)]
    nodes.sort(key=lambda node: node.ref.parents_first_key if node.ref else 0)  # A doubted parent holds its children.
    return tuple(node.id for node in nodes[:MAX_MISSED_NODES])


def _is_still_missed(wanted: WantedPlan, node_id: str) -> bool:
    """Return whether a node is claimed with a row id, but has no row with the claimed key."""
    claims = wanted.context.claims
    claim = claims.get_own_claim(node_id)
    if claim is None or node_id not in claims.issuers:
        return False
    row = wanted.computed.matches.get_row(node_id)
    return row is None or row.source_ref.identity != claim.identity
