"""The order of a plan's operations (ADR 0007).

:func:`order_operations` takes the writes and deletes of a plan, and gives each a *tier*. All operations of a tier run
before those of the next. For example, an interface moves from a deleted device to a new one::

    tier 0   create the new device
    tier 1   update the interface     waits for the create, because it names that device
    tier 2   delete the old device    waits for the update, which unlinks it

This module builds a graph, and ``tiers`` sorts it. Each vertex is the id of an operation, and each edge means "waits
for". An edge belongs to the field that needs it. To break a cycle, ``tiers`` drops *soft* edges, which are only
preferences, or else picks a field to *defer*. ``steps`` then splits that write into a main operation and a later *step*
that writes the field, and the graph is sorted once more.

A *draft* is a planned create or update. A *recorded* delete is only a note in the plan, unlike an *executed* one.
No function here changes the graph that it is given.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from ledger.plan.describe import is_reference
from ledger.plan.model import PlannedOperation
from ledger.plan.split import find_reachable
from producers.planner.diff import RecordedDelete
from producers.planner.extract.records import ObjectRef
from producers.planner.model import Context, Draft, Matches, Need
from producers.planner.order.deletes import DeletePlan
from producers.planner.order.dependencies import AwaitedWrite, Dependencies
from producers.planner.order.steps import (
    Split,
    TemporaryRename,
    can_defer,
    find_temporary_renames,
    list_key_edges,
    split_draft,
)
from producers.planner.order.tiers import Edge, Graph, assign_tiers, follow_positions
from producers.planner.order.unique import UniqueValue


@dataclass(frozen=True, slots=True)
class Ordering:
    """Either all operations with their tiers and needs, or the drafts of each cycle that cannot be broken."""

    operations: Sequence[PlannedOperation] = ()
    needs: Sequence[Need] = ()
    cycles: Sequence[Sequence[Draft]] = ()


def order_operations(
    context: Context,
    matches: Matches,
    drafts: Sequence[Draft],
    dependencies: Dependencies,
    recorded: Sequence[RecordedDelete],
    executed: DeletePlan,
) -> Ordering:
    """Give a tier to every write and delete, or return the cycles that prevent it.

    ``executed`` must have every delete that one of the ``drafts`` waits for.
    """
    renames = find_temporary_renames(context, dependencies, drafts)
    operations = {draft.operation_id: draft.operation for draft in drafts}  # By vertex, without the executed deletes.
    operations |= {rename.operation.operation_id: rename.operation for rename in renames}
    operations |= {delete.operation.operation_id: delete.operation for delete in recorded}

    graph = _WriteEdges(context, matches, drafts, dependencies, executed).build_graph(renames)
    graph |= _build_recorded_delete_graph(drafts, recorded)
    graph |= _build_awaited_delete_graph(drafts, dependencies, executed)

    # An ``order:`` in the configuration gives positions to these operations. Steps and executed deletes come after.
    kind_order = context.mapping.order
    positions = {vertex: kind_order.index(item.kind) for vertex, item in operations.items()} if kind_order else {}
    graph, deferred_by_order = _apply_kind_order(graph, drafts, positions)

    result = assign_tiers(graph, deferred_by_order)
    if result.deferred and not result.cycles:
        to_split = [draft for draft in drafts if draft.operation_id in result.deferred]
        splits = [split_draft(context, dependencies, draft, result.deferred[draft.operation_id]) for draft in to_split]
        operations |= {split.main.operation_id: split.main for split in splits}
        operations |= {split.step.operation_id: split.step for split in splits}
        graph = _add_steps(graph, result.tiers, splits, executed)
        result = assign_tiers(graph)
    if result.cycles:
        return Ordering(cycles=_list_cycle_drafts(result.cycles, operations, drafts))

    tiers = follow_positions(graph, result.tiers, positions, len(kind_order)) if positions else result.tiers
    return Ordering(_set_tiers(operations.values(), executed, tiers), _list_needs(graph, executed))


# Writes


class _WriteEdges:
    """Finds what each write waits for."""

    def __init__(
        self,
        context: Context,
        matches: Matches,
        drafts: Sequence[Draft],
        dependencies: Dependencies,
        executed: DeletePlan,
    ) -> None:
        self._context = context
        self._matches = matches
        self._dependencies = dependencies
        self._executed = executed
        self._drafts = {draft.desired.id: draft for draft in drafts}
        self._renamed = {draft.desired.id: draft for draft in drafts if _changes_key(context, draft)}

    def build_graph(self, temporary_renames: Sequence[TemporaryRename]) -> Graph:
        """Return the edges of every draft and every temporary rename."""
        graph = {draft.operation_id: self._list_edges(draft) for draft in self._drafts.values()}
        for rename in temporary_renames:
            vertex = rename.operation.operation_id
            graph[vertex] = self._list_temporary_rename_edges(rename)
            graph[rename.draft.operation_id].append(Edge(vertex))
            successor = rename.successor.operation_id
            graph[successor] = [self._redirect_key_edge(edge, rename) for edge in graph[successor]]
        return graph

    def _list_edges(self, draft: Draft) -> list[Edge]:
        """Return an edge to each operation that a draft must follow, and a soft one to each that it should follow."""
        awaited = list(self._dependencies.awaited_writes.get(draft, ()))
        edges = self._list_delete_edges(draft)
        for name, pointers in draft.links.items():
            written_peers = [self._drafts[pointer.id] for pointer in pointers if pointer.id in self._drafts]
            for peer in written_peers:
                if peer.node is None:
                    awaited.append(AwaitedWrite(name, peer))
                else:
                    # An existing peer can be linked at any time. Updating it first only makes the plan easier to read.
                    edges.append(Edge(peer.operation_id, name, soft=True))
            if self._renamed:  # Most plans rename nothing, so save the search.
                awaited += [AwaitedWrite(name, peer) for peer in self._iter_renamed(draft.desired.peers[name])]
        waiting_fields = {write.field for write in awaited}
        deferrable = {name for name in waiting_fields if can_defer(self._context, self._dependencies, draft, name)}
        edges += [Edge(earlier.operation_id, name, deferrable=name in deferrable) for name, earlier in awaited]
        return edges

    def _list_delete_edges(self, draft: Draft) -> list[Edge]:
        awaited = self._dependencies.awaited_deletes.get(draft, {})
        return [Edge(self._executed.removed[node.id], name) for node, name in awaited.items()]

    def _iter_renamed(self, refs: Collection[ObjectRef]) -> Iterator[Draft]:
        """Yield the renames without which the writer would not find some peers: their own, and those of parents."""
        for ref in refs:
            if draft := self._renamed.get(self._matches.get_id(ref)):
                yield draft
            for part in ref.identity.values():
                items = part if isinstance(part, list) else [part]
                yield from self._iter_renamed([ObjectRef.from_json(item) for item in items if is_reference(item)])

    def _list_temporary_rename_edges(self, rename: TemporaryRename) -> list[Edge]:
        """Return the edges to the new parents, which the temporary name contains, and to the draft's deletes.

        Unlike the draft, a temporary rename does not wait for the release of the new key.
        """
        key_edges = list_key_edges(self._context, self._dependencies, rename.draft)
        identity_edges = [edge for edge in self._list_edges(rename.draft) if edge.field in rename.operation.identity]
        parent_edges = [edge for edge in identity_edges if edge not in key_edges]
        return [*parent_edges, *self._list_delete_edges(rename.draft)]

    def _redirect_key_edge(self, edge: Edge, rename: TemporaryRename) -> Edge:
        """Let the successor wait for the temporary rename instead of the draft, because that releases the old key."""
        key_edges = list_key_edges(self._context, self._dependencies, rename.successor)
        if edge in key_edges and edge.target == rename.draft.operation_id:
            return replace(edge, target=rename.operation.operation_id)
        return edge


def _changes_key(context: Context, draft: Draft) -> bool:
    identifiers = context.mapping.kinds[draft.row.kind].identifiers
    return draft.node is not None and any(name in identifiers for name in draft.changed)


# Deletes


def _build_recorded_delete_graph(drafts: Sequence[Draft], recorded: Sequence[RecordedDelete]) -> Graph:
    """Place each recorded delete after the operations on objects that refer to it, as a person would delete."""
    vertices = {delete.node.id: delete.operation.operation_id for delete in recorded}
    graph: Graph = {vertex: [] for vertex in vertices.values()}
    updates = [(draft.node, draft.operation) for draft in drafts if draft.node is not None]
    for referrer, operation in [*updates, *recorded]:
        for name, peer in referrer.iter_links():
            if peer.id in vertices and peer.id != referrer.id:
                graph[vertices[peer.id]].append(Edge(operation.operation_id, name, soft=True))
    return graph


def _build_awaited_delete_graph(drafts: Sequence[Draft], dependencies: Dependencies, executed: DeletePlan) -> Graph:
    """Return the executed deletes that a write waits for, directly or not. The others stay out of the graph."""
    awaited: list[str] = []
    for draft in drafts:
        awaited += [executed.removed[node.id] for node in dependencies.awaited_deletes.get(draft, ())]
    reachable = find_reachable(executed.prerequisites, awaited)
    graph = {}
    for delete, prerequisites in executed.prerequisites.items():
        if delete in reachable:
            graph[delete] = [Edge(prerequisite) for prerequisite in prerequisites]
    return graph


# An explicit ``order:`` of kinds


def _apply_kind_order(
    graph: Graph, drafts: Sequence[Draft], positions: Mapping[str, int]
) -> tuple[Graph, dict[str, set[str]]]:
    """Return a graph in which no create must wait for the create of a later kind, and the fields to defer, by vertex.

    An optional reference to a later kind is deferred, and keeps its edge for the step to take over. A mandatory one
    loses its edge and is left to fail when it is applied, because the configuration has asked for exactly this order.
    """
    if not positions:
        return graph, {}
    creates = {draft.operation_id for draft in drafts if draft.node is None}
    kept_edges: Graph = {vertex: [] for vertex in creates}
    deferred: dict[str, set[str]] = {}
    for vertex in creates:
        for edge in graph[vertex]:
            is_to_later_kind = edge.target in creates and positions[edge.target] > positions[vertex]
            if not is_to_later_kind:
                kept_edges[vertex].append(edge)
            elif edge.deferrable:
                kept_edges[vertex].append(edge)
                deferred.setdefault(vertex, set()).add(edge.field)
    return graph | kept_edges, deferred


# Steps


def _add_steps(graph: Graph, tiers: Mapping[str, int], splits: Sequence[Split], executed: DeletePlan) -> Graph:
    """Return a graph in which each step follows its main operation, and takes over the edges of its fields.

    ``tiers`` are those of ``graph`` without the edges of the deferred fields.
    """
    extended: Graph = {}
    for vertex, edges in graph.items():  # A draft is split only once, so nothing more can be deferred.
        extended[vertex] = [replace(edge, deferrable=False) if edge.deferrable else edge for edge in edges]
    for split in splits:
        main, step = split.main.operation_id, split.step.operation_id
        extended[step] = [Edge(main), *(edge for edge in extended[main] if edge.field in split.deferred)]
        extended[main] = [edge for edge in extended[main] if edge.field not in split.deferred]
    for vertex, edge in [*_iter_turns_at_null(graph, tiers, splits), *_iter_late_unlinks(graph, splits, executed)]:
        extended[vertex].append(edge)
    return extended


def _iter_turns_at_null(graph: Graph, tiers: Mapping[str, int], splits: Sequence[Split]) -> Iterator[tuple[str, Edge]]:
    """Yield the edges that let only one object at a time have a unique attribute set to null, as two nulls collide.

    If a and b swap their serial numbers, and so do c and d, then c may become null only after the step of a has given
    a its new number.
    """

    # The draft with the least to wait for goes first. One that starts too early keeps the null while it waits, perhaps
    # for an object that needs the null itself. Sorting makes such a cycle rare. One that remains is reported.
    def rank(split: Split) -> tuple[int, str]:
        vertex = split.main.operation_id
        return max(tiers.get(edge.target, 0) for edge in graph[vertex]), vertex

    last_steps: dict[UniqueValue, str] = {}  # For each null, the step that ends the latest turn.
    for split in sorted(splits, key=rank):
        for null in split.null_values:
            if null in last_steps:
                yield split.main.operation_id, Edge(last_steps[null])
            last_steps[null] = split.step.operation_id


def _iter_late_unlinks(graph: Graph, splits: Sequence[Split], executed: DeletePlan) -> Iterator[tuple[str, Edge]]:
    """Yield an edge from each delete that waits for a draft to that draft's step, if old links stay until then."""
    steps = {split.main.operation_id: split.step.operation_id for split in splits if split.keeps_old_links}
    for delete, prerequisites in executed.prerequisites.items():
        if delete in graph:  # The other deletes follow all writes anyway.
            yield from ((delete, Edge(steps[vertex])) for vertex in prerequisites if vertex in steps)


# The result


def _list_cycle_drafts(
    cycles: Sequence[Sequence[str]], operations: Mapping[str, PlannedOperation], drafts: Sequence[Draft]
) -> list[list[Draft]]:
    """Return the drafts along each cycle, without repeats. All operations of one draft have the same ``target``."""
    drafts_by_target = {draft.operation.target: draft for draft in drafts}
    found = []
    for cycle in cycles:
        # An executed delete can be part of a cycle, but has no draft.
        targets = [operations[vertex].target for vertex in cycle if vertex in operations]
        found.append([drafts_by_target[target] for target in dict.fromkeys(targets)])
    return found


def _set_tiers(
    operations: Iterable[PlannedOperation], executed: DeletePlan, tiers: Mapping[str, int]
) -> list[PlannedOperation]:
    # The deletes that no write waits for go last, so that a run that stops has deleted as little as possible.
    first_free_tier = max(tiers.values(), default=-1) + 1
    final_tiers = {delete.operation_id: first_free_tier + delete.tier for delete in executed.operations}
    final_tiers.update(tiers)
    all_operations = [*operations, *executed.operations]
    return [item.model_copy(update={"tier": final_tiers[item.operation_id]}) for item in all_operations]


def _list_needs(graph: Graph, executed: DeletePlan) -> list[Need]:
    needs = executed.list_needs()
    for vertex, edges in graph.items():
        needs += [Need(vertex, edge.target) for edge in edges if not edge.soft]
    return needs
