"""A full disk under the run directories gives a plain error, and never loses what the ledger records."""

import errno
import json
import os
from pathlib import Path

import pytest

from tests.support.harness.cli import CommandLine


def fill_disk_at(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    """Fail whenever a file of this name is about to be put in place."""
    replace = os.replace

    def replace_unless_full(source: Path, target: Path) -> None:
        if Path(target).name == name:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(target))
        replace(source, target)

    monkeypatch.setattr(os, "replace", replace_unless_full)


@pytest.mark.rules("A5", "C32")
def test_plan_on_a_full_disk_leaves_no_manifest(cli: CommandLine, monkeypatch: pytest.MonkeyPatch) -> None:
    cli.source({"name": "a"})
    fill_disk_at(monkeypatch, "operations.jsonl")
    planned = cli.run("plan", "--config-file", "config.yml")
    assert planned.returncode in (1, 3)
    assert "No space left" in planned.stderr
    assert "Traceback" not in planned.stderr
    assert not list(cli.folder.rglob("manifest.json"))


@pytest.mark.rules("G3")
def test_run_is_recorded_although_its_directory_cannot_be_updated(
    cli: CommandLine, monkeypatch: pytest.MonkeyPatch
) -> None:
    cli.source({"name": "a"})
    planned = cli.plan()
    fill_disk_at(monkeypatch, "run.json")
    applied = cli.apply(planned)
    assert (applied.returncode, cli.mutations()) == (0, 1)
    assert "could not be updated" in applied.stderr
    assert json.loads(cli.run("runs", "show", planned["run_id"], "--output", "json").stdout)["state"] == "applied"
