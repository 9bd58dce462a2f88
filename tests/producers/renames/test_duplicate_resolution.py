"""A reference to one of two rows with the same identity never reaches the node of the other."""

from typing import Any

import pytest

from ledger.plan import read_saved_plan
from ledger.plan.describe import format_name
from producers.planner.result import Plan
from tests.support.harness.lab import Inventory, Lab
from tests.support.harness.pipeline import operations
from tests.support.plans.planning import entry, mapped, write_config

pytestmark = pytest.mark.slow

TRACKED: dict[str, Any] = {"config": {"track_renames": True}, "continue_on_error": True}
PRUNE: dict[str, Any] = {"prune": True, "allow_rowcount_drop": True}


def port(row_id: int, name: str, host_id: int) -> dict[str, dict[str, Any]]:
    return {f"port{row_id}": {"id": row_id, "name": name, "host": {"id": host_id}}}


def build_north() -> Inventory:
    return {"Host": {"sw1": {"id": 1, "note": "north"}}, "Port": port(1, "eth0", 1)}


def build_twins(**south: Any) -> Inventory:
    """Return two hosts named sw1. The newcomer comes first, so that the order cannot decide for the other."""
    north = build_north()
    return {
        "Host": {"south": {"id": 2, "name": "sw1", "note": "south", **south}} | north["Host"],
        "Port": port(2, "eth0", 2) | port(3, "eth9", 2) | north["Port"],
    }


def list_changes(run: Plan) -> list[str]:
    planned = [operation for part in (run, run.held) if part for operation in operations(part)]
    return sorted(f"{operation.action} {format_name(operation.identity)}" for operation in planned)


@pytest.mark.parametrize("south", [{}, {"note": "north"}, {"mtu": "large"}], ids=["different", "identical", "invalid"])
async def test_known_row_keeps_syncing_and_newcomer_waits_for_a_name(lab: Lab, south: dict[str, Any]) -> None:
    await lab.sync("a", build_north(), **TRACKED)
    inventory = build_twins(**south)
    inventory["Port"] |= port(4, "eth1", 1)
    run = await lab.sync("a", inventory, **TRACKED)
    assert (list_changes(run), run.counts["skip"]) == (["create sw1 / eth1"], 3)
    assert (await lab.get_state("eth0")).claims["a"].rows == {"Port": "1"}

    inventory["Host"]["south"] = {"id": 2, "name": "sw2"}
    run = await lab.plan("a", inventory, **TRACKED)
    assert list_changes(run) == ["create sw2", "create sw2 / eth0", "create sw2 / eth9"]


@pytest.mark.parametrize("note", ["south", "north"], ids=["different", "identical"])
async def test_unknown_twins_both_wait_with_their_children(lab: Lab, note: str) -> None:
    lab.pipeline.add("LabPort", name="eth0", host=lab.pipeline.add("LabHost", name="sw1"))
    run = await lab.plan("a", build_twins(note=note), **TRACKED)
    assert (list_changes(run), run.counts["skip"]) == ([], 5)


@pytest.mark.parametrize("options", [{}, PRUNE], ids=["plain", "prune"])
async def test_row_renamed_to_the_name_of_another_waits_and_keeps_its_nodes(lab: Lab, options: dict[str, Any]) -> None:
    await lab.sync("a", build_twins(name="sw2"), **TRACKED)
    inventory = build_twins()
    inventory["Host"]["sw1"]["note"] = "changed"
    run = await lab.plan("a", inventory, **TRACKED, **options)
    assert list_changes(run) == ["update sw1"]
    assert [change.node for change in read_saved_plan(run.run_dir).claims or ()] == [lab.find("sw1").id]


async def test_optional_links_reach_only_the_known_twin(lab: Lab) -> None:
    await lab.sync("a", build_north(), **TRACKED)
    inventory = build_twins()
    inventory["Host"]["other"] = {"id": 3, "twin": {"id": 2}}
    inventory["Tag"] = {"both": {"hosts": [{"id": 1}, {"id": 2}]}, "new": {"hosts": [{"id": 2}, {"id": 3}]}}
    await lab.sync("a", inventory, **TRACKED)
    assert lab.get_peers("other", "twin") == set()
    assert (lab.get_peers("both", "hosts"), lab.get_peers("new", "hosts")) == ({"sw1"}, {"other"})


async def test_rows_that_differ_only_in_the_twin_that_they_link_to_are_twins(lab: Lab) -> None:
    known = {"red": {"id": 1, "hosts": [{"id": 1}]}}
    await lab.sync("a", build_north() | {"Tag": known}, **TRACKED)
    tags: Inventory = {"Tag": {"new": {"id": 2, "name": "red", "hosts": [{"id": 2}]}, **known}}
    await lab.sync("a", build_twins() | tags, **TRACKED)
    assert (await lab.get_state("red")).claims["a"].rows == {"Tag": "1"}


async def test_reference_by_name_waits_because_it_could_mean_either_twin(lab: Lab) -> None:
    await lab.sync("a", build_north(), **TRACKED)
    inventory = build_twins() | {"Port": {"eth0": {"id": 1, "host": "sw1"}, "eth9": {"id": 3, "host": "sw1"}}}
    assert list_changes(await lab.plan("a", inventory, **TRACKED, **PRUNE)) == []


async def test_grandchildren_wait_with_the_newcomer(lab: Lab) -> None:
    known = build_north() | {"Campus": {"ams": {"id": 1}}}
    known["Host"]["sw1"]["place"] = {"id": 1}
    await lab.sync("a", known, by_place=True, **TRACKED)
    inventory = build_twins(note="north", place={"id": 2})
    inventory["Host"] |= known["Host"]
    inventory["Campus"] = {"ams": {"id": 1}, "new": {"id": 2, "name": "ams"}}
    run = await lab.plan("a", inventory, by_place=True, **TRACKED)
    assert (list_changes(run), run.counts["skip"]) == ([], 4)


async def test_twin_from_another_entry_waits(lab: Lab) -> None:
    await lab.sync("a", build_north(), **TRACKED)
    inventory = build_twins()
    rows = {
        "Host": [{"id": 1, "name": "sw1", "note": "changed"}],
        "Guest": [inventory["Host"]["south"]],
        "Port": list(inventory["Port"].values()),
    }
    mapping = [entry("LabHost", name, ["name"], mapped("name"), mapped("note")) for name in ("Host", "Guest")]
    mapping.append(entry("LabPort", "Port", ["host", "name"], mapped("host", reference="LabHost"), mapped("name")))
    loaded = write_config(lab.pipeline.folder, rows, mapping, name="a", track_renames=True)
    run = await lab.pipeline.plan_loaded(loaded, ownership=await lab.read_ownership(), continue_on_error=True)
    assert list_changes(run) == ["update sw1"]


@pytest.mark.parametrize("is_released", [False, True])
async def test_newcomer_stays_off_the_node_of_a_filtered_twin(lab: Lab, is_released: bool) -> None:
    await lab.sync("a", build_north(), **TRACKED)
    if is_released:
        await lab.sync("a", {"Host": {}}, **TRACKED)
    host = entry("LabHost", "Host", ["name"], mapped("name"), mapped("note"))
    host["filters"] = [{"field": "note", "operation": "==", "value": "south"}]
    mapping = [host, entry("LabPort", "Port", ["host", "name"], mapped("host", reference="LabHost"), mapped("name"))]
    rows: dict[str, list[dict[str, Any]]] = {
        "Host": [{"id": 1, "name": "sw1", "note": "north"}, {"id": 2, "name": "sw1", "note": "south"}],
        "Port": list(build_twins()["Port"].values()),
    }

    async def plan(*, track_renames: bool) -> Plan:
        loaded = write_config(lab.pipeline.folder, rows, mapping, name="a", track_renames=track_renames)
        return await lab.pipeline.plan_loaded(loaded, ownership=await lab.read_ownership(), continue_on_error=True)

    waiting = await plan(track_renames=True)
    assert list_changes(waiting) == (["delete sw1"] if is_released else [])  # It is only recorded, as before.
    assert not waiting.claims_count  # A release would let the next pass adopt the node.
    assert list_changes(await plan(track_renames=False)) == ["create sw1 / eth9", "update sw1"]


@pytest.mark.long
async def test_child_behind_an_outgoing_key_does_not_give_its_id_to_a_node(lab: Lab) -> None:
    await lab.sync("b", build_north(), **TRACKED)
    await lab.sync("a", {"Port": {"eth0": {"id": 1, "host": "sw1"}}}, **TRACKED)
    renamed = build_north() | {"Host": {"sw1 ": {"id": 1, "note": "north"}}}  # It is held as a similar key.
    await lab.apply(await lab.plan("b", renamed, **TRACKED))
    async with lab.pipeline.open_ledger() as ledger:
        [request] = await ledger.approvals.list_pending(lab.pipeline.binding_id)
    newcomer: Inventory = {"Host": {"sw1": {"id": 2, "note": "south"}}, "Port": port(2, "eth0", 2)}
    await lab.sync("a", newcomer, outgoing_keys={lab.find("sw1").id: request}, **TRACKED)
    assert (await lab.get_state("eth0")).claims["a"].rows == {}


# Qualified names

QUALIFIED: dict[str, Any] = {"config": {"track_renames": True}, "settings": {"name": {"qualify": "note"}}}


async def test_later_twin_is_qualified_and_both_keep_their_names(lab: Lab) -> None:
    await lab.sync("a", build_north(), **QUALIFIED)
    first = lab.find("sw1").id
    inventory = build_twins()
    run = await lab.sync("a", inventory, **QUALIFIED)
    assert list_changes(run) == ["create south", "create south / eth0", "create south / eth9"]
    assert (lab.find("sw1").id, lab.find("sw1").values["note"]) == (first, "north")

    del inventory["Host"]["sw1"], inventory["Port"]["port1"]
    run = await lab.plan("a", inventory, **QUALIFIED)
    assert not [change for change in list_changes(run) if not change.startswith("delete")]


async def test_row_renamed_to_the_name_of_another_is_qualified_in_its_node(lab: Lab) -> None:
    await lab.sync("a", build_twins(name="sw2"), **QUALIFIED)
    nodes = [lab.find("sw1").id, lab.find("sw2").id]
    await lab.sync("a", build_twins(), **QUALIFIED)
    assert [lab.find("sw1").id, lab.find("south").id] == nodes


async def test_twin_gets_its_plain_name_back_after_a_manual_rename(lab: Lab) -> None:
    await lab.sync("a", build_north(), **QUALIFIED)
    await lab.sync("a", build_twins(), **QUALIFIED)
    first = lab.find("sw1").id
    lab.edit("sw1", name="typo")
    options = QUALIFIED | {"config": QUALIFIED.get("config", {}) | {"on_drift": "overwrite"}}
    await lab.sync("a", build_twins(), **options)
    assert lab.find("sw1").id == first


async def test_id_qualifies_a_twin_whose_qualified_name_is_that_of_another_row(lab: Lab) -> None:
    await lab.sync("a", build_north(), **QUALIFIED)
    inventory = build_twins()
    inventory["Host"]["other"] = {"id": 3, "name": "south"}
    await lab.sync("a", inventory, **QUALIFIED)
    assert (await lab.get_state("sw1 #2")).claims["a"].rows == {"Host": "2"}
    assert (await lab.get_state("south")).claims["a"].rows == {"Host": "3"}


# Duplicates that are one object

MERGED: dict[str, Any] = {"config": {"track_renames": True}, "entries": {"Host": {"merge_duplicates": True}}}


def build_duplicates(*ids: int) -> Inventory:
    """Return rows of one host, each with its own place, tag and port."""
    inventory: Inventory = {"Campus": {"c1": {}, "c2": {}}, "Tag": {"t1": {}, "t2": {}}, "Host": {}, "Port": {}}
    for number in ids:
        inventory["Host"][str(number)] = {"id": number, "name": "gw", "place": f"c{number}", "tags": [f"t{number}"]}
        inventory["Port"] |= port(number, f"eth{number}", number)
    return inventory


@pytest.mark.parametrize("remaining", [1, 2])
async def test_duplicates_share_one_node_whichever_of_them_remains(lab: Lab, remaining: int) -> None:
    await lab.sync("a", build_duplicates(1), **MERGED)
    node_id = lab.find("gw").id
    run = await lab.sync("a", build_duplicates(2, 1), **MERGED)
    assert (lab.get_peers("gw", "place"), lab.get_peers("gw", "tags")) == ({"c1"}, {"t1", "t2"})
    assert lab.get_peers("eth1", "host") == lab.get_peers("eth2", "host") == {"gw"}
    (warning,) = (warning for warning in run.warnings if "duplicate" in warning)
    assert warning.startswith("LabHost.place cannot be kept for 1 row merged with a duplicate: LabCampus 'c2' of")

    await lab.sync("a", build_duplicates(remaining), **MERGED)
    assert (lab.find("gw").id, lab.get_peers("gw", "place")) == (node_id, {f"c{remaining}"})
    assert (await lab.get_state("gw")).claims["a"].rows == {"Host": str(remaining)}


async def test_value_that_a_duplicate_loses_is_named(lab: Lab) -> None:
    run = await lab.plan("a", build_twins(), **MERGED)
    assert any("LabHost.note cannot be kept" in warning and "north" in warning for warning in run.warnings)


async def test_children_of_different_twins_are_not_merged(lab: Lab) -> None:
    options = {**TRACKED, "entries": {"Port": {"merge_duplicates": True}}}
    await lab.sync("a", build_north(), **options)
    run = await lab.plan("a", build_twins(), **options)
    assert (list_changes(run), run.counts["skip"]) == ([], 3)
