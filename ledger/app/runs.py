"""Reads runs for the Python API and the command line."""

from __future__ import annotations

from ledger.app.queries.errors import build_not_found_error
from ledger.app.queries.run_models import Run, RunView
from ledger.app.queries.runs import add_operation_ids, load_run_detail, load_run_views
from ledger.core.binding import DestinationBinding
from ledger.store.db.errors import LedgerPermissionError
from ledger.store.embedded.server import Dsns
from ledger.store.ledger import ApiLedger
from ledger.store.projections import ProjectionStore

_NO_LIMIT = 2**31 - 1


async def update_projections(dsns: Dsns) -> int:
    """Bring the projections up to date. If the login is read-only, return the number of events they lack."""
    async with await ProjectionStore.open(dsns.projector) as projections:
        try:
            await projections.catch_up()
        except LedgerPermissionError:
            return await projections.get_max_lag()
    return 0


async def load_run(dsns: Dsns, ledger: ApiLedger, binding: DestinationBinding, run_id: str) -> Run:
    """Return the current state of a run.

    Raises:
        NotFoundError: The run was never committed to this binding.
    """
    lag = await update_projections(dsns)
    row = await ledger.get_binding(binding)
    committed = None if row is None else await ledger.get_committed_run(row.id, run_id)
    if row is None or committed is None:
        raise build_not_found_error(f"run '{run_id}' on {binding}", "list the runs with `apply-ledger runs`")
    return await add_operation_ids(ledger, await load_run_detail(ledger, row, committed, from_log=lag > 0))


async def load_runs(ledger: ApiLedger, *, limit: int | None = None) -> list[RunView]:
    """Return the runs of all destinations, newest first."""
    return await load_run_views(ledger, await ledger.list_runs(before=None, limit=limit or _NO_LIMIT))
