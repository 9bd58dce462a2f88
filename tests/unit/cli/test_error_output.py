"""How errors are printed."""

from __future__ import annotations

import io

import pytest
from rich.console import Console

from ledger.cli.output import print_error
from ledger.core.errors import ApplyLedgerError, ConfigurationError, ErrorGroup, Finding


class SeveralError(ErrorGroup):
    """A group of findings."""


def make_finding(checked: str, found: str = "nothing") -> Finding:
    return Finding(
        code="RowError",
        message=f"Invalid: {checked}.",
        checked=checked,
        expected="a value",
        found=found,
        next_action="correct the row",
    )


def render(error: ApplyLedgerError) -> list[str]:
    out = io.StringIO()
    print_error(error, console=Console(file=out, width=60, highlight=False, markup=False, soft_wrap=True))
    return out.getvalue().splitlines()


def make_group(*findings: Finding, next_action: str = "plan again") -> SeveralError:
    return SeveralError("Rows are invalid.", checked="the rows", findings=findings, next_action=next_action)


@pytest.mark.rules("G11")
def test_g11_error_leads_with_message_and_next_step() -> None:
    error = ConfigurationError("It failed.", checked="a", expected="b", found="c", next_action="fix it")
    assert render(error) == [
        "error: It failed.",
        "  Fix it.",
        "    code     ConfigurationError",
        "    checked  a",
        "    expected b",
        "    found    c",
    ]


@pytest.mark.rules("G11")
def test_g11_group_does_not_repeat_next_step() -> None:
    assert render(make_group(make_finding("row 1")))[-1] == "Rows are invalid. Plan again."
    assert render(make_group(make_finding("row 1"), next_action="correct the row"))[-1] == "Rows are invalid."


@pytest.mark.rules("G11")
def test_g11_similar_findings_are_grouped_and_all_listed() -> None:
    rows = [f"row {number}" for number in range(1_200)]
    lines = render(make_group(make_finding("other", "null"), *map(make_finding, rows)))
    assert lines[0] == "error: Invalid: other."
    assert lines[6:8] == ["error: Invalid: row 0. (1,199 more like this)", "  Correct the row."]
    assert lines[8:10] == ["    code     RowError", "    checked  row 0"]
    assert [line.strip() for line in lines[10:-4]] == rows[1:]
    assert lines[-4:-2] == ["    expected a value", "    found    nothing"]
    assert lines[-2:] == ["Rows are invalid. Plan again.", "SeveralError: 1,201 findings"]
