"""Replay records and verification reports."""

from __future__ import annotations

import json

import pytest

from ledger.app.audit.models import VerificationInfo
from ledger.audit.model.errors import LedgerTamperedError
from ledger.audit.model.records import event_to_dict
from ledger.audit.model.report import (
    LEVEL_DESCRIPTIONS,
    LEVEL_UNITS,
    MAX_FINDINGS,
    Break,
    Level,
    LevelReport,
    Status,
    VerifyReport,
)
from ledger.cli.terminal.verification import print_report
from ledger.core.exit_codes import ExitCode
from tests.support.ledgers.events import BRANCH, RUN, URL, EventLog


@pytest.mark.rules("G8")
def test_g08_record_contains_every_hashed_field() -> None:
    log = EventLog()
    event = log.applied(0)
    record = event_to_dict(event)

    assert record == {
        "url": URL,
        "branch": BRANCH,
        "position": 1,
        "recorded_at": "2026-11-29T12:00:00.001000+00:00",
        "kind": "operation.applied",
        "schema_version": 1,
        "run_id": RUN,
        "operation_id": "op_0000000000000000",
        "ordinal": 0,
        "attempt": 1,
        "writer_epoch": 1,
        "body": json.loads(event.body),
        "event_id": str(event.event_id),
        "prev_hash": "00" * 32,
        "hash": event.hash.hex(),
    }
    json.dumps(record)


@pytest.mark.rules("G8")
@pytest.mark.parametrize(
    ("body", "parsed"),
    [
        (b'{"a": 1}', {"a": 1}),
        (b'{"b":1,"a":2}', {"b": 1, "a": 2}),
        (b'{"a":1,"a":2}', {"a": 2}),
        (b'{"a":NaN}', None),
        (b"not json", None),
        (b"\xff", None),
        (b"[" * 100_000, None),
    ],
    ids=["blank", "order", "twice", "nan", "text", "bytes", "deep"],
)
def test_g08_record_preserves_noncanonical_body(body: bytes, parsed: object) -> None:
    record = event_to_dict(EventLog().applied(0)._replace(body=body))

    assert record["body_text"] == body.decode("utf-8", errors="backslashreplace")
    if parsed is not None:
        assert record["body"] == parsed
    json.dumps(record["body_text"])


@pytest.mark.rules("G8", "G11")
def test_g11_failed_report_raises_with_findings_and_exit_code() -> None:
    levels = {level: LevelReport(level) for level in Level}
    assert set(LEVEL_DESCRIPTIONS) == set(Level)
    assert set(LEVEL_UNITS) == set(Level)
    report = VerifyReport(URL, BRANCH, 1, bytes(32), 1, tuple(levels.values()))
    report.require_intact()
    assert report.to_dict()["first_break"] is None

    for number in range(MAX_FINDINGS + 5):
        levels[Level.CHAIN].add(
            "ChainHash", "A check failed.", checked=f"event {number}", expected="a", found="b", position=900 - number
        )
    levels[Level.PLANS].add(
        "StoredPlanMismatch", "A check failed.", checked="run", expected="a", found="b", position=700
    )
    levels[Level.GUARDS].add("GuardOffError", "A check failed.", checked="triggers", expected="a", found="b")
    assert levels[Level.CHAIN].total == MAX_FINDINGS + 5
    with pytest.raises(LedgerTamperedError) as raised:
        report.require_intact()
    assert raised.value.exit_code is ExitCode.TAMPERED
    assert len(raised.value.findings) == MAX_FINDINGS + 2
    assert report.findings_total == MAX_FINDINGS + 7
    assert report.first_break == Break(900 - MAX_FINDINGS - 4, "ChainHash", Level.CHAIN)
    document = json.loads(json.dumps(report.to_dict()))
    assert [level["status"] for level in document["levels"] if level["level"] == "chain"] == ["failed"]
    assert document["first_break"] == {"position": 696, "kind": "ChainHash", "level": "chain", "after": None}


@pytest.mark.rules("G8")
def test_g08_level_passes_only_if_finished_and_nonempty() -> None:
    level = LevelReport(Level.PLANS)
    seen = [level.status]
    level.checked = 1
    seen.append(level.status)
    level.finish()
    seen.append(level.status)
    level.skip("the rest")
    seen.append(level.status)
    level.checked = 0
    seen.append(level.status)
    assert seen == [Status.NOT_CHECKED, Status.NOT_CHECKED, Status.PASSED, Status.PASSED, Status.NOT_CHECKED]
    empty = LevelReport(Level.PLANS)
    empty.finish()
    seen = [empty.status]
    empty.add("PlanMismatch", "A check failed.", checked="a", expected="b", found="c")
    assert [*seen, empty.status] == [Status.EMPTY, Status.FAILED]


def test_excess_skips_are_counted() -> None:
    level = LevelReport(Level.PLANS)
    for number in range(MAX_FINDINGS + 3):
        level.skip(f"run {number}")
    level.finish()
    assert len(level.unchecked) == MAX_FINDINGS + 1
    assert level.unchecked[-1] == "and 3 more"


def test_printed_report_shows_first_break_and_counts(
    capsys: pytest.CaptureFixture[str],
) -> None:
    level = LevelReport(Level.CHAIN, checked=1_234)
    level.finish()
    for number in range(MAX_FINDINGS + 5):
        level.add("ChainHash", "A check failed.", checked="event", expected="a", found="b", position=7 + number)
    report = VerifyReport(URL, BRANCH, 9, bytes(32), 9, (level, LevelReport(Level.PLANS)))
    print_report(report, VerificationInfo("a ledger"))
    shown = capsys.readouterr()
    assert "Verification FAILED" in shown.out
    assert "first break: event 7, ChainHash (chain)" in shown.out
    assert "1,234 events" in shown.out
    assert "0 plans" in shown.out
    assert str(MAX_FINDINGS + 5) in shown.out
    assert "and 5 more findings of the chain check" in shown.out
