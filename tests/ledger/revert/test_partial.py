"""A partial revert undoes the selected objects and fields, and leaves the rest of the run for later."""

from typing import Any
from unittest.mock import AsyncMock, patch

import pytest

from ledger.core.errors import NotFoundError, UsageError
from producers.planner.result import Plan
from tests.support.harness.lab import Inventory
from tests.support.harness.reverts import RevertLab, list_reasons

OPTIONS: dict[str, Any] = {"config": {"track_renames": True}, "prune": True, "allow_rowcount_drop": True}


def build_switches(note: str, *names: str) -> Inventory:
    hosts = {name: {"note": note} for name in names}
    return {"Host": hosts, "Port": {f"{name}-{note}": {"host": name} for name in names}}


def list_names(lab: RevertLab) -> set[str]:
    return {node.values["name"] for node in lab.pipeline.sandbox.store.branches[lab.pipeline.branch].nodes.values()}


@pytest.mark.long
async def test_switch_selects_its_ports_and_a_kind_selects_its_objects(lab: RevertLab) -> None:
    await lab.load("git", build_switches("old", "a", "b"))
    before = await lab.dump()
    run = await lab.load("git", build_switches("new", "a", "b", "c"))

    await lab.revert(run, "a")
    assert list_names(lab) == {"a", "a-old", "b", "b-old", "b-new", "c", "c-new"}
    assert {name: lab.find(name).values["note"] for name in "ab"} == {"a": "old", "b": "new"}

    await lab.revert(run, "LabPort")
    assert list_names(lab) == {"a", "a-old", "b", "b-old", "c"}
    assert await lab.list_drift() == []

    await lab.revert(run)
    assert await lab.dump() == before


async def test_selection_without_a_change_is_refused(lab: RevertLab) -> None:
    await lab.load("git", {"Host": {"a": {"note": "p"}, "b": {"note": "p"}}})
    run = await lab.load("git", {"Host": {"a": {"note": "q"}, "b": {"note": "p"}}})

    with pytest.raises(UsageError, match="has no change"):
        await lab.plan_revert(run, "b")
    with pytest.raises(NotFoundError):
        await lab.plan_revert(run, "typo")


async def test_only_the_selected_field_returns_to_its_owner(lab: RevertLab) -> None:
    await lab.load("sheet", {"Host": {"a": {"note": "p"}, "b": {"note": "p"}}})
    run = await lab.load("git", {"Host": {"a": {"note": "q"}, "b": {"note": "q"}}}, force_conflicts=True)

    await lab.revert(run, "a")

    assert {name: lab.find(name).values["note"] for name in "ab"} == {"a": "p", "b": "q"}
    assert {name: (await lab.get_state(name)).owners["note"] for name in "ab"} == {"a": "sheet", "b": "git"}


async def test_later_manual_edits_are_still_noticed_on_both_parts(lab: RevertLab) -> None:
    await lab.load("git", {"Host": {"a": {"note": "p"}, "b": {"note": "p"}}})
    run = await lab.load("git", {"Host": {"a": {"note": "q"}, "b": {"note": "q"}}})
    await lab.revert(run, "a")

    lab.edit("a", note="q")
    lab.edit("b", note="p")

    assert sorted(await lab.list_drift()) == [("a", "note"), ("b", "note")]


async def move_out_of_deleted_campus(lab: RevertLab) -> Plan:
    hosts = {"a": {"place": "north"}, "b": {"place": "south"}}
    await lab.load("git", {"Campus": {"north": {}, "south": {}, "west": {}}, "Host": hosts}, **OPTIONS)
    return await lab.load("git", {"Campus": {"south": {}}, "Host": hosts | {"a": {"place": "south"}}}, **OPTIONS)


async def test_selection_gains_and_names_the_deleted_object_that_it_needs(lab: RevertLab) -> None:
    plan = await lab.revert(await move_out_of_deleted_campus(lab), "LabHost")

    assert list_names(lab) == {"a", "b", "north", "south"}
    assert lab.get_peers("a", "place") == {"north"}
    assert any("restores 1 more deleted object" in text and "'north'" in text for text in plan.warnings)


async def test_restored_campus_does_not_take_back_a_host_whose_move_is_not_selected(lab: RevertLab) -> None:
    await lab.revert(await move_out_of_deleted_campus(lab), "LabCampus")

    assert list_names(lab) == {"a", "b", "north", "south", "west"}
    assert lab.get_peers("a", "place") == {"south"}
    assert await lab.list_drift() == []


@pytest.mark.parametrize(
    ("inventory", "only"),
    [
        ({"Campus": {"new": {}}, "Host": {"a": {"place": "new"}}}, "LabCampus"),
        ({"Host": {"a": {}, "new": {}}, "Port": {"e0": {"host": "new"}}}, "LabHost"),
    ],
)
async def test_new_object_that_an_unselected_change_needs_stays(
    lab: RevertLab, inventory: Inventory, only: str
) -> None:
    await lab.load("git", {"Host": {"a": {}}})
    run = await lab.load("git", inventory)

    plan = await lab.plan_revert(run, only)

    assert plan.manifest.operations_count == 0
    [reason] = list_reasons(plan)
    assert "by a change that is not selected" in reason


async def test_half_of_a_replaced_one_to_one_link_is_refused_with_advice_that_works(lab: RevertLab) -> None:
    await lab.load("git", {"Host": {"a": {"twin": "b"}, "b": {"twin": "a"}, "c": {"twin": None}}}, **OPTIONS)
    run = await lab.load("git", {"Host": {"a": {"twin": "c"}, "b": {"twin": None}, "c": {"twin": "a"}}}, **OPTIONS)
    only_c = AsyncMock(return_value=({lab.find("c").id: {"twin"}}, []))  # As a ticket can select it.

    with patch("ledger.app.planning.revert.select_fields", only_c), pytest.raises(UsageError, match="of LabHost 'a'"):
        await lab.plan_revert(run, "c")

    await lab.revert(run, "LabHost 'a'")
    assert lab.get_peers("a", "twin") == {"b"}


async def test_create_in_doubt_is_undone_only_if_it_is_selected(lab: RevertLab) -> None:
    await lab.load("git", {"Tag": {"red": {}}})
    plan = await lab.plan("git", {"Campus": {"north": {}}, "Host": {"a": {"place": "north"}}, "Tag": {"red": {}}})
    run = await lab.execute(plan, fail_at=2)

    assert (await lab.plan_revert(run, "LabCampus")).manifest.operations_count == 0
    await lab.revert(run, "a")
    assert list_names(lab) == {"north", "red"}
