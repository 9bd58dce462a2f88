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

A key cannot be null, so one of two objects that swap their names gets a temporary one, in a step before its update.

Start with :func:`order_operations`. Each of its phases takes a graph and returns a new one.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from enum import Enum, auto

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


@dataclass(frozen=True, slots=True)
class _OperationGraph:
    """Operations and what they wait for. The vertices are operation ids.

    Attributes:
        edges: The edges from each vertex to those that must come first.
        operations: The operation of each vertex, except for executed deletes, which stay in their ``DeletePlan``.
        drafts: The draft of each vertex that is a write or a step.
    """

    edges: Graph
    operations: Mapping[str, PlannedOperation]
    drafts: Mapping[str, Draft]

    def with_edges(self, added: Graph) -> _OperationGraph:
        """Return a copy with more edges. A key of ``added`` that is not a vertex yet becomes one."""
        extended = {vertex: [*self.edges.get(vertex, ()), *edges] for vertex, edges in added.items()}
        return replace(self, edges=self.edges | extended)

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
    """Give a tier to every write, step, recorded delete and executed delete, or return the cycles that prevent it."""
    graph = _WriteGraphBuilder(context, matches, drafts, dependencies).build()
    graph = _add_temporary_keys(context, dependencies, graph)
    graph = _add_recorded_deletes(graph, recorded)
    graph = _add_awaited_deletes(graph, dependencies, pruned)

    positions = _find_positions(graph, context.mapping.order)  # Empty unless the configuration has an ``order:``.
    graph, deferred_by_order = _apply_explicit_order(graph, positions)

    result = assign_tiers(graph.edges, deferred_by_order)
    if result.deferred and not result.cycles:
        splits = _split_drafts(context, dependencies, graph, result)
        graph = _add_steps(graph, splits)
        graph = _add_turns_through_null(graph, splits, dependencies.unique_values)
        graph = _make_deletes_follow_steps(graph, splits, pruned)
        graph = _make_edges_mandatory(graph)  # Defer nothing more: a draft has at most one step.
        result = assign_tiers(graph.edges)
    if result.cycles:
        return Ordering(cycles=[graph.list_drafts(cycle) for cycle in result.cycles])

    tiers = result.tiers
    if positions:
        tiers = follow_positions(graph.edges, tiers, positions, len(context.mapping.order))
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
        return _OperationGraph(
            edges={draft.operation_id: self._build_edges(draft) for draft in self._drafts},
            operations={draft.operation_id: draft.operation for draft in self._drafts},
            drafts={draft.operation_id: draft for draft in self._drafts},
        )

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
            if self._renames:
                renames = self._iter_renames(draft.desired.peers[name])
                prerequisites += [Dependency(name, rename) for rename in renames]
        # An edge is optional if its field can move to a step, which then waits in place of the main operation.
        can_wait = {name: self._can_wait(draft, name) for name in {item.field for item in prerequisites}}
        for name, earlier in prerequisites:
            edges.append(Edge(earlier.operation_id, name, optional=can_wait[name]))
        return edges

    def _can_wait(self, draft: Draft, name: str) -> bool:
        return _find_interim_value(self._context, self._dependencies, draft, name) is not _NoValue.CANNOT_WAIT

    def _iter_renames(self, refs: Collection[ObjectRef]) -> Iterator[Draft]:
        """Yield the renames without which the writer would not find some peers: their own, and those of parents."""
        for ref in refs:
            if rename := self._renames.get(self._matches.get_id(ref)):
                yield rename
            for part in ref.identity.values():
                items = part if isinstance(part, list) else [part]
                yield from self._iter_renames([ObjectRef.from_json(item) for item in items if is_reference(item)])


# Keys that are swapped


def _add_temporary_keys(context: Context, dependencies: Dependencies, graph: _OperationGraph) -> _OperationGraph:
    """Break each cycle of renames with a step that moves one of its objects out of the way.

    If a and b swap their names, the order becomes: a to a temporary name, b to a, and then a's main operation to b.
    """
    key_edges: Graph = {}  # The edges by which a write waits for another to release a key.
    for vertex, draft in graph.drafts.items():
        if draft in dependencies.releases:
            identifiers = context.mapping.kinds[draft.row.kind].identifiers
            key_releases = [item for item in dependencies.releases[draft] if item.field in identifiers]
            key_edges[vertex] = [Edge(releaser.operation_id, name) for name, releaser in key_releases]
    edges, operations, drafts = dict(graph.edges), dict(graph.operations), dict(graph.drafts)
    for cycle in assign_tiers(key_edges).cycles:
        main, waiting = cycle[0], cycle[-1]  # The last one of a cycle waits for the key of the first.
        step = _build_temporary_rename(context, graph.drafts[main])
        if step is None:
            continue
        # The step names the object's parents too, so it follows their creates and renames.
        identity_edges = [edge for edge in graph.edges[main] if edge.field in step.identity]
        edges[step.operation_id] = [edge for edge in identity_edges if edge not in key_edges[main]]
        edges[main] = [*edges[main], Edge(step.operation_id)]
        edges[waiting] = [  # The key is now released by the step.
            replace(edge, target=step.operation_id) if edge.target == main and edge in key_edges[waiting] else edge
            for edge in edges[waiting]
        ]
        operations[step.operation_id] = step
        drafts[step.operation_id] = graph.drafts[main]
    return _OperationGraph(edges, operations, drafts)


def _build_temporary_rename(context: Context, draft: Draft) -> PlannedOperation | None:
    """Return a step that adds the end of the node's id to a text in its new key, or None if the schema allows none."""
    item, ref = draft.desired, draft.row.ref
    for name in sorted(ref.identity.keys() & item.values.keys() & set(draft.changed)):
        attribute = item.kind.attributes[name]
        temporary = f"{item.values[name]}-{item.id[-8:]}"
        if attribute.kind == "Text" and not list(check_value(attribute, temporary)):
            row = replace(draft.row, ref=ObjectRef.build(ref.kind, {**ref.identity, name: temporary}))
            renamed = replace(item.with_field(name, temporary), row=row)
            return build_operation(renamed, (), context.schema, step=1)
    return None


# Deletes


def _add_recorded_deletes(graph: _OperationGraph, deletes: Sequence[RecordedDelete]) -> _OperationGraph:
    """Place each recorded delete after the operations on objects that refer to it, as a person would delete."""
    vertices = {node.id: operation.operation_id for node, operation in deletes}
    operations = {operation.operation_id: operation for _, operation in deletes}
    added: Graph = {vertex: [] for vertex in operations}
    updates = [(draft.node, draft.operation) for draft in graph.drafts.values() if draft.node is not None]
    for node, operation in [*updates, *deletes]:
        for name, pointer in node.iter_links():
            if pointer.id in vertices and pointer.id != node.id:
                added[vertices[pointer.id]].append(Edge(operation.operation_id, name, hard=False))
    return replace(graph.with_edges(added), operations={**graph.operations, **operations})


def _add_awaited_deletes(graph: _OperationGraph, dependencies: Dependencies, pruned: DeletePlan) -> _OperationGraph:
    """Add the executed deletes that writes wait for, and the deletes that those must follow."""
    added: Graph = defaultdict(list)
    awaited: set[str] = set()
    for vertex, draft in graph.drafts.items():
        for node, name in dependencies.awaited_deletes.get(draft, {}).items():
            delete = pruned.removed[node.id]
            added[vertex].append(Edge(delete, name))
            awaited.add(delete)
    # Prerequisites come earlier in the plan, so one pass backwards finds the indirect ones too.
    for delete, prerequisites in reversed(pruned.prerequisites.items()):
        if delete in awaited:
            added[delete] = [Edge(target) for target in prerequisites]
            awaited |= prerequisites
    return graph.with_edges(added)


# An explicit ``order:`` of kinds


def _find_positions(graph: _OperationGraph, order: Sequence[str]) -> dict[str, int]:
    """Return the position of each operation's kind in ``order:``, or nothing if the configuration has none."""
    if not order:
        return {}
    return {vertex: order.index(operation.kind) for vertex, operation in graph.operations.items()}


def _apply_explicit_order(
    graph: _OperationGraph, positions: Mapping[str, int]
) -> tuple[_OperationGraph, dict[str, set[str]]]:
    """Keep each create from waiting for the create of a later kind. Return the graph and the fields to defer.

    An optional reference to a later kind is deferred, and keeps its edge for the step to take over. A mandatory one
    loses its edge and is left to fail when it is applied, because the configuration has asked for exactly this order.
    """
    if not positions:
        return graph, {}
    creates = {vertex for vertex, draft in graph.drafts.items() if draft.node is None}
    edges = dict(graph.edges)
    deferred: dict[str, set[str]] = {}
    for vertex in creates:
        kept = []
        for edge in graph.edges[vertex]:
            is_forward = edge.target in creates and positions[edge.target] > positions[vertex]
            if not is_forward:
                kept.append(edge)
            elif edge.optional:
                kept.append(edge)
                deferred.setdefault(vertex, set()).add(edge.field)
        edges[vertex] = kept
    return replace(graph, edges=edges), deferred


# What a field holds until its step


class _NoValue(Enum):
    """The reasons why a main operation has no interim value to write."""

    LEFT_OUT = auto()  # The field stays as it is until the step.
    CANNOT_WAIT = auto()  # The schema allows no state in between, so the field cannot move to a step.


@dataclass(frozen=True, slots=True)
class _InterimValue:
    """What a main operation writes to a field: None to clear an attribute, or the peers that a relationship keeps."""

    value: tuple[ObjectRef, ...] | None


def _find_interim_value(
    context: Context, dependencies: Dependencies, draft: Draft, name: str
) -> _InterimValue | _NoValue:
    """Return what the main operation writes to a field that moves to a step, or why it writes nothing.

    An interim value releases what another write is waiting for. This one function decides both whether a field may
    be deferred and how its draft is split.
    """
    if name in context.mapping.kinds[draft.row.kind].identifiers:
        return _NoValue.CANNOT_WAIT
    if name in draft.desired.values:  # An attribute releases its unique value by becoming null.
        return _InterimValue(None) if dependencies.unique_values.can_clear(draft, name) else _NoValue.CANNOT_WAIT
    if dependencies.unique_values.is_constrained(draft.row.kind, name):
        return _NoValue.CANNOT_WAIT

    relationship = draft.desired.kind.relationships[name]
    if draft.node is None:  # A new object has no peers until the step.
        return _NoValue.LEFT_OUT if relationship.optional else _NoValue.CANNOT_WAIT
    end = (draft.desired.id, name)
    if end not in dependencies.awaited_ends:  # It simply keeps its old peers for longer.
        return _NoValue.LEFT_OUT

    # Another write waits for an old peer, so the main operation must already drop those that leave.
    current = {pointer.id for pointer in draft.node.get_pointers(name)}
    wanted = zip(draft.desired.peers[name], draft.links[name], strict=True)
    staying = tuple(ref for ref, pointer in wanted if pointer.id in current)
    minimum = max(relationship.min_count, 0 if relationship.optional else 1)
    if len(staying) < minimum or end in dependencies.required_ends:
        return _NoValue.CANNOT_WAIT
    return _InterimValue(staying)


# Steps


@dataclass(frozen=True, slots=True)
class _Split:
    """A draft as two operations. ``main`` keeps the draft's id, and ``step`` writes the deferred ``fields``.

    Those in ``left_out`` keep their old value until then. The others get an interim value.
    """

    draft: Draft
    fields: Set[str]
    left_out: Set[str]
    main: PlannedOperation
    step: PlannedOperation


def _split_drafts(context: Context, dependencies: Dependencies, graph: _OperationGraph, result: Tiers) -> list[_Split]:
    """Split each draft that has deferred fields. The split whose step can run first comes first.

    This is the order in which swaps take their turns through null. Suppose that a and b swap their serial numbers, as
    do c and d, and that d also waits for b. The step of a waits for b (tier 1) and that of c for d (tier 2), so a
    takes the null first. If c took it first, there would be a cycle: a -> c's step -> d -> b -> a.
    """

    def get_sort_key(vertex: str) -> tuple[int, str]:
        last_awaited_tier = max(result.tiers.get(edge.target, 0) for edge in graph.edges[vertex])
        return last_awaited_tier, vertex

    vertices = sorted(result.deferred, key=get_sort_key)
    return [_split_draft(context, dependencies, graph.drafts[vertex], result.deferred[vertex]) for vertex in vertices]


def _split_draft(context: Context, dependencies: Dependencies, draft: Draft, deferred: Set[str]) -> _Split:
    interim = draft.desired
    left_out = set()
    for name in deferred:
        found = _find_interim_value(context, dependencies, draft, name)
        if isinstance(found, _NoValue):  # Never CANNOT_WAIT, because the edges of such a field are not optional.
            left_out.add(name)
        else:
            interim = interim.with_field(name, found.value)
    main_fields = [name for name in draft.changed if name not in left_out]
    main = build_operation(interim, main_fields, context.schema)
    step = build_operation(draft.desired, deferred, context.schema, step=1)
    return _Split(draft, deferred, left_out, main, step)


def _add_steps(graph: _OperationGraph, splits: Sequence[_Split]) -> _OperationGraph:
    """Add each step after its main operation, and move the edges of the deferred fields to it."""
    edges, operations, drafts = dict(graph.edges), dict(graph.operations), dict(graph.drafts)
    for split in splits:
        main, step = split.draft.operation_id, split.step.operation_id
        moved = [edge for edge in graph.edges[main] if edge.field in split.fields]
        edges[main] = [edge for edge in graph.edges[main] if edge.field not in split.fields]
        edges[step] = [Edge(main), *moved]
        operations[main] = split.main
        operations[step] = split.step
        drafts[step] = split.draft
    return _OperationGraph(edges, operations, drafts)


def _add_turns_through_null(graph: _OperationGraph, splits: Sequence[_Split], unique: UniqueValues) -> _OperationGraph:
    """Let the swaps that pass through the same null take turns, because null is itself a unique value.

    A main operation that takes a null waits for the step of the previous split that took it. These edges all point
    backwards in ``splits``, so they form no cycle among themselves. They do close one with other edges if the earlier
    step needs the later main operation. Sorting the splits by the last tier that they wait for makes that rare, and
    the next ``assign_tiers`` reports it like any other cycle.
    """
    added: Graph = defaultdict(list)
    releasing_steps: dict[UniqueValue, str] = {}  # For each value with a null in it, the last step that frees it.
    for split in splits:
        cleared = [name for name in split.fields if name in split.draft.desired.values]
        for value in unique.list_cleared(split.draft, cleared):
            if value in releasing_steps:
                added[split.draft.operation_id].append(Edge(releasing_steps[value]))
            releasing_steps[value] = split.step.operation_id
    return graph.with_edges(added)


def _make_deletes_follow_steps(graph: _OperationGraph, splits: Sequence[_Split], pruned: DeletePlan) -> _OperationGraph:
    """Let a delete that waits for a draft to unlink its object wait for the step too, if that may now do it."""
    steps = {split.draft.operation_id: split.step.operation_id for split in splits if split.left_out}
    added: Graph = {}
    for delete, prerequisites in pruned.prerequisites.items():
        if delete in graph.edges:  # The other deletes follow all writes anyway.
            added[delete] = [Edge(steps[vertex]) for vertex in prerequisites if vertex in steps]
    return graph.with_edges(added)


def _make_edges_mandatory(graph: _OperationGraph) -> _OperationGraph:
    mandatory = {}
    for vertex, edges in graph.edges.items():
        mandatory[vertex] = [replace(edge, optional=False) if edge.optional else edge for edge in edges]
    return replace(graph, edges=mandatory)
