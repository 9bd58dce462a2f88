"""The graph of a plan's operations, which gives each its tier (ADR 0007).

A write follows the creates and renames of the peers that it names, and whatever must release something for it. If
writes wait for each other, one of them is split: its main operation leaves a field out, and a later *step* writes it.

For example, a new device has a primary address, which is on a new interface, which is on that device. The device is
created without the address, and a step sets it last. Likewise, if two objects swap a unique value, one is first set to
null, and its step writes the new value.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from ledger.plan.describe import is_reference
from ledger.plan.model import PlannedOperation
from producers.planner.deletes import DeletePlan
from producers.planner.dependencies import Dependencies, Dependency
from producers.planner.diff import RecordedDelete, build_operation
from producers.planner.extract.records import ObjectRef
from producers.planner.model import Context, Draft, Matches
from producers.planner.tiers import Edge, Graph, Tiers, assign_tiers, follow_positions
from producers.planner.unique_values import UniqueValue


@dataclass(frozen=True, slots=True)
class Ordering:
    """Either all operations with their tiers, or the drafts of each cycle that no step can break."""

    operations: Sequence[PlannedOperation] = ()
    cycles: Sequence[Sequence[Draft]] = ()


class OperationGraph:
    """One attempt to order some drafts and deletes. The vertices are operation ids."""

    def __init__(self, context: Context, matches: Matches, drafts: Sequence[Draft], dependencies: Dependencies) -> None:
        self._context = context
        self._matches = matches
        self._dependencies = dependencies
        self._drafts_by_object = {draft.desired.id: draft for draft in drafts}
        self._drafts_by_operation = {draft.operation_id: draft for draft in drafts}
        self._renames = {draft.desired.id: draft for draft in drafts if self._is_rename(draft)}
        self._operations = {draft.operation_id: draft.operation for draft in drafts}
        self._edges: Graph = {draft.operation_id: self._build_edges(draft) for draft in drafts}

    def order(self, recorded: Sequence[RecordedDelete], pruned: DeletePlan) -> Ordering:
        """Add the deletes, and give every operation its tier. Call this only once."""
        self._add_recorded_deletes(recorded)
        positions = self._find_positions()
        self._add_awaited_deletes(pruned)
        result = self._assign_within_order(positions) if positions else assign_tiers(self._edges)
        if result.deferred and not result.cycles:  # Some fields must be written later to break a cycle.
            self._add_steps(result, pruned)
            result = assign_tiers(self._copy_as_mandatory())  # Defer nothing more: a draft has at most one step.
        if result.cycles:
            return Ordering(cycles=[self._list_drafts(cycle) for cycle in result.cycles])

        tiers = result.tiers
        if positions:
            tiers = follow_positions(self._edges, tiers, positions, len(self._context.mapping.order))
        # The deletes that no write waits for go last, so that a run that stops has deleted as little as possible.
        first_free_tier = max(tiers.values(), default=-1) + 1
        for operation in pruned.operations:
            tiers.setdefault(operation.operation_id, first_free_tier + operation.tier)
        operations = [*self._operations.values(), *pruned.operations]
        return Ordering([item.model_copy(update={"tier": tiers[item.operation_id]}) for item in operations])

    def _list_drafts(self, cycle: Sequence[str]) -> list[Draft]:
        return list(
            dict.fromkeys(self._drafts_by_operation[vertex] for vertex in cycle if vertex in self._drafts_by_operation)
        )

    # Writes

    def _is_rename(self, draft: Draft) -> bool:
        identifiers = self._context.mapping.kinds[draft.row.kind].identifiers
        return draft.node is not None and any(name in identifiers for name in draft.changed)

    def _build_edges(self, draft: Draft) -> list[Edge]:
        """Return an edge to each write that a draft must follow, and a soft edge to each that it had better follow."""
        required = list(self._dependencies.releases.get(draft, ()))
        edges = []
        for name, pointers in draft.links.items():
            for pointer in pointers:
                peer = self._drafts_by_object.get(pointer.id)
                if peer is None:
                    continue
                if peer.node is None:
                    required.append(Dependency(name, peer))
                else:
                    # An existing peer can be linked at any time. Updating it first only makes the plan easier to read.
                    edges.append(Edge(peer.operation_id, name, hard=False))
            if self._renames:
                required += [Dependency(name, rename) for rename in self._iter_renames(draft.desired.peers[name])]
        can_postpone = {name: self._can_postpone(draft, name) for name in {item.field for item in required}}
        for name, earlier in required:
            edges.append(Edge(earlier.operation_id, name, optional=can_postpone[name]))
        return edges

    def _iter_renames(self, refs: Collection[ObjectRef]) -> Iterator[Draft]:
        """Yield the renames without which the writer would not find some peers: their own, and those of parents."""
        for ref in refs:
            if rename := self._renames.get(self._matches.get_id(ref)):
                yield rename
            for part in ref.identity.values():
                items = part if isinstance(part, list) else [part]
                yield from self._iter_renames([ObjectRef.from_json(item) for item in items if is_reference(item)])

    # Deletes

    def _add_recorded_deletes(self, deletes: Sequence[RecordedDelete]) -> None:
        """Place each recorded delete after the operations on objects that refer to it, as a person would delete."""
        vertices = {node.id: operation.operation_id for node, operation in deletes}
        for _, operation in deletes:
            self._operations[operation.operation_id] = operation
            self._edges[operation.operation_id] = []
        updates = [(draft.node, draft.operation) for draft in self._drafts_by_object.values() if draft.node is not None]
        for node, operation in [*updates, *deletes]:
            for name, pointer in node.iter_links():
                if pointer.id in vertices and pointer.id != node.id:
                    self._edges[vertices[pointer.id]].append(Edge(operation.operation_id, name, hard=False))

    def _add_awaited_deletes(self, pruned: DeletePlan) -> None:
        """Add the executed deletes that writes wait for, and the deletes that those must follow."""
        awaited: set[str] = set()
        for draft in self._drafts_by_object.values():
            for node, name in self._dependencies.awaited_deletes.get(draft, {}).items():
                self._edges[draft.operation_id].append(Edge(pruned.removed[node.id], name))
                awaited.add(pruned.removed[node.id])
        # Prerequisites come earlier in the plan, so one pass backwards finds the indirect ones too.
        for vertex, prerequisites in reversed(pruned.prerequisites.items()):
            if vertex in awaited:
                self._edges[vertex] = [Edge(target) for target in prerequisites]
                awaited |= prerequisites

    # An explicit ``order:`` of kinds

    def _find_positions(self) -> dict[str, int]:
        """Return the position of each operation's kind in ``order:``, or nothing if the configuration has none."""
        order = self._context.mapping.order
        return {vertex: order.index(operation.kind) for vertex, operation in self._operations.items()} if order else {}

    def _assign_within_order(self, positions: dict[str, int]) -> Tiers:
        """Assign tiers so that no create waits for the create of a kind that comes later in ``order:``.

        A create's optional reference to a later kind is deferred. A mandatory one is left to fail when it is applied,
        because the configuration has asked for exactly this order.
        """
        creates = {draft.operation_id for draft in self._drafts_by_object.values() if draft.node is None}
        deferred: dict[str, set[str]] = {}
        for vertex in creates:
            edges = self._edges[vertex]
            forward = {edge for edge in edges if edge.target in creates and positions[edge.target] > positions[vertex]}
            self._edges[vertex] = [edge for edge in edges if edge.optional or edge not in forward]
            if names := {edge.field for edge in forward if edge.optional}:
                deferred[vertex] = names
        # The edges of deferred fields stay in the graph, for their steps to take over, but must not affect the tiers.
        remaining = dict(self._edges)
        for vertex, names in deferred.items():
            remaining[vertex] = [edge for edge in remaining[vertex] if edge.field not in names]
        result = assign_tiers(remaining)
        for vertex, names in deferred.items():
            result.deferred.setdefault(vertex, set()).update(names)
        return result

    # Steps

    def _can_postpone(self, draft: Draft, name: str) -> bool:
        """Return whether a field can move to a step, because the schema allows the object's state until then."""
        unique = self._dependencies.unique_values
        if name in self._context.mapping.kinds[draft.row.kind].identifiers:
            return False
        if name in draft.desired.values:  # An attribute is null until the step.
            return unique.can_clear(draft, name)
        if unique.is_constrained(draft.row.kind, name):
            return False
        relationship = draft.desired.kind.relationships[name]
        if draft.node is None:  # A new object has no peers until the step.
            return relationship.optional
        end = (draft.desired.id, name)
        if end not in self._dependencies.awaited_ends:
            return True  # It simply keeps its old peers for longer.
        # Another write waits for an old peer, so the main operation must already drop those that leave.
        minimum = max(relationship.min_count, 0 if relationship.optional else 1)
        return len(_list_staying_peers(draft, name)) >= minimum and end not in self._dependencies.required_ends

    def _add_steps(self, result: Tiers, pruned: DeletePlan) -> None:
        """Move the deferred fields, with their edges, to steps."""

        def get_sort_key(vertex: str) -> tuple[int, str]:
            last_awaited_tier = max(result.tiers.get(edge.target, 0) for edge in self._edges[vertex])
            return last_awaited_tier, vertex

        releasing_steps: dict[UniqueValue, str] = {}  # For each value with a null in it, the last step that frees it.
        for vertex in sorted(result.deferred, key=get_sort_key):
            draft, names = self._drafts_by_operation[vertex], result.deferred[vertex]
            step = self._split(draft, names)
            # Null is itself a unique value, so swaps that pass through it take turns.
            cleared = [name for name in names if name in draft.desired.values]
            for value in self._dependencies.unique_values.list_cleared(draft, cleared):
                if value in releasing_steps:
                    self._edges[vertex].append(Edge(releasing_steps[value]))
                releasing_steps[value] = step
            # A delete that waits for this draft to unlink its object may now depend on the step.
            for delete, prerequisites in pruned.prerequisites.items():
                if delete in self._edges and vertex in prerequisites:
                    self._edges[delete].append(Edge(step))

    def _split(self, draft: Draft, names: Collection[str]) -> str:
        """Replace a draft's operation with one that postpones some fields, and return the id of their step."""
        interim: dict[str, Any] = {}  # The values by which the main operation releases what others are waiting for.
        for name in names:
            if name in draft.desired.values:
                interim[name] = None
            elif (draft.desired.id, name) in self._dependencies.awaited_ends:
                interim[name] = _list_staying_peers(draft, name)
        intermediate = draft.desired
        for name, value in interim.items():
            intermediate = intermediate.with_field(name, value)
        first_fields = [name for name in draft.changed if name not in names or name in interim]
        step = build_operation(draft.desired, names, self._context.schema, step=1)

        vertex, edges = draft.operation_id, self._edges[draft.operation_id]
        self._operations[vertex] = build_operation(intermediate, first_fields, self._context.schema)
        self._edges[vertex] = [edge for edge in edges if edge.field not in names]
        self._operations[step.operation_id] = step
        self._edges[step.operation_id] = [Edge(vertex), *(edge for edge in edges if edge.field in names)]
        self._drafts_by_operation[step.operation_id] = draft
        return step.operation_id

    def _copy_as_mandatory(self) -> Graph:
        graph = {}
        for vertex, edges in self._edges.items():
            graph[vertex] = [replace(edge, optional=False) if edge.optional else edge for edge in edges]
        return graph


def _list_staying_peers(draft: Draft, name: str) -> tuple[ObjectRef, ...]:
    """Return the peers that a relationship has both before and after the plan."""
    current = {pointer.id for pointer in draft.node.get_pointers(name)} if draft.node else set()
    pairs = zip(draft.desired.peers[name], draft.links[name], strict=True)
    return tuple(ref for ref, pointer in pairs if pointer.id in current)
