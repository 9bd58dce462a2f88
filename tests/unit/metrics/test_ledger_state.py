"""Refreshing and caching of the ledger state gauges."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field, replace

import pytest

from ledger.core.binding import DestinationBinding
from ledger.metrics import ledger_state
from ledger.metrics.catalog import get_metrics
from ledger.metrics.declarations import Meters, Process
from ledger.metrics.ledger_state import REFRESH_INTERVAL, LedgerStateMetrics
from ledger.store.errors import LedgerUnavailableError
from ledger.store.log import BindingState, ProjectionLag
from ledger.store.syncs import SyncStatus

BINDING = DestinationBinding(url="http://infrahub.example", branch="main")


@dataclass
class _Reader:
    """A fake ledger that returns fixed states, fails or blocks."""

    states: list[BindingState]
    lags: list[ProjectionLag] = field(default_factory=list)
    calls: int = 0
    error: Exception | None = None
    gate: asyncio.Event | None = None

    async def list_binding_states(self) -> list[BindingState]:
        self.calls += 1
        if self.gate is not None:
            await self.gate.wait()
        if self.error is not None:
            raise self.error
        return self.states

    async def list_projection_lags(self) -> list[ProjectionLag]:
        return self.lags

    async def list_syncs(self) -> list[SyncStatus]:
        return [SyncStatus(name="tags", source="tags", url="u", branch="b", schedule="* * * * *", state="failing")]

    async def count_open_conflicts(self) -> dict[DestinationBinding, int]:
        return {state.binding: 0 for state in self.states}


@dataclass
class _Clock:
    now: float = 0.0

    def __call__(self) -> float:
        return self.now


STATE = BindingState(
    binding=BINDING,
    head_position=7,
    open_commands=2,
    oldest_open_command=12.5,
    checkpoint_position=5,
    checkpoint_age=60.0,
)


@dataclass
class _Gauges:
    """The gauges with a fake clock."""

    clock: _Clock = field(default_factory=_Clock)
    meters: Meters = field(default_factory=lambda: Meters(get_metrics(Process.SERVE)))

    def __post_init__(self) -> None:
        self.state = LedgerStateMetrics(self.meters, with_projections=True, clock=self.clock)

    def value(self, name: str, **labels: str) -> float | None:
        all_labels = {"url": BINDING.url, "branch": BINDING.branch, **labels}
        return self.meters.registry.get_sample_value(f"apply_ledger_{name}", all_labels)

    @property
    def up(self) -> float | None:
        return self.meters.registry.get_sample_value("apply_ledger_database_up")


async def test_gauges_reflect_binding_state() -> None:
    gauges = _Gauges()
    await gauges.state.refresh(_Reader([STATE], [ProjectionLag(BINDING, "runs", 3)]))
    names = ("head_position", "open_commands", "oldest_open_command_age_seconds", "checkpoint_position")
    assert [gauges.value(name) for name in names] == [7, 2, 12.5, 5]
    assert gauges.value("checkpoint_age_seconds") == 60
    assert gauges.value("projection_lag_events", projection="runs") == 3
    assert gauges.up == 1
    sync = {"url": "u", "branch": "b", "sync": "tags"}
    assert gauges.value("sync_last_success_timestamp_seconds", **sync) == 0
    assert [gauges.value("sync_state", state=state, **sync) for state in ("failing", "in_sync")] == [1, 0]


async def test_checkpoint_age_is_absent_without_checkpoint() -> None:
    gauges = _Gauges()
    await gauges.state.refresh(_Reader([replace(STATE, checkpoint_position=0, checkpoint_age=None)]))
    assert gauges.value("checkpoint_age_seconds") is None
    assert gauges.value("checkpoint_position") == 0


async def test_refresh_is_cached() -> None:
    gauges, reader = _Gauges(), _Reader([STATE])
    for _ in range(3):
        await gauges.state.refresh(reader)
    assert reader.calls == 1
    reader.states = [replace(STATE, head_position=8)]
    gauges.clock.now += REFRESH_INTERVAL
    await gauges.state.refresh(reader)
    assert (reader.calls, gauges.value("head_position")) == (2, 8)


async def test_concurrent_scrapes_share_one_query() -> None:
    gauges, reader = _Gauges(), _Reader([STATE], gate=asyncio.Event())
    tasks = [asyncio.create_task(gauges.state.refresh(reader)) for _ in range(2)]
    await asyncio.sleep(0)
    assert reader.gate is not None
    reader.gate.set()
    await asyncio.gather(*tasks)
    assert (reader.calls, gauges.value("head_position")) == (1, 7)


async def test_outage_clears_gauges() -> None:
    gauges, reader = _Gauges(), _Reader([STATE], [ProjectionLag(BINDING, "runs", 3)])
    await gauges.state.refresh(reader)
    reader.error = LedgerUnavailableError(
        "The database is down.", checked="x", expected="y", found="z", next_action="w"
    )
    gauges.clock.now += REFRESH_INTERVAL
    await gauges.state.refresh(reader)
    assert gauges.up == 0
    for name in ("head_position", "open_commands", "checkpoint_position", "checkpoint_age_seconds"):
        assert gauges.value(name) is None, name
    assert gauges.value("projection_lag_events", projection="runs") is None
    reader.error = None
    gauges.clock.now += REFRESH_INTERVAL
    await gauges.state.refresh(reader)
    assert (gauges.up, gauges.value("head_position")) == (1, 7)


async def test_refresh_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ledger_state, "REFRESH_TIMEOUT", 0.01)
    gauges, reader = _Gauges(), _Reader([STATE], gate=asyncio.Event())
    await gauges.state.refresh(reader)
    assert (gauges.up, gauges.value("head_position")) == (0, None)


async def test_unexpected_error_propagates() -> None:
    gauges, reader = _Gauges(), _Reader([STATE], error=ZeroDivisionError())
    with pytest.raises(ZeroDivisionError):
        await gauges.state.refresh(reader)
