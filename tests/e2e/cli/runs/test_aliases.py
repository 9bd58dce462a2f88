"""Aliases of a destination, and a missing token."""

from __future__ import annotations

import json

import pytest

from tests.support.harness.cli import CommandLine

pytestmark = pytest.mark.integration


def _declare(cli: CommandLine, url: str, alias: str) -> None:
    text = f'[[destination]]\nurl = "{url}"\nbranch = "{cli.branch}"\naliases = ["{alias}"]\n'
    (cli.folder / "apply-ledger.toml").write_text(text, encoding="utf-8")


@pytest.mark.rules("G2", "A64")
@pytest.mark.slow
def test_g02_plan_for_alias_uses_declared_binding(cli: CommandLine) -> None:
    alias = cli.sandbox.url.replace("127.0.0.1", "localhost")
    assert alias != cli.sandbox.url
    cli.source({"name": "a"})
    planned = json.loads(cli.run("plan", "--config-file", "config.yml", "-o", "json", INFRAHUB_ADDRESS=alias).stdout)
    _declare(cli, cli.sandbox.url, alias)
    result = cli.apply(planned)
    assert result.returncode == 0, result.stderr
    (listed,) = [run for run in json.loads(cli.run("runs", "-o", "json").stdout) if run["run"] == planned["run_id"]]
    assert listed["destination"] == f"{cli.sandbox.url} [{cli.branch}]"
    assert "not checked" not in cli.run("show", planned["run"]).stderr


@pytest.mark.rules("G2")
def test_g02_recorded_url_cannot_become_alias(cli: CommandLine) -> None:
    alias = cli.sandbox.url.replace("127.0.0.1", "localhost")
    cli.source({"name": "a"})
    planned = cli.plan()
    assert cli.apply(planned).returncode == 0
    _declare(cli, alias, cli.sandbox.url)
    refused = cli.run("resume", planned["run"])
    assert refused.returncode == 1, refused.stderr
    assert f"Declare {cli.sandbox.url}" in refused.stderr


@pytest.mark.rules("G10", "G11", "G12")
@pytest.mark.slow
def test_g10_missing_token_leaves_commit_open(cli: CommandLine) -> None:
    cli.source({"name": "a"})
    planned = cli.plan()
    command = ("apply", planned["run"], "--expected-checksum", planned["plan_checksum"])
    refused = cli.run(*command, INFRAHUB_API_TOKEN="")
    assert refused.returncode == 1, refused.stderr
    assert "INFRAHUB_API_TOKEN" in refused.stderr
    events = json.loads(cli.run("replay", "--run", planned["run_id"], "--output", "json").stdout)
    assert [event["kind"] for event in events] == ["plan.committed"]
    assert cli.apply(planned).returncode == 0
