"""The ``ownership`` level: rebuilds the ownership projection in memory and compares it with the stored one (G9)."""

from __future__ import annotations

from collections.abc import Mapping

from ledger.audit.model.report import Level, LevelReport
from ledger.audit.model.source import AuditSource, Progress
from ledger.audit.verification.projections import ProjectionCheck, load_projection, report_projections
from ledger.projections.errors import ProjectionError
from ledger.projections.fold import Key
from ledger.projections.ownership.documents import MemoryStore
from ledger.projections.ownership.fold import FOLDED_KINDS, OWNERSHIP, fold_event
from ledger.store.records import BindingRow

MAX_DEFAULT_EVENTS = 100_000
"""A longer log is checked only on request, because the rebuild takes many times longer than all other levels."""


async def check_ownership(
    ledger: AuditSource,
    row: BindingRow,
    reports: Mapping[Level, LevelReport],
    progress: Progress | None,
    *,
    requested: bool,
    resumed: bool,
) -> None:
    """Check the projection after the events and plans have been verified, or record why it is skipped."""
    if resumed:
        reason = "rebuilding it requires reading the log from the first event"
    elif any(reports[level].total for level in (Level.POSITIONS, Level.CHAIN, Level.CATALOGUE, Level.PLANS)):
        reason = "the events or plans that it is built from are damaged"
    elif row.head_position > MAX_DEFAULT_EVENTS and not requested:
        reason = f"the log has more than {MAX_DEFAULT_EVENTS:,} events; request it with `verify --ownership`"
    elif not (check := await load_projection(ledger, row, OWNERSHIP)).is_computed:
        reason = "it has not been computed yet, or this is an export"
    else:
        with check.documents:
            await _rebuild(ledger, row, check, progress)
            report_projections([check], reports[Level.OWNERSHIP], resumed=False)
        return
    reports[Level.OWNERSHIP].skip(f"the ownership projection: {reason}")


async def _rebuild(ledger: AuditSource, row: BindingRow, check: ProjectionCheck, progress: Progress | None) -> None:
    store = MemoryStore()
    try:
        async for event in ledger.iter_events(row.id, until=check.position):
            if event.position == check.position:
                check.reached_hash = event.hash
            if event.kind in FOLDED_KINDS:
                await fold_event(ledger, row.id, event, store)
                if progress:  # The callback may raise to cancel the verification.
                    progress(row.head_position, row.head_position)
    except ProjectionError as exc:
        check.error = exc.message
    for subject in store.changes:
        async for item, text in store.scan(subject):
            check.documents.digest.add(Key(subject, item), text.encode())
