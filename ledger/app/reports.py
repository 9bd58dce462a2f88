"""The reports on ownership: conflicts, drift and fields that do not converge."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path

from ledger.app.context import Context, build_infrahub_settings, get_schema_cache
from ledger.app.drift import ConflictView, DriftView, WriteView, find_drift, list_conflicts, list_not_converging
from ledger.app.lookup import find_run_directory, read_plan_origin, require_kind, select_binding, select_bindings
from ledger.app.projector import get_projected_ledger
from ledger.app.settings import DestinationSettings, Settings
from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow

_RECENT_EVENTS = 200
"""Number of events that are searched for a run with a configuration file."""


class RunInProgressError(ApplyLedgerError):
    """A run is writing to the destination, so its own writes would appear as drift."""

    exit_code = ExitCode.BUSY


class OwnershipReports:
    """The read-only methods of ``app.ownership``. ``url`` and ``branch`` select destinations of the ledger."""

    _context: Context

    async def conflicts(
        self, *, url: str | None = None, branch: str | None = None, resolved: bool = False
    ) -> list[ConflictView]:
        """Return the open conflicts and, with ``resolved``, those that the recorded precedence decides."""
        ledger = await get_projected_ledger(self._context)
        rows = await select_bindings(ledger, url, branch)
        return [item for row in rows for item in await list_conflicts(ledger, row, resolved=resolved)]

    async def not_converging(self, *, url: str | None = None, branch: str | None = None) -> list[WriteView]:
        """Return the fields to which the last three or more runs of a source wrote the same value."""
        ledger = await get_projected_ledger(self._context)
        rows = await select_bindings(ledger, url, branch)
        return [item for row in rows for item in await list_not_converging(ledger, row)]

    async def drift(
        self,
        *,
        url: str | None = None,
        branch: str | None = None,
        kind: str | None = None,
        config_file: Path | None = None,
    ) -> list[DriftView]:
        """Read one destination and return what differs from the values that the ledger last wrote.

        Unless the settings or the environment declare the destination, ``config_file`` does. It defaults to the file
        of the last run. Raises the same errors as :meth:`DriftChecker.check`.
        """
        ledger = await get_projected_ledger(self._context)
        row = await select_binding(ledger, url, branch)
        destination = self._context.get_destination(row.binding, config_file or await self._find_config(ledger, row))
        return await DriftChecker(self._context.settings).check(ledger, row, kind, destination)

    async def _find_config(self, ledger: Ledger, row: BindingRow) -> Path | None:
        events = ledger.iter_events(row.id, after=max(row.head_position - _RECENT_EVENTS, 0))
        for run_id in reversed({event.run_id: None async for event in events if event.run_id}):
            with suppress(ApplyLedgerError):  # This host may not have the run's files.
                origin = read_plan_origin(find_run_directory(self._context.settings.cache_dir, run_id))
                if origin.configuration:
                    return Path(origin.configuration)
                if origin.document:  # A document has no settings, so its plan declares the destination.
                    self._context.select_destination(row.url, row.branch)
        return None


class DriftChecker:
    """Reads destinations for drift, one at a time, so that concurrent requests do not multiply the load on them."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._lock = asyncio.Lock()

    async def check(
        self, ledger: Ledger, row: BindingRow, kind: str | None, destination: DestinationSettings | None = None
    ) -> list[DriftView]:
        """Return the drift of all kinds, or of one. ``destination`` defaults to the one in the settings.

        Raises:
            ConfigurationError: The destination is not declared, or has no token.
            UsageError: The destination's schema has no such kind.
            DestinationReadError: The destination cannot be read.
            RunInProgressError: A run wrote to the destination meanwhile.
        """
        from ledger.infrahub.reader import open_reader

        infrahub = build_infrahub_settings(self._settings, destination or self._settings.get_destination(row.binding))
        async with self._lock, open_reader(infrahub, schema_cache=get_schema_cache()) as reader:
            schema = await reader.schema()
            require_kind(kind, schema.kinds, scope="the destination's schema")
            position = await _require_idle(ledger, row, since=None)
            found = await find_drift(ledger, row, await ledger.read_writes(row.id), reader, schema, kind)
            await _require_idle(ledger, row, since=position)
        return found


async def _require_idle(ledger: Ledger, row: BindingRow, *, since: int | None) -> int:
    """Return the head position, unless an operation is in flight or was applied after position ``since``."""
    row = await ledger.get_binding(row.binding) or row
    outcomes = await ledger.list_recent_outcomes(row.id, scan_limit=1 if since is None else row.head_position - since)
    applied = next((item for item in outcomes if item.kind == "operation.applied"), None)
    if last := row.in_flight or applied:
        raise RunInProgressError(
            f"Cannot check for drift while run {last.run_id} writes to {row.binding}.",
            checked=f"the runs on {row.binding}",
            expected="no run in progress",
            found=f"run {last.run_id}",
            next_action=f"try again when it has ended (`apply-ledger runs show {last.run_id}`)",
        )
    return row.head_position
