"""Order, duplicates and resumption of inbox commands."""

from __future__ import annotations

import json

import pytest

from consumers.writer.state.failpoints import Failpoint
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from tests.support.fakes.scripted_destination import refused, unknown
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import deleted_tag, tag


@pytest.mark.rules("G2")
async def test_runs_execute_in_commit_order(bench: WriterHarness) -> None:
    bench.commit([tag("a")], run_id="run-1")
    bench.commit([tag("b")], run_id="run-2")
    bench.commit([tag("c")], run_id="run-3")
    await bench.drain("run-3")
    runs = [event.run_id for event in bench.ledger.log if event.kind in ("run.started", "run.applied")]
    assert runs == ["run-1", "run-1", "run-2", "run-2", "run-3", "run-3"]


@pytest.mark.rules("G7")
async def test_g07_duplicate_commit_writes_nothing(bench: WriterHarness) -> None:
    bench.commit([tag("a")])
    await bench.drain()
    first = len(bench.ledger.log)
    # As if the first row had been lost: the same commit is open once more.
    bench.ledger._add_command("commit", "run-1", bench.get_commit().model_dump(mode="json"))
    outcome = await bench.drain()
    assert (outcome.ending, outcome.repeated) == ("run.applied", True)
    assert len(bench.destination.received) == 1
    assert [event.kind for event in bench.ledger.log[first:]] == ["writer.opened"]


@pytest.mark.rules("G7")
async def test_g07_a_resume_of_an_applied_run_writes_nothing(bench: WriterHarness) -> None:
    bench.commit([tag("a")])
    await bench.drain()
    late = bench.ledger.resume("run-1")
    outcome = await bench.drain()
    assert (outcome.ending, outcome.repeated) == ("run.applied", True)
    assert bench.ledger.kinds("run-1") == ["run.started", "operation.applied", "run.applied"]
    assert bench.ledger.get_state(late) == "done"


@pytest.mark.rules("G7")
async def test_g07_duplicate_commit_does_not_restart_stopped_run(bench: WriterHarness) -> None:
    bench.commit([tag("a")])
    bench.ledger.stop("run-1")
    await bench.drain()
    bench.ledger._add_command("commit", "run-1", bench.get_commit().model_dump(mode="json"))
    outcome = await bench.drain()
    assert (outcome.run_id, outcome.ending, outcome.repeated) == ("run-1", "run.stopped", True)
    assert bench.destination.received == []


@pytest.mark.rules("G7", "A54")
async def test_g07_duplicate_commit_does_not_restart_failed_run(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a")])
    bench.destination.answers = {operations[0].operation_id: [refused()]}
    await bench.drain()
    bench.ledger._add_command("commit", "run-1", bench.get_commit().model_dump(mode="json"))
    outcome = await bench.drain()
    assert (outcome.ending, outcome.repeated) == ("run.failed", True)
    assert len(bench.destination.received) == 1


@pytest.mark.rules("G7", "A54")
async def test_ff38_the_same_operation_of_another_run_is_applied_again(bench: WriterHarness) -> None:
    bench.commit([tag("a", description="one")], run_id="run-1")
    bench.commit([tag("a", description="two")], run_id="run-2")
    await bench.drain("run-2")
    assert len(bench.destination.received) == 2


@pytest.mark.rules("P66", "P112", "P129", "G3")
async def test_ff29_resume_readmits_and_starts_at_first_unapplied_operation(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a"), deleted_tag("gone"), tag("b"), tag("c")])
    bench.destination.answers = {operations[2].operation_id: [refused()]}
    assert (await bench.drain()).ending == "run.failed"
    order = bench.ledger.resume("run-1", by="grace", reason="peer was created")
    assert (await bench.drain()).ending == "run.applied"
    assert bench.destination.opened == 2
    assert bench.destination.received == [operations[index].operation_id for index in (0, 2, 2, 3)]
    resumed = bench.ledger.body("run.resumed")
    assert (resumed["by"], resumed["reason"], resumed["from_ordinal"]) == ("grace", "peer was created", 2)
    attempts = [
        e.attempt for e in bench.ledger.list_run_events("run-1") if e.operation_id == operations[2].operation_id
    ]
    assert attempts == [1, 2]
    ended = bench.ledger.body("run.applied")
    assert (ended["applied"], ended["skipped"], ended["not_attempted"]) == (3, 1, 0)
    assert bench.ledger.get_state(order) == "done"


async def test_refused_resume_can_be_retried(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a"), tag("b")])
    bench.destination.answers = {operations[1].operation_id: [refused()]}
    await bench.drain()
    path = bench.root / "sync/run-1/plan/operations.jsonl"
    original = path.read_bytes()
    path.write_bytes(original[:-1])
    bench.ledger.resume("run-1")
    assert (await bench.drain()).ending == "plan.refused"
    path.write_bytes(original)
    bench.ledger.resume("run-1")
    assert (await bench.drain()).ending == "run.applied"
    assert bench.ledger.kinds("run-1").count("plan.refused") == 1


async def test_each_refusal_has_its_own_event(bench: WriterHarness) -> None:
    bench.commit([tag("a")], commit={"config_version": "another"})
    await bench.drain()
    bench.ledger.resume("run-1")
    assert (await bench.drain()).ending == "plan.refused"
    assert bench.ledger.kinds("run-1") == ["plan.refused", "plan.refused"]


@pytest.mark.rules("G8")
async def test_g08_resuming_refused_run_records_actor(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a")])
    path = bench.root / "sync/run-1/plan/operations.jsonl"
    original = path.read_bytes()
    path.write_bytes(original[:-1])
    await bench.drain()
    bench.ledger.resume("run-1", by="grace", reason="copied anew")
    await bench.drain()
    path.write_bytes(original)
    bench.ledger.resume("run-1", by="ada", reason="copied right")
    assert (await bench.drain()).ending == "run.applied"
    assert bench.ledger.kinds("run-1") == [
        "plan.refused",
        "plan.refused",
        "run.started",
        "operation.applied",
        "run.applied",
    ]
    words = [
        bench.ledger.body(kind, index) for kind, index in (("plan.refused", 0), ("plan.refused", 1), ("run.started", 0))
    ]
    assert [(body["by"], body["reason"]) for body in words] == [
        (None, None),
        ("grace", "copied anew"),
        ("ada", "copied right"),
    ]
    assert len(operations) == 1


async def test_resume_has_its_own_policy(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a")])
    bench.destination.answers = {operations[0].operation_id: [unknown(), unknown()]}
    assert (await bench.drain()).ending == "run.interrupted"
    bench.ledger.resume("run-1", Policy(on_unknown="converge"))
    assert (await bench.drain()).ending == "run.applied"
    attempts = [
        e.attempt for e in bench.ledger.list_run_events("run-1") if e.operation_id == operations[0].operation_id
    ]
    assert attempts == [1, 2, 3]


async def test_resume_resets_attempt_limit(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a")], policy=Policy(on_unknown="converge"))
    bench.changes["max_converge_attempts"] = 2
    bench.destination.answers = {operations[0].operation_id: [unknown() for _ in range(3)]}
    assert (await bench.drain()).ending == "run.interrupted"
    bench.ledger.resume("run-1", Policy(on_unknown="converge"))
    assert (await bench.drain()).ending == "run.applied"


async def test_invalid_command_is_refused(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a")])
    bench.destination.answers = {operations[0].operation_id: [refused()]}
    await bench.drain()
    bench.ledger._add_command("resume", "run-1", {"by": "ada", "reason": "", "policy": {"on_unknown": "pray"}})
    outcome = await bench.drain()
    assert [finding.name for finding in outcome.findings] == ["UnusableOrderError"]


@pytest.mark.rules("G10")
async def test_g10_invalid_commit_does_not_block_next(bench: WriterHarness) -> None:
    bench.ledger._add_command("commit", "run-0", {"run_id": "run-0", "commit_id": "planted-value", "surprise": 1})
    bench.ledger._add_command("resume", "run-9", {"by": "ada", "reason": ""})
    bench.commit([tag("a")])
    assert (await bench.drain()).ending == "run.applied"
    assert bench.ledger.kinds("run-0") == bench.ledger.kinds("run-9") == ["plan.refused"]
    finding = bench.ledger.body("plan.refused", 0)["findings"][0]
    assert finding["name"] == "UnusableOrderError"
    assert "surprise" in finding["found"]
    assert "planted-value" not in finding["found"]
    assert [order.state for order in bench.ledger.orders] == ["refused", "refused", "done"]


@pytest.mark.rules("G5", "P130", "P134")
async def test_g05_rejection_after_unknown_attempt_interrupts_run(bench: WriterHarness) -> None:
    """The second attempt is proven unwritten, but the response to the first was lost."""
    operations = bench.commit([tag("a"), tag("b")], policy=Policy(on_unknown="converge"))
    bench.destination.answers = {operations[0].operation_id: [unknown(), refused()]}
    outcome = await bench.drain()
    assert (outcome.ending, outcome.exit_code) == ("run.interrupted", ExitCode.STOPPED_MAYBE_WRITTEN)
    assert bench.ledger.kinds("run-1") == ["run.started", "operation.unknown", "operation.failed", "run.interrupted"]
    ended = bench.ledger.body("run.interrupted")
    assert (ended["failed_operation"], ended["failed_operation_wrote"]) == (operations[0].operation_id, None)


@pytest.mark.rules("G5")
async def test_g05_doubt_survives_resume(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a")])
    bench.destination.answers = {operations[0].operation_id: [unknown(), refused()]}
    await bench.drain()
    bench.ledger.resume("run-1")
    assert (await bench.drain()).ending == "run.interrupted"
    bench.ledger.resume("run-1")
    bench.ledger.stop("run-1")
    assert (await bench.drain()).ending == "run.interrupted"
    assert "run.stopped" not in bench.ledger.kinds("run-1")
    bench.ledger.resume("run-1")
    assert (await bench.drain()).ending == "run.applied"


async def test_event_ids_are_unique_across_resumes(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a")])
    bench.destination.answers = {operations[0].operation_id: [refused(), refused()]}
    await bench.drain()
    bench.ledger.resume("run-1")
    await bench.drain()
    bench.ledger.resume("run-1")
    assert (await bench.drain()).ending == "run.applied"
    ids = [event.event_id for event in bench.ledger.log]
    assert len(ids) == len(set(ids))


async def test_progress_is_shown_for_each_operation(bench: WriterHarness) -> None:
    bench.commit([tag("a"), tag("b")])
    await bench.drain()
    applying = [(p.done, p.total) for p in bench.shown if p.phase == "applying"]
    assert applying == [(1, 2), (2, 2)]
    assert bench.shown[0].phase == "verifying"
    assert (bench.shown[-1].phase, bench.shown[-1].detail) == ("ended", "run.applied")


async def test_failpoints_are_reached_in_order(bench: WriterHarness) -> None:
    bench.commit([tag("a")])
    await bench.drain()
    seen = [p for p in bench.pauses.seen if p not in (Failpoint.INSIDE_APPEND, Failpoint.AFTER_APPEND)]
    assert seen == [
        Failpoint.BEFORE_CLAIM,
        Failpoint.AFTER_CLAIM,
        Failpoint.BEFORE_ADMISSION,
        Failpoint.BEFORE_PLAN_STORED,
        Failpoint.BEFORE_RUN_STARTED,
        Failpoint.AFTER_RUN_STARTED,
        Failpoint.BEFORE_DISPATCH,
        Failpoint.AFTER_WRITE_BEFORE_APPEND,
        Failpoint.BEFORE_TERMINAL,
        Failpoint.AFTER_TERMINAL,
        Failpoint.BEFORE_RELEASE,
    ]


async def test_event_bodies_contain_no_append_time(bench: WriterHarness) -> None:
    bench.commit([tag("a")])
    await bench.drain()
    for event in bench.ledger.list_run_events("run-1"):
        assert not {"recorded_at", "position", "hash"} & json.loads(event.body).keys()
