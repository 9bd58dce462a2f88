"""The order of a plan's operations, and the steps that break its cycles (A31, ADR 0007)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ledger.plan.model import PlannedOperation
from producers.diff.deletes import DeletePlan
from producers.diff.dependencies import Dependencies
from producers.diff.drafts import Draft, draft_change
from producers.diff.tiers import Edge, Tiers, assign_tiers, follow_positions
from producers.diff.unique_values import UniqueValue
from producers.errors import ReferenceCycleError, UnwritableChangeError
from producers.extract.mapping import CompiledMapping
from producers.extract.records import ObservedRecord

Delete = tuple[ObservedRecord, PlannedOperation]
_Graph = dict[str, list[Edge]]


def order_operations(
    drafts: Sequence[Draft],
    deletes: Sequence[Delete],
    dependencies: Dependencies,
    mapping: CompiledMapping,
    pruned: DeletePlan,
) -> dict[str, int] | None:
    """Return the tier of each operation by id, and give drafts the steps that they need.

    If a cycle cannot be broken, add an error to its rows and return None. The other drafts can then be ordered again.
    Pruned objects go last, so that a run that stops has deleted as little as possible, unless a write needs them gone.
    """
    for draft in drafts:
        if draft.step is not None:  # Left by an earlier attempt.
            draft.operation, draft.step = draft_change(draft.desired, draft.changed, mapping.schema).operation, None
    by_id = {draft.id: draft for draft in drafts}
    graph = {draft.id: dependencies.build_edges(draft) for draft in drafts} | _build_delete_edges(drafts, deletes)
    early = _add_awaited_deletes(graph, dependencies, pruned)
    positions: dict[str, int] = {}
    if mapping.order:
        operations = [*(draft.operation for draft in drafts), *(operation for _, operation in deletes)]
        positions = {operation.operation_id: mapping.order.index(operation.kind) for operation in operations}
    tiers = _assign_within_order(graph, by_id, positions) if positions else assign_tiers(graph)
    if tiers.deferred and not tiers.cycles:
        steps = _add_steps(graph, tiers, by_id, dependencies, mapping)
        by_id |= steps
        for node in early:
            graph[node] += [Edge(step, "") for step, draft in steps.items() if draft.id in pruned.prerequisites[node]]
        tiers = assign_tiers({node: [edge.as_mandatory() for edge in edges] for node, edges in graph.items()})
    for cycle in tiers.cycles:
        _report_cycle(list({by_id[node].id: by_id[node] for node in cycle if node in by_id}.values()), dependencies)
    if tiers.cycles:
        return None
    final = follow_positions(graph, tiers.tiers, positions, len(mapping.order)) if positions else tiers.tiers
    offset = max(final.values(), default=-1) + 1
    for operation in pruned.operations:
        final.setdefault(operation.operation_id, offset + operation.tier)
    return final


def _add_awaited_deletes(graph: _Graph, dependencies: Dependencies, pruned: DeletePlan) -> set[str]:
    """Add the deletes that writes wait for, directly or not, to the graph, and return their ids."""
    needed: set[str] = set()
    for node in graph.keys() & dependencies.awaited_deletes:
        edges = [Edge(pruned.removed[node_id], name) for node_id, name in dependencies.awaited_deletes[node].items()]
        graph[node] += edges
        needed.update(edge.target for edge in edges)
    for node, before in reversed(pruned.prerequisites.items()):
        if node in needed:
            graph[node] = [Edge(target, "") for target in before]
            needed |= pruned.prerequisites.keys() & before
    return needed


def _assign_within_order(graph: _Graph, drafts: Mapping[str, Draft], positions: Mapping[str, int]) -> Tiers:
    """Assign tiers under an explicit ``order:``, which decides between the creates of different kinds (A31).

    A create's optional reference to a later kind is deferred. A mandatory one is left to fail when applied (P87).
    """
    creates = {node for node, draft in drafts.items() if draft.observed is None}
    deferred: dict[str, set[str]] = {}
    for node in creates:
        ahead = {edge for edge in graph[node] if edge.target in creates and positions[edge.target] > positions[node]}
        graph[node] = [edge for edge in graph[node] if edge.optional or edge not in ahead]
        if names := {edge.field for edge in ahead if edge.optional}:
            deferred[node] = names
    tiers = assign_tiers(
        {node: [edge for edge in edges if edge.field not in deferred.get(node, ())] for node, edges in graph.items()}
    )
    for node, names in deferred.items():
        tiers.deferred.setdefault(node, set()).update(names)
    return tiers


def _add_steps(
    graph: _Graph, tiers: Tiers, drafts: Mapping[str, Draft], dependencies: Dependencies, mapping: CompiledMapping
) -> dict[str, Draft]:
    """Move deferred fields and their edges to steps, and return the draft of each step by the step's id."""
    steps: dict[str, Draft] = {}
    last_holders: dict[UniqueValue, str] = {}
    ready = {node: max(tiers.tiers.get(edge.target, 0) for edge in graph[node]) for node in tiers.deferred}
    for node in sorted(ready, key=lambda node: (ready[node], node)):
        draft, names = drafts[node], tiers.deferred[node]
        step = draft.postpone(names, dependencies.get_interim_values(draft, names), mapping.schema)
        steps[step] = draft
        graph[step] = [Edge(node, ""), *(edge for edge in graph[node] if edge.field in names)]
        graph[node] = [edge for edge in graph[node] if edge.field not in names]
        # Null is itself a unique value, so swaps that pass through it take turns.
        for value in dependencies.get_interim_keys(draft, names):
            if value in last_holders:
                graph[node].append(Edge(last_holders[value], ""))
            last_holders[value] = step
    return steps


def compute_kind_tiers(mapping: CompiledMapping) -> dict[str, int]:
    """Return a tier for each mapped kind, ignoring cycles. Objects without an operation use it."""
    if mapping.order:
        return {kind: mapping.order.index(kind) for kind in mapping.kinds}
    nodes = {
        kind: [
            Edge(target=target, field=name, hard=False)
            for name, targets in plan.candidates.items()
            for target in targets
            if target != kind
        ]
        for kind, plan in mapping.kinds.items()
    }
    return assign_tiers(nodes).tiers


def _report_cycle(drafts: Sequence[Draft], dependencies: Dependencies) -> None:
    path = " -> ".join(draft.record.label for draft in [*drafts, drafts[0]])
    only_creates = all(draft.observed is None for draft in drafts)
    members = {draft.id for draft in drafts}
    for draft in drafts:
        label = draft.record.label
        fields = sorted({name for name, other in dependencies.get_releasers(draft) if other.id in members})
        error = _build_cycle_error(label, path) if only_creates else _build_swap_error(label, fields, path)
        draft.record.errors.append(error)


def _build_cycle_error(label: str, path: str) -> ReferenceCycleError:
    return ReferenceCycleError(
        f"{label} is part of a cycle of mandatory references.",
        checked=f"the references of {label}",
        expected="an order in which each create finds its mandatory peers",
        found=f"a cycle: {path}",
        next_action="make a reference optional in the schema, or break the cycle in the source",
    )


def _build_swap_error(label: str, fields: Sequence[str], path: str) -> UnwritableChangeError:
    swapped = f"its {' and '.join(fields)}" if fields else "a unique value or a peer"
    return UnwritableChangeError(
        f"{label} swaps {swapped} with another object, and neither can be left empty.",
        checked=f"the changes of {label}",
        expected="an order in which each value is released before it is taken",
        found=f"a cycle: {path}",
        next_action="give one of the objects a temporary value in Infrahub, and plan again",
    )


def _build_delete_edges(drafts: Sequence[Draft], deletes: Sequence[Delete]) -> _Graph:
    """Return edges that place each delete after the operations on objects that refer to its target."""
    by_node = {node.id: operation.operation_id for node, operation in deletes}
    graph: _Graph = {operation_id: [] for operation_id in by_node.values()}
    for node, referrer in [*((draft.observed, draft.operation) for draft in drafts if draft.observed), *deletes]:
        for name, pointer in node.iter_links():
            if pointer.id in by_node and pointer.id != node.id:
                graph[by_node[pointer.id]].append(Edge(referrer.operation_id, name, hard=False))
    return graph
