"""Tables, errors, runs and log entries as a terminal shows them."""

import io
import json
import sys
from datetime import UTC, datetime, timedelta
from itertools import count
from types import SimpleNamespace
from typing import Any

import pytest
import structlog
from rich.console import Console

from ledger.cli import output
from ledger.cli import runs as run_display
from ledger.cli.output import TerminalReporter, print_error, print_table
from ledger.cli.runs import MAX_ITEMS, print_run
from ledger.core.errors import ApplyLedgerError, ConfigurationError, ErrorGroup, Finding, RefusalError
from ledger.core.telemetry import configure_logging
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
    print_table([EVENT], list(EVENT), spare=spare)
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
    print_table([row], columns, spare=spare, folded=("attribute", "value"))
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
    print_table([row], list(row), spare=("actor",), folded=("value",))
    assert terminal.data.getvalue().splitlines()[0].split() == ["value", "why"]
    assert "actor" in terminal.messages.getvalue()


@pytest.mark.rules("G5")
def test_refused_resume_mentions_earlier_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = _Terminal(monkeypatch, 200)
    run_display.print_run(make_run(state="refused"), verbose=False)
    assert "this attempt wrote nothing; earlier writes remain: 2 applied" in terminal.data.getvalue()
    for other in ({"started_position": None, "applied": 0}, {"state": "stopped"}):
        terminal = _Terminal(monkeypatch, 200)
        run_display.print_run(make_run(**{"state": "refused"} | other), verbose=False)
        assert "earlier writes" not in terminal.data.getvalue()


def test_messages_are_not_wrapped(capsys: pytest.CaptureFixture[str]) -> None:
    command = f"apply-ledger apply tags/{EVENT['run_id']} --expected-checksum {'0' * 64} --reason long"
    output.stderr.print(f"run {EVENT['run_id']} had been committed before; nothing changed, see {command}")
    output.print_next(command)
    assert [line for line in capsys.readouterr().err.splitlines() if command not in line] == []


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
    return SeveralError("Rows are invalid.", findings=findings, next_action=next_action)


@pytest.mark.rules("G11")
def test_error_has_a_message_and_a_next_step_and_a_refusal_also_has_details() -> None:
    assert render(ConfigurationError("It failed.", next_action="fix it")) == ["error: It failed.", "  Fix it."]
    error = RefusalError("It failed.", checked="a", expected="b", found="c", next_action="fix it")
    assert render(error) == [
        "error: It failed.",
        "  Fix it.",
        "    code     RefusalError",
        "    checked  a",
        "    expected b",
        "    found    c",
    ]


@pytest.mark.rules("G11")
def test_group_does_not_repeat_next_step() -> None:
    assert render(make_group(make_finding("row 1")))[-1] == "Rows are invalid. Plan again."
    assert render(make_group(make_finding("row 1"), next_action="correct the row"))[-1] == "Rows are invalid."


@pytest.mark.rules("G11")
def test_errors_with_the_same_next_step_share_it() -> None:
    findings = [Finding(code="RowError", message=f"Row {row} is bad.", next_action="correct it") for row in (1, 2)]
    assert render(make_group(*findings))[:3] == ["error: Row 1 is bad.", "error: Row 2 is bad.", "  Correct it."]


REFUSAL = {
    "position": 9,
    "kind": "plan.refused",
    "recorded_at": "2026-01-01T00:00:00Z",
    "body": {"findings": [{"code": "x", "message": "", "next_action": "", "remedy": "replan"}]},
}


@pytest.mark.parametrize(
    ("changes", "commands"),
    [
        ({"state": "applied"}, []),
        ({"state": "stopped"}, ["resume"]),
        ({"state": "failed"}, ["resume", "plan"]),
        ({"state": "refused", "ending": REFUSAL}, ["plan"]),
        ({"state": "open"}, ["work", "apply"]),
        ({"state": "open", "served": True}, ["runs"]),
    ],
)
def test_suggested_commands_depend_on_the_state_and_the_remedy(changes: dict[str, Any], commands: list[str]) -> None:
    suggestions = run_display.suggest_commands(make_run(**changes), "tags/r", "apply-ledger plan")
    assert [suggestion.split()[1] for suggestion in suggestions] == commands


def test_progress_without_a_terminal_is_printed_as_lines(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("ledger.cli.output.LINE_INTERVAL", 0)
    with TerminalReporter().progress("operations") as report:
        report("applying", 1_200, 5_000)
    assert capsys.readouterr().err == "applying: 1,200 of 5,000 operations\n"


def test_repeated_phase_shows_no_negative_rate(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("ledger.cli.output.LINE_INTERVAL", 0)
    monkeypatch.setattr("ledger.cli.output.time", SimpleNamespace(monotonic=count(step=10).__next__))
    with TerminalReporter().progress("objects") as report:
        report("comparing", 20, 20)
        report("comparing", 13, 13)
    assert capsys.readouterr().err.splitlines()[-1] == "comparing: 13 of 13 objects"


def test_similar_findings_are_grouped_and_all_listed() -> None:
    rows = [f"row {number}" for number in range(1_200)]
    lines = render(make_group(make_finding("other", "null"), *map(make_finding, rows)))
    assert lines[0] == "error: Invalid: other."
    assert lines[6:8] == ["error: Invalid: row 0. (1,199 more like this)", "  Correct the row."]
    assert lines[8:10] == ["    code     RowError", "    checked  row 0"]
    assert [line.strip() for line in lines[10:-4]] == rows[1:]
    assert lines[-4:-2] == ["    expected a value", "    found    nothing"]
    assert lines[-2:] == ["Rows are invalid. Plan again.", "1,201 problems"]


WRITER = {"host": "there", "since": "2026-11-30T02:52:00.000000+00:00", "epoch": 3}


def _render(capsys: pytest.CaptureFixture[str], **changes: Any) -> list[str]:
    print_run(make_run(**changes), verbose=True)
    return capsys.readouterr().out.splitlines()


def _step(position: int, what: str, **texts: object) -> dict[str, Any]:
    empty = dict.fromkeys(("principal", "reason", "policy", "detail"))
    return {
        "position": position,
        "kind": f"run.{what}",
        "name": what,
        "at": "2026-11-30T02:52:00.123456+00:00",
        **empty,
        **texts,
    }


def _operation(ordinal: int, *outcomes: str) -> dict[str, Any]:
    attempts = [
        {"attempt": number, "outcome": outcome, "position": 10 + number, "error": None if outcome == "applied" else "E"}
        for number, outcome in enumerate(outcomes, 1)
    ]
    return {"operation_id": f"op_{ordinal}", "ordinal": ordinal, "attempts": attempts}


@pytest.mark.parametrize(
    ("changes", "head", "line"),
    [
        ({"state": "open", "running": True, "writer": WRITER}, "running  run ", "on there, since"),
        ({"state": "open", "running": True}, "stalled  run ", "nothing is applying"),
        ({"running": True, "writer": WRITER}, "running (previously stopped)  run ", "on there"),
        ({"running": True}, "stalled (previously stopped)  run ", "nothing is applying"),
    ],
)
def test_open_run_is_stalled_without_writer(
    capsys: pytest.CaptureFixture[str], changes: dict[str, Any], head: str, line: str
) -> None:
    first, *others = _render(capsys, **changes)
    assert head in first
    assert any(line in other for other in others)


@pytest.mark.rules("G5")
def test_abandoned_operation_is_shown_as_possibly_written(
    capsys: pytest.CaptureFixture[str],
) -> None:
    marker = {"in_flight": {"run_id": "run-1", "ordinal": 7073, "attempt": 2}}
    stalled = " ".join(_render(capsys, state="open", running=True, **marker))
    assert "7,073, attempt 2; Infrahub may have saved it" in stalled
    assert "counted as not attempted" in stalled
    assert "in flight" not in " ".join(_render(capsys, state="open", running=True, writer=WRITER, **marker))


def test_running_run_shows_rate_and_remaining_time(capsys: pytest.CaptureFixture[str]) -> None:
    start = _step(3, "started") | {"at": datetime.now(UTC) - timedelta(seconds=100_000)}
    counts = {"applied": 8_500_000, "planned": 8_602_000}
    output = " ".join(_render(capsys, state="open", running=True, writer=WRITER, timeline=[start], **counts))
    assert "since 2026-11-30T02:52:00Z · 85/s, about 1,200 s to go" in output


def test_executing_command_is_not_listed_as_waiting(capsys: pytest.CaptureFixture[str]) -> None:
    commands = [
        {"kind": kind, "principal": {"name": by}, "reason": reason, "received_at": "2026-11-30T02:52:00+00:00"}
        for kind, by, reason in (("resume", "ana", ""), ("stop", "jo", "freeze"))
    ]
    waiting = [
        line for line in _render(capsys, running=True, writer=WRITER, open_commands=commands) if "waiting" in line
    ]
    assert waiting == ["  waiting: stop, submitted 2026-11-30T02:52:00Z by jo (unverified user): freeze"]
    waiting = [line for line in _render(capsys, open_commands=commands) if "waiting" in line]
    assert waiting[0] == "  waiting: resume, submitted 2026-11-30T02:52:00Z by ana (unverified user)"
    assert len(waiting) == 2


def test_timeline_shows_latest_entries_in_order(capsys: pytest.CaptureFixture[str]) -> None:
    steps = [
        _step(number, "resumed", principal={"name": "ana"}, detail="from operation 3 on")
        for number in range(MAX_ITEMS + 2)
    ]
    steps.append(_step(2000, "stopped", principal={"name": "jo\x1b[2J"}, reason="freeze"))
    output = [line for line in _render(capsys, timeline=steps) if "event" in line and "2026" in line]
    assert len(output) == MAX_ITEMS
    assert output[0].endswith("event     3  from operation 3 on, by ana (unverified user)")
    assert output[-1] == '  stopped      2026-11-30T02:52:00Z  event 2,000  by "jo\\u001b[2J" (unverified user): freeze'


def test_unrelated_events_are_counted_separately(capsys: pytest.CaptureFixture[str]) -> None:
    mixed = " ".join(_render(capsys, committed_position=9147, position=20714, events=68))
    assert "ledger positions 9,147 to 20,714 (68 events of this run, 11,500 of the writer or other runs)" in mixed
    assert "unrelated" not in " ".join(_render(capsys))


@pytest.mark.rules("G3")
def test_attempts_of_failed_and_retried_operations_are_listed(capsys: pytest.CaptureFixture[str]) -> None:
    operations = [_operation(1, "unknown", "applied"), _operation(2, "failed"), _operation(3, "unknown")]
    output = " ".join(_render(capsys, attempts=operations))
    assert "operation 1 (op_1): attempt 1 in doubt (E, event 11), attempt 2 applied (event 12)" in output
    assert "operation 2 (op_2): attempt 1 failed (E, event 11)" in output
    assert "operation 3 (" not in output  # its only attempt is already shown as the failure
    many = _render(capsys, attempts=[_operation(number, "unknown", "applied") for number in range(MAX_ITEMS + 3)])
    assert any("3 more; see --output json" in line for line in many)


def test_slow_rate_is_not_rounded_to_zero(capsys: pytest.CaptureFixture[str]) -> None:
    ending = {"position": 9, "kind": "run.stopped", "recorded_at": "2026-11-30T02:52:05.123456+00:00", "body": {}}
    assert "· 0.4 operations/s" in " ".join(_render(capsys, timeline=[_step(3, "started")], ending=ending))


SECRET = "canary-9a41-token"


class _Screen(io.StringIO):
    """A stream that can pretend to be a terminal."""

    def __init__(self, *, terminal: bool) -> None:
        super().__init__()
        self._terminal = terminal

    def isatty(self) -> bool:
        return self._terminal


def _fail_holding(token: str) -> None:
    headers = {"X-INFRAHUB-KEY": token}
    raise TypeError(f"a defect with {len(headers)} header")


def _log_exception(monkeypatch: pytest.MonkeyPatch, *, terminal: bool, structured: bool = True) -> str:
    screen = _Screen(terminal=terminal)
    monkeypatch.setattr(sys, "stderr", screen)
    configure_logging("info", structured=structured)
    try:
        _fail_holding(SECRET)
    except TypeError:
        structlog.get_logger("test").exception("a writer ended")
    return screen.getvalue()


@pytest.mark.rules("G12", "P142")
@pytest.mark.parametrize(("terminal", "structured"), [(True, True), (False, True), (False, False)])
def test_traceback_hides_variables(monkeypatch: pytest.MonkeyPatch, terminal: bool, structured: bool) -> None:
    text = _log_exception(monkeypatch, terminal=terminal, structured=structured)
    assert "Traceback (most recent call last)" in text
    assert "_fail_holding" in text
    assert "TypeError: a defect with 1 header" in text
    assert SECRET not in text


def test_redirected_service_log_is_json(monkeypatch: pytest.MonkeyPatch) -> None:
    (line,) = _log_exception(monkeypatch, terminal=False).splitlines()
    assert json.loads(line)["event"] == "a writer ended"


def test_command_log_is_plain_text(monkeypatch: pytest.MonkeyPatch) -> None:
    assert _log_exception(monkeypatch, terminal=False, structured=False).startswith("error: a writer ended\n")
