"""What ``on_drift`` and ``create_only`` do about the values that people have set in Infrahub."""

from dataclasses import replace
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.policy import Precedence
from ledger.plan.coverage import CoverageLine
from producers.planner.result import Plan
from tests.support.harness.lab import Inventory, Lab, is_settled
from tests.support.plans.artifacts import read_coverage

KEEP: dict[str, Any] = {"config": {"on_drift": "keep"}}
HOLD: dict[str, Any] = {"config": {"on_drift": "hold"}}
OVERWRITE: dict[str, Any] = {"config": {"on_drift": "overwrite"}}


def hosts(**fields: Any) -> Inventory:
    return {"Campus": {"ams": {}, "ber": {}, "cph": {}}, "Tag": {"red": {}, "blue": {}}, "Host": {"h": fields}}


def get_line(run: Plan, name: str) -> CoverageLine:
    (line,) = (line for line in read_coverage(run.run_dir) if line.identity["name"] == name)
    return line


def list_holds(run: Plan) -> list[str]:
    return [hold.cause for hold in (run.held or run).manifest.holds or ()]


async def test_overwrite_says_which_edits_it_undoes(lab: Lab) -> None:
    await lab.sync("a", hosts(note="a", community=None, mtu=1, place="ams", tags=["red"]))
    lab.edit("h", note="mine", community="mine", place=lab.find("ber").id, tags=[lab.find("blue").id])
    run = await lab.sync("a", hosts(note="a", community=None, mtu=2, place="ams", tags=["red"]), **OVERWRITE)
    assert get_line(run, "h").undone_edits == ["community", "note", "place", "tags"]
    assert lab.find("h").values["note"] == "a"


@pytest.mark.slow
@pytest.mark.parametrize("before", ["a", None])
async def test_kept_edit_stays_until_the_source_changes_and_then_waits(lab: Lab, before: str | None) -> None:
    await lab.sync("a", hosts(note=before, mtu=1), **KEEP)
    lab.edit("h", note="mine")
    await lab.sync("a", hosts(note=before, mtu=2), **KEEP)
    assert (lab.find("h").values["note"], lab.find("h").values["mtu"]) == ("mine", 2)
    line = get_line(await lab.plan("a", hosts(note=before, mtu=2), **KEEP), "h")
    assert line.action == "skip"
    assert "manual edit of `note` stays" in str(line.reason)
    assert list_holds(await lab.plan("a", hosts(note="b", mtu=2), **KEEP)) == ["manual_edit"]


async def test_policy_of_a_field_beats_that_of_the_file(lab: Lab) -> None:
    options = {**HOLD, "settings": {"note": {"on_drift": "overwrite"}}}
    await lab.sync("a", hosts(note="a", mtu=1), **options)
    lab.edit("h", note="mine")
    assert list_holds(await lab.plan("a", hosts(note="a", mtu=2), **options)) == []
    lab.edit("h", mtu=9)
    assert list_holds(await lab.plan("a", hosts(note="a", mtu=1), **options)) == ["manual_edit"]


@pytest.mark.slow
async def test_row_that_returns_finds_the_edits_and_nothing_else(lab: Lab) -> None:
    await lab.sync("a", hosts(note="a", mtu=1, place="ams", tags=["red"]), **KEEP)
    lab.edit("h", note="mine", place=lab.find("ber").id, tags=[lab.find("blue").id])
    await lab.sync("a", hosts() | {"Host": {}}, **KEEP)
    await lab.sync("a", hosts(note="a", mtu=2, place="ams", tags=["red"]), **KEEP)
    assert (lab.find("h").values["note"], lab.find("h").values["mtu"]) == ("mine", 2)
    assert (lab.get_peers("h", "place"), lab.get_peers("h", "tags")) == ({"ber"}, {"blue"})


@pytest.mark.slow
async def test_link_that_a_peer_has_dropped_while_a_row_was_away_is_no_edit(lab: Lab) -> None:
    linked: Inventory = {"Campus": {"ams": {"hosts": ["h"]}}, "Host": {"h": {"place": "ams"}}}
    await lab.sync("a", linked, **KEEP)
    await lab.sync("a", {"Campus": {"ams": {"hosts": []}}, "Host": {}}, **KEEP)
    await lab.sync("a", linked, **KEEP)
    assert lab.get_peers("h", "place") == {"ams"}


async def test_deleted_object_is_not_created_again_because_its_row_is_renamed(lab: Lab) -> None:
    config = {"on_drift": "hold", "track_renames": True}
    await lab.sync("a", {"Host": {"old": {"id": 1}}}, config=config)
    lab.pipeline.sandbox.store.delete(lab.find("old").id, branch=lab.pipeline.branch)
    assert list_holds(await lab.plan("a", {"Host": {"new": {"id": 1}}}, config=config)) == ["manual_edit"]


async def test_adopting_an_object_replaces_its_value_as_an_edit_and_keeps_its_tag(lab: Lab) -> None:
    lab.pipeline.add("LabHost", name="h", note="old", tags=[lab.pipeline.add("LabTag", name="blue")])
    run = await lab.sync("a", hosts(note="a", tags=["red"]), overwrite_edits=True, **HOLD)
    assert get_line(run, "h").undone_edits == ["note"]
    assert lab.get_peers("h", "tags") == {"red", "blue"}


@pytest.mark.slow
async def test_peers_added_or_removed_by_hand_stay_while_the_source_changes_others(lab: Lab) -> None:
    await lab.sync("a", hosts(tags=["red"]), **KEEP)
    lab.edit("h", tags=[lab.pipeline.add("LabTag", name="mine")])
    await lab.sync("a", hosts(tags=["red", "blue"]), **KEEP)
    assert lab.get_peers("h", "tags") == {"mine", "blue"}
    await lab.sync("a", hosts(tags=["red"]), **KEEP)
    assert lab.get_peers("h", "tags") == {"mine"}


@pytest.mark.slow
@pytest.mark.parametrize("ends", [{"place"}, {"hosts"}, {"place", "hosts"}])
async def test_move_by_hand_is_kept_whichever_end_is_mapped(lab: Lab, ends: set[str]) -> None:
    def place_in(campus: str) -> Inventory:
        inventory = hosts(place=campus) if "place" in ends else hosts()
        if "hosts" in ends:
            inventory["Campus"] = {name: {"hosts": ["h"] if name == campus else []} for name in inventory["Campus"]}
        return inventory

    options: dict[str, Any] = {"settings": {max(ends): {"on_drift": "keep"}}}
    await lab.sync("a", place_in("ams"), **options)
    lab.edit("h", place=lab.find("ber").id)
    assert is_settled(await lab.plan("a", place_in("ams"), **options))
    moved = await lab.plan("a", place_in("cph"), **options)
    assert (list_holds(moved), moved.held) == (["manual_edit"], None)


@pytest.mark.slow
async def test_rename_by_hand_is_kept_and_children_follow(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"h": {"mtu": 1}}, "Port": {"p1": {"host": "h"}}}, **KEEP)
    lab.edit("h", name="mine")
    await lab.sync("a", {"Host": {"h": {"mtu": 2}}, "Port": {"p1": {"host": "h"}, "p2": {"host": "h"}}}, **KEEP)
    assert lab.find("mine").values["mtu"] == 2
    assert lab.get_peers("p2", "host") == {"mine"}


async def test_object_deleted_by_hand_waits_together_with_its_old_claim(lab: Lab) -> None:
    await lab.sync("a", hosts(), **KEEP)
    lab.pipeline.sandbox.store.delete(lab.find("h").id, branch=lab.pipeline.branch)
    assert get_line(await lab.plan("a", hosts(), **OVERWRITE), "h").undone_edits == ["the deletion"]
    run = await lab.plan("a", hosts(), **KEEP)
    assert (list_holds(run), run.held) == (["manual_edit"], None)


@pytest.mark.slow
async def test_value_left_behind_by_another_source_is_no_edit(lab: Lab) -> None:
    await lab.sync("a", hosts(note="a"))
    await lab.sync("b", hosts(note="b"), **KEEP)
    await lab.sync("a", hosts())
    await lab.sync("b", hosts(note="b"), **KEEP)
    assert lab.find("h").values["note"] == "b"
    lab.edit("h", note="a")
    assert is_settled(await lab.plan("b", hosts(note="b"), **KEEP))


@pytest.mark.slow
async def test_create_only_sets_a_first_value_that_anybody_may_change(lab: Lab) -> None:
    options: dict[str, Any] = {"settings": {name: {"create_only": True} for name in ("note", "place", "tags")}}
    await lab.sync("a", hosts(note="first", place="ams", tags=["red"]), **options)
    run = await lab.sync("a", hosts(note="second", place="ber", tags=["blue"]), **options)
    assert get_line(run, "h").action == "skip"
    assert (lab.find("h").values["note"], lab.get_peers("h", "place")) == ("first", {"ams"})
    assert lab.get_peers("h", "tags") == {"red"}
    await lab.sync("b", hosts(note="b"))
    run = await lab.plan("a", hosts(note="second", place="ber", tags=["blue"]), **options)
    assert (lab.find("h").values["note"], run.findings) == ("b", ())


@pytest.mark.slow
async def test_link_that_is_left_out_undoes_no_edit(lab: Lab) -> None:
    await lab.sync("a", hosts(place="ams", mtu=1), **HOLD)
    lab.edit("h", place=lab.find("ber").id)
    inventory = hosts(place="new", mtu=2)
    inventory["Campus"]["1"] = {"name": "new", "hosts": []}  # Two rows that disagree, so both are skipped.
    inventory["Campus"]["2"] = {"name": "new", "hosts": None}
    run = await lab.plan("a", inventory, continue_on_error=True, **HOLD)
    assert (run.counts["update"], list_holds(run)) == (1, [])


@pytest.mark.slow
async def test_campus_keeps_a_host_of_another_source_while_the_takeover_of_that_host_waits(lab: Lab) -> None:
    await lab.sync("a", {"Campus": {"north": {}, "south": {}}, "Host": {"h": {"place": "north"}}})
    lab.edit("h", note="typed")
    campuses = {"north": {"hosts": []}, "south": {"hosts": ["h"]}}
    rows: Inventory = {"Campus": campuses, "Host": {"h": {"note": "new"}, "other": {}}}

    run = await lab.plan("b", rows, force_conflicts=True)

    assert run.held is not None
    assert await lab.apply(run) is ExitCode.DONE
    assert lab.get_peers("h", "place") == {"north"}


async def test_takeover_of_a_disputed_link_waits_with_the_list_that_writes_it(lab: Lab) -> None:
    await lab.sync("a", {"Campus": {"north": {}, "south": {}}, "Host": {"h": {"place": "north"}}})
    rows: Inventory = {"Campus": {"north": {"hosts": []}, "south": {"id": 1, "hosts": ["h"]}}, "Host": {"h": {}}}
    config = {"track_renames": True}
    await lab.sync("b", rows, config=config)
    lab.edit("south", name="typed")
    lab.pipeline.precedence = Precedence(sources=["b"])
    ownership = replace(await lab.read_ownership(), precedence=lab.pipeline.precedence)
    rows["Host"]["unrelated"] = {}

    run = await lab.plan("b", rows, config=config, ownership=ownership)

    assert list_holds(run) == ["manual_edit"]
    assert await lab.apply(run) is ExitCode.DONE
    assert lab.find("unrelated")
    assert lab.get_peers("h", "place") == {"north"}
    assert (await lab.get_state("h")).owners["place"] == "a"


@pytest.mark.parametrize("end", ["tags", "hosts"])
async def test_source_neither_restores_nor_hides_the_removed_tag_of_another_source(lab: Lab, end: str) -> None:
    tagged = hosts(tags=["red"]) if end == "tags" else hosts() | {"Tag": {"red": {"hosts": ["h"]}}}
    await lab.sync("a", tagged)
    await lab.sync("b", hosts(note="old", tags=["blue"]))
    lab.edit("h", tags=[lab.find("blue").id])
    edits = await lab.list_drift()

    run = await lab.sync("b", hosts(note="new", tags=[]))

    assert list_holds(run) == []
    assert lab.find("h").values["note"] == "new"
    assert lab.get_peers("h", "tags") == set()
    assert edits != []
    assert await lab.list_drift() == edits


async def test_write_of_a_list_does_not_hide_that_a_person_removed_the_host_of_another_source(lab: Lab) -> None:
    await lab.sync("a", {"Campus": {"north": {"hosts": ["h"]}}, "Host": {"h": {}}})
    lab.edit("h", place=None)

    await lab.sync("b", {"Campus": {"north": {"hosts": ["other"]}}, "Host": {"other": {}}})

    assert ("h", "place") in await lab.list_drift()
