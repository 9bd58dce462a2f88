"""Freezes and pauses on the command line, in schedules and in the audit report."""

import json
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from pydantic import SecretStr

from ledger.app.admin.freezes import freeze_destination, unfreeze_destination
from ledger.app.sync.schedules import trigger_sync
from ledger.app.tokens import Role, create_token
from ledger.database.errors import DestinationFrozenError
from scripts.servers.sandbox import FaultRule
from tests.support.harness.cli import SYNC, CommandLine, make_tags, reviewed
from tests.support.harness.held_deletes import hold_deletes
from tests.support.harness.installation import NAME, Installation
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture
def own(cli: CommandLine, private_cli_database: Path) -> CommandLine:
    """Return a command line with a ledger of its own, because `status` shows every freeze."""
    cli.data_dir = private_cli_database
    cli.source(*make_tags("abc"))
    cli.declare('[[sync]]\nconfig_file = "config.yml"\nschedule = "@monthly"')
    cli.expect(0, "migrate")
    return cli


def read_halts(cli: CommandLine, *options: str) -> str:
    report = cli.expect(0, "history", "--output", "html", *options)
    return report.partition('<section id="freezes">')[2].partition("</section>")[0]


@pytest.mark.long
def test_freeze_halts_all_writes_and_is_recorded_like_a_pause(own: CommandLine) -> None:
    own.expect(64, "freeze", "--reason", " ")
    own.expect(64, "freeze", "--reason", "FREEZE-1", "--branch", "mistyped")
    own.expect(0, "freeze", "--reason", "FREEZE-1", "--actor", "ada")
    own.expect(0, "syncs", "pause", "tags", "--reason", 'PAUSE-1 "é"\n')
    planned = own.plan()
    for code, command in (
        (8, SYNC),
        (8, ("apply", *reviewed(planned))),
        (8, ("commit", *reviewed(planned))),
        (0, ("status",)),
    ):
        output = own.expect(code, *command)
        assert "frozen by ada (unverified user)" in output
        assert "FREEZE-1" in output
    assert own.read(0, "runs") == []
    assert own.mutations() == 0

    own.expect(0, "syncs", "unpause", "tags", "--reason", "PAUSE-OVER")
    assert own.read(0, "unfreeze", "--reason", "FREEZE-OVER")["queued_runs"] == []
    own.sync()
    assert own.mutations() == 3
    own.expect(0, "verify")
    halts = read_halts(own, "--from", "3")  # Both began before this period.
    for reason in ("FREEZE-1", "FREEZE-OVER", "PAUSE-1", "PAUSE-OVER"):
        assert reason in halts
    assert read_halts(own, "--from", "7") == ""


@pytest.mark.long
@pytest.mark.parametrize("command", ["sync", "sync --document", "apply"])
def test_source_is_not_in_sync_until_its_refused_change_has_arrived(own: CommandLine, command: str) -> None:
    def prepare(names: str) -> tuple[str, ...]:
        own.source(*make_tags(names))
        if command == "sync --document":
            entry = {"@type": "upsert", "object": "BuiltinTag", "value": {name: {"name": name} for name in names}}
            (own.folder / "git.json").write_text(json.dumps(entry))
            return ("sync", "--document", "git.json", "--name", "git", "--yes")
        return SYNC if command == "sync" else ("apply", *reviewed(own.plan()))

    def read_state() -> str:
        return str(own.read(0, "status", "git" if command == "sync --document" else "tags")["state"])

    own.expect(0, *prepare("a"))
    own.expect(0, "freeze", "--reason", "Weekend")
    assert read_state() == "in_sync"
    change = prepare("ab")
    own.expect(8, *change)
    own.expect(0, "unfreeze", "--reason", "Monday")
    assert read_state() == "pending"
    own.expect(0, *change)
    assert read_state() == "in_sync"


@pytest.mark.long
def test_only_mine_keeps_a_freeze_that_somebody_else_has_set_or_repeated(own: CommandLine) -> None:
    for actors, code in ((["ada", "cron"], 8), (["cron", "ada"], 8), (["cron", "cron"], 0), ([], 0)):
        for actor in actors:
            own.expect(0, "freeze", "--reason", "why", "--actor", actor)
        own.expect(code, "unfreeze", "--only-mine", "--reason", "Monday", "--actor", "cron")
        assert own.read(0, "unfreeze", "--reason", "over")["was_frozen"] == (code == 8)


def freeze_during_sync(own: CommandLine) -> Any:
    """Freeze while the first of three updates is in flight, and return that run."""
    own.sync()
    own.source(*make_tags("abc", "new"))
    held = own.sandbox.faults.add(FaultRule(branch=own.branch, hold="before-answer"))
    with own.start(*SYNC) as process:
        wait_until(lambda: held.fired > 0)
        [run] = own.read(0, "freeze", "--reason", "INC-1")["queued_runs"]
        own.sandbox.faults.clear()
        _, errors = process.communicate()
    assert (process.returncode, own.mutations()) == (8, 4)
    assert "INC-1" in errors
    assert f"{run['run_id']} stays queued" in errors
    return run


@pytest.mark.long
def test_drift_does_not_take_the_writes_of_a_frozen_run_for_edits(own: CommandLine) -> None:
    run_id = freeze_during_sync(own)["run_id"]
    own.expect(0, "freeze", "--reason", "INC-2")  # The last event is no longer a write.
    assert f"apply-ledger stop {run_id}" in own.expect(8, "drift")
    own.expect(0, "unfreeze", "--reason", "over")
    assert "is stalled" in own.expect(8, "drift")
    own.sync()
    assert own.read(0, "drift") == []


@pytest.mark.long
def test_sync_that_is_writing_exits_with_8_and_the_rest_is_checked_afterwards(own: CommandLine) -> None:
    run = freeze_during_sync(own)
    assert [item["status"] for item in own.read(0, "runs")] == ["frozen", "applied"]
    assert "Nothing is waiting" not in own.expect(0, "status")
    assert "INC-1" in own.expect(0, "runs", "show", run["run_id"])
    own.plan()

    for node in list(own.sandbox.store.branches[own.branch].nodes.values()):
        if node.values.get("description") == "old":
            own.sandbox.store.update(node.id, {"description": "by hand"}, branch=own.branch)
    assert run["run_id"] in own.expect(0, "unfreeze", "--reason", "over")
    own.expect(6, "apply", run["run_id"], "--expected-checksum", run["plan_checksum"])
    assert own.mutations() == 4


async def test_scheduled_pass_waits_for_the_end_of_a_freeze_and_does_not_fail(site: Installation) -> None:
    ledger = await site.context.get_ledger()
    future = datetime(2999, 1, 1, tzinfo=UTC)
    await site.sync()
    site.write(description="new")
    await freeze_destination(site.context, reason="INC-1")
    await trigger_sync(site.context, NAME)
    assert not await ledger.schedules.claim_pass(NAME, "a", 60, future)
    status = await site.sync()  # It was claimed just before the freeze.
    assert (status.error, status.applying, site.read()["a"]) == (None, False, "old")

    await unfreeze_destination(site.context, reason="over")
    assert await ledger.schedules.claim_pass(NAME, "a", 60, future)


@pytest.mark.long
async def test_approval_is_refused_during_a_freeze_so_a_returned_object_keeps_its_node(site: Installation) -> None:
    run = await hold_deletes(site)
    node_id = site.find("d")
    token = (await create_token(site.context, "grace", Role.APPROVER)).text
    await freeze_destination(site.context, reason="INC-1")
    site.write("abcde")

    with pytest.raises(DestinationFrozenError, match="INC-1"):
        await site.app.approve(run, reason="retired", token=SecretStr(token))
    site.cli.expect(8, "approve", run, "--reason", "retired", "--no-wait", APPLY_LEDGER_APPROVER_TOKEN=token)
    assert (await unfreeze_destination(site.context, reason="over")).queued_runs == []
    await site.sync()
    assert ((await site.app.get_run(run)).state, site.find("d")) == ("superseded", node_id)


async def test_request_may_be_out_of_date_from_a_freeze_until_the_next_pass(site: Installation) -> None:
    run = await hold_deletes(site)
    await freeze_destination(site.context, reason="INC-1")
    assert "during the freeze" in str((await site.app.review(run)).ledger.outdated)
    await unfreeze_destination(site.context, reason="over")
    assert "since the freeze" in str((await site.app.review(run)).ledger.outdated)
    assert (await site.sync()).waiting_run == run
    assert (await site.app.review(run)).ledger.outdated is None


async def test_part_of_a_request_can_be_rejected_during_a_freeze(site: Installation) -> None:
    run = await hold_deletes(site)
    token = SecretStr((await create_token(site.context, "grace", Role.APPROVER)).text)
    await freeze_destination(site.context, reason="INC-1")
    rejection = await site.app.reject(run, reason="in use", only=["d"], token=token)
    assert (await site.app.get_run(str(rejection.remainder))).state == "waiting"
