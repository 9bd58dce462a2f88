"""The ``sync`` and ``init`` commands, and how a sync finds its destination."""

import json
import shutil
import subprocess
from pathlib import Path
from unittest import mock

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
from tests.support.harness.declared_destination import NO_ENVIRONMENT, write_destination_into_file


@pytest.mark.rules("C3", "C50", "H30")
@pytest.mark.slow
def test_repeated_sync_writes_and_records_nothing(cli: CommandLine) -> None:
    for names in ("abc", "ab"):  # Three creates, then a delete that is only recorded.
        cli.source(*make_tags(names))
        position = cli.sync()["run"]["position"]
        assert "Nothing to apply" in cli.expect(0, *SYNC)
        last_event = cli.read(0, "replay", "--branch", cli.branch)[-1]
        assert (last_event["position"] <= position + 1, cli.mutations()) == (True, 3)
    assert json.loads((cli.folder / "runs/tags/last-successful-rowcounts.json").read_text()) == {"BuiltinTag": 2}


@pytest.mark.long
def test_sync_applies_only_after_confirmation(cli: CommandLine) -> None:
    cli.source(*make_tags("ab"))
    for typed, terminal, code, mutations in (("y\n", False, 64, 0), ("\n", True, 3, 0), ("y\n", True, 0, 2)):
        result = run_main(SYNC[:-1], cwd=cli.folder, env=cli.environment, stdin=typed, terminal=terminal)
        assert (result.returncode, cli.mutations()) == (code, mutations)
    assert "+ BuiltinTag 'a'" in result.stdout


def answer(cli: CommandLine, answers: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run a command at a terminal, and type one letter for each question."""
    return run_main(arguments, cwd=cli.folder, env=cli.environment, stdin="\n".join(answers), terminal=True)


@pytest.mark.long
@pytest.mark.slow
def test_second_question_releases_what_a_guard_holds(cli: CommandLine) -> None:
    cli.source(*make_tags("abc"))
    cli.sync()
    cli.source(*make_tags("a", "new"))
    assert (answer(cli, "yn", *SYNC[:-1], "--prune").returncode, cli.mutations()) == (7, 4)
    unattended = cli.sync("--prune", code=7)
    assert (unattended["outcome"], unattended["held_run"]["state"]) == ("duplicate", "waiting")

    assert (answer(cli, "y", *SYNC[:-1], "--prune", "--actor", "ada").returncode, cli.mutations()) == (0, 6)
    assert cli.read(0, "runs", "show", unattended["held_run"]["run_id"])["releaser"]["name"] == "ada"


@pytest.mark.long
@pytest.mark.slow
def test_first_question_says_that_held_changes_follow(cli: CommandLine) -> None:
    cli.source(*make_tags("abc"))
    assert "second plan" not in answer(cli, "y", *SYNC[:-1]).stderr
    cli.source(*make_tags("a", "new"))
    assert "Other changes need a decision" in answer(cli, "n", *SYNC[:-1], "--prune").stderr


@pytest.mark.slow
def test_question_about_a_plan_without_writes_offers_to_record_it(cli: CommandLine) -> None:
    cli.source(*make_tags("abc"))
    cli.sync()
    cli.source(*make_tags("ab"))
    assert "Record this plan" in answer(cli, "y", *SYNC[:-1]).stderr


@pytest.mark.long
@pytest.mark.slow
def test_second_question_is_not_asked_for_what_a_rule_holds(cli: CommandLine) -> None:
    cli.declare("require_approval = { deletes = true }")
    cli.source(*make_tags("abc"))
    cli.sync()
    cli.source(*make_tags("ab", "new"))
    result = answer(cli, "yy", *SYNC[:-1], "--prune")
    assert (result.returncode, result.stderr.count("[y/N]"), cli.mutations()) == (7, 1, 5)
    assert ": 2 to update." in result.stdout
    assert "must wait for an approver" in result.stdout
    assert "must wait" not in answer(cli, "y", *SYNC[:-1], "--prune").stdout  # It already waits.


@pytest.mark.long
@pytest.mark.slow
def test_second_question_does_not_release_other_changes_than_it_shows(cli: CommandLine) -> None:
    cli.source(*make_tags("abcde"))
    cli.sync()
    cli.source(*make_tags("ab"))
    waiting = cli.sync("--prune", code=7)["held_run"]["run_id"]
    with mock.patch("producers.planner.triage.earlier_changes._find_duplicate", return_value=waiting):
        cli.source(*make_tags("a"))
        result = answer(cli, "yy", *SYNC[:-1], "--prune")
    assert (result.returncode, "waiting changes to" in result.stderr, cli.mutations()) == (7, False, 5)


@pytest.mark.parametrize(("options", "code", "mutations"), [((), 7, 2), (("--prune",), 0, 3)])
def test_document_deletes_only_with_prune(
    cli: CommandLine, options: tuple[str, ...], code: int, mutations: int
) -> None:
    (cli.folder / "tags.yml").write_text('- {"@type": upsert, object: BuiltinTag, value: {old: {name: old}}}')
    cli.expect(0, "sync", "--document", "tags.yml", "--name", "tags", "--yes")
    (cli.folder / "tags.yml").write_text('- {"@type": reconcile, object: BuiltinTag, value: {new: {name: new}}}')
    cli.expect(code, "sync", "--document", "tags.yml", "--name", "tags", "--yes", *options)
    assert cli.mutations() == mutations


@pytest.mark.long
@pytest.mark.slow
def test_forbidden_deletes_are_refused_before_the_commit(cli: CommandLine) -> None:
    cli.source(*make_tags("abc"))
    cli.sync()
    cli.source(*make_tags("ab"))
    cli.declare("max_deletes = 0")
    runs = cli.read(0, "runs")
    assert "max_deletes = 0 forbids" in cli.expect(3, *SYNC, "--prune")
    assert cli.read(0, "runs") == runs
    cli.declare("max_deletes = 1")
    assert (cli.sync("--prune")["run"]["applied"], cli.mutations()) == (1, 4)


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
    assert "although the configuration file has http://other.invalid" in cli.expect(0, *PLAN)


@pytest.mark.long
@pytest.mark.slow
def test_audit_report_lists_a_guard_that_an_option_has_waived(cli: CommandLine) -> None:
    history = ("history", "--output", "html", "--url", cli.sandbox.url, "--branch", cli.branch)
    cli.source(*make_tags("abc"))
    cli.sync("--allow-rowcount-drop")
    assert "--allow-rowcount-drop" not in cli.expect(0, *history)
    cli.source(*make_tags("a"))
    cli.sync("--prune", "--allow-rowcount-drop")
    report = cli.expect(0, *history)
    assert "2 of 3 BuiltinTag objects" in report
    assert "--allow-rowcount-drop" in report


@pytest.mark.slow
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


@pytest.mark.slow
def test_run_that_is_queued_or_never_started_cannot_be_reverted(cli: CommandLine) -> None:
    cli.source(*make_tags("a"))
    planned = cli.plan()
    (Path(planned["run_dir"]) / "A/BuiltinTag.parquet").write_text("")
    cli.expect(0, "commit", *reviewed(planned))
    assert "queued or in progress" in cli.expect(8, "revert", planned["run"])
    cli.sync()  # Its writer first refuses the damaged plan.
    assert "nothing to revert" in cli.expect(64, "revert", planned["run"])
