"""Pruning: which of the nodes without a row a sync deletes. ``deletes`` then plans how.

With ``--prune``, these are the objects that the source has dropped. Without it, they are only those of them that a
write *replaces*: it takes their key, a unique value or a peer. A guard holds such deletes for a person.
"""

from __future__ import annotations

from collections.abc import Set
from dataclasses import dataclass

from ledger.infrahub.cascades import DeleteGraph, Link
from ledger.infrahub.objects import PeerPointer
from ledger.plan.holds import Hold
from producers.planner.deletes import DeletePlan, plan_deletes
from producers.planner.dependencies import find_dependencies
from producers.planner.diff import Diff, is_removable
from producers.planner.model import Context, ReadCascades
from producers.planner.problems import Problems
from producers.planner.skipped_nodes import find_skipped_nodes

_ADOPTED = Hold(cause="unconfirmed_delete", reason="it replaces objects that this ledger did not create")


@dataclass(frozen=True, slots=True)
class Prune:
    """What a sync wants to delete. Nodes are given by id.

    Attributes:
        candidates: The nodes to delete, unless something blocks that.
        graph: What deleting them affects, as it was observed.
        replaced: The candidates that must make room for a write.
        removable: All nodes that no row describes or refers to, whoever owns them.
    """

    candidates: Set[str]
    graph: DeleteGraph
    replaced: Set[str] = frozenset()
    removable: Set[str] = frozenset()


def prepare_prune(context: Context, diff: Diff, problems: Problems) -> Prune:
    """Choose the nodes to delete, and read their cascades from the destination.

    One read is enough for all calls of :func:`plan_prune`: rows that are skipped later only take candidates away.
    """
    nothing = Prune(frozenset(), DeleteGraph(context.schema))
    read_cascades = context.read_cascades
    may_delete = context.options.prune_mode or bool(diff.drafts)  # Without a write, nothing is replaced.
    if read_cascades is None or not context.records_deletes or not may_delete:
        return nothing
    removable = {node.id for node in diff.matches.unmatched if is_removable(context, diff.matches, node)}
    if not removable:
        return nothing

    skipped = find_skipped_nodes(context, diff.matches, problems)
    dropped = {node_id for node_id in removable - skipped if _is_own(context, node_id)}
    replaced = _find_replaced(context, diff, dropped, problems)
    replaced |= _find_attached(context, read_cascades, replaced, dropped)
    candidates = set(replaced)
    if context.options.prune_mode:
        candidates.update(node_id for node_id in dropped if not _is_adopted(context, node_id))
    if not candidates:
        return nothing

    for node_id in replaced:
        if _is_adopted(context, node_id):  # Even --prune is no consent to deleting it.
            problems.hold_delete(node_id, _ADOPTED)
    return Prune(candidates, _read_graph(context, read_cascades, candidates), replaced, removable)


def plan_prune(context: Context, diff: Diff, prune: Prune, problems: Problems) -> DeletePlan:
    """Return the deletes, given the rows that are skipped by now."""
    if not prune.candidates:
        return DeletePlan()
    skipped = find_skipped_nodes(context, diff.matches, problems)

    def explain_kept(node_id: str) -> str | None:
        if not _is_own(context, node_id):
            return f"does not belong to {context.source}"
        node = context.destination.nodes.get(node_id)
        is_mapped = node is not None and node.kind in context.mapping.kinds
        if node_id in skipped or (is_mapped and node_id not in prune.removable):
            return "may still be in the source"
        if _is_adopted(context, node_id) and node_id not in prune.replaced:
            return "was adopted (see --prune-adopted)"
        return None

    # A node that a write waits for stays a root, so that the plan reports its delete as blocked.
    roots = (prune.candidates - skipped) | (prune.replaced & diff.matches.displaced)
    return plan_deletes(context, prune.graph, roots, explain_kept, diff.list_planned_drafts(problems))


def _is_own(context: Context, node_id: str) -> bool:
    """Return whether this source was the last to map a node."""
    claims = context.claims
    return not claims.list_other_claimants(node_id) and claims.get_last_claimant(node_id) == context.source


def _is_adopted(context: Context, node_id: str) -> bool:
    """Return whether a node existed before a source mapped it, unless the options treat such nodes as any other."""
    state = context.claims.get(node_id)
    return state is not None and state.created_by is None and not context.options.prune_adopted


# Replacements


def _find_replaced(context: Context, diff: Diff, dropped: Set[str], problems: Problems) -> set[str]:
    """Return the displaced and the ``dropped`` nodes from which a write takes a key, a unique value or a peer."""
    drafts = diff.list_planned_drafts(problems)
    replaced: set[str] = set()
    for draft in drafts:  # A rename that has lost a conflict takes no key, so not every displaced node goes.
        holders = context.destination.find(draft.row.ref)
        replaced.update(node.id for node in holders if node.id in diff.matches.displaced)
    if dropped and drafts:
        # Suppose that all dropped nodes go, and see which of them a write waits for. Errors are reported later.
        dependencies = find_dependencies(context, diff, dropped, Problems())
        for draft in drafts:
            replaced.update(node.id for node in dependencies.awaited_deletes.get(draft, ()))
    return replaced


def _find_attached(context: Context, read_cascades: ReadCascades, replaced: Set[str], dropped: Set[str]) -> set[str]:
    """Return the ``dropped`` nodes that must go with the ``replaced`` ones: their cascades, and what refers to them."""
    attached = set(replaced & dropped)
    added = set(attached)
    while added:
        graph = _read_graph(context, read_cascades, added)
        referrers = {link.holder.id for link in graph.find_references(graph.objects)}
        added = referrers.union(graph.objects).intersection(dropped) - attached
        attached |= added
    return attached


# Cascades


def _read_graph(context: Context, read_cascades: ReadCascades, node_ids: Set[str]) -> DeleteGraph:
    """Read some nodes with their cascades, and without the references that go with them."""
    nodes = context.destination.nodes
    graph = read_cascades([PeerPointer(nodes[node_id].kind, node_id) for node_id in node_ids])
    references = graph.find_references(graph.objects)
    graph.remove_links([link for link in references if _is_made_by_peer(context, graph, link)])
    return graph


def _is_made_by_peer(context: Context, graph: DeleteGraph, link: Link) -> bool:
    """Return whether a reference was made by the row of the object that it refers to, and is of no use without it.

    An interface refers to its cable. If the cable's row has listed its interfaces, they do not block its delete.
    """
    end = graph.get_relationship(link)
    reverse = context.schema.find_reverse(end, link.peer.kind)
    is_required = not end.optional or bool(end.min_count)
    if reverse is None or is_required:
        return False
    is_mapped_on_holder = _is_mapped(context, link.holder.kind, end.name)
    is_mapped_on_peer = _is_mapped(context, link.peer.kind, reverse.name)
    if is_mapped_on_holder or not is_mapped_on_peer:
        return False
    sources: set[str] = set()
    for holder, name, peer in link.list_ends(context.schema):
        if state := context.claims.get(holder.id):
            sources.update(state.list_linking_sources(name, peer.id))
    if sources:
        return sources == {context.source}
    # An earlier pass may have released the link. Only an object that no source knows was surely linked by hand.
    return context.claims.get(link.holder.id) is not None


def _is_mapped(context: Context, kind: str, name: str) -> bool:
    mapped = context.mapping.kinds.get(kind)
    return mapped is not None and name in mapped.fields
