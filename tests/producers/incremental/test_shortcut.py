"""A pass repeats the last report only while nothing that the plan depended on has changed."""

import json
import logging
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from importlib.metadata import EntryPoint
from typing import Any

import asyncpg
import pytest

from ledger import DocumentSource, PlanOptions, Prompts
from ledger.app.ownership.transfer import transfer_ownership
from ledger.app.reports.audit import publish_checkpoints
from ledger.app.settings import DestinationSettings
from ledger.app.sync import shortcut
from ledger.app.sync.passes import SyncResult
from ledger.app.sync.schedules import declare_sync, trigger_sync
from ledger.app.sync.status import get_sync
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.events.envelope import NewEvent, derive_event_id
from producers import sources
from producers.run_directory import SHORTCUT_FILE
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import CONFIGURATION, SYNC, CommandLine, make_tags
from tests.support.harness.installation import NAME, Installation

PRUNE = PlanOptions(prune=True, continue_on_error=True)
"""The options of the scheduled sync."""


async def settle(site: Installation, source: Any = "config.yml", options: PlanOptions = PRUNE) -> SyncResult:
    """Run passes until one takes the shortcut, and check that it reports the same as the one before."""
    planned = await site.app.sync(source, options)
    if planned.outcome == "committed":
        planned = await site.app.sync(source, options)
    repeated = await site.app.sync(source, options)
    assert repeated.shortcut
    assert repeated.model_dump(exclude={"shortcut"}) == planned.model_dump(exclude={"shortcut"})
    return repeated


async def takes_shortcut(site: Installation, source: Any = "config.yml", options: PlanOptions = PRUNE) -> bool:
    return (await site.app.sync(source, options)).shortcut


def configure(site: Installation, text: str) -> None:
    (site.cli.folder / "config.yml").write_text(text)


def remove_plans(site: Installation) -> None:
    for path in site.list_directories():
        shutil.rmtree(path)


def edit_unseen(site: Installation, name: str) -> None:
    """Change a tag without moving its update time, as an edit in Infrahub's database would."""
    site.cli.sandbox.store.branches[site.cli.branch].nodes[site.find(name)].values["description"] = "unseen"


def write_document(site: Installation, name: str, kind: str, /, **values: str) -> DocumentSource:
    path = site.cli.folder / "documents" / f"{name}.yml"
    path.parent.mkdir(exist_ok=True)
    path.write_text(json.dumps([{"@type": "upsert", "object": kind, "value": {name: values}}]))
    return DocumentSource(path, name)


async def append_unknown_event(site: Installation, admin_dsn: str, branch: str) -> None:
    kind = "future.kind"
    admin = await asyncpg.connect(admin_dsn)
    await admin.execute("insert into ledger.event_kind values ($1, false, true)", kind)
    await admin.close()
    ledger = await site.context.get_ledger()
    binding = DestinationBinding(url=site.cli.sandbox.url, branch=branch)
    event = NewEvent(derive_event_id(kind, url=binding.url, branch=branch, key=1), kind, b"{}", None)
    await ledger.events.append_control(await ledger.bindings.register(binding), [event])


# What a pass without changes does


async def test_shortcut_reads_no_objects_and_leaves_no_files(site: Installation) -> None:
    for _ in range(2):
        await site.sync()
    files, before = set(site.cli.folder.rglob("*")), await site.get_status()
    queries = site.cli.sandbox.faults.add(FaultRule(operation="query", count=None))

    status = await site.sync()

    assert queries.fired == 3  # The branch, whether it has ended, and the revisions of all kinds.
    assert set(site.cli.folder.rglob("*")) == files
    assert status.state == "in_sync"
    assert status.last_success != before.last_success


@pytest.mark.long
@pytest.mark.slow
def test_shortcut_and_caches_serve_a_process_with_another_hash_seed(cli: CommandLine) -> None:
    def sync_with_seed(seed: int) -> Any:
        cli.variables["PYTHONHASHSEED"] = str(seed)
        with cli.start(*SYNC, "--output", "json") as process:
            return json.loads(process.communicate()[0])

    policy = ["require_approval = { deletes = true, more_than = 200 }", "max_deletes = 9", "require_scope = true"]
    cli.declare(*policy, 'scopes = { tags = ["Builtin*"] }', 'precedence.sources = ["tags"]')
    cli.source(*make_tags("abc"))
    for _ in range(2):
        cli.sync()

    assert [sync_with_seed(seed)["shortcut"] for seed in (1, 2)] == [True, True]
    cli.source(*make_tags("abcd"))
    assert sync_with_seed(3)["plan"]["destination_read"] == "incremental"


@pytest.mark.slow
async def test_problems_and_held_changes_are_repeated_until_they_are_decided(site: Installation) -> None:
    site.write("abcde")
    await site.app.sync("config.yml")
    site.cli.source(*make_tags("a"), {"name": "b", "description": ["not text"]})
    repeated = await settle(site)
    assert (repeated.outcome, repeated.exit_code, len(repeated.plan.findings)) == ("duplicate", ExitCode(7), 1)
    [status] = await (await site.context.get_ledger()).syncs.list_all("tags")
    assert (status.state, len(status.problems)) == ("waiting", 1)

    assert repeated.held_run is not None
    await site.app.reject(repeated.held_run.run_id, reason="in use")
    result = await site.app.sync("config.yml", PRUNE)
    assert (result.shortcut, result.exit_code) == (False, ExitCode.DONE)


@pytest.mark.slow
async def test_person_can_release_changes_that_a_shortcut_has_repeated(site: Installation) -> None:
    await site.app.sync("config.yml")
    site.write("a")
    await settle(site)

    await site.app.sync("config.yml", PRUNE, prompts=Prompts(confirm=lambda _: True, release=lambda _: True))

    assert site.read() == {"a": "old"}


@pytest.mark.long
@pytest.mark.slow
def test_command_says_which_pass_it_made_and_does_not_import_the_planner(cli: CommandLine) -> None:
    cli.source(*make_tags("ab"))
    assert [cli.sync()["shortcut"] for _ in range(2)] == [False, False]

    command = [sys.executable, "-X", "importtime", "-m", "ledger.cli.main", *SYNC]
    result = subprocess.run(command, cwd=cli.folder, env=cli.environment, capture_output=True, text=True, check=True)
    assert "so no rows were read" in result.stderr
    assert "Nothing to apply: 2 unchanged." in result.stdout
    assert [name for name in ("planner.pipeline", "diffsync", "pyarrow.parquet") if name in result.stderr] == []

    cli.source(*make_tags("abc"))
    assert "Making a new plan, because the source has changed." in cli.expect(0, *SYNC)


@pytest.mark.long
@pytest.mark.slow
async def test_edit_makes_no_plan_or_pass_list_its_kind(site: Installation) -> None:
    await settle(site)
    listings = site.cli.sandbox.faults.add(FaultRule(operation="query", contains="query Timestamps", count=None))

    site.write(description="new")
    await site.app.sync("config.yml", PRUNE)
    assert (site.read()["a"], listings.fired) == ("new", 0)

    await site.app.plan("config.yml")
    await site.app.sync("config.yml", PRUNE)
    assert listings.fired == 0


@pytest.mark.slow
async def test_write_between_the_comparison_and_the_plan_is_read(site: Installation) -> None:
    await settle(site)
    original = shortcut.Shortcut._follow_destination

    async def compare_and_edit(*arguments: Any) -> bool:
        assert await original(*arguments)
        site.edit("a", "by hand")
        return False  # As if another kind had changed.

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(shortcut.Shortcut, "_follow_destination", compare_and_edit)
        result = await site.app.sync("config.yml", PRUNE)

    assert result.held_run is not None


# What ends the shortcut


@pytest.mark.slow
async def test_change_of_either_side_is_noticed(site: Installation) -> None:
    await settle(site)
    path = site.cli.folder / "data/tags.jsonl"
    times = path.stat()
    site.write(description="new")  # The same size and, below, the same time.
    os.utime(path, ns=(times.st_atime_ns, times.st_mtime_ns))
    await settle(site)
    assert site.read()["a"] == "new"

    site.edit("a", "by hand")
    assert not await takes_shortcut(site)
    assert (await get_sync(site.context, "tags")).state == "waiting"


@pytest.mark.slow
async def test_change_during_planning_is_found_by_the_next_pass(site: Installation) -> None:
    await site.sync()
    original = shortcut.PendingShortcut.save

    def edit_and_save(self: shortcut.PendingShortcut, plan: Any, *, is_applied: bool) -> None:
        site.edit("a", "by hand")
        original(self, plan, is_applied=is_applied)

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(shortcut.PendingShortcut, "save", edit_and_save)
        await site.sync()
    await site.sync()
    assert (await site.get_status()).state == "waiting"


@pytest.mark.long
@pytest.mark.slow
async def test_configuration_ends_the_shortcut(site: Installation, monkeypatch: pytest.MonkeyPatch) -> None:
    shutil.copytree(site.cli.folder / "data", site.cli.folder / "copy")
    config = CONFIGURATION.replace("data}", "'${ROWS}'}").replace(
        "infrahub\n", "infrahub\n  settings: {owner: '${WHO}'}\n"
    )
    configure(site, config)
    os.environ.update(ROWS="data", WHO="ada")
    settings = site.app.settings
    destination = DestinationSettings(url=site.cli.sandbox.url, branch=site.cli.branch, max_deletes=1)
    changes: dict[str, Callable[[], object]] = {
        "file": lambda: configure(site, f"{config}on_drift: hold"),
        "variable of the source": lambda: os.environ.update(ROWS="copy"),
        "variable of the destination": lambda: os.environ.update(WHO="grace"),
        "settings": lambda: setattr(
            site.context, "settings", settings.model_copy(update={"destination": (destination,)})
        ),
        "version": lambda: monkeypatch.setattr(shortcut, "version", lambda _: "99"),
        "damaged file": lambda: (site.cli.folder / "runs/tags" / SHORTCUT_FILE).write_text("{"),
        "removed plan": lambda: remove_plans(site),
    }
    for name, change in changes.items():
        await settle(site)
        change()
        assert not await takes_shortcut(site), name

    await settle(site)
    assert not await takes_shortcut(site, options=replace(PRUNE, prune_adopted=True))
    for _ in range(2):
        assert not await takes_shortcut(site, options=replace(PRUNE, only=("BuiltinTag",)))
    await settle(site)
    assert not (await site.app.sync("config.yml", PRUNE, policy=Policy(on_crash="stop"))).shortcut


@pytest.mark.slow
async def test_new_schema_ends_the_shortcut(site: Installation) -> None:
    await settle(site)
    path = site.cli.folder / "runs/tags" / SHORTCUT_FILE
    saved = json.loads(path.read_text())
    assert saved["destination"]["schema_hash"]
    saved["destination"]["schema_hash"] = "earlier"  # The sandbox cannot change its schema.
    path.write_text(json.dumps(saved))
    assert not await takes_shortcut(site)


@pytest.mark.long
@pytest.mark.slow
async def test_only_relevant_events_end_the_shortcut(site: Installation, private_dsns: dict[str, str]) -> None:
    await site.app.sync(write_document(site, "makers", "OrganizationManufacturer", name="acme"))
    await settle(site)
    await site.app.sync(write_document(site, "makers", "OrganizationManufacturer", name="acme", description="new"))
    site.cli.expect(0, "checkpoint", "key", "new", "test")
    assert await publish_checkpoints(site.context)
    assert await takes_shortcut(site)

    # This claims a value that the tag already has, so the destination does not change.
    await site.app.sync(write_document(site, "labels", "BuiltinTag", name="a", description="old"))
    assert not await takes_shortcut(site)

    await settle(site)
    await transfer_ownership(site.context, "labels", None, branch=site.cli.branch)
    assert not await takes_shortcut(site)

    await settle(site)
    await declare_sync(site.context, site.app.settings.sync[0])  # Its deletes now need approval.
    assert not await takes_shortcut(site)

    await settle(site)
    await append_unknown_event(site, private_dsns["admin"], "main")
    assert not await takes_shortcut(site)


@pytest.mark.slow
@pytest.mark.parametrize("head", [(1_000, "ab" * 32), (1, "ab" * 32)], ids=["shorter", "diverged"])
async def test_restored_ledger_ends_the_shortcut(site: Installation, head: tuple[int, str]) -> None:
    await settle(site)
    path = site.cli.folder / "runs/tags" / SHORTCUT_FILE
    saved = json.loads(path.read_text())
    saved["revisions"]["heads"][site.cli.branch] = head  # The pass saw an event that the ledger no longer has.
    path.write_text(json.dumps(saved))
    assert not await takes_shortcut(site)


@pytest.mark.long
@pytest.mark.slow
async def test_full_read_is_made_when_it_is_due_or_requested(site: Installation) -> None:
    await settle(site)
    for hours, is_due in ((23, False), (25, True)):
        edit_unseen(site, "a")
        site.context.clock = lambda hours=hours: datetime.now(UTC) + timedelta(hours=hours)  # type: ignore[misc]
        result = await site.app.sync("config.yml", PRUNE)
        assert (result.held_run is not None) == is_due

    site.edit("a", "old")
    await settle(site)
    assert not await takes_shortcut(site, options=replace(PRUNE, full_extract=True))
    assert await takes_shortcut(site)

    site.context.clock = lambda: datetime.now(UTC)  # The clock is set back.
    assert not await takes_shortcut(site)


@pytest.mark.slow
async def test_change_that_a_plan_has_found_is_requested_by_the_next_pass(site: Installation) -> None:
    await settle(site)
    edit_unseen(site, "a")
    assert (await site.app.plan("config.yml", PlanOptions(full_extract=True))).has_changes

    result = await site.app.sync("config.yml", PRUNE)

    assert result.held_run is not None


@pytest.mark.slow
async def test_failed_pass_is_not_followed_by_a_shortcut(site: Installation) -> None:
    await settle(site)
    (site.cli.folder / "data/tags.jsonl").write_text("{")
    with pytest.raises(ApplyLedgerError):
        await site.app.sync("config.yml", PRUNE)
    site.write()
    assert not await takes_shortcut(site)


@pytest.mark.long
@pytest.mark.slow
async def test_retry_ends_the_shortcut_when_it_is_due_or_requested(
    site: Installation, caplog: pytest.LogCaptureFixture
) -> None:
    now = datetime.now(UTC)
    site.context.clock = lambda: now
    site.write("a", "poison")
    rule = FaultRule(answer=FaultAnswer.INVALID_VALUE, contains="poison", count=None, branch=site.cli.branch)
    fault = site.cli.sandbox.faults.add(rule)
    for _ in range(2):
        await site.sync()
    await settle(site)

    now += timedelta(minutes=6)
    with caplog.at_level(logging.INFO):
        await site.app.sync("config.yml", PRUNE)
    assert (fault.fired, "because a retry is due" in caplog.text) == (3, True)

    await settle(site)
    await trigger_sync(site.context, NAME)
    await site.app.sync("config.yml", PRUNE)
    assert fault.fired == 4


# Revisions of sources


@pytest.mark.slow
async def test_document_takes_the_shortcut_until_its_folder_changes(site: Installation) -> None:
    write_document(site, "first", "BuiltinTag", name="x")
    source = DocumentSource(site.cli.folder / "documents", "labels")
    await settle(site, source)

    write_document(site, "second", "BuiltinTag", name="y")
    await site.app.sync(source, PRUNE)

    assert sorted(site.read()) == ["x", "y"]


@pytest.mark.slow
async def test_infrahub_source_takes_the_shortcut_until_a_peer_changes(site: Installation) -> None:
    store, staging = site.cli.sandbox.store, f"{site.cli.branch}-staging"
    store.create_branch(staging)
    maker = store.create("OrganizationManufacturer", {"name": "acme"}, branch=staging)
    store.create("DcimDeviceType", {"name": "a", "manufacturer": maker}, branch=staging)
    config = CONFIGURATION.replace("jsonl", "infrahub").replace("directory: data", f"branch: {staging}")
    config = config.replace("mapping: tags", "mapping: DcimDeviceType")
    configure(site, config.replace("mapping: description", "mapping: manufacturer.name"))
    await settle(site)

    store.update(maker, {"name": "renamed"}, branch=staging)
    await site.app.sync("config.yml", PRUNE)

    assert site.read() == {"a": "renamed"}


class PlainSource:
    """A plug-in without a revision."""

    def __init__(self, **_: Any) -> None: ...

    def count(self, endpoint: str) -> int:
        return 1

    def rows(self, endpoint: str) -> Iterator[dict[str, Any]]:
        yield from make_tags("a")


class RevisedSource(PlainSource):
    """A plug-in whose revision is in an environment variable."""

    def read_revision(self, endpoints: Sequence[str]) -> str | None:
        return os.environ.get("REVISION")


@pytest.mark.long
@pytest.mark.slow
async def test_source_that_cannot_tell_is_always_read(site: Installation, monkeypatch: pytest.MonkeyPatch) -> None:
    names = ("PlainSource", "RevisedSource")
    installed = [EntryPoint(name, f"{__name__}:{name}", sources.ENTRY_POINT_GROUP) for name in names]
    monkeypatch.setattr(sources, "entry_points", lambda group: installed)
    random_text = """    transforms: [{field: description, expression: "{{ ['old'] | random }}"}]\n"""
    for config in (CONFIGURATION + random_text, *(CONFIGURATION.replace("jsonl", name) for name in names)):
        configure(site, config)
        assert [await takes_shortcut(site, options=PlanOptions()) for _ in range(3)] == [False] * 3

    os.environ["REVISION"] = "1"
    await settle(site, options=PlanOptions())
    os.environ["REVISION"] = "2"
    assert not await takes_shortcut(site, options=PlanOptions())
