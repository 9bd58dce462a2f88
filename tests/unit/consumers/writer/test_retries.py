"""Automatic retries and their delays."""

from __future__ import annotations

import itertools

import pytest

from ledger.core.errors import Remedy
from ledger.events.commit import Policy
from ledger.plan.model import PlannedOperation
from tests.support.fakes.scripted_destination import unknown
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import tag

CONVERGE = Policy(on_unknown="converge")


@pytest.mark.rules("G5")
async def test_g05_final_outcome_is_not_retried(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), tag("b")], policy=CONVERGE)
    harness.destination.answers = {operations[0].operation_id: [unknown(remedy=Remedy.REPLAN)]}
    assert (await harness.drain()).ending == "run.interrupted"
    assert harness.destination.received == [operations[0].operation_id]
    assert harness.ledger.body("operation.unknown")["next_action"] == "look"


@pytest.mark.rules("G5")
async def test_g05_unsent_operation_is_retried_with_backoff(harness: WriterHarness) -> None:
    """An immediate retry would fail too, because a server takes about 30 s to restart."""
    operations = harness.commit([tag("a")], policy=CONVERGE)
    begun_at: list[float] = []

    async def away(operation: PlannedOperation) -> str:
        begun_at.append(harness.ledger.clock.now)
        raise unknown(sent=False)

    async def back(operation: PlannedOperation) -> str:
        begun_at.append(harness.ledger.clock.now)
        return harness.destination.write(operation)

    harness.destination.answers = {operations[0].operation_id: [away, away, back]}
    harness.changes["converge_wait"] = 12.0
    assert (await harness.drain()).ending == "run.applied"
    waits = [later - earlier for earlier, later in itertools.pairwise(begun_at)]
    assert [round(wait) for wait in waits] == [12, 24]
    assert harness.ledger.settle_until == 0, "the next writer needs no settle period"
    assert any(progress.phase == "settling" for progress in harness.shown)
