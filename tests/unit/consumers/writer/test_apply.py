"""The apply loop: order, in-flight markers, outcomes and failures."""

from __future__ import annotations

import asyncio
import json
from typing import Any
from unittest.mock import AsyncMock

import pytest
from structlog.testing import capture_logs

from consumers.writer.apply import ApplyLoop
from consumers.writer.control import RunControl
from consumers.writer.errors import OutcomeMismatchError
from consumers.writer.history import RunHistory
from consumers.writer.lease import LeaseGuard, LeaseKeeper
from consumers.writer.outcomes import OPERATIONAL_FAILURES, classify_failure
from consumers.writer.recorder import RunRecorder
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.infrahub.errors import OutcomeUnknownError, ProvenUnwrittenError
from ledger.plan.model import PlannedOperation
from ledger.store.errors import LedgerUnavailableError
from ledger.store.log import InFlight
from tests.support.fakes.scripted_destination import refused, unknown
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import changed_tag, deleted_tag, tag


def _bodies(harness: WriterHarness, kind: str, run_id: str = "run-1") -> list[dict[str, Any]]:
    return [json.loads(event.body) for event in harness.ledger.list_run_events(run_id) if event.kind == kind]


def _ids(harness: WriterHarness, kind: str, run_id: str = "run-1") -> list[str | None]:
    return [event.operation_id for event in harness.ledger.list_run_events(run_id) if event.kind == kind]


@pytest.mark.rules("P1", "P110", "P113", "P120", "G3")
async def test_g03_operations_are_applied_in_stored_order_with_one_outcome_each(harness: WriterHarness) -> None:
    operations = harness.commit([tag("zeta"), tag("alpha"), changed_tag("mid", "id-7", description="x")])
    outcome = await harness.drain()
    planned = [operation.operation_id for operation in operations]
    assert outcome.ending == "run.applied"
    assert outcome.exit_code is ExitCode.DONE
    assert harness.destination.received == planned
    assert _ids(harness, "operation.applied") == planned
    assert [event.ordinal for event in harness.ledger.list_run_events("run-1") if event.operation_id] == [0, 1, 2]
    ended = harness.ledger.body("run.applied")
    assert (ended["applied"], ended["skipped"], ended["not_attempted"]) == (3, 0, 0)
    assert ended["failed_operation"] is None
    assert harness.ledger.get_state(harness.ledger.commands[0]) == "done"


async def test_failure_to_pool_coverage_keeps_outcome(harness: WriterHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    pool = AsyncMock(side_effect=LedgerUnavailableError("Gone.", checked="c", expected="e", found="f", next_action="n"))
    monkeypatch.setattr(harness.ledger, "pool_next_coverage", pool)
    harness.commit([tag(f"tag-{number}") for number in range(50)])
    assert (await harness.drain()).exit_code is ExitCode.DONE
    pool.assert_awaited_once()


@pytest.mark.rules("G4", "P124")
async def test_g04_marker_is_durable_before_request(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b")])
    markers: list[InFlight | None] = []

    async def look(operation: PlannedOperation) -> str:
        markers.append(harness.ledger.in_flight)
        return harness.destination.write(operation)

    harness.destination.answers = {operation.operation_id: [look] for operation in operations}
    await harness.drain()
    assert markers == [InFlight("run-1", 0, 1), InFlight("run-1", 1, 1)]
    assert harness.ledger.in_flight is None


@pytest.mark.rules("P119", "P103")
async def test_run_started_precedes_first_request(harness: WriterHarness) -> None:
    (operation,) = harness.commit([tag("a")])
    seen: list[str] = []

    async def look(op: PlannedOperation) -> str:
        seen.extend(harness.ledger.kinds("run-1"))
        return harness.destination.write(op)

    harness.destination.answers = {operation.operation_id: [look]}
    await harness.drain()
    assert seen == ["run.started"]


@pytest.mark.rules("G4")
async def test_g04_outcome_and_next_marker_share_one_append(harness: WriterHarness) -> None:
    harness.commit([tag("a"), tag("b"), tag("c")])
    await harness.drain()
    assert harness.ledger.appends == [
        (["run.started"], None),
        ([], InFlight("run-1", 0, 1)),
        (["operation.applied"], InFlight("run-1", 1, 1)),
        (["operation.applied"], InFlight("run-1", 2, 1)),
        (["operation.applied", "run.applied"], None),
    ]


@pytest.mark.rules("P111", "P115", "P145", "P146", "P147", "P148", "P149", "A28")
async def test_g03_deletes_are_recorded_and_never_dispatched(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), deleted_tag("x"), deleted_tag("y"), tag("b"), deleted_tag("z")])
    with capture_logs() as logs:
        outcome = await harness.drain()
    deletes = [operation.operation_id for operation in operations if operation.action == "delete"]
    assert outcome.ending == "run.applied"
    assert _ids(harness, "operation.skipped") == deletes
    assert not set(deletes) & set(harness.destination.received)
    assert {body["why"] for body in _bodies(harness, "operation.skipped")} == {"recorded delete"}
    assert harness.ledger.body("run.applied")["skipped"] == 3
    warnings = [entry for entry in logs if "deletes" in entry["event"]]
    assert [entry["count"] for entry in warnings] == [3]
    shared = [kinds for kinds, _ in harness.ledger.appends if "operation.skipped" in kinds]
    assert shared == [
        ["operation.applied", "operation.skipped", "operation.skipped"],
        ["operation.applied", "operation.skipped", "run.applied"],
    ]


@pytest.mark.rules("P111")
async def test_many_consecutive_deletes_share_appends_of_bounded_size(harness: WriterHarness) -> None:
    harness.commit([deleted_tag(f"gone-{number}") for number in range(1203)])
    outcome = await harness.drain()
    assert outcome.ending == "run.applied"
    assert harness.destination.received == []
    sizes = [len(kinds) for kinds, _ in harness.ledger.appends]
    assert max(sizes) <= 500
    assert len(sizes) <= 5


@pytest.mark.rules("P121")
async def test_empty_plan_is_a_successful_no_op(harness: WriterHarness) -> None:
    harness.commit([])
    assert (await harness.drain()).ending == "run.applied"
    assert harness.ledger.kinds("run-1") == ["run.started", "run.applied"]


@pytest.mark.rules("P65", "P66", "P112", "P127", "P132", "P135", "P136", "P137", "G3", "G5")
async def test_g05_rejection_before_send_fails_run(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b"), tag("c"), tag("d")])
    harness.destination.answers = {operations[1].operation_id: [refused()]}
    outcome = await harness.drain()
    assert outcome.ending == "run.failed"
    assert outcome.exit_code is ExitCode.STOPPED_UNWRITTEN
    assert harness.destination.received == [operations[0].operation_id, operations[1].operation_id]
    failed = harness.ledger.body("operation.failed")
    assert failed["error"] == "ProvenUnwrittenError"
    assert failed["wrote"] is False
    assert failed["next_action"] == "create it"
    assert "may have written" not in failed["message"]
    ended = harness.ledger.body("run.failed")
    assert ended == {
        "applied": 1,
        "skipped": 0,
        "not_attempted": 2,
        "failed_operation": operations[1].operation_id,
        "failed_operation_wrote": False,
        "last_ordinal": 1,
    }
    assert harness.ledger.settle_until == 0


@pytest.mark.rules("P127", "P128", "P129", "P130", "P131", "P134", "G5")
async def test_g05_lost_response_interrupts_run_and_starts_settle_period(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b"), tag("c")])
    harness.destination.answers = {
        operations[1].operation_id: [unknown(http_status=500, server_code="UNDEFINED_ERROR")]
    }
    outcome = await harness.drain()
    assert outcome.ending == "run.interrupted"
    assert outcome.exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
    body = harness.ledger.body("operation.unknown")
    assert (body["wrote"], body["sent"], body["http_status"], body["code"]) == (None, True, 500, "UNDEFINED_ERROR")
    assert "may have written" in body["message"]
    ended = harness.ledger.body("run.interrupted")
    assert ended["failed_operation"] == operations[1].operation_id
    assert ended["failed_operation_wrote"] is None
    assert (ended["applied"], ended["not_attempted"]) == (1, 1)
    assert harness.ledger.settle_until == harness.ledger.clock.now + 30
    assert harness.ledger.in_flight is None


@pytest.mark.rules("G5")
async def test_g05_unsent_request_has_no_settle_period(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")])
    harness.destination.answers = {operations[0].operation_id: [unknown(sent=False, found="connection refused")]}
    assert (await harness.drain()).ending == "run.interrupted"
    assert harness.ledger.body("operation.unknown")["sent"] is False
    assert harness.ledger.settle_until == 0


@pytest.mark.rules("G6", "P113")
@pytest.mark.parametrize("answer", ["", "  "])
async def test_g06_blank_node_id_is_not_applied(harness: WriterHarness, answer: str) -> None:
    operations = harness.commit([tag("a")])
    harness.destination.answers = {operations[0].operation_id: [answer]}
    assert (await harness.drain()).ending == "run.interrupted"
    assert harness.ledger.body("operation.unknown")["error"] == "EmptyNodeIdError"


@pytest.mark.rules("G6")
async def test_g06_missing_node_id_is_not_applied(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")])

    async def nothing(operation: PlannedOperation) -> Any:
        return None

    harness.destination.answers = {operations[0].operation_id: [nothing]}
    assert (await harness.drain()).ending == "run.interrupted"


@pytest.mark.rules("G6")
async def test_g06_update_returning_other_id_is_not_applied(harness: WriterHarness) -> None:
    operations = harness.commit([changed_tag("a", "id-1", description="x")])
    harness.destination.answers = {operations[0].operation_id: ["id-2"]}
    assert (await harness.drain()).ending == "run.interrupted"
    assert harness.ledger.body("operation.unknown")["error"] == "OtherNodeAnsweredError"


@pytest.mark.rules("G4", "G5")
async def test_converge_retries_after_settle_period(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b")], policy=Policy(on_unknown="converge"))
    dispatched_at: list[float] = []

    async def note(operation: PlannedOperation) -> str:
        dispatched_at.append(harness.ledger.clock.now)
        raise unknown()

    async def write(operation: PlannedOperation) -> str:
        dispatched_at.append(harness.ledger.clock.now)
        return harness.destination.write(operation)

    harness.destination.answers = {operations[0].operation_id: [note, write]}
    assert (await harness.drain()).ending == "run.applied"
    attempts = [
        (e.kind, e.attempt)
        for e in harness.ledger.list_run_events("run-1")
        if e.operation_id == operations[0].operation_id
    ]
    assert attempts == [("operation.unknown", 1), ("operation.applied", 2)]
    assert dispatched_at[1] - dispatched_at[0] >= 30
    assert any(progress.phase == "settling" and progress.seconds > 0 for progress in harness.shown)


async def test_converge_is_bounded(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")], policy=Policy(on_unknown="converge"))
    harness.destination.answers = {operations[0].operation_id: [unknown() for _ in range(9)]}
    harness.changes["max_converge_attempts"] = 3
    assert (await harness.drain()).ending == "run.interrupted"
    assert len(harness.destination.received) == 3
    assert len(_bodies(harness, "operation.unknown")) == 3


async def test_stop_is_the_default_after_an_unknown_outcome(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")])
    harness.destination.answers = {operations[0].operation_id: [unknown()]}
    await harness.drain()
    assert len(harness.destination.received) == 1


@pytest.mark.rules("P140", "P144")
def test_only_two_error_types_are_operational() -> None:
    assert (ProvenUnwrittenError, OutcomeUnknownError) == OPERATIONAL_FAILURES


@pytest.mark.rules("P141", "P142", "G5")
@pytest.mark.parametrize("defect", [TypeError("secret-ish text"), KeyError("x"), AssertionError()])
async def test_g05_internal_error_is_recorded_as_unknown_and_propagates(
    harness: WriterHarness, defect: Exception
) -> None:
    operations = harness.commit([tag("a"), tag("b"), tag("c")])
    harness.destination.answers = {operations[1].operation_id: [defect]}
    with pytest.raises(type(defect)) as raised:
        await harness.drain()
    assert raised.value is defect
    assert any("run-1" in note for note in getattr(raised.value, "__notes__", []))
    assert harness.ledger.kinds("run-1")[-2:] == ["operation.unknown", "run.interrupted"]
    body = harness.ledger.body("operation.unknown")
    assert body["error"] == type(defect).__name__
    assert "secret-ish" not in json.dumps(body)
    assert len(harness.destination.received) == 2
    assert harness.ledger.in_flight is None
    assert harness.ledger.get_state(harness.ledger.commands[0]) == "done"


@pytest.mark.rules("P114", "P147", "G3")
async def test_g03_outcome_mismatch_prevents_run_applied(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")])
    lease = await harness.ledger.claim(1, owner="me", ttl=60, settle=0, body_host="here", body_process_id="me")
    keeper = LeaseKeeper(
        harness.ledger, lease, harness.settings, claim_sent_at=harness.ledger.clock(), clock=harness.ledger.clock
    )
    # Forge a success for an operation that is not in the plan.
    history = RunHistory("run-1", started=True, open=True, applied=["op_" + "0" * 16])
    application = ApplyLoop(
        annotate=lambda _: {},
        operations=operations,
        destination=harness.destination,
        recorder=RunRecorder(keeper, history, operations_count=1),
        guard=LeaseGuard(keeper),
        control=RunControl(harness.ledger, 1, "run-1", shutdown=asyncio.Event()),
        policy=Policy(),
        settings=harness.settings,
    )
    with pytest.raises(OutcomeMismatchError, match="differ by 1"):
        await application.run()
    assert harness.ledger.kinds("run-1") == ["operation.applied", "run.stopped"]


@pytest.mark.rules("P122", "P116")
async def test_writer_does_not_modify_artifact_root(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    before = {path: path.read_bytes() for path in harness.root.rglob("*") if path.is_file()}
    await harness.drain()
    after = {path: path.read_bytes() for path in harness.root.rglob("*") if path.is_file()}
    assert after == before


async def test_ff19_unstorable_response_is_escaped(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")])
    harness.destination.answers = {operations[0].operation_id: [unknown(found="bad \x00 and \ud800 text")]}
    assert (await harness.drain()).ending == "run.interrupted"
    message = harness.ledger.body("operation.unknown")["message"]
    assert "\\u0000" in message
    assert "\\ud800" in message


@pytest.mark.parametrize("error_class", OPERATIONAL_FAILURES)
@pytest.mark.parametrize("message", ["The write failed.", "The write failed: disk full."])
def test_stored_message_has_server_text_once_and_no_next_action(error_class: Any, message: str) -> None:
    extra = {"sent": True} if error_class is OutcomeUnknownError else {}
    error = error_class(
        message, checked="the write", expected="a node", found="disk full", next_action="retry", **extra
    )
    body = classify_failure(error).body.model_dump()
    assert body["message"].startswith(message)
    assert body["message"].count("disk full") == 1
    assert "retry" not in body["message"].lower()
    assert body["next_action"] == "retry"
