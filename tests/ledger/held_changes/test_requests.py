"""A request waits while its source goes on changing."""

import json
from pathlib import Path

import pytest

from ledger import PlanOptions, Policy
from ledger.app.reports.audit import verify
from ledger.app.sync.passes import Prompts, run_sync
from ledger.app.sync.status import get_sync
from ledger.app.tokens import Role
from ledger.core.exit_codes import ExitCode
from ledger.database.errors import CommandRefusedError
from producers.errors import PlanningError
from tests.support.harness.approval_team import NEW, RULES, ApprovalTeam, cli, team
from tests.support.harness.cli import SYNC
from tests.support.web.api import served
from tests.support.web.visitors import visitor

__all__ = ["cli", "team"]

pytestmark = pytest.mark.slow


@pytest.mark.long
async def test_small_edits_flow_past_a_bulk_change_and_later_ones_collect_in_one_request(team: ApprovalTeam) -> None:
    await team.start("abc")
    oldest = await team.request("abcxyz")
    assert await team.request("abcxyz", a=NEW) == oldest
    assert team.site.read() == {"a": "new", "b": "old", "c": "old"}

    await team.request("abxyz", a=NEW)
    further = await team.request("abmnxyz", a=NEW)
    assert await team.request("abmnxyz", a=NEW) == further
    assert await team.list_requests() == {oldest: "xyz", further: "cmn"}

    await team.approve(oldest)
    assert await team.request("abmnxyz", a=NEW, b=NEW) == further  # It is the oldest now.
    await team.approve(further)
    assert (team.names, team.site.read()["b"]) == ("abmnxyz", "new")
    assert all(report.is_intact for report in (await verify(team.site.context, log_only=True)).reports)


@pytest.mark.long
async def test_further_request_can_go_first_and_lacks_what_needs_the_oldest(team: ApprovalTeam) -> None:
    await team.start("a", '"always"')
    oldest = await team.request("ax")
    further = await team.request("axyz", y={"parent": "x"})
    await team.approve(further)
    assert (team.names, await team.request("axyz", y={"parent": "x"})) == ("az", oldest)
    await team.approve(oldest)
    await team.approve(await team.request("axyz", y={"parent": "x"}))
    assert team.names == "axyz"


async def test_edit_of_another_field_follows_the_request_of_its_object(team: ApprovalTeam) -> None:
    await team.start("ab")
    oldest = await team.request("abx", a=NEW, b=NEW)
    later = {"a": NEW | {"serial": "1"}, "b": NEW, "x": {"serial": "2"}}
    result = await team.sync("abx", **later)
    assert (result.outcome, result.exit_code) == ("duplicate", ExitCode.APPROVAL_MISSING)
    assert set(result.plan.dispositions) == {"held"}
    assert f"2 more changes from the source must wait until run {oldest}" in " ".join(result.plan.warnings)
    assert await team.request("abx", **later) == oldest
    partial = await team.site.app.sync("config.yml", PlanOptions(only=("a",)))
    assert [item.outcome for item in partial.plan.selected] == ["held"]

    await team.approve(oldest)
    assert (await get_sync(team.site.context, "tags")).state == "pending"
    result = await team.sync("abx", **later)
    assert (result.exit_code, result.plan.counts["update"]) == (ExitCode.DONE, 2)


async def test_change_that_waits_in_the_oldest_request_still_says_why_its_link_is_skipped(team: ApprovalTeam) -> None:
    await team.start("a", '"always"')
    team.site.edit("a", "by hand")  # The note that the write undoes this must go, because the write is skipped.
    oldest = await team.request("a", a=NEW)
    team.write("ax", a=NEW | {"parent": "nowhere"})
    result = await team.site.app.sync("config.yml", PlanOptions(continue_on_error=True, only=("a", "x")))
    reasons = {item.term: item.reason for item in result.plan.selected}
    assert f"in run {oldest}" in reasons["a"]
    assert "a link is not set" in reasons["a"]


@pytest.mark.long
async def test_postponed_changes_count_towards_a_later_bulk_change(team: ApprovalTeam) -> None:
    await team.start("a")
    oldest = await team.request("axyz")
    further = await team.request("amnoxyz", m={"parent": "x"})
    assert await team.list_requests() == {oldest: "xyz", further: "no"}
    await team.reject(oldest)
    assert await team.request("amnoxyz", m={"parent": "x"}) == further
    await team.approve(further)
    assert team.names == "ano"


async def test_rest_of_the_oldest_request_stays_the_oldest(team: ApprovalTeam) -> None:
    await team.start("abcde")
    oldest = await team.request("abcdexyz")
    await team.request("abcdxyz")
    rest = await team.reject(oldest, "x")
    further = await team.request("abcxyz")
    assert await team.list_requests() == {rest: "yz", further: "de"}


async def test_manual_edit_that_makes_the_oldest_request_stale_replaces_it(team: ApprovalTeam) -> None:
    await team.start("abc")
    await team.request("abc", a=NEW, b=NEW, c=NEW)
    team.site.edit("a", "by hand")
    await team.approve(await team.request("abc", a=NEW, b=NEW, c=NEW))


async def test_request_is_replaced_if_somebody_deletes_an_object_that_it_refers_to(team: ApprovalTeam) -> None:
    await team.start("ab")
    first = await team.request("abcde", c={"parent": "a"})
    team.site.cli.sandbox.store.delete(team.site.find("a"))
    await team.request("abcde", c={"parent": "a"})
    requests = await team.list_requests()  # Only c depends on undoing the manual deletion.
    assert first not in requests
    assert sorted(requests.values()) == ["ac", "de"]
    for run in requests:
        await team.approve(run)
    assert team.names == "abcde"


async def test_row_id_that_is_reused_while_its_delete_is_postponed_is_held(team: ApprovalTeam) -> None:
    team.settings = "track_renames: true\n"  # The id of a row is its position.
    await team.start("abcde", e={"parent": "d"})
    first = await team.request("abcd")
    await team.sync("abc")
    assert await team.list_requests() == {first: "e"}

    held = (await team.sync("abcx")).plan.held_part
    assert team.names == "abcde"
    assert held is not None
    assert "reassigned_ids" in {hold.cause for hold in held.holds}


@pytest.mark.long
async def test_row_id_that_is_reused_while_its_delete_waits_for_the_next_proposal_is_held(team: ApprovalTeam) -> None:
    team.settings = "track_renames: true\n"
    await team.sync("abc")
    team.policy = Policy(deliver="proposed_change")
    await team.sync("abc", a=NEW)
    assert (await team.sync("ab", a=NEW)).held_run is None
    request = await team.request("abx", a=NEW)
    assert await team.list_requests() == {request: "x"}


@pytest.mark.long
async def test_row_id_that_is_reused_after_forbidden_deletes_were_refused_gets_a_new_node(team: ApprovalTeam) -> None:
    team.settings = "track_renames: true\n"
    await team.start("abcde", rules='"never"\nmax_deletes = 0')
    retired = team.site.find("e")
    with pytest.raises(PlanningError):
        await team.sync("abc")
    team.site.cli.declare("max_deletes = 1")
    team.write("abcdx")
    await team.reject(team.site.cli.read(ExitCode.APPROVAL_MISSING, *SYNC, "--prune")["held_run"]["run_id"])
    await team.sync("abcdx")
    assert team.site.find("x") != retired


async def test_row_id_that_is_reused_after_a_partial_pass_has_missed_it_is_held(team: ApprovalTeam) -> None:
    team.settings = "track_renames: true\n"
    await team.sync("abc")
    team.write("ab")
    await team.site.app.sync("config.yml", PlanOptions(prune=True, only=("a",)))
    assert (await get_sync(team.site.context, "tags")).state == "pending"  # The pass has left the delete out.

    team.write("abx")  # The node has a row again, but must stay on the list.
    await team.site.app.sync("config.yml", PlanOptions(prune=True, only=("a",)))
    request = await team.request("abx")
    assert (team.names, await team.list_requests()) == ("abc", {request: "x"})


async def test_row_id_that_is_reused_after_its_delete_was_declined_is_held(team: ApprovalTeam) -> None:
    team.settings = "track_renames: true\n"
    await team.sync("abc")
    team.write("ab")
    prompts = Prompts(confirm=lambda _: False)
    result = await run_sync(team.site.context, Path("config.yml"), PlanOptions(prune=True), prompts=prompts)
    assert result.outcome == "declined"
    request = await team.request("abx")
    assert (team.names, await team.list_requests()) == ("abc", {request: "x"})


async def test_row_id_that_was_missed_on_the_default_branch_is_doubted_on_another(team: ApprovalTeam) -> None:
    team.settings = "track_renames: true\n"
    await team.sync("abc")
    team.write("ab")
    await team.site.app.sync("config.yml", PlanOptions(only=("a",)))
    team.site.cli.sandbox.store.create_branch("staging")
    team.write("abx")
    team.site.cli.expect(ExitCode.APPROVAL_MISSING, *SYNC, "--branch", "staging")


@pytest.mark.long
async def test_rename_is_not_held_once_the_missed_row_has_been_back(team: ApprovalTeam) -> None:
    team.settings = "track_renames: true\n"
    await team.start("abcde", e={"parent": "d"})
    for names in ("abcd", "abc", "abcd", "abcx"):
        await team.sync(names)
    assert team.names == "abcex"


async def test_request_whose_deletes_are_withdrawn_says_why_it_still_waits(team: ApprovalTeam) -> None:
    await team.start("abcde")
    await team.request("abc", a=NEW)
    result = await team.sync("abcde", a=NEW)
    (hold,) = result.plan.holds
    assert "from an earlier request" in hold.reason


@pytest.mark.long
async def test_guard_adds_up_a_loss_in_slices(team: ApprovalTeam) -> None:
    await team.start("abcdefgh", "{ more_than = 2 }")
    oldest = await team.request("abcde")
    team.write("abc")
    prompts = Prompts(release=lambda _: True)
    result = await run_sync(team.site.context, Path("config.yml"), PlanOptions(prune=True), prompts=prompts)
    assert [hold.cause for hold in result.plan.holds] == ["mass_delete"]
    assert (result.exit_code, await team.list_requests()) == (ExitCode.APPROVAL_MISSING, {oldest: "fgh"})


async def test_postponed_part_of_a_lost_column_is_held_after_the_rest_is_rejected(team: ApprovalTeam) -> None:
    serials = {name: {"serial": name} for name in "abcdef"}
    await team.start("abcdef", RULES, **serials)
    oldest = await team.request("abcdefxy", **(serials | {"a": NEW | serials["a"]}))
    await team.reject(await team.request("abcdefxy", a=NEW))
    await team.approve(oldest)
    last = await team.request("abcdefxy", a=NEW)
    assert await team.list_requests() == {last: "a"}


@pytest.mark.long
async def test_both_requests_are_proposed_one_after_the_other(team: ApprovalTeam) -> None:
    await team.start("abc")
    team.policy = Policy(deliver="proposed_change")
    proposals = team.site.cli.sandbox.store.proposed_changes
    oldest = await team.request("abcxyz")
    further = await team.request("abxyz", a=NEW)
    proposals.merge(proposals.items[-1].id)
    await team.approve(oldest, "proposed")
    assert await team.request("abxyz", a=NEW) == further
    proposals.merge(proposals.items[-1].id)
    await team.approve(further, "proposed")
    proposals.merge(proposals.items[-1].id)
    assert (team.names, team.site.read()["a"]) == ("abxyz", "new")


async def test_too_many_deletes_are_proposed_once_approved_and_outlast_a_raised_limit(team: ApprovalTeam) -> None:
    await team.start("abcde", '"never"\nmax_deletes = 1')
    team.policy = Policy(deliver="proposed_change")
    run = await team.request("abc")
    await team.approve(run, "proposed")
    team.site.cli.declare("max_deletes = 2")
    team.site.cli.expect(ExitCode.DONE, *SYNC, "--prune", "--propose")
    assert (await team.site.app.get_run(run)).status == "proposed"
    assert all(report.is_intact for report in (await verify(team.site.context, log_only=True)).reports)


async def test_document_that_grows_keeps_its_request(team: ApprovalTeam) -> None:
    await team.start("abc")
    cli = team.site.cli
    for names in ("a", "ab"):
        lines = [json.dumps({"@type": "destroy", "object": "LabTag", "value": {"name": name}}) for name in names]
        (cli.folder / "tags.ndjson").write_text("\n".join(lines))
        cli.expect(ExitCode.APPROVAL_MISSING, "sync", "--document", "tags.ndjson", "--name", "tags", "--yes")
    requests = await team.list_requests()
    assert list(requests.values()) == ["a", "b"]
    for run in requests:
        await team.approve(run)
    assert team.names == "c"


@pytest.mark.long
async def test_new_and_repeated_requests_for_deletes_need_no_full_read(team: ApprovalTeam) -> None:
    await team.start("abcde")
    results = [
        await team.sync("abcd"),
        await team.sync("abcd", a=NEW),
        await team.sync("abc", a=NEW),
        await team.sync("abc", b=NEW, a=NEW),
    ]
    assert [result.plan.destination_read for result in results] == ["incremental"] * 4


async def test_sync_status_and_dashboard_name_both_requests(team: ApprovalTeam, private_dsns: dict[str, str]) -> None:
    await team.start("abcde")
    runs = await team.request("abcd"), await team.request("abc")
    assert (await get_sync(team.site.context, "tags")).waiting_runs == runs
    cli = team.site.cli
    texts = [cli.expect(ExitCode.APPROVAL_MISSING, *SYNC, "--prune"), cli.expect(ExitCode.DONE, "status")]
    async with served(private_dsns) as server, visitor(server, Role.APPROVER) as user:
        texts.append((await user.get("/syncs/tags")).text)
    for text in texts:
        assert all(run in text for run in runs), text


async def test_superseded_run_names_its_current_successor(team: ApprovalTeam, private_dsns: dict[str, str]) -> None:
    await team.start("abcdefg")
    first = await team.request("abcde")
    await team.request("abcdef", a=NEW)  # The row of f is back.
    current = await team.request("abcdfg", a=NEW, b=NEW)  # Now the row of e is missing, instead of that of g.

    app, cli = team.site.app, team.site.cli
    for command in (team.approve, team.reject, app.resume, app.stop):
        with pytest.raises(CommandRefusedError, match=f"superseded by run {current}"):
            await command(first)
    checksum = (await app.get_run(first)).plan_checksum
    assert current in cli.expect(ExitCode.DONE, "show", first)
    assert current in cli.expect(ExitCode.STALE, "apply", first, "--expected-checksum", checksum)
    async with served(private_dsns) as server, visitor(server, Role.APPROVER) as user:
        for page in ("", "/review"):
            assert f"/runs/{current}/review" in (await user.get(f"/bindings/1/runs/{first}{page}")).text


@pytest.mark.long
async def test_only_does_not_bring_the_rest_of_a_bulk_change_within_the_rule(team: ApprovalTeam) -> None:
    await team.start("abc")
    team.write("abcxyz")
    for options in (("--only", "x"), ("--only", "y"), ()):
        team.site.cli.expect(ExitCode.APPROVAL_MISSING, *SYNC, *options)
    assert team.names == "abc"

    for run in await team.list_requests():
        await team.approve(run)
    assert team.names == "abcxyz"
