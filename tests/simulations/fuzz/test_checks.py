"""The checks of the random histories notice the faults that they are for."""

from collections.abc import Iterable, Set
from dataclasses import replace

import pytest

from tests.simulations.fuzz.checks import Checks
from tests.simulations.fuzz.inventory import CABLE, DEVICE, EAST, ENDS, KINDS, PORT, TAG, WEST, Inventory
from tests.simulations.fuzz.nodes import Node, Nodes
from tests.simulations.fuzz.reviews import Key, Review

_FIRST = Inventory(0)


def _build_nodes(inventory: Inventory) -> dict[str, Node]:
    """Return what Infrahub has if it equals an inventory. Each node has the id of its row."""
    nodes = {}
    for row_id, row in inventory.export().items():
        links = {name: frozenset(map(str, row.fields[name])) for name in KINDS[row.kind].links}
        values = {name: value for name, value in row.fields.items() if name not in links}
        nodes[str(row_id)] = Node(row.kind, row_id, values, links)
    return nodes


def _relink(nodes: Nodes, row_id: int, link: str, peers: Iterable[int]) -> Nodes:
    node = nodes[str(row_id)]
    return {**nodes, str(row_id): replace(node, links={**node.links, link: frozenset(map(str, peers))})}


def _start_checks(inventory: Inventory) -> Checks:
    """Return the checks after a pass that has read an inventory and written nothing."""
    checks = Checks(_FIRST.export(), exempts_cables=False)
    checks.check_pass(EAST, inventory.export(), _build_nodes(_FIRST), _build_nodes(_FIRST))
    return checks


@pytest.mark.parametrize(
    ("edit", "shown", "misleading"),
    [
        (("delete", 100, 15), Review(deletes={"15": {"10"}}), Review()),
        (("delete", 100, 15), Review(deletes={"15": {"10"}}), Review(deletes={"15": set()})),
        (
            ("set_serial", 100, 10),
            Review(updates={"10": {"serial_number": "S100"}}),
            Review(updates={"10": {"serial_number": "S200"}}),
        ),
        (
            ("toggle_tag", 100, 10, 7),
            Review(updates={"10": {"tags": {Key(TAG, ("t6",)), Key(TAG, ("t7",))}}}),
            Review(updates={"10": {"tags": {Key(TAG, ("t7",))}}}),
        ),
        (
            ("add_port", 100, 10),
            Review(
                creates={
                    Key(PORT, (frozenset([Key(DEVICE, ("sw10",))]), "e100")): {
                        "device": {"10"},
                        "name": "e100",
                        "description": "100",
                        "mtu": 1500,
                    }
                }
            ),
            Review(),
        ),
    ],
    ids=["delete", "link to a deleted object", "value", "link", "create"],
)
def test_approval_may_write_only_what_its_review_showed(
    edit: tuple[str, int, int], shown: Review, misleading: Review
) -> None:
    inventory = _FIRST.edit(*edit)
    checks = _start_checks(inventory)
    checks.check_approval(shown, _build_nodes(_FIRST), _build_nodes(inventory))
    assert checks.failures == {}
    checks.check_approval(misleading, _build_nodes(_FIRST), _build_nodes(inventory))
    assert checks.failures[0].check == "an approval writes only what it showed"


@pytest.mark.parametrize(
    ("dropped", "holder", "link", "peers", "is_move"),
    [
        (92, 12, "untagged_vlan", [91], True),
        (10, 81, "connected_endpoints", [33, 22], True),
        (10, 81, "connected_endpoints", [33], False),
        (6, 10, "tags", [7], False),
    ],
    ids=["single peer", "end of a cable", "both ends for one", "list"],
)
def test_dropped_peer_may_be_unlinked_only_if_another_takes_its_place(
    dropped: int, holder: int, link: str, peers: list[int], *, is_move: bool
) -> None:
    inventory, before = _FIRST.edit("delete", 100, dropped), _build_nodes(_FIRST)
    checks = _start_checks(inventory)
    checks.check_pass(EAST, inventory.export(), before, _relink(before, holder, link, peers))
    failed = [failure.check for failure in checks.failures.values()]
    assert failed == ([] if is_move else ["an object that was not deleted stays whole"])


_UNDECIDED_LOSS = "what a person entered goes only by a decision"
_WITH_TYPED_SERIAL = _build_nodes(_FIRST.edit("set_serial", 200, 10))
_OVERWRITE = Review(updates={"10": {"serial_number": "S10"}}, about_edits={"10": {"10"}})


def _list_failed(checks: Checks) -> list[str]:
    return [failure.check for failure in checks.failures.values()]


@pytest.mark.parametrize("was_empty", [True, False])
@pytest.mark.parametrize(("is_cleared", "failed"), [(False, []), (True, [_UNDECIDED_LOSS])])
def test_blank_must_keep_a_manual_edit(failed: list[str], *, was_empty: bool, is_cleared: bool) -> None:
    blank = _FIRST.edit("clear_serial", 100, 10)
    checks = _start_checks(blank)
    checks.note_manual_edit(_build_nodes(blank if was_empty else _FIRST), _WITH_TYPED_SERIAL)
    after = _build_nodes(blank) if is_cleared else _WITH_TYPED_SERIAL
    checks.check_pass(EAST, blank.export(), _WITH_TYPED_SERIAL, after)
    checks.check_in_sync(EAST, blank.export(), after)
    assert _list_failed(checks) == failed


@pytest.mark.parametrize(
    ("review", "failed"),
    [(_OVERWRITE, []), (replace(_OVERWRITE, about_edits={}), [_UNDECIDED_LOSS])],
    ids=["said", "not said"],
)
def test_approval_may_overwrite_a_manual_edit_only_if_its_review_said_so(review: Review, failed: list[str]) -> None:
    checks = _start_checks(_FIRST)
    checks.note_manual_edit(_build_nodes(_FIRST), _WITH_TYPED_SERIAL)
    checks.check_approval(review, _WITH_TYPED_SERIAL, _build_nodes(_FIRST))
    assert _list_failed(checks) == failed


@pytest.mark.parametrize(("values", "failed"), [({"color": "teal"}, []), ({}, [_UNDECIDED_LOSS])])
def test_approval_may_delete_a_typed_value_only_if_its_review_showed_it(
    values: dict[str, str], failed: list[str]
) -> None:
    without_cable, nodes = _FIRST.edit("delete", 100, 81), _build_nodes(_FIRST)
    annotated = {**nodes, "81": replace(nodes["81"], unmapped={"color": "teal"})}
    checks = _start_checks(without_cable)
    checks.note_manual_edit(nodes, annotated)
    review = Review(deletes={"81": {"11", "22"}}, deleted_values={"81": values})
    checks.check_approval(review, annotated, _build_nodes(without_cable))
    assert _list_failed(checks) == failed


@pytest.mark.parametrize(("is_rejected", "failed"), [(True, []), (False, ["in_sync is true"])])
def test_manual_edit_is_in_sync_only_once_a_person_has_kept_it(failed: list[str], *, is_rejected: bool) -> None:
    checks = _start_checks(_FIRST)
    checks.note_manual_edit(_build_nodes(_FIRST), _WITH_TYPED_SERIAL)
    if is_rejected:
        checks.check_rejection("run-1", _OVERWRITE, _WITH_TYPED_SERIAL, _WITH_TYPED_SERIAL, only=(), remainder=Review())
    checks.check_in_sync(EAST, _FIRST.export(), _WITH_TYPED_SERIAL)
    assert _list_failed(checks) == failed


def test_request_may_not_be_about_a_manual_edit_that_nobody_made() -> None:
    checks = _start_checks(_FIRST)
    checks.check_questions(_OVERWRITE, _build_nodes(_FIRST))
    assert _list_failed(checks) == ["only people make manual edits"]


@pytest.mark.parametrize(("port", "is_needed"), [(62, True), (52, False)])
def test_taken_port_is_recognised_by_the_name_that_the_request_gives_its_switch(port: int, *, is_needed: bool) -> None:
    before = _build_nodes(_FIRST)
    replugged = _relink(before, 84, ENDS, [51, port])
    checks = _start_checks(_FIRST)
    checks.note_manual_edit(before, replugged)
    end = Key(PORT, (frozenset([Key(DEVICE, ("sw50",))]), "e2"))  # This is port 52 now, and port 62 after the renames.
    review = Review(
        creates={Key(CABLE, ("c100",)): {ENDS: {end}}},
        updates={"50": {"name": "n100"}, "60": {"name": "sw50"}},
    )
    assert checks.needs_taken_port(review, replugged) is is_needed


def _start_checks_after_keeping(inventory: Inventory, *, exempts_cables: bool = False) -> Checks:
    """Return the checks after a person has kept everything that an inventory lacks."""
    checks, nodes = Checks(_FIRST.export(), exempts_cables=exempts_cables), _build_nodes(_FIRST)
    checks.check_pass(EAST, inventory.export(), nodes, nodes)
    review = Review(deletes={node_id: set() for node_id in nodes.keys() - _build_nodes(inventory).keys()})
    checks.check_rejection("run-1", review, nodes, nodes, only=(), remainder=Review())
    return checks


def _remove(nodes: Nodes, node_ids: Set[str]) -> Nodes:
    remaining = {}
    for node_id in nodes.keys() - node_ids:
        links = {name: peers - node_ids for name, peers in nodes[node_id].links.items()}
        remaining[node_id] = replace(nodes[node_id], links=links)
    return remaining


def test_kept_port_does_not_excuse_its_switch_that_is_retired_later() -> None:
    without_port, nodes = _FIRST.edit("delete", 100, 52), _build_nodes(_FIRST)
    checks = _start_checks_after_keeping(without_port)
    checks.check_in_sync(WEST, without_port.export(), nodes)
    assert checks.failures == {}
    checks.check_in_sync(WEST, without_port.edit("retire", 200, 50).export(), nodes)
    assert checks.failures[0].check == "in_sync leaves only kept objects without a row"


def test_exempt_cable_of_a_kept_switch_may_not_be_deleted_by_a_pass() -> None:
    without_switch, nodes = _FIRST.edit("delete", 100, 10), _build_nodes(_FIRST)
    checks = _start_checks_after_keeping(without_switch, exempts_cables=True)
    checks.check_pass(EAST, without_switch.edit("delete", 200, 81).export(), nodes, _remove(nodes, {"81"}))
    assert checks.failures[0].check == "only an approval deletes a kept object or its part"


@pytest.mark.parametrize(
    ("deleted", "names_keeper", "failed"),
    [
        ({"22", "81"}, True, []),
        ({"22", "81"}, False, ["a request says who kept what it deletes"]),
        ({"22", "81", "10", "11", "12", "13", "14", "15", "83"}, True, ["a rejected delete is not made"]),
    ],
    ids=["its cable", "without a word", "the switch too"],
)
def test_neighbour_of_a_kept_switch_may_take_only_their_cable_along(
    deleted: set[str], failed: list[str], *, names_keeper: bool
) -> None:
    without_switch, nodes = _FIRST.edit("retire", 100, 10), _build_nodes(_FIRST)
    checks = _start_checks_after_keeping(without_switch)
    checks.check_pass(EAST, without_switch.edit("delete", 200, 22).export(), nodes, nodes)
    review = Review(deletes={node_id: set(nodes) for node_id in deleted}, names_keeper=names_keeper)
    checks.check_approval(review, nodes, _remove(nodes, deleted))
    assert [failure.check for failure in checks.failures.values()] == failed
