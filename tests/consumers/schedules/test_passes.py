"""Scheduled passes, their status and their directories, with a real ledger and the sandbox."""

import asyncio
import html
import json
import os
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from pydantic import SecretStr

from consumers.writer.control import wait_for_any
from ledger import ApplyLedgerError, ConfigSource, DocumentSource, PlanOptions, Policy, WaitOptions
from ledger.app.apply import commit_plan
from ledger.app.context import Context
from ledger.app.planning.review_pages import Reviews
from ledger.app.runs.submit import Receipt
from ledger.app.settings import DestinationSettings, SyncSettings
from ledger.app.sync.passes import Prompts, run_sync
from ledger.app.sync.retention import remove_expired_runs
from ledger.app.sync.schedules import (
    declare_sync,
    forget_sync,
    pause_sync,
    record_sync_error,
    trigger_sync,
)
from ledger.app.sync.status import get_sync, list_syncs
from ledger.app.tokens import Role, create_token
from ledger.app.worker.scheduler import PassEnd, Scheduler, run_pass
from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.policy import ApprovalRules
from ledger.lifecycle.sync_status import SyncStatus
from ledger.store.inbox import CommandListener, InboxQueries
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import SYNC
from tests.support.harness.installation import NAME, Installation
from tests.support.waiting import until
from tests.support.web.api import BASE, served
from tests.support.web.visitors import visitor


async def test_idle_passes_grow_neither_log_nor_cache(site: Installation) -> None:
    assert (await site.get_status()).state == "pending"
    first = await site.sync()
    assert (first.state, first.source, first.last_change_run) == ("in_sync", "tags", first.last_run)

    async def list_heads() -> list[int]:
        ledger = await site.context.get_ledger()
        return [row.head_position for row in await ledger.bindings.list_all()]

    heads = await list_heads()
    for _ in range(3):
        last = await site.sync()
    assert await list_heads() == heads
    assert len(site.list_directories()) == 2
    assert last.last_change == first.last_change
    assert last.last_success != first.last_success


async def list_uncommitted_plans(site: Installation) -> list[str]:
    """Return the saved plans that have operations and no run."""
    committed = {run.run_id for run in await site.app.list_runs()}
    files = site.app.settings.cache_dir.glob("*/*/plan/operations.jsonl")
    run_ids = [file.parents[1].name for file in files if file.read_bytes()]
    return [run_id for run_id in run_ids if run_id not in committed]


@pytest.mark.slow
async def test_delete_waits_in_one_request(site: Installation) -> None:
    await site.sync()
    site.write("ab")
    waiting = await site.sync()
    assert (waiting.state, waiting.waiting_run, len(site.read())) == ("waiting", waiting.last_run, 3)
    commit = await (await site.context.get_ledger()).inbox.get_run_commit(1, str(waiting.last_run))
    assert commit is not None
    assert (commit.actor, commit.authenticated) == ("scheduler", True)
    site.cli.sandbox.store.create("BuiltinTag", {"name": "added by hand"}, branch=site.cli.branch)
    assert (await site.sync()).waiting_run == waiting.waiting_run
    # The repeated pass leaves an uncommitted plan, which must not get around the request.
    assert await Reviews(await site.context.get_ledger(), site.app.settings).list_saved() == []
    [copy] = await list_uncommitted_plans(site)
    await site.app.commit(copy, expected_checksum=None, policy=Policy(allow_deletes=True))
    assert (await site.app.wait(copy)).duplicate_of == waiting.waiting_run


@pytest.mark.slow
async def test_manual_pass_follows_the_request_that_a_schedule_has_made_meanwhile(
    site: Installation, monkeypatch: pytest.MonkeyPatch
) -> None:
    await site.sync()
    site.write("ab")

    async def commit_late(*arguments: Any, **options: Any) -> Receipt:
        monkeypatch.setattr("ledger.app.sync.passes.commit_plan", commit_plan)
        await site.sync()
        return await commit_plan(*arguments, **options)

    monkeypatch.setattr("ledger.app.sync.passes.commit_plan", commit_late)
    source = ConfigSource(site.cli.folder / "config.yml")
    result = await run_sync(site.context, source, PlanOptions(prune=True))

    assert result.held_run is not None
    assert (result.held_run.state, result.exit_code) == ("waiting", ExitCode.APPROVAL_MISSING)
    assert result.held_run.run_id == (await site.get_status()).waiting_run != result.plan.run_id


@pytest.mark.slow
async def test_delete_is_applied_if_sync_opts_out(site: Installation) -> None:
    await site.sync(deletes_need_approval=False)
    site.write("ab")
    assert (await site.sync(deletes_need_approval=False)).state == "in_sync"
    assert len(site.read()) == 2


@pytest.mark.slow
async def test_schedule_makes_the_deletes_of_a_manual_sync_wait(site: Installation) -> None:
    await site.sync()
    site.write("ab")

    result = site.cli.run("sync", "--config-file", "config.yml", "--yes", "--prune")

    assert (result.returncode, len(site.read())) == (ExitCode.APPROVAL_MISSING, 3), result.stderr
    _, policy = await (await site.context.get_ledger()).policies.get_last(1)
    assert policy.approve_deletes == ["tags"]
    assert policy.get_approval_policy("another source") == "never"


@pytest.mark.long
@pytest.mark.slow
async def test_changed_source_holds_only_deletes_and_no_command_gets_around_the_approval(site: Installation) -> None:
    await site.sync()
    config = site.cli.folder / "config.yml"

    async def sync_without(name: str, description: str) -> SyncStatus:
        site.write(description=description)
        config.write_text(config.read_text() + f'    filters: [{{field: name, operation: "!=", value: {name}}}]\n')
        return await site.sync()

    assert (await sync_without("x", "new")).state == "in_sync"  # It has seen every known row.
    status = await sync_without("c", "newer")
    assert (status.state, status.error, site.read()) == ("waiting", None, {"a": "newer", "b": "newer", "c": "new"})
    assert "needs an approver" in site.cli.expect(7, *SYNC, "--prune", "--allow-rowcount-drop")
    site.cli.expect(3, "approve", str(status.waiting_run), "--reason", "mine")
    assert len(site.read()) == 3


@pytest.mark.slow
async def test_interrupted_pass_requests_no_decision(site: Installation) -> None:
    await site.app.sync("config.yml")
    site.write("a")  # The deletes are held as a mass delete.
    wait = WaitOptions(stop=asyncio.Event())
    assert wait.stop is not None
    wait.stop.set()
    result = await site.app.sync("config.yml", PlanOptions(prune=True), wait=wait)
    assert (result.outcome, result.plan.deletes_count, len(await site.app.list_runs())) == ("declined", 2, 1)


async def test_child_process_never_becomes_the_writer(site: Installation) -> None:
    await run_pass(site.context, site.app.settings.sync[0], WaitOptions(timeout=0.05, may_write=False))
    assert ((await site.get_status()).applying, site.read()) == (True, {})


@pytest.mark.slow
async def test_status_says_why_run_was_refused(site: Installation) -> None:
    await site.sync()
    site.write(description="new")
    queued = await site.queue()
    site.edit("a", "by hand")
    run = await site.app.wait(str(queued.last_run))
    assert f"was refused. {run.findings[0].message}" in str((await site.get_status()).error)


@pytest.mark.slow
async def test_rejected_mass_delete_needs_attention_whether_or_not_the_sync_prunes(site: Installation) -> None:
    await site.sync()
    site.write("a")
    run = str((await site.sync()).waiting_run)
    token = SecretStr((await create_token(site.context, "grace", Role.APPROVER)).text)
    await site.app.reject(run, reason="in use", token=token)
    assert (await site.get_status()).state == "rejected"
    assert (await site.sync()).state == "rejected"
    assert (await site.sync(prune=False)).state == "rejected"


@pytest.mark.slow
async def test_invalid_row_is_an_open_problem_until_it_is_corrected(site: Installation) -> None:
    site.cli.source({"name": "a"}, {"name": "b"}, {"description": "has no name"})
    first = await site.sync()
    assert (first.state, len(first.problems), sorted(site.read())) == ("problems", 1, ["a", "b"])
    await record_sync_error(site.context, NAME, ApplyLedgerError("The source is down.", next_action="start it"))
    assert (await site.get_status()).problems == first.problems
    assert (await site.sync()).problems == first.problems
    assert (await site.sync(continue_on_error=False)).state == "failing"
    site.write()
    assert (await site.sync()).state == "in_sync"


@pytest.mark.slow
@pytest.mark.parametrize("file", ["config.yml", "data/tags.jsonl"])
async def test_broken_input_fails_until_it_is_fixed(site: Installation, file: str) -> None:
    (site.cli.folder / file).write_text("{")
    for _ in range(2):
        status = await site.sync()
    assert (status.state, status.last_success) == ("failing", None)
    assert Path(file).name in str(status.error)
    assert len(site.list_directories()) <= 1
    site.write()
    await site.sync()
    assert [status.state for status in await list_syncs(site.context)] == ["in_sync"]


@pytest.mark.slow
async def test_next_pass_heals_interrupted_run(site: Installation) -> None:
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, nth=2, count=None))
    assert "interrupted" in str((await site.sync()).error)
    site.cli.sandbox.faults.clear()
    assert (await site.sync()).state == "in_sync"
    assert len(site.read()) == 3


async def test_pass_waits_for_queued_run_and_stop_pauses(site: Installation) -> None:
    queued = await site.queue()
    assert queued.state == "syncing"
    await trigger_sync(site.context, NAME)
    ledger = await site.context.get_ledger()
    assert not await ledger.schedules.claim_pass(NAME, "a", 60, datetime(2999, 1, 1, tzinfo=UTC))
    await site.app.acting_as("ada").stop(str(queued.last_run))
    await site.app.wait(str(queued.last_run))
    status = await site.get_status()
    assert (status.paused_by, status.error) == ("ada", None)


async def test_stop_that_is_not_stored_does_not_pause(site: Installation, monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(*_arguments: object, **_options: object) -> None:
        raise ApplyLedgerError("Simulated refusal.", next_action="try again")

    queued = await site.queue()
    monkeypatch.setattr(InboxQueries, "submit_stop", refuse)
    with pytest.raises(ApplyLedgerError, match="Simulated"):
        await site.app.stop(str(queued.last_run))
    assert not (await site.get_status()).paused_by


@pytest.mark.slow
async def test_pass_that_was_claimed_before_a_pause_commits_nothing(site: Installation) -> None:
    await site.sync()
    site.write(description="new")
    await pause_sync(site.context, NAME)

    assert (await site.sync()).state == "paused"
    assert site.read()["a"] == "old"


@pytest.mark.long
@pytest.mark.slow
async def test_pass_that_commits_after_revert_plans_again(site: Installation, monkeypatch: pytest.MonkeyPatch) -> None:
    revert = await site.app.revert(str((await site.sync(deletes_need_approval=False)).last_run))

    async def revert_first(*arguments: Any, **options: Any) -> Receipt:
        patched.undo()
        await site.app.apply(revert.run, expected_checksum=None, policy=Policy(allow_deletes=True))
        return await commit_plan(*arguments, **options)

    site.write("abcd")
    with monkeypatch.context() as patched:
        patched.setattr("ledger.app.sync.passes.commit_plan", revert_first)
        status = await site.sync(deletes_need_approval=False)
    assert (status.state, site.read()) == ("waiting", {"d": "old"})


@pytest.mark.slow
@pytest.mark.parametrize("confirm", [None, lambda review: True], ids=["unattended", "at a terminal"])
async def test_pass_plans_again_if_another_source_makes_its_held_plan_stale(
    site: Installation, monkeypatch: pytest.MonkeyPatch, confirm: Any
) -> None:
    site.write("abcde")
    await site.sync()
    site.write("abc")
    rival = site.cli.folder / "rival.ndjson"
    upsert = {"@type": "upsert", "object": "BuiltinTag", "matchOn": ["name"], "value": {"e": {"name": "e"}}}
    rival.write_text(json.dumps(upsert))

    async def sync_rival_first(*arguments: Any, **options: Any) -> Receipt:
        monkeypatch.setattr("ledger.app.sync.passes.commit_plan", commit_plan)
        await site.app.sync(DocumentSource(rival, "rival", branch=site.cli.branch))
        return await commit_plan(*arguments, **options)

    monkeypatch.setattr("ledger.app.sync.passes.commit_plan", sync_rival_first)
    source = ConfigSource(site.cli.folder / "config.yml")
    result = await run_sync(site.context, source, PlanOptions(prune=True), prompts=Prompts(confirm=confirm))

    assert result.exit_code is ExitCode.APPROVAL_MISSING
    assert [run.exit_code for run in result.earlier_runs] == [ExitCode.STALE]
    assert result.plan.held_part is not None
    assert (result.plan.held_part.deletes_count, (await site.get_status()).state) == (1, "waiting")


async def test_renamed_sync_stays_paused(site: Installation) -> None:
    await site.sync()
    await pause_sync(site.context, NAME, reason="bad data")
    await declare_sync(site.context, site.app.settings.sync[0].model_copy(update={"name": "renamed"}))
    assert (await get_sync(site.context, "renamed")).pause_reason == "bad data"
    await forget_sync(site.context, "renamed")
    assert [status.last_check is not None for status in await list_syncs(site.context)] == [True]


async def test_status_counts_the_warnings_that_it_omits(site: Installation) -> None:
    config = site.cli.folder / "config.yml"
    config.write_text(config.read_text() + "".join(f"key{number}: 1\n" for number in range(25)))
    warnings = (await site.sync()).warnings
    assert (len(warnings), warnings[-1].split(".")[0]) == (20, "6 more warnings")


@pytest.mark.slow
async def test_conflict_is_a_problem(site: Installation) -> None:
    other = site.cli.folder / "other.yml"
    other.write_text((site.cli.folder / "config.yml").read_text().replace("name: tags", "name: other"))
    await site.app.sync(other)
    site.write(description="new")
    status = await site.sync()
    assert (status.state, [problem.count for problem in status.problems]) == ("problems", [3])


async def test_sync_without_url_uses_the_only_destination(site: Installation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("INFRAHUB_ADDRESS")
    monkeypatch.delenv("INFRAHUB_DEFAULT_BRANCH")
    destination = DestinationSettings(url=site.cli.sandbox.url, branch=site.cli.branch)
    async with Context.open(site.app.settings.model_copy(update={"destination": (destination,)})) as context:
        assert (await Installation(context, site.cli).sync()).state == "in_sync"
    assert len(site.read()) == 3


async def test_misspelt_approval_kind_fails_the_pass(site: Installation) -> None:
    rules = ApprovalRules(kinds=["BuiltinTags"])
    destination = DestinationSettings(url=site.cli.sandbox.url, branch=site.cli.branch, require_approval=rules)
    async with Context.open(site.app.settings.model_copy(update={"destination": (destination,)})) as context:
        status = await Installation(context, site.cli).sync()
    assert (status.state, status.last_run) == ("failing", None)
    assert "did you mean BuiltinTag?" in str(status.error)


@pytest.mark.slow
async def test_only_an_operator_sees_the_text_of_a_problem(site: Installation, private_dsns: dict[str, str]) -> None:
    site.cli.source({"name": "a"}, {"description": "has no name"})
    [problem] = (await site.sync()).problems
    async with served(private_dsns) as api:
        for role in (Role.OPERATOR, Role.READER):
            async with api.client(role) as client:
                [shown] = (await client.get(f"{BASE}/syncs")).json()[0]["problems"]
            assert datetime.fromisoformat(shown["since"]) == problem.since
            assert (shown["message"] == problem.message) is (role is Role.OPERATOR)


@pytest.mark.slow
async def test_operator_sees_warnings_until_they_are_fixed(site: Installation, private_dsns: dict[str, str]) -> None:
    warning = "'description' is missing from tags"
    site.cli.source({"name": "a", "descripton": "misspelt"})
    for _ in range(2):  # The second pass commits nothing.
        status = await site.sync()
        assert (status.state, [warning in text for text in status.warnings]) == ("in_sync", [True])
    async with served(private_dsns) as server:
        for role, text in ((Role.OPERATOR, warning), (Role.READER, "The last sync had warnings.")):
            async with visitor(server, role) as user:
                assert "1 warning" in (await user.get("/")).text
                assert text in html.unescape((await user.get(f"/syncs/{NAME}")).text)
    site.write()
    assert (await site.sync()).warnings == ()


@pytest.mark.slow
async def test_manual_sync_has_status(site: Installation) -> None:
    config = site.cli.folder / "config.yml"
    await site.app.sync(config)
    (site.cli.folder / "data/tags.jsonl").unlink()
    with pytest.raises(ApplyLedgerError):
        await site.app.sync(config)
    _, status = await list_syncs(site.context)
    assert (status.name, status.state, status.schedule) == ("tags", "failing", None)
    assert status.last_success is not None
    with pytest.raises(ApplyLedgerError, match="not scheduled"):
        await pause_sync(site.context, "tags")
    await forget_sync(site.context, "tags")
    assert [status.name for status in await list_syncs(site.context)] == [NAME]
    site.write(description="new")
    await site.app.apply((await site.app.plan(config)).run, expected_checksum=None)
    assert (await list_syncs(site.context))[1].state == "in_sync"


@pytest.mark.long
@pytest.mark.slow
async def test_retention_keeps_what_can_be_applied(site: Installation) -> None:
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.UNAUTHORISED_401, count=None))
    await site.sync()  # The next pass replaces the failed run of a schedule.
    failed = (await site.app.sync("config.yml")).plan
    site.cli.sandbox.faults.clear()
    applied = await site.sync()
    site.write("ab")
    waiting = await site.sync()
    saved = await site.app.plan(site.cli.folder / "config.yml")
    (saved.run_dir.parent / "20200101T0000-00000000").mkdir()
    old = site.list_directories()
    for path in old:
        os.utime(path, (0, 0))
    await site.sync()
    assert {path.name for path in old if path.exists()} == {failed.run_id, waiting.last_run, saved.run_id}
    assert (await site.app.revert(str(applied.last_run))).deletes_count == 3


async def test_retention_goes_on_after_a_folder_that_it_cannot_read(site: Installation) -> None:
    root = site.app.settings.cache_dir
    broken, abandoned = (root / source / "20200101T0000-00000000" for source in ("broken", "tags"))
    broken.parent.mkdir(parents=True)
    broken.symlink_to(broken)
    abandoned.mkdir(parents=True)
    os.utime(abandoned, (0, 0))
    await remove_expired_runs(site.context)
    assert not abandoned.exists()


def test_syncs_command_controls_a_schedule(site: Installation) -> None:
    cli = site.cli
    assert "No worker runs this schedule" in cli.expect(0, "syncs", "trigger", NAME)
    cli.expect(0, "syncs", "pause", NAME, "--reason", "freeze", "--actor", "ada")
    status = cli.expect(0, "status")
    assert 'Paused by ada (unverified user): "freeze"' in status
    assert f"apply-ledger syncs unpause {NAME}" in status
    assert cli.expect(0, "status", "-o", "json", NAME).startswith("{")
    assert f"syncs unpause {NAME}" in cli.expect(1, "syncs", "trigger", NAME)
    cli.expect(0, "syncs", "unpause", NAME)
    assert f"Try '{NAME}'" in cli.expect(1, "syncs", "unpause", "hourli")
    assert "still in the settings" in cli.expect(1, "syncs", "forget", NAME)


@pytest.mark.parametrize("has_run_by_hand", [False, True])
async def test_status_says_to_restart_a_worker_that_lacks_a_new_sync(site: Installation, has_run_by_hand: bool) -> None:
    new_entry = '[[sync]]\nconfig_file = "new.yml"\nschedule = "@hourly"\n'
    configuration = (site.cli.folder / "config.yml").read_text()
    (site.cli.folder / "new.yml").write_text(configuration.replace("name: tags", "name: added"))
    if has_run_by_hand:
        await site.app.sync("new.yml")
    with (site.cli.folder / "apply-ledger.toml").open("a") as settings:
        settings.write(new_entry)
    assert "Restart" not in site.cli.expect(0, "status")

    ledger = await site.context.get_ledger()
    await ledger.workers.send_heartbeat("worker", host="here", serves=[], ttl=600)

    for name in ([], ["added"]):
        assert "Restart `apply-ledger up`" in site.cli.expect(0, "status", *name)
    assert "Start `apply-ledger up`" not in site.cli.expect(0, "status")
    await pause_sync(site.context, NAME)
    assert "Restart" not in site.cli.expect(0, "status", NAME)


async def test_pass_that_exceeds_its_timeout_is_killed_and_reported(
    site: Installation, monkeypatch: pytest.MonkeyPatch
) -> None:
    # A process has only one fork server, and the fault tests need other modules in it.
    monkeypatch.setattr("ledger.app.worker.pass_process.forkserver", Mock(ensure_running=Mock(side_effect=OSError)))
    entry = site.app.settings.sync[0].model_copy(update={"timeout": 0.001})
    await trigger_sync(site.context, NAME)
    stop = asyncio.Event()
    async with (
        Context.open(site.app.settings.model_copy(update={"sync": (entry,)})) as context,
        asyncio.TaskGroup() as tasks,
    ):
        for component in (await create_scheduler(context)).build_tasks().values():
            tasks.create_task(component(stop))
        while (status := await site.get_status()).error is None:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        stop.set()
    assert "did not end within 0.001 s" in str(status.error)


@pytest.mark.parametrize(("workers", "expected"), [("a", "a"), ("ab", "ab"), ("abc", "ab")])
async def test_failed_pass_is_repeated_by_one_other_worker(
    site: Installation, monkeypatch: pytest.MonkeyPatch, workers: str, expected: str
) -> None:
    names = {await create_scheduler(site.context): name for name in workers}
    tried: list[str] = []
    sleepers: list[asyncio.Event] = []

    async def run_here(scheduler: Scheduler, *_arguments: object) -> int:
        tried.append(names[scheduler])
        return await run_pass(site.context, site.app.settings.sync[0])

    async def wait_for_turn(stop: asyncio.Event, _seconds: float) -> None:
        turn = asyncio.Event()
        sleepers.append(turn)
        await wait_for_any([stop, turn], None)

    async def wait_for_sleepers(count: int) -> None:
        await until(lambda: len(sleepers) == count)

    monkeypatch.setattr(Scheduler, "_run_process", run_here)
    monkeypatch.setattr("ledger.app.worker.scheduler.wait_unless_stopped", wait_for_turn)
    monkeypatch.setattr("ledger.app.worker.scheduler.wait_for_any", lambda events, _: wait_for_turn(events[0], 0))
    monkeypatch.setattr(SyncSettings, "get_next_pass", lambda *_: datetime(2999, 1, 1, tzinfo=UTC))
    monkeypatch.setenv("INFRAHUB_API_TOKEN", "wrong-token")
    await trigger_sync(site.context, NAME)
    stop = asyncio.Event()
    async with asyncio.TaskGroup() as tasks:
        for count, scheduler in enumerate(names, start=1):
            tasks.create_task(scheduler.build_tasks()[f"sync {NAME}"](stop))
            await wait_for_sleepers(count)
        for _ in range(2 * len(workers)):
            sleepers.pop(0).set()
            await wait_for_sleepers(len(workers))
        stop.set()
    assert "401" in str((await site.get_status()).error)
    assert "".join(tried) == expected


async def test_trigger_starts_a_pass_without_a_poll(site: Installation, monkeypatch: pytest.MonkeyPatch) -> None:
    passes: asyncio.Queue[None] = asyncio.Queue()
    is_waiting = asyncio.Event()

    async def note_pass(*_arguments: object) -> int:
        passes.put_nowait(None)
        return PassEnd.FINISHED

    async def wait_without_polling(events: list[asyncio.Event], _seconds: float) -> None:
        is_waiting.set()
        await wait_for_any(events, None)
        is_waiting.clear()

    monkeypatch.setattr(Scheduler, "_run_process", note_pass)
    monkeypatch.setattr("ledger.app.worker.scheduler.wait_for_any", wait_without_polling)
    monkeypatch.setattr(SyncSettings, "get_next_pass", lambda *_: datetime(2999, 1, 1, tzinfo=UTC))
    stop = asyncio.Event()
    async with asyncio.TaskGroup() as tasks:
        for component in (await create_scheduler(site.context)).build_tasks().values():
            tasks.create_task(component(stop))
        for _ in range(3):  # The listener also wakes the scheduler once when it has connected.
            await is_waiting.wait()
            await trigger_sync(site.context, NAME)
            await passes.get()  # Without the notification, this never returns.
        stop.set()


async def create_scheduler(context: Context) -> Scheduler:
    return Scheduler(context, CommandListener((await context.get_dsns()).writer))


async def test_webhook_token_can_only_trigger(site: Installation, private_dsns: dict[str, str]) -> None:
    path = f"{BASE}/syncs/{NAME}"
    body = {"event": "updated", "model": "tag", "data": {"id": 1}, "snapshots": {"prechange": None}}
    async with (
        served(private_dsns, commands=site.context) as api,
        api.client(Role.TRIGGER) as webhook,
        api.client(Role.OPERATOR) as operator,
        api.client(Role.READER) as reader,
    ):
        assert (await webhook.post(f"{path}/trigger", json=body)).status_code == 202
        assert (await webhook.post(f"{path}x/trigger")).status_code == 404
        for denied in (f"{BASE}/commits", f"{path}/pause", f"{path}/unpause"):
            assert (await webhook.post(denied, json={})).status_code == 403
        assert (await webhook.post("/login", data={"token": api.tokens[Role.TRIGGER]})).status_code == 401
        assert (await webhook.get(f"{BASE}/runs")).status_code == 403
        assert (await operator.post(f"{path}/pause", json={"reason": "freeze"})).json()["pause_reason"] == "freeze"
        assert (await webhook.post(f"{path}/trigger")).status_code == 409
        assert (await operator.post(f"{path}/unpause")).json()["triggered"]
        await record_sync_error(site.context, NAME, ApplyLedgerError("internal detail", next_action="wait"))
        assert (await reader.get(f"{BASE}/syncs")).json()[0]["error"] == "The last sync failed."
