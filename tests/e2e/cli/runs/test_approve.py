"""Decisions on the command line, and the commands of a login that has only ``ledger_committer``."""

from __future__ import annotations

import asyncio
from urllib.parse import urlsplit

import pytest

from ledger.store.embedded import EmbeddedPostgres
from ledger.store.migrate import set_role_passwords
from tests.e2e.cli.runs.test_require_approval import SYNC, declare
from tests.support.harness.cli import CommandLine, InProcessCli

pytestmark = pytest.mark.integration

JSON = ("--output", "json")


@pytest.fixture
def approver(cli: CommandLine, here: InProcessCli) -> dict[str, str]:
    """Require approval for a source, and return the environment of an approver."""
    declare(cli, '"always"')
    cli.source({"name": "edge", "description": "a"})
    path = cli.folder / "token"
    path.touch(0o600)
    path.write_text(here.run("token", "create", cli.branch, "--role", "approver").stdout, encoding="utf-8")
    return {"APPLY_LEDGER_APPROVER_TOKEN_FILE": str(path)}


def request_approval(here: InProcessCli, *options: str, **environment: str) -> str:
    return str(here.cli.summary(here.run(*SYNC, *JSON, *options, **environment), 7)["run"]["run_id"])


def test_reject_reopen_and_approve(cli: CommandLine, here: InProcessCli, approver: dict[str, str]) -> None:
    run = request_approval(here)
    assert "APPLY_LEDGER_APPROVER_TOKEN" in here.run("approve", run, "--reason", "ok").stderr
    for action in ("reject", "reopen"):
        assert cli.summary(here.run(action, run, "--reason", "why", *JSON, **approver), 0)["state"] == f"{action}ed"
    approve = ("approve", request_approval(here), "--reason", "ok", *JSON)
    assert here.run(*approve, "--expected-checksum", "0" * 64, **approver).returncode == 3
    elsewhere = here.run(*approve, **approver, INFRAHUB_SYNC_CACHE_DIR=str(cli.folder / "empty"))
    assert (cli.summary(elsewhere, 0)["state"], cli.mutations()) == ("approved", 0)
    assert (cli.summary(here.run(*approve, **approver), 0)["state"], cli.mutations()) == ("applied", 1)
    verified = here.run("verify", "--branch", cli.branch)
    assert verified.returncode == 0, verified.stdout


def test_show_includes_approval_and_next_step(here: InProcessCli, approver: dict[str, str]) -> None:
    def show(run: str, *options: str, **environment: str) -> str:
        result = here.run("show", run, *options, **environment)
        return " ".join((result.stdout + result.stderr).split())

    first, name = request_approval(here), here.cli.branch
    assert "needs approval, because the destination requires it for every change." in show(first)
    assert f"apply-ledger approve tags/{first}" in show(first)
    assert f"/runs/{first}/review" in show(first, INFRAHUB_SYNC_CACHE_DIR=str(here.cli.folder / "elsewhere"))
    here.cli.source({"name": "edge", "description": "b"})
    second = request_approval(here)
    assert f"Superseded by run {second}." in show(first)
    here.run("reject", second, "--reason", "CHG-1", **approver)
    assert f"apply-ledger reopen {second}" in here.run("runs", "show", second).stderr
    here.run("reopen", second, "--reason", "CHG-2", **approver)
    assert f"Rejected by {name}: CHG-1 Reopened by {name}: CHG-2" in show(second)
    third = request_approval(here)
    here.run("approve", third, "--reason", "CHG-3", **approver)
    assert f"Approved by {name}: CHG-3" in show(third, "--output", "markdown")


def test_approver_does_not_run_the_committers_file(here: InProcessCli, approver: dict[str, str]) -> None:
    run = request_approval(here, "--freshness", "replan")
    result = here.run("approve", run, "--reason", "ok", *JSON, **approver)
    assert ("FreshnessUnavailableError" in result.stdout, here.cli.mutations()) == (True, 0)
    assert here.run("resume", run).returncode == 0


@pytest.mark.slow
def test_committer_submits_and_waits(
    cli: CommandLine, here: InProcessCli, approver: dict[str, str], request: pytest.FixtureRequest
) -> None:
    admin = asyncio.run(EmbeddedPostgres(cli.data_dir).ensure_running()).admin
    asyncio.run(set_role_passwords(admin, {"ledger_committer": "committer-password"}))
    login = {"APPLY_LEDGER_DSN": urlsplit(admin)._replace(netloc="ledger_committer:committer-password@").geturl()}
    assert "No writer has served" in here.run(*SYNC, **login).stderr
    request_approval(here)
    cli.source({"name": "edge", "description": "b"})
    declare(cli, '"never"')
    alone = here.run(*SYNC, "--wait-timeout", "0", **login)
    assert (alone.returncode, "This login cannot write" in alone.stderr) == (8, True), alone.stderr

    declare(cli, '"always"')
    request.getfixturevalue("service")
    declare(cli, '"never"')
    cli.source({"name": "edge", "description": "c"})
    plan = cli.summary(here.run("plan", "--config-file", "config.yml", *JSON, **login), 0)
    reviewed = (plan["run"], "--expected-checksum", plan["plan_checksum"])
    assert [here.run(command, *reviewed, **login).returncode for command in ("commit", "apply")] == [0, 7]
    assert (here.run("token", "create", "me", "--role", "approver", **login).returncode, cli.mutations()) == (1, 0)
    approved = here.run("approve", *reviewed, "--reason", "ok", *JSON, **login, **approver)
    assert cli.summary(approved, 0)["state"] == "applied"
    assert cli.summary(here.run(*SYNC, *JSON, **login), 0)["outcome"] == "unchanged"
    for command in (("doctor",), ("verify", "--branch", cli.branch)):
        result = here.run(*command, **login)
        assert result.returncode == 0, result.stdout + result.stderr
