"""Pruning: which of the nodes without a row a sync deletes. ``deletes`` then plans how.

With ``--prune``, these are the objects that the source has dropped. Without it, they are only those of them that a
write *replaces*: it takes their key, a unique value or a peer. A guard holds such deletes for a person.
"""

from __future__ import annotations

from collections.abc import Callable, Set
from functools import partial

from ledger.infrahub.cascades import DeleteGraph, Link
from ledger.infrahub.objects import PeerPointer
from ledger.plan.holds import Hold
from producers.planner.deletes import DeletePlan, plan_deletes
from producers.planner.dependencies import find_dependencies
from producers.planner.diff import Diff, is_removable
from producers.planner.match import find_skipped_nodes
from producers.planner.model import Context, Draft, ReadCascades
from producers.planner.problems import Problems

_ReadGraph = Callable[[Set[str]], DeleteGraph]

_ADOPTED = Hold(cause="unconfirmed_delete", reason="they replace objects that this ledger did not create")


class Pruner:
    """Plans the deletes of the objects that a source has dropped.

    Attributes:
        candidates: The nodes to delete, unless something blocks that.
        graph: What deleting them affects, as it was observed. None if there are none.
    """

    def __init__(self, context: Context, diff: Diff, problems: Problems) -> None:
        self._context = context
        self._diff = diff
        self._problems = problems
        # The nodes that no row describes or refers to, whoever owns them.
        self._dropped = {node.id for node in diff.matches.unmatched if is_removable(context, diff.matches, node)}
        self._replaced: Set[str] = set()
        self.candidates: Set[str] = set()
        self.graph: DeleteGraph | None = None
        has_work = self._dropped and (context.options.prune_mode or diff.drafts)
        if has_work and context.records_deletes and context.read_cascades is not None:
            self._choose_candidates(partial(self._read_graph, context.read_cascades))

    def plan(self) -> DeletePlan:
        """Return the deletes, given the rows that are skipped by now."""
        if self.graph is None:
            return DeletePlan()
        skipped = find_skipped_nodes(self._context, self._diff.matches, self._problems)
        explain_kept = partial(self._explain_kept, skipped)
        return plan_deletes(self._context, self.graph, self.candidates - skipped, explain_kept, self._list_drafts())

    def _choose_candidates(self, read_graph: _ReadGraph) -> None:
        """Read the cascades now, and not for each plan. Rows that are skipped later can only take candidates away."""
        skipped = find_skipped_nodes(self._context, self._diff.matches, self._problems)
        own = {node_id for node_id in self._dropped - skipped if self._is_own(node_id)}
        self._replaced = self._find_replaced(own, read_graph)
        self.candidates = self._replaced
        if self._context.options.prune_mode:
            self.candidates = self._replaced | {node_id for node_id in own if not self._is_adopted(node_id)}
        if not self.candidates:
            return
        self.graph = read_graph(self.candidates)
        for node_id in filter(self._is_adopted, self._replaced):
            self._problems.hold_delete(node_id, _ADOPTED)

    def _find_replaced(self, own: Set[str], read_graph: _ReadGraph) -> set[str]:
        """Return the nodes that writes replace, with those of ``own`` that must be deleted before or with them."""
        drafts, superseded = self._list_drafts(), self._diff.matches.superseded
        replaced: set[str] = set()
        for draft in drafts:  # A rename that has lost a conflict takes no key, so not every superseded node goes.
            replaced.update(node.id for node in self._context.destination.find(draft.row.ref) if node.id in superseded)
        if own and drafts:
            dependencies = find_dependencies(self._context, self._diff, own, Problems())
            for draft in drafts:
                replaced.update(node.id for node in dependencies.awaited_deletes.get(draft, ()))
        added = replaced.intersection(own)
        while added:
            graph = read_graph(added)
            referrers = {link.holder.id for link in graph.find_references(graph.objects)}
            added = (referrers | graph.objects.keys()).intersection(own) - replaced
            replaced |= added
        return replaced

    def _read_graph(self, read_cascades: ReadCascades, node_ids: Set[str]) -> DeleteGraph:
        """Read some nodes with their cascades, and without the references that go with them."""
        nodes = self._context.destination.nodes
        graph = read_cascades([PeerPointer(nodes[node_id].kind, node_id) for node_id in node_ids])
        graph.remove_links(link for link in graph.find_references(graph.objects) if self._is_made_by_peer(graph, link))
        return graph

    def _is_made_by_peer(self, graph: DeleteGraph, link: Link) -> bool:
        """Return whether a reference was made by the row of the object that it refers to, and is of no use without it.

        An interface refers to its cable. If the cable's row has listed its interfaces, they do not block its delete.
        """
        context, end = self._context, graph.get_relationship(link)
        reverse = context.schema.find_reverse(end, link.peer.kind)
        if reverse is None or not end.optional or end.min_count:
            return False
        if self._is_mapped(link.holder.kind, end.name) or not self._is_mapped(link.peer.kind, reverse.name):
            return False
        sources: set[str] = set()
        for holder, name, peer in link.list_ends(context.schema):
            if state := context.claims.get(holder.id):
                sources.update(state.list_linking_sources(name, peer.id))
        if sources:
            return sources == {context.source}
        # An earlier pass may have released the link. Only an object that no source knows was surely linked by hand.
        return context.claims.get(link.holder.id) is not None

    def _is_mapped(self, kind: str, name: str) -> bool:
        mapped = self._context.mapping.kinds.get(kind)
        return mapped is not None and name in mapped.fields

    def _list_drafts(self) -> list[Draft]:
        return [draft for draft in self._diff.drafts if not self._problems.is_skipped(draft.record)]

    def _explain_kept(self, skipped: Set[str], node_id: str) -> str | None:
        """Return why the source may not delete a node, by itself or in a cascade, or None if it may."""
        if not self._is_own(node_id):
            return f"does not belong to {self._context.source}"
        node = self._context.destination.nodes.get(node_id)
        is_mapped = node is not None and node.kind in self._context.mapping.kinds
        if node_id in skipped or (is_mapped and node_id not in self._dropped):
            return "may still be in the source"
        if self._is_adopted(node_id) and node_id not in self._replaced:
            return "was adopted (see --prune-adopted)"
        return None

    def _is_own(self, node_id: str) -> bool:
        """Return whether this source was the last to map a node."""
        claims = self._context.claims
        return not claims.list_other_claimants(node_id) and claims.get_last_claimant(node_id) == self._context.source

    def _is_adopted(self, node_id: str) -> bool:
        """Return whether a node existed before a source mapped it, unless the options treat such nodes as any other."""
        state = self._context.claims.get(node_id)
        return state is not None and state.created_by is None and not self._context.options.prune_adopted
