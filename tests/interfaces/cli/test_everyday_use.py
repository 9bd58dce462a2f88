"""What the everyday commands print and leave behind without any options."""

import json

import pytest

from ledger.app.sync.retention import KEPT_RUNS
from ledger.review.resources import SUMMARY_LIMIT
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import CommandLine, make_tags, reviewed
from tests.support.harness.declared_destination import NO_ENVIRONMENT, write_destination_into_file

INTERNALS = ("tier", "claims", "position", "format", "freshness", "checksum", "remove", "not attempted")


@pytest.mark.slow
def test_sync_prints_its_changes_and_one_line_of_result(cli: CommandLine) -> None:
    cli.source(*make_tags("abc"))
    cli.sync()
    cli.source(*make_tags("a", "new"), *make_tags("b"))
    result = cli.run("sync", "--yes")
    *lines, result_line, warning = result.stdout.splitlines()
    assert lines == [
        "~ BuiltinTag 'a'",
        '    description: "old" → "new"',
        "",
        "Left alone (1): not in the source",
        "  * BuiltinTag 'c'",
        "",
        f"Plan for {cli.sandbox.url} [{cli.branch}]: 1 to update, 1 left alone (not in the source), 1 unchanged.",
    ]
    assert result_line.startswith("tags: 1 updated  applied  run ")
    assert warning == "  warning: 1 object left alone (not in the source)"
    assert [word for word in INTERNALS if word in result.stderr] == []


@pytest.mark.parametrize("command", ["sync --yes --verbose", "--verbose sync --yes"])
def test_verbose_shows_the_internals(cli: CommandLine, command: str) -> None:
    cli.source(*make_tags("a"))
    output = cli.run(*command.split()).stdout
    assert [word for word in INTERNALS if word not in output] == []


def test_many_changes_are_counted_by_kind_with_some_names(cli: CommandLine) -> None:
    cli.source(*({"name": f"tag{number}"} for number in range(SUMMARY_LIMIT + 1)))
    result = cli.run("plan")
    assert result.stdout.splitlines()[:2] == ["+ 21 BuiltinTag: tag0, tag1, tag2 and 18 more", ""]
    assert " --detail" in result.stderr


def test_detail_lists_many_changes_without_the_internals(cli: CommandLine) -> None:
    cli.source(*({"name": f"tag{number}"} for number in range(SUMMARY_LIMIT + 1)))
    output = cli.run("plan", "--detail").stdout
    assert output.count("+ BuiltinTag 'tag") == SUMMARY_LIMIT + 1
    assert [word for word in INTERNALS if word in output] == []


@pytest.mark.slow
def test_delete_is_listed_like_any_other_change(cli: CommandLine) -> None:
    cli.source(*make_tags("abc"))
    cli.sync()
    cli.source(*make_tags("ab"))
    assert cli.run("plan", "--prune").stdout.splitlines() == [
        "- BuiltinTag 'c'",
        "",
        "Why objects are deleted",
        "  BuiltinTag 'c': the row is gone from the source",
        "",
        f"Plan for {cli.sandbox.url} [{cli.branch}]: 1 to delete, 2 unchanged.",
    ]


def test_conflict_is_reported_once(cli: CommandLine) -> None:
    cli.source(*make_tags("a"), name="owner")
    cli.sync()
    cli.source(*make_tags("a", "new"), name="rival")
    assert cli.run("plan").stdout.count("BuiltinTag 'a'") == 1


def test_dry_run_saves_a_plan_that_can_be_applied(cli: CommandLine) -> None:
    cli.source(*make_tags("a"))
    planned = cli.read(0, "sync", "--dry-run")
    assert cli.mutations() == 0
    cli.expect(0, "apply", *reviewed(planned))
    assert cli.mutations() == 1


def test_folder_without_a_configuration_is_told_about_init(cli: CommandLine) -> None:
    assert "apply-ledger init" in cli.expect(64, "plan")


def test_doctor_checks_the_configuration_in_its_folder(cli: CommandLine) -> None:
    cli.source(*make_tags("a"))
    results = json.loads(cli.run("doctor", "--output", "json").stdout)
    assert "Sync" in [result["subject"] for result in results]


def test_help_lists_the_everyday_options_first(cli: CommandLine) -> None:
    text = cli.expect(0, "sync", "--help")
    order = ["Options:", "  --prune ", "  --dry-run ", "Planning:", "  --full-extract", "Applying:", "  --freshness"]
    assert sorted(order, key=text.index) == order


@pytest.mark.rules("P145", "P148")
@pytest.mark.slow
def test_pass_counts_unclaimed_objects_and_plan_lists_them(cli: CommandLine) -> None:
    for name in "xyz":
        cli.sandbox.store.create("BuiltinTag", {"name": name}, branch=cli.branch)
    cli.source(*make_tags("a"))
    assert cli.plan()["counts"]["remove"] == 3
    previewed = cli.read(0, "sync", "--dry-run")
    cli.expect(0, "apply", previewed["run"], "--replan", "--dry-run")

    result = cli.sync()
    assert (result["run"]["planned"], result["plan"]["omissions"]["unclaimed"]) == (1, 3)
    assert "3 objects in Infrahub that no source supplies" in cli.expect(0, "sync", "--yes")


@pytest.mark.long
@pytest.mark.slow
def test_old_run_loses_its_directory_and_can_still_be_shown_and_reverted(cli: CommandLine) -> None:
    runs = []
    for number in range(KEPT_RUNS + 2):
        cli.source(*make_tags("abcdefghij"[: number + 1]))
        runs.append(cli.sync()["run"]["run_id"])
    assert {path.name for path in cli.folder.glob("runs/tags/2*")} == set(runs[-KEPT_RUNS:])

    assert "+ a" in cli.expect(0, "show", runs[0])
    write_destination_into_file(cli)  # Only the runs that remain know where that file is.
    only_token = NO_ENVIRONMENT | {"INFRAHUB_API_TOKEN": cli.environment["INFRAHUB_API_TOKEN"]}
    assert cli.read(0, "revert", runs[0], **only_token)["deletes_count"] == 1


@pytest.mark.slow
def test_failed_run_says_that_a_later_one_has_replaced_it(cli: CommandLine) -> None:
    cli.source(*make_tags("ab"))
    cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.UNAUTHORISED_401, count=None))
    failed = json.loads(cli.run("sync", "--yes", "--output", "json").stdout)["run"]["run_id"]
    cli.sandbox.faults.clear()
    assert "apply-ledger resume" in cli.expect(0, "runs", "show", failed)

    later = cli.sync()["run"]["run_id"]
    output = cli.expect(0, "runs", "show", failed)
    assert f"Run {later} has since applied" in output
    assert "apply-ledger resume" not in output


@pytest.mark.slow
def test_status_lists_what_waits_for_a_person(cli: CommandLine) -> None:
    cli.source(*make_tags("abc"), name="waiting")
    cli.sync()
    cli.source(*make_tags("a"), name="waiting")
    run_id = cli.sync("--prune", code=7)["held_run"]["run_id"]
    _, tasks = cli.expect(0, "status").split("Waiting for a person:")
    assert 'waiting: The request "Delete b and c"' in tasks
    assert f"`apply-ledger show {run_id}`" in tasks


@pytest.mark.slow
def test_status_names_the_run_that_has_failed(cli: CommandLine) -> None:
    cli.source(*make_tags("a"), name="broken")
    cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.UNAUTHORISED_401, count=None))
    failed = json.loads(cli.run("sync", "--yes", "--output", "json").stdout)["run"]["run_id"]
    assert f"See `apply-ledger runs show {failed}`." in cli.expect(0, "status")
