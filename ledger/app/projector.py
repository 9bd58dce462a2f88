"""Keeping the stored ownership current, so that its readers have little left to fold in memory."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import structlog

from ledger.app.context import Context
from ledger.core.errors import ApplyLedgerError
from ledger.events.catalog import NewEvent
from ledger.projections.ownership.fold import FOLDED_KINDS
from ledger.store.errors import LedgerPermissionError
from ledger.store.ledger import ApiLedger
from ledger.store.projections import ProjectionStore

_log = structlog.get_logger(__name__)
_MIN_INTERVAL = 2.0
_WATCHED_KINDS = frozenset({*FOLDED_KINDS, "approval.requested", "plan.superseded"})


async def update_ownership(dsn: str, *, with_runs: bool = False) -> bool:
    """Update the ownership projection, and optionally those of runs. Return False if the login may not do so."""
    try:
        async with await ProjectionStore.open(dsn) as projections:
            await (projections.catch_up() if with_runs else projections.catch_up_ownership())
    except LedgerPermissionError:
        return False
    return True


class OwnershipProjector:
    """Updates the projections when a service starts, and after its writers have ended or held a run."""

    def __init__(self) -> None:
        self._due = asyncio.Event()

    def notice(self, events: Sequence[NewEvent]) -> None:
        """Schedule an update if the events that a writer has appended need one."""
        if any(event.kind in _WATCHED_KINDS for event in events):
            self._due.set()

    async def run_until(self, dsn: str, stop: asyncio.Event) -> None:
        """Run until ``stop`` is set. An update in progress is then rolled back."""
        async with asyncio.TaskGroup() as tasks:
            following = tasks.create_task(self._follow(dsn))
            await stop.wait()
            following.cancel()

    async def _follow(self, dsn: str) -> None:
        while True:
            self._due.clear()
            try:
                # A committer's login can list runs, but cannot update their projections.
                if not await update_ownership(dsn, with_runs=True):
                    _log.warning("this login lacks the role ledger_projector, so another process must update ownership")
                    return
            except ApplyLedgerError as exc:
                _log.warning("projection update failed", error=str(exc))
            await asyncio.sleep(_MIN_INTERVAL)
            await self._due.wait()


async def get_projected_ledger(context: Context) -> ApiLedger:
    """Return the existing ledger after storing its ownership, so that each read need not fold the same runs again."""
    ledger = await context.get_existing_ledger()
    await update_ownership((await context.get_dsns()).projector)
    return ledger
