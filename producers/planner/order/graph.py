"""Order the operations of a plan by building their dependency graph (ADR 0007).

:func:`order_operations` assigns a *tier* to each write and delete. All operations in a tier finish before the next tier
starts. For example, an interface moves from a deleted device to a new device::

    tier 0   create the new device
    tier 1   update the interface     waits for the create, because it refers to the new device
    tier 2   delete the old device    waits for the update, which removes the link to the old device

This module builds the graph, and ``tiers`` sorts it. Each vertex is the id of an operation. Each edge means "waits
for", and is labelled with the field that causes the dependency.

To break a cycle, ``tiers`` first drops the *soft* edges, which are only preferences. If that is not enough, ``tiers``
picks a field to *defer*. The ``steps`` module then splits the affected write in two: a main operation, and a later
*step* that writes the deferred field. The graph is then sorted again.

A key field cannot be deferred. If sw1 and sw2 swap their names, ``steps`` adds a *temporary rename* of sw1 before the
graph is sorted. The other device can then take the name sw1. The code calls that device the *key taker*.

The graph is built from three inputs:

* A *draft* is a planned create or update.
* A *recorded* delete is listed in the plan, but is not sent to Infrahub.
* An *executed* delete is sent to Infrahub. The graph includes only the executed deletes that a write must wait for. The
  other executed deletes run last.

The functions in this module never modify a graph that is passed to them.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from ledger.plan.describe import is_reference
from ledger.plan.model import PlannedOperation
from ledger.plan.split import find_reachable
from producers.planner.deletes.plan import DeletePlan
from producers.planner.extract.records import ObjectRef
from producers.planner.model import Dependency, Draft, Matches, PlanningContext
from producers.planner.order.steps import (
    Split,
    TemporaryRename,
    can_defer,
    find_temporary_renames,
    list_key_edges,
    split_draft,
)
from producers.planner.order.tiers import Edge, Graph, assign_tiers, follow_positions
from producers.planner.writes.diff import RecordedDelete
from producers.planner.writes.operations import list_operation_dependencies
from producers.planner.writes.preconditions import AwaitedWrite, Preconditions
from producers.planner.writes.unique import UniqueValue

_Operations = dict[str, PlannedOperation]


@dataclass(frozen=True, slots=True)
class Ordering:
    """Either all operations with their tiers and dependencies, or the drafts of each cycle that cannot be broken."""

    operations: Sequence[PlannedOperation] = ()
    dependencies: Sequence[Dependency] = ()
    cycles: Sequence[Sequence[Draft]] = ()


class _OperationGraph(NamedTuple):
    """Some operations and their edges. Both have the same keys, which are the vertices."""

    operations: _Operations
    edges: Graph


def order_operations(
    context: PlanningContext,
    matches: Matches,
    drafts: Sequence[Draft],
    preconditions: Preconditions,
    recorded: Sequence[RecordedDelete],
    delete_plan: DeletePlan,
) -> Ordering:
    """Give a tier to every write and delete, or return the cycles that prevent it.

    ``delete_plan`` has the executed deletes, and must include every delete that the ``drafts`` wait for.
    """
    writes = _WriteGraphBuilder(context, matches, drafts, preconditions, delete_plan).build()
    merged = _merge(writes, _build_recorded_deletes(drafts, recorded), _build_awaited_deletes(writes, delete_plan))
    positions = _find_positions(merged, context.mapping.order)
    graph, deferred_by_order = _apply_kind_order(merged, positions)

    result = assign_tiers(graph.edges, deferred_by_order)
    if result.deferred and not result.cycles:
        to_split = [draft for draft in drafts if draft.operation_id in result.deferred]
        splits = [
            split_draft(context, matches, preconditions, draft, result.deferred[draft.operation_id])
            for draft in to_split
        ]
        graph = _add_steps(graph, result.tiers, splits, delete_plan)
        result = assign_tiers(graph.edges)
    if result.cycles:
        return Ordering(cycles=_list_cycle_drafts(result.cycles, graph, drafts))

    tiers = result.tiers
    if positions:
        tiers = follow_positions(graph.edges, tiers, positions, len(context.mapping.order))
    return Ordering(_set_tiers(graph, delete_plan, tiers), _list_dependencies(graph, delete_plan))


def _merge(*graphs: _OperationGraph) -> _OperationGraph:
    merged = _OperationGraph({}, {})
    for graph in graphs:
        merged.operations.update(graph.operations)
        merged.edges.update(graph.edges)
    return merged


# Writes


class _WriteGraphBuilder:
    """Finds what each write waits for."""

    def __init__(
        self,
        context: PlanningContext,
        matches: Matches,
        drafts: Sequence[Draft],
        preconditions: Preconditions,
        delete_plan: DeletePlan,
    ) -> None:
        self._context = context
        self._matches = matches
        self._preconditions = preconditions
        self._delete_plan = delete_plan
        self._drafts = {draft.desired.id: draft for draft in drafts}
        self._renamed = {draft.desired.id: draft for draft in drafts if _changes_key(context, draft)}

    def build(self) -> _OperationGraph:
        """Return the drafts and the temporary renames. Their edges lead to each other and to executed deletes."""
        drafts = list(self._drafts.values())
        operations: _Operations = {draft.operation_id: draft.operation for draft in drafts}
        edges: Graph = {draft.operation_id: self._list_edges(draft) for draft in drafts}
        for rename in find_temporary_renames(self._context, self._preconditions, drafts):
            vertex, key_taker = rename.operation.operation_id, rename.key_taker.operation_id
            operations[vertex] = rename.operation
            edges[vertex] = self._list_temporary_rename_edges(rename)
            edges[rename.draft.operation_id].append(Edge(vertex))  # The final name follows the temporary one.
            edges[key_taker] = [self._redirect_key_edge(edge, rename) for edge in edges[key_taker]]
        return _OperationGraph(operations, edges)

    def _list_edges(self, draft: Draft) -> list[Edge]:
        """Return a draft's edges: ordinary edges for the required order, and soft edges for the preferred order."""
        awaited = list(self._preconditions.awaited_writes.get(draft, ()))  # They release what the draft takes.
        if self._renamed:  # Most plans rename nothing, so save the search.
            awaited += self._list_peer_renames(draft)
        soft_edges = []
        for name, peer in self._iter_written_peers(draft):
            if peer.node is None:  # A new peer must be created first.
                awaited.append(AwaitedWrite(name, peer))
            else:  # An existing one can be linked at any time. Updating it first only makes the plan easier to read.
                soft_edges.append(Edge(peer.operation_id, name, soft=True))

        waiting_fields = {write.field for write in awaited}
        deferrable = {name for name in waiting_fields if can_defer(self._context, self._preconditions, draft, name)}
        write_edges = [Edge(earlier.operation_id, name, deferrable=name in deferrable) for name, earlier in awaited]
        return [*write_edges, *self._list_delete_edges(draft), *soft_edges]

    def _iter_written_peers(self, draft: Draft) -> Iterator[tuple[str, Draft]]:
        for name, peers in draft.links.items():
            for peer in peers:
                if peer.id in self._drafts:
                    yield name, self._drafts[peer.id]

    def _list_peer_renames(self, draft: Draft) -> list[AwaitedWrite]:
        peers = draft.desired.peers
        return [AwaitedWrite(name, rename) for name in draft.links for rename in self._iter_renamed(peers[name])]

    def _list_delete_edges(self, draft: Draft) -> list[Edge]:
        awaited = self._preconditions.awaited_deletes.get(draft, {})
        return [Edge(self._delete_plan.removed[node.id], name) for node, name in awaited.items()]

    def _iter_renamed(self, refs: Collection[ObjectRef]) -> Iterator[Draft]:
        """Yield the renames of some peers and of their parents. The writer finds the peers only after these renames."""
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
        identity_edges = [edge for edge in self._list_edges(rename.draft) if edge.field in rename.operation.identity]
        parent_edges = [edge for edge in identity_edges if not self._waits_for_key(rename.draft, edge)]
        return [*parent_edges, *self._list_delete_edges(rename.draft)]

    def _redirect_key_edge(self, edge: Edge, rename: TemporaryRename) -> Edge:
        """Let the key taker wait for the temporary rename instead of the draft, because that releases the old key."""
        if edge.target == rename.draft.operation_id and self._waits_for_key(rename.key_taker, edge):
            return replace(edge, target=rename.operation.operation_id)
        return edge

    def _waits_for_key(self, draft: Draft, edge: Edge) -> bool:
        key_edges = list_key_edges(self._context, self._preconditions, draft)
        return not edge.soft and any(edge.field == key.field and edge.target == key.target for key in key_edges)


def _changes_key(context: PlanningContext, draft: Draft) -> bool:
    identifiers = context.mapping.kinds[draft.row.kind].identifiers
    return draft.node is not None and any(name in identifiers for name in draft.changed)


# Deletes


def _build_recorded_deletes(drafts: Sequence[Draft], recorded: Sequence[RecordedDelete]) -> _OperationGraph:
    """Place each recorded delete after the operations on its referrers, in the order that a person would use."""
    vertices = {delete.node.id: delete.operation.operation_id for delete in recorded}
    edges: Graph = {vertex: [] for vertex in vertices.values()}
    updates = [(draft.node, draft.operation) for draft in drafts if draft.node is not None]
    for referrer, operation in [*updates, *recorded]:  # A recorded delete is such a pair too.
        for name, peer in referrer.iter_links():
            if peer.id in vertices and peer.id != referrer.id:
                edges[vertices[peer.id]].append(Edge(operation.operation_id, name, soft=True))
    return _OperationGraph({delete.operation.operation_id: delete.operation for delete in recorded}, edges)


def _build_awaited_deletes(writes: _OperationGraph, delete_plan: DeletePlan) -> _OperationGraph:
    """Return the executed deletes that a write waits for, directly or not. The others stay out of the graph."""
    targets = {edge.target for edges in writes.edges.values() for edge in edges}
    awaited = find_reachable(delete_plan.prerequisites, targets & delete_plan.prerequisites.keys())
    operations: _Operations = {
        item.operation_id: item for item in delete_plan.operations if item.operation_id in awaited
    }
    edges = {vertex: [Edge(earlier) for earlier in delete_plan.prerequisites[vertex]] for vertex in operations}
    return _OperationGraph(operations, edges)


# An explicit ``order:`` of kinds


def _find_positions(graph: _OperationGraph, kind_order: Sequence[str]) -> dict[str, int]:
    """Return the position of each vertex's kind. Executed deletes and later steps have none, and follow all kinds."""
    if not kind_order:
        return {}
    operations = graph.operations.items()
    return {vertex: kind_order.index(item.kind) for vertex, item in operations if not item.is_executed_delete}


def _apply_kind_order(
    graph: _OperationGraph, positions: Mapping[str, int]
) -> tuple[_OperationGraph, dict[str, set[str]]]:
    """Return a graph in which no create must wait for the create of a later kind, and the fields to defer, by vertex.

    An optional reference to a later kind is deferred, and keeps its edge for the step to take over. A mandatory one
    loses its edge and is left to fail when it is applied, because the configuration has asked for exactly this order.
    """
    if not positions:
        return graph, {}
    creates = {vertex for vertex, operation in graph.operations.items() if operation.action == "create"}
    kept_edges: Graph = {vertex: [] for vertex in creates}
    deferred: dict[str, set[str]] = {}
    for vertex in creates:
        for edge in graph.edges[vertex]:
            is_to_later_kind = edge.target in creates and positions[edge.target] > positions[vertex]
            if not is_to_later_kind:
                kept_edges[vertex].append(edge)
            elif edge.deferrable:
                kept_edges[vertex].append(edge)
                deferred.setdefault(vertex, set()).add(edge.field)
    return _OperationGraph(graph.operations, graph.edges | kept_edges), deferred


# Steps


def _add_steps(
    unsplit: _OperationGraph, tiers: Mapping[str, int], splits: Sequence[Split], delete_plan: DeletePlan
) -> _OperationGraph:
    """Return a graph in which each step follows its main operation, and takes over the edges of its fields.

    A main operation has the id of its draft, and so replaces it. ``tiers`` ignore the edges of the deferred fields.
    """
    operations = dict(unsplit.operations)
    edges = {vertex: _forbid_deferring(old) for vertex, old in unsplit.edges.items()}  # A draft is split only once.
    null_edges = _find_edges_between_nulls(unsplit.edges, tiers, splits)
    for split in splits:
        main, step = split.main.operation_id, split.step.operation_id
        operations[main], operations[step] = split.main, split.step
        edges[step] = [Edge(main), *(edge for edge in edges[main] if edge.field in split.deferred)]
        edges[main] = [edge for edge in edges[main] if edge.field not in split.deferred] + null_edges[main]

    # A delete that waits for a draft must wait for its step too, if the old links stay until then.
    steps: dict[str, str] = {
        split.main.operation_id: split.step.operation_id for split in splits if split.keeps_old_links
    }
    for delete in delete_plan.prerequisites.keys() & edges.keys():  # The other deletes follow all writes anyway.
        edges[delete] += [Edge(steps[main]) for main in delete_plan.prerequisites[delete] if main in steps]
    return _OperationGraph(operations, edges)


def _forbid_deferring(edges: Sequence[Edge]) -> list[Edge]:
    return [replace(edge, deferrable=False) if edge.deferrable else edge for edge in edges]


def _find_edges_between_nulls(unsplit: Graph, tiers: Mapping[str, int], splits: Sequence[Split]) -> Graph:
    """Return the edges by which the main operations take turns at setting a unique attribute to null.

    Two nulls violate uniqueness. If sw1 and sw2 swap their serial numbers, and so do sw3 and sw4, then the serial of
    sw3 may become null only after a step has given sw1 its new number.
    """

    # The draft with the earliest dependencies goes first. A draft that starts too early keeps the null while it waits,
    # perhaps for an object that also needs the null. Sorting makes such cycles rare, and any remaining cycle is
    # reported.
    def rank(split: Split) -> tuple[int, str]:
        vertex = split.main.operation_id
        return max((tiers.get(edge.target, 0) for edge in unsplit[vertex]), default=0), vertex

    edges: Graph = {}
    last_steps: dict[UniqueValue, str] = {}  # For each null, the step that ends the latest turn.
    for split in sorted(splits, key=rank):
        edges[split.main.operation_id] = [Edge(last_steps[null]) for null in split.null_values if null in last_steps]
        last_steps.update(dict.fromkeys(split.null_values, split.step.operation_id))
    return edges


# The result


def _list_cycle_drafts(
    cycles: Sequence[Sequence[str]], graph: _OperationGraph, drafts: Sequence[Draft]
) -> list[list[Draft]]:
    """Return the drafts along each cycle, without repeats. All operations of one draft have the same ``target``."""
    drafts_by_target = {draft.operation.target: draft for draft in drafts}
    found = []
    for cycle in cycles:
        targets = dict.fromkeys(graph.operations[vertex].target for vertex in cycle)
        found.append([drafts_by_target[target] for target in targets if target in drafts_by_target])  # Not deletes.
    return found


def _set_tiers(graph: _OperationGraph, delete_plan: DeletePlan, tiers: Mapping[str, int]) -> list[PlannedOperation]:
    # The deletes that no write waits for go last, so that a run that stops has deleted as little as possible.
    first_free_tier = max(tiers.values(), default=-1) + 1
    final_tiers: dict[str, int] = {item.operation_id: first_free_tier + item.tier for item in delete_plan.operations}
    final_tiers.update(tiers)
    operations = [item for item in graph.operations.values() if not item.is_executed_delete]
    operations += delete_plan.operations
    return [item.model_copy(update={"tier": final_tiers[item.operation_id]}) for item in operations]


def _list_dependencies(graph: _OperationGraph, delete_plan: DeletePlan) -> list[Dependency]:
    awaited = {vertex: [edge.target for edge in edges if not edge.soft] for vertex, edges in graph.edges.items()}
    return [*delete_plan.dependencies, *list_operation_dependencies(graph.operations.values(), awaited)]
