"""A plan's records are joined into changes, which can be divided and written again without loss."""

from dataclasses import replace

from ledger.events.bodies.policy import ApprovalRules
from ledger.lifecycle.approval_rules import match_approval_rules
from ledger.plan.changes import PlanContent, build_records, join_records
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.coverage import compare_coverage
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from ledger.plan.model import RemovedObject
from ledger.plan.split import skip_with_dependents, split_at_holds, split_plan
from tests.support.plans.committed import changed_tag, cover, deleted_tag, tag
from tests.support.plans.operations import executed_delete, step
from tests.support.plans.validation import coverage_line

KIND = "BuiltinTag"
RED = tag("red")
BLUE = changed_tag("blue", "node-blue", note="new")
BLUE_STEP = step(BLUE, {"note": "new"})
GREY = deleted_tag("grey")
GREY_NODE, PEER_NODE = TargetId("node-grey"), TargetId("node-peer")

OPERATIONS = [RED, BLUE, BLUE_STEP, GREY]
RED_LINE, BLUE_LINE = cover([RED, BLUE], {BLUE.target: {"note": ("old", "new")}})
COVERAGE = [
    RED_LINE,
    BLUE_LINE.model_copy(update={"needs": [RED.target]}),
    coverage_line("remove", KIND, GREY.identity, destination_id=GREY_NODE),
    coverage_line("skip", KIND, {"name": "invalid"}, reason="its row is invalid"),
]
CLAIMS = [
    ClaimChange(kind=KIND, node=BLUE.target, claim=Claim(values={"note": "new"})),
    ClaimChange(kind=KIND, node=GREY_NODE),
    ClaimChange(kind=KIND, node=PEER_NODE, claim=Claim(links={"tag": BLUE.target}), needs=[BLUE.target]),
]
PLAN = join_records(OPERATIONS, COVERAGE, CLAIMS)


def list_skipped(content: PlanContent) -> dict[str, str | None]:
    return {line.identity["name"]: line.reason for line in content.other_lines if line.action == "skip"}


def test_change_has_all_records_of_its_object() -> None:
    _, blue, _, peer = PLAN.changes
    assert (blue.operations, blue.claim, blue.needs) == ((BLUE, BLUE_STEP), CLAIMS[0], [RED.target])
    assert blue.observed == {"note": "old"}
    assert (peer.operations, peer.needs) == ((), [BLUE.target])


def test_joined_records_are_written_back_unchanged() -> None:
    assert build_records(PLAN) == (OPERATIONS, COVERAGE, CLAIMS)
    assert build_records(join_records(OPERATIONS)) == (OPERATIONS, [], None)


def test_hand_made_plan_hides_nothing_from_approval_rules() -> None:
    removed = RemovedObject(id=BLUE.target, kind=KIND, identity=BLUE.identity, values={}, links={}, secrets=[])
    stray_step = step(tag("stray"), {})
    operations = [BLUE, executed_delete(removed), stray_step, BLUE_STEP]
    claims = [CLAIMS[0], ClaimChange(kind=KIND, node=BLUE.target, forced=["note"])]
    content = join_records(operations, claims=claims)

    rules = ApprovalRules(deletes=True, forced_conflicts=True, more_than=1)
    reasons = [hold.reason for hold in match_approval_rules(content.changes, {}, rules, None)]
    assert reasons == ["it deletes 1 object", "it forces 1 conflict", "it changes 2 objects, more than 1"]
    assert build_records(content) == (operations, [], claims)


def test_held_change_takes_its_dependents_along_and_records_its_causes() -> None:
    red, *others = PLAN.changes
    holds = [Hold(cause="approval_rule", reason="a rule"), Hold(cause="mass_delete", reason="a guard")]
    safe, held = split_at_holds(replace(PLAN, changes=[replace(red, holds=holds), *others]))
    assert (safe.targets, held.targets) == ({GREY_NODE}, {RED.target, BLUE.target, PEER_NODE})
    assert [line.hold for line in build_records(held).coverage] == ["approval_rule", None]
    assert [line.hidden_holds for line in build_records(held).coverage] == [["mass_delete"], []]
    assert list(list_skipped(safe)) == ["invalid"]


def test_dependent_of_a_change_that_is_left_out_says_why() -> None:
    rest = skip_with_dependents(PLAN, {RED.target: "has failed"}, "problem")
    assert rest.targets == {GREY_NODE}
    assert "BuiltinTag 'red' is created. That creation has failed" in str(list_skipped(rest)["blue"])


def test_recorded_delete_stays_with_its_line_when_its_release_is_held_or_left_out() -> None:
    for part in [*split_plan(PLAN, {GREY_NODE}), skip_with_dependents(PLAN, {GREY_NODE: "is proposed"}, "held")]:
        records = build_records(part)
        assert compare_coverage(records.coverage, records.operations) == []
