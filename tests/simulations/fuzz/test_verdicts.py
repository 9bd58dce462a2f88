"""The invariant by which all random histories check the reasons for removals."""

from dataclasses import replace

import pytest

from producers.planner.reasons import Reason, Why
from producers.planner.report.removals import Removal
from tests.support.removal_reasons import PassFacts, Verdicts, build_conditions, iter_false_verdicts

_SW1_WAITS = PassFacts(
    existing={"sw1", "sw2"}, left={"sw1"}, with_row={"sw2"}, deleted=set(), waiting={"sw1"}, prunes=True
)
_SW1_IS_DELETED = replace(_SW1_WAITS, deleted={"sw1"}, waiting=set())


def _build_plan(**reasons: Reason) -> Verdicts:
    return Verdicts("east", {node_id: Removal(node_id, Why(reason, "")) for node_id, reason in reasons.items()})


def _list_false(facts: PassFacts, *plans: Verdicts) -> list[str]:
    return [verdict.node_id for verdict in iter_false_verdicts(facts, plans)]


def test_every_reason_has_a_condition() -> None:
    assert set(build_conditions(_SW1_WAITS)) == set(Reason)


@pytest.mark.parametrize(("facts", "reason"), [(_SW1_WAITS, Reason.APPROVAL), (_SW1_IS_DELETED, Reason.DELETED)])
def test_plain_removal_has_only_one_possible_reason(facts: PassFacts, reason: Reason) -> None:
    possible = [candidate for candidate in Reason if not _list_false(facts, _build_plan(sw1=candidate))]
    assert possible == [reason]


def test_node_that_has_left_needs_a_verdict() -> None:
    assert _list_false(_SW1_WAITS, _build_plan()) == ["sw1"]


def test_node_with_a_good_row_may_not_have_a_verdict() -> None:
    facts = replace(_SW1_WAITS, waiting={"sw1", "sw2"})
    assert _list_false(facts, _build_plan(sw1=Reason.APPROVAL, sw2=Reason.APPROVAL)) == ["sw2"]


def test_second_plan_needs_no_verdict_on_what_the_first_has_deleted() -> None:
    assert _list_false(_SW1_IS_DELETED, _build_plan(sw1=Reason.DELETED), _build_plan()) == []


def test_pass_without_a_plan_needs_no_verdicts() -> None:
    assert _list_false(_SW1_WAITS) == []
