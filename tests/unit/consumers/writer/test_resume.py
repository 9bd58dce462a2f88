"""The actor recorded in ``run.resumed``."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from consumers.writer.state.failpoints import Failpoint
from ledger.events.commit import Policy
from ledger.plan.format.model import PlannedOperation
from ledger.store.queries.records import RunCommand
from tests.support.fakes.scripted_destination import refused
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import tag

TAKE_OVER = ("writer", "take-over after the writer's end")


class Died(BaseException):
    """Simulates the death of the process."""


def _resumed(bench: WriterHarness, index: int = -1) -> tuple[Any, Any]:
    body = bench.ledger.body("run.resumed", index)
    return body["by"], body["reason"]


async def _die_in(bench: WriterHarness, operation: PlannedOperation) -> None:
    """Drain until the writer dies with ``operation`` in flight."""

    async def die(_: PlannedOperation) -> str:
        bench.ledger.epoch += 1
        raise Died

    bench.destination.answers[operation.operation_id] = [die]
    with pytest.raises(Died):
        await bench.drain()
    bench.ledger.expire()


@pytest.mark.rules("G3")
async def test_manual_resume_after_crash_records_user(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a")], policy=Policy(on_crash="stop"))
    await _die_in(bench, operations[0])
    assert bench.ledger.in_flight is not None
    assert (await bench.drain()).ending == "run.interrupted"
    bench.ledger.resume("run-1", by="grace", reason="looked at it")
    assert (await bench.drain()).ending == "run.applied"
    assert _resumed(bench) == ("grace", "looked at it")


@pytest.mark.rules("G3")
async def test_automatic_resume_records_writer(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a"), tag("b")])
    bench.destination.answers[operations[0].operation_id] = [refused()]
    await bench.drain()
    bench.ledger.resume("run-1", by="grace", reason="fixed")
    await _die_in(bench, operations[0])
    assert (await bench.drain()).ending == "run.applied"
    assert [_resumed(bench, 0), _resumed(bench, 1)] == [("grace", "fixed"), TAKE_OVER]


@pytest.mark.rules("G3")
async def test_resume_pending_at_crash_records_user(bench: WriterHarness) -> None:
    operations = bench.commit([tag("a")])
    bench.destination.answers[operations[0].operation_id] = [refused()]
    await bench.drain()
    order: RunCommand = bench.ledger.resume("run-1", by="grace", reason="fixed")

    async def die() -> None:
        bench.ledger.epoch += 1
        raise Died

    bench.pauses.actions[Failpoint.BEFORE_RUN_STARTED] = die
    with pytest.raises(Died):
        await bench.drain()
    bench.ledger.expire()
    bench.pauses.actions.clear()
    assert (await bench.drain()).ending == "run.applied"
    assert _resumed(bench) == ("grace", "fixed")
    assert bench.ledger.get_state(order) == "done"


@pytest.mark.rules("G4", "G10")
async def test_g10_invalid_command_does_not_block_takeover(bench: WriterHarness) -> None:
    """After a downgrade, the operation in flight is recorded, the command is refused and the next one runs."""
    operations = bench.commit([tag("a")])
    bench.destination.answers[operations[0].operation_id] = [refused()]
    await bench.drain()
    order = bench.ledger.resume("run-1")
    await _die_in(bench, operations[0])
    newer = replace(order, body={**order.body, "policy": {"on_crash": "ask"}})
    bench.ledger.orders[order.inbox_id - 1] = newer
    bench.commit([tag("b")], run_id="run-2")
    assert (await bench.drain("run-2")).ending == "run.applied"
    assert bench.ledger.kinds("run-1")[-3:] == ["operation.unknown", "run.interrupted", "plan.refused"]
    assert bench.ledger.get_state(order) == "refused"
