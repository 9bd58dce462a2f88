"""What the command line shows of a plan that waits for approval."""

from __future__ import annotations

import json

import pyarrow.parquet as pq
import pytest

from tests.support.harness.cli import CommandLine, InProcessCli

pytestmark = pytest.mark.integration

SYNC = ("sync", "--config-file", "config.yml", "--yes")
PRUNE = (*SYNC, "--output", "json", "--prune", "--allow-deletes")
TAGS = [{"name": name, "description": "x"} for name in "abc"]


def declare(cli: CommandLine, value: str) -> None:
    text = f'[[destination]]\nurl = "{cli.sandbox.url}"\nbranch = "{cli.branch}"\nrequire_approval = {value}'
    (cli.folder / "apply-ledger.toml").write_text(text, encoding="utf-8")


def test_waiting_plan_exits_7_with_its_link(cli: CommandLine, here: InProcessCli) -> None:
    declare(cli, '{ kinds = ["BuiltinTag"] }')
    cli.source({"name": "edge", "description": "a"})
    run = cli.summary(here.run(*SYNC, "--output", "json"), 7)["run"]
    name, link = run["run_id"], run["review_url"]
    assert link == f"http://127.0.0.1:8400/bindings/{run['binding_id']}/runs/{name}/review"
    assert link in here.run("runs").stderr
    assert link in here.run("runs", "show", name).stdout
    assert [here.run(command, name, "--reason", "now").returncode for command in ("resume", "stop")] == [7, 7]

    (cli.folder / "apply-ledger.toml").unlink()
    plan = cli.summary(here.run("plan", "--config-file", "config.yml", "--output", "json"), 0)
    assert plan["approval_reasons"] == ["it changes BuiltinTag"]
    assert "will wait for approval" in here.run("apply", plan["run"], "--dry-run").stderr
    again = here.run("apply", plan["run"], "--expected-checksum", plan["plan_checksum"])
    assert (again.returncode, link in again.stdout) == (7, True)

    cli.source({"name": "edge", "description": "b"})
    assert here.run(*SYNC).returncode == 7
    assert cli.summary(here.run("runs", "show", name, "--output", "json"), 0)["approval"]["state"] == "superseded"
    assert cli.mutations() == 0
    verified = here.run("verify", "--branch", cli.branch)
    assert verified.returncode == 0, verified.stdout + verified.stderr


def test_idle_pass_records_the_policy_and_keeps_a_waiting_revert(cli: CommandLine, here: InProcessCli) -> None:
    def apply(*command: str) -> tuple[str, int]:
        plan = cli.summary(here.run(*command, "--output", "json"), 0)
        options = ("--expected-checksum", plan["plan_checksum"], "--allow-deletes")
        return plan["run"], here.run("apply", plan["run"], *options).returncode

    cli.source({"name": "edge", "description": "a"})
    run, _ = apply("plan", "--config-file", "config.yml")
    declare(cli, '"always"')
    assert here.run(*SYNC).returncode == 0
    (cli.folder / "apply-ledger.toml").unlink()
    revert, code = apply("revert", run)
    assert (code, apply("plan", "--config-file", "config.yml")[1]) == (7, 0)
    assert cli.summary(here.run("runs", "show", revert, "--output", "json"), 0)["state"] == "waiting"


def start_delete(cli: CommandLine, here: InProcessCli) -> str:
    """Sync three tags, drop the last one, and return the run that waits to delete it."""
    declare(cli, "{ deletes = true }")
    cli.source(*TAGS)
    cli.summary(here.run(*PRUNE), 0)
    cli.source(*TAGS[:2])
    return str(cli.summary(here.run(*PRUNE), 7)["run"]["run_id"])


@pytest.mark.parametrize(("rows", "command"), [(3, PRUNE), (2, PRUNE[:-2])], ids=["row is back", "no prune"])
def test_pass_without_writes_supersedes_a_delete(
    cli: CommandLine, here: InProcessCli, rows: int, command: tuple[str, ...]
) -> None:
    run = start_delete(cli, here)
    cli.source(*TAGS[:rows])
    assert [cli.summary(here.run(*command), 0)["outcome"] for _ in range(2)] == ["committed", "unchanged"]
    assert cli.summary(here.run("runs", "show", run, "--output", "json"), 0)["state"] == "superseded"
    assert cli.mutations() == 3


def test_delete_is_rejected_reopened_approved_and_audited(cli: CommandLine, here: InProcessCli) -> None:
    run, approver = start_delete(cli, here), f"grace-{cli.branch}"
    token = cli.summary(here.run("token", "create", approver, "--role", "approver", "--output", "json"), 0)["token"]

    def decide(*arguments: str) -> None:
        result = here.run(*arguments, "--reason", "CHG-1", APPLY_LEDGER_APPROVER_TOKEN=token)
        assert result.returncode == 0, result.stderr

    log = here.run("replay", "--branch", cli.branch, "--output", "ndjson").stdout
    again = cli.summary(here.run(*PRUNE), 7)
    assert (again["outcome"], run in again["run"]["review_url"]) == ("duplicate", True)
    assert here.run("replay", "--branch", cli.branch, "--output", "ndjson").stdout == log != ""

    decide("reject", run)
    idle = cli.summary(here.run(*PRUNE), 0)
    assert idle["outcome"] == "unchanged"
    assert f"rejected by {approver}: CHG-1" in here.run("show", idle["plan"]["run"], "--output", "markdown").stdout

    decide("reopen", run)
    decide("approve", cli.summary(here.run(*PRUNE), 7)["run"]["run_id"], "--no-wait")
    assert cli.summary(here.run(*PRUNE), 0)["run"]["state"] == "applied"
    blame = ("blame", "BuiltinTag", "name=c", "--branch", cli.branch)
    assert f"approved by {approver}" in here.run(*blame).stdout
    deleted = json.loads(here.run(*blame, "--output", "json").stdout)[0]["deleted"]
    assert (deleted["approval"]["reason"], deleted["resumed"]) == ("CHG-1", None)
    assert here.run("export", "out", "--branch", cli.branch).returncode == 0
    rows = pq.read_table(cli.folder / "out" / "runs.parquet").to_pydict()
    assert (rows["approval"], rows["approver"]) == ([None, "reopened", "approved"], [None, approver, approver])
    assert here.run("verify", "--export", "out").returncode == 0


@pytest.mark.parametrize(
    ("value", "problem"),
    [("true", "'never' or 'always'"), ("{}", "at least one rule"), ("{ delete = true }", "did you mean deletes?")],
)
def test_invalid_setting_is_explained(here: InProcessCli, value: str, problem: str) -> None:
    declare(here.cli, value)
    result = here.run("runs")
    assert (result.returncode, problem in result.stderr) == (1, True), result.stderr
