"""Committing, applying, stopping and resuming, with the exit code of each outcome."""

import json
import re
import shlex
import signal
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from ledger.app.lookup import format_plan_command
from ledger.core.binding import DestinationBinding
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.manifest import plan_checksum
from ledger.review.context import PlanOrigin
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import (
    PLAN,
    SCHEMA,
    SYNC,
    TOKEN,
    CommandLine,
    make_tags,
    reviewed,
)
from tests.support.servers.sandbox import RunningSandbox

ALLOW = "--allow-destination-change"


@pytest.fixture
def planned(cli: CommandLine) -> dict[str, Any]:
    """Return a plan that creates two tags."""
    cli.source(*make_tags("ab"))
    return cli.plan()


@pytest.fixture
def other(cli: CommandLine) -> Iterator[RunningSandbox]:
    """Declare a second server, with this test's branch."""
    with RunningSandbox(SCHEMA, token=TOKEN) as sandbox:
        sandbox.store.create_branch(cli.branch)
        cli.declare("[[destination]]", f'url = "{sandbox.url}"', f'branch = "{cli.branch}"')
        yield sandbox


def read_run_file(planned: Mapping[str, Any]) -> Any:
    return json.loads((Path(planned["run_dir"]) / "run.json").read_text())


def lose_next_response(cli: CommandLine) -> None:
    cli.sandbox.faults.add(FaultRule(branch=cli.branch, answer=FaultAnswer.DROP, write=True))


@pytest.mark.rules("P122", "P125", "P126", "H30", "H31")
@pytest.mark.slow
@pytest.mark.main_scenario
def test_apply_exits_0_and_the_next_plan_is_empty(cli: CommandLine, planned: dict[str, Any]) -> None:
    run = cli.read(0, "apply", *reviewed(planned), "--reason", "first import")
    assert (run["state"], run["applied"], run["failed_operation"]) == ("applied", 2, None)
    record = read_run_file(planned)
    assert record["status"] == "applied"
    assert set(record["summary"]) == {
        "applied_operations",
        "skipped_delete_operations",
        "skipped_delete_count",
        "failed_operation",
        "failed_operation_wrote",
        "may_have_partially_written",
    }
    assert "was already applied" in cli.expect(0, "apply", *reviewed(planned))
    assert cli.plan()["counts"] == {"create": 0, "update": 0, "remove": 0, "skip": 0, "none": 2}
    assert cli.mutations() == 2


@pytest.mark.rules("G1", "P103", "C30", "C52")
@pytest.mark.parametrize(("file", "text"), [("operations.jsonl", b"old"), ("manifest.json", b"test-")])
def test_edited_plan_exits_3_before_any_write(
    cli: CommandLine, planned: dict[str, Any], file: str, text: bytes
) -> None:
    path = Path(planned["run_dir"]) / "plan" / file
    path.write_bytes(path.read_bytes().replace(text, text.upper()))
    assert "checksum" in cli.expect(3, "apply", *reviewed(planned))
    assert cli.mutations() == 0


@pytest.mark.rules("G1")
def test_script_must_name_the_reviewed_checksum(cli: CommandLine, planned: dict[str, Any]) -> None:
    assert "--expected-checksum" in cli.expect(64, "apply", planned["run"])
    assert planned["plan_checksum"] in cli.expect(6, "commit", planned["run"], "--expected-checksum", "0" * 64)


@pytest.mark.rules("P27", "P38", "P55", "P123", "P136", "P139")
def test_update_of_a_deleted_node_exits_4(cli: CommandLine) -> None:
    tag = cli.sandbox.store.create("BuiltinTag", {"name": "a"}, branch=cli.branch)
    cli.source(*make_tags("a"))
    planned = cli.plan()
    cli.sandbox.store.delete(tag, branch=cli.branch)

    run = cli.read(4, "apply", *reviewed(planned), "--freshness", "none")

    assert (run["state"], run["failed_operation_wrote"]) == ("failed", False)
    record = read_run_file(planned)
    assert record["status"] == "failed"
    assert record["summary"]["failed_operation"] == run["failed_operation"] is not None
    assert cli.sandbox.store.count("BuiltinTag", branch=cli.branch) == 0


@pytest.mark.rules("G3", "G5", "P128", "P129", "P130")
@pytest.mark.slow
def test_lost_response_exits_5_and_can_be_resumed(cli: CommandLine, planned: dict[str, Any]) -> None:
    lose_next_response(cli)
    result = cli.apply(planned, "--actor", "jo", "--reason", "CHG-1007")
    run = cli.summary(result, 5)
    assert (run["failed_operation_wrote"], run["may_have_partially_written"]) == (None, True)
    assert (run["applied"], run["unknown"], run["not_attempted"]) == (0, 1, 1)
    assert f"apply-ledger resume {planned['run']}" in result.stderr

    assert "No worker serves" in cli.expect(
        0, "resume", planned["run"], "--no-wait", "--actor", "ana", "--reason", "ok"
    )
    assert "resume by ana" in cli.expect(0, "runs")
    assert "already requested" in cli.expect(0, "resume", planned["run"])

    assert cli.run("runs", "--output", "json", "show", planned["run_id"]).stdout.startswith("{")
    shown = cli.expect(0, "runs", "show", planned["run_id"])
    for text in (
        "by jo (unverified user): CHG-1007",
        "by ana (unverified user): ok",
        "attempt 1 applied (OutcomeUnknownError",
        "attempt 2 applied",
    ):
        assert text in shown
    assert cli.sandbox.store.count("BuiltinTag", branch=cli.branch) == 2


@pytest.mark.rules("G7", "P129")
@pytest.mark.slow
def test_repeated_apply_resumes_a_run_but_a_repeated_commit_does_not(cli: CommandLine, planned: dict[str, Any]) -> None:
    lose_next_response(cli)
    cli.expect(5, "apply", *reviewed(planned))
    assert cli.read(0, "commit", *reviewed(planned))["first"] is False
    assert cli.read(0, "runs", "show", planned["run"])["open_commands"] == []

    run = cli.read(0, "apply", *reviewed(planned), "--reason", "retry")

    assert run["applied"] == 2
    assert "retry" in [step["reason"] for step in run["timeline"]]


@pytest.mark.slow
def test_repeated_apply_resumes_nothing_during_a_freeze(cli: CommandLine, planned: dict[str, Any]) -> None:
    lose_next_response(cli)
    cli.expect(5, "apply", *reviewed(planned))
    cli.expect(0, "freeze", "--branch", cli.branch, "--reason", "INC-1")

    assert "INC-1" in cli.expect(8, "apply", *reviewed(planned))
    assert cli.read(0, "runs", "show", planned["run"])["open_commands"] == []

    cli.expect(0, "unfreeze", "--branch", cli.branch, "--reason", "over")
    assert cli.read(0, "apply", *reviewed(planned))["applied"] == 2


@pytest.mark.slow
def test_repeated_apply_is_refused_with_another_delivery_or_branch(cli: CommandLine, planned: dict[str, Any]) -> None:
    lose_next_response(cli)
    apply, other_branch = ("apply", *reviewed(planned)), f"{cli.branch}-other"
    cli.sandbox.store.create_branch(other_branch)
    cli.declare("[[destination]]", f'url = "{cli.sandbox.url}"', f'branch = "{other_branch}"')
    cli.expect(5, *apply)

    assert "committed to write directly" in cli.expect(3, *apply, "--propose")
    assert "is unfinished on branch" in cli.expect(3, *apply, "--branch", other_branch, ALLOW)
    assert (cli.mutations(), cli.sandbox.store.count("BuiltinTag", branch=other_branch)) == (1, 0)
    assert cli.read(0, *apply, "--no-propose")["applied"] == 2


@pytest.mark.slow
def test_apply_resumes_the_failed_run_of_a_pass(cli: CommandLine) -> None:
    cli.source(*make_tags("ab"))
    cli.sandbox.faults.add(FaultRule(branch=cli.branch, answer=FaultAnswer.DROP, write=False))
    planned = cli.sync(code=5)["plan"]
    assert cli.read(0, "apply", *reviewed(planned))["applied"] == 2


@pytest.mark.slow
@pytest.mark.parametrize("event", ["commit", "revert", "pass", "pause"])
def test_repeated_apply_tries_nothing_once_its_run_is_overtaken(
    cli: CommandLine, planned: dict[str, Any], event: str
) -> None:
    lose_next_response(cli)
    cli.expect(5, "apply", *reviewed(planned))
    if event == "commit":
        cli.expect(0, "commit", *reviewed(cli.plan()))
    elif event == "revert":
        cli.expect(0, "apply", *reviewed(cli.read(0, "revert", planned["run"])), "--allow-deletes")
    elif event == "pass":
        (cli.folder / "data" / "tags.jsonl").write_text("not JSON")
        assert cli.run(*SYNC).returncode != 0
    else:
        cli.declare("[[sync]]", f'name = "{cli.branch}"', 'config_file = "config.yml"', 'schedule = "@daily"')
        cli.expect(0, "syncs", "pause", cli.branch)

    result = cli.apply(planned)

    causes = {"commit": "another plan", "revert": "a revert", "pass": "synced again", "pause": "its sync is paused"}
    assert re.search(f"The run was not retried, because .*{causes[event]}", result.stderr)
    assert result.returncode != 0
    assert json.loads(result.stdout)["not_attempted"] == 1


@pytest.mark.rules("G11", "P117", "P118")
@pytest.mark.main_scenario
def test_one_attempt_names_all_faults_of_a_damaged_plan(cli: CommandLine, planned: dict[str, Any]) -> None:
    run_dir = Path(planned["run_dir"])
    operations = run_dir / "plan" / "operations.jsonl"
    operations.write_text(operations.read_text().splitlines(keepends=True)[0])
    (run_dir / "A" / "BuiltinTag.parquet").unlink()
    config = cli.folder / "config.yml"
    config.write_text(config.read_text().replace("mapping: description", "mapping: name"))

    output = cli.expect(3, "apply", *reviewed(planned))

    for fault in ("operations.jsonl", "BuiltinTag.parquet", "config.yml has changed"):
        assert fault in output
    record = read_run_file(planned)
    assert (record["status"], record["summary"]["applied_operations"]) == ("refused", [])
    assert cli.mutations() == 0


@pytest.mark.rules("P115")
def test_skipped_deletes_and_filtered_rows_are_shown_without_verbose(cli: CommandLine) -> None:
    cli.sandbox.store.create("BuiltinTag", {"name": "other"}, branch=cli.branch)
    cli.source(*make_tags("ab"))
    with (cli.folder / "config.yml").open("a") as config:
        config.write("    filters:\n      - {field: name, operation: '==', value: a}\n")
    assert "1 of 2 rows of tags" in cli.expect(0, *PLAN)
    assert "warning: 1 object left alone" in cli.expect(0, "apply", *reviewed(cli.plan()))
    assert "1 of 2 rows of tags" in cli.expect(0, *SYNC)


def test_directory_says_where_the_configuration_is(cli: CommandLine, planned: dict[str, Any]) -> None:
    (cli.folder / "checkout").mkdir()
    config = cli.folder / "config.yml"
    (cli.folder / "checkout" / "config.yml").write_text(config.read_text())
    config.write_text(config.read_text().replace("mapping: description", "mapping: name"))
    command = ("apply", "--name", "tags", "--run-id", planned["run_id"])
    assert "has changed" in cli.expect(3, *command)
    assert cli.read(0, *command, "--directory", "checkout")["applied"] == 2


@pytest.mark.slow
def test_stale_plan_exits_6_until_it_is_allowed(cli: CommandLine, planned: dict[str, Any]) -> None:
    cli.source(*make_tags("abc"))
    cli.sync()
    assert "This plan is stale" in cli.expect(0, "show", planned["run"])
    assert "--allow-stale" in cli.expect(6, "apply", *reviewed(planned))
    assert "keeps the options of its first commit" in cli.expect(6, "apply", *reviewed(planned), "--allow-stale")
    cli.expect(0, "resume", planned["run"], "--allow-stale", "--freshness", "none")


def test_manual_edit_exits_6_unless_freshness_is_turned_off(cli: CommandLine) -> None:
    tag = cli.sandbox.store.create("BuiltinTag", {"name": "a"}, branch=cli.branch)
    cli.source(*make_tags("a"))
    planned = cli.plan()
    cli.sandbox.store.update(tag, {"description": "by hand"}, branch=cli.branch)
    refusal = cli.expect(6, "apply", *reviewed(planned))
    assert '"by hand"' in refusal
    assert "next: apply-ledger plan --config-file" in refusal
    assert f"config.yml --branch {cli.branch} " in refusal
    assert cli.read(0, "resume", planned["run"], "--freshness", "none")["applied"] == 1


@pytest.mark.parametrize("branch", ["work", "main"])
def test_suggested_plan_of_a_document_has_its_destination(branch: str) -> None:
    binding = DestinationBinding(url="https://lab.example.com", branch=branch)
    command = format_plan_command(PlanOrigin(document="sites", source="sites"), binding)
    assert command.endswith(f"--name sites --url https://lab.example.com --branch {branch}")


def test_timeout_exits_8_and_leaves_the_run_open(cli: CommandLine, planned: dict[str, Any]) -> None:
    assert "did not end within 0 s" in cli.expect(8, "apply", *reviewed(planned), "--wait-timeout", "0")
    assert cli.read(0, "apply", *reviewed(planned))["applied"] == 2


@pytest.mark.slow
@pytest.mark.parametrize(("code", "command"), [(0, ["commit"]), (8, ["apply", "--wait-timeout", "0"])])
def test_suggested_apply_repeats_the_policy_and_the_target(
    cli: CommandLine, planned: dict[str, Any], code: int, command: list[str]
) -> None:
    (cli.folder / "config.yml").rename(cli.folder / "new name.yml")
    cli.declare()
    cli.variables["INFRAHUB_ADDRESS"] = "http://elsewhere.invalid"
    target = ("--url", cli.sandbox.url.replace("//", "//ada:hunter2@"), "--config-file", "new name.yml")
    output = cli.expect(code, *command, *reviewed(planned), *target, "--on-unknown", "converge", "--allow-stale")
    assert "hunter2" not in output

    lose_next_response(cli)
    [suggested] = re.findall(r"apply-ledger (apply [^`\n]+)", output)
    assert cli.read(0, *shlex.split(suggested))["applied"] == 2


def test_suggested_resume_repeats_the_destination(cli: CommandLine, planned: dict[str, Any]) -> None:
    lose_next_response(cli)
    target = f"--url {cli.sandbox.url} --branch {cli.branch}"
    output = cli.expect(5, "apply", *reviewed(planned), *target.split(), "--config-file", "config.yml")
    assert f"next: apply-ledger resume {planned['run']} {target} --reason TEXT" in output


def test_queued_run_can_be_stopped_before_it_starts(cli: CommandLine, planned: dict[str, Any]) -> None:
    committed = cli.read(0, "commit", *reviewed(planned))
    stopped = cli.read(0, "stop", planned["run"], "--reason", "freeze")
    assert (committed["first"], stopped["first"], committed.keys() == stopped.keys()) == (True, True, True)
    assert "freeze" in cli.expect(130, "apply", *reviewed(planned))
    assert "The run was not retried" in cli.expect(130, "apply", *reviewed(planned))
    assert "not to http://elsewhere" in cli.expect(64, "resume", planned["run"], INFRAHUB_ADDRESS="http://elsewhere")
    assert cli.mutations() == 0


@pytest.mark.rules("G10", "G11")
def test_missing_token_leaves_the_commit_open(cli: CommandLine, planned: dict[str, Any]) -> None:
    assert "INFRAHUB_API_TOKEN" in cli.expect(1, "apply", *reviewed(planned), INFRAHUB_API_TOKEN="")
    cli.expect(0, "apply", *reviewed(planned))


@pytest.mark.rules("P122", "G6")
def test_result_does_not_depend_on_the_run_record(cli: CommandLine, planned: dict[str, Any]) -> None:
    (Path(planned["run_dir"]) / "run.json").unlink()
    assert "could not be updated" in cli.expect(0, "apply", *reviewed(planned), "--config-file", "config.yml")


@pytest.mark.parametrize("brokers", ["", "127.0.0.1:1"], ids=["inbox", "Kafka"])
def test_read_only_login_is_told_to_use_a_token(cli: CommandLine, planned: dict[str, Any], brokers: str) -> None:
    reader = {"APPLY_LEDGER_DSN": cli.get_dsns().reader, "APPLY_LEDGER_KAFKA__BROKERS": brokers}
    for command in (("commit", *reviewed(planned)), SYNC):
        output = cli.expect(1, *command, **reader)
        assert "can only read and plan" in output
        assert "APPLY_LEDGER_TOKEN" in output
    manifests = list(Path(planned["run_dir"]).parent.glob("*/plan/manifest.json"))
    assert len(manifests) == 1  # The sync was refused before it planned.


def test_brokers_alone_are_not_enough_to_commit(cli: CommandLine, planned: dict[str, Any]) -> None:
    only_brokers = {
        "APPLY_LEDGER_DSN": "",
        "APPLY_LEDGER_DATA_DIR": str(cli.folder / "no-ledger"),
        "APPLY_LEDGER_KAFKA__BROKERS": "127.0.0.1:1",
    }
    assert "APPLY_LEDGER_TOKEN" in cli.expect(1, "commit", *reviewed(planned), **only_brokers)


def test_read_only_login_sees_runs_that_the_projections_lack(cli: CommandLine, planned: dict[str, Any]) -> None:
    auditor = {"APPLY_LEDGER_DSN": cli.get_dsns().reader}
    cli.expect(0, "commit", *reviewed(planned))
    assert planned["run_id"] in [run["run_id"] for run in cli.read(0, "runs", "--limit", "1000", **auditor)]
    assert cli.expect(0, "runs", "show", planned["run"], **auditor) == cli.expect(0, "runs", "show", planned["run"])


@pytest.mark.slow
@pytest.mark.rules("C27", "A64")
def test_plan_goes_to_another_destination_only_with_the_flag(
    cli: CommandLine, planned: dict[str, Any], other: RunningSandbox
) -> None:
    apply = ("apply", *reviewed(planned))
    assert ALLOW in cli.expect(3, *apply, INFRAHUB_ADDRESS=other.url)
    assert "not declared" in cli.expect(64, *apply, ALLOW, "--url", "http://elsewhere.invalid")
    assert "--branch" in cli.expect(64, *apply, ALLOW, INFRAHUB_DEFAULT_BRANCH="main")
    cli.expect(0, *apply, ALLOW, INFRAHUB_ADDRESS=other.url)
    assert (cli.mutations(), other.store.count("BuiltinTag", branch=cli.branch)) == (0, 2)
    cli.expect(0, "commit", *reviewed(planned))
    assert "--url and --branch" in cli.expect(64, "stop", planned["run"])


@pytest.mark.slow
@pytest.mark.rules("C28", "A65")
def test_plan_without_a_binding_goes_to_the_named_destination(
    cli: CommandLine, planned: dict[str, Any], other: RunningSandbox
) -> None:
    folder = Path(planned["run_dir"]) / "plan"
    manifest = json.loads((folder / "manifest.json").read_bytes())
    del manifest["destination_binding"], manifest["server"]  # A plan of another tool has neither.
    manifest["plan_checksum"] = plan_checksum(manifest, (folder / "operations.jsonl").read_bytes())
    (folder / "manifest.json").write_bytes(canonical_json_bytes(manifest))
    cli.expect(0, "apply", planned["run"], "--expected-checksum", manifest["plan_checksum"], "--url", other.url)
    assert (cli.mutations(), other.store.count("BuiltinTag", branch=cli.branch)) == (0, 2)
    review = cli.read(0, "show", planned["run"])
    assert review["other_destination"] == {"url": other.url, "branch": cli.branch}


@pytest.mark.rules("G2", "A64")
def test_alias_shares_the_binding_of_its_destination(cli: CommandLine, other: RunningSandbox) -> None:
    cli.sandbox = other  # A server that the ledger knows would refuse the alias until it is declared.
    (cli.folder / "apply-ledger.toml").unlink()
    alias = cli.sandbox.url.replace("127.0.0.1", "localhost")
    cli.source(*make_tags("a"))
    planned = cli.read(0, *PLAN, INFRAHUB_ADDRESS=alias)
    cli.declare(f'aliases = ["{alias}"]')
    assert cli.read(0, "apply", *reviewed(planned))["destination"] == f"{cli.sandbox.url} [{cli.branch}]"

    # Now that the ledger has the first address, the second cannot name the log.
    swapped = f'[[destination]]\nurl = "{alias}"\nbranch = "{cli.branch}"\naliases = ["{cli.sandbox.url}"]'
    (cli.folder / "apply-ledger.toml").write_text(f'{swapped}\nlog_url = "{alias}"')
    assert cli.sandbox.url in cli.expect(1, "resume", planned["run"])


@pytest.mark.rules("G12")
def test_reason_is_not_an_oracle_for_passwords(cli: CommandLine, planned: dict[str, Any]) -> None:
    """A reason that names a password is treated like any other, so it cannot confirm a guess."""
    our_token = cli.read(0, "token", "create", cli.branch, "--role", "reader")["token"]
    refusal = cli.expect(64, "commit", *reviewed(planned), "--reason", f"see {our_token}")
    assert ("contains an API token" in refusal, our_token in refusal) == (True, False)
    passwords = {"PGPASSWORD": "netbox", "APPLY_LEDGER_ADMIN_DSN": "postgresql://admin:correct-horse@db/ledger"}
    cli.expect(0, "commit", *reviewed(planned), "--reason", "sync from netbox, correct-horse", **passwords)


@contextmanager
def inherited_sighup(handler: signal.Handlers) -> Iterator[None]:
    """Set how the processes that start in the block handle SIGHUP. ``nohup`` sets ``SIG_IGN``."""
    previous = signal.signal(signal.SIGHUP, handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGHUP, previous)


@pytest.mark.long
def test_command_under_nohup_ignores_a_hangup(cli: CommandLine) -> None:
    cli.source(*({"name": f"tag-{index}"} for index in range(10)))
    planned = cli.plan()
    held = cli.sandbox.faults.add(FaultRule(branch=cli.branch, nth=2, hold="before-answer"))
    with inherited_sighup(signal.SIG_IGN):
        process = cli.start("apply", *reviewed(planned))
    assert held.wait_reached(60)
    process.send_signal(signal.SIGHUP)
    held.release()
    process.communicate(timeout=60)
    assert (process.returncode, cli.mutations()) == (0, 10)


@pytest.mark.long
@pytest.mark.rules("G4", "P143")
@pytest.mark.parametrize(
    ("number", "state"), [(signal.SIGINT, "stopped"), (signal.SIGTERM, "open"), (signal.SIGHUP, "open")]
)
def test_signal_ends_the_run_between_two_operations(cli: CommandLine, number: signal.Signals, state: str) -> None:
    cli.source(*({"name": f"tag-{index}"} for index in range(50)))
    planned = cli.plan()
    held = cli.sandbox.faults.add(FaultRule(branch=cli.branch, nth=2, hold="before-answer"))
    with inherited_sighup(signal.SIG_DFL):  # The tests themselves may run under nohup.
        process = cli.start("apply", *reviewed(planned), "--output", "json")
    assert held.wait_reached(60)
    assert f"running  run {planned['run_id']}" in cli.expect(0, "runs", "show", planned["run"])
    process.send_signal(number)
    held.release()
    stdout, stderr = process.communicate(timeout=60)

    assert process.returncode == 130, stderr
    run = json.loads(stdout)
    assert (run["state"], run["unknown"], run["failed"]) == (state, 0, 0)
    assert run["applied"] == cli.sandbox.store.count("BuiltinTag", branch=cli.branch) < 50


@pytest.mark.slow
def test_next_pass_checks_a_lost_create_although_it_has_nothing_to_write(cli: CommandLine) -> None:
    cli.source({"name": "lost", "description": "old"})
    cli.sandbox.faults.add(FaultRule(branch=cli.branch, answer=FaultAnswer.DROP, write=True))
    planned = cli.plan()
    apply = ("apply", planned["run"], "--expected-checksum", planned["plan_checksum"])
    assert "may have written" in cli.expect(5, *apply)

    cli.sync()

    report = cli.expect(5, *apply)
    assert ": applied (effect seen)" in report
    assert "may have written" not in report
    assert "apply-ledger resume" not in report
    assert "effect seen" in cli.expect(0, "history", "lost", "--branch", cli.branch)
    assert cli.mutations() == 1


@pytest.mark.slow
def test_plan_and_revert_warn_of_a_kind_outside_the_scope_and_apply_refuses_it(cli: CommandLine) -> None:
    warning = "outside the scope of source 'tags'.\n  The writer will refuse"
    cli.source({"name": "a"})
    applied = cli.plan()
    cli.summary(cli.apply(applied), 0)
    cli.declare("[destination.scopes]", 'tags = ["Dcim*"]')
    cli.source({"name": "a"}, {"name": "b"})
    assert warning in cli.expect(0, "revert", applied["run"])
    assert warning in cli.expect(0, "plan", "--config-file", "config.yml")
    assert "[destination.scopes]" in cli.expect(3, "apply", *reviewed(cli.plan()))
    assert cli.mutations() == 1
