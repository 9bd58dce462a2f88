"""Submitting commands: the choice of destination, receipts and the Python API."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections.abc import Iterator

import httpx
import pytest

from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.manifest import plan_checksum
from scripts.paths import ROOT
from tests.support.harness.cli import SCHEMA, TOKEN, CommandLine, InProcessCli
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.integration

ALLOW = "--allow-destination-change"


@pytest.fixture
def other(cli: CommandLine) -> Iterator[RunningSandbox]:
    """Declare a second server, with this test's branch and main."""
    with RunningSandbox(SCHEMA, token=TOKEN) as sandbox:
        sandbox.store.create_branch(cli.branch)
        declared = ((cli.sandbox.url, cli.branch), (sandbox.url, cli.branch), (sandbox.url, "main"))
        text = "".join(f'[[destination]]\nurl = "{url}"\nbranch = "{branch}"\n' for url, branch in declared)
        (cli.folder / "apply-ledger.toml").write_text(text)
        yield sandbox


@pytest.fixture
def plan(here: InProcessCli) -> tuple[str, ...]:
    """Plan one tag, and return the arguments that commit it."""
    here.cli.source({"name": "a"})
    planned = json.loads(here.run("plan", "--config-file", "config.yml", "-o", "json").stdout)
    return planned["run"], "--expected-checksum", planned["plan_checksum"]


@pytest.mark.rules("C27", "A64")
def test_address_variable_changes_destination_only_with_flag(
    cli: CommandLine, here: InProcessCli, other: RunningSandbox, plan: tuple[str, ...]
) -> None:
    for command in (("apply",), ("commit",), ("apply", "--dry-run")):
        refused = here.run(*command, *plan, INFRAHUB_ADDRESS=other.url)
        assert (refused.returncode, ALLOW in refused.stderr) == (3, True), refused.stderr
    assert other.store.count("BuiltinTag", branch=cli.branch) == 0
    assert here.run("apply", *plan, ALLOW, INFRAHUB_ADDRESS=other.url).returncode == 0
    assert (cli.mutations(), other.store.count("BuiltinTag", branch=cli.branch)) == (0, 1)


@pytest.mark.rules("C27")
def test_applied_plan_can_go_to_second_destination(
    cli: CommandLine, here: InProcessCli, other: RunningSandbox, plan: tuple[str, ...]
) -> None:
    assert here.run("apply", *plan).returncode == 0
    assert "not declared" in here.run("apply", *plan, ALLOW, "--url", "http://elsewhere.invalid").stderr
    assert here.run("apply", *plan, ALLOW, INFRAHUB_DEFAULT_BRANCH="main").returncode == 64
    result = here.run("apply", *plan, ALLOW, "--url", other.url, "--branch", "main")
    assert result.returncode == 0, result.stderr
    assert (cli.mutations(), other.store.count("BuiltinTag", branch="main")) == (1, 1)
    assert "--url and --branch" in here.run("stop", plan[0]).stderr
    assert here.run("verify", "--url", other.url).returncode == 0


@pytest.mark.rules("C28", "A65")
def test_plan_without_binding_goes_to_named_destination(
    cli: CommandLine, here: InProcessCli, other: RunningSandbox, plan: tuple[str, ...]
) -> None:
    folder = cli.folder / "runs" / plan[0] / "plan"
    manifest = json.loads((folder / "manifest.json").read_bytes())
    del manifest["destination_binding"]
    manifest["plan_checksum"] = plan_checksum(manifest, (folder / "operations.jsonl").read_bytes())
    (folder / "manifest.json").write_bytes(canonical_json_bytes(manifest))
    result = here.run("apply", *plan[:2], manifest["plan_checksum"], "--url", other.url)
    assert result.returncode == 0, result.stderr
    assert (cli.mutations(), other.store.count("BuiltinTag", branch=cli.branch)) == (0, 1)


@pytest.mark.slow
@pytest.mark.rules("C27")
def test_http_commit_names_destination(cli: CommandLine, other: RunningSandbox, plan: tuple[str, ...]) -> None:
    server = cli.start("serve", "--local", "--port", "0")
    try:
        assert server.stderr is not None
        address = next(match[0] for line in server.stderr if (match := re.search(r"http://[\d.:]+", line)))
        body = {"run": plan[0], "expected_checksum": plan[2], "url": other.url}
        with httpx.Client(base_url=address, trust_env=False, timeout=60) as client:
            assert client.post("/api/v1/commits", json=body).json()["code"] == "DestinationBindingMismatchError"
            allowed = {**body, "policy": {"allow_destination_change": True}}
            assert client.post("/api/v1/commits", json=allowed).json()["binding"]["url"] == other.url
            undeclared = client.post("/api/v1/commits", json={**allowed, "url": "http://elsewhere.invalid"})
            assert undeclared.is_client_error
    finally:
        server.terminate()
        server.communicate(timeout=60)


def test_stop_and_resume_print_receipts(cli: CommandLine, here: InProcessCli, plan: tuple[str, ...]) -> None:
    committed = json.loads(here.run("commit", *plan, "-o", "json").stdout)
    stopped = json.loads(here.run("stop", plan[0], "-o", "json").stdout)
    applied = here.run("apply", *plan)
    assert (applied.returncode, "{" in applied.stderr) == (130, False)
    assert here.run("resume", plan[0], ALLOW, INFRAHUB_ADDRESS="http://elsewhere.invalid").returncode == 64
    resumed = json.loads(here.run("resume", plan[0], "--no-wait", "-o", "json").stdout)
    assert committed.keys() == stopped.keys() == resumed.keys()
    assert (stopped["first"], resumed["first"], cli.mutations()) == (True, True, 0)


@pytest.mark.rules("G12")
def test_g12_every_command_rejects_database_password(here: InProcessCli, plan: tuple[str, ...]) -> None:
    for command in (("commit", *plan), ("apply", *plan), ("resume", plan[0]), ("stop", plan[0])):
        result = here.run(*command, "--reason", "pw canary-4f1d", PGPASSWORD="canary-4f1d")
        assert (result.returncode, "SecretInTextError" in result.stderr) == (64, True)


def test_python_example_plans_and_applies(cli: CommandLine) -> None:
    cli.source({"name": "a", "description": "first"}, {"name": "b"})
    command = [sys.executable, str(ROOT / "examples/python_api.py"), "config.yml"]
    result = subprocess.run(command, cwd=cli.folder, env=cli.environment, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stderr) == (0, "")
    planned, applied = result.stdout.splitlines()
    assert planned.endswith("2 to create, 0 to update")
    assert applied.startswith("applied: 2 of 2 operations")
    assert cli.mutations() == 2
