"""Decide how pruning treats *adopted* objects, which existed in Infrahub before they were first synced (ADR 0030).

Suppose that the adopted switch sw1 has disappeared from the source.

* By default, sw1 stays in Infrahub. The sync reports the number of such objects, so that they do not go unnoticed.
* With ``prune_adopted`` in the ``[[sync]]``, the delete of sw1 is planned. It always waits for a decision, even if the
  approval rules exempt such deletes.
* The command-line option ``--prune-adopted`` counts as a person's consent, so sw1 is pruned like any other object.

An object also counts as adopted if a colleague has created an identical one between ``plan`` and ``apply``. The same
can happen if its create has timed out, and the object then exists. A revert does not delete such an object either.
"""

from collections.abc import Iterator

from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from producers.planner.deletes.screening import is_adopted
from producers.planner.flags import Flag
from producers.planner.guards.stages import FinishedPlan

_ADOPTED = Hold(cause="unconfirmed_delete", reason="it deletes objects that apply-ledger did not create")


def hold_adopted_deletes(plan: FinishedPlan) -> Iterator[Flag[TargetId]]:
    """Hold each delete that has an adopted node in its cascade, if the options ask for that."""
    if not plan.context.options.hold_adopted:
        return
    for delete in plan.content.deletes:
        if any(is_adopted(plan.context, member.id) for member in delete.cascade or ()):
            yield Flag(delete.target, _ADOPTED)
