"""The live targets of the Makefile select the right tests and environment."""

from __future__ import annotations

import ast
import os
import subprocess

import pytest

from scripts.paths import ROOT

EXTERNAL_SERVER = "APPLY_LEDGER_TEST_INFRAHUB_ADDRESS=https://test.example"


def dry_run_make(*arguments: str) -> list[str]:
    """Return the commands that make would run."""
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("APPLY_LEDGER_", "MAKE"))}
    result = subprocess.run(
        ["make", "--dry-run", "--no-print-directory", *arguments],
        cwd=ROOT,
        env=variables,
        capture_output=True,
        text=True,
        check=True,
    )
    return result.stdout.splitlines()


def get_pytest_paths(*arguments: str) -> list[str]:
    """Return the paths that a target passes to pytest."""
    (line,) = (line for line in dry_run_make(*arguments) if " -m pytest " in line)
    paths = line.partition(" -m pytest ")[2].partition(" -m ")[0]
    return paths.split()


def find_marked_files(mark: str) -> list[str]:
    """Return the test files that use a marker."""
    texts = {path: path.read_text(encoding="utf-8") for path in sorted((ROOT / "tests").rglob("test_*.py"))}
    return [
        str(path.relative_to(ROOT))
        for path, text in texts.items()
        if f"mark.{mark}" in text and any(_is_mark(node, mark) for node in ast.walk(ast.parse(text)))
    ]


def _is_mark(node: ast.AST, mark: str) -> bool:
    return (
        isinstance(node, ast.Attribute)
        and node.attr == mark
        and isinstance(node.value, ast.Attribute)
        and node.value.attr == "mark"
    )


def is_collected(paths: list[str], file: str) -> bool:
    return any(file.startswith(f"{path.rstrip('/')}/") for path in paths)


@pytest.mark.parametrize(("target", "mark"), [("live", "live"), ("live-crash", "live_crash")])
def test_target_collects_all_live_tests(target: str, mark: str) -> None:
    files, paths = find_marked_files(mark), get_pytest_paths(target)
    assert files != []
    assert [file for file in files if not is_collected(paths, file)] == []


def test_contract_tests_are_opt_in_on_external_server() -> None:
    contract_files = [file for file in find_marked_files("live") if is_collected(["tests/contract"], file)]
    assert contract_files != []
    assert [file for file in contract_files if is_collected(get_pytest_paths("live", EXTERNAL_SERVER), file)] == []
    opted_in = get_pytest_paths("live", EXTERNAL_SERVER, "APPLY_LEDGER_TEST_INFRAHUB_MAIN=yes")
    assert [file for file in contract_files if not is_collected(opted_in, file)] == []


@pytest.mark.parametrize("target", ["live", "live-start", "live-crash", "live-sources", "bench-live"])
def test_only_installation_uses_proxy_settings(target: str) -> None:
    steps = [line for line in dry_run_make(target) if " -m scripts.servers.infrahub " in line]
    installing, *running = steps
    assert " -m scripts.servers.infrahub install " in installing
    assert "env -u" not in installing
    assert "_proxy" not in installing
    assert running != []
    assert [line for line in running if "_proxy" not in line.partition(" -m scripts.servers.infrahub ")[0]] == []
