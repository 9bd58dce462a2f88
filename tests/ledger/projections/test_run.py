"""The state of a run, as computed from its events."""

from dataclasses import dataclass, field

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ledger.core.errors import Remedy, TamperingError
from ledger.events.bodies.approvals import PlanDecided, PlanSuperseded
from ledger.events.bodies.branches import DeliveryFailed
from ledger.events.envelope import StoredEvent
from ledger.lifecycle.run import Run, RunSummary
from tests.support.ledgers.events import RUN, EventLog, operation_id
from tests.support.ledgers.run_documents import fold_run, make_run


def _fold(log: EventLog) -> Run:
    return fold_run(log.events, RUN)


def _counts(run: Run) -> dict[str, int]:
    return run.model_dump(include={"applied", "skipped", "failed", "unknown", "not_attempted"})


@pytest.mark.rules("P112", "P127", "P129", "P130", "P132", "P133", "P134", "P136", "P137", "G3")
def test_failure_keeps_earlier_applied_operations() -> None:
    log = EventLog()
    log.commit(5)
    log.started(5)
    log.applied(0)
    log.applied(1)
    log.failed(2)
    log.ended("run.failed")
    run = _fold(log)

    assert run.state == "failed"
    assert run.failed_operation == operation_id(2)
    assert run.failed_operation_wrote is False
    assert run.may_have_partially_written is False
    assert _counts(run) == {"applied": 2, "skipped": 0, "failed": 1, "unknown": 0, "not_attempted": 2}


@pytest.mark.rules("P128", "P129", "P130", "P131", "P134", "G3", "G5")
def test_unknown_outcome_may_have_written() -> None:
    log = EventLog()
    log.commit(3)
    log.started(3)
    log.applied(0)
    log.unknown(1)
    log.ended("run.interrupted")
    run = _fold(log)

    assert run.state == "interrupted"
    assert run.failed_operation == operation_id(1)
    assert run.failed_operation_wrote is None
    assert run.may_have_partially_written is True
    assert _counts(run) == {"applied": 1, "skipped": 0, "failed": 0, "unknown": 1, "not_attempted": 1}


@pytest.mark.rules("P130", "P134", "G5")
def test_later_failure_does_not_resolve_unknown_attempt() -> None:
    log = EventLog()
    log.commit(1)
    log.started(1)
    log.unknown(0, attempt=1)
    log.failed(0, attempt=2)
    log.ended("run.failed")
    run = _fold(log)

    assert run.failed_operation_wrote is None
    assert run.may_have_partially_written is True
    assert _counts(run) == {"applied": 0, "skipped": 0, "failed": 0, "unknown": 1, "not_attempted": 0}


@pytest.mark.rules("P129", "G3", "G6")
def test_successful_retry_clears_failure() -> None:
    log = EventLog()
    log.commit(2)
    log.started(2)
    log.unknown(0, attempt=1)
    log.ended("run.interrupted")
    assert _fold(log).may_have_partially_written is True
    log.resumed(0)
    assert _fold(log).running
    assert _fold(log).state == "interrupted", "the state is the last terminal event"
    log.applied(0, attempt=2)
    log.applied(1)
    log.ended("run.applied")
    run = _fold(log)

    assert run.state == "applied"
    assert (run.failed_operation, run.failed_operation_wrote) == (None, None)
    assert run.may_have_partially_written is False
    assert _counts(run) == {"applied": 2, "skipped": 0, "failed": 0, "unknown": 0, "not_attempted": 0}


@pytest.mark.rules("G3")
def test_last_terminal_event_decides_state() -> None:
    log = EventLog()
    log.commit(2)
    log.started(2)
    log.applied(0)
    first_end = log.stopped()
    assert _fold(log).state == "stopped"
    assert _counts(_fold(log))["not_attempted"] == 1
    log.resumed(1)
    log.applied(1)
    last_end = log.ended("run.applied")
    document = _fold(log).model_dump()

    assert document["state"] == "applied"
    assert (document["started_position"], document["ended_position"]) == (2, last_end.position)
    assert first_end.position < last_end.position


@pytest.mark.rules("P105")
def test_refused_run_attempts_nothing() -> None:
    log = EventLog()
    log.commit(4)
    log.append("plan.refused", {"findings": []})

    assert _fold(log).state == "refused"
    assert _counts(_fold(log)) == {"applied": 0, "skipped": 0, "failed": 0, "unknown": 0, "not_attempted": 4}


@pytest.mark.rules("G6")
def test_counts_ignore_terminal_event_body() -> None:
    log = EventLog()
    log.commit(2)
    log.started(2)
    log.applied(0)
    log.ended("run.applied")

    assert _counts(_fold(log)) == {"applied": 1, "skipped": 0, "failed": 0, "unknown": 0, "not_attempted": 1}
    assert _fold(log).failed_operation is None


@pytest.mark.rules("G9")
def test_unrecognised_events_are_counted_once() -> None:
    log = EventLog()
    log.commit(1)
    strange = log.append("run.reconciled", {"note": "later"})
    log.append("operation.applied", {"another": "shape"}, ordinal=0, schema_version=2)
    run = fold_run([*log.events, strange], RUN)

    assert (run.unrecognised_events, run.applied) == (2, 0)


@pytest.mark.rules("G9", "G10")
def test_only_a_commit_may_have_an_invalid_body() -> None:
    log = EventLog()
    log.append("plan.committed", {"commit": {"run_id": RUN}})
    assert (_fold(log).commit, _fold(log).title) == (None, "invalid submission: no changes")
    log.append("run.started", {"nonsense": 1})
    with pytest.raises(TamperingError, match="Event 2 "):
        _fold(log)


@pytest.mark.rules("P138")
def test_derived_values_are_not_stored() -> None:
    derived = {"skipped_delete_count", "failed_operation", "failed_operation_wrote", "may_have_partially_written"}
    assert derived <= RunSummary.model_fields.keys()
    assert derived.isdisjoint(Run.model_fields)


@pytest.mark.rules("G5")
def test_rejected_write_stays_unknown_until_it_is_applied() -> None:
    log = EventLog()
    log.commit(1)
    log.started(1)
    log.unknown(0, rejected=True)
    run = _fold(log)
    assert (run.unknown, run.failed, run.may_have_partially_written) == (1, 0, True)
    assert run.attempts[0].attempts[0].refused
    log.applied(0, attempt=2)
    assert _fold(log).unknown == 0


def test_rejection_wins_a_race_with_a_newer_plan() -> None:
    log = EventLog()
    log.commit(1)
    log.append("plan.rejected", PlanDecided(plan_checksum="c" * 64, actor="jo", token_id="t", reason="no"))
    log.append("plan.superseded", PlanSuperseded(plan_checksum="c" * 64, superseded_by="later"))
    assert _fold(log).state == "rejected"


def test_timeline_says_who_did_what_and_where() -> None:
    log = EventLog()
    log.commit(2)
    log.started(2)
    log.stopped()
    log.resumed(1)
    log.ended("run.failed")
    timeline = _fold(log).timeline

    assert [(step.name, step.actor, step.detail) for step in timeline] == [
        ("committed", "somebody", None),
        ("started", None, None),
        ("stopped", "somebody", "after operation 0"),
        ("resumed", "somebody", "from operation 1 on"),
        ("failed", None, "at operation 999 (op_9999999999999999)"),
    ]
    assert timeline[0].policy == "on unknown stop, on crash resume"


@pytest.mark.parametrize(
    ("changes", "title"),
    [
        ({"created": 1200, "updated": 27}, "tags: 1,200 created, 27 updated"),
        ({"created": 0, "deleted": 3, "reverts": "run-1"}, "tags (revert): 3 deleted"),
        ({"created": 0, "applied": 0}, "tags: 3 changes planned"),
        ({"created": 0, "applied": 0, "skipped": 3}, "tags: no changes"),
    ],
)
def test_title_says_what_the_run_did(changes: dict[str, object], title: str) -> None:
    assert make_run(**changes).title == title


RUNS = ("run-a", "run-b")


@dataclass
class Model:
    """The expected state of a generated run."""

    planned: int = 0
    results: dict[int, list[str]] = field(default_factory=dict)
    state: str = "open"

    def record(self, ordinal: int, outcome: str) -> None:
        self.results.setdefault(ordinal, []).append(outcome)

    def total(self, outcome: str) -> int:
        return sum(self.verdict(results) == outcome for results in self.results.values())

    @staticmethod
    def verdict(results: list[str]) -> str:
        for name in ("applied", "skipped", "unknown"):
            if name in results:
                return name
        return "failed"


@st.composite
def histories(draw: st.DrawFn) -> tuple[list[StoredEvent], dict[str, Model]]:
    """Generate a valid log of two runs, with failures, stops and resumptions."""
    log = EventLog()
    models = {run: Model(planned=draw(st.integers(0, 6))) for run in RUNS}
    for run, model in models.items():
        log.commit(model.planned, run_id=run)
        _generate_run(draw, log, run, model)
    return log.events, models


def _generate_run(draw: st.DrawFn, log: EventLog, run: str, model: Model) -> None:
    ordinal, attempt = 0, 1
    for turn in range(draw(st.integers(0, 4))):
        if turn == 0:
            log.started(model.planned, run_id=run)
        else:
            log.resumed(ordinal, run_id=run)
        while ordinal < model.planned:
            outcome = draw(st.sampled_from(["applied", "applied", "skipped", "failed", "unknown", "stop"]))
            if outcome == "stop":
                log.stopped(run_id=run)
                model.state = "stopped"
                break
            getattr(log, outcome)(ordinal, attempt=attempt, run_id=run)
            model.record(ordinal, outcome)
            if outcome in ("failed", "unknown"):
                attempt += 1
                log.ended("run.failed" if outcome == "failed" else "run.interrupted", run_id=run)
                model.state = "failed" if outcome == "failed" else "interrupted"
                break
            ordinal, attempt = ordinal + 1, 1
        else:
            log.ended("run.applied", run_id=run)
            model.state = "applied"
            return


@pytest.mark.rules("G3", "G6", "G9", "P110", "P114", "P129", "P134", "P147")
@given(histories())
def test_fold_matches_model(history: tuple[list[StoredEvent], dict[str, Model]]) -> None:
    events, models = history
    for run_id, model in models.items():
        run = fold_run(events, run_id)
        for outcome in ("applied", "skipped", "failed", "unknown"):
            assert getattr(run, outcome) == model.total(outcome)
        assert run.state == model.state
        assert sum(_counts(run).values()) == run.planned
        unresolved = [n for n, results in model.results.items() if model.verdict(results) in ("failed", "unknown")]
        assert run.failed_operation == (operation_id(unresolved[-1]) if unresolved else None)
        assert run.may_have_partially_written == any("unknown" in model.results[n] for n in unresolved)
        assert (run.failure is not None) == bool(unresolved)
        assert fold_run([*events, *events], run_id) == run, "a repeated event has no effect"


def test_redacted_run_does_not_quote_the_destination_after_a_failed_delivery() -> None:
    log = EventLog()
    log.commit(1)
    failure = DeliveryFailed(
        error="Invalid", message="quoted", next_action="quoted", remedy=Remedy.REPLAN, http_status=200, server_code=None
    )
    log.append("delivery.failed", failure)

    run = _fold(log).redact()

    assert run.error == "Invalid"
    assert "quoted" not in run.model_dump_json()
