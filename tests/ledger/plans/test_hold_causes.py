"""The table of hold causes, and which of them still apply to a part of a plan."""

from typing import get_args

import pytest

from ledger.plan.changes import Change, PlanContent
from ledger.plan.coverage import CoverageLine
from ledger.plan.holds import HOLD_CAUSES, Hold, HoldCause
from ledger.plan.split import select_applicable
from ledger.review.holds import group_by_cause

CAUSES = set(get_args(HoldCause))


def test_every_cause_has_a_row() -> None:
    assert set(HOLD_CAUSES) == CAUSES


def test_cause_with_a_waiver_never_hides_one_that_needs_a_person() -> None:
    with_waiver = [traits.rank for traits in HOLD_CAUSES.values() if traits.waiver]
    without_waiver = [traits.rank for traits in HOLD_CAUSES.values() if not traits.waiver]
    assert max(with_waiver) < min(without_waiver)


def hold_tag(cause, *hidden):
    line = CoverageLine.model_construct(hold=cause, hidden_holds=list(hidden))
    return PlanContent([Change("tag-1", "LabTag", line=line)])


@pytest.mark.parametrize("recorded", [("mass_delete",), ("approval_rule", "mass_delete")])
def test_hold_applies_while_a_change_records_its_cause(recorded) -> None:
    hold = Hold(cause="mass_delete", reason="most tags are gone")
    assert select_applicable([hold], hold_tag(*recorded), hold_tag("mass_delete")) == [hold]


@pytest.mark.parametrize("recorded", ["manual_edit", "approval_rule", None])
def test_hold_ends_when_no_change_records_its_cause(recorded) -> None:
    hold = Hold(cause="mass_delete", reason="most tags are gone")
    assert select_applicable([hold], hold_tag(recorded), hold_tag("mass_delete")) == []


def test_hold_about_a_kind_ends_when_only_other_kinds_are_left() -> None:
    tags = Hold(cause="mass_delete", reason="most tags are gone", kind="LabTag")
    hosts = Hold(cause="mass_delete", reason="most hosts are gone", kind="LabHost")
    assert select_applicable([tags, hosts], hold_tag("mass_delete"), hold_tag("mass_delete")) == [tags]


@pytest.mark.parametrize("cause", ["source_changed", "ledger_behind"])
def test_warning_about_the_whole_plan_applies_even_if_only_claims_are_left(cause: HoldCause) -> None:
    hold = Hold(cause=cause, reason="something has changed")
    assert select_applicable([hold], PlanContent(), hold_tag(cause)) == [hold]


def test_holds_of_one_cause_are_reviewed_under_one_label() -> None:
    reused = Hold(cause="reassigned_ids", reason="a name is reused", kind="LabHost")
    doubted = Hold(cause="reassigned_ids", reason="the ids have changed")
    assert [group.label for group in group_by_cause([reused], [])] == ["reused name"]
    (group,) = group_by_cause([reused, doubted], [])
    assert (group.label, group.reason) == ("reassigned ids", "a name is reused. The ids have changed")
