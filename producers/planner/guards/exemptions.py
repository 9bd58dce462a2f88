"""Require approval to delete parts of a device while the deletion of the device is undecided (ADR 0032).

The approval rules can exempt some kinds of object, so that they are deleted without approval. Suppose that cables are
exempt, and that switch sw1 and its cable disappear from a source.

* Usually the plan deletes both. The cable's delete then depends on the switch's delete (see ``containment``), so they
  wait or are rejected together. This module is not involved.
* Sometimes the plan deletes only the cable. For example, the sync may be configured to wait for a grace period before
  deleting sw1. The cable cannot wait, because a new cable needs the port at the old cable's other end. No dependency
  protects the cable in this case, so this module holds the cable's delete for approval.

The writer cannot detect the second case, because it does not know which rows have disappeared from the source. However,
the writer does enforce the approval that the plan asks for.
"""

from collections.abc import Iterator

from ledger.infrahub.composition import Composition
from ledger.lifecycle.approval_rules import get_exempt_kinds, is_exempt_delete
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from ledger.plan.model import collect_removed
from producers.planner.deletes.containment import iter_containers
from producers.planner.deletes.screening import is_protected_as_adopted
from producers.planner.deletes.unlinks import DroppedNodes, find_doubted_nodes
from producers.planner.flags import Flag
from producers.planner.guards.stages import FinishedPlan

_PART_OF_DROPPED = Hold(
    cause="approval_rule", reason="it deletes parts of an object that is gone from the source, but is not deleted yet"
)


def hold_parts_of_dropped_objects(plan: FinishedPlan) -> Iterator[Flag[TargetId]]:
    """Hold each exempt delete whose object's container can be deleted only by a later plan."""
    context, computed = plan.context, plan.computed
    exempt_kinds = get_exempt_kinds(context.ledger.approval)
    if not exempt_kinds or not context.is_sync:  # A document has no grace period, so it postpones no delete.
        return
    composition = Composition(context.schema)
    dropped = DroppedNodes(context, computed.matches, computed.problems)
    doubted = find_doubted_nodes(computed.matches)
    removed = collect_removed(plan.wanted.deletes)

    def may_be_deleted_later(node_id: str) -> bool:
        if node_id in removed:
            return False
        if node_id in doubted:  # The rejection of its rename would leave it dropped.
            return True
        if not dropped.is_dropped(node_id):
            return False
        return node_id in dropped.requests or not is_protected_as_adopted(context, node_id)

    for change in plan.content.changes:
        if not is_exempt_delete(change, exempt_kinds):
            continue
        if any(may_be_deleted_later(container.id) for container in iter_containers(context, composition, change)):
            yield Flag(change.target, _PART_OF_DROPPED)
