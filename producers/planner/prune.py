"""Pruning: which of the nodes without a row ``--prune`` may delete. ``deletes`` then plans how."""

from __future__ import annotations

from collections.abc import Set
from functools import partial

from ledger.infrahub.cascades import DeleteGraph
from ledger.infrahub.objects import PeerPointer
from producers.planner.deletes import DeletePlan, plan_deletes
from producers.planner.diff import Diff, is_removable
from producers.planner.match import find_skipped_nodes
from producers.planner.model import Context
from producers.planner.problems import Problems


class Pruner:
    """Plans the deletes of the objects that a source has dropped. Without ``--prune``, there are none.

    Attributes:
        candidates: The nodes that the source may delete, unless something blocks that.
        graph: What deleting them affects, as it was observed.
    """

    def __init__(self, context: Context, diff: Diff, problems: Problems) -> None:
        self.candidates: Set[str] = set()
        self.graph: DeleteGraph | None = None
        self._context = context
        self._diff = diff
        self._problems = problems
        self._dropped: Set[str] = set()  # The nodes that no row describes or refers to, whoever owns them.
        if context.read_cascades is None:
            return
        self._dropped = {node.id for node in diff.matches.unmatched if is_removable(context, diff.matches, node)}
        skipped = find_skipped_nodes(context, diff.matches, problems)
        self.candidates = {node_id for node_id in self._dropped if self._explain_kept(skipped, node_id) is None}
        # The cascades are read once. Rows that are skipped later can only take candidates away.
        nodes = context.destination.nodes
        self.graph = context.read_cascades([PeerPointer(nodes[node_id].kind, node_id) for node_id in self.candidates])

    def plan(self) -> DeletePlan:
        """Return the deletes, given the rows that are skipped by now."""
        if self.graph is None:
            return DeletePlan()
        skipped = find_skipped_nodes(self._context, self._diff.matches, self._problems)
        drafts = [draft for draft in self._diff.drafts if not self._problems.is_skipped(draft.record)]
        explain_kept = partial(self._explain_kept, skipped)
        return plan_deletes(self._context, self.graph, self.candidates - skipped, explain_kept, drafts)

    def _explain_kept(self, skipped: Set[str], node_id: str) -> str | None:
        """Return why the source may not delete a node, by itself or in a cascade, or None if it may."""
        context, claims = self._context, self._context.claims
        state = claims.get(node_id)
        if state is None or claims.list_other_claimants(node_id) or claims.get_last_claimant(node_id) != context.source:
            return f"does not belong to {context.source}"
        node = context.destination.nodes.get(node_id)
        is_mapped = node is not None and node.kind in context.mapping.kinds
        if node_id in skipped or (is_mapped and node_id not in self._dropped):
            return "may still be in the source"
        if state.created_by is None and not context.options.prune_adopted:
            return "was adopted (see --prune-adopted)"
        return None
