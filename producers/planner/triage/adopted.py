"""Decide how pruning treats *adopted* objects, which existed in Infrahub before they were first synced (ADR 0030).

Suppose that the adopted switch sw1 has disappeared from the source.

* By default, sw1 stays in Infrahub. The sync reports the number of such objects, so that they do not go unnoticed.
* With ``prune_adopted`` in the ``[[sync]]``, the delete of sw1 is planned. It always waits for approval, even if the
  approval rules exempt such deletes.
* The command-line option ``--prune-adopted`` counts as a person's consent, so sw1 is pruned like any other object.
"""

from __future__ import annotations

from collections.abc import Iterator

from ledger.plan.changes import PlanContent
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from producers.planner.deletes.prune import is_adopted, is_own
from producers.planner.model import ComputedPlan, PlanningContext

_ADOPTED = Hold(cause="unconfirmed_delete", reason="it deletes objects that apply-ledger did not create")


def hold_adopted_deletes(context: PlanningContext, content: PlanContent) -> Iterator[tuple[TargetId, Hold]]:
    """Hold each delete that has an adopted node in its cascade, if the options ask for that."""
    if not context.options.hold_adopted:
        return
    for delete in content.deletes:
        if any(is_adopted(context, member.id) for member in delete.cascade or ()):
            yield delete.target, _ADOPTED


def count_unpruned_adopted(context: PlanningContext, computed: ComputedPlan) -> int:
    """Return the number of dropped nodes that a pruning pass leaves in place because they are adopted."""
    if not context.options.prune_mode:
        return 0
    requested: set[str] = set()  # An earlier pass with other options has already asked a person about these.
    for held in context.ledger.decisions.list_pending_changes():
        requested.update(member.id for member in held.change.cascade)

    recorded = {operation.operation_id for operation in computed.operations if operation.is_recorded_delete}
    count = 0
    for line in computed.coverage:
        node_id = line.destination_id
        if line.operation_id not in recorded or node_id is None or node_id in requested:
            continue
        if is_own(context, node_id) and is_adopted(context, node_id):
            count += 1
    return count
