"""Renamed rows keep their nodes."""

from typing import Any

import pytest

from ledger.audit.history.changes import label_equal_values
from ledger.audit.history.object_history import get_history
from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.ownership import OwnershipTransferred
from ledger.events.commit import Policy
from ledger.events.envelope import new_event
from ledger.lifecycle.held_changes import HeldChange
from ledger.plan import read_saved_plan
from ledger.plan.describe import format_name
from ledger.review.render import render_markdown
from producers.errors import PlanRefusedError
from producers.planner.match import row_ids
from producers.planner.result import Plan
from tests.support.harness.held_claims import read_rejected_claims
from tests.support.harness.lab import Inventory, Lab, is_settled, review
from tests.support.harness.pipeline import operations

TRACKED = {"track_renames": True}
PRUNE: dict[str, Any] = {"prune": True, "allow_rowcount_drop": True}


def numbered(*names: str, first_id: int = 1) -> Inventory:
    """Return hosts whose ids are their positions, each with one port."""
    ids = range(first_id, first_id + len(names))
    return {
        "Host": {name: {"id": row_id} for row_id, name in zip(ids, names, strict=True)},
        "Port": {f"port{row_id}": {"id": row_id, "name": "eth0", "host": {"id": row_id}} for row_id in ids},
    }


def count_changes(run: Plan) -> dict[str, int]:
    return {action: count for action, count in run.counts.items() if count and action != "none"}


def list_causes(run: Plan) -> list[str]:
    return [hold.cause for hold in (run.held or run).manifest.holds or ()]


def get_only_changes(run: Plan) -> Plan:
    """Return the held plan of a pass. A safe plan may come first only to record that the mapping has changed."""
    if run.held is None:
        return run
    assert run.counts["create"] + run.counts["update"] + run.deletes_count == 0
    assert run.claims_count == 0
    return run.held


async def approve(lab: Lab, run: Plan) -> None:
    """Apply both plans of a pass."""
    pipeline = lab.pipeline
    for part in filter(None, (run, run.held)):
        outcome = await pipeline.apply(part, policy=Policy(allow_deletes=True), ledger_position=len(pipeline.log))
        if outcome.exit_code is ExitCode.APPROVAL_MISSING:
            await pipeline.decide("plan.approved", part.run_id)
            outcome = await pipeline.drain(part.run_id)
        assert outcome.exit_code is ExitCode.DONE, pipeline.log[-2:]


async def reject(lab: Lab, run: Plan) -> list[HeldChange]:
    """Reject a held plan, and return what the next pass of source a learns about that."""
    pipeline = lab.pipeline
    assert await lab.apply(run) is ExitCode.APPROVAL_MISSING
    await pipeline.decide("plan.rejected", run.run_id)
    async with pipeline.open_ledger() as ledger:
        await ledger.projections.catch_up(pipeline.binding_id)
        return await ledger.approvals.list_rejected_changes(pipeline.binding_id, "a")


async def test_rename_keeps_node_id_and_children(lab: Lab) -> None:
    await lab.sync("a", numbered("old"), config=TRACKED)
    before = lab.find("old").id, lab.find("eth0").id
    assert count_changes(await lab.plan("a", numbered("new"))) == {"create": 2, "remove": 2}
    assert count_changes(await lab.sync("a", numbered("new"), config=TRACKED)) == {"update": 1}
    assert (lab.find("new").id, lab.find("eth0").id) == before


@pytest.mark.slow
@pytest.mark.main_scenario
async def test_other_source_does_not_create_old_name_again(lab: Lab) -> None:
    await lab.sync("a", numbered("old"), config=TRACKED)
    await lab.sync("b", numbered("old"))
    await lab.sync("a", numbered("new"), config=TRACKED)
    assert count_changes(await lab.sync("b", numbered("old"))) == {"skip": 1}
    (conflict,) = (await lab.get_state("new")).iter_conflicts()
    assert (conflict.field, conflict.source, conflict.value) == ("name", "b", "old")


@pytest.mark.long
@pytest.mark.slow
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


@pytest.mark.slow
async def test_row_with_new_id_and_same_key_keeps_its_node(lab: Lab) -> None:
    await lab.sync("a", numbered("old"), config=TRACKED)
    assert count_changes(await lab.sync("a", numbered("old", first_id=7), config=TRACKED)) == {}
    assert count_changes(await lab.sync("a", numbered("new", first_id=7), config=TRACKED)) == {"update": 1}


@pytest.mark.parametrize(
    ("skipped", "config", "recorded"),
    [
        ({"x": {"id": 7, "mtu": "large"}}, TRACKED, {"Host": "7"}),
        ({"x": {"id": 7, "note": "one"}, "twin": {"id": 8, "name": "x"}}, TRACKED, {}),
        ({"x": {"id": 1, "mtu": "large"}}, {}, {}),
    ],
    ids=["invalid", "duplicate", "untracked"],
)
async def test_skipped_row_does_not_keep_its_old_id(
    lab: Lab, skipped: dict[str, Any], config: dict[str, bool], recorded: dict[str, str]
) -> None:
    await lab.sync("a", {"Host": {"x": {"id": 1}}}, config=TRACKED)
    await lab.sync("a", {"Host": skipped}, config=config, continue_on_error=True)
    assert (await lab.get_state("x")).claims["a"].rows == recorded
    run = await lab.plan("a", {"Host": {"x": {"id": 7}, "new": {"id": 1}}}, config=TRACKED)
    assert count_changes(run) == {"create": 1}


@pytest.mark.slow
async def test_skipped_row_with_another_name_does_not_keep_its_old_id(lab: Lab) -> None:
    await lab.sync("a", numbered("old"), config=TRACKED)
    inventory = numbered("new")
    inventory["Port"] = {"eth0": {"id": 7, "host": {"id": 1}}, "twin": {"id": 8, "name": "eth0", "host": {"id": 1}}}
    inventory["Host"]["new"]["mtu"] = "large"
    await lab.sync("a", inventory, config=TRACKED, continue_on_error=True)
    assert (await lab.get_state("eth0")).claims["a"].rows == {}
    assert (await lab.get_state("old")).claims["a"].rows == {"Host": "1"}


@pytest.mark.slow
@pytest.mark.parametrize(("row_id", "recorded"), [(1, {"Note": "1"}), (7, {})])
async def test_skipped_row_without_a_match_keeps_only_an_unchanged_id(
    lab: Lab, row_id: int, recorded: dict[str, str]
) -> None:
    node_id = lab.pipeline.add("LabNote", name="x")
    await lab.sync("a", {"Note": {"x": {"id": 1}}}, config=TRACKED)
    lab.pipeline.add("LabNote", name="x")
    await lab.sync("a", {"Note": {"x": {"id": row_id}}}, config=TRACKED, continue_on_error=True)
    assert (await lab.read_ownership()).objects[node_id].claims["a"].rows == recorded


@pytest.mark.slow
async def test_row_that_was_away_is_renamed_after_approval(lab: Lab) -> None:
    await lab.sync("a", numbered("x", "y"), config=TRACKED)
    await lab.sync("b", {"Host": {"y": {}}})
    before = lab.find("y").id
    await lab.sync("a", numbered("x"), config=TRACKED)
    await lab.sync("b", {"Host": {}})
    run = await lab.plan("a", numbered("x", "z"), config=TRACKED)
    assert (count_changes(run), list_causes(run)) == ({"update": 1}, ["reassigned_ids"])
    await approve(lab, run)
    assert lab.find("z").id == before


# Keys that pass to another object


@pytest.mark.long
@pytest.mark.slow
async def test_objects_that_met_under_one_name_can_be_separated_as_advised(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"x": {"id": 1}}}, config=TRACKED)
    await lab.sync("b", {"Host": {"x": {"id": 7}}}, config=TRACKED)  # Source a has not yet reported the rename.
    await lab.sync("a", {"Host": {"x-old": {"id": 1}}}, config=TRACKED)
    [problem] = (await lab.plan("b", {"Host": {"x": {"id": 7}}}, config=TRACKED)).findings
    assert "delete this object in Infrahub" in problem.next_action

    lab.pipeline.sandbox.store.delete(lab.find("x-old").id, branch=lab.pipeline.branch)
    for source, hosts in (("a", {"x-old": {"id": 1}}), ("b", {"x": {"id": 7}})):
        request = await lab.plan(source, {"Host": hosts}, config=TRACKED)
        assert await lab.apply(request) is ExitCode.APPROVAL_MISSING  # The deletion is a manual edit.
        await lab.pipeline.decide("plan.approved", request.run_id)
        await lab.pipeline.drain(request.run_id)
    assert lab.find("x").id != lab.find("x-old").id


@pytest.mark.slow
async def test_key_of_a_dropped_object_that_another_source_links_to_is_freed_as_advised(lab: Lab) -> None:
    campuses: Inventory = {"Campus": {"east": {"id": 1}, "north": {"id": 2}, "south": {"id": 3}}}
    await lab.sync("a", campuses, config=TRACKED)
    successor = lab.find("north").id
    # Source b already uses the new name of north, which still leads to the dropped object. The delete of east is
    # blocked too, but keeps no key from a row.
    hosts: Inventory = {"Host": {"x": {"place": "south"}, "y": {"place": "east"}}}
    await lab.sync("b", hosts)
    renamed: Inventory = {"Campus": {"south": {"id": 2}}}
    [problem] = (await lab.plan("a", renamed, config=TRACKED, **PRUNE)).findings
    assert problem.message.startswith("LabCampus 'south' cannot be deleted")
    assert "rename this object in Infrahub" in problem.next_action

    lab.edit("south", name="retired")
    await lab.sync("a", renamed, config=TRACKED, **PRUNE)
    await lab.sync("b", hosts)
    assert (lab.find("south").id, lab.get_peers("x", "place")) == (successor, {"south"})
    assert (await lab.plan("a", renamed, config=TRACKED, **PRUNE)).deletes_count == 1


async def test_two_sources_swap_names_as_advised(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"east": {"id": 1}}}, config=TRACKED)
    await lab.sync("b", {"Host": {"west": {"id": 1}}}, config=TRACKED)
    east, west = lab.find("east").id, lab.find("west").id
    for source, name in (("a", "west"), ("b", "east")):
        run = await lab.plan(source, {"Host": {name: {"id": 1}}}, config=TRACKED, continue_on_error=True)
        [problem] = run.findings
        assert "temporary name" in problem.next_action
        assert run.counts["update"] == 0

    await lab.sync("b", {"Host": {"temporary": {"id": 1}}}, config=TRACKED)
    await lab.sync("a", {"Host": {"west": {"id": 1}}}, config=TRACKED)
    await lab.sync("b", {"Host": {"east": {"id": 1}}}, config=TRACKED)
    assert (lab.find("west").id, lab.find("east").id) == (east, west)


async def test_rename_that_waits_for_the_correction_of_a_nameless_row_is_a_problem(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"old": {"id": 1}, "spare": {"id": 2}}}, config=TRACKED)
    inventory: Inventory = {"Host": {"old": {"id": 2}, "bad": {"id": 3, "name": None}}}
    run = await lab.plan("a", inventory, config=TRACKED, continue_on_error=True, **PRUNE)
    [problem] = [problem for problem in run.findings if problem.held_back]
    assert (problem.examples, run.deletes_count) == (["LabHost 'old'"], 0)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, PRUNE], ids=["without prune", "with prune"])
async def test_object_that_another_source_dropped_last_is_replaced_after_approval(
    lab: Lab, options: dict[str, Any]
) -> None:
    await lab.sync("a", numbered("core", "spare"), config=TRACKED)
    await lab.sync("b", {"Host": {"core": {}}})
    spare = lab.find("spare").id
    await lab.sync("a", numbered("spare", first_id=2), config=TRACKED)
    await lab.sync("b", {"Host": {}})  # It could not delete the host either, whose port belongs to a.

    run = await lab.plan("a", numbered("core", first_id=2), config=TRACKED, continue_on_error=True, **options)
    assert set(list_causes(run)) == {"unconfirmed_delete"}
    await approve(lab, run)
    assert lab.find("core").id == spare


@pytest.mark.slow
async def test_new_object_takes_the_name_of_a_renamed_one(lab: Lab) -> None:
    await lab.sync("a", numbered("x"), config=TRACKED)
    await lab.sync("b", {"Host": {"x": {"note": "old"}}, "Port": {"mgmt": {"host": "x"}}})
    old = lab.find("x").id
    inventory = numbered("x-old", "x")
    del inventory["Port"]["port1"]  # The new host's port gets the name of a dropped one.
    run = await lab.sync("a", inventory, config=TRACKED)
    assert (count_changes(run), list_causes(run)) == ({"create": 2, "update": 1}, [])
    assert lab.find("x-old").id == old

    # A source without ids follows the name, and takes nothing from the old host with it.
    run = await lab.sync("b", {"Host": {"x": {"note": "new"}}, "Port": {"mgmt": {"host": "x"}}})
    assert (run.counts["create"], run.counts["update"]) == (1, 1)
    assert (lab.find("x").values["note"], lab.find("x-old").values["note"]) == ("new", "old")


@pytest.mark.parametrize("known", [{}, {"y": {"id": 2}}], ids=["by a new row", "by a rename"])
async def test_name_of_a_bad_row_is_not_taken_over(lab: Lab, known: dict[str, Any]) -> None:
    await lab.sync("a", {"Host": {"x": {"id": 1, "note": "old"}, **known}}, config=TRACKED)
    inventory: Inventory = {"Host": {"": {"id": 1}, "x": {"id": 2, "note": "new"}}}
    run = await lab.plan("a", inventory, config=TRACKED, continue_on_error=True)
    assert count_changes(run) == {"skip": 2}
    assert [problem.held_back for problem in run.findings] == [1]


async def test_history_does_not_call_a_link_to_a_namesake_unchanged(lab: Lab) -> None:
    before: Inventory = {"Host": {"core": {"id": 1}, "edge": {"id": 3, "twin": {"id": 1}}}}
    after: Inventory = {"Host": {"core-old": {"id": 1}, "core": {"id": 2}, "edge": {"id": 3, "twin": {"id": 2}}}}
    await lab.sync("a", before, config=TRACKED)
    await lab.sync("a", after, config=TRACKED)

    async with lab.pipeline.open_ledger() as ledger:
        await ledger.projections.catch_up()
        [node] = await ledger.history.list_nodes([lab.pipeline.binding_id], [lab.find("edge").id])
        history = await get_history(ledger, node)
    assert label_equal_values(history.entries[0].changes["twin"]) == "same name"


@pytest.mark.slow
@pytest.mark.parametrize(("is_adopted", "prune"), [(False, False), (False, True), (True, True)])
async def test_replacement_takes_the_name_of_a_deleted_object(lab: Lab, is_adopted: bool, prune: bool) -> None:
    if is_adopted:
        lab.pipeline.add("LabHost", name="core")
    inventory = numbered("core", "core-new", "edge")
    inventory["Host"]["edge"]["twin"] = {"id": 1}
    await lab.sync("a", inventory, config=TRACKED)
    replacement = lab.find("core-new").id

    inventory = numbered("core", "edge", first_id=2)
    inventory["Host"]["edge"]["twin"] = {"id": 2}
    run = await lab.plan("a", inventory, config=TRACKED, prune=prune, allow_rowcount_drop=True)
    assert set(list_causes(run)) == (set() if prune and not is_adopted else {"unconfirmed_delete"})
    held = read_saved_plan((run.held or run).run_dir)
    assert "'core' → another object with the same name" in render_markdown(held)
    await approve(lab, run)
    assert (lab.find("core").id, lab.get_peers("edge", "twin")) == (replacement, {"core"})
    assert (lab.pipeline.count("LabHost"), lab.pipeline.count("LabPort")) == (2, 2)
    assert is_settled(await lab.plan("a", inventory, config=TRACKED))


# Reassigned ids

REASSIGNED = {"swapped": "yxz", "line removed": "yz", "line inserted": "nxyz", "shifted": "nxz"}


@pytest.mark.slow
@pytest.mark.parametrize("names", REASSIGNED.values(), ids=REASSIGNED)
async def test_rejected_renames_match_by_key(lab: Lab, names: str) -> None:
    await lab.sync("a", numbered(*"xyz"), config=TRACKED)
    before = {name: lab.find(name).id for name in "xyz"}
    run = await lab.plan("a", numbered(*names), config=TRACKED, **PRUNE)
    assert (list_causes(run), run.held) == (["reassigned_ids"], None)  # Not even a delete is safe.

    rejected = await reject(lab, run)
    run = await lab.plan("a", numbered(*names), config=TRACKED, rejected=rejected)
    assert await lab.apply(run) is ExitCode.DONE
    assert (run.counts["update"], list_causes(run)) == (0, [])
    assert {name: lab.find(name).id for name in "xyz"} == before
    assert is_settled(await lab.plan("a", numbered(*names), config=TRACKED))


@pytest.mark.slow
@pytest.mark.parametrize("names", ["yzx", "yz"], ids=["rotated", "line removed"])
async def test_approved_renames_follow_the_ids(lab: Lab, names: str) -> None:
    await lab.sync("a", numbered(*"xyz"), config=TRACKED)
    before = [lab.find(name).id for name in "xyz"]
    await approve(lab, await lab.plan("a", numbered(*names), config=TRACKED))
    assert [lab.find(name).id for name in names[:3]] == before[: len(names)]
    assert is_settled(await lab.plan("a", numbered(*names), config=TRACKED))


@pytest.mark.slow
async def test_one_rejected_rename_binds_its_whole_chain_by_key(lab: Lab) -> None:
    await lab.sync("a", numbered(*"xyz"), config=TRACKED)
    rejected = await reject(lab, await lab.plan("a", numbered(*"yzx"), config=TRACKED))
    run = await lab.plan("a", numbered(*"yzx"), config=TRACKED, rejected=rejected[:1])
    assert (count_changes(run), list_causes(run)) == ({}, [])


@pytest.mark.slow
async def test_rejected_id_does_not_lead_to_an_object_that_got_its_key_later(lab: Lab) -> None:
    await lab.sync("a", numbered("old", "spare"), config=TRACKED)
    await lab.sync("a", numbered("spare", first_id=2), config=TRACKED)
    rejected = await reject(lab, await lab.plan("a", numbered("new", "spare"), config=TRACKED))
    async with lab.pipeline.open_ledger() as ledger:
        matches = await ledger.approvals.list_rejected_matches(lab.pipeline.binding_id, rejected)
    await lab.sync("a", numbered("new", first_id=2), config=TRACKED)  # The spare takes the name.

    run = await lab.plan("a", numbered("newer", "new"), config=TRACKED, rejected=rejected, rejected_matches=matches)
    assert (run.counts["create"], run.counts["update"], list_causes(run)) == (2, 0, [])


@pytest.mark.slow
async def test_ordinary_rename_is_not_held_with_a_swap(lab: Lab) -> None:
    await lab.sync("a", numbered(*"abcdef"), config=TRACKED)
    run = await lab.plan("a", numbered(*"bacdez"), config=TRACKED)
    assert run.held is not None
    assert (run.counts["update"], run.held.counts["update"]) == (1, 2)


@pytest.mark.slow
async def test_renaming_most_objects_is_held(lab: Lab) -> None:
    await lab.sync("a", numbered(*"abcdefghij"), config=TRACKED)
    run = await lab.plan("a", numbered(*"klmnopqrst"), config=TRACKED)
    assert (list_causes(run), run.held) == (["reassigned_ids"], None)


# The system that issued an id


def move_source(lab: Lab, folder: str) -> None:
    lab.pipeline.folder = lab.pipeline.folder / folder
    lab.pipeline.folder.mkdir()


@pytest.mark.long
@pytest.mark.slow
async def test_ids_of_another_system_rename_nothing(lab: Lab) -> None:
    await lab.sync("a", numbered("x", "y", "z"), config=TRACKED)
    move_source(lab, "other")
    inventory = numbered("x", "q")
    inventory["Port"]["port9"] = {"id": 9, "name": "eth9", "host": {"id": 2}}  # It is rejected with the rename.
    run = await lab.plan("a", inventory, config=TRACKED)
    assert run.held is not None
    assert await lab.apply(run) is ExitCode.DONE
    run = await lab.plan("a", inventory, config=TRACKED, rejected=await reject(lab, run.held))
    assert (run.counts["create"], await lab.apply(run)) == (3, ExitCode.DONE)
    # The id of the first system's orphan stays in doubt.
    assert list_causes(await lab.plan("a", numbered("x", "q", "r"), config=TRACKED)) == ["reassigned_ids"]
    assert lab.pipeline.count("LabHost") == 4


@pytest.mark.slow
@pytest.mark.parametrize("limit", [0, 100], ids=["large", "small"])
async def test_ids_still_count_after_a_move(lab: Lab, monkeypatch: pytest.MonkeyPatch, limit: int) -> None:
    monkeypatch.setattr(row_ids, "MAX_REISSUED_IDS", limit)
    await lab.sync("a", numbered("x", "y", "z"), config=TRACKED)
    move_source(lab, "day2")
    assert is_settled(await lab.plan("a", numbered("x", "y", "z"), config=TRACKED)) == (limit == 0)
    run = await lab.sync("a", numbered("x", "y", "new"), config=TRACKED)
    assert (count_changes(run), list_causes(run)) == ({"update": 1}, [])


@pytest.mark.parametrize(("has_own_ids", "action"), [(True, "create"), (False, "update")])
async def test_transfer_moves_ids_only_to_a_source_without_any(lab: Lab, has_own_ids: bool, action: str) -> None:
    await lab.sync("old", {"Host": {"x": {"id": 1}, "y": {"id": 3}}}, config=TRACKED)
    if has_own_ids:
        move_source(lab, "successor")
        await lab.sync("new", {"Host": {"x": {"id": 1}}}, config=TRACKED)
    body = OwnershipTransferred(source="old", to="new", actor="ada", reason="")
    async with lab.pipeline.open_ledger() as ledger:
        event = new_event(body, url=lab.pipeline.sandbox.url, branch=lab.pipeline.branch, key=1)
        await ledger.events.append_control(lab.pipeline.binding_id, [event])
        await ledger.projections.catch_up(lab.pipeline.binding_id)
    run = await lab.plan("new", {"Host": {"x": {"id": 1}, "fresh": {"id": 3}}}, config=TRACKED)
    assert (run.counts[action], list_causes(run)) == (1, [])


# Keys that look alike


@pytest.mark.slow
@pytest.mark.parametrize(("name", "config"), [("fir ", {}), ("fir\u00a0", {}), ("f\u200bir", TRACKED)])
async def test_key_that_only_looks_the_same_is_held(lab: Lab, name: str, config: dict[str, bool]) -> None:
    await lab.sync("a", numbered("fir", "oak", "yew"), config=config)
    run = await lab.plan("a", numbered(name, "oak", "yew"), config=config, **PRUNE)
    assert (list_causes(run), run.held) == (["similar_key"], None)  # The deletes of the host and its port wait too.
    assert "\\u" in format_name({"name": name})


async def test_of_two_new_keys_the_odd_one_is_held(lab: Lab) -> None:
    run = await lab.plan("a", {"Host": {"yew": {}, "yew ": {}, "elm ": {}}})
    assert run.held is not None
    assert [operation.identity for operation in operations(run.held)] == [{"name": "yew "}]


# Other sources


@pytest.mark.slow
async def test_row_that_fits_two_nodes_is_skipped_with_its_dependents(lab: Lab) -> None:
    await lab.sync("a", numbered("x"), config=TRACKED)
    await lab.sync("b", {"Host": {"y": {}}})
    run = await lab.sync("a", numbered("y"), config=TRACKED)
    assert count_changes(run) == {"skip": 2}
    assert "whose rename is not applied" in str(review(run)["resources"])
    (problem,) = run.findings
    assert "'x' cannot be renamed, because LabHost 'y' already exists" in problem.message


@pytest.mark.slow
async def test_plan_is_stale_if_another_source_renames_its_peer(lab: Lab) -> None:
    await lab.sync("a", numbered("old"), config=TRACKED)
    early = await lab.plan("b", {"Campus": {"north": {}}, "Tag": {"red": {"hosts": ["old"]}}})
    await lab.sync("a", numbered("new"), config=TRACKED)
    assert await lab.apply(early) is ExitCode.STALE
    assert lab.pipeline.count("LabCampus") == 0


@pytest.mark.long
@pytest.mark.slow
async def test_dropped_id_that_returns_with_another_key_is_held(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"old": {"id": 1}}}, config=TRACKED)
    await lab.sync("a", {"Host": {}}, config=TRACKED)
    reused: Inventory = {"Host": {"new": {"id": 1}}}
    run = await lab.plan("a", reused, config=TRACKED)
    assert list_causes(run) == ["reassigned_ids"]
    await lab.sync("a", reused, config=TRACKED, rejected=await reject(lab, run))
    assert lab.find("old").id != lab.find("new").id


@pytest.mark.slow
@pytest.mark.parametrize("host_values", [{"note": "new"}, {}], ids=["host-is-written", "host-is-only-claimed"])
async def test_reused_id_holds_children_if_another_source_owns_the_name(lab: Lab, host_values: dict[str, str]) -> None:
    await lab.sync("b", {"Host": {"old": {}}})
    await lab.sync("a", numbered("old"), config=TRACKED)
    await lab.sync("a", numbered("other", first_id=9), config=TRACKED)
    reused = numbered("other", first_id=9)
    reused["Host"]["new"] = {"id": 1, **host_values}
    reused["Port"]["port2"] = {"id": 2, "name": "eth1", "host": {"id": 1}}
    run = await lab.plan("a", reused, config=TRACKED, on_conflict="skip")
    assert list_causes(run) == ["reassigned_ids"]
    assert count_changes(get_only_changes(run))["create"] == 1


@pytest.mark.long
@pytest.mark.slow
async def test_reused_id_of_an_invalid_row_holds_its_children(lab: Lab) -> None:
    await lab.sync("b", {"Host": {"old": {}}})
    await lab.sync("a", {"Host": {"old": {"id": 1}}}, config=TRACKED)
    await lab.sync("a", {"Host": {}}, config=TRACKED)
    reused = numbered("new")
    reused["Host"]["new"]["mtu"] = "large"
    run = await lab.plan("a", reused, config=TRACKED, continue_on_error=True)
    assert list_causes(run) == ["reassigned_ids"]

    rejected = await reject(lab, get_only_changes(run))  # No safe plan puts the port under the old host.
    async with lab.pipeline.open_ledger() as ledger:
        claims = await read_rejected_claims(ledger, lab.pipeline.binding_id, "a")
    decided: dict[str, Any] = {"config": TRACKED, "rejected": rejected, "rejected_claims": claims}
    assert is_settled(await lab.plan("a", reused, continue_on_error=True, **decided))
    await lab.sync("a", numbered("new"), **decided)
    assert lab.get_peers("eth0", "host") == {"new"}


async def plan_unwritten_rename(lab: Lab, inventory: Inventory) -> Plan:
    """Plan the return of row 1 of source a, whose node is called old by source b."""
    await lab.sync("b", {"Host": {"old": {}}})
    await lab.sync("a", {"Host": {"old": {"id": 1}}}, config=TRACKED)
    await lab.sync("a", {"Host": {}}, config=TRACKED)
    run = await lab.plan("a", inventory, config=TRACKED)
    assert list_causes(run) == ["reassigned_ids"]
    return get_only_changes(run)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("reused", [{"Host": {"new": {"id": 1}}}, numbered("new")], ids=["no-write", "child-writes"])
async def test_rejected_rename_without_a_write_is_matched_by_key(lab: Lab, reused: Inventory) -> None:
    rejected = await reject(lab, await plan_unwritten_rename(lab, reused))
    async with lab.pipeline.open_ledger() as ledger:
        claims = await read_rejected_claims(ledger, lab.pipeline.binding_id, "a")
    await lab.sync("a", reused, config=TRACKED, rejected=rejected, rejected_claims=claims)
    assert [(await lab.get_state(name)).claimants for name in ("old", "new")] == [["b"], ["a"]]


@pytest.mark.slow
async def test_approved_rename_without_a_write_is_not_held_again(lab: Lab) -> None:
    renamed: Inventory = {"Host": {"new": {"id": 1}}}
    await approve(lab, await plan_unwritten_rename(lab, renamed))
    assert is_settled(await lab.plan("a", renamed, config=TRACKED))
    assert (await lab.get_state("old")).claimants == ["a", "b"]


@pytest.mark.slow
async def test_id_of_two_dropped_nodes_is_held_as_a_rename_of_the_newer(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"first": {"id": 1}}}, config=TRACKED)
    await lab.sync("a", {"Host": {}}, config=TRACKED)
    reused: Inventory = {"Host": {"second": {"id": 1}}}
    await lab.sync("a", reused, config=TRACKED, rejected=await reject(lab, await lab.plan("a", reused, config=TRACKED)))
    await lab.sync("a", {"Host": {}}, config=TRACKED)
    run = await lab.plan("a", {"Host": {"third": {"id": 1}}}, config=TRACKED)
    assert list_causes(run) == ["reassigned_ids"]
    assert [item.destination_id for item in operations(run) if item.action == "update"] == [lab.find("second").id]


@pytest.mark.slow
async def test_delete_is_held_while_another_source_waits_to_take_the_object(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"moved": {}}})
    run = await lab.plan("a", {"Host": {}}, requested_claims={lab.find("moved").id: "b"}, **PRUNE)
    assert list_causes(run) == ["claimed_elsewhere"]


async def plan_impossible_swap(lab: Lab) -> Plan:
    """Plan a swap of the ids of x and y in source a. Source b owns the name of x, so neither rename can be written."""
    await lab.sync("b", {"Host": {"x": {}}})
    await lab.sync("a", numbered("x", "y"), config=TRACKED)
    run = await lab.plan("a", numbered("y", "x"), config=TRACKED)
    assert list_causes(run) == ["reassigned_ids"]
    return run


@pytest.mark.slow
async def test_doubted_renames_that_cannot_be_written_can_be_rejected(lab: Lab) -> None:
    run = await plan_impossible_swap(lab)
    before = lab.find("x").id, lab.find("y").id
    rejected = await reject(lab, run)
    async with lab.pipeline.open_ledger() as ledger:
        claims = await read_rejected_claims(ledger, lab.pipeline.binding_id, "a")
    run = await lab.sync("a", numbered("y", "x"), config=TRACKED, rejected=rejected, rejected_claims=claims)
    assert (count_changes(run), run.findings) == ({}, ())
    assert (lab.find("x").id, lab.find("y").id) == before


@pytest.mark.long
@pytest.mark.slow
async def test_approved_renames_are_written_once_that_is_possible(lab: Lab) -> None:
    run = await plan_impossible_swap(lab)
    before = lab.find("x").id, lab.find("y").id
    await approve(lab, run)
    await lab.sync("b", {"Host": {}})
    await lab.sync("a", numbered("y", "x"), config=TRACKED)
    assert (lab.find("y").id, lab.find("x").id) == before


@pytest.mark.long
@pytest.mark.slow
async def test_new_row_waits_for_a_name_whose_approved_rename_is_not_written_yet(lab: Lab) -> None:
    await lab.sync("b", {"Host": {"taken": {}}})
    await lab.sync("a", {"Host": {"x": {"id": 1, "note": "first"}, "y": {"id": 2}}}, config=TRACKED)
    blocked_chain: Inventory = {"Host": {"y": {"id": 1, "note": "first"}, "taken": {"id": 2}}}
    await approve(lab, await lab.plan("a", blocked_chain, config=TRACKED))
    run = await lab.sync("c", {"Host": {"x": {"note": "second"}}})
    assert (await lab.get_state("x")).claimants == ["a"]
    assert any("'a', has renamed" in problem.message for problem in run.findings)


@pytest.mark.slow
async def test_untracked_rename_is_suspected_only_on_evidence(lab: Lab) -> None:
    core: dict[str, Any] = {"note": "core", "mtu": 1}

    def hosts(**changes: dict[str, Any] | None) -> Inventory:
        rows = {"old": core, "a": {"note": "spare"}, "b": {"note": "spare"}, "c": {"note": ""}, **changes}
        return {"Host": {name: row for name, row in rows.items() if row is not None}}

    await lab.sync("a", hosts())
    assert list_causes(await lab.plan("a", hosts(old=None, new=core))) == ["reassigned_ids"]
    for ordinary in (
        hosts(old=None, new={"note": "core", "mtu": 2}),  # A replacement that inherits the note.
        hosts(old=None, new=core, twin=core),
        hosts(new=core),
        hosts(a=None, new={"note": "spare"}),
        hosts(c=None, new={"note": ""}),
    ):
        assert list_causes(await lab.plan("a", ordinary)) == []
    assert list_causes(await lab.plan("b", hosts(old=None, new=core))) == []
