"""What the Python API exports and documents."""

import inspect
import re
import subprocess
import sys
from collections.abc import Iterator
from typing import Any, get_args, get_type_hints
from unittest import mock

import pytest

from ledger import Application
from scripts.paths import ROOT

MEMBERS = [name for name in dir(Application) if not name.startswith("_")]
USE_CASES = [name for name in MEMBERS if inspect.iscoroutinefunction(getattr(Application, name))]
RELEASED_NAMES = {
    "Application",
    "ApplyLedgerError",
    "ConfigSource",
    "DocumentSource",
    "PlanOptions",
    "Policy",
    "PolicyChanges",
    "Prompts",
    "Reporter",
    "Settings",
    "Target",
    "WaitOptions",
    "load_settings",
}


def import_all(package: str) -> dict[str, Any]:
    names: dict[str, Any] = {}
    exec(f"from {package} import *", {}, names)
    return names


def iter_project_types(annotation: Any) -> Iterator[type]:
    if isinstance(annotation, type) and annotation.__module__.startswith(("ledger.", "producers.", "consumers.")):
        yield annotation
    for argument in annotation if isinstance(annotation, list) else get_args(annotation):
        yield from iter_project_types(argument)


@pytest.mark.parametrize("name", MEMBERS)
def test_types_and_errors_of_a_member_are_exported(name: str) -> None:
    member = getattr(Application, name)
    function = member.fget if isinstance(member, property) else member
    exported = import_all("ledger")
    for used in iter_project_types(list(get_type_hints(function).values())):
        assert exported.get(used.__name__) is used
    assert set(re.findall(r"\w+Error\b", function.__doc__ or "")) <= exported.keys()


def test_state_of_a_run_is_exported() -> None:
    exported = import_all("ledger")
    assert exported["Run"].model_fields["state"].annotation is exported["RunState"]


def test_application_has_nothing_internal() -> None:
    public = {name for name in dir(Application(mock.sentinel.context)) if not name.startswith("_")}
    assert public - set(USE_CASES) == {"open", "settings", "actor", "acting_as"}
    assert public.isdisjoint({"get_ledger", "get_existing_ledger", "get_dsns", "aclose"})


def test_released_names_can_still_be_imported_from_the_top_package() -> None:
    assert RELEASED_NAMES.issubset(import_all("ledger"))


def test_internal_name_is_not_exported() -> None:
    assert not hasattr(sys.modules["ledger"], "Context")


def test_reference_lists_every_exported_name() -> None:
    page = (ROOT / "docs/reference/python-api.md").read_text(encoding="utf-8")
    listed = set(re.findall(r"^::: .*\.(\w+)$", page, re.MULTILINE))
    assert import_all("ledger").keys() - listed == {"Settings"}  # It has its own page.


@pytest.mark.slow
def test_importing_a_subpackage_does_not_load_the_api() -> None:
    code = "import sys; from ledger import app, core; print(*sys.modules)"
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert Application.__module__ not in result.stdout.split()
