"""Run summaries computed from events."""

from __future__ import annotations

import pytest

from ledger.app.queries.runs import SummaryView
from ledger.projections.run_lines import RUN_LINE_FOLD, RunLine
from tests.support.ledgers.events import RUN, EventLog, operation_id
from tests.support.ledgers.run_summary import SUMMARY_KEYS, RunSummary, fold_run


def _summary(log: EventLog) -> RunSummary:
    """Return the reference summary, after checking that the totals that users see agree with it."""
    summary, line = fold_run(log.events, RUN), RunLine(run_id=RUN, position=0)
    for event in log.events:
        line = RUN_LINE_FOLD.apply(line, event)
    for name in ("state", "is_running", "not_attempted", *SUMMARY_KEYS[3:]):
        assert getattr(line, name) == getattr(summary, name)
    assert (line.applied, line.skipped) == (summary.count("applied"), summary.count("skipped"))
    assert (line.count("failed"), line.count("unknown")) == (summary.count("failed"), summary.count("unknown"))
    return summary


def _counts(summary: RunSummary) -> dict[str, int | None]:
    document = summary.to_dict()
    return {name: document[name] for name in ("applied", "skipped", "failed", "unknown", "not_attempted")}


@pytest.mark.rules("P125", "P126", "P121")
def test_empty_plan_has_all_summary_fields() -> None:
    log = EventLog()
    log.commit(0)
    log.started(0)
    log.ended("run.applied")
    summary = _summary(log)

    assert summary.get_summary_fields() == {
        "applied_operations": [],
        "skipped_delete_operations": [],
        "skipped_delete_count": 0,
        "failed_operation": None,
        "failed_operation_wrote": None,
        "may_have_partially_written": False,
    }
    assert tuple(summary.get_summary_fields()) == tuple(SummaryView.model_fields)
    assert summary.state == "applied"


@pytest.mark.rules("P126")
def test_run_without_events_has_all_summary_fields() -> None:
    assert tuple(fold_run([], RUN).get_summary_fields()) == SUMMARY_KEYS
    assert fold_run([], RUN).state == "open"


@pytest.mark.rules("P110", "P111", "P113", "P120", "P145", "P146", "P147", "G3")
def test_completed_run_lists_all_operations_in_order() -> None:
    log = EventLog()
    log.commit(5)
    log.started(5)
    log.applied(0)
    log.skipped(1)
    log.applied(2)
    log.skipped(3)
    log.applied(4)
    log.ended("run.applied")
    summary = _summary(log)

    assert summary.applied_operations == [operation_id(n) for n in (0, 2, 4)]
    assert summary.applied_operations[-1] == operation_id(4)
    assert summary.skipped_delete_operations == [operation_id(1), operation_id(3)]
    assert summary.skipped_delete_count == 2
    assert {*summary.applied_operations, *summary.skipped_delete_operations} == {operation_id(n) for n in range(5)}
    assert _counts(summary) == {"applied": 3, "skipped": 2, "failed": 0, "unknown": 0, "not_attempted": 0}


@pytest.mark.rules("P112", "P127", "P129", "P130", "P132", "P133", "P134", "P136", "P137", "G3")
def test_failure_keeps_earlier_applied_operations() -> None:
    log = EventLog()
    log.commit(5)
    log.started(5)
    log.applied(0)
    log.applied(1)
    log.failed(2)
    log.ended("run.failed")
    summary = _summary(log)

    assert summary.state == "failed"
    assert summary.failed_operation == operation_id(2)
    assert summary.failed_operation_wrote is False
    assert summary.may_have_partially_written is False
    assert summary.applied_operations == [operation_id(0), operation_id(1)]
    assert operation_id(2) not in summary.applied_operations + summary.skipped_delete_operations
    assert _counts(summary) == {"applied": 2, "skipped": 0, "failed": 1, "unknown": 0, "not_attempted": 2}


@pytest.mark.rules("P128", "P129", "P130", "P131", "P134", "G3", "G5")
def test_unknown_outcome_may_have_written() -> None:
    log = EventLog()
    log.commit(3)
    log.started(3)
    log.applied(0)
    log.unknown(1)
    log.ended("run.interrupted")
    summary = _summary(log)

    assert summary.state == "interrupted"
    assert summary.failed_operation == operation_id(1)
    assert summary.failed_operation_wrote is None
    assert summary.may_have_partially_written is True
    assert _counts(summary) == {"applied": 1, "skipped": 0, "failed": 0, "unknown": 1, "not_attempted": 1}


@pytest.mark.rules("P130", "P134", "G5")
def test_later_failure_does_not_resolve_unknown_attempt() -> None:
    log = EventLog()
    log.commit(1)
    log.started(1)
    log.unknown(0, attempt=1)
    log.failed(0, attempt=2)
    log.ended("run.failed")
    summary = _summary(log)

    assert summary.failed_operation_wrote is None
    assert summary.may_have_partially_written is True
    assert _counts(summary) == {"applied": 0, "skipped": 0, "failed": 0, "unknown": 1, "not_attempted": 0}


@pytest.mark.rules("P129", "G3", "G6")
def test_successful_retry_clears_failure() -> None:
    log = EventLog()
    log.commit(2)
    log.started(2)
    log.unknown(0, attempt=1)
    log.ended("run.interrupted")
    assert _summary(log).may_have_partially_written is True
    log.resumed(0)
    assert _summary(log).is_running
    assert _summary(log).state == "interrupted", "the state is the last terminal event"
    log.applied(0, attempt=2)
    log.applied(1)
    log.ended("run.applied")
    summary = _summary(log)

    assert summary.state == "applied"
    assert summary.applied_operations == [operation_id(0), operation_id(1)]
    assert (summary.failed_operation, summary.failed_operation_wrote) == (None, None)
    assert summary.may_have_partially_written is False
    assert _counts(summary) == {"applied": 2, "skipped": 0, "failed": 0, "unknown": 0, "not_attempted": 0}


@pytest.mark.rules("G3")
def test_last_terminal_event_decides_state() -> None:
    log = EventLog()
    log.commit(2)
    log.started(2)
    log.applied(0)
    first_end = log.stopped()
    assert _summary(log).state == "stopped"
    assert _counts(_summary(log))["not_attempted"] == 1
    log.resumed(1)
    log.applied(1)
    last_end = log.ended("run.applied")
    document = _summary(log).to_dict()

    assert document["state"] == "applied"
    assert (document["started_position"], document["ended_position"]) == (2, last_end.position)
    assert first_end.position < last_end.position


@pytest.mark.rules("P105")
def test_refused_run_attempts_nothing() -> None:
    log = EventLog()
    log.commit(4)
    log.append("plan.refused", {"findings": []})

    assert _summary(log).state == "refused"
    assert _counts(_summary(log)) == {"applied": 0, "skipped": 0, "failed": 0, "unknown": 0, "not_attempted": 4}


@pytest.mark.rules("G6")
def test_counts_ignore_terminal_event_body() -> None:
    log = EventLog()
    log.commit(2)
    log.started(2)
    log.applied(0)
    log.ended("run.applied")

    assert _counts(_summary(log)) == {"applied": 1, "skipped": 0, "failed": 0, "unknown": 0, "not_attempted": 1}
    assert _summary(log).failed_operation is None


@pytest.mark.rules("G3", "G9")
def test_repeated_events_give_same_summary() -> None:
    log = EventLog()
    log.commit(3)
    log.started(3)
    log.applied(0)
    log.failed(1)
    log.ended("run.failed")
    doubled = [event for event in log.events for _ in range(2)]

    assert fold_run(doubled, RUN).to_dict() == _summary(log).to_dict()
    assert fold_run([*log.events, *log.events], RUN).to_dict() == _summary(log).to_dict()
    assert _summary(log).count("applied") == 1


@pytest.mark.rules("G3", "G9")
def test_duplicate_attempt_counts_once() -> None:
    log = EventLog()
    log.commit(2)
    log.started(2)
    log.applied(0)
    log.applied(0)
    summary = fold_run(log.events, RUN)

    assert summary.applied_operations == [operation_id(0)]
    assert _counts(summary)["applied"] == 1
    assert [attempt.position for attempt in summary.operations[0].attempts] == [3], "the first attempt is kept"


@pytest.mark.rules("G9")
def test_unrecognised_events_are_counted_once() -> None:
    log = EventLog()
    log.commit(1)
    strange = log.append("run.reconciled", {"note": "later"})
    log.append("operation.applied", {"another": "shape"}, ordinal=0, schema_version=2)
    summary = fold_run([*log.events, strange], RUN)

    assert summary.run.unrecognised == 2
    assert summary.count("applied") == 0


@pytest.mark.rules("P138")
def test_derived_values_are_not_stored() -> None:
    log = EventLog()
    log.commit(2)
    log.started(2)
    log.skipped(0)
    log.unknown(1)
    summary = _summary(log)

    stored = {*type(summary.run).model_fields, *type(summary.operations[0]).model_fields}
    derived = {*SUMMARY_KEYS, "applied", "skipped", "failed", "unknown", "not_attempted", "state"}
    assert stored.isdisjoint(derived)
