"""Tell ``drift`` about the manual edits that it cannot find from the baselines alone (ADR 0048).

The ledger records no baseline for an empty field. ``drift`` expects a field to be empty if every mapping entry of the
object's kind maps it. Suppose that only the entry for switches maps ``serial``, and that a person enters the serial of
sw1. Only the planner knows which entry describes sw1, so the pass reports the field, and ``drift`` compares it too.
"""

from __future__ import annotations

from collections import defaultdict

from producers.planner.model import ComputedPlan, PlanningContext
from producers.planner.ownership.drift import collect_mapped_fields

_MAX_OBJECTS = 10_000
"""The summary of a pass has a size limit, and every call of ``status`` reads it."""


def list_edited_fields(context: PlanningContext, computed: ComputedPlan) -> dict[str, list[str]]:
    """Return the edited fields that have no baseline and that not every row of their kind maps, by node id."""
    edits = set(computed.kept_edits)
    edits.update((field.node_id, field.name) for field in computed.edited_fields)
    if not edits or not context.is_sync:
        return {}

    mapped_by_all_rows = collect_mapped_fields(context)
    fields: dict[str, list[str]] = defaultdict(list)
    for node_id, name in sorted(edits):
        node = context.destination.nodes.get(node_id)
        if node is None or name in mapped_by_all_rows.get(node.kind, ()):
            continue
        if name not in context.claims.get_baseline(node_id).fields:
            fields[node_id].append(name)
    return {node_id: fields[node_id] for node_id in list(fields)[:_MAX_OBJECTS]}
