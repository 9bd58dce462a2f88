"""The graph of a plan's operations, which gives each its tier (ADR 0007).

A write follows the creates and renames of the peers that it names, and whatever must release something for it. If
writes wait for each other, one of them is split: its main operation leaves a field out, and a later *step* writes it.

For example, a new device has a primary address, which is on a new interface, which is on that device. Of the three
references, only the primary address is optional, so it moves to a step::

    tier 0   create the device, without the address
    tier 1   create the interface                     waits for the device
    tier 2   create the address                       waits for the interface
    tier 3   step: set the device's primary address   waits for the device and the address

If devices a and b swap their unique serial numbers, the main operation must also release the old value::

    tier 0   set a's serial to null
    tier 1   set b's serial to 1                      waits for a to release 1
    tier 2   step: set a's serial to 2                waits for b to release 2

A key cannot be null, so one of two objects that swap their names gets a *temporary rename* before its update. The plan
format calls that a step too, and one write can have both. Their ids differ, because an id depends on the object's name.

Start with :func:`order_operations`. It adds an edge for each "waits for", and ``tiers`` sorts the graph. An edge
belongs to the field that needs it. It is *optional* if that field can be *deferred*, which means moved to a step. It is
*soft* if the order is only a preference. To break a cycle, ``tiers`` drops soft edges, or else picks a field to defer.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, replace

from ledger.plan.describe import is_reference
from ledger.plan.model import PlannedOperation
from ledger.plan.values import check_value
from producers.planner.deletes import DeletePlan
from producers.planner.dependencies import Dependencies, Dependency, UniqueValue, UniqueValues
from producers.planner.diff import RecordedDelete, build_operation
from producers.planner.extract.records import ObjectRef
from producers.planner.model import Context, Draft, Matches, Need
from producers.planner.tiers import Edge, Graph, Tiers, assign_tiers, follow_positions


@dataclass(frozen=True, slots=True)
class Ordering:
    """Either all operations with their tiers and needs, or the drafts of each cycle that no step can break."""

    operations: Sequence[PlannedOperation] = ()
    needs: Sequence[Need] = ()
    cycles: Sequence[Sequence[Draft]] = ()


class _OperationGraph:
    """Operations and what they wait for. The vertices are operation ids.

    Attributes:
        edges: The edges from each vertex to those that must come first.
        operations: The operation of each vertex, except for executed deletes, which stay in their ``DeletePlan``.
        drafts: The draft of each vertex that is a write. A draft appears again for its step and its temporary rename.
    """

    def __init__(self) -> None:
        self.edges: Graph = {}
        self.operations: dict[str, PlannedOperation] = {}
        self.drafts: dict[str, Draft] = {}

    def put(self, draft: Draft, operation: PlannedOperation, edges: list[Edge]) -> None:
        """Add or replace an operation of a draft, with all its edges."""
        self.edges[operation.operation_id] = edges
        self.operations[operation.operation_id] = operation
        self.drafts[operation.operation_id] = draft

    def list_drafts(self, vertices: Sequence[str]) -> list[Draft]:
        """Return the drafts of some vertices, in order and without repeats."""
        return list(dict.fromkeys(self.drafts[vertex] for vertex in vertices if vertex in self.drafts))


def order_operations(
    context: Context,
    matches: Matches,
    drafts: Sequence[Draft],
    dependencies: Dependencies,
    recorded: Sequence[RecordedDelete],
    pruned: DeletePlan,
) -> Ordering:
    """Give a tier to every write, step and delete, or return the cycles that prevent it.

    ``recorded`` are the deletes that are only recorded, and ``pruned`` those that are executed.
    """
    graph = _WriteGraphBuilder(context, matches, drafts, dependencies).build()
    _add_temporary_keys(context, dependencies, graph)
    _add_recorded_deletes(graph, recorded)
    _add_awaited_deletes(graph, dependencies, pruned)

    kind_order = context.mapping.order  # Empty unless the configuration has an ``order:``.
    positions = _find_positions(graph, kind_order)
    deferred_by_order = _apply_explicit_order(graph, positions)

    result = assign_tiers(graph.edges, deferred_by_order)
    if result.deferred and not result.cycles:
        _add_steps(context, dependencies, graph, result, pruned)
        result = assign_tiers(graph.edges)
    if result.cycles:
        return Ordering(cycles=[graph.list_drafts(cycle) for cycle in result.cycles])

    tiers = follow_positions(graph.edges, result.tiers, positions, len(kind_order)) if positions else result.tiers
    return Ordering(_list_operations(graph, tiers, pruned), _list_needs(graph, pruned))


def _list_needs(graph: _OperationGraph, pruned: DeletePlan) -> list[Need]:
    needs = pruned.list_needs()
    for vertex, edges in graph.edges.items():
        needs += [Need(vertex, edge.target) for edge in edges if edge.hard]
    return needs


def _list_operations(graph: _OperationGraph, tiers: Mapping[str, int], pruned: DeletePlan) -> list[PlannedOperation]:
    # The deletes that no write waits for go last, so that a run that stops has deleted as little as possible.
    first_free_tier = max(tiers.values(), default=-1) + 1
    final_tiers = dict(tiers)
    for operation in pruned.operations:
        final_tiers.setdefault(operation.operation_id, first_free_tier + operation.tier)
    operations = [*graph.operations.values(), *pruned.operations]
    return [item.model_copy(update={"tier": final_tiers[item.operation_id]}) for item in operations]


# Writes


class _WriteGraphBuilder:
    """Builds the first graph, which has one vertex for each draft."""

    def __init__(self, context: Context, matches: Matches, drafts: Sequence[Draft], dependencies: Dependencies) -> None:
        self._context = context
        self._matches = matches
        self._dependencies = dependencies
        self._drafts = drafts
        self._drafts_by_object = {draft.desired.id: draft for draft in drafts}
        self._renames = {draft.desired.id: draft for draft in drafts if self._is_rename(draft)}

    def build(self) -> _OperationGraph:
        """Return the drafts with the edges between them."""
        graph = _OperationGraph()
        for draft in self._drafts:
            graph.put(draft, draft.operation, self._build_edges(draft))
        return graph

    def _is_rename(self, draft: Draft) -> bool:
        identifiers = self._context.mapping.kinds[draft.row.kind].identifiers
        return draft.node is not None and any(name in identifiers for name in draft.changed)

    def _build_edges(self, draft: Draft) -> list[Edge]:
        """Return an edge to each write that a draft must follow, and a soft edge to each that it had better follow."""
        prerequisites = list(self._dependencies.releases.get(draft, ()))
        edges = []
        for name, pointers in draft.links.items():
            for pointer in pointers:
                peer = self._drafts_by_object.get(pointer.id)
                if peer is None:
                    continue
                if peer.node is None:
                    prerequisites.append(Dependency(name, peer))
                else:
                    # An existing peer can be linked at any time. Updating it first only makes the plan easier to read.
                    edges.append(Edge(peer.operation_id, name, hard=False))
            if self._renames:  # Most plans have none, so save the search.
                renames = self._iter_renames(draft.desired.peers[name])
                prerequisites += [Dependency(name, rename) for rename in renames]
        identifiers = self._context.mapping.kinds[draft.row.kind].identifiers
        waiting_fields = {item.field for item in prerequisites}.difference(identifiers)
        deferrable = {name for name in waiting_fields if self._dependencies.can_defer(draft, name)}
        edges += [Edge(earlier.operation_id, name, optional=name in deferrable) for name, earlier in prerequisites]
        return edges

    def _iter_renames(self, refs: Collection[ObjectRef]) -> Iterator[Draft]:
        """Yield the renames without which the writer would not find some peers: their own, and those of parents."""
        for ref in refs:
            if rename := self._renames.get(self._matches.get_id(ref)):
                yield rename
            for part in ref.identity.values():
                items = part if isinstance(part, list) else [part]
                yield from self._iter_renames([ObjectRef.from_json(item) for item in items if is_reference(item)])


# Keys that are swapped


def _add_temporary_keys(context: Context, dependencies: Dependencies, graph: _OperationGraph) -> None:
    """Break each cycle of renames with a temporary rename that moves one of its objects out of the way.

    If a and b swap their names, the order becomes: a to a temporary name, b to a, and a's main operation to b.
    """
    # Both are taken before any edge changes, because an object can be in several cycles.
    key_edges, other_edges = _partition_edges(context, dependencies, graph)
    for cycle in assign_tiers(key_edges).cycles:
        moved, waiting = cycle[0], cycle[-1]  # These are a and b: the last of a cycle waits for the key of the first.
        rename = _build_temporary_rename(context, graph.drafts[moved])
        if rename is None:  # The cycle stays, and is reported.
            continue
        # The temporary name contains a's parents, so it waits for their creates and renames, but not for a's new key.
        parent_edges = [edge for edge in other_edges[moved] if edge.field in rename.identity]
        graph.put(graph.drafts[moved], rename, parent_edges)
        graph.edges[moved].append(Edge(rename.operation_id))

        # It is now the temporary rename that releases a's old key, so b waits for that instead.
        outdated = [edge for edge in key_edges[waiting] if edge.target == moved]
        graph.edges[waiting] = [
            replace(edge, target=rename.operation_id) if edge in outdated else edge for edge in graph.edges[waiting]
        ]


def _partition_edges(context: Context, dependencies: Dependencies, graph: _OperationGraph) -> tuple[Graph, Graph]:
    """Return the edges by which writes wait for the release of a key, and the other edges of those writes."""
    key_edges: Graph = {}
    other_edges: Graph = {}
    for vertex, draft in graph.drafts.items():
        if draft not in dependencies.releases:
            continue
        identifiers = context.mapping.kinds[draft.row.kind].identifiers
        releases = {(name, releaser.operation_id) for name, releaser in dependencies.releases[draft]}
        key_edges[vertex], other_edges[vertex] = [], []
        for edge in graph.edges[vertex]:
            is_key_edge = edge.hard and edge.field in identifiers and (edge.field, edge.target) in releases
            (key_edges if is_key_edge else other_edges)[vertex].append(edge)
    return key_edges, other_edges


def _build_temporary_rename(context: Context, draft: Draft) -> PlannedOperation | None:
    """Return a write that adds the end of the node's id to a text in its new key, or None if the schema allows none."""
    item, ref = draft.desired, draft.row.ref
    changed_attributes = item.values.keys() & set(draft.changed)
    for name in sorted(changed_attributes & ref.identity.keys()):
        attribute = item.kind.attributes[name]
        temporary = f"{item.values[name]}-{item.id[-8:]}"
        if attribute.kind == "Text" and not list(check_value(attribute, temporary)):
            row = replace(draft.row, ref=ObjectRef.build(ref.kind, {**ref.identity, name: temporary}))
            renamed = replace(item.with_field(name, temporary), row=row)
            return build_operation(renamed, (), context.schema, step=1)
    return None


# Deletes


def _add_recorded_deletes(graph: _OperationGraph, deletes: Sequence[RecordedDelete]) -> None:
    """Place each recorded delete after the operations on objects that refer to it, as a person would delete."""
    vertices = {}  # By node id.
    for node, operation in deletes:
        vertices[node.id] = operation.operation_id
        graph.operations[operation.operation_id] = operation
        graph.edges[operation.operation_id] = []
    updates = [(draft.node, draft.operation) for draft in graph.drafts.values() if draft.node is not None]
    for referrer, operation in [*updates, *deletes]:
        for name, peer in referrer.iter_links():
            if peer.id in vertices and peer.id != referrer.id:
                graph.edges[vertices[peer.id]].append(Edge(operation.operation_id, name, hard=False))


def _add_awaited_deletes(graph: _OperationGraph, dependencies: Dependencies, pruned: DeletePlan) -> None:
    """Add the executed deletes that writes wait for, and what those must follow. The others stay out of the graph."""
    awaited: set[str] = set()
    for vertex, draft in graph.drafts.items():
        for node, name in dependencies.awaited_deletes.get(draft, {}).items():
            delete = pruned.removed[node.id]
            graph.edges[vertex].append(Edge(delete, name))
            awaited.add(delete)
    # Prerequisites come earlier in the plan, so one pass backwards finds the indirect ones too.
    for delete, prerequisites in reversed(pruned.prerequisites.items()):
        if delete in awaited:
            graph.edges.setdefault(delete, []).extend(Edge(target) for target in prerequisites)
            awaited |= prerequisites


# An explicit ``order:`` of kinds


def _find_positions(graph: _OperationGraph, order: Sequence[str]) -> dict[str, int]:
    """Return the position of each operation's kind in ``order:``, or nothing if the configuration has none."""
    if not order:
        return {}
    return {vertex: order.index(operation.kind) for vertex, operation in graph.operations.items()}


def _apply_explicit_order(graph: _OperationGraph, positions: Mapping[str, int]) -> dict[str, set[str]]:
    """Keep each create from waiting for the create of a later kind, and return the fields to defer, by vertex.

    An optional reference to a later kind is deferred, and keeps its edge for the step to take over. A mandatory one
    loses its edge and is left to fail when it is applied, because the configuration has asked for exactly this order.
    """
    if not positions:
        return {}
    creates = {vertex for vertex, draft in graph.drafts.items() if draft.node is None}
    deferred: dict[str, set[str]] = {}
    for vertex in creates:
        kept = []
        for edge in graph.edges[vertex]:
            is_to_later_kind = edge.target in creates and positions[edge.target] > positions[vertex]
            if not is_to_later_kind:
                kept.append(edge)
            elif edge.optional:
                kept.append(edge)
                deferred.setdefault(vertex, set()).add(edge.field)
        graph.edges[vertex] = kept
    return deferred


# Steps that write deferred fields


@dataclass(frozen=True, slots=True)
class _Split:
    """A draft as two operations. ``main`` keeps the draft's id, and ``step`` writes the ``deferred`` fields.

    Those in ``left_out`` keep their old value until then. From the others, ``main`` already releases it.
    """

    draft: Draft
    deferred: Set[str]
    left_out: Set[str]
    main: PlannedOperation
    step: PlannedOperation


def _add_steps(
    context: Context, dependencies: Dependencies, graph: _OperationGraph, first_result: Tiers, pruned: DeletePlan
) -> None:
    """Split each draft that has a deferred field. Its step follows the main operation, and takes that field's edges."""
    splits = []
    for vertex in _sort_by_earliest_step(graph, first_result):
        split = _split_draft(context, dependencies, graph.drafts[vertex], first_result.deferred[vertex])
        main_edges = [edge for edge in graph.edges[vertex] if edge.field not in split.deferred]
        step_edges = [edge for edge in graph.edges[vertex] if edge.field in split.deferred]
        graph.put(split.draft, split.main, main_edges)
        graph.put(split.draft, split.step, [Edge(vertex), *step_edges])
        splits.append(split)
    _take_turns_at_null(graph, splits, dependencies.unique_values)
    _make_deletes_follow_steps(graph, splits, pruned)

    # A draft is split only once, so nothing more can be deferred.
    for vertex, edges in graph.edges.items():
        graph.edges[vertex] = [replace(edge, optional=False) if edge.optional else edge for edge in edges]


def _split_draft(context: Context, dependencies: Dependencies, draft: Draft, deferred: Set[str]) -> _Split:
    """Split a draft. The main operation leaves the state in between that ``Dependencies.can_defer`` has checked."""
    interim = draft.desired
    left_out = set()
    for name in deferred:
        if name in draft.desired.values:  # An attribute releases its unique value by becoming null.
            interim = interim.with_field(name, None)
        elif draft.node is not None and (draft.desired.id, name) in dependencies.releasing_ends:
            interim = interim.with_field(name, draft.list_staying_peers(name))
        else:
            left_out.add(name)
    main_fields = [name for name in draft.changed if name not in left_out]
    main = build_operation(interim, main_fields, context.schema)
    step = build_operation(draft.desired, deferred, context.schema, step=1)
    return _Split(draft, deferred, left_out, main, step)


def _take_turns_at_null(graph: _OperationGraph, splits: Sequence[_Split], unique: UniqueValues) -> None:
    """Let only one object at a time have a unique attribute set to null, because to Infrahub two nulls collide.

    If a and b swap their serial numbers, and so do c and d, then c may become null only after the step of a has given
    a its new number. Turns are taken in the order of ``splits``.
    """
    last_steps: dict[UniqueValue, str] = {}  # For each null, the step that ends the latest turn.
    for split in splits:
        cleared = [name for name in split.deferred if name in split.draft.desired.values]
        for null in unique.list_cleared(split.draft, cleared):
            if null in last_steps:
                graph.edges[split.main.operation_id].append(Edge(last_steps[null]))
            last_steps[null] = split.step.operation_id


def _sort_by_earliest_step(graph: _OperationGraph, result: Tiers) -> list[str]:
    """Return the vertices with deferred fields, starting with the one that has the least to wait for.

    This is the order of the turns at null. A turn that starts too early keeps the null while it waits, perhaps for an
    object that needs the null itself. Sorting makes such a cycle rare. One that remains is reported like any other.
    """
    last_awaited_tiers = {}
    for vertex in result.deferred:
        last_awaited_tiers[vertex] = max(result.tiers.get(edge.target, 0) for edge in graph.edges[vertex])
    return sorted(result.deferred, key=lambda vertex: (last_awaited_tiers[vertex], vertex))


def _make_deletes_follow_steps(graph: _OperationGraph, splits: Sequence[_Split], pruned: DeletePlan) -> None:
    """Let a delete that waits for a draft wait for its step too, if the old link may be there until that step."""
    steps = {split.main.operation_id: split.step.operation_id for split in splits if split.left_out}
    for delete, prerequisites in pruned.prerequisites.items():
        if delete in graph.edges:  # The other deletes follow all writes anyway.
            graph.edges[delete] += [Edge(steps[vertex]) for vertex in prerequisites if vertex in steps]
