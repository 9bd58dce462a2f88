"""Tiers, which place every operation after those that it depends on (H23 to H25).

A tier is the length of the longest dependency path. A *hard* edge points to a write that must happen first. A *soft*
edge is only a preference and is dropped inside a cycle. Cycles of hard edges are broken deterministically by deferring
optional references, or reported if there are none.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter


@dataclass(frozen=True, slots=True, order=True)
class Edge:
    """A dependency on another node. A hard edge can be deferred only if it is ``optional``."""

    target: str
    field: str
    hard: bool = True
    optional: bool = False

    def as_mandatory(self) -> Edge:
        """Return the same dependency, without the option to defer it."""
        return Edge(self.target, self.field, self.hard) if self.optional else self


@dataclass(slots=True)
class Tiers:
    """The tier of each node, its deferred fields, and the cycles that could not be broken."""

    tiers: dict[str, int]
    deferred: dict[str, set[str]] = field(default_factory=dict)
    cycles: list[tuple[str, ...]] = field(default_factory=list)


def assign_tiers(nodes: Mapping[str, Sequence[Edge]]) -> Tiers:
    """Return a tier for every node of a graph given as ``{node: edges}``.

    Edges to unknown nodes are ignored. The tiers of nodes in a reported cycle are meaningless.
    """
    graph = {node: sorted(edge for edge in nodes[node] if edge.target in nodes) for node in sorted(nodes)}
    with suppress(CycleError):
        return Tiers(_compute_depths(graph))
    result = Tiers(tiers={})
    pending = _find_cyclic_components(graph, _list_targets(graph))
    while pending:
        for component in pending:
            if not _drop_soft_edges(graph, component):
                _break_cycles(graph, component, result)
        # Removing edges creates no cycles, so only these components need another pass.
        pending = _find_cyclic_components(graph, [node for component in pending for node in sorted(component)])
    result.tiers = _compute_depths(graph)
    return result


def follow_positions(
    graph: Mapping[str, Sequence[Edge]], tiers: Mapping[str, int], positions: Mapping[str, int], count: int
) -> dict[str, int]:
    """Return tiers that equal the given positions, except that tiers are inserted where hard edges need them.

    Args:
        graph: A graph whose hard edges have no cycle.
        tiers: The result of :func:`assign_tiers` for it.
        positions: The earliest position of each node. Nodes without one come last.
        count: The number of positions.
    """
    levels: dict[str, tuple[int, int]] = {}
    for node in sorted(graph, key=tiers.__getitem__):
        before = [levels[edge.target] for edge in graph[node] if edge.hard and edge.target in graph]
        levels[node] = max([(positions.get(node, count), 0), *((position, depth + 1) for position, depth in before)])
    ordered = sorted({*levels.values(), *((position, 0) for position in range(count))})
    ranks = {level: rank for rank, level in enumerate(ordered)}
    return {node: ranks[level] for node, level in levels.items()}


def _list_targets(graph: Mapping[str, Sequence[Edge]]) -> list[str]:
    """Return the nodes that others depend on. The rest, which are most of a large plan, cannot be in a cycle."""
    return sorted({edge.target for edges in graph.values() for edge in edges})


def _find_cyclic_components(graph: Mapping[str, list[Edge]], nodes: Collection[str]) -> list[frozenset[str]]:
    """Return the strongly connected components among ``nodes`` that contain a cycle."""
    import networkx as nx  # It is slow to import, and most plans have no cycle.

    digraph = nx.DiGraph()
    digraph.add_edges_from((edge.target, node) for node in nodes for edge in graph[node])
    loops = set(nx.nodes_with_selfloops(digraph))
    return [
        frozenset(component)
        for component in nx.strongly_connected_components(digraph)
        if len(component) > 1 or component & loops
    ]


def _drop_soft_edges(graph: dict[str, list[Edge]], component: frozenset[str]) -> bool:
    """Remove the soft edges inside a component, and return whether there were any."""
    dropped = False
    for node in component:
        kept = [edge for edge in graph[node] if edge.hard or edge.target not in component]
        dropped = dropped or len(kept) != len(graph[node])
        graph[node] = kept
    return dropped


def _break_cycles(graph: dict[str, list[Edge]], component: frozenset[str], result: Tiers) -> None:
    """Defer every optional reference that closes a cycle in a component. Remove at least one edge."""
    back_edges = list(_find_back_edges(graph, component))
    optional = [(node, edge) for _, node, edge in back_edges if edge.optional]
    if not optional:
        # All back edges are mandatory, so look for an optional edge along the first cycle.
        path, node, edge = back_edges[0]
        cycle = path[path.index(edge.target) :]
        following = dict(zip(cycle, [*cycle[1:], cycle[0]], strict=True))
        cycle_edges = [(item, step) for item in cycle for step in graph[item] if step.target == following[item]]
        optional = sorted(
            (item, step) for item, step in cycle_edges if step.optional and _can_defer(cycle_edges, item, step)
        )[:1]
        if not optional:
            result.cycles.append(tuple(cycle))
            graph[node] = [step for step in graph[node] if step != edge]
    for node, edge in optional:
        result.deferred.setdefault(node, set()).add(edge.field)
        graph[node] = [step for step in graph[node] if step.field != edge.field]


def _can_defer(cycle_edges: Sequence[tuple[str, Edge]], node: str, edge: Edge) -> bool:
    """Return whether no mandatory edge runs parallel to this optional one."""
    return all(step.optional for other, step in cycle_edges if other == node and step.target == edge.target)


def _find_back_edges(
    graph: Mapping[str, list[Edge]], component: frozenset[str]
) -> Iterable[tuple[list[str], str, Edge]]:
    """Yield the back edges of a depth-first search from the smallest node, each with its path."""
    seen: set[str] = set()
    path: list[str] = []
    on_path: set[str] = set()
    stack = [(min(component), 0)]
    while stack:
        node, position = stack.pop()
        if node not in seen:
            seen.add(node)
            path.append(node)
            on_path.add(node)
        descended = False
        for index in range(position, len(graph[node])):
            edge = graph[node][index]
            if edge.target not in component:
                continue
            if edge.target in on_path:
                yield list(path), node, edge
            elif edge.target not in seen:
                stack += [(node, index + 1), (edge.target, 0)]
                descended = True
                break
        if not descended:
            path.pop()
            on_path.discard(node)


def _compute_depths(graph: Mapping[str, Sequence[Edge]]) -> dict[str, int]:
    """Return the length of the longest path from each node, or raise ``CycleError``."""
    dependencies = {node: [edge.target for edge in graph[node]] for node in _list_targets(graph)}
    depths = dict.fromkeys(graph, 0)
    for node in (*TopologicalSorter(dependencies).static_order(), *graph):
        depths[node] = max((depths[edge.target] + 1 for edge in graph[node]), default=0)
    return depths
