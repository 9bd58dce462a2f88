"""Some random histories, and those that once showed a fault. ``tests.simulations.fuzz`` describes them."""

from collections.abc import Callable, Iterator, Sequence
from typing import Any
from unittest import mock

import pytest

from ledger import Application
from ledger.lifecycle.field_rules import Usage
from ledger.store.approvals import ApprovalQueries
from tests.simulations.fuzz.campaign import Campaign, Result
from tests.simulations.fuzz.checks import Allowance, Failure
from tests.simulations.fuzz.steps import (
    LIMIT_SERIALS,
    MORE_SITES,
    SITES_PER_SEED,
    Step,
    format_steps,
    invent_steps,
    parse_steps,
)


@pytest.fixture(scope="module")
def campaign(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Campaign]:
    with Campaign(tmp_path_factory.mktemp("fuzz")) as running:
        yield running


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", [4, pytest.param(9401, marks=pytest.mark.long)], ids="fuzz seed {}".format)
async def test_random_histories_harm_no_object_and_end_equal_to_the_rows(
    campaign: Campaign, seed: int, record_property: Callable[[str, object], None]
) -> None:
    steps = invent_steps(seed)
    result = await campaign.run(steps)
    allowances = {f"allowed {allowance.name.lower()}": result.allowances[allowance] for allowance in Allowance}
    record_property("situations", {**result.situations, **allowances})
    assert result.failures == [], f"Shrink them with: make fuzz N={SITES_PER_SEED} SEED={seed}"
    assert result.situations["approved and applied"]
    assert result.situations["add_switch by hand"]
    assert result.situations["asked about a manual edit"]
    assert result.situations["asked about an entered value"]
    assert result.situations["kept value"]
    assert result.situations["lost answer"]
    assert result.situations["repeat applied"]
    assert result.situations["replug by hand"]
    assert result.situations["request split"]
    assert result.situations["row returns to its node"]
    assert result.situations["serial changed without an approver"]
    assert bool(result.situations["asked about serial numbers"]) == (LIMIT_SERIALS in steps)


@pytest.mark.long
@pytest.mark.slow
async def test_random_removals_neither_hide_behind_a_kept_object_nor_delete_it_unasked(campaign: Campaign) -> None:
    first_three_sites = [step for step in invent_steps(3) if step.site in (None, 0, 1, 2)]
    result = await campaign.run([MORE_SITES, *first_three_sites])
    assert result.failures == []
    assert result.situations["rejected by name"]
    assert result.situations["verdict kept"]
    assert result.allowances[Allowance.KEPT_OBJECT]
    assert result.allowances[Allowance.ASKED_AGAIN]


@pytest.mark.long
@pytest.mark.slow
async def test_history_fails_if_an_approval_also_deletes_a_rejected_switch(campaign: Campaign) -> None:
    steps = parse_steps("delete 100 10; pass east; reject; delete 200 7; pass east; approve")
    # The rejection is lost, so the switch goes with the tag.
    with mock.patch.object(Application, "reject", return_value=mock.Mock(remainder=None)):
        result = await campaign.run(steps)
    assert [failure.check for failure in result.failures] == ["a rejected delete is not made"]


@pytest.mark.long
@pytest.mark.slow
async def test_history_fails_if_each_source_has_an_allowance_of_its_own(campaign: Campaign) -> None:
    steps = parse_steps("limit_serials; set_serial 100 10; set_serial 110 50; pass east; pass west")
    with (
        mock.patch("tests.simulations.fuzz.campaign.MAX_SERIALS", 1),
        mock.patch.object(ApprovalQueries, "read_field_usage", return_value=Usage()),
    ):
        result = await campaign.run(steps)
    assert [failure.check for failure in result.failures] == ["no hour has more unapproved changes than the limit"]


@pytest.mark.long
@pytest.mark.slow
async def test_kept_switch_with_its_cables_is_in_sync(campaign: Campaign) -> None:
    result = await campaign.run(parse_steps("more_sites 2000; delete 100 10; pass east; reject; pass east"))
    assert result.failures == []
    assert result.allowances[Allowance.KEPT_OBJECT]


@pytest.mark.long
@pytest.mark.slow
async def test_switch_takes_a_name_that_another_source_gave_up_and_is_cabled_in_the_same_pass(
    campaign: Campaign,
) -> None:
    result = await campaign.run(parse_steps("take_name 100 50 20; pass east; pass west"))
    assert result.failures == []


@pytest.mark.long
@pytest.mark.slow
async def test_port_is_patched_twice_while_its_update_waits_for_the_delete_of_a_vlan(campaign: Campaign) -> None:
    steps = "exempt_cables; delete 100 91; recable 110 82 13; pass east; recable 210 110 23; pass east"
    result = await campaign.run(parse_steps(steps))
    assert result.failures == []
    assert result.allowances[Allowance.EXEMPT_CABLE] == 2


@pytest.mark.long
@pytest.mark.slow
async def test_approval_does_not_claim_a_cable_that_was_deleted_while_it_waited(campaign: Campaign) -> None:
    result = await campaign.run(parse_steps("exempt_cables; delete 100 91; pass east; delete 200 81; pass east"))
    assert result.failures == []
    assert result.allowances[Allowance.EXEMPT_CABLE] == 1


@pytest.mark.long
@pytest.mark.slow
async def test_exempt_cables_wait_if_somebody_typed_into_them_or_their_export_is_cut_off(campaign: Campaign) -> None:
    typed = "exempt_cables; hand_annotate 100 84; delete 110 84; pass west"
    cut_off = "delete 120 81; delete 1100 1081; delete 1110 1082; delete 2100 2081; delete 3100 3081; pass east"
    result = await campaign.run(parse_steps(f"{typed}; {cut_off}"))
    assert result.failures == []
    assert not result.allowances[Allowance.EXEMPT_CABLE]


@pytest.mark.long
@pytest.mark.slow
async def test_port_is_edited_while_the_delete_of_its_cable_waits_and_after_that_is_kept(campaign: Campaign) -> None:
    steps = "retire 100 10; pass east; set_mtu 200 22; pass east; reject; set_mtu 300 22; pass east"
    result = await campaign.run(parse_steps(steps))
    assert result.failures == []


@pytest.mark.long
@pytest.mark.slow
async def test_cable_that_was_moved_by_hand_does_not_get_a_third_end(campaign: Campaign) -> None:
    result = await campaign.run(parse_steps("hand_replug 100 83 31 33; pass east; approve"))
    assert result.failures == []


@pytest.mark.long
@pytest.mark.slow
async def test_drift_lists_an_added_tag_after_a_write_has_removed_the_last_tag_of_the_source(
    campaign: Campaign,
) -> None:
    result = await campaign.run(parse_steps("recreate 120 30; hand_toggle_tag 190 30 7; pass east; approve"))
    assert result.failures == []
    assert result.situations["kept value"] == 1


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("answers", ["approve_oldest; reject", "approve_newest; reject", "reject_oldest; approve"])
async def test_edit_and_unrelated_delete_are_answered_in_either_order(campaign: Campaign, answers: str) -> None:
    result = await campaign.run(parse_steps(f"hand_set_mtu 100 13; delete 110 25; pass east; {answers}; pass east"))
    assert result.failures == []
    assert result.situations["several requests from one pass"]


@pytest.mark.long
@pytest.mark.slow
async def test_delete_shares_its_request_only_with_the_overwrite_that_it_needs(
    campaign: Campaign,
) -> None:
    edits = "hand_set_mtu 100 12; hand_set_serial 110 30"
    result = await campaign.run(parse_steps(f"{edits}; delete 120 92; pass east; approve_newest; approve"))
    assert result.failures == []
    assert result.situations["several requests from one pass"]


@pytest.mark.long
@pytest.mark.slow
async def test_history_fails_if_an_approval_also_answers_the_other_request(campaign: Campaign) -> None:
    approve = Application.approve

    async def approve_all(app: Application, run_id: str, **options: Any) -> None:
        for run in await app.list_runs():
            if run.state == "waiting":
                await approve(app, run.run_id, **options)
                await app.wait(run.run_id)

    with mock.patch.object(Application, "approve", approve_all):
        result = await campaign.run(parse_steps("hand_set_mtu 100 13; delete 110 25; pass east; approve_newest"))
    assert result.failures[0].check == "an approval answers only its own request"


@pytest.mark.long
@pytest.mark.slow
async def test_history_fails_if_a_part_has_an_unselected_change(campaign: Campaign) -> None:
    steps = parse_steps("more_sites 2000; delete 100 13; delete 1100 1013; delete 2100 2013; pass east; approve_part 0")

    def select_all_but_one(plan, selection, _):
        return plan.content.targets - {min(plan.content.written_targets - selection.targets)}

    with mock.patch("ledger.app.runs.parts.find_targets_to_approve", select_all_but_one):
        result = await campaign.run(steps)
    assert {failure.check for failure in result.failures} == {"a part has only selected changes"}


@pytest.mark.long
@pytest.mark.slow
async def test_kept_edits_outlast_the_renames_of_their_objects_parents_and_peers(campaign: Campaign) -> None:
    edits = "hand_set_mtu 100 13; hand_set_untagged_vlan 110 22 91; hand_replug 120 82 21 33"
    renames = "rename 200 13; rename 210 10; rename 220 91; rename 230 92; rename 240 33; rename 250 32"
    result = await campaign.run(parse_steps(f"{edits}; pass east; reject; {renames}; pass east; pass east"))
    assert result.failures == []
    assert result.situations["kept edit after a rename"]


@pytest.mark.long
@pytest.mark.slow
async def test_exempt_cables_exceed_max_deletes_together_although_one_waits_with_an_edit(campaign: Campaign) -> None:
    deletes = "hand_set_mtu 100 11; hand_annotate 110 81; recable 120 81 13; delete 1100 1081; delete 2100 2081"
    result = await campaign.run(parse_steps(f"exempt_cables; limit_deletes; {deletes}; pass east; approve_oldest"))
    assert result.failures == []
    assert result.situations["deletes in several requests"]


@pytest.mark.long
@pytest.mark.slow
async def test_twins_in_two_waiting_requests_are_refused_once_and_then_asked_about(campaign: Campaign) -> None:
    steps = "limit_changes; add_twins_by_name 100 3 42; add_twins_by_serial 110 42 3; approve_both"
    result = await campaign.run(parse_steps(steps))
    assert result.failures == []
    assert result.situations["requests of both sources approved"]
    assert result.allowances[Allowance.NEW_TWIN] == 1


async def test_failure_is_shrunk_to_the_steps_of_one_site_that_it_needs(campaign: Campaign) -> None:
    failure = Failure("a pass completes", "", site=None)
    needed = parse_steps("delete 110 10; pass east")

    async def fail_after_delete(steps: Sequence[Step]) -> Result:
        return Result([failure] if set(needed) <= set(steps) else [])

    steps = parse_steps("rename 100 20; rename 1100 1030; delete 1110 1010; pass west; pass east; reject")
    with mock.patch.object(campaign, "run", fail_after_delete):
        shrunk = await campaign.shrink(steps, failure)
    assert format_steps(shrunk or []) == "delete 110 10; pass east"
