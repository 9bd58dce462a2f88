"""The actor recorded in ``run.resumed``."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from consumers.writer.failpoints import Failpoint
from ledger.events.commit import Policy
from ledger.plan.model import PlannedOperation
from ledger.store.inbox import RunCommand
from tests.support.fakes.scripted_destination import refused
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import tag

TAKEOVER = ("writer", "takeover from the previous writer")


class Died(BaseException):
    """Simulates the death of the process."""


def _resumed(harness: WriterHarness, index: int = -1) -> tuple[Any, Any]:
    body = harness.ledger.body("run.resumed", index)
    return body["by"], body["reason"]


async def _die_in(harness: WriterHarness, operation: PlannedOperation) -> None:
    """Drain until the writer dies with ``operation`` in flight."""

    async def die(_: PlannedOperation) -> str:
        harness.ledger.epoch += 1
        raise Died

    harness.destination.answers[operation.operation_id] = [die]
    with pytest.raises(Died):
        await harness.drain()
    harness.ledger.expire()


@pytest.mark.rules("G3")
async def test_manual_resume_after_crash_records_user(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")], policy=Policy(on_crash="stop"))
    await _die_in(harness, operations[0])
    assert harness.ledger.in_flight is not None
    assert (await harness.drain()).ending == "run.interrupted"
    harness.ledger.resume("run-1", by="grace", reason="looked at it")
    assert (await harness.drain()).ending == "run.applied"
    assert _resumed(harness) == ("grace", "looked at it")


@pytest.mark.rules("G3")
async def test_automatic_resume_records_writer(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b")])
    harness.destination.answers[operations[0].operation_id] = [refused()]
    await harness.drain()
    harness.ledger.resume("run-1", by="grace", reason="fixed")
    await _die_in(harness, operations[0])
    assert (await harness.drain()).ending == "run.applied"
    assert [_resumed(harness, 0), _resumed(harness, 1)] == [("grace", "fixed"), TAKEOVER]


@pytest.mark.rules("G3")
async def test_resume_pending_at_crash_records_user(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a")])
    harness.destination.answers[operations[0].operation_id] = [refused()]
    await harness.drain()
    command: RunCommand = harness.ledger.resume("run-1", by="grace", reason="fixed")

    async def die() -> None:
        harness.ledger.epoch += 1
        raise Died

    harness.failpoints.actions[Failpoint.BEFORE_RUN_STARTED] = die
    with pytest.raises(Died):
        await harness.drain()
    harness.ledger.expire()
    harness.failpoints.actions.clear()
    assert (await harness.drain()).ending == "run.applied"
    assert _resumed(harness) == ("grace", "fixed")
    assert harness.ledger.get_state(command) == "done"


@pytest.mark.rules("G4", "G10")
async def test_g10_invalid_command_does_not_block_takeover(harness: WriterHarness) -> None:
    """After a downgrade, the operation in flight is recorded, the command is refused and the next one runs."""
    operations = harness.commit([tag("a")])
    harness.destination.answers[operations[0].operation_id] = [refused()]
    await harness.drain()
    command = harness.ledger.resume("run-1")
    await _die_in(harness, operations[0])
    newer = replace(command, body={**command.body, "policy": {"on_crash": "ask"}})
    harness.ledger.commands[command.inbox_id - 1] = newer
    harness.commit([tag("b")], run_id="run-2")
    assert (await harness.drain("run-2")).ending == "run.applied"
    assert harness.ledger.kinds("run-1")[-3:] == ["operation.unknown", "run.interrupted", "plan.refused"]
    assert harness.ledger.get_state(command) == "refused"
