"""Infrahub moves to another address, is replaced, or is restored from a backup."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from ledger import DocumentSource, PlanOptions
from ledger.app.sync.passes import SyncResult
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Delivery, Policy
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from scripts.servers.sandbox.store.store import SandboxStore
from tests.support.harness.cli import CONFIGURATION, PLAN, SYNC, TOKEN, CommandLine, make_tags, reviewed
from tests.support.harness.installation import Installation
from tests.support.plans.sandbox_schema import attribute, kind
from tests.support.proxies.http import http_proxy
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    """Yield a command line for the default branch of a sandbox of its own."""
    attributes = [attribute("name", optional=False, unique=True), attribute("description"), attribute("data", "JSON")]
    tag = kind("Tag", attributes, hfid=["name__value"])
    with RunningSandbox({"main": "servers", "nodes": [tag], "generics": []}, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@pytest.fixture
def store(cli: CommandLine) -> SandboxStore:
    return cli.sandbox.store


def write(site: Installation, names: str, description: str = "old", *, source: str = "tags") -> None:
    """Write a source that keeps manual edits, and whose row ids are the positions of its names."""
    site.write(names, description)
    text = CONFIGURATION.replace("BuiltinTag", "LabTag").replace("name: tags", f"name: {source}")
    (site.cli.folder / "config.yml").write_text(f"{text}on_drift: keep\ntrack_renames: true")


async def sync(
    site: Installation, names: str, description: str = "old", *, source: str = "tags", deliver: Delivery = "direct"
) -> SyncResult:
    write(site, names, description, source=source)
    return await site.app.sync("config.yml", PlanOptions(prune=True), policy=Policy(deliver=deliver))


async def repair(site: Installation, result: SyncResult) -> None:
    """Assert that a pass is held as a whole, and approve it."""
    assert [hold.cause for hold in result.plan.holds] == ["destination_changed"]
    assert result.held_run is not None
    await site.app.approve(result.held_run.run_id, reason="restored", expected_checksum=result.held_run.plan_checksum)
    assert (await site.app.wait(result.held_run.run_id)).state.is_complete


async def assert_edits_are_kept(site: Installation, names: str, description: str) -> None:
    site.edit("a", "by hand")
    assert (await sync(site, names, description)).exit_code is ExitCode.DONE
    assert site.read()["a"] == "by hand"


# Restores


async def test_repair_clears_restored_values_that_the_source_has_cleared_since(
    site: Installation, store: SandboxStore
) -> None:
    async def sync_without_policy(description: str) -> SyncResult:
        site.write("ab", description)
        (site.cli.folder / "config.yml").write_text(CONFIGURATION.replace("BuiltinTag", "LabTag"))
        return await site.app.sync("config.yml")

    await sync_without_policy("old")
    backup = store.back_up()
    for _ in range(2):  # The second pass reads the update times that show the restore.
        await sync_without_policy("")
    store.restore(backup)
    await repair(site, await sync_without_policy(""))
    assert site.read() == dict.fromkeys("ab")


async def test_repair_does_not_store_a_typed_password(site: Installation, store: SandboxStore) -> None:
    password = "Vx7-made-up-41"
    await sync(site, "ab")
    site.edit("a", f"iLO password: {password}")
    backup = store.back_up()
    for _ in range(2):  # The second pass reads the update times that show the restore.
        await sync(site, "ab", "new")
    store.restore(backup)

    held = await sync(site, "ab", "new")
    await repair(site, held)
    await sync(site, "ab", "new")

    plan_files = [path for path in held.plan.run_dir.rglob("*") if path.is_file()]
    assert plan_files
    assert not any(password.encode() in path.read_bytes() for path in plan_files)
    assert site.read() == {"a": f"iLO password: {password}", "b": "new"}


@pytest.mark.long
async def test_each_restore_is_repaired_by_one_decision(site: Installation, store: SandboxStore) -> None:
    await sync(site, "abcd")
    backup = store.back_up()
    await sync(site, "abc", "new")
    for _ in range(2):
        store.restore(backup)
        held = await sync(site, "abc", "new")
        assert (await sync(site, "abc", "new")).outcome == "duplicate"
        assert site.read() == dict.fromkeys("abcd", "old")
        await repair(site, held)
        assert site.read() == dict.fromkeys("abc", "new")
    await assert_edits_are_kept(site, "abc", "new")
    site.cli.expect(ExitCode.DONE, "verify", "--log-only")


@pytest.mark.parametrize("idle_passes", [0, 2])
async def test_update_times_show_a_restore(site: Installation, store: SandboxStore, idle_passes: int) -> None:
    await sync(site, "ab")
    backup = store.back_up()
    for _ in range(1 + idle_passes):
        last = await sync(site, "ab", "new")
    assert last.shortcut == bool(idle_passes)
    store.restore(backup)
    await site.app.plan("config.yml", PlanOptions(full_extract=True))  # This must not use up the evidence.
    await repair(site, await sync(site, "ab", "new"))
    await assert_edits_are_kept(site, "ab", "new")


@pytest.mark.long
async def test_restore_to_the_last_listing_is_noticed(site: Installation, store: SandboxStore) -> None:
    for _ in range(2):
        await sync(site, "ab")
    backup = store.back_up()
    await sync(site, "ab", "new")
    store.restore(backup)
    listings = site.cli.sandbox.faults.add(FaultRule(operation="query", contains="query Timestamps", count=None))

    held = await sync(site, "ab", "new")

    assert listings.fired == 1  # The reused listing has shown the restore, which then calls for a full read.
    await repair(site, held)


@pytest.mark.parametrize("names", ["ab", "a"], ids=["with other writes", "alone"])
@pytest.mark.parametrize("deliver", ["direct", "proposed_change"])
async def test_row_that_is_invalid_during_the_repair_is_written_once_it_is_corrected(
    site: Installation, store: SandboxStore, names: str, deliver: Delivery
) -> None:
    await sync(site, names)
    backup = store.back_up()
    await sync(site, names, "new")
    store.restore(backup)
    configuration = (site.cli.folder / "config.yml").read_text()
    site.cli.source({"name": "a", "description": ["not", "text"]}, *make_tags(names[1:], "new"))
    (site.cli.folder / "config.yml").write_text(configuration)
    held = await site.app.sync("config.yml", PlanOptions(continue_on_error=True), policy=Policy(deliver=deliver))
    await repair(site, held)
    if f"apply-ledger-{held.plan.run_id}" in store.branches:
        store.merge_branch(f"apply-ledger-{held.plan.run_id}")

    assert (await sync(site, names, "new")).exit_code is ExitCode.DONE
    assert site.read() == dict.fromkeys(names, "new")
    await assert_edits_are_kept(site, names, "new")


@pytest.mark.long
async def test_writes_that_fail_during_the_repair_undo_no_edits_later(site: Installation, store: SandboxStore) -> None:
    await sync(site, "ab")
    backup = store.back_up()
    await sync(site, "abc", "new")
    store.restore(backup)
    for name in "ac":
        site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE, contains=f'"{name}"', count=None))
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE, contains=site.find("a"), count=None))
    for _ in range(6):  # Each write is tried twice before it is skipped.
        held_run = (await site.app.sync("config.yml", PlanOptions(continue_on_error=True))).held_run
        if held_run is not None:
            await site.app.approve(held_run.run_id, reason="restored", expected_checksum=held_run.plan_checksum)
            await site.app.wait(held_run.run_id)
    write(site, "abcd", "new")
    await repair(site, await site.app.sync("config.yml", PlanOptions(continue_on_error=True)))
    assert site.read() == {"a": "old", "b": "new", "d": "new"}

    site.cli.sandbox.faults.clear()
    assert (await sync(site, "abcd", "new")).exit_code is ExitCode.DONE
    assert site.read() == dict.fromkeys("abcd", "new")


@pytest.mark.long
async def test_restore_holds_every_source(site: Installation, store: SandboxStore) -> None:
    await sync(site, "abc")
    await sync(site, "x", source="other")
    backup = store.back_up()
    await sync(site, "ab")
    await sync(site, "xy", source="other")
    store.restore(backup)
    await repair(site, await sync(site, "ab"))
    await repair(site, await sync(site, "xy", source="other"))
    assert (await sync(site, "z", source="later")).exit_code is ExitCode.DONE
    assert sorted(site.read()) == list("abxyz")


async def test_returned_object_can_be_pruned_after_the_repair(site: Installation, store: SandboxStore) -> None:
    await sync(site, "abc")
    backup = store.back_up()
    await sync(site, "ab")
    store.restore(backup)
    await repair(site, await site.app.sync("config.yml"))
    assert (await sync(site, "ab")).exit_code is ExitCode.DONE
    assert sorted(site.read()) == ["a", "b"]


@pytest.mark.long
async def test_edits_reverts_and_branches_are_no_restore(site: Installation, store: SandboxStore) -> None:
    await sync(site, "abc")
    store.create_branch("early")
    pruned = await sync(site, "ab")
    site.cli.expect(ExitCode.DONE, *SYNC, INFRAHUB_DEFAULT_BRANCH="early")  # It still has the deleted node.
    site.cli.expect(ExitCode.DONE, "apply", *reviewed(site.cli.read(0, "revert", pruned.plan.run)))
    assert not (await sync(site, "abc")).plan.holds

    store.create_branch("late")
    write(site, "ab")
    site.cli.expect(ExitCode.DONE, *SYNC, "--prune", INFRAHUB_DEFAULT_BRANCH="late")
    assert not (await sync(site, "abc")).plan.holds
    store.merge_branch("late")
    assert not (await sync(site, "ab", "new")).plan.holds

    for name in "ab":
        site.edit(name, "old")
    assert (await sync(site, "ab", "new")).exit_code is ExitCode.DONE


async def test_update_that_infrahub_takes_for_no_change_is_no_restore(site: Installation) -> None:
    document = site.cli.folder / "tags.ndjson"
    for enabled in (1, True, True):  # Infrahub compares these as Python does, and then keeps the old value and time.
        value = {"a": {"name": "a", "data": {"enabled": enabled}}}
        document.write_text(json.dumps({"@type": "upsert", "object": "LabTag", "matchOn": ["name"], "value": value}))
        result = await site.app.sync(DocumentSource(document, "tags"))
        assert not result.plan.holds


async def test_proposal_that_a_restore_removed_is_made_again(site: Installation, store: SandboxStore) -> None:
    await sync(site, "ab")
    backup = store.back_up()
    lost = await sync(site, "ab", "new", deliver="proposed_change")
    store.restore(backup)
    again = await sync(site, "ab", "new", deliver="proposed_change")
    states = [(await site.app.get_run(result.plan.run_id)).state for result in (lost, again)]
    assert states == ["superseded", "proposed"]
    site.cli.expect(ExitCode.DONE, "verify", "--log-only")


@pytest.mark.long
async def test_repair_can_be_proposed(site: Installation, store: SandboxStore) -> None:
    await sync(site, "abc")
    backup = store.back_up()
    await sync(site, "ab", "new")
    store.restore(backup)
    held = await sync(site, "ab", "new", deliver="proposed_change")
    await repair(site, held)
    assert (await sync(site, "ab", "new", deliver="proposed_change")).outcome == "duplicate"
    store.merge_branch(f"apply-ledger-{held.plan.run_id}")
    assert site.read() == dict.fromkeys("ab", "new")
    await assert_edits_are_kept(site, "ab", "new")


@pytest.mark.long
async def test_later_plan_does_not_end_the_hold_of_a_proposed_repair(site: Installation, store: SandboxStore) -> None:
    await sync(site, "abc")
    backup = store.back_up()
    await sync(site, "ab", "new")
    store.restore(backup)
    await repair(site, await sync(site, "ab", "new", deliver="proposed_change"))
    later = (await sync(site, "abd", "new", deliver="proposed_change")).plan.held_part
    assert later is not None
    assert later.manifest.server is not None
    assert not later.manifest.server.is_repair


# Another server


async def test_other_server_gets_no_write_unasked(site: Installation, store: SandboxStore) -> None:
    empty = store.back_up()
    await sync(site, "ab")
    write(site, "abc")
    earlier = site.cli.read(0, *PLAN)
    store.restore(empty)
    store.deployment_id = "another"
    assert "replaced or restored" in site.cli.expect(ExitCode.STALE, "apply", *reviewed(earlier), "--allow-stale")
    held = await sync(site, "abc")
    assert site.read() == {}
    await repair(site, held)
    await assert_edits_are_kept(site, "abc", "old")


async def test_hold_ends_when_the_known_server_is_back(site: Installation, store: SandboxStore) -> None:
    await sync(site, "ab")
    await assert_edits_are_kept(site, "ab", "old")
    assert (await sync(site, "ab")).shortcut
    known_id, store.deployment_id = store.deployment_id, "another"
    held = await sync(site, "ab")
    assert held.exit_code is ExitCode.APPROVAL_MISSING
    store.deployment_id = known_id
    await assert_edits_are_kept(site, "ab", "old")
    assert (await site.app.get_run(held.plan.run_id)).state == "superseded"


@pytest.mark.long
async def test_branch_and_proposal_outlast_a_wrong_server(site: Installation, store: SandboxStore) -> None:
    empty = store.back_up()
    await sync(site, "ab")
    store.create_branch("work")
    write(site, "x", source="other")
    site.cli.expect(ExitCode.DONE, *SYNC, INFRAHUB_DEFAULT_BRANCH="work")
    proposed = await sync(site, "ab", "new", deliver="proposed_change")
    known, known_id = store.back_up(), store.deployment_id

    store.restore(empty)
    store.deployment_id = "another"
    assert (await sync(site, "ab", "new", deliver="proposed_change")).exit_code is ExitCode.APPROVAL_MISSING
    store.create_branch("work")
    assert "is the right one" in site.cli.expect(ExitCode.REFUSED, *SYNC, INFRAHUB_DEFAULT_BRANCH="work")

    store.restore(known)
    store.deployment_id = known_id
    assert (await sync(site, "ab", "new", deliver="proposed_change")).exit_code is ExitCode.DONE
    assert (await site.app.get_run(proposed.plan.run_id)).status == "proposed"
    assert len(await (await site.context.get_ledger()).branches.list_open_lives(site.cli.sandbox.url)) == 2


async def test_proposal_is_lost_once_the_other_server_is_approved(site: Installation, store: SandboxStore) -> None:
    empty = store.back_up()
    lost = await sync(site, "ab", deliver="proposed_change")
    store.restore(empty)
    store.deployment_id = "another"
    again = await sync(site, "ab", deliver="proposed_change")
    await repair(site, again)
    states = [(await site.app.get_run(result.plan.run_id)).state for result in (lost, again)]
    assert states == ["superseded", "proposed"]


async def test_hold_ends_if_there_is_nothing_to_repair(site: Installation, store: SandboxStore) -> None:
    await sync(site, "ab")
    store.deployment_id = "another"
    assert (await sync(site, "ab")).exit_code is ExitCode.DONE
    await assert_edits_are_kept(site, "ab", "old")


@pytest.mark.long
async def test_write_is_not_checked_against_another_server(site: Installation, store: SandboxStore) -> None:
    write(site, "a")
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP))
    site.cli.run(*SYNC, APPLY_LEDGER_WRITER__SETTLE_SECONDS="2")
    store.deployment_id = "another"
    await sync(site, "a")
    checks = [event for event in site.cli.read(0, "replay") if event["kind"] == "write.observed"]
    assert [check["body"]["effect"] for check in checks] == ["unclear"]


# Another address


@pytest.fixture
async def old_url(site: Installation, store: SandboxStore, monkeypatch: pytest.MonkeyPatch) -> str:
    """Sync to the default branch and to ``work`` at an address that then stops answering, and return it."""
    async with http_proxy(site.cli.sandbox.url) as proxy:
        monkeypatch.setenv("INFRAHUB_ADDRESS", proxy.url)
        await sync(site, "ab")
        store.create_branch("work")
        monkeypatch.setenv("INFRAHUB_DEFAULT_BRANCH", "work")
        await sync(site, "abc")
    return proxy.url


async def list_logs(site: Installation) -> set[tuple[str, str]]:
    return {(row.url, row.branch) for row in await (await site.context.get_ledger()).bindings.list_all()}


@pytest.mark.long
async def test_logs_continue_at_a_new_address(site: Installation, store: SandboxStore, old_url: str) -> None:
    cli, node_id = site.cli, site.find("a")
    assert f'aliases = ["{old_url}"]' in cli.expect(1, *SYNC)
    cli.declare(f'aliases = ["{old_url}"]')
    write(site, "xbd")
    cli.expect(ExitCode.DONE, *SYNC, INFRAHUB_DEFAULT_BRANCH="work")
    store.merge_branch("work")
    write(site, "b", "from another source", source="other")
    cli.run(*SYNC)

    assert (site.read(), site.find("x")) == (dict.fromkeys("xbd", "old"), node_id)
    assert await list_logs(site) == {(old_url, "main"), (old_url, "work")}
    assert {status["url"] for status in cli.read(0, "status")} == {old_url}
    cli.expect(ExitCode.DONE, "drift")
    cli.expect(ExitCode.DONE, "verify", "--log-only", "--url", cli.sandbox.url)


@pytest.mark.long
async def test_links_lead_to_the_new_address(site: Installation, old_url: str) -> None:
    cli = site.cli
    cli.declare(f'aliases = ["{old_url}"]')
    write(site, "ab", "new")
    for _ in range(2):  # The second pass finds the proposal open.
        output = cli.expect(ExitCode.DONE, *SYNC, "--propose", COLUMNS="400")
        assert f"{cli.sandbox.url}/proposed-changes/" in output
        assert f"{old_url}/proposed-changes/" not in output


async def test_copy_that_is_declared_separate_gets_its_own_log(site: Installation, old_url: str) -> None:
    site.cli.declare("separate = true")
    site.cli.expect(ExitCode.DONE, *SYNC)
    assert await list_logs(site) >= {(old_url, "main"), (site.cli.sandbox.url, "main")}


# Another name


async def test_renamed_sync_is_told_to_transfer_its_claims(site: Installation) -> None:
    await sync(site, "ab")
    write(site, "ab", source="renamed")
    assert "ownership transfer tags renamed" in site.cli.expect(0, *PLAN)
    write(site, "xy", source="unrelated")
    assert "ownership transfer" not in site.cli.expect(0, *PLAN)


async def test_sync_of_another_file_or_of_other_objects_is_not_taken_for_a_renamed_one(site: Installation) -> None:
    await sync(site, "abc")
    write(site, "axy", source="branch-office")
    assert "ownership transfer" not in site.cli.expect(0, *PLAN)

    write(site, "abc", source="assets")
    config, data = site.cli.folder / "config.yml", site.cli.folder / "data"
    (data / "tags.jsonl").rename(data / "assets.jsonl")
    config.write_text(config.read_text().replace("mapping: tags", "mapping: assets"))
    assert "ownership transfer" not in site.cli.expect(0, *PLAN)
