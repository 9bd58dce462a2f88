"""The runtime dependencies are complete, install on each supported Python, and leave room for infrahubctl."""

import ast
import re
import sys
import tomllib
from collections.abc import Iterator
from importlib.metadata import PackageNotFoundError, metadata, packages_distributions, requires

import pytest
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet

from scripts.paths import ROOT

PACKAGES = ("ledger", "producers", "consumers")


def _find_imports() -> Iterator[tuple[str, str]]:
    """Yield ``(file, package)`` for each third-party import."""
    for package in PACKAGES:
        for path in sorted((ROOT / package).rglob("*.py")):
            for node in ast.walk(ast.parse(path.read_bytes())):
                names = [alias.name for alias in node.names] if isinstance(node, ast.Import) else []
                if isinstance(node, ast.ImportFrom) and node.level == 0 and node.module is not None:
                    names = [node.module]
                for name in names:
                    top = name.partition(".")[0]
                    if top not in sys.stdlib_module_names and top not in PACKAGES:
                        yield str(path.relative_to(ROOT)), top


def _normalize(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


@pytest.mark.slow
def test_imported_packages_are_declared() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    declared = {_normalize(match[0]) for text in project["dependencies"] if (match := re.match(r"[\w.-]+", text))}
    distributions = packages_distributions()
    imported = list(_find_imports())
    assert {"asyncpg", "pyarrow", "infrahub_sdk"} <= {top for _, top in imported}
    undeclared = {
        (path, top)
        for path, top in imported
        if not declared & {_normalize(name) for name in distributions.get(top, ())}
    }
    assert undeclared == {
        ("ledger/app/worker/notifications/recipients.py", "apprise"),  # An extra, imported on first use.
        ("producers/sources/bridge/runner.py", "infrahub_sync"),  # It runs in another interpreter.
    }


def test_infrahubctl_accepts_our_oldest_version_of_rich() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    (ours,) = (item for item in map(Requirement, project["dependencies"]) if item.name == "rich")
    (oldest,) = (bound.version for bound in ours.specifier if bound.operator == ">=")
    theirs = [item for item in map(Requirement, requires("infrahub-sdk") or ()) if item.name == "rich"]

    assert project["optional-dependencies"]["ctl"] == ["infrahub-sdk[ctl]"]
    assert theirs
    assert all(oldest in item.specifier for item in theirs)


def test_python_has_no_upper_bound() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    assert "3.99" in SpecifierSet(project["requires-python"])


@pytest.mark.parametrize("lock_file", ["requirements.lock", "requirements-dev.lock"])
def test_locked_versions_accept_every_python_that_we_declare(lock_file: str) -> None:
    """Check what uv does not. Only the versions that are installed here have metadata to check."""
    pythons = re.findall(r"Python :: (3\.\d+)", (ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    pins = re.findall(r"^(\w.*) \\$", (ROOT / lock_file).read_text(encoding="utf-8"), re.MULTILINE)
    assert "3.14" in pythons
    assert pins

    for pin in map(Requirement, pins):
        try:
            installed = metadata(pin.name)
        except PackageNotFoundError:
            continue
        if installed["Version"] not in pin.specifier or "Requires-Python" not in installed:
            continue
        for python in pythons:
            latest_patch = f"{python}.99"
            if pin.marker is None or pin.marker.evaluate({"python_full_version": latest_patch}):
                assert latest_patch in SpecifierSet(installed["Requires-Python"]), pin


def test_readme_has_the_install_line_that_the_scheduled_workflow_runs() -> None:
    (line,) = re.findall(r"(?m)^(uv tool install .*?) +#", (ROOT / "README.md").read_text(encoding="utf-8"))
    for path in ("docs/how-to/install.md", ".github/workflows/scheduled.yml"):
        assert f" {line}\n" in (ROOT / path).read_text(encoding="utf-8")
