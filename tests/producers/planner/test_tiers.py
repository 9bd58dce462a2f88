"""Assigning dependency tiers and breaking cycles."""

from hypothesis import given
from hypothesis import strategies as st

from producers.planner.order.tiers import Edge, assign_tiers


def _hard(target: str, field: str = "parent") -> Edge:
    return Edge(target=target, field=field)


def _optional(target: str, field: str = "friend") -> Edge:
    return Edge(target=target, field=field, deferrable=True)


def _soft(target: str, field: str = "order") -> Edge:
    return Edge(target=target, field=field, soft=True)


def test_tier_is_longest_dependency_path() -> None:
    result = assign_tiers({"c": [_hard("b")], "b": [_hard("a")], "a": [], "d": [_hard("a"), _hard("c")]})
    assert result.tiers == {"a": 0, "b": 1, "c": 2, "d": 3}
    assert (result.deferred, result.cycles) == ({}, [])


def test_unknown_targets_are_ignored() -> None:
    assert assign_tiers({"a": [_hard("elsewhere")]}).tiers == {"a": 0}


def test_optional_cycle_defers_one_edge() -> None:
    result = assign_tiers({"a": [_optional("b")], "b": [_optional("a")]})
    assert result.deferred == {"b": {"friend"}}
    assert result.tiers == {"a": 1, "b": 0}


def test_optional_edge_is_deferred_regardless_of_start_node() -> None:
    assert assign_tiers({"a": [_optional("b")], "b": [_hard("a")]}).deferred == {"a": {"friend"}}
    assert assign_tiers({"b": [_optional("a")], "a": [_hard("b")]}).deferred == {"b": {"friend"}}


def test_self_reference_is_deferred_or_reported() -> None:
    assert assign_tiers({"a": [_optional("a")]}).deferred == {"a": {"friend"}}
    assert assign_tiers({"a": [_hard("a")]}).cycles == [("a",)]


def test_mandatory_cycle_does_not_block_other_nodes() -> None:
    result = assign_tiers({"a": [_hard("b")], "b": [_hard("a")], "d": [_hard("c")], "c": []})
    assert result.cycles == [("a", "b")]
    assert (result.tiers["c"], result.tiers["d"]) == (0, 1)


def test_parallel_mandatory_edge_keeps_cycle() -> None:
    result = assign_tiers({"a": [_optional("b"), _hard("b")], "b": [_hard("a")]})
    assert len(result.cycles) == 1


def test_soft_edge_is_dropped_before_optional_edge() -> None:
    result = assign_tiers({"a": [_soft("b")], "b": [_optional("a")]})
    assert result.deferred == {}
    assert result.tiers == {"a": 0, "b": 1}


def test_deep_graph_does_not_hit_recursion_limit() -> None:
    nodes = {str(number): [_hard(str(number + 1))] for number in range(5_000)}
    assert max(assign_tiers(nodes).tiers.values()) == 4_999
    ring = {str(number): [_optional(str((number + 1) % 5_000))] for number in range(5_000)}
    assert sum(len(fields) for fields in assign_tiers(ring).deferred.values()) == 1


_NODES = "abcdef"
_EDGES = st.builds(
    Edge,
    target=st.sampled_from(_NODES),
    field=st.sampled_from(["p", "q"]),
    soft=st.booleans(),
    deferrable=st.booleans(),
)


@given(st.fixed_dictionaries({node: st.lists(_EDGES, max_size=4) for node in _NODES}))
def test_kept_hard_edges_point_to_lower_tiers(nodes: dict[str, list[Edge]]) -> None:
    result = assign_tiers(nodes)
    assert result.tiers.keys() == nodes.keys()
    on_cycle = {node for cycle in result.cycles for node in cycle}
    for node, edges in nodes.items():
        for edge in edges:
            is_kept = not edge.soft and edge.field not in result.deferred.get(node, ())
            if is_kept and not {node, edge.target} & on_cycle:
                assert result.tiers[node] > result.tiers[edge.target]
    for node, fields in result.deferred.items():
        assert all(any(edge.field == name and edge.deferrable for edge in nodes[node]) for name in fields)


@given(st.fixed_dictionaries({node: st.lists(_EDGES, max_size=4) for node in _NODES}), st.permutations(_NODES))
def test_tiers_are_independent_of_input_order(nodes: dict[str, list[Edge]], order: list[str]) -> None:
    shuffled = {node: list(reversed(nodes[node])) for node in order}
    assert assign_tiers(shuffled) == assign_tiers(nodes)
