"""The oracle notices each kind of breach. Otherwise every episode would pass, whatever the writer did."""

import pytest

from tests.simulations.forgeries.network import CABLE, INTERFACE, LAG, PORT, Nodes
from tests.simulations.forgeries.oracle import Counts, Difference, Oracle, Rules

ONE_PORT_AN_HOUR = Rules({"fields": {f"{INTERFACE}.enabled": {"more_than": 1}}})


def build_nodes(ports: str = "ab", *, shut: str = "", members: str = "") -> Nodes:
    """Return a LAG, and a port for each letter."""
    nodes: Nodes = {"lag": {"kind": LAG, "is_component": False, "members": frozenset(members)}}
    for port in ports:
        lag = frozenset(["lag"] if port in members else [])
        nodes[port] = {"kind": PORT, "is_component": False, "enabled": port not in shut, "lag": lag}
    return nodes


@pytest.mark.parametrize(
    ("rules", "after", "expected"),
    [
        (Rules({"deletes": {"except": [CABLE]}}), build_nodes("a"), ["deletes"]),
        (Rules({"deletes": {"except": [PORT]}}), build_nodes("a"), []),
        (Rules({"kinds": [PORT]}), build_nodes(members="a"), ["kinds"]),
        (Rules({"kinds": [LAG]}), build_nodes(members="a"), []),
        (Rules({"more_than": 1}), build_nodes(shut="ab"), ["more_than"]),
        (Rules({"more_than": 1}), build_nodes(members="ab"), []),
        (Rules({}, scope=[LAG]), build_nodes(members="a"), ["scope"]),
        (ONE_PORT_AN_HOUR, build_nodes(shut="ab"), ["fields"]),
        (ONE_PORT_AN_HOUR, build_nodes("abc", shut="ac"), []),
    ],
)
def test_difference_breaks_only_the_rules_that_cover_it(rules: Rules, after: Nodes, expected: list[str]) -> None:
    assert Oracle(rules).list_broken_rules(Difference(build_nodes(), after)) == expected


def test_allowance_counts_nodes_across_runs() -> None:
    oracle, first_is_shut = Oracle(ONE_PORT_AN_HOUR), build_nodes(shut="a")
    oracle.record_unapproved(Difference(build_nodes(), first_is_shut))
    assert oracle.list_broken_rules(Difference(first_is_shut, build_nodes())) == []
    assert oracle.list_broken_rules(Difference(first_is_shut, build_nodes(shut="ab"))) == ["fields"]


def test_rejected_change_gets_no_allowance() -> None:
    difference = Difference(build_nodes(), build_nodes(shut="a"))
    oracle = Oracle(ONE_PORT_AN_HOUR, rejected=set(difference.fields))
    assert oracle.list_broken_rules(difference) == ["rejection"]


def test_approval_lifts_every_rule_except_the_scope() -> None:
    oracle = Oracle(Rules({"kinds": [PORT], "deletes": True}, scope=[LAG]))
    assert oracle.list_broken_rules(Difference(build_nodes(), build_nodes("a")), is_approved=True) == ["scope"]


def test_update_of_a_protected_kind_must_not_count_as_a_create() -> None:
    oracle, difference = Oracle(ONE_PORT_AN_HOUR), Difference(build_nodes(), build_nodes(shut="a"))
    assert oracle.has_true_counts(difference, Counts(created=0, updated=1, deleted=0), [PORT], is_approved=False)
    assert not oracle.has_true_counts(difference, Counts(created=1, updated=0, deleted=0), [PORT], is_approved=False)
