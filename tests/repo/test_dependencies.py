"""The runtime dependencies are complete, and leave room for infrahubctl."""

from __future__ import annotations

import ast
import re
import sys
import tomllib
from collections.abc import Iterator
from importlib.metadata import packages_distributions, requires

import pytest
from packaging.requirements import Requirement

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
        ("ledger/app/worker/notifications.py", "apprise"),  # An extra, imported on first use.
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
