"""List the decisions to keep objects, for the histories of those objects (ADR 0032).

For example, switch ``sw1`` disappears from the source, and grace rejects its delete::

    20  approval.requested   The plan deletes sw1 with its ports, and its cable.
    21  plan.rejected        Grace keeps them, for CHG-88.

Nothing is written, so the tables of writes know nothing of event 21. This module reads the rejected plan instead, and
asks :class:`~ledger.lifecycle.kept_objects.KeptObjects` which objects the decision covers, as the planner does. A
decision stays in the history after it has ended, for example because sw1 has returned to the source.
"""

from collections import defaultdict
from collections.abc import Set

from pydantic import Field

from ledger.audit.history.claims import read_named_nodes
from ledger.audit.history.signoff import Signoff
from ledger.core.models import Position, View
from ledger.lifecycle.approvals import Approval
from ledger.store.changes import Selection
from ledger.store.history import Node
from ledger.store.ledger import Ledger


class KeepDecision(View):
    """A person's decision to keep an object that a plan would have deleted. It may have ended since."""

    position: Position = Field(description="The log position of the rejection.")
    run_id: str = Field(description="The run whose delete was rejected.")
    source: str
    decision: Signoff

    def is_selected(self, selection: Selection) -> bool:
        """Return whether the decision has the selected period, source, person and reason."""
        return selection.includes_position(self.position) and selection.includes_acts(self.source, [self.decision])


class KeptObject(View):
    """An object, and a decision to keep it."""

    node: Node
    keep: KeepDecision


async def read_keeps(ledger: Ledger, binding_id: int, node_ids: Set[str]) -> dict[str, list[KeepDecision]]:
    """Return the decisions to keep each of some nodes, newest first, by node id. Other nodes have an empty list."""
    keeps = defaultdict(list)
    for approval, keep in reversed(await _list_rejections(ledger, binding_id, node_ids)):
        for node_id in await ledger.approvals.find_kept_nodes(binding_id, approval) & node_ids:
            keeps[node_id].append(keep)
    return keeps


async def list_kept_objects(ledger: Ledger, selection: Selection) -> list[KeptObject]:
    """Return the objects that the selected decisions have kept, oldest decision first.

    An object that no run has seen, such as a port that exists only in Infrahub, has no history and is left out.
    """
    binding_id = selection.binding.id
    kept = []
    for approval, keep in await _list_rejections(ledger, binding_id):
        if not keep.is_selected(selection):
            continue
        node_ids = await ledger.approvals.find_kept_nodes(binding_id, approval)
        if selection.node_keys is not None:
            node_ids.intersection_update(selection.node_keys)
        nodes = await read_named_nodes(ledger, binding_id, node_ids)
        for node in sorted(nodes.values(), key=lambda node: (node.kind, node.name)):
            if selection.kind in (None, node.kind):
                kept.append(KeptObject(node=node, keep=keep))
    return kept


async def _list_rejections(
    ledger: Ledger, binding_id: int, node_ids: Set[str] | None = None
) -> list[tuple[Approval, KeepDecision]]:
    rejections = []
    for approval in await ledger.approvals.list_rejected_deletes(binding_id, node_ids):
        if rejection := approval.rejection:
            decision = Signoff(
                principal=rejection.principal, actor=rejection.actor, reason=rejection.reason, at=rejection.at
            )
            keep = KeepDecision(
                position=rejection.position, run_id=approval.run_id, source=approval.request.source, decision=decision
            )
            rejections.append((approval, keep))
    return rejections
