"""The ``sync`` and ``init`` commands, and how a sync finds its destination."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from tests.support.harness.cli import (
    CONFIGURATION,
    PLAN,
    SYNC,
    TOKEN,
    CommandLine,
    make_tags,
    reviewed,
    run_main,
)

NO_ENVIRONMENT = {"INFRAHUB_ADDRESS": "", "INFRAHUB_API_TOKEN": "", "INFRAHUB_DEFAULT_BRANCH": ""}


def write_destination_into_file(cli: CommandLine) -> None:
    settings = json.dumps({"url": cli.sandbox.url, "token": TOKEN, "branch": cli.branch})
    (cli.folder / "config.yml").write_text(CONFIGURATION.replace("infrahub\n", f"infrahub\n  settings: {settings}\n"))


@pytest.mark.rules("C3", "C50", "H30")
def test_repeated_sync_writes_and_records_nothing(cli: CommandLine) -> None:
    for names in ("abc", "ab"):  # Three creates, then a delete that is only recorded.
        cli.source(*make_tags(names))
        position = cli.sync()["run"]["position"]
        assert "Nothing to apply" in cli.expect(0, *SYNC)
        last_event = cli.read(0, "replay", "--branch", cli.branch)[-1]
        assert (last_event["position"] <= position + 1, cli.mutations()) == (True, 3)
    assert json.loads((cli.folder / "runs/tags/last-successful-rowcounts.json").read_text()) == {"BuiltinTag": 2}


def test_sync_applies_only_after_confirmation(cli: CommandLine) -> None:
    cli.source(*make_tags("ab"))
    for answer, terminal, code, mutations in (("y\n", False, 64, 0), ("\n", True, 3, 0), ("y\n", True, 0, 2)):
        result = run_main(SYNC[:-1], cwd=cli.folder, env=cli.environment, stdin=answer, terminal=terminal)
        assert (result.returncode, cli.mutations()) == (code, mutations)
    assert "  + a\n  + b\n" in result.stdout


def test_deletes_need_room_in_the_limit(cli: CommandLine) -> None:
    cli.source(*make_tags("abc"))
    cli.sync()
    cli.source(*make_tags("ab"))
    cli.declare("max_deletes = 0")
    refused = cli.run(*SYNC, "--prune", "--output", "json")
    assert "than max_deletes allows (0)" in refused.stderr
    run = cli.summary(refused, 3)["run"]["run_id"]
    cli.declare("max_deletes = 1")
    assert (cli.read(0, "resume", run)["applied"], cli.mutations()) == (1, 4)


@pytest.mark.rules("G12")
def test_address_and_token_can_come_from_the_sync_file(cli: CommandLine) -> None:
    cli.variables |= NO_ENVIRONMENT
    cli.source(*make_tags("a"))
    write_destination_into_file(cli)
    cli.read(0, "apply", *reviewed(cli.plan()))
    assert cli.mutations() == 1
    stored = [path.read_bytes() for path in (cli.folder / "runs").rglob("*") if path.is_file()]
    assert not any(TOKEN.encode() in data for data in stored)


def test_sync_file_cannot_add_to_the_declared_destinations(cli: CommandLine) -> None:
    cli.source(*make_tags("a"))
    write_destination_into_file(cli)
    (cli.folder / "apply-ledger.toml").write_text('[[destination]]\nurl = "http://elsewhere.invalid"\n')
    assert "is not declared" in cli.expect(1, *SYNC, **NO_ENVIRONMENT)


def test_address_in_the_environment_overrides_the_file_with_a_warning(cli: CommandLine) -> None:
    cli.source(*make_tags("a"))
    text = CONFIGURATION.replace("infrahub\n", "infrahub\n  settings: {url: 'http://other.invalid'}\n")
    (cli.folder / "config.yml").write_text(text)
    assert "although the file has http://other.invalid" in cli.expect(0, *PLAN)


def test_revert_needs_only_the_ledger(cli: CommandLine) -> None:
    cli.source(*make_tags("abc"))
    cli.sync()
    cli.source(*make_tags("a", "new"))
    run = cli.sync("--prune", "--allow-rowcount-drop")["plan"]
    shutil.rmtree(run["run_dir"])
    (cli.folder / "config.yml").unlink()

    plan = cli.read(2, "revert", run["run"], "--detailed-exitcode")
    assert "is a revert" in cli.expect(64, "apply", *reviewed(plan), "--replan")
    assert cli.read(0, "apply", *reviewed(plan))["applied"] == 3


def test_run_that_is_queued_or_never_started_cannot_be_reverted(cli: CommandLine) -> None:
    cli.source(*make_tags("a"))
    planned = cli.plan()
    cli.expect(0, "commit", *reviewed(planned))
    assert "queued or in progress" in cli.expect(8, "revert", planned["run"])
    (Path(planned["run_dir"]) / "plan/operations.jsonl").write_text("")
    cli.sync()  # Its writer first refuses the damaged plan.
    assert "nothing to revert" in cli.expect(64, "revert", planned["run"])
