"""Tables, help and summaries on a narrow terminal."""

from __future__ import annotations

import io
from typing import Any

import pytest
from rich.console import Console
from typer.testing import CliRunner

from ledger.cli import main as program
from ledger.cli import output
from ledger.cli import runs as run_display
from ledger.cli.main import COMMANDS
from ledger.cli.output import OutputFormat, write_rows
from tests.support.ledgers.run_documents import make_run

EVENT: dict[str, Any] = {
    "position": 1_000_000,
    "recorded_at": "2026-11-30T02:52:18",
    "kind": "operation.applied",
    "run_id": "20261130T0252-0dfbc44f",
    "operation_id": "op_2cbe1bd966a6cb8d",
    "ordinal": 1,
    "attempt": 1,
    "writer_epoch": 1,
}


class _Terminal:
    """Captures stdout and stderr at a fixed width."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, width: int) -> None:
        self.data, self.messages = io.StringIO(), io.StringIO()
        console = Console(file=self.data, width=width, highlight=False, markup=False)
        monkeypatch.setattr(output, "get_stdout_console", lambda: console)
        monkeypatch.setattr(run_display, "get_stdout_console", lambda: console)
        monkeypatch.setattr(output, "stderr", Console(file=self.messages, width=width, highlight=False, markup=False))


@pytest.mark.parametrize(
    ("width", "left_out"),
    [(200, []), (116, ["epoch"]), (80, ["epoch", "attempt", "ordinal", "recorded"])],
)
def test_narrow_table_drops_and_names_spare_columns(
    monkeypatch: pytest.MonkeyPatch, width: int, left_out: list[str]
) -> None:
    terminal = _Terminal(monkeypatch, width)
    spare = ("writer_epoch", "attempt", "ordinal", "recorded_at")
    write_rows([EVENT], form=OutputFormat.TABLE, stream="events", columns=list(EVENT), spare=spare)
    heading, row = terminal.data.getvalue().splitlines()
    assert not set(left_out) & set(heading.split())
    assert EVENT["run_id"] in row
    assert EVENT["operation_id"] in row
    assert all(name in terminal.messages.getvalue() for name in left_out)
    assert bool(terminal.messages.getvalue()) == bool(left_out)


@pytest.mark.parametrize("width", [250, 120])
def test_values_wrap_before_columns_are_dropped(monkeypatch: pytest.MonkeyPatch, width: int) -> None:
    row = {"attribute": "tags", "value": " ".join(f"word{number}" for number in range(60)), "actor": "ada", "why": "w"}
    terminal = _Terminal(monkeypatch, width)
    columns, spare = list(row), ("why", "actor")
    write_rows([row], form=OutputFormat.TABLE, stream="x", columns=columns, spare=spare, folded=("attribute", "value"))
    lines = terminal.data.getvalue().splitlines()
    assert lines[0].split() == columns
    assert lines[1].split()[-2:] == ["ada", "w"]
    assert max(map(len, lines)) <= width
    assert all(f"word{number}" in terminal.data.getvalue() for number in range(60)), (
        "long values are wrapped, not truncated"
    )
    assert terminal.messages.getvalue() == ""


def test_columns_are_dropped_if_wrapping_is_not_enough(monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = _Terminal(monkeypatch, 40)
    row = {"value": "long words " * 20, "actor": "somebody.of.the.network", "why": "CHG-1"}
    write_rows([row], form=OutputFormat.TABLE, stream="x", columns=list(row), spare=("actor",), folded=("value",))
    assert terminal.data.getvalue().splitlines()[0].split() == ["value", "why"]
    assert "actor" in terminal.messages.getvalue()


@pytest.mark.parametrize("command", [(), *((name,) for name in COMMANDS), ("runs", "show")], ids=" ".join)
def test_help_fits_80_columns(command: tuple[str, ...]) -> None:
    narrow = {"COLUMNS": "80", "TERMINAL_WIDTH": "80"}
    result = CliRunner().invoke(program.build_cli(), [*command, "--help"], env=narrow)
    assert result.exit_code == 0
    assert "…" not in result.output
    # These ellipses mark repeatable arguments, not truncation.
    assert "..." not in result.output.replace("]...", "").replace("}...", "")
    assert max(map(len, result.output.splitlines())) <= 80


@pytest.mark.rules("G5")
def test_g05_refused_resume_mentions_earlier_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = _Terminal(monkeypatch, 200)
    run_display.print_run(make_run(state="refused"))
    assert "this attempt wrote nothing; earlier writes remain: 2 applied" in terminal.data.getvalue()
    for other in ({"started_position": None, "applied": 0}, {"state": "stopped"}):
        terminal = _Terminal(monkeypatch, 200)
        run_display.print_run(make_run(**{"state": "refused"} | other))
        assert "earlier writes" not in terminal.data.getvalue()


def test_messages_are_not_wrapped(capsys: pytest.CaptureFixture[str]) -> None:
    command = f"apply-ledger apply tags/{EVENT['run_id']} --expected-checksum {'0' * 64} --reason long"
    output.stderr.print(f"run {EVENT['run_id']} had been committed before; nothing changed, see {command}")
    output.print_next(command)
    assert [line for line in capsys.readouterr().err.splitlines() if command not in line] == []
