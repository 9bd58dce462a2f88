"""Advice, progress estimates and other values derived from a run."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from ledger.app.queries.run_models import Progress
from ledger.app.queries.runs import estimate_progress, parse_findings
from ledger.app.queries.views import build_writer_process
from ledger.store.pages import LifecycleEvent
from ledger.store.timeline import WriterOpenedEvent
from ledger.web.dashboard.run_view import needs_new_plan, strip_next_action
from tests.support.ledgers.run_documents import make_run

NOW = datetime(2026, 11, 30, 12, 0, tzinfo=UTC)


@pytest.mark.parametrize(
    ("advice", "expected"),
    [
        ("make a fresh plan; it will contain an update or nothing for this object", True),
        ("create a new plan", True),
        ("make a fresh plan, or resume with --allow-stale to apply this one anyway", False),
        ("restore the files that were reviewed, or make, review and commit a fresh plan", False),
        ("upgrade apply-ledger, or create a new plan", False),
        ("", False),
    ],
)
def test_new_plan_is_not_required_if_advice_has_an_alternative(advice: str, expected: bool) -> None:
    findings = parse_findings({"findings": [{"next_action": "x"}, {"next_action": advice}]})
    assert needs_new_plan(make_run(state="refused", findings=findings)) == expected


def test_next_action_is_stripped_from_message() -> None:
    assert strip_next_action("Gone. Plan again. (details)", "plan again") == "Gone. (details)"
    assert strip_next_action("gone. Next: plan again", "plan again") == "gone."
    assert (
        strip_next_action("gone. Next: plan again It may have written.", "plan again") == "gone. It may have written."
    )
    assert strip_next_action("Next: plan again is a quote", "plan again") == "Next: plan again is a quote"
    assert strip_next_action("gone. Next: plan again", None) == "gone. Next: plan again"


def _make_event(kind: str, age: float, body: bytes = b"{}") -> LifecycleEvent:
    return LifecycleEvent(7, kind, NOW - timedelta(seconds=age), body, 1)


def test_progress_is_measured_from_last_start() -> None:
    writer = {"host": "host", "since": NOW, "epoch": 1}
    run = make_run(running=True, writer=writer, planned=100, applied=60, not_attempted=40)
    started, committed = _make_event("run.started", 30), _make_event("plan.committed", 90)
    for events in (
        [started, committed],
        [_make_event("run.resumed", 5, b'{"from_ordinal":50}'), started, committed],
        [_make_event("run.resumed", 30, b'{"from_ordinal":"x"}')],
    ):
        assert estimate_progress(run, events, NOW) == Progress(operations_per_second=2.0, seconds_to_go=20)
    for event in (committed, _make_event("run.started", 0.5), _make_event("run.resumed", 5, b'{"from_ordinal":60}')):
        assert estimate_progress(run, [event], NOW) is None
    for other in (make_run(), make_run(running=True), make_run(running=True, writer=writer, not_attempted=None)):
        assert estimate_progress(other, [started], NOW) is None


@pytest.mark.parametrize(
    ("body", "expected"),
    [(b'{"host":"a","process_id":"p"}', ("a", "p")), (b'{"host":7}', ("7", "?")), (b"none", ("?", "?"))],
)
def test_writer_process_tolerates_malformed_body(body: bytes, expected: tuple[str, str]) -> None:
    writer = build_writer_process(WriterOpenedEvent(1, 1, 10, NOW, body))
    assert (writer.host, writer.process_id) == expected


def test_open_stop_does_not_make_run_pending() -> None:
    stop, resume = ({"kind": kind, "by": "ada", "reason": "", "received_at": NOW} for kind in ("stop", "resume"))
    assert make_run(open_commands=[stop, resume]).is_pending
    assert not make_run(open_commands=[stop]).is_pending
