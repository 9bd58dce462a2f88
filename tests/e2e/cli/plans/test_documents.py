"""Documents on the command line."""

from __future__ import annotations

import io
import json
import re
import shlex
import shutil
import subprocess

import pytest

from scripts.paths import ROOT
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import CommandLine, InProcessCli

pytestmark = pytest.mark.integration

DOCUMENT = """\
{"@type":"upsert","object":"BuiltinTag","value":{"t":{"name":"red"}}}

{"@type":"upsert","object":"LocationSite","value":{"ams":{"name":"Amsterdam","tags":["#t"]}}}
"""
SOURCE = ("--document", "sites.ndjson", "--name", "sites")


@pytest.fixture(autouse=True)
def _write_document(cli: CommandLine) -> None:
    (cli.folder / "sites.ndjson").write_text(DOCUMENT)


def _plan(here: InProcessCli, *options: str) -> tuple[str, ...]:
    """Make a plan and return the command that applies it."""
    plan = here.cli.summary(here.run("plan", *options, "--output", "json"), 0)
    return "apply", plan["run"], "--expected-checksum", plan["plan_checksum"]


def test_tutorial_prints_what_it_shows(cli: CommandLine, here: InProcessCli) -> None:
    shutil.copytree(ROOT / "examples/documents", cli.folder, dirs_exist_ok=True)
    tutorial = (ROOT / "docs/tutorials/documents.md").read_text(encoding="utf-8")
    for excerpt in re.findall(r"```yaml\n(.*?)```", tutorial, re.DOTALL):
        assert any(excerpt in path.read_text() for path in cli.folder.rglob("*.yml"))
    for line, expected in re.findall(r"^\$ (.*)\n([^`\n]*)", tutorial, re.MULTILINE):
        command, _, target = line.partition(" > ")
        program, *arguments = shlex.split(command)
        if program == "apply-ledger":
            result = here.run(*arguments, "--branch", cli.branch)  # Other tests share the ledger.
        else:
            result = subprocess.run([program, *arguments], cwd=cli.folder, capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stdout + result.stderr
        assert expected in result.stdout, command
        if target:
            (cli.folder / target).write_text(result.stdout)
    assert cli.sandbox.store.count("IpamVRF", branch=cli.branch) == 3


def test_plan_from_stdin_keeps_its_document_and_destination(cli: CommandLine, here: InProcessCli) -> None:
    cli.variables |= {"INFRAHUB_ADDRESS": "", "INFRAHUB_DEFAULT_BRANCH": ""}
    here.monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(DOCUMENT.encode())))
    apply = _plan(here, "--document", "-", "--name", "sites", "--url", cli.sandbox.url, "--branch", cli.branch)
    assert "standard input" in here.run("show", apply[1]).stdout
    assert (here.run(*apply, "--dry-run").returncode, cli.mutations()) == (0, 0)
    assert (here.run(*apply, "--freshness", "replan").returncode, cli.mutations()) == (0, 2)
    assert here.run("drift", "--branch", cli.branch).returncode == 0


def test_edited_document_is_not_committed(cli: CommandLine, here: InProcessCli) -> None:
    apply = _plan(here, *SOURCE)
    (cli.folder / "sites.ndjson").rename(cli.folder / "moved.ndjson")
    (cli.folder / "sites.ndjson").write_text(DOCUMENT.replace("red", "blue"))
    assert "has changed since" in " ".join(here.run(*apply).stderr.split())
    assert cli.mutations() == 0
    assert here.run(*apply, "--config-file", "moved.ndjson").returncode == 0


def test_settings_select_and_restrict_the_destination(cli: CommandLine, here: InProcessCli) -> None:
    cli.variables |= {"INFRAHUB_ADDRESS": "", "INFRAHUB_DEFAULT_BRANCH": ""}
    settings = f'[[destination]]\nurl = "{cli.sandbox.url}"\nbranch = "{cli.branch}"\n'
    (cli.folder / "apply-ledger.toml").write_text(settings)
    cli.sandbox.store.create("BuiltinTag", {"name": "grün"}, branch=cli.branch)
    assert json.loads(here.run("snapshot", "--kind", "BuiltinTag").stdout)["object"] == "BuiltinTag"
    assert "not declared" in here.run("plan", *SOURCE, "--branch", "main").stderr
    (cli.folder / "apply-ledger.toml").write_text(settings + settings.replace(cli.branch, "main"))
    assert "Several destinations" in here.run("snapshot").stderr


def test_unusable_options_are_rejected(here: InProcessCli) -> None:
    for options in (
        ("plan", *SOURCE[:2]),
        ("plan", *SOURCE[:3], "../up"),
        ("plan", *SOURCE, "--config-file", "config.yml"),
        ("plan", *SOURCE, "--continue-on-error"),
        ("plan", *SOURCE, "--prune"),
        ("plan", "--config-file", "config.yml", "--url", "http://localhost"),
        ("snapshot", "--kind", "BuiltinTags"),
    ):
        assert here.run(*options).returncode == 64, options


@pytest.mark.rules("S80")
def test_failed_operation_names_line_client_id_and_references(cli: CommandLine, here: InProcessCli) -> None:
    tag = cli.sandbox.store.create("BuiltinTag", {"name": "red"}, branch=cli.branch)
    cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.NOT_OK, kind="LocationSite"))
    result = here.run("sync", *SOURCE, "--yes")
    text = " ".join((result.stdout + result.stderr).split())
    assert f"At sites.ndjson:3, operation 2, client id ams; tags is BuiltinTag {tag} (plan reference #t)." in text
