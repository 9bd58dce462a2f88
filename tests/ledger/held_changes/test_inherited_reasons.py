"""A run that takes over the changes of a request also names that request's reason."""

import pytest

from ledger import PlanOptions, Policy
from ledger.app.sync.passes import SyncResult
from ledger.core.principal import SCHEDULER, Principal
from ledger.core.trigger_reasons import RunReason, inherit_reasons, split_reasons
from tests.support.harness.approval_team import ApprovalTeam, cli, team

__all__ = ["cli", "team"]
pytestmark = pytest.mark.slow

DELETES = "{ deletes = true }"
SERIAL = {"serial": "1"}
ANA = Principal(name="ana", proof="database_login")


async def sync(team: ApprovalTeam, names: str, reason: str = "", **fields: dict[str, str]) -> SyncResult:
    team.write(names, **fields)
    return await team.site.app.sync("config.yml", PlanOptions(prune=True), reason=reason)


async def test_request_names_each_reason_of_those_that_it_replaces_once(team: ApprovalTeam) -> None:
    await team.start("abcdefghijk", DELETES)
    await sync(team, "abcdefghij", "CHG-1")  # The oldest request is never replaced.
    second = (await sync(team, "abcdefghi", "CHG-2")).held_run
    await sync(team, "abcdefgh", "night")
    last = (await sync(team, "abcdefg", "night")).held_run
    assert last.reason == f"night;  from run {second.run_id}: CHG-2"


async def test_request_that_replaces_another_with_a_new_value_keeps_its_ticket(team: ApprovalTeam) -> None:
    await team.start("ab", '"always"')
    first = (await sync(team, "ab", "CHG-1", a=SERIAL)).held_run
    second = (await sync(team, "ab", "CHG-2", a={"serial": "2"})).held_run
    assert second.reason == f"CHG-2;  from run {first.run_id}: CHG-1"


async def test_saved_plan_inherits_the_ticket_when_it_is_applied(team: ApprovalTeam) -> None:
    await team.start("ab", '"always"')
    first = (await sync(team, "ab", "CHG-1", a=SERIAL)).held_run
    team.write("ab", a={"serial": "2"})
    held = (await team.site.app.plan("config.yml")).held_part
    run = await team.site.app.apply(held.run, expected_checksum=held.plan_checksum, policy=Policy())
    assert run.reason == f"from run {first.run_id}: CHG-1"


async def test_change_that_follows_a_kept_edit_has_its_ticket_and_a_later_one_has_not(team: ApprovalTeam) -> None:
    await team.sync("ab")
    team.site.edit("a", "mine")
    request = (await sync(team, "ab", "CHG-1", a=SERIAL)).held_run
    await team.site.app.reject(request.run_id, reason="Keep it")

    assert (await sync(team, "ab", a=SERIAL)).run.reason == f"from run {request.run_id}: CHG-1"
    assert (await sync(team, "ab", "CHG-2", a={"serial": "2"})).run.reason == "CHG-2"


async def test_write_that_a_rejection_by_name_left_out_keeps_its_ticket(team: ApprovalTeam) -> None:
    await team.start("ab", '"always"')
    request = (await sync(team, "abxy", "CHG-1", y={"parent": "x"})).held_run
    await team.reject(request.run_id, "x")

    follow_up = (await sync(team, "aby")).held_run
    assert follow_up.reason == f"from run {request.run_id}: CHG-1"


async def test_unrelated_change_inherits_no_ticket(team: ApprovalTeam) -> None:
    await team.start("abcd", DELETES)
    await sync(team, "abc", "CHG-1")
    assert (await sync(team, "abc", "CHG-2", a=SERIAL)).run.reason == "CHG-2"


def test_schedulers_own_text_is_not_inherited() -> None:
    scheduled = RunReason("run-2", SCHEDULER, "Scheduled sync 'netbox';  from run run-1: ana (token): CHG-1")
    assert inherit_reasons("CHG-2", [scheduled]) == "CHG-2;  from run run-1: ana (token): CHG-1"


def test_inherited_reason_counts_as_a_reason_of_its_own() -> None:
    reason = inherit_reasons("CHG-2;  and ports", [RunReason("run-1", ANA, "CHG-1")])
    assert split_reasons(ANA, reason) == ["CHG-2;  and ports", "from run run-1: CHG-1"]
