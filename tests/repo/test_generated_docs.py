"""The generated files are current and complete."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from ledger.cli.main import COMMANDS
from ledger.core.exit_codes import ExitCode
from scripts.docs import cli, errors, openapi
from scripts.docs.__main__ import GENERATORS


@pytest.mark.parametrize("path", GENERATORS, ids=lambda path: path.name)
def test_generated_file_is_current(path: Path) -> None:
    assert path.read_text(encoding="utf-8").split("\n") == GENERATORS[path]().split("\n"), "Run `make docs`."


def test_cli_reference_covers_every_command() -> None:
    text = cli.render()
    assert set(re.findall(r"^## `apply-ledger ([\w-]+)`$", text, re.MULTILINE)) == set(COMMANDS)
    assert "### `apply-ledger checkpoint key`" in text
    assert "$ apply-ledger apply [OPTIONS] {RUN}" in text
    assert "--expected-checksum" in text
    assert "--version" in text


def test_cli_reference_has_no_local_paths_or_control_characters() -> None:
    assert not re.search(r"/home/|/root/|/tmp/|site-packages|[\x00-\x09\x0b-\x1f]", cli.render())


def test_every_endpoint_documents_its_errors_and_roles() -> None:
    for path, methods in openapi.build_document()["paths"].items():
        for method, operation in methods.items():
            assert operation["summary"], (path, method)
            assert operation["description"], (path, method)
            for status, response in operation["responses"].items():
                if int(status) >= 400 and path != "/readyz":
                    assert list(response["content"]) == ["application/problem+json"], (path, status)
            assert operation["security"] == [] or operation["x-roles"], path


@pytest.mark.rules("G11")
def test_g11_every_error_has_a_description() -> None:
    assert [error for error in errors.collect_errors() if not errors.get_description(error)] == []


def test_only_a_waiting_run_has_the_approval_exit_code() -> None:
    codes = [error.code for error in errors.collect_errors() if error.exit_code is ExitCode.APPROVAL_MISSING]
    assert codes == ["ApprovalMissingError"]
