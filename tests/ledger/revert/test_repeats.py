"""No sync repeats a reverted change without a decision."""

import pytest

from ledger import PlanOptions, Policy
from ledger.app.ownership.transfer import transfer_ownership
from ledger.app.sync.passes import SyncResult
from ledger.app.sync.status import get_sync
from ledger.app.tokens import Role
from ledger.core.exit_codes import ExitCode
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import reviewed
from tests.support.harness.installation import Installation
from tests.support.harness.network import get_request
from tests.support.web.api import served
from tests.support.web.visitors import visitor

pytestmark = pytest.mark.slow

OLD = dict.fromkeys("abc", "old")
SHUT = OLD | {"a": "shut"}
WRONG = {"a": "shut", "b": "old", "d": "new"}
"""An update, a create and a delete."""

PRUNE = PlanOptions(prune=True)


def write(site: Installation, rows: dict[str, str], **config: str) -> None:
    site.cli.source(*({"name": name, "description": text} for name, text in rows.items()), **config)


async def sync(site: Installation, rows: dict[str, str], options: PlanOptions = PRUNE, **config: str) -> SyncResult:
    write(site, rows, **config)
    return await site.app.sync("config.yml", options)


async def revert(site: Installation, run_id: str, *only: str) -> str:
    plan = await site.app.revert(run_id, only=only)
    run = await site.app.apply(plan.run, expected_checksum=None, policy=Policy(allow_deletes=True))
    assert run.status == "applied"
    return run.run_id


async def sync_and_revert(site: Installation, rows: dict[str, str]) -> str:
    """Return the id of a run that has synced some rows, and has been reverted."""
    await sync(site, OLD)
    run_id = (await sync(site, rows)).plan.run_id
    await revert(site, run_id)
    assert site.read() == OLD
    return run_id


@pytest.mark.long
@pytest.mark.parametrize("answer", ["correct", "approve", "reject"])
async def test_repeat_waits_while_the_rest_syncs(site: Installation, answer: str) -> None:
    await sync_and_revert(site, WRONG)
    later = {"b": "later"}
    await sync(site, WRONG | later, PlanOptions(only=["b"]))

    result = await sync(site, WRONG | later)
    assert result.exit_code is ExitCode.APPROVAL_MISSING
    assert site.read() == OLD | later

    if answer == "approve":
        site.cli.expect(0, "approve", get_request(result), "--reason", "CHG-1", "--yes")
    elif answer == "reject":
        site.cli.expect(0, "reject", get_request(result), "--reason", "CHG-1")
    result = await sync(site, (OLD if answer == "correct" else WRONG) | later)
    assert result.exit_code is ExitCode.DONE
    assert site.read() == (WRONG if answer == "approve" else OLD) | later
    assert (await get_sync(site.context, "tags")).state == ("rejected" if answer == "reject" else "in_sync")


@pytest.mark.long
async def test_schedule_keeps_running_and_another_value_needs_no_decision(site: Installation) -> None:
    await site.sync()
    await sync_and_revert(site, SHUT)
    assert (await site.sync()).state == "waiting"
    assert site.read() == OLD

    write(site, OLD | {"a": "third"})
    assert (await site.sync()).state == "in_sync"

    write(site, SHUT)  # The source has written the field since, so this is a new change.
    await site.sync()
    assert site.read() == SHUT


@pytest.mark.long
async def test_each_value_of_several_reverted_runs_waits(site: Installation) -> None:
    await sync(site, OLD)
    second, third = [await sync(site, dict.fromkeys("abc", text)) for text in ("second", "third")]
    await revert(site, third.plan.run_id)
    await revert(site, second.plan.run_id)

    await sync(site, {"a": "third", "b": "second", "c": "fourth"})

    assert site.read() == OLD | {"c": "fourth"}


@pytest.mark.long
@pytest.mark.parametrize("text", ["", "x" * 3000, "é '\"\\ 1e22"], ids=["blank", "long", "escaped"])
async def test_no_option_releases_a_repeat(site: Installation, text: str) -> None:
    wrong = WRONG | {"a": text}
    await sync_and_revert(site, wrong)

    options = PlanOptions(prune=True, overwrite_edits=True, allow_rowcount_drop=True, force_conflicts=True)
    for _ in range(2):  # The second pass finds the request of the first.
        result = await sync(site, wrong, options, on_drift="overwrite")
        assert result.exit_code is ExitCode.APPROVAL_MISSING
        assert site.read() == OLD


async def test_pass_that_cannot_repeat_a_delete_does_not_end_the_guard(site: Installation) -> None:
    without_c = {"a": "old", "b": "old"}
    await sync_and_revert(site, without_c)
    assert (await sync(site, without_c, PlanOptions())).exit_code is ExitCode.DONE

    assert (await sync(site, without_c)).exit_code is ExitCode.APPROVAL_MISSING
    assert site.read() == OLD


async def test_partial_revert_guards_only_what_it_has_undone(site: Installation) -> None:
    await sync(site, OLD)
    wrong = dict.fromkeys("abc", "shut")
    await revert(site, (await sync(site, wrong)).plan.run_id, "a")
    await sync(site, wrong | {"b": "old"})

    await sync(site, wrong)

    assert site.read() == wrong | {"a": "old"}


@pytest.mark.long
async def test_half_applied_revert_is_guarded_and_can_be_resumed_after_a_pass(site: Installation) -> None:
    await sync(site, OLD)
    wrong = dict.fromkeys("abc", "shut")
    plan = await site.app.revert((await sync(site, wrong)).plan.run_id)
    site.cli.sandbox.faults.add(FaultRule(branch=site.cli.branch, answer=FaultAnswer.DROP, nth=2, write=False))
    await site.app.apply(plan.run, expected_checksum=None)

    await sync(site, wrong)
    assert sorted(site.read().values()) == ["old", "shut", "shut"]

    site.cli.expect(0, "resume", plan.run_id)
    assert (await sync(site, wrong)).exit_code is ExitCode.APPROVAL_MISSING
    assert site.read() == OLD


async def test_reverted_revert_is_guarded_in_its_turn(site: Installation) -> None:
    await sync(site, OLD)
    first_revert = await revert(site, (await sync(site, WRONG)).plan.run_id)
    await revert(site, first_revert)
    assert (await sync(site, WRONG)).exit_code is ExitCode.DONE

    assert (await sync(site, OLD)).exit_code is ExitCode.APPROVAL_MISSING
    assert site.read() == WRONG


async def test_lifted_rejection_asks_again(site: Installation) -> None:
    await sync_and_revert(site, WRONG)
    request = get_request(await sync(site, WRONG))
    await site.app.reject(request, reason="Still wrong.")
    await site.app.reopen(request, reason="Ask again.")

    assert (await sync(site, WRONG)).exit_code is ExitCode.APPROVAL_MISSING
    assert site.read() == OLD


async def test_plan_that_was_saved_before_the_revert_is_refused(site: Installation) -> None:
    await sync(site, OLD)
    write(site, SHUT)
    saved = site.cli.plan()
    await revert(site, (await sync(site, SHUT)).plan.run_id)

    assert site.cli.run("apply", *reviewed(saved)).returncode != 0
    assert site.cli.run("apply", *reviewed(saved), "--replan").returncode != 0
    assert site.read() == OLD


async def test_guard_follows_a_transfer_and_ends_with_a_write_of_the_recipient(site: Installation) -> None:
    await sync_and_revert(site, SHUT)
    await transfer_ownership(site.context, "tags", "renamed", branch=site.cli.branch)

    assert (await sync(site, SHUT, name="renamed")).exit_code is ExitCode.APPROVAL_MISSING

    await sync(site, OLD | {"a": "third"}, name="renamed")
    assert (await sync(site, SHUT, name="renamed")).exit_code is ExitCode.DONE


async def test_other_source_may_supply_a_reverted_object_but_not_a_value_that_has_an_owner(site: Installation) -> None:
    await sync_and_revert(site, WRONG)

    await sync(site, WRONG, PlanOptions(), name="cmdb")

    assert site.read() == OLD | {"d": "new"}


async def test_restored_manual_edit_is_asked_about_once_and_can_be_kept(site: Installation) -> None:
    await sync(site, OLD)
    site.edit("a", "by hand")
    overwriting = await sync(site, SHUT, PlanOptions(overwrite_edits=True))
    await revert(site, overwriting.plan.run_id)

    result = await sync(site, SHUT, PlanOptions(overwrite_edits=True))
    await site.app.reject(get_request(result), reason="The edit is right.")

    assert (await sync(site, SHUT)).exit_code is ExitCode.DONE
    assert site.read()["a"] == "by hand"


async def test_document_does_not_repeat_a_reverted_run(site: Installation) -> None:
    def sync_document(code: int, rows: dict[str, str]) -> str:
        entries = ", ".join(f"{name}: {{name: {name}, description: {text}}}" for name, text in rows.items())
        document = f'- {{"@type": reconcile, object: BuiltinTag, value: {{{entries}}}}}'
        (site.cli.folder / "tags.yml").write_text(document)
        result = site.cli.read(code, "sync", "--document", "tags.yml", "--name", "git", "--yes", "--prune")
        return str(result["plan"]["run_id"])

    sync_document(0, OLD)
    await revert(site, sync_document(0, WRONG))

    sync_document(7, WRONG | {"b": "later"})

    assert site.read() == OLD | {"b": "later"}


async def test_request_says_what_it_repeats(site: Installation, private_dsns: dict[str, str]) -> None:
    run_id = await sync_and_revert(site, WRONG)
    request = get_request(await sync(site, WRONG))
    title = "Delete c; update a; create d (repeats a reverted run)"

    async with (
        served(private_dsns, commands=site.context, settings=site.context.settings) as server,
        visitor(server, Role.OPERATOR) as user,
    ):
        page = (await user.get(f"/bindings/1/runs/{request}/review")).text

    assert title in site.cli.expect(0, "status")
    assert title in page
    for review in (site.cli.expect(0, "show", request), page):
        words = " ".join(review.lower().split())
        assert f"it repeats changes of run {run_id.lower()} that were reverted" in words
        assert "this repeats a reverted change of" in words
        assert "keep the revert" in words
