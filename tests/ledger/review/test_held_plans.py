"""The review of a held plan says why each change waits."""

from pathlib import Path
from typing import Any

import pytest

from ledger.plan import read_saved_plan
from ledger.plan.claims import Claim, ClaimChange, HeldLoss
from ledger.plan.holds import Hold, select_holds
from ledger.plan.manifest import PlanHeader
from ledger.plan.write import write_plan_artifact
from ledger.review.listing import ChangeList
from ledger.review.render import render_markdown
from tests.support.plans.committed import CREATED_AT, cover
from tests.support.plans.operations import create, update


def test_review_tells_held_changes_from_their_dependents(tmp_path: Path) -> None:
    operations = [create("LabHost", {"name": name}, {"name": name}) for name in ("sw10", "sw9", "needy")]
    *doubted, needy = cover(operations, {})
    coverage = [
        *(line.model_copy(update={"hold": "similar_key"}) for line in doubted),
        needy.model_copy(update={"needs": [operations[0].target]}),
    ]
    holds = [Hold(cause="similar_key", reason="it looks like another")]
    header = PlanHeader(config_version="1", source_snapshot=[], delete_operations_computed=True, holds=holds)
    write_plan_artifact(tmp_path, header, operations, created_at=CREATED_AT, coverage=coverage)
    saved = read_saved_plan(tmp_path)

    review = " ".join(render_markdown(saved).split())
    assert "No second person" in review
    assert "it looks like another. [similar key] + LabHost 'sw9' + LabHost 'sw10' " in review
    assert "the changes above: + LabHost 'needy'" in review
    listing = ChangeList(operations, coverage)
    causes = [listing.build_change(item).hold for item in listing.filter("", None, None)]
    assert causes == ["dependant", "similar_key", "similar_key"]


def test_each_cause_names_its_changes_although_a_rule_holds_them_all(tmp_path: Path) -> None:
    operations = [create("LabHost", {"name": name}, {"name": name}) for name in ("sw1", "sw2")]
    plain, doubted = (line.model_copy(update={"hold": "approval_rule"}) for line in cover(operations, {}))
    coverage = [plain, doubted.model_copy(update={"hidden_holds": ["similar_key"]})]
    holds = [
        Hold(cause="approval_rule", reason="a rule says so"),
        Hold(cause="similar_key", reason="it looks like another"),
        Hold(cause="ledger_behind", reason="events are lost"),
    ]
    header = PlanHeader(config_version="1", source_snapshot=[], delete_operations_computed=True, holds=holds)
    write_plan_artifact(tmp_path, header, operations, created_at=CREATED_AT, coverage=coverage)

    review = " ".join(render_markdown(read_saved_plan(tmp_path)).split())
    assert "a rule says so. [approval rule] + LabHost 'sw1' + LabHost 'sw2' " in review
    assert "it looks like another. [similar key] + LabHost 'sw2' " in review
    assert "the whole plan" in review.partition("events are lost. [ledger behind]")[2]
    listing = ChangeList(operations, coverage)
    examples = [summary.examples for summary in listing.summarise_holds(holds)]
    assert examples == [["LabHost 'sw1'", "LabHost 'sw2'"], ["LabHost 'sw2'"], []]
    assert [item.identity for item in listing.filter("similar key", None, None)] == [{"name": "sw2"}]


@pytest.mark.parametrize(
    ("values", "edited", "shown"),
    [
        ({"mtu": (1500, 9000)}, [], "'sw2' (changes `mtu`: 1500 → 9000)"),
        ({"snmp_community": ("old-secret", "new-secret")}, [], "(changes `snmp_community`: (sensitive))"),
        ({"mtu": (1500, 9000), "note": ("a", "b")}, [], "(changes `mtu` and `note`)"),
        ({"mtu": (1500, 9000), "note": ("a", "b")}, ["note"], "(overwrites the manual edit of `note`)"),
        ({"name": ("sw1", "sw2"), "mtu": (1500, 9000)}, ["name"], "'sw1' becomes LabHost 'sw2' (also changes `mtu`"),
    ],
)
def test_waiting_update_names_the_fields_that_matter(
    tmp_path: Path, values: dict[str, tuple[Any, Any]], edited: list[str], shown: str
) -> None:
    payload = {"name": "sw2"} | {name: new for name, (_, new) in values.items()}
    operations = [update("LabHost", {"name": "sw2"}, payload, destination_id="node-1")]
    (line,) = cover(operations, {"node-1": values})
    coverage = [line.model_copy(update={"hold": "manual_edit", "undone_edits": edited})]
    holds = [Hold(cause="manual_edit", reason="it undoes an edit")]
    header = PlanHeader(config_version="1", source_snapshot=[], delete_operations_computed=True, holds=holds)
    write_plan_artifact(tmp_path, header, operations, created_at=CREATED_AT, coverage=coverage)

    review = " ".join(render_markdown(read_saved_plan(tmp_path)).split())
    assert shown in review.partition("[manual edit]")[2]
    assert "-secret" not in review


@pytest.mark.parametrize(
    ("fields", "shown"), [(["mtu", "serial"], "'sw1' (changes `mtu` and `serial`) (More"), (["mtu"], "'sw1' (More")]
)
def test_loss_of_values_names_the_fields_of_an_update_only_if_it_clears_the_lost_field(
    tmp_path: Path, fields: list[str], shown: str
) -> None:
    payload = {"name": "sw1"} | dict.fromkeys(fields)
    operations = [update("LabHost", {"name": "sw1"}, payload, destination_id="node-1")]
    (line,) = cover(operations, {"node-1": dict.fromkeys(fields, ("old", None))})
    coverage = [line.model_copy(update={"hold": "mass_delete"})]
    loss = HeldLoss(identity={"name": "sw2"}, fields=["serial"])
    claims = [ClaimChange.model_validate({"node": "node-2", "kind": "LabHost", "claim": Claim(), "loss": loss})]
    holds = [Hold(cause="mass_delete", reason="serials are lost", kind="LabHost", field="serial")]
    header = PlanHeader(config_version="1", source_snapshot=[], delete_operations_computed=True, holds=holds)
    write_plan_artifact(tmp_path, header, operations, created_at=CREATED_AT, coverage=coverage, claims=claims)

    review = " ".join(render_markdown(read_saved_plan(tmp_path)).split())
    held_section = review.partition("[values lost]")[2]
    assert shown in held_section
    assert "LabHost 'sw2': serial" in held_section


def test_several_reasons_for_one_cause_are_listed_alike(tmp_path: Path) -> None:
    operations = [create("LabHost", {"name": "sw1"}, {"name": "sw1"})]
    coverage = [line.model_copy(update={"hold": "approval_rule"}) for line in cover(operations, {})]
    holds = [Hold(cause="approval_rule", reason=reason) for reason in ("it is large", "it is risky")]
    header = PlanHeader(config_version="1", source_snapshot=[], delete_operations_computed=True, holds=holds)
    write_plan_artifact(tmp_path, header, operations, created_at=CREATED_AT, coverage=coverage)

    review = " ".join(render_markdown(read_saved_plan(tmp_path)).split())
    assert "· It is large. · It is risky. + LabHost 'sw1'" in review


def test_change_is_explained_by_the_loss_that_it_has_a_part_in() -> None:
    values = Hold(cause="mass_delete", reason="serials are lost", kind="LabHost", field="serial")
    objects = Hold(cause="mass_delete", reason="hosts are lost", kind="LabHost")
    assert select_holds([values, objects], "mass_delete", keeps_object=True) == [values]
    assert select_holds([values, objects], "mass_delete", keeps_object=False) == [objects]


def test_hold_of_an_older_plan_explains_any_loss_and_keeps_its_bytes() -> None:
    recorded = '{"cause":"mass_delete","reason":"serials are lost"}'
    hold = Hold.model_validate_json(recorded)
    assert select_holds([hold], "mass_delete", keeps_object=True) == [hold]
    assert hold.model_dump_json() == recorded


def test_reasons_for_many_kinds_are_all_shown_and_their_advice_only_once(tmp_path: Path) -> None:
    operations = [create("LabHost", {"name": "sw1"}, {"name": "sw1"})]
    coverage = [line.model_copy(update={"hold": "similar_key"}) for line in cover(operations, {})]
    findings = [f"The new Lab{number} 'st. louis' looks like 'St. Louis', which is in Infrahub" for number in range(20)]
    holds = [Hold(cause="similar_key", reason=f"{finding}. Confirming creates it") for finding in findings]
    header = PlanHeader(config_version="1", source_snapshot=[], delete_operations_computed=True, holds=holds)
    write_plan_artifact(tmp_path, header, operations, created_at=CREATED_AT, coverage=coverage)

    review = " ".join(render_markdown(read_saved_plan(tmp_path)).split())
    assert ". · ".join([*findings, "Confirming creates it."]) in review
    assert review.count("Confirming creates it") == 1
