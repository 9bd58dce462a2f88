"""Selecting a sync by its name or its file, and the defaults that its ``[[sync]]`` entry gives."""

import re
import shlex
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ledger import load_settings
from ledger.app.planning.selection import SelectedSync, SyncQuery, select_sync
from ledger.core.errors import UsageError
from tests.support.harness.cli import CONFIGURATION, SCHEMA, SYNC, TOKEN, CommandLine, make_tags, reviewed
from tests.support.harness.installation import NAME, Installation
from tests.support.servers.sandbox import RunningSandbox

ENTRY = ("[[sync]]", 'config_file = "config.yml"', 'schedule = "@daily"')
SETTINGS = """
[[destination]]
url = "https://infrahub.example.com"

[[destination]]
url = "https://lab.example.com"

[[sync]]
config_file = "config.yml"
schedule = "@daily"
deliver = "proposed_change"

[[sync]]
name = "tags-staging"
config_file = "config.yml"
branch = "staging"
schedule = "@daily"

[[sync]]
name = "nightly"
config_file = "elsewhere/racks.yml"
branch = "racks"
schedule = "@daily"

[[sync]]
name = "sites"
document = "sites.ndjson"
url = "https://lab.example.com"
branch = "sites"
schedule = "@daily"
"""


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Change to a folder with the settings above, a copy of one of their files, and two syncs without an entry."""
    monkeypatch.chdir(tmp_path)
    for variable in ("INFRAHUB_ADDRESS", "INFRAHUB_URL", "INFRAHUB_DEFAULT_BRANCH"):
        monkeypatch.delenv(variable, raising=False)
    (tmp_path / "elsewhere").mkdir()
    (tmp_path / "apply-ledger.toml").write_text(SETTINGS)
    (tmp_path / "compose.yml").write_text("name: assets\nservices: {}\n")
    for file, name, host in [
        ("config.yml", "tags", "infrahub"),
        ("elsewhere/racks.yml", "racks", "infrahub"),
        ("elsewhere/copy.yml", "racks", "infrahub"),
        ("elsewhere/lab.yml", "racks", "lab"),
        ("sheet.yaml", "assets", "infrahub"),
    ]:
        destination = f"  name: infrahub\n  settings: {{url: 'https://{host}.example.com'}}"
        text = CONFIGURATION.replace("name: tags", f"name: {name}").replace("  name: infrahub", destination)
        (tmp_path / file).write_text(text)
    return tmp_path


def select(folder: Path, query: SyncQuery) -> SelectedSync:
    return select_sync(load_settings(config=folder / "apply-ledger.toml"), query)


@pytest.mark.parametrize(
    ("query", "file", "entry", "branch", "deliver"),
    [
        (SyncQuery("tags"), "config.yml", "tags", None, "proposed_change"),
        (SyncQuery("tags", directory=Path()), "config.yml", "tags", None, "proposed_change"),
        (SyncQuery("tags", branch="trial"), "config.yml", "tags", "trial", "direct"),
        (SyncQuery("tags-staging"), "config.yml", "tags-staging", "staging", "direct"),
        (SyncQuery(branch="staging"), "config.yml", "tags-staging", "staging", "direct"),
        (SyncQuery(config_file=Path("config.yml"), branch="main"), "config.yml", "tags", "main", "proposed_change"),
        (SyncQuery("nightly"), "racks.yml", "nightly", "racks", "direct"),
        (SyncQuery("racks"), "racks.yml", "nightly", "racks", "direct"),
        (SyncQuery(config_file=Path("elsewhere/copy.yml")), "copy.yml", "nightly", "racks", "direct"),
        (SyncQuery(config_file=Path("elsewhere/lab.yml")), "lab.yml", None, None, "direct"),
        (SyncQuery("sites"), "sites.ndjson", "sites", "sites", "direct"),
        (SyncQuery("sites", document=Path("new.ndjson")), "new.ndjson", "sites", "sites", "direct"),
        (SyncQuery("assets"), "sheet.yaml", None, None, "direct"),
    ],
)
def test_sync_is_found_with_its_entry(
    folder: Path, query: SyncQuery, file: str, entry: str | None, branch: str | None, deliver: str
) -> None:
    sync = select(folder, query)
    found = (Path(sync.source.path).name, sync.entry and sync.entry.name, sync.source.branch, sync.deliver)
    assert found == (file, entry, branch, deliver)


@pytest.mark.parametrize(
    ("query", "message"),
    [
        (SyncQuery(), "source: 'tags' and 'tags-staging'. Select the sync by its name"),
        (SyncQuery(config_file=Path("config.yml"), branch="trial"), "Select the sync by its name"),
        (SyncQuery("asets"), "Use one of assets, nightly, sites, tags, tags-staging"),
        (SyncQuery("sites", settings={"directory": "."}), "--source-setting has no effect"),
    ],
)
def test_unclear_selection_is_refused(folder: Path, query: SyncQuery, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        select(folder, query)


def test_name_selects_a_sync_of_the_folder(cli: CommandLine) -> None:
    name = cli.branch  # The ledger is shared, and `status` covers all of it.
    cli.source(*make_tags("ab"), name=name)
    (cli.folder / "config.yml").rename(cli.folder / "second.yml")
    assert name in cli.expect(64, "plan")
    assert f"next: apply-ledger sync {name}" in cli.expect(0, "status", name)
    assert cli.read(0, "sync", name, "--yes")["run"]["applied"] == 2
    assert cli.read(0, "status", name)["state"] == "in_sync"


@pytest.mark.long
def test_status_of_an_entry_shows_a_manual_pass_before_any_worker_has_run(cli: CommandLine) -> None:
    name = f"{cli.branch}-nightly"
    cli.source(*make_tags("ab"), name=cli.branch)
    cli.declare(*ENTRY, f'name = "{name}"', f'branch = "{cli.branch}"')
    cli.expect(0, "sync", name, "--yes")

    status = cli.read(0, "status", name)

    assert (status["name"], status["state"]) == (name, "in_sync")


def test_entry_gives_the_branch_and_continues_past_invalid_rows(cli: CommandLine) -> None:
    staging = f"{cli.branch}-staging"
    cli.sandbox.store.create_branch(staging)
    cli.source(*make_tags("a"), {"name": None})
    cli.declare("covers_branches = true", *ENTRY, f'branch = "{staging}"')
    cli.expect(3, *SYNC, "--no-continue-on-error")

    output = cli.expect(0, *SYNC)

    assert (
        f"Using the settings of sync 'tags': it writes to {cli.sandbox.url} [{staging}], with --continue-on-error."
        in output
    )
    assert (cli.mutations(), cli.sandbox.store.count("BuiltinTag", branch=staging)) == (0, 1)


@pytest.fixture
def proposing(cli: CommandLine) -> Iterator[CommandLine]:
    """Yield a command line for the default branch of a server of its own, whose sync is declared to propose."""
    with RunningSandbox(SCHEMA, token=TOKEN) as sandbox:
        own = replace(cli, sandbox=sandbox, branch="main")
        own.source(*make_tags("ab"))
        own.declare(*ENTRY, 'deliver = "proposed_change"')
        yield own


@pytest.mark.slow
@pytest.mark.parametrize("command", ["sync", "apply", "commit"])
def test_declared_proposal_is_not_written_to_the_default_branch(proposing: CommandLine, command: str) -> None:
    if command == "sync":
        run = proposing.sync()["run"]
    else:
        planned = proposing.plan()
        assert "with --propose" in proposing.expect(0, command, *reviewed(planned))
        run = proposing.read(0, "apply", *reviewed(planned))
    assert (run["state"], proposing.sandbox.store.count("BuiltinTag", branch="main")) == ("proposed", 0)


@pytest.mark.slow
def test_suggested_commands_keep_a_declined_proposal(proposing: CommandLine) -> None:
    [apply] = re.findall(r"next: apply-ledger apply (.+)", proposing.expect(0, "plan", "tags", "--no-propose"))
    [again] = re.findall(r"next: apply-ledger apply (.+)", proposing.expect(0, "commit", *shlex.split(apply)))
    assert "warning" not in proposing.expect(0, "apply", *shlex.split(again))
    assert proposing.sandbox.store.count("BuiltinTag", branch="main") == 2


@pytest.mark.slow
def test_repeated_commit_stays_a_proposal_and_cannot_be_made_direct(proposing: CommandLine) -> None:
    proposing.declare()
    commit = ("commit", *reviewed(proposing.plan()))
    proposing.expect(0, *commit, "--propose")
    assert "committed as a Proposed Change" in proposing.expect(3, *commit, "--no-propose")
    assert "keeps the options" not in proposing.expect(0, *commit)


def count_deletes(cli: CommandLine, *options: str) -> tuple[int, bool]:
    """Plan, and return the number of deletes and whether the command has advised --prune."""
    result = cli.run("plan", NAME, "--output", "json", *options)
    planned: dict[str, Any] = cli.summary(result, 0)
    return (planned["held"] or planned)["deletes_count"], "Add --prune" in result.stderr


@pytest.mark.long
@pytest.mark.slow
async def test_entry_prunes_by_hand_only_under_a_recorded_rule(site: Installation) -> None:
    cli = site.cli
    cli.sync()
    site.write("ab")
    assert count_deletes(cli) == (0, True)

    await site.sync(prune=False, deletes_need_approval=False)
    assert "Add --prune" in cli.expect(0, *SYNC)
    assert count_deletes(cli) == (0, True)  # The manual pass has not recorded the entry's rule.

    await site.sync(prune=False)
    assert count_deletes(cli, "--source-setting", "directory=data") == (0, True)
    assert count_deletes(cli, "--no-prune") == (0, False)
    assert "--prune." in cli.expect(7, *SYNC)
    assert sorted(site.read()) == ["a", "b", "c"]


@pytest.mark.slow
def test_entry_does_not_prune_under_a_rule_that_the_pass_would_lift(cli: CommandLine) -> None:
    entry = (*ENTRY, f'name = "{NAME}"', "prune = true")
    cli.source(*make_tags("abc"))
    cli.declare("require_approval = { deletes = true }", *entry)
    assert "Add --prune" in cli.expect(0, *SYNC)
    cli.source(*make_tags("ab"))
    assert count_deletes(cli) == (1, False)
    cli.declare('require_approval = "never"', *entry)
    assert count_deletes(cli) == (0, True)
