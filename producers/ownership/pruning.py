"""The objects that ``--prune`` may delete."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from ledger.infrahub.cascades import DeleteGraph
from ledger.infrahub.objects import PeerPointer
from producers.ownership.index import OwnershipIndex


@dataclass(frozen=True, slots=True)
class Pruning:
    """A request to prune. ``read_graph`` reads the destination, and is called once in the planner's thread."""

    read_graph: Callable[[Sequence[PeerPointer]], DeleteGraph]
    include_adopted: bool = False

    def explain_kept(self, owners: OwnershipIndex, in_use: Collection[str], node_id: str) -> str | None:
        """Return why the source may not delete a node, as the rest of a sentence about it, or None if it may."""
        state = owners.get(node_id)
        if state is None or owners.list_other_claimants(node_id) or owners.get_last_claimant(node_id) != owners.source:
            return f"does not belong to {owners.source}"
        if node_id in in_use:
            return "may still be in the source"
        if state.created_by is None and not self.include_adopted:
            return "was adopted (see --prune-adopted)"
        return None
