"""What a revert restores, and what it leaves alone."""

import json
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from ledger.audit.history.object_history import get_history
from ledger.core.errors import UnavailableError, UsageError
from ledger.core.principal import Principal
from ledger.events.commit import Policy
from ledger.plan.coverage import CoverageLine
from ledger.plan.files import COVERAGE_FILE
from ledger.plan.manifest import PlanHeader
from ledger.plan.read import load_plan_artifact
from ledger.plan.write import write_plan_artifact
from tests.support.harness.documents import create, destroy, update, upsert
from tests.support.harness.lab import Inventory, is_settled
from tests.support.harness.pipeline import operations
from tests.support.harness.reverts import RevertLab, list_reasons
from tests.support.plans.planning import CLOCK
from tests.support.plans.reviewed import render_text


def host(**fields: Any) -> Inventory:
    return {"Campus": {"north": {}, "south": {}}, "Tag": {"red": {}, "blue": {}}, "Host": {"h": fields}}


@pytest.mark.slow
@pytest.mark.main_scenario
async def test_later_edits_are_conflicts_and_the_rest_is_restored(lab: RevertLab) -> None:
    await lab.load("a", host(note="old", place="north", tags=["red"]))
    run = await lab.load("a", host(note="new", mtu=9000, place="south", tags=["blue"]))
    tags = [lab.find("blue").id, lab.pipeline.add("LabNote", name="memo")]
    lab.edit("h", note="manual", place=lab.pipeline.add("LabCampus", name="west"), tags=tags)

    revert = await lab.revert(run)

    assert revert.conflicts == {"changed": 2}
    assert (lab.find("h").values["note"], lab.get_peers("h", "place")) == ("manual", {"west"})
    assert lab.get_peers("h", "tags") == {"red", "memo"}
    assert [item.payload for item in operations(revert) if item.kind == "LabHost"] == [{"name": "h", "mtu": None}]


@pytest.mark.slow
async def test_values_that_a_person_set_before_the_apply_stay(lab: RevertLab) -> None:
    await lab.load("a", host(note="old", mtu=1500, place="north"))
    run = await lab.plan("a", host(note="new", mtu=9000, place="south"))
    lab.edit("h", note="new", place=lab.find("south").id)

    await lab.revert(await lab.execute(run))

    values = lab.find("h").values
    assert (values["note"], values["mtu"], lab.get_peers("h", "place")) == ("new", 1500, {"south"})


@pytest.mark.long
@pytest.mark.slow
async def test_later_run_keeps_its_values_and_claims(lab: RevertLab) -> None:
    await lab.load("a", host(note="1", mtu=1))
    run = await lab.load("a", host(note="2", mtu=2))
    await lab.load("a", host(note="3", mtu=2))
    assert (await lab.revert(run)).conflicts == {"changed": 1}
    assert is_settled(await lab.plan("a", host(note="3", mtu=1)))


@pytest.mark.long
@pytest.mark.slow
async def test_recreated_object_gets_back_the_claims_of_sources_that_enriched_it(lab: RevertLab) -> None:
    sheet: dict[str, Any] = {"entries": {"Host": {"update_only": True}}}
    await lab.load("a", host(note=None))
    await lab.load("sheet", host(note="from the sheet"), **sheet)
    run = await lab.load("a", {"Host": {}}, prune=True, allow_rowcount_drop=True)
    await lab.revert(run)
    assert lab.find("h").read("note") == "from the sheet"
    assert is_settled(await lab.plan("a", host(note=None)))
    assert is_settled(await lab.plan("sheet", host(note="from the sheet"), **sheet))


@pytest.mark.long
@pytest.mark.slow
async def test_what_another_source_has_claimed_since_stays(lab: RevertLab) -> None:
    await lab.load("a", host())
    shared = host(note="x", place="north", tags=["red"]) | {"Port": {"e0": {"host": "h"}}}
    run = await lab.load("a", shared)
    await lab.load("b", shared)
    revert = await lab.revert(run)
    assert operations(revert) == []
    assert "it cannot be deleted, because it is still used by source 'b'" in list_reasons(revert)


@pytest.mark.long
@pytest.mark.slow
async def test_forced_fields_return_to_their_owner_and_can_be_taken_again(lab: RevertLab) -> None:
    await lab.load("a", host(note="a", place="north"))
    await lab.load("b", host(note="b", place="south"))
    before = await lab.dump()
    run = await lab.load("b", host(note="b", place="south"), force_conflicts=True)
    after = await lab.dump()
    revert = await lab.revert(run)
    assert await lab.dump() == before != after
    assert (await lab.revert(revert)).conflicts == {"forced": 2}
    assert await lab.dump() == after


@pytest.mark.slow
async def test_taking_a_field_back_from_an_agreeing_owner_is_forced(lab: RevertLab) -> None:
    await lab.load("a", host(note="same"))
    await lab.load("b", host(note="same"))
    before = await lab.dump()
    assert (await lab.revert(await lab.load("a", host()))).conflicts == {"forced": 1}
    assert await lab.dump() == before


@pytest.mark.slow
async def test_adopted_object_is_not_left_as_an_orphan(lab: RevertLab) -> None:
    lab.pipeline.add("LabHost", name="h", note="manual")
    before = await lab.dump()
    await lab.revert(await lab.load("a", host(note="a", place="north")))
    assert await lab.dump() == before


@pytest.mark.slow
@pytest.mark.parametrize("edit", ["value", "unmapped value", "link", "child"])
async def test_created_object_stays_if_it_has_changed(lab: RevertLab, edit: str) -> None:
    run = await lab.load("a", host(note="a", tags=["red"]))
    if edit == "child":
        lab.pipeline.add("LabPort", name="e0", host=lab.find("h").id)
    elif edit == "value":
        lab.edit("h", note="manual")
    elif edit == "link":
        lab.edit("h", twin=lab.pipeline.add("LabHost", name="other"))
    else:
        lab.edit("h", mtu=1)
    revert = await lab.revert(run)
    assert (revert.counts["remove"], revert.counts["skip"]) == (3, 2)
    assert lab.get_peers("h", "tags") == {"red"}


@pytest.mark.slow
async def test_delete_of_a_revert_has_no_place_in_a_document(lab: RevertLab) -> None:
    revert = await lab.plan_revert(await lab.load("a", {"Tag": {"red": {}}}))

    [delete] = operations(revert)
    assert load_plan_artifact(revert.run_dir).describe_origin(delete) == ""


@pytest.mark.slow
async def test_links_written_from_the_reverse_end_are_restored(lab: RevertLab) -> None:
    await lab.load("a", {"Host": {"g": {}, "h": {}}, "Campus": {"north": {"hosts": ["g", "h"]}}})
    before = await lab.dump()
    places = {"north": {"hosts": ["g"]}, "south": {"hosts": ["h"]}}
    await lab.revert(await lab.load("a", {"Host": {"g": {}, "h": {}}, "Campus": places}))
    assert await lab.dump() == before


@pytest.mark.slow
@pytest.mark.parametrize("renamed", ["north", "south"])
async def test_link_is_restored_although_a_peer_was_renamed_and_its_name_taken(lab: RevertLab, renamed: str) -> None:
    await lab.load("a", host(place="north"))
    run = await lab.load("a", host(place="south"))
    old_peer = lab.find("north").id
    lab.edit(renamed, name="west")
    lab.pipeline.add("LabCampus", name=renamed)

    assert list_reasons(await lab.revert(run)) == []
    assert [lab.find(name).id for name in lab.get_peers("h", "place")] == [old_peer]


@pytest.mark.slow
async def test_created_object_stays_if_another_source_only_lists_it(lab: RevertLab) -> None:
    lab.pipeline.add("LabHost", name="h")
    run = await lab.load("a", {"Tag": {"red": {}}})
    await lab.run(upsert("Host", h={"tags": [{"id": lab.find("red").id}]}))
    lab.edit("h", tags=[])
    revert = await lab.revert(run)
    assert operations(revert) == []
    assert "still used by" in list_reasons(revert)[0]


@pytest.mark.slow
async def test_blocked_delete_is_one_problem_with_its_components(lab: RevertLab) -> None:
    run = await lab.run(upsert("Host", h={"note": "old"}), upsert("Port", e0={"host": "#h"}))
    lab.edit("h", note="manual")
    [problem] = (await lab.plan_revert(run)).findings
    assert (problem.message.startswith("LabHost 'h' cannot be deleted"), problem.count) == (True, 2)


@pytest.mark.slow
@pytest.mark.parametrize("holder_is_reverted", [False, True])
async def test_taken_name_is_reported_with_the_names_of_both_objects(lab: RevertLab, holder_is_reverted: bool) -> None:
    tracked = {"track_renames": True}
    await lab.load("a", {"Host": {"old": {"id": 1}, "other": {"id": 2, "note": "a"}}}, config=tracked)
    other = {"id": 2, "note": "b" if holder_is_reverted else "a"}
    run = await lab.load("a", {"Host": {"new": {"id": 1}, "other": other}}, config=tracked)
    lab.edit("other", name="old")
    [problem] = (await lab.plan_revert(run)).findings
    assert problem.message.startswith("Field 'name' of LabHost 'new' ")
    assert "must be unique, and LabHost 'old' " in problem.message


async def test_recreated_object_lists_what_is_lost_and_stays_unclaimed(lab: RevertLab) -> None:
    old = lab.pipeline.add("LabHost", name="h", key="hunter2", place=lab.pipeline.add("LabCampus", name="north"))
    run = await lab.run(destroy("Host"))
    lab.delete("north")
    revert = await lab.revert(run)
    lost = "the password key was not stored; an object that was linked in place has been deleted since the run"
    assert list_reasons(revert) == [f"not restorable: {lost}"]
    assert lost in revert.warnings[0]
    assert (await lab.get_state("h")).model_dump(exclude_defaults=True) == {
        "kind": "LabHost",
        "former_ids": [old],
    }


@pytest.mark.slow
async def test_object_that_was_dropped_before_its_delete_is_recreated_with_its_row_id(lab: RevertLab) -> None:
    options: dict[str, Any] = {"config": {"track_renames": True}, "allow_rowcount_drop": True}
    await lab.load("a", {"Host": {"sw1": {"id": 1}, "sw2": {"id": 2}}}, **options)
    await lab.load("a", {"Host": {"sw2": {"id": 2}}}, **options)  # This ends the claim, which has the row id.
    await lab.revert(await lab.load("a", {"Host": {"sw2": {"id": 2}}}, prune=True, **options))

    restored = await lab.get_state("sw1")
    assert restored.dropped_rows["a"].rows == {"Host": "1"}
    assert restored.claims == {}


@pytest.mark.slow
async def test_key_that_was_taken_since_is_not_overwritten(lab: RevertLab) -> None:
    await lab.run(upsert("Host", h={"note": "old"}), upsert("Port", e0={"host": "h"}))
    run = await lab.run(destroy("Host"))
    lab.pipeline.add("LabHost", name="h", note="manual")
    revert = await lab.revert(run)
    assert "not restorable: it conflicts with an object that now has its key" in list_reasons(revert)
    assert (operations(revert), revert.counts["skip"]) == ([], 2)


@pytest.mark.slow
async def test_objects_that_were_deleted_since_are_reported(lab: RevertLab) -> None:
    await lab.run(upsert("Host", h={"note": "old"}), upsert("Port", e0={"host": "h"}))
    run = await lab.run(destroy("Port"), upsert("Host", "g", h={"note": "new"}))
    lab.delete("h")
    lab.delete("g")
    revert = await lab.revert(run)
    assert (operations(revert), revert.counts["skip"]) == ([], 2)
    assert "not restorable: it has been deleted since the run" in list_reasons(revert)


@pytest.mark.slow
@pytest.mark.parametrize("write", [True, False])
@pytest.mark.parametrize("kind", ["Host", "Cable"])
async def test_create_with_unknown_outcome_is_deleted_if_it_exists(lab: RevertLab, kind: str, write: bool) -> None:
    await lab.revert(await lab.execute(await lab.compile(create(kind, "x")), fail_at=1, write=write))
    assert lab.pipeline.content() == []


@pytest.mark.slow
async def test_create_that_a_later_run_made_instead_is_kept(lab: RevertLab) -> None:
    run = await lab.execute(await lab.compile(upsert("Host", "h")), fail_at=1, write=False)
    await lab.run(upsert("Host", "h"))
    assert operations(await lab.plan_revert(run)) == []


@pytest.mark.slow
async def test_plan_in_the_form_of_version_0_1_0_is_reverted(lab: RevertLab) -> None:
    async def apply_in_old_form(name: str, inventory: Inventory) -> Path:
        run = await lab.plan("a", inventory)
        records = map(json.loads, (run.run_dir / COVERAGE_FILE).read_bytes().splitlines())
        old = [{key: record[key] for key in record.keys() - {"peer_ids", "inherited"}} for record in records]
        (folder := run.run_dir.with_name(name)).mkdir()
        header = PlanHeader(
            config_version="1",
            source="a",
            destination_binding=lab.pipeline.binding,
            source_snapshot=[],
            delete_operations_computed=True,
        )
        write_plan_artifact(
            folder, header, operations(run), created_at=CLOCK(), coverage=map(CoverageLine.model_validate, old)
        )
        await lab.pipeline.apply(folder)
        return folder

    await apply_in_old_form("first", host(note="old", place="north", tags=["red"]))
    before = await lab.dump()
    folder = await apply_in_old_form("second", host(note="new", mtu=9000, place="south", tags=["blue"]))
    assert await lab.dump() != before
    await lab.revert(folder)
    assert await lab.dump() == before


async def test_update_without_recorded_values_is_not_restorable(lab: RevertLab) -> None:
    lab.pipeline.add("LabHost", name="h")
    folder = lab.pipeline.hand_made(*operations(await lab.compile(upsert("Host", h={"note": "x"}))))
    await lab.pipeline.apply(folder)
    assert list_reasons(await lab.revert(folder)) == ["not restorable: the plan did not record its previous values"]


async def test_run_must_have_started_and_ended(lab: RevertLab) -> None:
    run = await lab.compile(upsert("Host", "h"))
    with pytest.raises(UsageError, match="never started"):
        await lab.plan_revert(run)
    await lab.execute(run, fail_at=1)
    async with lab.pipeline.open_ledger() as ledger:
        await ledger.inbox.submit_resume(
            lab.pipeline.binding_id, run_id=run.run_id, principal=Principal(name="ada"), reason="", policy=Policy()
        )
    with pytest.raises(UnavailableError):
        await lab.plan_revert(run)


@pytest.mark.slow
async def test_copied_values_are_no_conflict_and_template_is_not_copied_again(lab: RevertLab) -> None:
    template = lab.pipeline.add("TemplateLabHost", note="copied")
    run = await lab.run(upsert("Host", h={"object_template": {"id": template}}))
    lab.edit("h", note="copied", mtu=1500)  # As Infrahub copies a template, defaults included.
    (restored,) = operations(await lab.revert(await lab.revert(run)))
    assert (restored.field_values["note"], restored.relationships) == ("copied", None)


@pytest.mark.slow
async def test_component_of_a_template_stays_if_it_was_linked_by_hand(lab: RevertLab) -> None:
    add = lab.pipeline.add
    fan = add("TemplateLabFan", name="fan", host=(template := add("TemplateLabHost", name="base")))
    host = {"object_template": {"id": template}}
    run = await lab.run(upsert("Host", a=host, b=host))
    create = partial(lab.pipeline.sandbox.store.get_writer(lab.pipeline.branch).create, "LabFan")
    copy = {"name": {"value": "fan", "source": fan}}  # As Infrahub does during the create.
    create(copy | {"host": {"id": lab.find("a").id}})
    create(copy | {"host": {"id": lab.find("b").id}, "tag": {"id": add("LabTag", name="t")}})
    await lab.revert(run)
    assert lab.list_names("Host") == ["b"]


@pytest.mark.slow
async def test_label_that_infrahub_derived_is_not_an_edit(lab: RevertLab) -> None:
    groups = upsert("Group", "edited", edge_routers={"label": None})
    run = await lab.run(groups)
    lab.edit("edge_routers", label="Edge Routers")  # As Infrahub does during the create.
    lab.edit("edited", label="By hand")
    assert (await lab.compile(groups)).counts["update"] == 0
    await lab.revert(run)
    assert lab.list_names("Group") == ["edited"]


@pytest.mark.slow
async def test_number_from_the_pool_of_a_template_is_an_edit_only_once_it_is_overridden(lab: RevertLab) -> None:
    pool = lab.pipeline.add("LabTag", name="pool")
    host = {"object_template": {"id": lab.pipeline.add("TemplateLabHost", mtu_from_resource_pool=pool)}}
    run = await lab.run(upsert("Host", allocated=host, overridden=host))
    for node in map(lab.find, ("allocated", "overridden")):  # As Infrahub does during the create.
        node.values["mtu"] = 9001
        node.sources = {"mtu": pool}
    lab.edit("overridden", mtu=9002)
    await lab.revert(run)
    assert lab.list_names("Host") == ["overridden"]


@pytest.mark.slow
async def test_restored_link_to_a_tag_that_no_run_has_written_is_not_an_edit(lab: RevertLab) -> None:
    red = lab.pipeline.add("LabTag", name="red")
    lab.pipeline.add("LabTag", name="blue")
    await lab.run(upsert("Host", h={"tags": ["red"]}))
    await lab.revert(await lab.run(upsert("Host", h={"tags": ["blue"]})))
    state = await lab.get_state("h")
    assert state.get_baseline().peers["tags"] == [red]


@pytest.mark.slow
async def test_restored_tag_of_a_source_that_dropped_the_object_is_not_an_edit(lab: RevertLab) -> None:
    tags: Inventory = {"Tag": {"red": {}, "blue": {}}}
    await lab.load("a", {**tags, "Host": {"h": {"tags": ["red"]}}})
    await lab.load("a", {**tags, "Host": {}})
    await lab.revert(await lab.load("b", {**tags, "Host": {"h": {"tags": ["blue"]}}}))
    state = await lab.get_state("h")
    assert state.get_baseline().peers.get("tags") == [lab.find("red").id]


@pytest.mark.slow
async def test_deleted_peer_returns_to_a_list_of_several_kinds(lab: RevertLab) -> None:
    add = lab.pipeline.add
    memo = add("LabNote", name="memo")
    add("LabHost", name="h", tags=[add("LabTag", name="red"), memo])
    run = await lab.run(upsert("Host", h={"tags": [{"id": memo}]}), destroy("Tag"))
    assert list_reasons(await lab.revert(run)) == []
    assert lab.get_peers("h", "tags") == {"red", "memo"}


@pytest.mark.slow
async def test_created_parent_is_deleted_after_its_older_component_has_moved_back(lab: RevertLab) -> None:
    fan = lab.pipeline.add("LabFan", name="fan", host=lab.pipeline.add("LabHost", name="old"))
    rename = update("Host", "old", name="renamed")  # Restoring a key makes the revert delete early if it can.
    run = await lab.run(upsert("Host", "new"), update("Fan", fan, host="#new"), rename)
    assert list_reasons(await lab.revert(run)) == []
    assert (lab.list_names("Host"), lab.get_peers("fan", "host")) == (["old"], {"old"})


@pytest.mark.slow
async def test_id_that_stands_in_for_a_key_is_not_a_former_name(lab: RevertLab) -> None:
    lab.pipeline.add("LabCable", name="cable")
    await lab.revert(await lab.run(destroy("Cable", name="cable")))
    async with lab.pipeline.open_ledger() as ledger:
        await ledger.projections.catch_up(lab.pipeline.binding_id)
        [node] = await ledger.history.list_nodes([lab.pipeline.binding_id], [lab.find("cable").id])
        assert (await get_history(ledger, node)).former_names == []


@pytest.mark.slow
@pytest.mark.parametrize("is_deleted", [True, False])
async def test_manual_edits_that_a_revert_brings_back_are_still_kept(lab: RevertLab, is_deleted: bool) -> None:
    inventory = host(note="source", mtu=None, place="north")
    inventory["Host"]["other"] = {}
    await lab.load("a", inventory)
    lab.edit("h", note="manual", mtu=9000, place=lab.find("south").id)
    before = await lab.dump()
    without_host: Inventory = {**inventory, "Campus": {"south": {}}, "Host": {"other": {}}}
    run = await lab.load("a", without_host if is_deleted else inventory, prune=True, config={"on_drift": "overwrite"})
    assert run.held is None

    await lab.revert(run)

    assert operations(await lab.plan("a", inventory, config={"on_drift": "keep"})) == []
    assert await lab.dump() == before


@pytest.mark.slow
@pytest.mark.parametrize("campus", ["south", None])
async def test_manual_links_that_a_run_undid_from_their_other_end_are_kept_after_its_revert(
    lab: RevertLab, campus: str | None
) -> None:
    inventory: Inventory = {
        "Campus": {"north": {"hosts": ["h"]}, "south": {"hosts": []}},
        "Tag": {"red": {"hosts": ["h"]}, "blue": {"hosts": []}},
        "Host": {"h": {}},
    }
    await lab.load("a", inventory)
    lab.edit("h", place=campus and lab.find(campus).id, tags=[lab.find("blue").id])
    lab.pipeline.add("LabHost", name="unmapped", place=lab.find("north").id)
    before = await lab.dump()
    run = await lab.load("a", inventory, config={"on_drift": "overwrite"})
    assert lab.get_peers("north", "hosts") == {"h"}

    await lab.revert(run)

    next_plan = await lab.plan("a", inventory, config={"on_drift": "keep"})
    assert [item for item in operations(next_plan) if item.action == "update"] == []
    assert await lab.dump() == before


@pytest.mark.slow
@pytest.mark.parametrize("supplier", ["a", "later"])
async def test_blank_keeps_an_entered_value_that_a_revert_has_brought_back(lab: RevertLab, supplier: str) -> None:
    await lab.load("a", host(note=None), config={"on_drift": "overwrite"})
    lab.edit("h", note="manual")
    await lab.revert(await lab.load(supplier, host(note="wrong"), config={"on_drift": "overwrite"}))

    assert lab.find("h").read("note") == "manual"
    assert operations(await lab.plan("a", host(note=None))) == []


@pytest.mark.slow
async def test_revert_of_a_revert_clears_an_entered_value_again(lab: RevertLab) -> None:
    await lab.load("a", host(note=None))
    lab.edit("h", note="manual")
    revert = await lab.revert(await lab.load("a", host(note=None), config={"on_drift": "overwrite"}))
    assert lab.find("h").read("note") == "manual"

    await lab.revert(revert)

    assert lab.find("h").read("note") is None


@pytest.mark.slow
async def test_recreated_manual_object_keeps_the_values_that_an_adopting_source_lacks(lab: RevertLab) -> None:
    lab.pipeline.add("LabHost", name="h", note="manual")
    await lab.revert(await lab.run(destroy("Host")))

    await lab.load("a", host(note=None, mtu=1500), config={"on_drift": "keep"})

    assert (lab.find("h").read("note"), lab.find("h").read("mtu")) == ("manual", 1500)


@pytest.mark.slow
async def test_review_does_not_call_a_restored_object_left_alone(lab: RevertLab) -> None:
    await lab.load("a", host())
    run = await lab.load("b", {"Host": {"h": {"note": "new"}}})

    text = render_text((await lab.plan_revert(run)).run_dir)

    assert "No longer owned or supplied by this source (1)\n  1 LabHost" in text
    assert "Left alone" not in text
