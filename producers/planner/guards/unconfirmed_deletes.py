"""Hold the deletes that nobody has asked for, and those of objects which another source still wants (ADR 0030)."""

from collections.abc import Iterator

from ledger.core.text import format_sources
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from producers.planner.deletes.screening import is_own, is_protected_as_adopted
from producers.planner.flags import Flag, NodeChange, PlannedSubject
from producers.planner.guards.stages import ChosenDeletes, FinishedPlan

_UNCONFIRMED = Hold(cause="unconfirmed_delete", reason="it deletes objects without --prune")
_ADOPTED = Hold(cause="unconfirmed_delete", reason="it replaces objects that apply-ledger did not create")
_FOREIGN = Hold(cause="unconfirmed_delete", reason="it replaces objects that were last synced by another source")


def hold_deletes(plan: FinishedPlan) -> list[Flag[TargetId]]:
    """Hold every delete."""
    return [Flag(delete.target, _UNCONFIRMED) for delete in plan.content.deletes]


def hold_replacing_deletes(deletes: ChosenDeletes) -> list[Flag[PlannedSubject]]:
    """Hold the deletes that replace an adopted or foreign node, or free a key for another kind."""
    context = deletes.context
    holds = {node_id: _ADOPTED for node_id in deletes.replaced if is_protected_as_adopted(context, node_id)}
    holds |= {node_id: _FOREIGN for node_id in deletes.replaced if not is_own(context, node_id)}
    if not context.options.prune_mode:  # A change of kind needs no confirmation of its own. This only explains it.
        for node_id, reason in _iter_kind_changes(deletes):
            holds.setdefault(node_id, Hold(cause="unconfirmed_delete", reason=reason))
    return [Flag(NodeChange("delete", node_id), hold) for node_id, hold in holds.items()]


def _iter_kind_changes(deletes: ChosenDeletes) -> Iterator[tuple[str, str]]:
    """Yield the id of each node that a create of another kind replaces, with a clause that says so."""
    for draft, nodes in deletes.preconditions.awaited_deletes.items():
        for node in nodes:
            has_same_key = node.identity == draft.row.ref.identity
            if draft.node is None and has_same_key and node.kind != draft.row.kind:
                yield node.id, f"an object changes its kind from {node.kind} to {draft.row.kind}"


def hold_claimed_deletes(plan: FinishedPlan) -> Iterator[Flag[TargetId]]:
    """Hold the delete of an object whose update waits in a request of another source."""
    requested_claims = plan.context.ledger.decisions.requested_claims  # Such a claim waits with its update.
    for delete in plan.content.deletes:
        for member in delete.cascade or ():
            if other := requested_claims.get(member.id):
                reason = f"it deletes objects that {format_sources(other)} has asked to update"
                yield Flag(delete.target, Hold(cause="claimed_elsewhere", reason=reason))
