"""A sync has the name in its file, and a schedule's own name cannot stand in for that."""

import asyncio
from pathlib import Path

import pytest

from ledger import load_settings
from ledger.app.admin.doctor import check_installation
from ledger.app.settings import Settings
from ledger.app.sync.schedules import declare_sync, pause_sync
from ledger.app.sync.status import get_sync, list_syncs
from ledger.app.tokens import Role, create_token
from ledger.app.worker.scheduler import Scheduler, run_pass
from ledger.app.worker.service import ServiceOptions, run_service
from ledger.core.errors import ConfigurationError
from ledger.store.inbox import CommandListener
from tests.support.harness.cli import CONFIGURATION, PLAN, SYNC, CommandLine, make_tags, reviewed
from tests.support.harness.installation import NAME, Installation

ENTRY = '[[sync]]\nconfig_file = "config.yml"\nschedule = "@hourly"\n'
NAMED_ENTRY = f'{ENTRY}name = "{NAME}"\n'
MISTAKE = f"names '{NAME}', which is a schedule, not a source. That schedule's source is 'tags'"


def load(folder: Path, text: str) -> Settings:
    (folder / "apply-ledger.toml").write_text(text)
    return load_settings(config=folder / "apply-ledger.toml")


@pytest.mark.parametrize(
    ("content", "name"),
    [
        (CONFIGURATION, "tags"),
        ('name: "tags"  # A comment\nsource: [broken', "tags"),
        ('{"source": {"name": "csv"}, "name": "tags"}', "tags"),
        ("source:\n  name: csv", ""),
        ("name: not a name", ""),
        ("name: 'unclosed", ""),
    ],
)
def test_entry_has_the_name_in_its_file(tmp_path: Path, content: str, name: str) -> None:
    (tmp_path / "config.yml").write_text(content)
    assert load(tmp_path, ENTRY).sync[0].name == name


def test_second_entry_of_one_file_needs_a_name(tmp_path: Path) -> None:
    (tmp_path / "config.yml").write_text(CONFIGURATION)
    with pytest.raises(ConfigurationError, match="'tags' is used twice; set another `name`"):
        load(tmp_path, ENTRY * 2)
    assert [entry.name for entry in load(tmp_path, ENTRY + NAMED_ENTRY).sync] == ["tags", NAME]


async def test_sync_stays_paused_when_its_entry_drops_the_name(site: Installation) -> None:
    context = site.context
    await pause_sync(context, NAME)
    context.settings = load(site.cli.folder, ENTRY)

    await declare_sync(context, context.settings.sync[0])

    status = await get_sync(context, "tags")
    assert (status.source, status.state) == ("tags", "paused")


async def test_missing_file_fails_only_its_own_sync(site: Installation) -> None:
    context = site.context
    context.settings = load(site.cli.folder, ENTRY + ENTRY.replace("config.yml", "gone.yml"))

    listener = CommandListener((await context.get_dsns()).writer)
    assert list(Scheduler(context, listener).build_tasks()) == ["sync tags", "triggers", "retention"]
    gone, tags = await list_syncs(context)
    assert (gone.name, gone.state, tags.name) == ("gone.yml", "failing", "tags")
    assert "its name cannot be read from" in str(gone.error)


@pytest.mark.slow
def test_commands_that_plan_or_write_refuse_a_precedence_that_names_a_schedule(cli: CommandLine) -> None:
    cli.source(*make_tags("a"))
    applied = cli.sync()["run"]["run_id"]
    cli.source(*make_tags("a", "new"))
    planned = cli.plan()
    (cli.folder / "tags.json").write_text("[]")
    cli.declare(f'precedence.sources = ["{NAME}", "assets"]', NAMED_ENTRY)

    for command in (
        PLAN,
        SYNC,
        ("plan", "--document", "tags.json", "--name", "assets"),
        ("commit", *reviewed(planned)),
        ("apply", *reviewed(planned)),
        ("revert", applied),
        ("resume", applied),
        ("doctor",),
        ("token", "create", "pipeline", "--role", "operator", "--source", NAME),
    ):
        assert MISTAKE in cli.expect(1, *command), command
    assert cli.mutations() == 1
    cli.expect(0, "status")

    cli.declare('precedence.sources = ["tags", "assets"]', NAMED_ENTRY)
    cli.expect(0, "apply", *reviewed(planned))


async def test_worker_and_its_passes_refuse_a_scope_that_names_a_schedule(site: Installation) -> None:
    context = site.context
    site.cli.declare(f'scopes.{NAME} = ["Builtin*"]', NAMED_ENTRY)
    context.settings = load_settings()

    with pytest.raises(ConfigurationError, match=MISTAKE):
        await run_service(context, ServiceOptions(), asyncio.Event())
    await run_pass(context, context.settings.sync[0])

    assert MISTAKE in str((await get_sync(context, NAME)).error)
    assert site.cli.mutations() == 0


def test_schedule_may_have_the_name_of_another_source(tmp_path: Path) -> None:
    (tmp_path / "config.yml").write_text(CONFIGURATION)
    (tmp_path / "other.yml").write_text(f"name: {NAME}")
    other = ENTRY.replace("config.yml", "other.yml") + 'name = "other"\n'
    destination = f'[[destination]]\nurl = "http://one.example"\nprecedence.sources = ["{NAME}"]\n'
    assert load(tmp_path, destination + NAMED_ENTRY + other).require_destinations()


@pytest.mark.slow
async def test_doctor_lists_the_names_that_no_source_has(site: Installation) -> None:
    context = site.context
    site.cli.source(*make_tags("a"), name="by-hand")
    await site.app.sync("config.yml")
    site.cli.source(*make_tags("a"))
    await create_token(context, "pipeline", Role.OPERATOR, sources=["tags", "nightly"])
    site.cli.declare('precedence.sources = ["tags", "by-hand", "tagz"]', 'scopes.assets = ["Builtin*"]', ENTRY)
    context.settings = load_settings()

    messages = [result.message async for result in check_installation(context) if result.subject == "Names of sources"]

    assert [message.rpartition(": ")[2] for message in messages] == [
        "tagz (did you mean tags?).",
        "assets.",
        "nightly.",
    ]
