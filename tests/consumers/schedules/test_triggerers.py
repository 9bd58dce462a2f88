"""Whoever triggers a pass is recorded in its runs, and every output of the history credits them."""

import csv
import io
import json

import pytest
from pydantic import SecretStr

from ledger import DocumentSource
from ledger.app.sync.schedules import request_follow_up, trigger_sync
from ledger.app.tokens import Role, create_token
from ledger.core.errors import UsageError
from ledger.core.principal import SCHEDULER, Principal
from ledger.kafka.messages import decode_commit, encode_commit
from ledger.lifecycle.run import Run
from producers.run_directory import update_run_record
from tests.support.harness.installation import NAME, Installation
from tests.support.web.api import BASE, served
from tests.support.web.visitors import visitor


@pytest.fixture
def settings_toml(settings_toml: str) -> str:
    """Return a schedule that does not become due during a test."""
    return settings_toml.replace("@hourly", "0 0 29 2 *")


async def run_pass_for(site: Installation, *names: str) -> Run:
    """Let some people trigger one pass without a reason, and return its last run."""
    for name in names:
        await trigger_sync(site.context.on_behalf_of(Principal(name=name)), NAME)
    status = await site.run_due_pass()
    assert status is not None, "no pass was requested"
    return await site.app.get_run(str(status.last_run))


def list_names(run: Run) -> list[str]:
    return [person.name for person in run.triggered_by]


async def request_deletes(site: Installation, name: str) -> Run:
    site.write("abcdefgh")
    await site.sync()
    site.write("abcdef")
    return await run_pass_for(site, name)


@pytest.fixture
async def run_of_bob(site: Installation) -> Run:
    """Return a run that has updated the three tags. Nobody has triggered the runs before and after it."""
    await site.sync()
    site.write("abc", "new")
    run = await run_pass_for(site, "bob")
    site.write("abcd", "new")
    await site.sync()
    return run


async def test_people_from_every_interface_reach_one_run(site: Installation, private_dsns: dict[str, str]) -> None:
    site.cli.expect(0, "syncs", "trigger", NAME, "--actor", "ada")
    async with (
        served(private_dsns, commands=site.context) as api,
        api.client(Role.TRIGGER) as webhook,
        visitor(api, Role.OPERATOR) as user,
    ):
        for _ in range(2):
            await webhook.post(f"{BASE}/syncs/{NAME}/trigger")
        page = f"/syncs/{NAME}"
        await user.send(page, await user.form(page) | {"command": "trigger", "reason": "CHG-3"})

    run = await run_pass_for(site)

    assert [(person.name, person.proof) for person in run.triggered_by] == [
        ("ada", "claim"),
        ("the trigger", "token"),
        ("the operator", "token"),
    ]
    assert run.triggered_by[0].via == run.committer.via, "the database adds its login"
    assert run.committer.name == SCHEDULER.name
    site.cli.expect(0, "verify")


async def test_history_of_a_person_has_only_the_run_that_they_triggered(site: Installation, run_of_bob: Run) -> None:
    entries = site.cli.read(0, "history", "--actor", "bob")
    assert [entry["run_id"] for entry in entries] == [run_of_bob.run_id] * 3
    assert entries[0]["triggered_by"][0]["name"] == "bob"

    rows = csv.DictReader(io.StringIO(site.cli.expect(0, "history", "--actor", "bob", "--output", "csv")))
    assert [row["triggered_by"] for row in rows] == ["bob (unverified user)"] * 3


async def test_commands_name_the_person(site: Installation, run_of_bob: Run) -> None:
    for command in (
        ("history",),
        ("history", "BuiltinTag", "a", "--actor", "bob"),
        ("blame", "BuiltinTag", "a"),
        ("runs", "show", run_of_bob.run_id),
    ):
        assert "bob (unverified user)" in site.cli.expect(0, *command), command


async def test_report_names_the_person_and_says_that_the_name_is_unverified(
    site: Installation, run_of_bob: Run
) -> None:
    report = site.cli.expect(0, "history", "--actor", "bob", "--output", "html")

    assert "Triggered by <bdi>bob (unverified user)</bdi>" in report
    assert "<td>bob</td><td>triggerer</td>" in report


async def test_pages_name_the_person(site: Installation, private_dsns: dict[str, str], run_of_bob: Run) -> None:
    run_page = f"/bindings/1/runs/{run_of_bob.run_id}"
    pages = [
        "/history?actor=bob",
        "/search?q=bob",
        run_page,
        f"{run_page}/review",
        f"/bindings/1/objects/{site.find('a')}",
    ]
    async with served(private_dsns, commands=site.context) as api, visitor(api, Role.OPERATOR) as user:
        for page in pages:
            assert "bob (unverified user)" in (await user.get(page)).text, page


async def test_revert_by_person_undoes_their_run_and_names_who_else_triggered_it(site: Installation) -> None:
    await site.sync()
    site.write("abc", "new")
    run = await run_pass_for(site, "bob", "ada")

    plan = await site.app.revert(run.run_id, only_actor="bob")

    assert plan.counts["update"] == 3
    assert any("also triggered by 'ada'" in warning for warning in plan.warnings)


async def test_person_may_approve_the_request_of_the_pass_that_they_triggered(site: Installation) -> None:
    request = await request_deletes(site, "grace")
    assert request.approval.request.needs_approver
    assert list_names(request) == ["grace"]

    token = await create_token(site.context, "grace", Role.APPROVER)
    await site.app.approve(request.run_id, reason="retired", token=SecretStr(token.text))
    await site.app.wait(request.run_id)

    assert set(site.read()) == set("abcdef")
    site.cli.expect(0, "verify")


async def test_request_keeps_its_people_when_a_later_one_replaces_it(site: Installation) -> None:
    first = await request_deletes(site, "bob")
    site.write("abcdeg")

    second = await run_pass_for(site, "ada")

    assert (await site.app.get_run(first.run_id)).successor == second.run_id
    assert list_names(second) == ["ada", "bob"]


async def test_rest_of_a_partly_rejected_request_keeps_its_people(site: Installation) -> None:
    request = await request_deletes(site, "bob")
    token = await create_token(site.context, "grace", Role.APPROVER)

    result = await site.app.reject(request.run_id, reason="in use", only=["g"], token=SecretStr(token.text))

    assert list_names(await site.app.get_run(result.remainder)) == ["bob"]


async def test_person_outlasts_a_failed_pass(site: Installation) -> None:
    (site.cli.folder / "data/tags.jsonl").unlink()
    await trigger_sync(site.context.on_behalf_of(Principal(name="bob")), NAME)
    failed = await site.run_due_pass()
    assert [person.name for person in failed.triggered_by] == ["bob"]

    site.write()
    assert list_names(await run_pass_for(site, "ada", "bob")) == ["bob", "ada"]


async def test_pass_with_nothing_to_do_passes_nobody_on(site: Installation) -> None:
    await site.sync()
    await run_pass_for(site, "bob")
    site.write("abc", "new")

    assert list_names(await run_pass_for(site, "ada")) == ["ada"]


async def test_status_shows_the_trigger_that_waits_for_a_freeze(site: Installation) -> None:
    await site.sync()
    site.cli.expect(0, "freeze", "--reason", "year end")
    await trigger_sync(site.context.on_behalf_of(Principal(name="bob")), NAME, reason="CHG-7")

    for output in (site.cli.expect(0, "status"), site.cli.expect(0, "status", NAME)):
        assert "after the freeze" in output
        assert "triggered by bob" in output
        assert "CHG-7" in output


async def test_pages_show_the_ticket_that_a_run_has_inherited(site: Installation, private_dsns: dict[str, str]) -> None:
    await site.sync()
    node_id = site.find("a")
    site.write("abc", "new")
    reason = f"Scheduled sync '{NAME}';  from run 20270108T1932-379fe045: bob (signed in): CHG-77"
    await site.app.sync("config.yml", reason=reason)

    async with served(private_dsns, commands=site.context) as server, visitor(server, Role.AUDITOR) as user:
        for path in ("/history", "/runs", f"/bindings/1/objects/{node_id}"):
            assert "CHG-77</bdi>" in (await user.get(path)).text  # A tooltip is not enough.


async def test_pass_after_a_freeze_or_a_pause_credits_nobody(site: Installation) -> None:
    await site.sync()
    site.write("abc", "new")
    for command in (["freeze"], ["unfreeze"], ["syncs", "pause", NAME], ["syncs", "unpause", NAME]):
        site.cli.expect(0, *command, "--reason", "year end")

    run = await run_pass_for(site)

    assert run.updated == 3
    assert b"triggered_by" not in run.commit.canonical_bytes()


async def test_pass_that_carries_out_a_choice_is_not_credited_to_the_chooser(site: Installation) -> None:
    await request_follow_up(site.context.on_behalf_of(Principal(name="grace")), NAME)

    assert list_names(await run_pass_for(site)) == []


async def test_name_that_is_too_long_triggers_nothing(site: Installation) -> None:
    await site.sync()
    with pytest.raises(UsageError):
        await run_pass_for(site, "x" * 1025)

    assert not (await site.get_status()).triggered


async def test_published_commit_cannot_credit_anybody_else(site: Installation) -> None:
    run = await run_pass_for(site, "bob")

    assert list_names(run) == ["bob"]
    assert decode_commit(encode_commit(run.commit)).triggered_by == []


async def apply_with_predecessor(site: Installation, name: str, predecessor: Run) -> Run:
    """Apply a document under a source name, after editing its ``run.json`` so that it lists an earlier run."""
    path = site.cli.folder / "extra.ndjson"
    path.write_text(json.dumps({"@type": "upsert", "object": "BuiltinTag", "value": {"z": {"name": "z"}}}))
    plan = await site.app.plan(DocumentSource(path, name, branch=site.cli.branch))
    update_run_record(plan.run_dir, predecessors=[predecessor.run_id])
    return await site.app.apply(plan.run, expected_checksum=plan.plan_checksum)


@pytest.mark.long
async def test_plan_inherits_no_people_from_a_run_that_was_never_a_request(site: Installation, run_of_bob: Run) -> None:
    run = await apply_with_predecessor(site, run_of_bob.source, run_of_bob)

    assert list_names(run) == []


async def test_plan_inherits_no_people_from_the_request_of_another_source(site: Installation) -> None:
    request = await request_deletes(site, "bob")

    run = await apply_with_predecessor(site, "other", request)

    assert list_names(run) == []
