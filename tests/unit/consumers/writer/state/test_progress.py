"""The append observer receives exactly the events that were stored."""

from __future__ import annotations

import pytest

from ledger.store.errors import LedgerUnavailableError
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import tag


def _counted(harness: WriterHarness) -> list[str]:
    return [event.kind for event in harness.recorded]


async def test_every_event_of_a_run_is_counted_once(harness: WriterHarness) -> None:
    harness.commit([tag("a"), tag("b")])
    assert (await harness.drain()).ending == "run.applied"
    by_others = {"plan.committed", "writer.opened"}
    assert _counted(harness) == [kind for kind in (e.kind for e in harness.ledger.log) if kind not in by_others]
    assert _counted(harness).count("operation.applied") == 2


async def test_refused_plan_is_counted(harness: WriterHarness) -> None:
    harness.commit([tag("a")], commit={"plan_checksum": "0" * 64})
    assert (await harness.drain()).ending == "plan.refused"
    assert _counted(harness) == ["plan.refused"]


async def test_failed_append_is_not_counted(harness: WriterHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    harness.commit([tag("a")])

    async def refuse(*_: object, **__: object) -> None:
        raise LedgerUnavailableError("Simulated failure.", checked="x", expected="y", found="z", next_action="w")

    monkeypatch.setattr(harness.ledger, "append", refuse)
    with pytest.raises(LedgerUnavailableError):
        await harness.drain()
    assert _counted(harness) == []
