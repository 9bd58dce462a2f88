"""The ``drift`` command, which reports the values that somebody has edited directly in Infrahub.

:mod:`ledger.audit.drift` finds these manual edits by comparing Infrahub with the ledger. This module selects the
destination and calls that comparison. It raises an error if a run writes during the comparison, because the run's
writes would look like manual edits.

The writes of an interrupted run can still look like manual edits, until that run is resumed.
"""

from contextlib import suppress

from ledger.app.context import Context
from ledger.app.destinations import Target, read_destination, resolve_run_destination, select_url
from ledger.app.lookup import require_kind, select_binding
from ledger.app.runs.endings import try_noticing_endings
from ledger.app.settings import DestinationSettings
from ledger.audit.drift.comparison import compare_with_baselines
from ledger.audit.drift.view import DriftView
from ledger.core.errors import ConfigurationError, UnavailableError
from ledger.database.log import BindingRow
from ledger.infrahub.reader import InfrahubReader
from ledger.store.ledger import Ledger
from ledger.store.runs import RunFilter

_RECENT_EVENTS = 200
"""Number of events that are searched for a run whose files declare the destination."""


async def check_drift(context: Context, target: Target = Target(), *, kind: str | None = None) -> list[DriftView]:
    """Read one destination and return what differs from its baselines.

    The address of ``target`` defaults to ``INFRAHUB_ADDRESS``, then to the only one in the ledger.

    Raises:
        ConfigurationError: The destination is not declared, or has no token.
        UsageError: No destination in the ledger matches, or several do, or its schema has no such kind.
        DestinationReadError: The destination cannot be read.
        UnavailableError: A run wrote to the destination meanwhile.
    """
    ledger = await context.get_existing_ledger()
    url = select_url(context, target)
    await try_noticing_endings(context, url)
    row = await select_binding(ledger, url, target.branch)
    destination = await _find_destination(context, ledger, row, target)
    async with read_destination(context.settings, destination) as reader:
        return await find_drift(ledger, row, reader, kind)


async def _find_destination(context: Context, ledger: Ledger, row: BindingRow, target: Target) -> DestinationSettings:
    """Return the declared destination of a binding. The files of any recent run can declare it."""
    events = ledger.events.iter_all(row.id, after=max(row.head_position - _RECENT_EVENTS, 0))
    run_ids = []
    async for event in events:
        if event.run_id:
            run_ids.append(event.run_id)
    for run_id in dict.fromkeys(reversed(run_ids)):
        with suppress(ConfigurationError):
            return resolve_run_destination(context, row.binding, run_id, target)
    return context.settings.get_destination(row.binding)


async def find_drift(ledger: Ledger, row: BindingRow, reader: InfrahubReader, kind: str | None) -> list[DriftView]:
    """Return the changed values, the deleted objects and the unconfirmed values, of all kinds or of one."""
    schema = await reader.schema()
    require_kind(kind, schema.kinds, scope="the destination's schema")
    start = (await ledger.bindings.get(row.binding) or row).head_position
    await _require_no_halted_run(ledger, row)
    await _require_no_write(ledger, row, after=start - 1)  # If the last event is a write, its run is not over.
    await ledger.ownership.wait_until_current(row.id)

    found = await compare_with_baselines(ledger, row, reader, schema, kind)
    await _require_no_write(ledger, row, after=start)
    return found


async def _require_no_halted_run(ledger: Ledger, row: BindingRow) -> None:
    """Raise ``UnavailableError`` if a run is left half done, because its writes become baselines only at its end."""
    for run in await ledger.runs.list_all(RunFilter(row.id, status="running"), limit=None):
        has_written_here = run.applied > 0 and run.outcome_binding_id == row.id
        if not has_written_here or run.status == "running" or run.in_flight is not None:
            continue
        if run.freeze is not None:
            next_action = f"try again after the freeze, or end the run with `apply-ledger stop {run.run_id}`"
        else:
            next_action = f"continue the run as `apply-ledger runs show {run.run_id}` suggests"
        raise UnavailableError(
            f"Cannot list manual edits, because run {run.run_id} is {run.status} and only partly applied.",
            next_action=next_action,
        )


async def _require_no_write(ledger: Ledger, row: BindingRow, *, after: int) -> None:
    """Raise ``UnavailableError`` if a write is in flight or follows a position, because it would look like drift."""
    current = await ledger.bindings.get(row.binding) or row
    run_id: str | None
    if current.in_flight:
        run_id = current.in_flight.run_id
    else:
        run_id = await ledger.history.find_last_writing_run(row.id, after)
    if current.in_flight and not current.has_live_lease:
        raise UnavailableError(
            f"Cannot list manual edits, because the writer of run {run_id} stopped during a write to {row.binding}.",
            next_action=f"continue the run as `apply-ledger runs show {run_id}` suggests",
        )
    if run_id:
        raise UnavailableError(
            f"Cannot list manual edits while run {run_id} writes to {row.binding}.",
            next_action=f"try again when it has ended (`apply-ledger runs show {run_id}`)",
        )
