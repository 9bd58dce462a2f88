"""Missed rows: what a pass must remember about the rows that are gone (ADR 0027).

Suppose that row 17, device sw1, disappears while a proposal is open. Its delete waits for the next proposal, so the log
has no trace of it. If the source then gives id 17 to the new device sw9, that looks like a rename of sw1. Every pass
therefore records the node of sw1, whatever becomes of its plan, and ``match.renames`` holds the rename.
"""

from __future__ import annotations

from producers.planner.triage.wanted import WantedPlan


def list_missed_nodes(wanted: WantedPlan) -> tuple[str, ...] | None:
    """Return the ids of the tracked nodes whose rows are gone, or None if the ledger already lists exactly those.

    A node stays on the list until its row is back, or the source no longer claims it.
    """
    recorded = set(wanted.context.ledger.missed_nodes)
    candidates = set(recorded)
    for losses in wanted.losses.values():
        candidates.update(loss.node_id for loss in losses if loss.field is None)

    missed = {node_id for node_id in candidates if _is_still_missed(wanted, node_id)}
    return None if missed == recorded else tuple(sorted(missed))


def _is_still_missed(wanted: WantedPlan, node_id: str) -> bool:
    """Return whether a node is claimed with a row id, but has no row with the claimed key."""
    claims = wanted.context.claims
    claim = claims.get_own_claim(node_id)
    if claim is None or node_id not in claims.issuers:
        return False
    row = wanted.computed.matches.get_row(node_id)
    return row is None or row.source_ref.identity != claim.identity
