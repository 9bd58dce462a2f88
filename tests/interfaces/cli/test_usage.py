"""Help, invalid input and problems of the machine."""

import errno
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import cast
from unittest.mock import AsyncMock

import pytest
import typer
from pydantic import BaseModel
from typer.core import TyperGroup
from typer.main import get_command

from ledger.app.admin.doctor import CheckResult
from ledger.app.runs.submit import Receipt
from ledger.cli.main import COMMANDS, build_cli
from ledger.core.exit_codes import EXIT_CODE_DESCRIPTIONS, ExitCode
from ledger.lifecycle.run import Run
from producers.planner.result import Plan
from scripts.paths import ROOT
from tests.support.harness.cli import (
    PLAN,
    PROGRAM,
    SYNC,
    CommandLine,
    make_tags,
)
from tests.support.servers.sandbox import RunningSandbox

RUN = "20261129T1200-00000000"


@pytest.fixture
def offline(tmp_path: Path) -> CommandLine:
    """Return a command line that has neither a running destination nor a ledger."""
    sandbox = cast(RunningSandbox, SimpleNamespace(url="http://127.0.0.1:1"))
    cli = CommandLine(tmp_path, sandbox, "main", tmp_path / "no-ledger")
    cli.source(*make_tags("a"))
    return cli


def test_help_lists_every_command_and_each_has_help_that_fits(offline: CommandLine) -> None:
    overview = offline.expect(0, "-h", COLUMNS="80")
    assert len(overview.splitlines()) <= 50
    for name in COMMANDS:
        assert re.search(rf"(\n  |, ){name}(  |,|\n)", overview), name
        assert max(map(len, offline.expect(0, name, "-h", COLUMNS="80").splitlines())) <= 80
    assert offline.expect(0, "--version").startswith("apply-ledger ")


def test_help_of_each_command_has_the_short_options_and_no_python_type() -> None:
    python_type = re.compile(r"<(?:str|int|float|bool|path|file|dir|directory|list|datetime)\b.*", re.IGNORECASE)
    types_by_command = {}
    root = get_command(build_cli())
    pending = [typer.Context(root, info_name="apply-ledger", **root.context_settings)]
    while pending:
        context = pending.pop()
        text = context.get_help()
        assert ("-h, --help" in text, "-v, --verbose" in text) == (True, True), context.command_path
        types_by_command[context.command_path] = python_type.findall(text)
        if isinstance(context.command, TyperGroup):
            for name in context.command.list_commands(context):
                subcommand = context.command.get_command(context, name)
                assert subcommand is not None
                pending.append(typer.Context(subcommand, parent=context, info_name=name))

    assert "apply-ledger checkpoint key new" in types_by_command
    assert {command: types for command, types in types_by_command.items() if types} == {}


@pytest.mark.slow
def test_help_imports_no_heavy_library() -> None:
    code = "import sys; from ledger.cli.main import main; main(['--help']); print(*sys.modules)"
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    loaded = set(result.stdout.splitlines()[-1].split())
    assert not {"asyncpg", "opentelemetry.sdk", "pyarrow", "fastapi", "httpx", "pydantic", "rich"} & loaded


@pytest.mark.long
@pytest.mark.slow
def test_sync_starts_without_the_modules_that_an_idle_pass_does_not_need() -> None:
    code = "import sys, ledger.cli.sync, ledger.app.sync.passes; print(*sys.modules)"
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    loaded = set(result.stdout.split())
    assert not {"aiokafka", "authlib", "diffsync", "fastapi", "infrahub_sdk", "pyarrow"} & loaded
    assert not {"consumers.writer.admission.checks", "ledger.audit.history", "producers.sources.rest"} & loaded


@pytest.mark.slow
def test_status_starts_without_the_sources_the_reports_and_the_http_client() -> None:
    code = "import sys, ledger.cli.schedules; print(*sys.modules)"
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    loaded = set(result.stdout.split())
    assert not {"cryptography", "httpx", "jinja2", "ledger.app.reports", "producers.sources", "yaml"} & loaded


@pytest.mark.parametrize("model", [Plan, Receipt, Run, CheckResult])
def test_fields_of_the_json_output_are_documented(model: type[BaseModel]) -> None:
    page = (ROOT / "docs/reference/output.md").read_text(encoding="utf-8")
    schema = model.model_json_schema(mode="serialization")
    fields = schema.get("$defs", {}).get(model.__name__, schema)["properties"]  # A recursive model is a definition.
    assert [name for name in fields if f"`{name}`" not in page] == []


def test_every_exit_code_is_documented() -> None:
    page = (ROOT / "docs/reference/output.md").read_text(encoding="utf-8").replace("`", "")
    for code in ExitCode:
        assert f"| {code.value} | {EXIT_CODE_DESCRIPTIONS[code]} |" in page


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("aply", "did you mean apply"),
        ("plan --no-such-option", "No such option"),
        ("plan --name x --config-file y", "cannot be combined"),
        ("plan x --name y", "cannot be combined"),
        (f"apply {RUN} --directory .", "--directory has no effect"),
        ("plan --config-file config.yml --directory .", "--directory has no effect"),
        ("plan --config-file config.yml --url http://a", "--url has no effect"),
        ("plan --config-file config.yml --source-setting directory", "NAME=VALUE"),
        ("plan --config-file config.yml --source-setting a=1 --source-setting a=2", "given twice"),
        ("plan --document a.yml", "requires --name"),
        ("plan --document a.yml --name ../up", "not a valid name"),
        ("plan --document a.yml --name a --config-file config.yml", "--config-file has no effect"),
        (f"diff --from-plan {RUN} --prune", "cannot be combined with --prune"),
        (f"diff --from-plan {RUN} --branch other", "cannot be combined with --branch"),
        ("apply", "--run-id ID"),
        (f"apply {RUN} --run-id {RUN}", "either with RUN alone"),
        (f"apply {RUN} --wait-timeout inf", "not a number of seconds"),
        (f"apply {RUN} --dry-run --wait-timeout 1", "--wait-timeout has no effect"),
        (f"apply {RUN} --replan", "Pass --expected-checksum"),
        (f"resume {RUN} --no-wait --wait-timeout 1", "--wait-timeout has no effect"),
        (f"stop {RUN} --reason gr\udcfc", "not valid UTF-8"),
        ("token create ada --role operator --role approver", "A token has one role"),
        ("replay --state --diff 1 2", "--diff"),
        ("replay --kind BuiltinTag", "--kind"),
    ],
)
def test_invalid_usage_exits_64(offline: CommandLine, command: str, message: str) -> None:
    result = offline.run(*command.split())
    assert (result.returncode, result.stdout) == (64, "")
    assert message in result.stderr


@pytest.mark.parametrize(
    "command", [("commit", RUN, "--expected-checksum", "0"), ("resume", RUN), ("stop", RUN, "--reason", " "), SYNC]
)
def test_missing_reason_is_reported_first(offline: CommandLine, command: tuple[str, ...]) -> None:
    assert "A reason is required" in offline.expect(64, *command, APPLY_LEDGER_REQUIRE_REASON="true")


@pytest.mark.parametrize(("name", "text"), [("config.yml", "{"), ("apply-ledger.toml", "=")])
def test_invalid_file_is_named(offline: CommandLine, name: str, text: str) -> None:
    (offline.folder / name).write_text(text)
    assert name in offline.expect(1, *PLAN)


def test_unknown_plan_gets_suggestions(offline: CommandLine) -> None:
    assert "`apply-ledger plan` first" in offline.expect(1, "show", RUN)
    (offline.folder / "runs/tags" / RUN / "plan").mkdir(parents=True)
    assert f"did you mean {RUN}?" in offline.expect(1, "show", f"{RUN[:-1]}1")
    assert f"recent plan: tags/{RUN}" in offline.expect(1, "show", "elsewhere/run-1")
    (offline.folder / "runs/other" / RUN / "plan").mkdir(parents=True)
    assert f"other/{RUN}, tags/{RUN}" in offline.expect(1, "show", RUN)


@pytest.mark.parametrize("command", ["-v token list", "token -v list", "token list -v"])
def test_verbose_raises_the_log_level_wherever_it_stands(
    offline: CommandLine, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    levels = []
    monkeypatch.setattr("ledger.cli.invocation.configure_logging", lambda level, **_: levels.append(level))
    monkeypatch.setattr("ledger.app.tokens.list_tokens", AsyncMock(return_value=[]))
    offline.expect(0, *command.split())
    assert levels == ["info"]


@pytest.mark.parametrize("command", ["show", "runs show", "apply", "apply --run-id", "diff --from-plan", "revert"])
def test_ambiguous_ending_of_a_run_is_refused(offline: CommandLine, command: str) -> None:
    for run in (f"tags/{RUN}", "other/20261130T1200-10000000"):
        (offline.folder / "runs" / run / "plan").mkdir(parents=True)
    assert f"such as 20261130T1200-10000000, {RUN}." in offline.expect(64, *command.split(), "0000")


def test_system_error_is_one_line(offline: CommandLine, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device", "new.yml")

    monkeypatch.setattr("ledger.cli.setup.parse_source_settings", fail)
    assert offline.expect(1, "init", "--source", "netbox") == "error: No space left on device: new.yml.\n"


@pytest.mark.parametrize(("redirection", "code"), [("> /dev/full", 1), (">&- 2>&-", 0)])
@pytest.mark.slow
def test_broken_stdout_gives_no_traceback(redirection: str, code: int) -> None:
    command = f"{shlex.join(PROGRAM)} --version {redirection}"
    result = subprocess.run(command, shell=True, capture_output=True, text=True, check=False)
    assert (result.returncode, "Traceback" in result.stderr) == (code, False)


@pytest.mark.slow
def test_closed_stdin_counts_as_no_terminal() -> None:
    command = f"{shlex.join(PROGRAM)} sync --config-file config.yml <&-"
    result = subprocess.run(command, shell=True, capture_output=True, text=True, check=False)
    assert (result.returncode, "no terminal" in result.stderr) == (ExitCode.USAGE, True)


@pytest.mark.slow
def test_closed_pipe_is_not_success() -> None:
    reader, writer = os.pipe()
    os.close(reader)
    command = [sys.executable, "-m", "ledger.cli.main", "--version"]
    result = subprocess.run(command, stdout=writer, stderr=subprocess.PIPE, cwd=ROOT, check=False)
    os.close(writer)
    assert (result.returncode, result.stderr) == (ExitCode.BROKEN_PIPE, b"")


@pytest.mark.parametrize(
    ("command", "code", "advice"),
    [
        ("sync config.yml", ExitCode.USAGE, "use `--config-file config.yml`"),
        ("plan 'my sync.yaml' --prune", ExitCode.USAGE, "use `--config-file 'my sync.yaml'`"),
        ("sync --config config.yml", ExitCode.USAGE, "use `--config-file FILE`"),
        ("status --config=other.toml", ExitCode.USAGE, "`apply-ledger --config FILE status`"),
        ("--config config.yml sync --yes", ExitCode.ERROR, "put `--config-file config.yml` after the command"),
    ],
)
def test_misplaced_file_names_the_right_option(offline: CommandLine, command: str, code: int, advice: str) -> None:
    (offline.folder / "config.yml").write_text("name: tags\n", encoding="utf-8")
    result = offline.run(*shlex.split(command))
    assert result.returncode == code
    assert advice in result.stderr


@pytest.mark.parametrize("command", ["sync tags now", "status tags config.yml"])
def test_other_extra_argument_is_refused_without_advice(offline: CommandLine, command: str) -> None:
    result = offline.run(*command.split())
    assert result.returncode == ExitCode.USAGE
    assert "--config-file" not in result.stderr
