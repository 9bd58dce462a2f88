"""The apply loop: order, in-flight markers, outcomes and retries."""

import asyncio
import json
from typing import Any

import pytest
from structlog.testing import capture_logs

from consumers.writer.history import RunHistory
from consumers.writer.session import WriterSession
from consumers.writer.settings import Failpoint, WriterHooks
from ledger.core.errors import Remedy
from ledger.core.exit_codes import ExitCode
from ledger.database.log import InFlight
from ledger.events.commit import Policy
from ledger.infrahub.errors import OutcomeUnknownError
from ledger.plan.model import PlannedOperation
from tests.support.fakes.scripted_destination import refused, unknown
from tests.support.harness.writer import RUN, Harness
from tests.support.plans.committed import changed_tag, deleted_tag, tag

CONVERGE = Policy(on_unknown="converge")


@pytest.mark.rules("P1", "P109", "P110", "P113", "P116", "P120", "P122", "G3")
@pytest.mark.main_scenario
async def test_operations_are_applied_in_stored_order_with_one_outcome_each(harness: Harness) -> None:
    planned = await harness.plan(tag("zeta"), tag("alpha"), changed_tag("mid", "id-7", description="x"))
    files = {path: path.read_bytes() for path in harness.root.rglob("*") if path.is_file()}

    assert (await harness.drain()).exit_code is ExitCode.DONE

    assert (harness.scripted.received, harness.scripted.resolvers) == (planned, 1)
    assert await harness.outcomes(RUN) == [(0, "applied", 1), (1, "applied", 1), (2, "applied", 1)]
    ended = await harness.last("run.applied")
    assert (ended["applied"], ended["skipped"], ended["not_attempted"]) == (3, 0, 0)
    assert [(progress.done, progress.total) for progress in harness.progress] == [(1, 3), (2, 3), (3, 3)]
    assert await harness.open_commands() == []
    assert {path: path.read_bytes() for path in harness.root.rglob("*") if path.is_file()} == files


@pytest.mark.rules("G4", "P103", "P119", "P124")
async def test_marker_is_durable_before_the_request(harness: Harness) -> None:
    seen: list[object] = []

    async def look() -> None:
        seen.append(((await harness.row()).in_flight, await harness.steps()))

    for operation_id in await harness.plan(tag("a"), tag("b")):
        harness.during(operation_id, look)
    await harness.drain()

    assert seen == [(InFlight(RUN, 0, 1), ["run.started"]), (InFlight(RUN, 1, 1), ["run.started", "operation.applied"])]
    assert (await harness.row()).in_flight is None
    assert harness.appends == [["run.started"], [], ["operation.applied"], ["operation.applied", "run.applied"]]


@pytest.mark.rules("P111", "P145", "P146", "P147", "P148", "P149", "A28")
async def test_recorded_deletes_are_skipped_and_never_sent(harness: Harness) -> None:
    planned = await harness.plan(tag("a"), deleted_tag("x"), deleted_tag("y"), tag("b"), deleted_tag("z"))
    with capture_logs() as logs:
        assert (await harness.drain()).ending == "run.applied"

    assert harness.scripted.received == [planned[0], planned[3]]
    outcomes = [outcome for _, outcome, _ in await harness.outcomes(RUN)]
    assert outcomes == ["applied", "skipped", "skipped", "applied", "skipped"]
    assert (await harness.last("run.applied"))["skipped"] == 3
    assert [entry["count"] for entry in logs if "not deleted" in entry["event"]] == [3]


async def test_more_skipped_deletes_than_one_append_holds(harness: Harness) -> None:
    await harness.plan(*(deleted_tag(f"gone-{number}") for number in range(505)))
    assert (await harness.drain()).ending == "run.applied"


@pytest.mark.rules("P121")
async def test_empty_plan_is_applied(harness: Harness) -> None:
    await harness.plan()
    await harness.drain()
    assert await harness.steps() == ["run.started", "run.applied"]


@pytest.mark.rules("P65", "P66", "P112", "P123", "P127", "P132", "P135", "P136", "P137", "G3", "G5")
async def test_operation_that_wrote_nothing_fails_the_run(harness: Harness) -> None:
    harness.changes["settle_seconds"] = 30.0
    planned = await harness.plan(tag("a"), tag("b"), tag("c"), tag("d"))
    harness.answer(planned[1], refused())

    assert (await harness.drain()).exit_code is ExitCode.STOPPED_UNWRITTEN

    assert harness.scripted.received == planned[:2]
    assert await harness.last("operation.failed") == {
        "error": "ProvenUnwrittenError",
        "message": "Simulated failure.",
        "next_action": "create it",
        "remedy": "retry",
        "wrote": False,
    }
    assert await harness.last("run.failed") == {
        "applied": 1,
        "skipped": 0,
        "not_attempted": 2,
        "failed_operation": planned[1],
        "failed_operation_wrote": False,
        "last_ordinal": 1,
    }
    assert (await harness.row()).settle_for == 0


@pytest.mark.rules("P127", "P128", "P129", "P130", "P131", "P134", "P140", "G5")
@pytest.mark.parametrize("sent", [True, False])
async def test_unknown_outcome_interrupts_the_run_and_settles_if_it_was_sent(harness: Harness, sent: bool) -> None:
    harness.changes["settle_seconds"] = 600.0
    planned = await harness.plan(tag("a"), tag("b"), tag("c"))
    harness.answer(planned[1], unknown(sent=sent, http_status=500, server_code="BAD \x00 \ud800"))

    assert (await harness.drain()).exit_code is ExitCode.STOPPED_MAYBE_WRITTEN

    body = await harness.last("operation.unknown")
    assert (body["wrote"], body["sent"], body["http_status"]) == (None, sent, 500)
    assert body["server_code"] == r"BAD \u0000 \ud800"
    assert ("may have written" in body["message"]) is sent
    ended = await harness.last("run.interrupted")
    assert (ended["failed_operation"], ended["failed_operation_wrote"]) == (planned[1], None)
    assert (ended["applied"], ended["not_attempted"]) == (1, 1)
    assert ((await harness.row()).settle_for > 0) is sent


@pytest.mark.rules("G6", "P113", "P28")
@pytest.mark.parametrize(
    ("operation", "node_id"),
    [(tag("a"), " "), (tag("a"), None), (changed_tag("a", "id-1", description="x"), "id-2")],
    ids=["blank", "missing", "other"],
)
async def test_response_without_the_right_node_id_is_not_applied(
    harness: Harness, operation: PlannedOperation, node_id: Any
) -> None:
    async def respond(_operation: PlannedOperation) -> Any:
        return node_id

    await harness.plan(operation)
    harness.answer(operation.operation_id, respond)
    await harness.drain()
    assert await harness.steps() == ["run.started", "operation.unknown", "run.interrupted"]


@pytest.mark.rules("G4", "G5")
async def test_converge_retries_after_the_settle_period(harness: Harness) -> None:
    harness.changes["settle_seconds"] = 0.2
    (operation_id,) = await harness.plan(tag("a"), policy=CONVERGE)
    harness.answer(operation_id, unknown())

    assert (await harness.drain()).ending == "run.applied"

    assert await harness.outcomes(RUN) == [(0, "unknown", 1), (0, "applied", 2)]
    lost, applied = [event for event in await harness.events(RUN) if event.kind.startswith("operation.")]
    assert (applied.recorded_at - lost.recorded_at).total_seconds() >= 0.19


async def test_settle_period_of_the_database_prevails_over_the_local_clock(harness: Harness) -> None:
    def jump_ahead() -> None:
        harness.clock.offset += 1

    async def lose_response(_operation: PlannedOperation) -> str:
        harness.at_failpoint[Failpoint.AFTER_APPEND] = jump_ahead
        raise unknown()

    harness.changes["settle_seconds"] = 0.2
    (operation_id,) = await harness.plan(tag("a"), policy=CONVERGE)
    harness.answer(operation_id, lose_response)
    await harness.drain()
    assert await harness.outcomes(RUN) == [(0, "unknown", 1), (0, "applied", 2)]


@pytest.mark.rules("G5")
async def test_converge_backs_off_before_it_repeats_an_unsent_request(harness: Harness) -> None:
    waits: list[float] = []

    def skip_wait(progress: Any) -> None:
        if progress.phase == "settling":
            waits.append(round(progress.seconds, -2))
            harness.clock.offset += progress.seconds

    harness.changes["converge_wait"] = 1000.0
    (operation_id,) = await harness.plan(tag("a"), policy=CONVERGE)
    harness.answer(operation_id, unknown(sent=False), unknown(sent=False))
    writer = harness.writer(harness.scripted, hooks=WriterHooks(on_progress=skip_wait))
    assert (await writer.drain(RUN, actor="ada")).ending == "run.applied"
    assert waits == [1000, 2000]


async def test_converge_does_not_repeat_a_denied_write(harness: Harness) -> None:
    (operation_id,) = await harness.plan(tag("a"), policy=CONVERGE)
    denied = OutcomeUnknownError("Denied.", next_action="grant it", sent=True, rejected=True, is_sure_refusal=True)
    harness.answer(operation_id, denied)
    assert (await harness.drain()).ending == "run.interrupted"
    assert harness.scripted.received == [operation_id]


async def test_converge_gives_up_and_a_resume_starts_counting_again(harness: Harness) -> None:
    (operation_id,) = await harness.plan(tag("a"), policy=CONVERGE)
    harness.answer(operation_id, *(unknown() for _ in range(4)))
    assert (await harness.drain()).ending == "run.interrupted"
    assert len(harness.scripted.received) == 3

    await harness.resume(RUN, CONVERGE)
    assert (await harness.drain()).ending == "run.applied"
    assert [attempt for _, _, attempt in await harness.outcomes(RUN)] == [1, 2, 3, 4, 5]


@pytest.mark.rules("G5")
async def test_converge_does_not_retry_what_needs_a_new_plan(harness: Harness) -> None:
    (operation_id,) = await harness.plan(tag("a"), policy=CONVERGE)
    harness.answer(operation_id, unknown(remedy=Remedy.REPLAN))
    await harness.drain()
    assert harness.scripted.received == [operation_id]
    assert (await harness.last("operation.unknown"))["remedy"] == "replan"


@pytest.mark.rules("G5", "P130", "P134")
async def test_doubt_outlasts_a_later_rejection_and_a_stop(harness: Harness) -> None:
    (operation_id,) = await harness.plan(tag("a"))
    harness.answer(operation_id, unknown(), refused())
    await harness.drain()

    await harness.resume(RUN)
    assert (await harness.drain()).ending == "run.interrupted"
    assert (await harness.last("run.interrupted"))["failed_operation_wrote"] is None

    await harness.resume(RUN)
    await harness.stop()
    assert (await harness.drain()).ending == "run.interrupted"
    assert await harness.open_commands() == []


@pytest.mark.rules("P141", "P142", "P144", "G5", "G12")
@pytest.mark.parametrize(("defect", "code"), [(TypeError("secret text"), "TypeError"), (MemoryError(), "MemoryError")])
async def test_unexpected_exception_is_recorded_as_unknown_and_propagates(
    harness: Harness, defect: Exception, code: str
) -> None:
    planned = await harness.plan(tag("a"), tag("b"))
    harness.answer(planned[0], defect)
    with pytest.raises(type(defect)) as raised:
        await harness.drain()

    assert raised.value is defect
    assert await harness.steps() == ["run.started", "operation.unknown", "run.interrupted"]
    body = await harness.last("operation.unknown")
    assert body["error"] == code
    assert "secret" not in json.dumps(body)
    assert await harness.open_commands() == []


@pytest.mark.rules("P114", "P147", "G3")
async def test_run_whose_outcomes_do_not_match_its_plan_is_not_applied(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def read_forged_history(_session: WriterSession, run_id: str) -> RunHistory:
        history = RunHistory(run_id)
        history.skipped.add("op_" + "0" * 16)
        return history

    await harness.plan(tag("a"))
    monkeypatch.setattr(WriterSession, "read_history", read_forged_history)
    with pytest.raises(AssertionError, match="do not match"):
        await harness.drain()
    assert await harness.steps() == ["run.started", "operation.applied", "run.stopped"]


@pytest.mark.rules("P143", "G3", "G4")
async def test_cancellation_records_the_operation_in_flight_and_the_next_writer_resumes(harness: Harness) -> None:
    async def cancel() -> None:
        task.cancel()
        await asyncio.Event().wait()

    planned = await harness.plan(tag("a"), tag("b"))
    harness.during(planned[1], cancel)
    task = asyncio.create_task(harness.drain())
    with pytest.raises(asyncio.CancelledError):
        await task

    body = await harness.last("operation.unknown")
    assert (body["error"], body["sent"]) == ("WriterCancelledError", True)
    assert (await harness.row()).lease_owner is None
    assert (await harness.drain()).ending == "run.applied"


@pytest.mark.rules("G4", "G5")
async def test_cancellation_lets_an_append_finish_and_records_that_nothing_was_sent(harness: Harness) -> None:
    def cancel_in_next_append() -> None:
        harness.at_failpoint[Failpoint.INSIDE_APPEND] = task.cancel

    await harness.plan(tag("a"))
    harness.at_failpoint[Failpoint.AFTER_RUN_STARTED] = cancel_in_next_append
    task = asyncio.create_task(harness.drain())
    with pytest.raises(asyncio.CancelledError):
        await task

    assert (await harness.last("operation.unknown"))["sent"] is False
    assert harness.scripted.received == []
