"""Sort a dependency graph into numbered tiers, so that every vertex comes after its dependencies.

This module is a general graph algorithm, and knows nothing about plans. A vertex without dependencies is in tier 0.
Every other vertex is one tier higher than its highest dependency.

Cycles are handled deterministically, by the first of these methods that works:

1. Drop the *soft* edges of the cycle, which are only preferences.
2. *Defer* a field, which the caller must then write later. Each edge is labelled with the field that causes the
   dependency, and the edges of a deferred field are removed. Not every field can be deferred.
3. Report the cycle to the caller.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter


@dataclass(frozen=True, slots=True, order=True)
class Edge:
    """A dependency of one vertex on another.

    Attributes:
        target: The vertex that must come first.
        field: The field that causes the dependency. Deferring a field removes all of its edges.
        soft: Whether the order is only a preference.
        deferrable: Whether the field can be deferred.
    """

    target: str
    field: str = ""
    soft: bool = False
    deferrable: bool = False


Graph = dict[str, list[Edge]]
"""The edges that leave each vertex."""


@dataclass(slots=True)
class Tiers:
    """The tier of each vertex, its deferred fields, and the cycles that could not be broken.

    In a cycle, each vertex depends on the next, and the last depends on the first.
    """

    tiers: dict[str, int] = field(default_factory=dict)
    deferred: dict[str, set[str]] = field(default_factory=dict)
    cycles: list[tuple[str, ...]] = field(default_factory=list)


def assign_tiers(edges: Mapping[str, Sequence[Edge]], deferred: Mapping[str, Collection[str]] | None = None) -> Tiers:
    """Return a tier for every vertex. ``deferred`` has the fields to defer even if they are in no cycle, by vertex.

    Edges to unknown vertices are ignored. The tiers of the vertices in a reported cycle are meaningless.
    """
    graph = {vertex: sorted(edge for edge in edges[vertex] if edge.target in edges) for vertex in sorted(edges)}
    result = Tiers()
    for vertex, names in (deferred or {}).items():
        for name in names:
            _defer(graph, vertex, name, result)
    try:
        result.tiers = _compute_depths(graph)
    except CycleError:
        _break_all_cycles(graph, result)
        result.tiers = _compute_depths(graph)
    return result


def follow_positions(
    graph: Graph, tiers: Mapping[str, int], positions: Mapping[str, int], position_count: int
) -> dict[str, int]:
    """Return tiers that equal the given positions, except that tiers are inserted where edges need them.

    If A and B have position 0, C has position 1, and B depends on A, then the tiers of A, B and C are 0, 1 and 2.

    Args:
        graph: A graph that has no cycle, except through soft edges. Those are ignored.
        tiers: The result of :func:`assign_tiers` for it.
        positions: The earliest position of each vertex. Vertices without one come last.
        position_count: The number of positions.
    """
    levels: dict[str, tuple[int, int]] = {}  # A position, and the number of tiers inserted after it.
    for vertex in sorted(graph, key=tiers.__getitem__):
        level = (positions.get(vertex, position_count), 0)
        for edge in graph[vertex]:
            if not edge.soft and edge.target in graph:
                position, inserted = levels[edge.target]
                level = max(level, (position, inserted + 1))
        levels[vertex] = level
    # A position keeps its tier even if it has no vertex.
    ordered = sorted({*levels.values(), *((position, 0) for position in range(position_count))})
    tier_of_level = {level: tier for tier, level in enumerate(ordered)}
    return {vertex: tier_of_level[level] for vertex, level in levels.items()}


def _compute_depths(graph: Graph) -> dict[str, int]:
    """Return the length of the longest path from each vertex, or raise ``CycleError``."""
    targets = {vertex: [edge.target for edge in graph[vertex]] for vertex in _list_targets(graph)}
    depths = dict.fromkeys(graph, 0)
    # Only the targets need sorting. Once they have their depths, the other vertices can follow in any order.
    for vertex in (*TopologicalSorter(targets).static_order(), *graph):
        depths[vertex] = max((depths[edge.target] + 1 for edge in graph[vertex]), default=0)
    return depths


def _break_all_cycles(graph: Graph, result: Tiers) -> None:
    """Remove edges from a graph until it has no cycle, and add the deferred fields and the cycles to ``result``."""
    components = _find_cyclic_components(graph, _list_targets(graph))
    while components:
        for component in components:
            if not _drop_soft_edges(graph, component):
                _defer_or_report(graph, component, result)
        # Removing edges creates no cycles, so only these components need another pass.
        components = _find_cyclic_components(graph, [vertex for item in components for vertex in sorted(item)])


def _list_targets(graph: Graph) -> list[str]:
    """Return the vertices that others depend on. The rest, which are most of a large plan, cannot be in a cycle."""
    return sorted({edge.target for edges in graph.values() for edge in edges})


def _find_cyclic_components(graph: Graph, vertices: Collection[str]) -> list[frozenset[str]]:
    """Return the strongly connected components among some vertices that contain a cycle."""
    import networkx as nx  # It is slow to import, and most plans have no cycle.

    digraph = nx.DiGraph()
    digraph.add_edges_from((edge.target, vertex) for vertex in vertices for edge in graph[vertex])
    loops = set(nx.nodes_with_selfloops(digraph))
    components = nx.strongly_connected_components(digraph)
    return [frozenset(component) for component in components if len(component) > 1 or component & loops]


def _drop_soft_edges(graph: Graph, component: frozenset[str]) -> bool:
    """Remove the soft edges inside a component, and return whether there were any."""
    has_dropped = False
    for vertex in component:
        kept = [edge for edge in graph[vertex] if not edge.soft or edge.target not in component]
        has_dropped = has_dropped or len(kept) != len(graph[vertex])
        graph[vertex] = kept
    return has_dropped


def _defer_or_report(graph: Graph, component: frozenset[str], result: Tiers) -> None:
    """Remove at least one edge from a component, by deferring fields or else by reporting a cycle."""
    cycles = list(_iter_cycles(graph, component))
    closing_fields = [(cycle[-1], closing_edge.field) for cycle, closing_edge in cycles if closing_edge.deferrable]
    if closing_fields:
        for vertex, name in closing_fields:
            _defer(graph, vertex, name, result)
        return
    cycle, closing_edge = cycles[0]
    if other_fields := _list_deferrable_fields(graph, cycle):
        vertex, name = other_fields[0]
        _defer(graph, vertex, name, result)
    else:  # Report the cycle, and cut it so that the search for others can go on.
        result.cycles.append(tuple(cycle))
        graph[cycle[-1]] = [edge for edge in graph[cycle[-1]] if edge != closing_edge]


def _defer(graph: Graph, vertex: str, name: str, result: Tiers) -> None:
    result.deferred.setdefault(vertex, set()).add(name)
    graph[vertex] = [edge for edge in graph[vertex] if edge.field != name]


def _list_deferrable_fields(graph: Graph, cycle: Sequence[str]) -> list[tuple[str, str]]:
    """Return the vertices and fields along a cycle that can be deferred, in order."""
    fields = []
    for vertex, successor in zip(cycle, [*cycle[1:], cycle[0]], strict=True):
        edges = [edge for edge in graph[vertex] if edge.target == successor]
        if all(edge.deferrable for edge in edges):  # Any other edge beside them would keep the cycle closed.
            fields += [(vertex, edge.field) for edge in edges]
    return sorted(fields)


def _iter_cycles(graph: Graph, component: frozenset[str]) -> Iterator[tuple[list[str], Edge]]:
    """Yield the cycles that a depth-first search meets, each with the edge from its last vertex to its first."""
    start = min(component)
    seen = {start}
    path = {start: iter(graph[start])}  # A stack of vertices, each with the edges that are still to be followed.
    while path:
        top = next(reversed(path))
        edge = next(path[top], None)
        if edge is None:
            path.popitem()
        elif edge.target in path:
            vertices = list(path)
            yield vertices[vertices.index(edge.target) :], edge
        elif edge.target in component and edge.target not in seen:
            seen.add(edge.target)
            path[edge.target] = iter(graph[edge.target])
