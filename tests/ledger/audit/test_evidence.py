"""What the history takes from a plan: old values, names and the authors of edits."""

from pathlib import Path
from typing import Any

import pytest

from ledger.app.reports.drift import find_drift
from ledger.audit.history.object_history import get_history
from ledger.events.commit import Policy
from ledger.lifecycle.held_changes import fingerprint_plan
from ledger.plan.coverage import CoverageLine, Difference, MappingEntry, Providers
from ledger.plan.model import PlannedOperation
from ledger.plan.read import load_plan_artifact
from ledger.review.listing import ChangeList
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.lab import Inventory, Lab, review
from tests.support.harness.lab_audit import ALL, edit_host, hosts, read_changes, read_report_and_last_row, select
from tests.support.plans.committed import save
from tests.support.plans.operations import delete_nodes, executed_delete, one, update

UNCHECKED = Policy(freshness="none")


def forge(lab: Lab, operation: PlannedOperation, observed: dict[str, Any], **peer_ids: list[str]) -> Path:
    desired = operation.field_values
    line = CoverageLine(
        kind=operation.kind,
        identity=operation.identity,
        action="update",
        operation_id=operation.operation_id,
        destination_id=operation.destination_id,
        differences={name: Difference(observed=value, desired=desired[name]) for name, value in observed.items()},
        peer_ids=peer_ids,
        entry=MappingEntry(index=0, name="hosts"),
        providers=Providers(source="jsonl", destination="infrahub"),
    )
    pipeline = lab.pipeline
    return save(pipeline.root, "forged", [operation], binding=pipeline.binding, coverage=[line], partial_updates=True)


async def test_real_change_is_not_shown_as_unchanged_without_a_check(lab: Lab) -> None:
    node_id = lab.pipeline.add("LabHost", name="h", note="real")
    operation = update("LabHost", {"name": "h"}, {"name": "h", "note": "new"}, destination_id=node_id)
    await lab.pipeline.apply(forge(lab, operation, {"note": "new"}), policy=UNCHECKED)

    report, row = await read_report_and_last_row(lab)
    assert ("(unchanged)" in report, "(unchecked)" in report, row["old_checked"]) == (False, True, "no")
    assert "<td>off</td><td>1</td>" in report


@pytest.mark.slow
@pytest.mark.parametrize(("first", "second"), [(Policy(), UNCHECKED), (UNCHECKED, Policy(freshness="objects"))])
async def test_each_attempt_of_a_run_has_its_own_check(lab: Lab, first: Policy, second: Policy) -> None:
    await lab.sync("a", {"Host": {"g": {"note": "old"}, "h": {"note": "old"}}})
    run = await lab.plan("a", {"Host": {"g": {"note": "new"}, "h": {"note": "new"}}})
    lab.pipeline.sandbox.faults.add(FaultRule(answer=FaultAnswer.UNAUTHORISED_401, nth=2, branch=lab.pipeline.branch))
    await lab.pipeline.apply(run, policy=first)
    await lab.pipeline.resume(run.run_id, second)

    changes = await read_changes(lab)
    expected = [first != UNCHECKED, second != UNCHECKED]
    assert [change.is_old_checked for change in changes] == expected
    async with lab.pipeline.open_ledger() as ledger:
        [node] = await ledger.history.list_nodes([lab.pipeline.binding_id], [changes[-1].node_key])
        applied, failed, _ = (await get_history(ledger, node)).entries
    assert [entry.changes["note"].is_old_checked for entry in (failed, applied)] == expected


async def test_update_with_invented_names_is_found_under_the_real_one(lab: Lab) -> None:
    ams = lab.pipeline.add("LabCampus", name="ams")
    lab.pipeline.add("LabCampus", name="ber")
    node_id = lab.pipeline.add("LabHost", name="manual", note="old", place=ams)
    name, place = {"name": "harmless"}, one("place", "LabCampus", name="ber")
    operation = update("LabHost", name, name | {"note": "new"}, place, destination_id=node_id)
    observed = {"note": "old", "place": {"peer_kind": "LabCampus", "identity": {"name": "attic"}}}
    assert (await lab.pipeline.apply(forge(lab, operation, observed, place=[ams]))).ending == "run.applied"

    changes = await read_changes(lab, ALL.with_object(["manual"]))
    assert [(item.name, item.found_name, item.field, item.is_old_checked) for item in changes] == [
        ("harmless", "manual", "note", True),
        ("harmless", "manual", "place", False),
    ]
    report, row = await read_report_and_last_row(lab)
    assert ('id="misnamed"' in report, "<td>on</td><td>1</td>" in report, row["found_name"]) == (True, True, "manual")


@pytest.mark.parametrize("is_room_left", [True, False])
async def test_delete_is_checked_in_every_mode(lab: Lab, monkeypatch: pytest.MonkeyPatch, is_room_left: bool) -> None:
    if not is_room_left:
        monkeypatch.setattr("consumers.writer.admission.freshness.statements._MAX_RESULT_BYTES", 10)
    red = lab.pipeline.add("LabTag", name="red")
    node_id = lab.pipeline.add("LabHost", name="manual", tags=[red])
    [host] = delete_nodes(lab.pipeline.sandbox.store.branches[lab.pipeline.branch], node_id).cascade or []
    invented = host.model_copy(update={"identity": {"name": "harmless"}, "peer_identities": {red: {"name": "scrap"}}})
    policy = Policy(freshness="none", allow_deletes=True)
    await lab.pipeline.apply(lab.pipeline.hand_made(executed_delete(invented)), policy=policy)

    changes = await read_changes(lab, ALL.with_object(["manual" if is_room_left else node_id]))
    assert [(item.field, item.is_old_checked) for item in changes] == [("name", is_room_left), ("tags", False)]


@pytest.mark.slow
async def test_source_with_its_own_keys_gets_no_marks(lab: Lab) -> None:
    def build_inventory(tagged: str) -> Inventory:
        rows = {name: {"id": name, "place": "ams", "note": tagged} for name in "fg"}
        return {"Campus": {"ams": {}}, "Host": rows, "Tag": {"red": {"hosts": [tagged]}}}

    await lab.sync("a", build_inventory("f"), by_place=True, settings={"hosts": {"reference_by": "id"}})
    await lab.sync("a", build_inventory("g"), by_place=True, settings={"hosts": {"reference_by": "id"}})
    changes = [change for change in await read_changes(lab) if change.is_old_known]
    assert {(change.is_old_checked, change.found_name) for change in changes} == {(True, None)}


@pytest.mark.slow
async def test_author_of_an_edit_outlasts_the_sync_that_undoes_it(lab: Lab) -> None:
    await lab.sync("a", hosts(note="a", mtu=1, place="ams", tags=["red"]))
    edit_host(lab, account="ada", note="mine")
    edit_host(lab, account="bob", place=lab.find("ber").id, tags=[lab.find("red").id, lab.find("blue").id])
    async with lab.pipeline.open_reader() as reader, lab.pipeline.open_ledger() as ledger:
        drift = await find_drift(ledger, (await select(lab, ledger)).binding, reader, None)
    authors = {item.field: item.edit_author for item in drift if item.edit_author}
    assert {name: author.account for name, author in authors.items()} == {"note": "ada", "place": "bob", "tags": "bob"}

    await lab.sync("a", hosts(note="a", mtu=2, place="ams", tags=["red"]), config={"on_drift": "overwrite"})
    assert {change.field: change.edit_author for change in await read_changes(lab)} == authors | {"mtu": None}
    report, row = await read_report_and_last_row(lab)
    assert f"by {authors['note']}, as reported by the plan" in report
    assert (row["stated_edited_by"], row["old_checked"], 'id="unchecked"' in report) == ("bob", "yes", False)


async def test_removed_link_is_not_blamed_on_the_author_of_another(lab: Lab) -> None:
    await lab.sync("a", hosts(tags=["red", "blue"]))
    edit_host(lab, account="ada", tags=[lab.find("blue").id])
    run = await lab.plan("a", hosts(tags=["red"]))
    [line] = [line for line in load_plan_artifact(run.run_dir).coverage or () if line.undone_edits]
    assert line.edit_authors == {}


async def test_unreadable_author_neither_fails_a_plan_nor_makes_it_another_request(lab: Lab) -> None:
    await lab.sync("a", hosts(note="a"))
    edit_host(lab, account="ada", note="mine")
    named = await lab.plan("a", hosts(note="a"))
    fault = {"operation": "query", "contains": "query Authors", "count": None, "branch": lab.pipeline.branch}
    lab.pipeline.sandbox.faults.add(FaultRule.model_validate(fault | {"answer": FaultAnswer.UNAVAILABLE_503}))
    nameless = await lab.plan("a", hosts(note="a"))

    assert ["edit_author" in str(review(run)) for run in (named, nameless)] == [True, False]
    artifact = load_plan_artifact(named.run_dir)
    listing = ChangeList(artifact.operations, artifact.coverage or ())
    [note] = listing.build_change(listing.filter("", None, "update")[0]).fields
    assert str(note.edit_author).startswith("ada at ")
    assert len({fingerprint_plan(load_plan_artifact(run.run_dir)) for run in (named, nameless)}) == 1
