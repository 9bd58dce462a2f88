"""Tell ``drift`` about the manual edits that it cannot find from the baselines alone (ADR 0048).

The ledger records no baseline for an empty field. ``drift`` expects a field to be empty if the source has claimed the
object, and every mapping entry of the object's kind maps the field. Only the planner can find the other edits:

* The entry for switches maps ``serial``, but the entry for printers does not. A person enters the serial of sw1.
* A person has created sw2, and the source's first claim on sw2 waits for a decision.
* A write has removed the source's last tag from sw3, and has repeated a tag that a person had added.

The pass reports these fields, and ``drift`` compares them too.
"""

from collections import defaultdict

from ledger.plan.describe import mask_identity
from ledger.plan.report import MAX_EDITED_OBJECTS, EditedObject
from producers.planner.model import ComputedPlan, End, PlanningContext
from producers.planner.ownership.drift import collect_mapped_fields


def list_edited_objects(context: PlanningContext, computed: ComputedPlan) -> tuple[EditedObject, ...]:
    """Return the objects with a kept or undone edit that has no baseline, and that ``drift`` might therefore miss."""
    if not context.is_sync:
        return ()
    edits = _list_kept_edits_unknown_to_drift(context, computed)
    # If a plan waits as a whole, the ledger does not even learn of a field that was just added to the mapping.
    edits += [(field.node_id, field.name) for field in computed.edited_fields]

    fields: dict[str, set[str]] = defaultdict(set)
    for node_id, name in edits:
        if name not in context.claims.get_baseline(node_id).fields:
            fields[node_id].add(name)

    edited = []
    for node_id in sorted(fields)[:MAX_EDITED_OBJECTS]:
        node = context.destination.nodes[node_id]
        identity = mask_identity(node.identity or {"id": node_id})
        edited.append(EditedObject(node_id=node_id, kind=node.kind, identity=identity, fields=sorted(fields[node_id])))
    return tuple(edited)


def _list_kept_edits_unknown_to_drift(context: PlanningContext, computed: ComputedPlan) -> list[End]:
    mapped_by_all_rows = collect_mapped_fields(context)
    edits = []
    for node_id, name in computed.kept_edits:
        node = context.destination.nodes.get(node_id)
        if node is None:  # A new object has left a moved peer alone. The baseline is on the peer's end.
            continue
        is_expected_empty = context.claims.is_mapped(node_id) and name in mapped_by_all_rows.get(node.kind, ())
        if not is_expected_empty or name in node.many:
            edits.append((node_id, name))
    return edits
