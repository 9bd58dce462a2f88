"""A sync is ``in_sync`` only if Infrahub has what its source asks for, apart from what a setting leaves alone."""

import pytest

from ledger import PlanOptions, Prompts
from ledger.app.sync.status import get_sync
from ledger.core.exit_codes import ExitCode
from ledger.lifecycle.sync_status import SyncStatus
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import CONFIGURATION, make_tags
from tests.support.harness.installation import Installation

pytestmark = pytest.mark.slow

CONTINUING = PlanOptions(continue_on_error=True)
PRUNING = PlanOptions(prune=True)


async def get_status(site: Installation) -> SyncStatus:
    return await get_sync(site.context, "tags")


def deny(site: Installation, text: str) -> None:
    rule = FaultRule(answer=FaultAnswer.PERMISSION_DENIED, contains=text, count=None, branch=site.cli.branch)
    site.cli.sandbox.faults.add(rule)


async def test_pass_that_leaves_a_write_failed_is_no_success(site: Installation) -> None:
    await site.app.sync("config.yml")
    last_success = (await get_status(site)).last_success
    deny(site, site.find("a"))
    for names in ("abcd", "abcde", "abcdef", "abcdef", "abcdef"):  # The creates get through.
        site.write(names, "new")
        result = await site.app.sync("config.yml", CONTINUING)
        status = await get_status(site)
        assert result.exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
        assert (status.state, status.last_success) == ("failing", last_success)
    assert (result.shortcut, len(site.read())) == (True, 6)

    site.cli.sandbox.faults.clear()
    assert (await site.app.sync("config.yml")).exit_code is ExitCode.DONE
    status = await get_status(site)
    assert status.state == "in_sync"
    assert status.last_success != last_success


async def test_kept_edits_are_in_sync_and_counted(site: Installation) -> None:
    (site.cli.folder / "config.yml").write_text(f"{CONFIGURATION}on_drift: keep")
    await site.sync()
    site.edit("a", "edited")
    for _ in range(2):
        status = await site.sync()
        assert (status.state, status.kept_edits) == ("in_sync", 1)
    assert "Left alone: 1 manual edit" in site.cli.expect(0, "status")
    site.edit("a", "old")
    assert (await site.sync()).kept_edits == 0


async def test_value_entered_in_an_empty_field_is_counted_until_the_file_says_overwrite(site: Installation) -> None:
    site.write("abc", "")
    await site.app.sync("config.yml")
    site.edit("a", "entered")
    for _ in range(3):
        result = await site.app.sync("config.yml")
        status = await get_status(site)
        assert (status.state, status.kept_edits, site.read()["a"]) == ("in_sync", 1, "entered")
    assert result.shortcut
    assert "Left alone: 1 manual edit" in site.cli.expect(0, "status")

    (site.cli.folder / "config.yml").write_text(f"{CONFIGURATION}on_drift: overwrite")
    await site.app.sync("config.yml")
    assert (await get_status(site)).kept_edits == 0
    assert site.read() == dict.fromkeys("abc")


async def test_edits_that_the_last_change_has_overwritten_are_counted(site: Installation) -> None:
    await site.sync()
    site.edit("a", "edited")
    site.cli.sandbox.store.delete(site.find("b"), branch=site.cli.branch)
    site.write("abcd", on_drift="overwrite")
    for _ in range(2):
        assert (await site.sync()).overwritten_edits == 2
    assert "The last change overwrote 2 manual edits" in site.cli.expect(0, "status")

    site.write("abcd", "new")
    assert (await site.sync()).overwritten_edits == 0


async def test_failure_of_an_approved_run_is_not_hidden_by_a_newer_run(site: Installation) -> None:
    await site.app.sync("config.yml")
    for description in ("old", "new"):
        site.write("a", description)
        await site.app.sync("config.yml", PRUNING)
    held = str((await get_status(site)).waiting_run)
    deny(site, "BuiltinTagDelete")
    await site.app.approve(held, reason="retired")
    await site.app.wait(held)
    assert (await get_status(site)).state == "failing"


async def test_declined_plan_is_not_in_sync(site: Installation) -> None:
    await site.app.sync("config.yml")
    site.write("abcd")
    await site.app.sync("config.yml", prompts=Prompts(confirm=lambda _: False))
    assert (await get_status(site)).state == "pending"


@pytest.mark.parametrize("selection", [(), ("--only", "a")])
async def test_reverted_run_is_not_in_sync(site: Installation, selection: tuple[str, ...]) -> None:
    await site.app.sync("config.yml")
    site.write(description="new")
    run = (await site.app.sync("config.yml")).plan.run_id
    site.cli.summary(site.cli.apply(site.cli.read(0, "revert", run, *selection)), 0)
    assert (await get_status(site)).state == "pending"

    await site.app.sync("config.yml")
    assert (await get_status(site)).state == "waiting"


async def test_applied_plan_is_in_sync_unless_it_skips_a_row(site: Installation) -> None:
    site.cli.summary(site.cli.apply(site.cli.plan()), 0)
    assert (await get_status(site)).state == "in_sync"
    site.cli.source(*make_tags("abcd"), {"name": None})
    site.cli.summary(site.cli.apply(site.cli.plan("--continue-on-error")), 0)
    assert (await get_status(site)).state == "pending"


async def test_safe_plan_without_its_held_plan_is_not_in_sync(site: Installation) -> None:
    await site.app.sync("config.yml")
    site.write("a", description="new")
    plan = site.cli.plan("--prune")
    assert plan["held"] is not None
    site.cli.summary(site.cli.apply(plan), 0)
    assert (await get_status(site)).state == "pending"
