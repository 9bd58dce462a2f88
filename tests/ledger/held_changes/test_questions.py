"""A request asks one kind of question."""

from pathlib import Path

import pytest

from ledger import PlanOptions, Policy
from ledger.app.planning.replan import require_equivalent_plan
from ledger.app.planning.review import Review
from ledger.app.reports.audit import verify
from ledger.app.sync.passes import EditDecision, Prompts, SyncResult, run_sync
from ledger.core.exit_codes import ExitCode
from tests.support.harness.approval_team import NEW, ApprovalTeam, cli, find_request, list_questions, team
from tests.support.harness.cli import SYNC

__all__ = ["cli", "team"]
pytestmark = pytest.mark.slow

DELETES = "{ deletes = true }"


async def sync(team: ApprovalTeam, names: str, prompts: Prompts = Prompts()) -> SyncResult:
    team.write(names)
    options = PlanOptions(prune=True)
    return await run_sync(team.site.context, Path("config.yml"), options, prompts=prompts, policy=team.policy)


async def test_edits_and_deletes_wait_apart_and_further_ones_add_at_most_one_request(team: ApprovalTeam) -> None:
    await team.start("abcdefgh", DELETES)
    team.site.edit("a", "mine")
    result = await sync(team, "abcdefg")
    assert result.exit_code is ExitCode.APPROVAL_MISSING
    assert len(result.other_requests) == 1
    assert await list_questions(team) == {"a": False, "h": True}

    for name, names in (("b", "abcdef"), ("c", "abcde")):
        team.site.edit(name, "mine")
        await sync(team, names)
    assert await list_questions(team) == {"a": False, "bc": False, "fgh": True}
    requests = await team.list_requests()
    for _ in range(2):
        assert (await sync(team, "abcde")).outcome == "duplicate"
    assert await team.list_requests() == requests

    await team.approve(await find_request(team, "fgh"))
    await team.site.app.reject(await find_request(team, "a"), reason="Keep it")
    await team.approve(await find_request(team, "bc"))
    assert (await sync(team, "abcde")).exit_code is ExitCode.DONE
    assert team.site.read() == dict.fromkeys("bcde", "old") | {"a": "mine"}
    assert all(report.is_intact for report in (await verify(team.site.context, log_only=True)).reports)


async def test_split_does_not_bring_a_sync_below_more_than(team: ApprovalTeam) -> None:
    await team.start("abcd", "{ more_than = 2 }")
    for name in "ab":
        team.site.edit(name, "mine")
    for _ in range(2):
        await team.sync("abcd", c=NEW, d=NEW)
        assert await list_questions(team) == {"ab": True, "cd": True}
    await team.approve(await find_request(team, "cd"))
    await team.sync("abcd", c=NEW, d=NEW)
    assert await list_questions(team) == {"ab": True}


async def test_edit_stays_with_the_delete_that_needs_it(team: ApprovalTeam) -> None:
    await team.start("abcde", DELETES, a={"parent": "e"})
    for name in "ab":
        team.site.edit(name, "mine")
    await team.sync("abcd")
    assert await list_questions(team) == {"b": False, "ae": True}


@pytest.mark.parametrize(("answer", "description"), [("keep", "mine"), ("overwrite", "old")])
async def test_terminal_asks_each_question_once(team: ApprovalTeam, answer: EditDecision, description: str) -> None:
    await team.sync("abc")
    team.site.edit("a", "mine")
    asked: list[str] = []

    def release(_: Review) -> bool:
        asked.append("deletes")
        return True

    def decide_edits(_: Review) -> EditDecision:
        asked.append("edits")
        return answer

    result = await sync(team, "a", Prompts(confirm=lambda _: True, release=release, decide_edits=decide_edits))
    assert asked == ["edits", "deletes"]
    assert result.exit_code is ExitCode.DONE
    assert team.site.read() == {"a": description}


async def test_command_line_names_both_requests(team: ApprovalTeam) -> None:
    await team.start("abcd", DELETES)
    team.site.edit("a", "mine")
    team.write("abc")
    done = team.site.cli.run("sync", "--config-file", "config.yml", "--yes", "--prune")
    requests = await team.list_requests()
    assert sorted(requests.values()) == ["a", "d"]
    assert all(f"approve tags/{run}" in done.stderr for run in requests)


@pytest.mark.long
async def test_both_questions_are_proposed_one_after_the_other(team: ApprovalTeam) -> None:
    await team.start("abcd", DELETES)
    team.policy = Policy(deliver="proposed_change")
    proposals = team.site.cli.sandbox.store.proposed_changes
    team.site.edit("a", "mine")
    await team.sync("abc")
    for names in ("d", "a"):
        await team.approve(await find_request(team, names), "proposed")
        await team.sync("abc")
        proposals.merge(proposals.items[-1].id)
    assert (await team.sync("abc")).exit_code is ExitCode.DONE
    assert team.site.read() == dict.fromkeys("abc", "old")


async def test_edit_that_a_delete_needs_shares_no_answer_with_an_unrelated_delete(team: ApprovalTeam) -> None:
    await team.start("abcdefgh", DELETES, a={"parent": "h"})
    team.site.edit("a", "mine")
    await team.sync("abcdef")
    assert await list_questions(team) == {"ah": True, "g": True}

    labels = (await team.site.app.get_run(await find_request(team, "ah"))).request_labels
    assert labels.title == "Delete h; overwrite the manual edit of a; update a"
    assert labels.approve == "delete 1 object, overwrite the edit, update 1 object"

    await team.approve(await find_request(team, "g"))
    assert team.site.read()["a"] == "mine"


@pytest.mark.long
async def test_split_does_not_bring_deletes_under_max_deletes(team: ApprovalTeam) -> None:
    await team.sync("abcdefghij", a={"parent": "j"})
    team.site.cli.declare("max_deletes = 2")
    team.site.cli.expect(ExitCode.DONE, *SYNC)
    team.site.edit("a", "mine")
    await team.sync("abcdefg")
    assert await list_questions(team) == {"aj": True, "hi": True}

    await team.approve(await find_request(team, "aj"))
    await team.sync("abcdefg")
    assert await list_questions(team) == {"hi": True}


@pytest.mark.long
async def test_reverted_change_shares_no_answer_with_an_unrelated_delete(team: ApprovalTeam) -> None:
    await team.start("abcd", DELETES)
    wrong = await team.sync("abcd", a=NEW)
    revert = await team.site.app.revert(wrong.run.run_id)
    await team.site.app.apply(revert.run, expected_checksum=revert.plan_checksum)
    team.site.edit("b", "mine")

    await team.sync("abc", a=NEW)
    assert await list_questions(team) == {"a": False, "b": False, "d": True}


async def test_later_sync_at_a_terminal_asks_about_the_oldest_request_too(team: ApprovalTeam) -> None:
    await team.start("abcd", DELETES)
    team.site.edit("a", "mine")
    await sync(team, "abc")

    await sync(team, "abc", Prompts(confirm=lambda _: True, decide_edits=lambda _: "overwrite"))
    assert team.site.read()["a"] == "old"
    assert await list_questions(team) == {"d": True}


async def test_script_that_commits_only_the_first_held_plan_gets_the_next_one_later(team: ApprovalTeam) -> None:
    await team.start("abcd", DELETES)
    team.site.edit("a", "mine")
    team.write("abc")
    for _ in range(2):
        held = (await team.site.app.plan("config.yml", PlanOptions(prune=True))).held_part
        await team.site.app.apply(held.run, expected_checksum=held.plan_checksum, policy=Policy(allow_deletes=True))
    assert await list_questions(team) == {"a": False, "d": True}


async def test_each_held_plan_passes_the_replan_check(team: ApprovalTeam) -> None:
    await team.start("abcd", DELETES)
    team.site.edit("a", "mine")
    team.write("abc")
    plan = await team.site.app.plan("config.yml", PlanOptions(prune=True))
    assert len(plan.held_parts) == 2
    for part in plan.held_parts:
        await require_equivalent_plan(team.site.context, part.run)


async def test_rejecting_a_mass_delete_by_name_leaves_an_edit_that_is_called_no_mass_delete(team: ApprovalTeam) -> None:
    await team.sync("abc")
    team.site.edit("a", "mine")
    await team.sync("a")
    await team.site.app.reject(await find_request(team, "bc"), reason="In use", only=["b", "c"])

    [run] = await team.list_requests()
    assert (await team.site.app.get_run(run)).approval.causes == {"manual_edit"}


async def test_edit_that_needs_a_held_create_shares_no_answer_with_another_edit(team: ApprovalTeam) -> None:
    await team.start("ab", "{ more_than = 2 }")
    for name in "ab":
        team.site.edit(name, "mine")

    await team.sync("abxy", a={"parent": "x"}, y={"parent": "x"})

    assert await list_questions(team) == {"b": True, "axy": True}
