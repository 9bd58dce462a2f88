"""The generated files are current and complete."""

import html
import re
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
import typer
from starlette.exceptions import HTTPException
from typer.core import TyperGroup
from typer.main import get_command

from ledger.cli.main import build_cli
from ledger.core.exit_codes import ExitCode
from ledger.lifecycle.failure_causes import FailureCause
from ledger.web.problems import _HTTP_ERRORS, build_problem
from scripts.docs import cli, errors, interfaces
from scripts.docs.__main__ import GENERATORS
from scripts.paths import ROOT

if TYPE_CHECKING:
    from typer._click import Command


@pytest.mark.parametrize("path", GENERATORS, ids=lambda path: path.name)
@pytest.mark.slow
def test_generated_file_is_current(path: Path) -> None:
    assert path.read_text(encoding="utf-8").split("\n") == GENERATORS[path]().split("\n"), "Run `make docs`."


def walk_commands(command: Command, path: str) -> Iterator[tuple[str, Command]]:
    if isinstance(command, TyperGroup):
        context = typer.Context(command)
        for name in command.list_commands(context):
            subcommand = command.get_command(context, name)
            assert subcommand is not None
            if subcommand.hidden:
                continue
            yield f"{path} {name}", subcommand
            yield from walk_commands(subcommand, f"{path} {name}")


def test_cli_reference_describes_every_command_and_option() -> None:
    _, *parts = re.split(r"^##+ `?(.+?)`?$", cli.render(), flags=re.MULTILINE)
    sections = dict(zip(parts[::2], parts[1::2], strict=True))
    shared, global_options = sections.pop("Shared options"), sections.pop("Global options")
    program = get_command(build_cli())
    commands = dict(walk_commands(program, "apply-ledger"))
    assert sections.keys() == commands.keys()
    assert "apply-ledger checkpoint key new" in sections
    assert "Another name for `plan`" in sections["apply-ledger diff"]
    sections["apply-ledger diff"] = sections["apply-ledger plan"]
    sections["apply-ledger"], commands["apply-ledger"] = global_options, program

    for path, command in commands.items():
        context = typer.Context(command)
        _, _, shared_names = sections[path].partition("[Shared options]")
        for parameter in command.get_params(context):
            record = parameter.get_help_record(context)
            if record is None:
                continue
            name = max(parameter.opts, key=len)
            if name in ("--verbose", "--help"):
                text = global_options
            elif f"`{name}`" in shared_names:
                text = shared
            else:
                text = sections[path]
            synopsis, description = record
            assert f"* `{synopsis}`: {' '.join(description.split())}\n" in html.unescape(text), f"{path} {name}"

    shared_options = re.findall(r"^\* `(?:-\w, )?(--[\w-]+)", shared, re.MULTILINE)
    assert len(shared_options) == len(set(shared_options))


@pytest.mark.rules("G11")
def test_every_error_has_a_description() -> None:
    assert [error for error in errors.collect_errors() if not errors.get_description(error)] == []


def test_only_a_waiting_run_has_the_approval_exit_code() -> None:
    codes = [error.code for error in errors.collect_errors() if error.exit_code is ExitCode.APPROVAL_MISSING]
    assert codes == ["ApprovalMissingError"]


def test_error_reference_lists_the_codes_that_have_no_class() -> None:
    codes = {cause.value for cause in FailureCause}
    codes.update(build_problem(HTTPException(status)).code for status in _HTTP_ERRORS)
    for package in errors.PACKAGES:
        for path in (ROOT / package).rglob("*.py"):
            codes.update(re.findall(r'"([A-Z]\w+Error)"', path.read_text(encoding="utf-8")))
    for path in (ROOT / "sql").rglob("*.sql"):
        codes.update(re.findall(r"'([A-Z]\w+Error)'", path.read_text(encoding="utf-8")))

    assert "WriterDiedError" in codes
    assert codes - set(errors.list_codes()) == set(), "Describe these codes in scripts/docs/errors.py."


def test_no_stable_interface_has_disappeared() -> None:
    missing = interfaces.read_snapshot() - interfaces.collect_interfaces()
    advice = "A removal needs a gain for users and an upgrade step. See scripts/docs/interfaces.py."
    assert sorted(missing) == [], advice
