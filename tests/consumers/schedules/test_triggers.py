"""A trigger's reason reaches the runs of its pass, and whatever unblocks a sync requests a pass."""

import pytest

from ledger import Policy
from ledger.app.ownership.transfer import transfer_ownership
from ledger.app.sync.schedules import trigger_sync
from ledger.app.tokens import Role, create_token
from ledger.core.errors import UsageError
from ledger.core.principal import SCHEDULER, Principal
from ledger.core.trigger_reasons import format_trigger_reason, join_reasons, split_reasons
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import make_tags
from tests.support.harness.installation import NAME, Installation
from tests.support.web.api import BASE, served
from tests.support.web.visitors import visitor


@pytest.fixture
def settings_toml(settings_toml: str) -> str:
    """Return a schedule that does not become due during a test."""
    return settings_toml.replace("@hourly", "0 0 29 2 *")


async def read_last_reasons(site: Installation) -> list[str]:
    run = await site.app.get_run(str((await site.get_status()).last_run))
    return split_reasons(run.committer, run.reason)


async def read_state_after_due_pass(site: Installation) -> str:
    status = await site.run_due_pass()
    assert status is not None, "no pass was requested"
    return status.state


def deny_writes(site: Installation) -> None:
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.PERMISSION_DENIED, count=None, branch=site.cli.branch))


# Reasons


@pytest.mark.parametrize("reason", ["CHG-1;  bob: CHG-2", "CHG-1;\t\nCHG-2", " CHG-1; "])
def test_text_of_a_reason_cannot_split_it(reason: str) -> None:
    item = format_trigger_reason(Principal(name="ada;  bob"), reason)

    assert split_reasons(SCHEDULER, join_reasons([item])) == [item]
    assert split_reasons(SCHEDULER, join_reasons([item, item])) == [item, item]


def test_only_the_scheduler_has_several_reasons() -> None:
    assert split_reasons(Principal(name="scheduler"), "CHG-1;  CHG-2") == ["CHG-1;  CHG-2"]


async def test_reasons_from_every_interface_reach_one_run_and_not_the_next(
    site: Installation, private_dsns: dict[str, str]
) -> None:
    site.cli.expect(0, "syncs", "trigger", NAME, "--reason", "CHG-1", "--actor", "ada")
    async with (
        served(private_dsns, commands=site.context) as api,
        api.client(Role.TRIGGER) as webhook,
        visitor(api, Role.OPERATOR) as user,
    ):
        await webhook.post(f"{BASE}/syncs/{NAME}/trigger", params={"reason": "CHG-2"}, json={"reason": "ignored"})
        page = f"/syncs/{NAME}"
        await user.send(page, await user.form(page) | {"command": "trigger", "reason": "CHG-3"})
    await site.run_due_pass()

    reasons = await read_last_reasons(site)
    assert [reason.rpartition(": ")[2] for reason in reasons] == ["CHG-1", "CHG-2", "CHG-3"]
    assert reasons[0] == "ada (unverified user): CHG-1"
    assert "BuiltinTag" in site.cli.expect(0, "history", "--reason", "CHG-2")

    site.write("abc", "new")
    await trigger_sync(site.context, NAME)
    await site.run_due_pass()
    assert await read_last_reasons(site) == [f"Scheduled sync '{NAME}'"]


@pytest.mark.parametrize("failure", ["source", "run"])
async def test_reason_outlasts_a_failed_pass(site: Installation, failure: str) -> None:
    if failure == "source":
        (site.cli.folder / "data/tags.jsonl").unlink()
    else:
        site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.UNAUTHORISED_401, branch=site.cli.branch))
    await trigger_sync(site.context, NAME, reason="CHG-1")
    assert await read_state_after_due_pass(site) == "failing"

    site.write()
    await trigger_sync(site.context, NAME)
    assert await read_state_after_due_pass(site) == "in_sync"
    [reason] = await read_last_reasons(site)
    assert reason.endswith(": CHG-1")


@pytest.mark.long
async def test_write_that_keeps_failing_does_not_give_its_reason_to_later_edits(site: Installation) -> None:
    await site.sync()
    rule = FaultRule(answer=FaultAnswer.INVALID_VALUE, contains=site.find("a"), count=None, branch=site.cli.branch)
    site.cli.sandbox.faults.add(rule)
    site.write("abc", "new")
    await trigger_sync(site.context, NAME, reason="CHG-1")
    await site.run_due_pass()
    assert site.read() == {"a": "old", "b": "new", "c": "new"}

    site.write("abcd", "new")
    await trigger_sync(site.context, NAME, retry=False)
    await site.run_due_pass()

    assert "d" in site.read()
    assert await read_last_reasons(site) == [f"Scheduled sync '{NAME}'"]


async def test_reason_that_cannot_be_stored_triggers_nothing(site: Installation) -> None:
    token = await create_token(site.context, "grace", Role.READER)
    for reason in ("x" * 1001, "CHG\0", f"CHG-1 {token.text}"):
        with pytest.raises(UsageError):
            await trigger_sync(site.context, NAME, reason=reason)

    assert not (await site.get_status()).triggered


# Unblocking


async def test_sync_recovers_after_its_run_is_resumed(site: Installation) -> None:
    deny_writes(site)
    failing = await site.sync()
    assert failing.state == "failing"

    site.cli.sandbox.faults.clear()
    site.cli.expect(0, "resume", failing.last_pass_runs[0])
    assert await read_state_after_due_pass(site) == "in_sync"


async def test_resuming_a_revert_requests_a_pass_that_asks(site: Installation) -> None:
    await site.sync()
    site.write("abc", "new")
    revert = await site.app.revert(str((await site.sync()).last_run))
    deny_writes(site)
    await site.app.apply(revert.run, expected_checksum=None)
    site.cli.sandbox.faults.clear()

    site.cli.expect(0, "resume", revert.run_id)
    assert await read_state_after_due_pass(site) == "waiting"


async def test_end_of_a_freeze_requests_a_pass(site: Installation) -> None:
    await site.sync()
    site.cli.expect(0, "freeze", "--reason", "year end")
    site.cli.expect(0, "unfreeze", "--reason", "new year")

    assert await site.run_due_pass() is not None


@pytest.mark.parametrize(("released", "is_triggered"), [("other", True), ("tags", False)])
async def test_release_requests_a_pass_only_of_the_sources_that_remain(
    site: Installation, released: str, is_triggered: bool
) -> None:
    site.cli.source(*make_tags("a"), name="other")
    await site.app.sync("config.yml")
    site.write()
    await site.sync()

    await transfer_ownership(site.context, released, None)
    assert (await site.get_status()).triggered == is_triggered


# An older plan that is forced through


@pytest.mark.long
async def test_sync_is_not_in_sync_after_an_older_run_is_resumed_over_a_newer_one(site: Installation) -> None:
    await site.sync()
    site.write("abc", "older")
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.UNAUTHORISED_401, branch=site.cli.branch))
    older = str((await site.sync()).last_run)
    site.write("abc", "newer")
    assert (await site.sync()).state == "in_sync"

    site.cli.expect(0, "resume", older, "--freshness", "none", "--allow-stale")
    assert site.read()["c"] == "older"
    assert (await site.get_status()).state == "pending"

    assert await read_state_after_due_pass(site) == "in_sync"
    assert site.read()["c"] == "newer"


@pytest.mark.long
async def test_sync_is_not_in_sync_after_an_older_plan_is_applied_over_a_newer_one(site: Installation) -> None:
    await site.sync()
    site.write("abc", "older")
    older = await site.app.plan("config.yml")
    site.write("abc", "newer")
    await site.app.apply((await site.app.plan("config.yml")).run, expected_checksum=None)

    await site.app.apply(older.run, expected_checksum=None, policy=Policy(allow_stale=True, freshness="none"))
    assert site.read()["c"] == "older"
    assert (await site.get_status()).state == "pending"

    await site.app.apply((await site.app.plan("config.yml")).run, expected_checksum=None)
    assert (await site.get_status()).state == "in_sync"
