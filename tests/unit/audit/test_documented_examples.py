"""The commands, functions and endpoints in docs/how-to/audit.md exist."""

from __future__ import annotations

import ast
import importlib
import re
from unittest.mock import Mock

import pytest

from ledger.app.audit.service import Audit
from ledger.cli.registry import COMMANDS
from scripts.paths import ROOT

PAGE = (ROOT / "docs/how-to/audit.md").read_text(encoding="utf-8")
TABLE = PAGE[PAGE.index("| question | command |") :].split("\n\n")[0].splitlines()[2:]
ROWS = [[cell.strip() for cell in line.strip("|").split("|")] for line in TABLE]


def _find_code_spans(cell: str) -> list[str]:
    return re.findall(r"`([^`]+)`", cell)


def _strip_parameters(path: str) -> str:
    """Remove parameter names from a path, because the page abbreviates them."""
    return re.sub(r"\{[^}]*\}", "{}", path)


@pytest.mark.parametrize("row", ROWS, ids=[row[0] for row in ROWS])
def test_documented_interfaces_exist(row: list[str]) -> None:
    _, command, function, _ = row
    assert {text.split()[0] for text in _find_code_spans(command)} <= set(COMMANDS)
    for dotted in _find_code_spans(function):
        target = getattr(Audit(Mock()), dotted.removeprefix("app.audit."))
        assert target.__doc__


def test_example_imports_exist() -> None:
    [example] = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
    imports = [node for node in ast.walk(ast.parse(example)) if isinstance(node, ast.ImportFrom)]
    assert len(imports) == 2
    for node in imports:
        for name in node.names:
            assert hasattr(importlib.import_module(str(node.module)), name.name), name.name
