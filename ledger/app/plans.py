"""Facts from the ledger for a review: who wrote objects last, what others wrote since, whether the plan is stale."""

from __future__ import annotations

from datetime import UTC
from typing import TYPE_CHECKING

from ledger.app.context import Context, get_embedded_server, is_occupied, ledger_exists, open_ledger
from ledger.cli.terminal.output import stderr
from ledger.core.errors import ApplyLedgerError
from ledger.destination import IncompleteExtractionError

if TYPE_CHECKING:
    from ledger.core.binding import DestinationBinding
    from ledger.core.errors import ApplyLedgerError, Finding
    from ledger.plan import SavedPlan
    from ledger.review import ReviewContext
    from ledger.settings.installation import Settings
    from ledger.store.ledger import Ledger


async def what_the_ledger_says(settings: Settings, saved: SavedPlan) -> ReviewContext:
    """What the ledger knows beside a plan; nothing without a ledger."""
    from ledger.review import ReviewContext
    from ledger.store.db.errors import LedgerUnavailableError

    binding: DestinationBinding | None = saved.manifest.destination_binding
    if binding is None or not ledger_exists(settings):
        _warn_of_a_closed_folder(settings)
        return ReviewContext()
    try:
        return await _words_of_the_ledger(settings, saved, binding)
    except LedgerUnavailableError as exc:
        warn_of_no_ledger("who else wrote these objects, and whether this plan is stale, is not known", exc)
        return ReviewContext()


def _warn_of_a_closed_folder(settings: Settings) -> None:
    """No ledger at all is how everybody begins; one that cannot be looked at must not pass for that."""
    folder = None if settings.dsn is not None else get_embedded_server(settings).status().folder
    if folder is not None and is_occupied(folder):
        what = "has no ledger, or none that this user may read: writes of other sources are not known"
        stderr.print(f"warning: {folder} {what}", style="yellow")


async def _words_of_the_ledger(settings: Settings, saved: SavedPlan, binding: DestinationBinding) -> ReviewContext:
    from consumers.writer.admission.overlaps import find_overlaps
    from ledger.review import LastWriter, ReviewContext

    async with open_ledger(settings) as ledger:
        row = await ledger.get_binding(settings.recorded_as(binding))
        if row is None:
            return ReviewContext(last_writers={})
        writers = await ledger.get_last_writers(row.id, None)
        position = _position_of(saved)
        source = saved.manifest.source
        found = (
            await find_overlaps(ledger, row.id, source=source, after_position=position, operations=saved.operations)
            if position is not None and source is not None
            else []
        )
        return ReviewContext(
            last_writers={
                key: LastWriter(write.source, write.run_id, write.position) for key, write in writers.items()
            },
            overlaps=[item.overlap for item in found],
            stale=await _stale_findings(ledger, row.id, saved, position),
            committed=await ledger.get_run_commit(row.id, saved.manifest.run_id) is not None,
        )


def _position_of(saved: SavedPlan) -> int | None:
    """Where the ledger stood; a plan made elsewhere has no run.json of ours: then nothing is claimed about overlaps."""
    from producers.errors import RunDirectoryError
    from producers.runs.run_directory import read_run_record

    try:
        return read_run_record(saved.run_dir).ledger_position
    except RunDirectoryError:
        return None


async def _stale_findings(ledger: Ledger, binding_id: int, saved: SavedPlan, position: int | None) -> list[Finding]:
    """What the gate would say of a stale plan; a run that was applied to its end is no plan to apply any more."""
    from consumers.writer.admission.staleness import check_staleness

    manifest = saved.manifest
    if manifest.source is None:
        return []
    stale = await check_staleness(
        ledger,
        binding_id,
        source=manifest.source,
        run_id=manifest.run_id,
        ledger_position=position,
        created_at=manifest.created_at,
    )
    if stale is None or (await ledger.get_run_snapshot(binding_id, manifest.run_id)).terminal == "run.applied":
        return []
    return list(stale.findings)


def warn_of_no_ledger(what: str, exc: ApplyLedgerError) -> None:
    """Say what is not known because the ledger cannot be reached."""
    stderr.print(f"warning: the ledger cannot be reached, {what} ({exc.found})", style="yellow")


if TYPE_CHECKING:
    from ledger.core.binding import DestinationBinding
    from ledger.settings.installation import Settings
    from ledger.store.ledger import Ledger
    from ledger.store.queries.records import BindingRow

_LOOKED_AT = 1_000
"""Outcomes among the last so many events: the newest writer is among them."""


async def with_the_writer(
    settings: Settings, binding: DestinationBinding, position: int | None, refusal: IncompleteExtractionError
) -> IncompleteExtractionError:
    """The refusal, with the run that wrote since ``position``; as it is where the ledger knows of none.

    Args:
        settings: of this installation.
        binding: the destination.
        position: where its log stood before anything was read; None where no ledger was reachable.
        refusal: by which the destination could not be read completely.
    """
    if position is None:
        return refusal
    try:
        async with open_ledger(settings) as ledger:
            row = await ledger.get_binding(binding)
            told = None if row is None else await _newest_writer(ledger, row, position)
    except ApplyLedgerError:  # the refusal itself is what matters, and it is whole without this
        return refusal
    if told is None:
        return refusal
    run_id, words = told
    return IncompleteExtractionError(
        checked=refusal.checked,
        expected=refusal.expected,
        found=f"{refusal.found}; {words}",
        next_action=f"plan again when run {run_id} has ended (`apply-ledger runs show {run_id}`); nothing was planned",
    )


async def _newest_writer(ledger: Ledger, row: BindingRow, position: int) -> tuple[str, str] | None:
    """The run and what is said of it: the one whose operation is in flight, else the last one that wrote since."""
    since = max(position, row.head_position - _LOOKED_AT)
    outcomes = await ledger.list_recent_outcomes(row.id, scan_limit=row.head_position - since)
    in_flight = row.in_flight.run_id if row.in_flight is not None and row.has_live_lease else None
    run_id = in_flight or (outcomes[0].run_id if outcomes else None)
    if run_id is None:
        return None
    commit = await ledger.get_run_commit(row.id, run_id)
    source = "" if commit is None else f" of source {commit.source}"
    started = await ledger.list_resumptions(row.id, run_id)
    if in_flight is None:
        last = outcomes[0].recorded_at.astimezone(UTC)
        return run_id, f"run {run_id}{source} wrote here meanwhile, last at {last:%Y-%m-%dT%H:%M:%SZ}"
    began = f", since {started[-1].recorded_at.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}" if started else ""
    return run_id, f"run {run_id}{source} is being applied to this destination{began}"


class Plans:
    """Creates and reviews plans."""

    def __init__(self, context: Context) -> None:
        self._context = context
