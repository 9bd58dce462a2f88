"""The text output for a run: state, timeline, in-flight operation and queued commands."""

from __future__ import annotations

from typing import Any

import pytest

from ledger.cli.runs import MAX_ITEMS, print_run
from tests.support.ledgers.run_documents import make_run

WRITER = {"host": "there", "since": "2026-11-30T02:52:00.000000+00:00", "epoch": 3}


def _render(capsys: pytest.CaptureFixture[str], **changes: Any) -> list[str]:
    print_run(make_run(**changes))
    return capsys.readouterr().out.splitlines()


def _step(position: int, what: str, **texts: str) -> dict[str, Any]:
    empty = dict.fromkeys(("actor", "reason", "policy", "detail"))
    return {"position": position, "name": what, "at": "2026-11-30T02:52:00.123456+00:00", **empty, **texts}


def _operation(ordinal: int, *outcomes: str) -> dict[str, Any]:
    attempts = [
        {"attempt": number, "outcome": outcome, "position": 10 + number, "error": None if outcome == "applied" else "E"}
        for number, outcome in enumerate(outcomes, 1)
    ]
    return {"operation_id": f"op_{ordinal}", "ordinal": ordinal, "attempts": attempts}


@pytest.mark.parametrize(
    ("changes", "head", "line"),
    [
        ({"state": "open", "running": True, "writer": WRITER}, "running  source", "writer: there, since"),
        ({"state": "open", "running": True}, "stalled  source", "no active writer"),
        ({"running": True, "writer": WRITER}, "running (previously stopped)  source", "writer: there"),
        ({"running": True}, "stalled (previously stopped)  source", "no active writer"),
    ],
)
def test_open_run_is_stalled_without_writer(
    capsys: pytest.CaptureFixture[str], changes: dict[str, Any], head: str, line: str
) -> None:
    first, *others = _render(capsys, **changes)
    assert head in first
    assert any(line in other for other in others)


@pytest.mark.rules("G5")
def test_g05_abandoned_operation_is_shown_as_possibly_written(
    capsys: pytest.CaptureFixture[str],
) -> None:
    marker = {"in_flight": {"run_id": "run-1", "ordinal": 7073, "attempt": 2}}
    stalled = " ".join(_render(capsys, state="open", running=True, **marker))
    assert "in flight: operation 7,073, attempt 2, counted as not attempted; it may have been written" in stalled
    assert "in flight" not in " ".join(_render(capsys, state="open", running=True, writer=WRITER, **marker))


def test_running_run_shows_rate_and_remaining_time(capsys: pytest.CaptureFixture[str]) -> None:
    progress = {"operations_per_second": 84.6, "remaining_seconds": 1200}
    output = " ".join(_render(capsys, state="open", running=True, writer=WRITER, progress=progress))
    assert "since 2026-11-30T02:52:00Z · 85/s, about 1,200 s to go" in output


def test_executing_command_is_not_listed_as_waiting(capsys: pytest.CaptureFixture[str]) -> None:
    commands = [
        {"kind": kind, "actor": by, "reason": reason, "received_at": "2026-11-30T02:52:00+00:00"}
        for kind, by, reason in (("resume", "ana", ""), ("stop", "jo", "freeze"))
    ]
    waiting = [
        line for line in _render(capsys, running=True, writer=WRITER, open_commands=commands) if "waiting" in line
    ]
    assert waiting == ["  waiting: stop, submitted 2026-11-30T02:52:00Z by jo: freeze"]
    waiting = [line for line in _render(capsys, open_commands=commands) if "waiting" in line]
    assert waiting[0] == "  waiting: resume, submitted 2026-11-30T02:52:00Z by ana"
    assert len(waiting) == 2


def test_timeline_shows_latest_entries_in_order(capsys: pytest.CaptureFixture[str]) -> None:
    steps = [_step(number, "resumed", actor="ana", detail="from operation 3 on") for number in range(MAX_ITEMS + 2)]
    steps.append(_step(2000, "stopped", actor="jo\x1b[2J", reason="freeze"))
    output = [line for line in _render(capsys, timeline=steps) if "event" in line and "2026" in line]
    assert len(output) == MAX_ITEMS
    assert output[0].endswith("event     3  from operation 3 on, by ana")
    assert output[-1] == "  stopped      2026-11-30T02:52:00Z  event 2,000  by jo\\u001b[2J: freeze"


def test_unrelated_events_are_counted_separately(capsys: pytest.CaptureFixture[str]) -> None:
    mixed = " ".join(_render(capsys, committed_position=9147, position=20714, events=68))
    assert "ledger positions 9,147 to 20,714 (68 events of this run, 11,500 of the writer or other runs)" in mixed
    assert "unrelated" not in " ".join(_render(capsys))


@pytest.mark.rules("G3")
def test_g03_attempts_of_failed_and_retried_operations_are_listed(capsys: pytest.CaptureFixture[str]) -> None:
    operations = [_operation(1, "unknown", "applied"), _operation(2, "failed"), _operation(3, "unknown")]
    output = " ".join(_render(capsys, attempts=operations, failed_operation="op_3"))
    assert "operation 1 (op_1): attempt 1 unknown (E, event 11), attempt 2 applied (event 12)" in output
    assert "operation 2 (op_2): attempt 1 failed (E, event 11)" in output
    assert "operation 3 (" not in output  # its only attempt is already shown as the failure
    many = _render(capsys, attempts=[_operation(number, "unknown", "applied") for number in range(MAX_ITEMS + 3)])
    assert any("3 more; see --output json" in line for line in many)


def test_slow_rate_is_not_rounded_to_zero(capsys: pytest.CaptureFixture[str]) -> None:
    assert "· 0.42 operations/s" in " ".join(_render(capsys, operations_per_second=0.417))
