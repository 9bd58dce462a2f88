"""Renamed rows keep their nodes."""

from __future__ import annotations

import pytest

from ledger.core.exit_codes import ExitCode
from producers.errors import PlanRefusedError
from producers.planner.run import PlannedRun
from tests.support.harness.lab import Inventory, Lab, is_settled, review

TRACKED = {"track_renames": True}


def numbered(*names: str, first_id: int = 1) -> Inventory:
    """Return hosts whose ids are their positions, each with one port."""
    ids = range(first_id, first_id + len(names))
    return {
        "Host": {name: {"id": row_id} for row_id, name in zip(ids, names, strict=True)},
        "Port": {f"port{row_id}": {"id": row_id, "name": "eth0", "host": {"id": row_id}} for row_id in ids},
    }


def count_changes(run: PlannedRun) -> dict[str, int]:
    return {action: count for action, count in run.counts.items() if count and action != "none"}


async def test_rename_keeps_node_id_and_children(lab: Lab) -> None:
    await lab.sync("a", numbered("old"), config=TRACKED)
    before = lab.find("old").id, lab.find("eth0").id
    assert count_changes(await lab.plan("a", numbered("new"))) == {"create": 2, "remove": 2}
    assert count_changes(await lab.sync("a", numbered("new"), config=TRACKED)) == {"update": 1}
    assert (lab.find("new").id, lab.find("eth0").id) == before


async def test_untracked_rename_warns_if_a_value_identifies_the_old_object(lab: Lab) -> None:
    others = {"spare": {"note": "in stock"}}
    await lab.sync("a", {"Host": others | {"old": {"note": "SN-1"}, "gone": {"note": "in stock"}}})
    run = await lab.plan("a", {"Host": others | {"unrelated": {"note": "in stock"}, "new": {"note": "SN-1"}}})
    (warning,) = run.warnings
    assert warning.startswith("LabHost 'new' (Host row 3) looks like a rename of LabHost 'old'")
    assert not (await lab.plan("a", {"Host": others | {"old": {"note": "SN-1"}, "x": {"note": "SN-1"}}})).warnings


async def test_other_source_does_not_create_old_name_again(lab: Lab) -> None:
    await lab.sync("a", numbered("old"), config=TRACKED)
    await lab.sync("b", numbered("old"))
    await lab.sync("a", numbered("new"), config=TRACKED)
    assert count_changes(await lab.sync("b", numbered("old"))) == {"skip": 1}
    (conflict,) = (await lab.get_state("new")).iter_conflicts()
    assert (conflict.field, conflict.source, conflict.value) == ("name", "b", "old")


async def test_old_name_finds_renamed_peer_for_source_that_links_to_it(lab: Lab) -> None:
    def peers(suffix: str) -> Inventory:
        return {name: {name + suffix: {"id": 1}} for name in ("Campus", "Tag", "Host")}

    naming: Inventory = {"Host": {"h": {"place": "Campus1", "tags": ["Tag1"]}}, "Port": {"eth0": {"host": "Host1"}}}
    await lab.sync("a", peers("1"), config=TRACKED)
    await lab.sync("b", naming)
    await lab.sync("a", peers("2"), config=TRACKED)
    run = await lab.sync("b", naming)
    assert count_changes(run) == {}
    assert "'Campus1', which has been renamed to LabCampus 'Campus2'" in run.warnings[0]
    with pytest.raises(PlanRefusedError):
        await lab.plan("stranger", naming)
    await lab.sync("c", {"Campus": {"Campus1": {}}})
    await lab.sync("b", naming)
    assert lab.get_peers("h", "place") == {"Campus1"}


async def test_row_with_new_id_and_same_key_keeps_its_node(lab: Lab) -> None:
    await lab.sync("a", numbered("old"), config=TRACKED)
    assert count_changes(await lab.sync("a", numbered("old", first_id=7), config=TRACKED)) == {}
    assert count_changes(await lab.sync("a", numbered("new", first_id=7), config=TRACKED)) == {"update": 1}


@pytest.mark.parametrize("names", ["yxz", "yz", "nxyz"], ids=["swapped", "line removed", "line inserted"])
async def test_reassigned_ids_are_refused_until_rebound(lab: Lab, names: str) -> None:
    await lab.sync("a", numbered(*"xyz"), config=TRACKED)
    with pytest.raises(PlanRefusedError, match="--rebind-rows"):
        await lab.plan("a", numbered(*names), config=TRACKED)
    assert (await lab.sync("a", numbered(*names), config=TRACKED, rebind_rows=True)).counts["update"] == 0
    assert is_settled(await lab.plan("a", numbered(*names), config=TRACKED))


async def test_renaming_most_objects_needs_confirmation(lab: Lab) -> None:
    await lab.sync("a", numbered(*"abcdefghij"), config=TRACKED)
    with pytest.raises(PlanRefusedError, match="10 of 10"):
        await lab.plan("a", numbered(*"klmnopqrst"), config=TRACKED)


async def test_confirmed_renames_pass_names_on(lab: Lab) -> None:
    await lab.sync("a", numbered("x", "y"), config=TRACKED)
    before = lab.find("x").id, lab.find("y").id
    run = await lab.sync("a", numbered("y", "z", "x"), config=TRACKED, confirm_renames=True)
    assert count_changes(run) == {"create": 2, "update": 2}
    assert (lab.find("y").id, lab.find("z").id) == before


async def test_row_that_fits_two_nodes_is_skipped_with_its_dependants(lab: Lab) -> None:
    await lab.sync("a", numbered("x"), config=TRACKED)
    await lab.sync("b", {"Host": {"y": {}}})
    run = await lab.sync("a", numbered("y"), config=TRACKED)
    assert count_changes(run) == {"skip": 2}
    assert "whose rename is left out" in str(review(run)["resources"])
    assert any(lab.find("x").id in warning and lab.find("y").id in warning for warning in run.warnings)


async def test_plan_is_stale_if_another_source_renames_its_peer(lab: Lab) -> None:
    await lab.sync("a", numbered("old"), config=TRACKED)
    early = await lab.plan("b", {"Campus": {"north": {}}, "Tag": {"red": {"hosts": ["old"]}}})
    await lab.sync("a", numbered("new"), config=TRACKED)
    assert await lab.apply(early) is ExitCode.STALE
    assert lab.pipeline.count("LabCampus") == 0
