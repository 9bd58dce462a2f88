"""Precedence in the settings file, and the release and transfer of claims."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.harness.cli import CONFIGURATION, CommandLine, InProcessCli

pytestmark = pytest.mark.integration


def select(cli: CommandLine, source: str, description: str) -> None:
    cli.source({"name": "edge", "description": description})
    (cli.folder / "config.yml").write_text(CONFIGURATION.replace("name: tags", f"name: {source}"), encoding="utf-8")


def sync(here: InProcessCli, source: str, description: str) -> dict[str, Any]:
    select(here.cli, source, description)
    return here.cli.summary(here.run("sync", "--config-file", "config.yml", "--yes", "--output", "json"), 0)


def test_sync_follows_added_and_removed_precedence(cli: CommandLine, here: InProcessCli) -> None:
    sync(here, "netbox", "a")
    sync(here, "library", "b")
    settings = cli.folder / "apply-ledger.toml"
    destination = f'[[destination]]\nurl = "{cli.sandbox.url}"\nbranch = "{cli.branch}"\n'
    settings.write_text(f'{destination}precedence.fields.BuiltinTag.description = ["library"]', encoding="utf-8")
    assert [sync(here, "netbox", "a")["outcome"] for _ in range(2)] == ["committed", "unchanged"]
    settings.write_text(destination, encoding="utf-8")
    assert sync(here, "library", "b")["plan"]["conflicts"] == {"open": 1}
    assert cli.mutations() == 1


def test_effects_of_precedence_are_explained(cli: CommandLine, here: InProcessCli) -> None:
    settings = cli.folder / "apply-ledger.toml"
    destination = f'[[destination]]\nurl = "{cli.sandbox.url}"\nbranch = "{cli.branch}"\n'
    settings.write_text(f'{destination}precedence.sources = ["netbox"]', encoding="utf-8")
    sync(here, "netbox", "a")
    sync(here, "library", "b")
    command = ("sync", "--config-file", "config.yml", "--yes")
    assert "1 value is overruled" in here.run(*command, "--force-conflicts").stdout
    transfer = here.run("ownership", "transfer", "netbox", "prod", "--branch", cli.branch, "--yes")
    assert "names 'netbox' but not 'prod'" in transfer.stderr
    settings.write_text(destination, encoding="utf-8")
    warnings = here.run(*command).stderr
    assert "applying this plan removes the recorded one" in warnings
    assert "the recorded precedence was removed" in warnings


def test_transfer_and_release_change_who_may_write(cli: CommandLine, here: InProcessCli) -> None:
    sync(here, "old", "a")
    select(cli, "old", "late")
    late = cli.plan()
    options = ("--branch", cli.branch, "--yes", "--output", "json")
    result = cli.summary(here.run("ownership", "transfer", "old", "new", "--reason", "renamed", *options), 0)
    assert (result["objects"], result["fields"]) == (1, 2)
    dry_run = here.run("apply", late["run"], "--dry-run")
    assert (dry_run.returncode, "owned by new" in dry_run.stderr) == (6, True), dry_run.stderr
    refused = cli.apply(late)
    assert {item["code"] for item in cli.summary(refused, 6)["findings"]} == {"StalePlanError", "OwnershipChangedError"}
    assert '\n    found    "a" owned by new\n' in refused.stderr
    assert "did you mean new?" in here.run("ownership", "release", "neww", *options).stderr
    assert cli.summary(here.run("ownership", "release", "new", *options), 0)["to"] is None
    assert sync(here, "other", "b")["run"]["applied"] == 1
