"""The ``revert`` command."""

from __future__ import annotations

import shutil
from typing import Any

import pytest

from tests.support.harness.cli import CONFIGURATION, CommandLine, InProcessCli

pytestmark = pytest.mark.integration

SYNC = ("sync", "--config-file", "config.yml", "--yes", "--output", "json")


def sync(here: InProcessCli, names: str, description: str, *options: str) -> Any:
    here.cli.source(*({"name": name, "description": description} for name in names))
    return here.cli.summary(here.run(*SYNC, *options), 0)["plan"]


def test_revert_needs_only_the_ledger_and_restores_the_baseline(cli: CommandLine, here: InProcessCli) -> None:
    sync(here, "abc", "old")
    run = sync(here, "a", "new", "--prune", "--allow-deletes", "--allow-rowcount-drop")
    shutil.rmtree(run["run_dir"])
    (cli.folder / "config.yml").unlink()

    plan = cli.summary(here.run("revert", run["run"], "--detailed-exitcode", "--output", "json"), 2)
    assert plan.keys() == run.keys()
    assert here.run("apply", plan["run"], "--dry-run").returncode == 0
    assert cli.summary(cli.apply(plan), 0)["applied"] == 3
    assert here.run("verify", "--branch", cli.branch).returncode == 0

    (cli.folder / "config.yml").write_text(CONFIGURATION, encoding="utf-8")
    assert "dropped from 3 to 1 rows" in here.run(*SYNC).stderr
    again = sync(here, "abc", "old", "--prune", "--allow-deletes")
    assert (again["operations_count"], again["claims_count"]) == (0, 0)


def test_revert_prints_conflicts_and_the_command_to_apply(here: InProcessCli) -> None:
    sync(here, "a", "first")
    run = sync(here, "ab", "second")
    here.cli.source({"name": "a", "description": "third"}, {"name": "b", "description": "second"})
    here.run(*SYNC)
    result = here.run("revert", run["run_id"])
    text = " ".join(result.stdout.split())
    assert f"reverts {run['run_id']}" in text
    assert 'description: was "first" before the run, and is now "third"' in text
    assert "--allow-deletes" in result.stderr
