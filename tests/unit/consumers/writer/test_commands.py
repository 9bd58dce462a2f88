"""Order, duplicates and resumption of inbox commands."""

from __future__ import annotations

import json

import pytest

from consumers.writer.failpoints import Failpoint
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from tests.support.fakes.scripted_destination import refused, unknown
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import deleted_tag, tag


@pytest.mark.rules("G2")
async def test_runs_execute_in_commit_order(harness: WriterHarness) -> None:
    harness.commit([tag("a")], run_id="run-1")
    harness.commit([tag("b")], run_id="run-2")
    harness.commit([tag("c")], run_id="run-3")
    await harness.drain("run-3")
    runs = [event.run_id for event in harness.ledger.log if event.kind in ("run.started", "run.applied")]
    assert runs == ["run-1", "run-1", "run-2", "run-2", "run-3", "run-3"]


@pytest.mark.rules("G7")
async def test_g07_duplicate_commit_writes_nothing(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    await harness.drain()
    first = len(harness.ledger.log)
    # As if the first row had been lost: the same commit is open once more.
    harness.ledger._add_command("commit", "run-1", harness.get_commit().model_dump(mode="json"))
    outcome = await harness.drain()
    assert (outcome.ending, outcome.repeated) == ("run.applied", True)
    assert len(harness.destination.received) == 1
    assert [event.kind for event in harness.ledger.log[first:]] == ["writer.opened"]


@pytest.mark.rules("G7")
async def test_g07_resume_of_an_applied_run_writes_nothing(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    await harness.drain()
    late = harness.ledger.resume("run-1")
    outcome = await harness.drain()
    assert (outcome.ending, outcome.repeated) == ("run.applied", True)
    assert harness.ledger.kinds("run-1") == ["run.started", "operation.applied", "run.applied"]
    assert harness.ledger.get_state(late) == "done"


@pytest.mark.rules("G7")
async def test_g07_duplicate_commit_does_not_restart_stopped_run(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    harness.ledger.stop("run-1")
    await harness.drain()
    harness.ledger._add_command("commit", "run-1", harness.get_commit().model_dump(mode="json"))
    outcome = await harness.drain()
    assert (outcome.run_id, outcome.ending, outcome.repeated) == ("run-1", "run.stopped", True)
    assert harness.destination.received == []


@pytest.mark.rules("G7", "A54")
async def test_g07_duplicate_commit_does_not_restart_failed_run(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")])
    harness.destination.answers = {operations[0].operation_id: [refused()]}
    await harness.drain()
    harness.ledger._add_command("commit", "run-1", harness.get_commit().model_dump(mode="json"))
    outcome = await harness.drain()
    assert (outcome.ending, outcome.repeated) == ("run.failed", True)
    assert len(harness.destination.received) == 1


@pytest.mark.rules("G7", "A54")
async def test_ff38_same_operation_of_another_run_is_applied_again(harness: WriterHarness) -> None:
    harness.commit([tag("a", description="one")], run_id="run-1")
    harness.commit([tag("a", description="two")], run_id="run-2")
    await harness.drain("run-2")
    assert len(harness.destination.received) == 2


@pytest.mark.rules("P66", "P112", "P129", "G3")
async def test_ff29_resume_readmits_and_starts_at_first_unapplied_operation(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), deleted_tag("gone"), tag("b"), tag("c")])
    harness.destination.answers = {operations[2].operation_id: [refused()]}
    assert (await harness.drain()).ending == "run.failed"
    command = harness.ledger.resume("run-1", by="grace", reason="peer was created")
    assert (await harness.drain()).ending == "run.applied"
    assert harness.destination.opened == 2
    assert harness.destination.received == [operations[index].operation_id for index in (0, 2, 2, 3)]
    resumed = harness.ledger.body("run.resumed")
    assert (resumed["by"], resumed["reason"], resumed["from_ordinal"]) == ("grace", "peer was created", 2)
    attempts = [
        e.attempt for e in harness.ledger.list_run_events("run-1") if e.operation_id == operations[2].operation_id
    ]
    assert attempts == [1, 2]
    ended = harness.ledger.body("run.applied")
    assert (ended["applied"], ended["skipped"], ended["not_attempted"]) == (3, 1, 0)
    assert harness.ledger.get_state(command) == "done"


async def test_refused_resume_can_be_retried(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b")])
    harness.destination.answers = {operations[1].operation_id: [refused()]}
    await harness.drain()
    path = harness.root / "sync/run-1/plan/operations.jsonl"
    original = path.read_bytes()
    path.write_bytes(original[:-1])
    harness.ledger.resume("run-1")
    assert (await harness.drain()).ending == "plan.refused"
    path.write_bytes(original)
    harness.ledger.resume("run-1")
    assert (await harness.drain()).ending == "run.applied"
    assert harness.ledger.kinds("run-1").count("plan.refused") == 1


async def test_each_refusal_has_its_own_event(harness: WriterHarness) -> None:
    harness.commit([tag("a")], commit={"config_version": "another"})
    await harness.drain()
    harness.ledger.resume("run-1")
    assert (await harness.drain()).ending == "plan.refused"
    assert harness.ledger.kinds("run-1") == ["plan.refused", "plan.refused"]


@pytest.mark.rules("G8")
async def test_g08_resuming_refused_run_records_actor(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")])
    path = harness.root / "sync/run-1/plan/operations.jsonl"
    original = path.read_bytes()
    path.write_bytes(original[:-1])
    await harness.drain()
    harness.ledger.resume("run-1", by="grace", reason="copied anew")
    await harness.drain()
    path.write_bytes(original)
    harness.ledger.resume("run-1", by="ada", reason="copied right")
    assert (await harness.drain()).ending == "run.applied"
    assert harness.ledger.kinds("run-1") == [
        "plan.refused",
        "plan.refused",
        "run.started",
        "operation.applied",
        "run.applied",
    ]
    attributions = [
        harness.ledger.body(kind, index)
        for kind, index in (("plan.refused", 0), ("plan.refused", 1), ("run.started", 0))
    ]
    assert [(body["by"], body["reason"]) for body in attributions] == [
        (None, None),
        ("grace", "copied anew"),
        ("ada", "copied right"),
    ]
    assert len(operations) == 1


async def test_resume_has_its_own_policy(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")])
    harness.destination.answers = {operations[0].operation_id: [unknown(), unknown()]}
    assert (await harness.drain()).ending == "run.interrupted"
    harness.ledger.resume("run-1", Policy(on_unknown="converge"))
    assert (await harness.drain()).ending == "run.applied"
    attempts = [
        e.attempt for e in harness.ledger.list_run_events("run-1") if e.operation_id == operations[0].operation_id
    ]
    assert attempts == [1, 2, 3]


async def test_resume_resets_attempt_limit(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")], policy=Policy(on_unknown="converge"))
    harness.changes["max_converge_attempts"] = 2
    harness.destination.answers = {operations[0].operation_id: [unknown() for _ in range(3)]}
    assert (await harness.drain()).ending == "run.interrupted"
    harness.ledger.resume("run-1", Policy(on_unknown="converge"))
    assert (await harness.drain()).ending == "run.applied"


async def test_invalid_command_is_refused(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")])
    harness.destination.answers = {operations[0].operation_id: [refused()]}
    await harness.drain()
    harness.ledger._add_command("resume", "run-1", {"by": "ada", "reason": "", "policy": {"on_unknown": "pray"}})
    outcome = await harness.drain()
    assert [finding.code for finding in outcome.findings] == ["InvalidCommandError"]


@pytest.mark.rules("G10")
async def test_g10_invalid_commit_does_not_block_next(harness: WriterHarness) -> None:
    harness.ledger._add_command("commit", "run-0", {"run_id": "run-0", "commit_id": "planted-value", "surprise": 1})
    harness.ledger._add_command("resume", "run-9", {"by": "ada", "reason": ""})
    harness.commit([tag("a")])
    assert (await harness.drain()).ending == "run.applied"
    assert harness.ledger.kinds("run-0") == harness.ledger.kinds("run-9") == ["plan.refused"]
    finding = harness.ledger.body("plan.refused", 0)["findings"][0]
    assert finding["code"] == "InvalidCommandError"
    assert "surprise" in finding["found"]
    assert "planted-value" not in finding["found"]
    assert [command.state for command in harness.ledger.commands] == ["refused", "refused", "done"]


@pytest.mark.rules("G5", "P130", "P134")
async def test_g05_rejection_after_unknown_attempt_interrupts_run(harness: WriterHarness) -> None:
    """The second attempt is proven unwritten, but the response to the first was lost."""
    operations = harness.commit([tag("a"), tag("b")], policy=Policy(on_unknown="converge"))
    harness.destination.answers = {operations[0].operation_id: [unknown(), refused()]}
    outcome = await harness.drain()
    assert (outcome.ending, outcome.exit_code) == ("run.interrupted", ExitCode.STOPPED_MAYBE_WRITTEN)
    assert harness.ledger.kinds("run-1") == ["run.started", "operation.unknown", "operation.failed", "run.interrupted"]
    ended = harness.ledger.body("run.interrupted")
    assert (ended["failed_operation"], ended["failed_operation_wrote"]) == (operations[0].operation_id, None)


@pytest.mark.rules("G5")
async def test_g05_doubt_survives_resume(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")])
    harness.destination.answers = {operations[0].operation_id: [unknown(), refused()]}
    await harness.drain()
    harness.ledger.resume("run-1")
    assert (await harness.drain()).ending == "run.interrupted"
    harness.ledger.resume("run-1")
    harness.ledger.stop("run-1")
    assert (await harness.drain()).ending == "run.interrupted"
    assert "run.stopped" not in harness.ledger.kinds("run-1")
    harness.ledger.resume("run-1")
    assert (await harness.drain()).ending == "run.applied"


async def test_event_ids_are_unique_across_resumes(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")])
    harness.destination.answers = {operations[0].operation_id: [refused(), refused()]}
    await harness.drain()
    harness.ledger.resume("run-1")
    await harness.drain()
    harness.ledger.resume("run-1")
    assert (await harness.drain()).ending == "run.applied"
    ids = [event.event_id for event in harness.ledger.log]
    assert len(ids) == len(set(ids))


async def test_progress_is_shown_for_each_operation(harness: WriterHarness) -> None:
    harness.commit([tag("a"), tag("b")])
    await harness.drain()
    applying = [(p.done, p.total) for p in harness.shown if p.phase == "applying"]
    assert applying == [(1, 2), (2, 2)]
    assert harness.shown[0].phase == "verifying"
    assert (harness.shown[-1].phase, harness.shown[-1].detail) == ("ended", "run.applied")


async def test_failpoints_are_reached_in_order(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    await harness.drain()
    seen = [p for p in harness.failpoints.seen if p not in (Failpoint.INSIDE_APPEND, Failpoint.AFTER_APPEND)]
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


async def test_event_bodies_contain_no_append_time(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    await harness.drain()
    for event in harness.ledger.list_run_events("run-1"):
        assert not {"recorded_at", "position", "hash"} & json.loads(event.body).keys()
