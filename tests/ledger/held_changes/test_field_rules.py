"""An approval rule on a field limits how many objects change it in an hour without an approver."""

import json
from pathlib import Path
from unittest import mock

import pytest

from ledger import PlanOptions, Policy
from ledger.app.reports.audit import verify
from ledger.app.sync.status import get_sync
from ledger.core.exit_codes import ExitCode
from ledger.database import connections
from ledger.store import approvals
from tests.support.harness.approval_team import NEW, ApprovalTeam, cli, find_request, list_questions, team
from tests.support.harness.cli import SYNC
from tests.support.harness.serial_changes import OLD_SERIAL, SERIAL, TWO_SERIALS, give, list_changed, start, sync

__all__ = ["cli", "team"]
pytestmark = pytest.mark.slow

RULE = "LabTag.serial"


async def read_reasons(team, names):
    run = await team.site.app.get_run(await find_request(team, names))
    return [hold.reason for hold in run.approval.request.holds]


async def is_intact(team):
    return all(report.is_intact for report in (await verify(team.site.context, log_only=True)).reports)


def end_the_hour(monkeypatch):
    monkeypatch.setattr(approvals, "WINDOW", approvals.WINDOW * 0)


async def write_document(team, **fields_by_tag):
    values = {name: {"name": name, **fields} for name, fields in fields_by_tag.items()}
    Path("fix.ndjson").write_text(json.dumps({"@type": "upsert", "object": "LabTag", "value": values}) + "\n")
    return team.site.cli.run("sync", "--document", "fix.ndjson", "--name", "fix", "--yes", "--force-conflicts")


async def test_bulk_change_waits_while_other_changes_and_new_objects_flow(team: ApprovalTeam) -> None:
    await start(team, "abcd")
    await sync(team, "abcx", "abcdx", d=NEW)
    assert list_changed(team) == "x"
    assert team.site.read()["d"] == "new"
    assert await read_reasons(team, "abc") == [f"it changes {RULE} on 3 objects, and your limit is 2 in an hour"]

    await team.approve(await find_request(team, "abc"))
    await sync(team, "abcdx", "abcdx", d=NEW)  # What an approver has allowed uses no allowance.
    assert list_changed(team) == "abcdx"
    assert await is_intact(team)


@pytest.mark.long
async def test_one_object_for_each_sync_does_not_evade_the_limit(team: ApprovalTeam) -> None:
    await start(team)
    for changed in ("a", "", "a", "ab", "abc"):  # The tag that flaps counts once.
        await sync(team, changed)
    assert list_changed(team) == "ab"
    expected = f"it changes {RULE} on 1 object. Besides, 2 others changed in the last hour, and your limit is 2"
    assert await read_reasons(team, "c") == [expected]


@pytest.mark.long
async def test_true_allows_no_change(team: ApprovalTeam) -> None:
    await start(team, rules='{ fields = { "LabTag.serial" = true } }')
    await sync(team, "a")
    assert await list_questions(team) == {"a": True}


@pytest.mark.long
async def test_time_releases_nothing_and_a_waiting_change_counts(team: ApprovalTeam, monkeypatch) -> None:
    await start(team)
    await sync(team, "ab")
    await sync(team, "abc")
    end_the_hour(monkeypatch)

    await sync(team, "abcde")
    assert list_changed(team) == "ab"
    assert "an earlier request has 1 more" in " ".join(await read_reasons(team, "de"))

    for run in await team.list_requests():
        await team.approve(run)
    await sync(team, "abcdef")
    assert list_changed(team) == "abcdef"


@pytest.mark.long
async def test_counted_objects_are_put_back_while_the_others_wait(team: ApprovalTeam) -> None:
    await start(team)
    await sync(team, "ab")
    await sync(team, "abcde")
    await sync(team, "cde")
    assert list_changed(team) == ""
    assert await list_questions(team) == {"cde": True}
    assert await is_intact(team)


@pytest.mark.long
async def test_other_fields_flow_once_the_source_takes_the_protected_value_back(team: ApprovalTeam) -> None:
    await start(team)
    await sync(team, "abc", a=NEW)
    await sync(team, "bc", a=NEW)
    assert team.site.read()["a"] == "new"
    assert await list_questions(team) == {"bc": True}


@pytest.mark.long
async def test_protected_changes_share_no_answer_with_an_unrelated_delete(team: ApprovalTeam) -> None:
    await start(team)
    await sync(team, "abc", "abcdefg")
    assert await list_questions(team) == {"abc": True, "h": True}


@pytest.mark.long
async def test_each_request_that_changes_the_field_names_its_rule(team: ApprovalTeam) -> None:
    await start(team)
    team.site.edit("a", "mine")
    await sync(team, "abc", "abcdefg")
    assert RULE in " ".join(await read_reasons(team, "a"))
    assert RULE in " ".join(await read_reasons(team, "bc"))


@pytest.mark.long
async def test_remainder_still_names_the_rule(team: ApprovalTeam) -> None:
    await start(team)
    await sync(team, "abc")
    await team.reject(await find_request(team, "abc"), "a")
    assert RULE in " ".join(await read_reasons(team, "bc"))


@pytest.mark.long
async def test_rejection_keeps_an_edit_and_forbids_the_protected_change_beside_it(team: ApprovalTeam) -> None:
    await start(team)
    team.site.edit("a", "mine")
    await sync(team, "abc")
    await team.reject(await find_request(team, "a"))
    await team.approve(await find_request(team, "bc"))

    await sync(team, "abc")
    assert list_changed(team) == "bc"
    assert (await get_sync(team.site.context, "tags")).state == "rejected"

    await sync(team, "bc")
    assert team.site.read()["a"] == "mine"
    assert (await get_sync(team.site.context, "tags")).state == "in_sync"


async def test_unanswered_edit_of_the_field_uses_no_allowance_until_it_is_confirmed(team: ApprovalTeam) -> None:
    await start(team)
    team.site.cli.sandbox.store.update(team.site.find("h"), {"serial": "typed"})
    await sync(team, "")
    await sync(team, "ab")
    assert list_changed(team) == "ab"

    request = await find_request(team, "h")
    await team.site.app.approve(request, reason="Overwrite it")
    await team.site.app.wait(request)
    assert await list_questions(team) == {"h": True}


@pytest.mark.long
async def test_write_that_an_approver_has_rejected_gets_no_allowance_in_another_source(team: ApprovalTeam) -> None:
    await start(team)
    await sync(team, "abc")
    await team.reject(await find_request(team, "abc"))

    done = await write_document(team, a=SERIAL, d=SERIAL)
    assert done.returncode == ExitCode.APPROVAL_MISSING
    assert list_changed(team) == "d"


async def test_writer_counts_saved_plans_and_reverts(team: ApprovalTeam) -> None:
    await start(team)
    team.write("abcdefgh", **give("abcdefgh", OLD_SERIAL) | give("ab"))
    saved = await team.site.app.plan("config.yml", PlanOptions())
    await write_document(team, c=SERIAL)
    run = await team.site.app.apply(saved.run, expected_checksum=saved.plan_checksum, policy=Policy(freshness="none"))
    assert run.state == "waiting"

    await team.approve(run.run_id)
    revert = await team.site.app.revert(run.run_id)
    assert (await team.site.app.apply(revert.run, expected_checksum=revert.plan_checksum)).state == "waiting"


@pytest.mark.long
async def test_open_proposal_uses_the_allowance_and_stays_open(team: ApprovalTeam) -> None:
    await start(team)
    team.policy = Policy(deliver="proposed_change")
    proposed = (await sync(team, "ab")).run
    assert (await write_document(team, c=SERIAL)).returncode == ExitCode.APPROVAL_MISSING

    await sync(team, "ab")
    assert (await team.site.app.get_run(proposed.run_id)).state == "proposed"


@pytest.mark.parametrize(("rules", "is_read"), [("{ deletes = true }", False), (TWO_SERIALS, True)])
async def test_last_hour_is_read_only_under_a_rule_on_a_field(team: ApprovalTeam, rules: str, is_read: bool) -> None:
    await start(team, rules=rules)
    with mock.patch.object(connections, "bind_query", wraps=connections.bind_query) as bind_query:
        run = (await sync(team, "a")).run
        revert = await team.site.app.revert(run.run_id)
        await team.site.app.apply(revert.run, expected_checksum=revert.plan_checksum)
    queries = {call.args[0] for call in bind_query.call_args_list}
    assert ("recent_unapproved" in queries) == is_read


@pytest.mark.parametrize(
    ("rule", "advice"),
    [
        ('"LabTag.serail" = true', "did you mean serial"),
        ('"LabTga.serial" = true', "did you mean LabTag"),
        ("LabTag.serail = true", "did you mean serial"),
        ('"LabTag.serial" = { more_then = 5 }', "did you mean more_than"),
        ('"LabTag.serial" = 5', "{ more_than = 5 }"),
        ('"LabTag.serial" = false', "{ more_than = 5 }"),
        ('"LabTag" = true', "Kind.field"),
        ('"serial" = { more_than = 5 }', "Kind.field"),
    ],
)
async def test_misspelt_rule_is_refused_with_advice(team: ApprovalTeam, rule: str, advice: str) -> None:
    team.write("a")
    team.site.cli.declare(f"require_approval = {{ fields = {{ {rule} }} }}")
    done = team.site.cli.run(*SYNC)
    assert advice in " ".join(done.stderr.split())
    assert team.names == ""
