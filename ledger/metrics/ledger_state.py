"""Gauges that are read from the database at scrape time.

Results are cached for a few seconds. If the query fails, the gauges are cleared rather than left stale, and
``apply_ledger_database_up`` is 0.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Protocol, get_args

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError
from ledger.metrics import catalog
from ledger.metrics.declarations import Meters
from ledger.store.log import BindingState, ProjectionLag
from ledger.store.syncs import SyncState, SyncStatus

REFRESH_INTERVAL = 5.0
"""The minimum time between refreshes, in seconds."""

REFRESH_TIMEOUT = 3.0
"""The longest that a scrape waits for the database, in seconds."""


class StateReader(Protocol):
    """The methods of ``Ledger`` that the gauges use."""

    async def list_binding_states(self) -> list[BindingState]: ...  # noqa: D102 - see the class

    async def list_projection_lags(self) -> list[ProjectionLag]: ...  # noqa: D102

    async def list_syncs(self) -> list[SyncStatus]: ...  # noqa: D102

    async def count_open_conflicts(self) -> dict[DestinationBinding, int]: ...  # noqa: D102


class LedgerStateMetrics:
    """The gauges of the ledger's state."""

    def __init__(
        self,
        meters: Meters,
        *,
        with_projections: bool = False,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """Create empty gauges. ``with_projections`` adds the projection lag, and ``clock`` returns seconds."""
        self._clock = clock
        self._refreshed_at: float | None = None
        self._lock = asyncio.Lock()
        self._up = meters.gauge(catalog.DATABASE_UP)
        self._head = meters.gauge(catalog.HEAD_POSITION)
        self._commands = meters.gauge(catalog.OPEN_COMMANDS)
        self._oldest = meters.gauge(catalog.OLDEST_OPEN_COMMAND)
        self._checkpoint = meters.gauge(catalog.CHECKPOINT_POSITION)
        self._age = meters.gauge(catalog.CHECKPOINT_AGE)
        self._conflicts = meters.gauge(catalog.OPEN_CONFLICTS)
        self._sync_success = meters.gauge(catalog.SYNC_LAST_SUCCESS)
        self._sync_state = meters.gauge(catalog.SYNC_STATES)
        self._lag = meters.gauge(catalog.PROJECTION_LAG) if with_projections else None

    async def refresh(self, reader: StateReader) -> None:
        """Update the gauges unless they are fresh. A database failure is reported as a metric, not raised."""
        async with self._lock:  # Concurrent scrapes wait for the same refresh.
            if self._refreshed_at is not None and self._clock() - self._refreshed_at < REFRESH_INTERVAL:
                return
            try:
                async with asyncio.timeout(REFRESH_TIMEOUT):
                    states = await reader.list_binding_states()
                    syncs = await reader.list_syncs()
                    lags = [] if self._lag is None else await reader.list_projection_lags()
            except (ApplyLedgerError, TimeoutError):
                self.set_unavailable()
            else:
                self._clear()
                self._up.set(1)
                self._set_gauges(states, lags)
                self._set_sync_gauges(syncs)
                await self._count_conflicts(reader)
            self._refreshed_at = self._clock()

    def set_unavailable(self) -> None:
        """Clear the gauges and report the database as down."""
        self._clear()
        self._up.set(0)

    async def _count_conflicts(self, reader: StateReader) -> None:
        # This is slow while a large run is being projected, which does not mean that the database is down.
        with suppress(ApplyLedgerError, TimeoutError):
            async with asyncio.timeout(REFRESH_TIMEOUT):
                for binding, count in (await reader.count_open_conflicts()).items():
                    self._conflicts.labels(binding.url, binding.branch).set(count)

    def _set_gauges(self, states: Sequence[BindingState], lags: Sequence[ProjectionLag]) -> None:
        for state in states:
            label_values = (state.binding.url, state.binding.branch)
            self._head.labels(*label_values).set(state.head_position)
            self._commands.labels(*label_values).set(state.open_commands)
            self._oldest.labels(*label_values).set(state.oldest_open_command)
            self._checkpoint.labels(*label_values).set(state.checkpoint_position)
            if state.checkpoint_age is not None:
                self._age.labels(*label_values).set(state.checkpoint_age)
        for lag in lags:
            if self._lag is not None:
                self._lag.labels(lag.binding.url, lag.binding.branch, lag.projection).set(lag.events)

    def _set_sync_gauges(self, syncs: Sequence[SyncStatus]) -> None:
        for sync in syncs:
            if sync.schedule or sync.last_check:
                labels = (sync.url, sync.branch, sync.name)
                self._sync_success.labels(*labels).set(sync.last_success.timestamp() if sync.last_success else 0)
                for state in get_args(SyncState):
                    self._sync_state.labels(*labels, state).set(state == sync.state)

    def _clear(self) -> None:
        for gauge in (
            self._head,
            self._commands,
            self._oldest,
            self._checkpoint,
            self._age,
            self._conflicts,
            self._lag,
            self._sync_success,
            self._sync_state,
        ):
            if gauge is not None:
                gauge.clear()
