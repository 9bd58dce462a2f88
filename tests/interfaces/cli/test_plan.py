"""The commands that make and show plans, including the spellings of infrahub-sync."""

import json
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from ledger.database.errors import LedgerUnavailableError
from ledger.infrahub.gateway import InfrahubGateway
from ledger.store.ownership import OwnershipQueries
from ledger.store.policies import PolicyQueries
from ledger.store.servers import ServerQueries
from scripts.paths import ROOT
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import (
    PLAN,
    SYNC,
    CommandLine,
    make_tags,
    reviewed,
    run_main,
)

DOCUMENT = """\
{"@type":"upsert","object":"BuiltinTag","value":{"t":{"name":"red"}}}
{"@type":"upsert","object":"LocationSite","value":{"ams":{"name":"Amsterdam","tags":["#t"]}}}
"""
SITES = ("--document", "sites.ndjson", "--name", "sites")


@pytest.fixture(autouse=True)
def _write_sources(cli: CommandLine) -> None:
    cli.source(*make_tags("ab"))
    (cli.folder / "sites.ndjson").write_text(DOCUMENT)


@pytest.mark.rules("C48", "C51")
@pytest.mark.main_scenario
def test_diff_and_apply_work_by_name_and_run_id(cli: CommandLine) -> None:
    cli.sandbox.store.create("BuiltinTag", {"name": "a"}, branch=cli.branch)
    planned = cli.read(0, "diff", "--name", "tags")
    assert {"A", "B", "plan", "plan.parquet"} <= {path.name for path in Path(planned["run_dir"]).iterdir()}
    shutil.rmtree(cli.folder / "data")  # Applying does not read the source again.
    assert cli.read(0, "apply", "--name", "tags", "--run-id", planned["run_id"])["applied"] == 2


@pytest.mark.rules("A85", "C49")
def test_diff_from_plan_shows_a_plan_and_writes_nothing(cli: CommandLine) -> None:
    planned = cli.plan()
    (cli.folder / "config.yml").unlink()
    cli.variables |= {"APPLY_LEDGER_DATA_DIR": str(cli.folder / "no-ledger"), "INFRAHUB_ADDRESS": "http://down.invalid"}
    before = {path: path.stat().st_mtime_ns for path in cli.folder.rglob("*")}

    shown = cli.expect(0, "diff", "--name", "tags", "--from-plan", planned["run_id"], "--detail")

    assert "2 create · 0 update" in shown
    assert shown == cli.expect(0, "show", planned["run"], "--detail")
    assert {path: path.stat().st_mtime_ns for path in cli.folder.rglob("*")} == before


@pytest.mark.slow
def test_apply_by_name_finds_a_moved_configuration_or_says_that_there_is_none(cli: CommandLine) -> None:
    apply = ("apply", "--name", "tags", "--run-id", cli.plan()["run_id"])
    (cli.folder / "config.yml").rename(cli.folder / "hidden.txt")
    for command in (apply, ("diff", "--name", "tags")):
        message = cli.expect(64, *command)
        assert "no sync tags" in message
        assert "--config-file" in message
    (cli.folder / "moved").mkdir()
    (cli.folder / "hidden.txt").rename(cli.folder / "moved/config.yml")
    cli.expect(0, *apply)


@pytest.mark.rules("C57")
@pytest.mark.slow
def test_concurrent_and_sequential_load_give_the_same_plan(cli: CommandLine) -> None:
    concurrent = cli.read(2, *PLAN, "--detailed-exitcode")
    assert concurrent["plan_checksum"] == cli.plan("--no-concurrent-load")["plan_checksum"]


@pytest.mark.rules("P18")
@pytest.mark.slow
def test_schema_is_fetched_once_and_then_cached(cli: CommandLine, monkeypatch: pytest.MonkeyPatch) -> None:
    fetch = InfrahubGateway.fetch_schema_document
    fetched: list[InfrahubGateway] = []

    async def count(gateway: InfrahubGateway) -> Mapping[str, Any]:
        fetched.append(gateway)
        return await fetch(gateway)

    monkeypatch.setattr(InfrahubGateway, "fetch_schema_document", count)
    cli.variables["XDG_CACHE_HOME"] = str(cli.folder / "cache")
    cli.read(0, "apply", *reviewed(cli.plan()))
    assert len(fetched) == 1
    cli.expect(0, *PLAN, XDG_CACHE_HOME=str(cli.folder / "config.yml"))  # An unusable cache does no harm.
    assert len(fetched) == 2


@pytest.mark.slow
def test_read_only_login_plans_with_ownership(cli: CommandLine) -> None:
    cli.sync()
    cli.source(*make_tags("abc", "other"), name="second")
    planned = cli.read(0, *PLAN, APPLY_LEDGER_DSN=cli.get_dsns().reader)
    assert (planned["conflicts"], planned["counts"]["create"]) == ({"open": 2}, 1)
    assert cli.read(0, "apply", *reviewed(planned))["applied"] == 1


@pytest.mark.rules("A85", "G12")
def test_only_show_works_without_the_ledger(cli: CommandLine, monkeypatch: pytest.MonkeyPatch) -> None:
    planned = cli.plan()
    (cli.folder / "tags.jsonl").write_text(DOCUMENT, encoding="utf-8")
    monkeypatch.setattr("ledger.database.connections.is_transient", lambda _: False)  # Do not spend seconds on retries.
    unreachable = {"APPLY_LEDGER_DSN": "postgresql://writer:canary-password@127.0.0.1:1/ledger"}

    printed = cli.expect(0, "show", planned["run"], **unreachable)
    assert "not checked for staleness" in printed
    for command in (PLAN, SYNC, ("plan", "--document", "tags.jsonl", "--name", "git"), ("commit", *reviewed(planned))):
        printed += cli.expect(8, *command, **unreachable)
    assert "canary-password" not in printed
    assert len(list(cli.folder.glob("runs/*/*/plan"))) == 1


def _fail_once(monkeypatch: pytest.MonkeyPatch, part: type, method: str) -> None:
    """Let the next call of a method of the ledger meet an outage, which ends at once."""
    original = getattr(part, method)

    async def fail(*_arguments: Any, **_options: Any) -> None:
        monkeypatch.setattr(part, method, original)
        raise LedgerUnavailableError("The database is restarting.", next_action="try again")

    monkeypatch.setattr(part, method, fail)


@pytest.mark.slow
@pytest.mark.parametrize("part", [PolicyQueries, OwnershipQueries])
def test_short_outage_neither_duplicates_a_renamed_object_nor_undoes_a_kept_edit(
    cli: CommandLine, monkeypatch: pytest.MonkeyPatch, part: type
) -> None:
    def write_source(names: str) -> None:
        cli.source(*make_tags(names))
        with (cli.folder / "config.yml").open("a", encoding="utf-8") as file:
            file.write("track_renames: true\non_drift: keep\n")

    write_source("ab")
    cli.sync()
    branch = cli.sandbox.store.branches[cli.branch]
    ids = {node.values["name"]: node.id for node in branch.iter_nodes("BuiltinTag")}
    cli.sandbox.store.update(ids["b"], {"description": "by hand"}, branch=cli.branch)
    write_source("zb")

    _fail_once(monkeypatch, part, "read")
    cli.expect(8, *SYNC)
    cli.sync()

    tags = {node.id: (node.values["name"], node.values["description"]) for node in branch.iter_nodes("BuiltinTag")}
    assert tags == {ids["a"]: ("z", "old"), ids["b"]: ("b", "by hand")}


@pytest.mark.slow
def test_moved_server_keeps_its_log_after_an_outage_at_the_start(
    cli: CommandLine, monkeypatch: pytest.MonkeyPatch
) -> None:
    cli.sync()
    new_url = cli.sandbox.url.replace("127.0.0.1", "localhost")
    moved = f'[[destination]]\nurl = "{new_url}"\nbranch = "{cli.branch}"\naliases = ["{cli.sandbox.url}"]'
    (cli.folder / "apply-ledger.toml").write_text(moved, encoding="utf-8")

    _fail_once(monkeypatch, ServerQueries, "find_first_log")

    assert cli.plan()["claims_count"] == 0


@pytest.mark.main_scenario
def test_document_from_stdin_keeps_its_content_and_destination(cli: CommandLine) -> None:
    cli.variables |= {"INFRAHUB_ADDRESS": "", "INFRAHUB_DEFAULT_BRANCH": ""}
    command = ("plan", "--document", "-", "--name", "sites", "--url", cli.sandbox.url, "--branch", cli.branch)
    planning = run_main((*command, "-o", "json"), cwd=cli.folder, env=cli.environment, stdin=DOCUMENT)
    planned = cli.summary(planning, 0)
    assert f"apply {planned['run']} --url {cli.sandbox.url} " in planning.stderr
    assert cli.read(0, "apply", *reviewed(planned))["applied"] == 2
    assert "no manual edits" in cli.expect(0, "drift", "--branch", cli.branch)


def test_edited_document_is_not_committed(cli: CommandLine) -> None:
    apply = ("apply", *reviewed(cli.read(0, "plan", *SITES)))
    (cli.folder / "sites.ndjson").rename(cli.folder / "moved.ndjson")
    (cli.folder / "sites.ndjson").write_text(DOCUMENT.replace("red", "blue"))
    assert "has changed since" in cli.run(*apply).stderr
    assert cli.mutations() == 0
    cli.expect(0, *apply, "--config-file", "moved.ndjson")


@pytest.mark.rules("S80")
def test_failed_operation_of_a_document_names_its_line_and_references(cli: CommandLine) -> None:
    tag = cli.sandbox.store.create("BuiltinTag", {"name": "red"}, branch=cli.branch)
    cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.NOT_OK, kind="LocationSite"))
    text = cli.expect(5, "sync", *SITES, "--yes")
    assert f"At sites.ndjson:2, operation 2, client id ams; tags is BuiltinTag {tag} (plan reference #t)." in text


def test_settings_select_and_restrict_the_destination_of_a_document(cli: CommandLine) -> None:
    cli.variables |= {"INFRAHUB_ADDRESS": "", "INFRAHUB_DEFAULT_BRANCH": ""}
    cli.declare()
    cli.sandbox.store.create("BuiltinTag", {"name": "grün"}, branch=cli.branch)
    assert json.loads(cli.run("snapshot", "--kind", "BuiltinTag").stdout)["object"] == "BuiltinTag"
    assert "not declared" in cli.expect(1, "plan", *SITES, "--branch", "main")
    cli.declare("[[destination]]", f'url = "{cli.sandbox.url}"')
    assert "Several destinations" in cli.expect(1, "snapshot")


@pytest.mark.long
@pytest.mark.slow
def test_tutorial_on_documents_prints_what_it_shows(cli: CommandLine) -> None:
    shutil.copytree(ROOT / "examples/documents", cli.folder, dirs_exist_ok=True)
    tutorial = (ROOT / "docs/tutorials/documents.md").read_text(encoding="utf-8")
    for excerpt in re.findall(r"```yaml\n(.*?)```", tutorial, re.DOTALL):
        assert any(excerpt in path.read_text() for path in cli.folder.rglob("*.yml"))
    tutorial = tutorial.replace("http://127.0.0.1:8000 [main]", f"{cli.sandbox.url} [{cli.branch}]")
    for line, shown in re.findall(r"^\$ (.*)\n([^`$]*)", tutorial, re.MULTILINE):
        command, _, target = line.partition(" > ")
        program, *arguments = shlex.split(command)
        if program == "apply-ledger":
            result = cli.run(*arguments, "--branch", cli.branch)  # Other tests share the ledger.
        else:
            result = subprocess.run([program, *arguments], cwd=cli.folder, capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stdout + result.stderr
        for excerpt in re.split(r"\.\.\.|(?<=  run )\S+", shown):  # Each run has another ID.
            assert excerpt.strip() in result.stdout, command
        if target:
            (cli.folder / target).write_text(result.stdout)
    assert cli.sandbox.store.count("IpamVRF", branch=cli.branch) == 3


@pytest.mark.parametrize("command", [PLAN, SYNC])
def test_print_of_a_source_goes_to_stderr(
    cli: CommandLine, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...]
) -> None:
    cli.source({"name": "a", "description": "old"})
    monkeypatch.setattr("producers.sources.files.JsonLinesSource.count", lambda *_: print("counting"))
    result = cli.run(*command, "--output", "json")
    assert cli.summary(result, 0)
    assert "counting" in result.stderr


@pytest.mark.long
@pytest.mark.slow
def test_output_of_a_subprocess_goes_to_stderr() -> None:
    code = """
import os
from ledger.cli.output import reserve_stdout, write_document
with reserve_stdout():
    os.system("echo counting")
    write_document([])
print("after")
"""
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert (result.stdout, result.stderr) == ("[]\nafter\n", "counting\n")


def test_shown_commands_name_a_server_that_the_environment_does_not(cli: CommandLine) -> None:
    cli.source({"name": "a", "description": "old"})
    planned = cli.read(0, *PLAN)
    elsewhere = {"INFRAHUB_ADDRESS": "http://other.example"}
    reviewing = cli.expect(0, "show", planned["run"], **elsewhere)
    cli.expect(0, "commit", *reviewed(planned))
    queued = cli.expect(0, "runs", "show", planned["run"], **elsewhere)
    for output in (reviewing, queued):
        [suggested] = re.findall(r"apply-ledger (apply .+ --expected-checksum \w+)", output)
        assert cli.read(0, *suggested.split(), **elsewhere)["applied"] == 1
