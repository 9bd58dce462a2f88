"""The ``sync`` and ``init`` commands."""

from __future__ import annotations

import io
import json

import pytest

from producers.config.loader import load_configuration
from producers.planner.extract.mapping import compile_mapping
from tests.support.fakes.reader import real_schema
from tests.support.harness.cli import CONFIGURATION, TOKEN, CommandLine, InProcessCli

pytestmark = pytest.mark.integration

SYNC = ("sync", "--config-file", "config.yml", "--output", "json")
TAGS = [{"name": name, "description": "a colour"} for name in ("red", "green", "blue")]
NO_ENVIRONMENT = {"INFRAHUB_ADDRESS": "", "INFRAHUB_API_TOKEN": "", "INFRAHUB_DEFAULT_BRANCH": ""}


class _Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def _sync(here: InProcessCli, *options: str, **environment: str) -> str:
    return str(here.cli.summary(here.run(*SYNC, "--yes", *options, **environment), 0)["outcome"])


def _count_events(here: InProcessCli) -> int:
    return len(json.loads(here.run("replay", "--branch", here.cli.branch, "--output", "json").stdout))


def _write_source_with_destination(cli: CommandLine, count: int) -> None:
    cli.source(*TAGS[:count])
    settings = json.dumps({"url": cli.sandbox.url, "token": TOKEN, "branch": cli.branch})
    (cli.folder / "config.yml").write_text(CONFIGURATION.replace("infrahub\n", f"infrahub\n  settings: {settings}\n"))


@pytest.mark.rules("C50", "H30")
def test_repeated_sync_writes_and_records_nothing(cli: CommandLine, here: InProcessCli) -> None:
    for count in (3, 2, 1):  # Three creates, then one delete, then a second delete.
        cli.source(*TAGS[:count])
        assert _sync(here) == "committed"
        events = _count_events(here)
        assert _sync(here) == "unchanged"
        assert (_count_events(here), cli.mutations()) == (events, 3)


def test_sync_records_claims_and_precedence_once(cli: CommandLine, here: InProcessCli) -> None:
    cli.source(TAGS[0])
    _sync(here)
    cli.source({"name": "red", "description": "a warning"})
    (cli.folder / "config.yml").write_text(CONFIGURATION.replace("name: tags", "name: others", 1))
    destination = f'[[destination]]\nurl = "{cli.sandbox.url}"\nbranch = "{cli.branch}"\n'
    for precedence in ("", 'precedence.sources = ["tags"]', ""):
        (cli.folder / "apply-ledger.toml").write_text(destination + precedence)
        assert (_sync(here), _sync(here), cli.mutations()) == ("committed", "unchanged", 1)
    assert here.run(*SYNC, "--yes", "--on-conflict", "fail").returncode == 3
    assert (_sync(here, "--force-conflicts"), cli.mutations()) == ("committed", 2)


def test_allowed_row_count_drop_becomes_baseline(cli: CommandLine, here: InProcessCli) -> None:
    cli.source(*TAGS)
    _sync(here)
    cli.source(TAGS[0])
    (cli.folder / "config.yml").write_text(CONFIGURATION + "diffsync_flags: [SKIP_UNMATCHED_DST]\n")
    assert _sync(here, "--allow-rowcount-drop") == "committed"
    assert _sync(here) == "unchanged"


def test_sync_applies_only_after_confirmation(cli: CommandLine, here: InProcessCli) -> None:
    cli.source(*TAGS)
    for stdin, code, mutations in ((io.StringIO("y\n"), 64, 0), (_Terminal("\n"), 3, 0), (_Terminal("y\n"), 0, 3)):
        here.monkeypatch.setattr("sys.stdin", stdin)
        assert (here.run(*SYNC).returncode, cli.mutations()) == (code, mutations)


def test_address_and_token_can_come_from_sync_file(cli: CommandLine, here: InProcessCli) -> None:
    _write_source_with_destination(cli, 1)
    assert _sync(here, **NO_ENVIRONMENT) == "committed"
    _write_source_with_destination(cli, 2)
    plan = cli.summary(here.run("plan", *SYNC[1:], **NO_ENVIRONMENT), 0)
    result = here.run("apply", plan["run"], "--expected-checksum", plan["plan_checksum"], **NO_ENVIRONMENT)
    assert (result.returncode, cli.mutations()) == (0, 2)


def test_sync_file_cannot_add_to_declared_destinations(cli: CommandLine, here: InProcessCli) -> None:
    _write_source_with_destination(cli, 1)
    (cli.folder / "apply-ledger.toml").write_text('[[destination]]\nurl = "http://elsewhere.invalid"\n')
    assert "is not declared" in here.run(*SYNC, "--yes", **NO_ENVIRONMENT).stderr
    assert cli.mutations() == 0


def test_init_writes_valid_configuration_once(cli: CommandLine, here: InProcessCli) -> None:
    assert here.run("init").returncode == 0
    assert "already exists" in here.run("init", "--source", "nautobot").stderr
    loaded = load_configuration(cli.folder / "config.yml")
    assert (loaded.config.source.name, loaded.warnings) == ("netbox", ())
    assert list(compile_mapping(loaded.config, real_schema()).kinds) == ["BuiltinTag"]


def test_sync_names_objects_only_in_small_plans(cli: CommandLine, here: InProcessCli) -> None:
    here.monkeypatch.setattr("ledger.cli.sync.MAX_LISTED", 1)
    for count, listed in ((1, 1), (3, 0)):
        cli.source(*TAGS[:count])
        assert here.run(*SYNC, "--yes", "--output", "table").stdout.count("+ name=") == listed


def test_progress_of_planning_does_not_suggest_writes(cli: CommandLine, here: InProcessCli) -> None:
    here.monkeypatch.setattr("ledger.cli.progress.LINE_INTERVAL", 0)
    cli.source(TAGS[0])
    assert "saving the plan: 1 of 1" in here.run(*SYNC, "--yes").stderr
