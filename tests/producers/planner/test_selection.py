"""``--only``: what a narrowed plan contains, and how it explains the named objects."""

from typing import Any

import pytest

from ledger.core.errors import UsageError
from ledger.core.exit_codes import ExitCode
from ledger.plan import read_saved_plan
from ledger.plan.describe import format_name
from producers.errors import PlanRefusedError
from producers.planner.result import Plan
from tests.support.harness.lab import Inventory, Lab


def list_operations(run: Plan) -> set[str]:
    return {f"{item.action} {format_name(item.identity)}" for item in read_saved_plan(run.run_dir).operations}


def get_outcomes(run: Plan) -> dict[str, str]:
    return {item.term: item.outcome for item in run.selected}


def hosts(**rows: dict[str, Any]) -> Inventory:
    return {"Host": {key: {"id": key, **row} for key, row in rows.items()}}


TRACKED = {"track_renames": True}
NETWORK: Inventory = {
    "Campus": {"ams": {}, "fra": {}},
    "Tag": {"red": {}},
    "Host": {"a": {"place": "ams"}, "b": {"place": "fra"}},
    "Port": {"a0": {"name": "eth0", "host": "a"}, "b0": {"name": "eth0", "host": "b"}},
}


@pytest.mark.parametrize(
    ("term", "created"),
    [
        ("a / eth0", {"ams", "a", "a / eth0"}),
        ("LabHost b", {"fra", "b"}),
        ("LabCampus", {"ams", "fra"}),
        ("LabLabel", {"red"}),
    ],
)
async def test_selection_brings_the_peers_that_it_needs(lab: Lab, term: str, created: set[str]) -> None:
    run = await lab.sync("one", NETWORK, only=[term])
    assert list_operations(run) == {f"create {name}" for name in created}
    assert (await lab.plan("one", NETWORK)).counts["create"] == 7 - len(created)


async def test_ambiguous_name_lists_the_choices(lab: Lab) -> None:
    with pytest.raises(UsageError) as raised:
        await lab.plan("one", NETWORK, only=["eth0"])
    assert "'LabPort a / eth0', 'LabPort b / eth0'" in raised.value.next_action


async def test_other_objects_are_neither_deleted_nor_released(lab: Lab) -> None:
    await lab.sync("one", hosts(a={}, b={}, c={}, d={}, e={}))
    run = await lab.plan("one", hosts(c={}, d={}, e={}), only=["a"], prune=True)
    assert (list_operations(run), get_outcomes(run)) == ({"delete a"}, {"a": "delete"})
    assert [claim.node for claim in read_saved_plan(run.run_dir).claims or ()] == [lab.find("a").id]


async def test_change_that_needs_an_unselected_delete_is_skipped(lab: Lab) -> None:
    await lab.sync("one", hosts(a={}, b={}, c={}), config=TRACKED)
    renamed, node_id = hosts(a={"name": "b"}, c={}), lab.find("a").id
    run = await lab.plan("one", renamed, only=[node_id], prune=True, config=TRACKED)
    assert (list_operations(run), get_outcomes(run)) == (set(), {node_id: "skipped"})
    assert "needs the delete of LabHost 'b'" in run.selected[0].reason
    both = await lab.plan("one", renamed, only=["b"], prune=True, config=TRACKED)
    assert list_operations(both) == {"delete b", "update b"}


async def test_claims_of_children_follow_a_rename(lab: Lab) -> None:
    await lab.sync("one", hosts(a={}) | {"Port": {"p": {"host": "a"}}}, config=TRACKED)
    renamed = hosts(a={"name": "z"}) | {"Port": {"p": {"host": "z"}}}
    assert await lab.apply(await lab.plan("one", renamed, only=["a"], config=TRACKED)) is ExitCode.DONE
    assert not read_saved_plan((await lab.plan("one", renamed, config=TRACKED)).run_dir).claims


async def test_guards_judge_the_full_plan(lab: Lab) -> None:
    await lab.sync("one", hosts(a={}, b={}, c={}))
    run = await lab.plan("one", hosts(c={}), only=["a"], prune=True)
    assert (list_operations(run), get_outcomes(run)) == ({"delete a"}, {"a": "held"})
    assert "2 of 3 LabHost" in run.selected[0].reason


async def test_only_a_selected_invalid_row_refuses_the_plan(lab: Lab) -> None:
    inventory = hosts(a={}, bad={"mtu": "big"}, worse={"mtu": "bigger"}) | {"Port": {"p": {"host": "bad"}}}
    run = await lab.plan("one", inventory, only=["a"])
    assert (list_operations(run), run.findings) == ({"create a"}, ())
    with pytest.raises(PlanRefusedError):
        await lab.plan("one", inventory, only=["bad"])
    held_back = await lab.plan("one", inventory, only=["p"])
    assert (get_outcomes(held_back), [problem.count for problem in held_back.findings]) == ({"p": "problem"}, [1])


async def test_named_objects_are_explained(lab: Lab) -> None:
    await lab.sync("other", hosts(shared={"note": "theirs"}))
    await lab.sync("one", hosts(same={}, edited={"note": "old"}, dropped={}))
    inventory = hosts(same={}, edited={"note": "new"}, shared={"note": "ours"}, added={})
    expected = {
        "same": "unchanged",
        "edited": "update",
        "shared": "conflict",
        "added": "create",
        "dropped": "no_row",
        "editde": "unknown",
    }
    run = await lab.plan("one", inventory, only=list(expected))
    assert get_outcomes(run) == expected
    assert run.selected[0].node_id == lab.find("same").id
    assert "did you mean edited?" in run.selected[-1].reason
