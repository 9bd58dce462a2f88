"""The generated files are current and complete."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from ledger.cli.main import COMMANDS
from ledger.core.exit_codes import ExitCode
from scripts.docs import cli, errors
from scripts.docs.__main__ import GENERATORS


@pytest.mark.parametrize("path", GENERATORS, ids=lambda path: path.name)
@pytest.mark.slow
def test_generated_file_is_current(path: Path) -> None:
    assert path.read_text(encoding="utf-8").split("\n") == GENERATORS[path]().split("\n"), "Run `make docs`."


def test_cli_reference_covers_every_command() -> None:
    text = cli.render()
    assert set(re.findall(r"^## `apply-ledger ([\w-]+)`$", text, re.MULTILINE)) == set(COMMANDS)
    assert "### `apply-ledger checkpoint key`" in text
    assert "--expected-checksum" in text
    assert "--version" in text


@pytest.mark.rules("G11")
def test_every_error_has_a_description() -> None:
    assert [error for error in errors.collect_errors() if not errors.get_description(error)] == []


def test_only_a_waiting_run_has_the_approval_exit_code() -> None:
    codes = [error.code for error in errors.collect_errors() if error.exit_code is ExitCode.APPROVAL_MISSING]
    assert codes == ["ApprovalMissingError"]
