"""Sampling of the ledger's state for metrics.

The sampler has its own connection, so that scrapes and appends never wait for each other.
"""

from __future__ import annotations

import asyncio
from typing import Self

from ledger.core.errors import ApplyLedgerError
from ledger.metrics.ledger_state import REFRESH_TIMEOUT, LedgerStateMetrics
from ledger.store.ledger import Ledger


class LedgerSampler:
    """An async context manager that connects to the ledger on the first scrape."""

    def __init__(self, dsn: str, *, allow_unsafe_fsync: bool = False) -> None:
        """Set up the sampler. ``dsn`` needs read access, and ``allow_unsafe_fsync`` is for tests."""
        self._dsn = dsn
        self._allow_unsafe_fsync = allow_unsafe_fsync
        self._ledger: Ledger | None = None
        self._opening = asyncio.Lock()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exc_info: object) -> None:
        if self._ledger is not None:
            await self._ledger.close()

    async def refresh(self, state: LedgerStateMetrics) -> None:
        """Update ``state``, marking the ledger as unreachable if it cannot be opened in time."""
        try:
            async with asyncio.timeout(REFRESH_TIMEOUT), self._opening:
                self._ledger = self._ledger or await Ledger.open(
                    self._dsn,
                    application_name="apply-ledger metrics",
                    connections=1,
                    retry_for=REFRESH_TIMEOUT,
                    allow_unsafe_fsync=self._allow_unsafe_fsync,
                )
        except (ApplyLedgerError, TimeoutError):
            state.set_unavailable()
            return
        await state.refresh(self._ledger)
