"""Remove run directories and Proposed Change branches that are no longer needed.

A scheduled sync can create a plan every minute, and each plan's directory contains a snapshot of the source. To limit
disk usage, only these directories are kept for each source:

* The directory of a plan is kept while the plan can still be applied.
* The directories of the last few finished runs are kept for up to ``retention_days``. If that setting is infinite, the
  directories of all finished runs are kept.
* A sync that fails or finds no changes can leave an unused directory. Only the newest such directory is kept.

The ledger keeps its own copy of every committed plan.
"""

import asyncio
import math
import os
import shutil
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

from consumers.writer.delivery.proposals import list_expired_proposals, remove_expired_branches
from consumers.writer.settings import WriterHooks
from ledger.app.context import Context
from ledger.app.producer_backend import get_backend
from ledger.app.runs.local_writer import create_writer
from ledger.app.settings import DestinationSettings
from ledger.database.errors import StoreError
from ledger.events.catalog import EventKind
from ledger.plan.files import MANIFEST_FILE
from producers.errors import RunDirectoryError
from producers.planner.result import Plan
from producers.run_directory import RUN_FILE, read_run_record, update_run_record

KEPT_RUNS = 5
"""The number of a source's finished runs whose directories stay."""

_DAY = 86_400
_RUN_PATTERN = f"{'[0-9]' * 8}T{'[0-9]' * 4}-*"
"""The glob pattern of a run id, such as ``20260101T1200-1a2b3c4d``."""


def mark_disposable(plan: Plan) -> None:
    """Let a later pass remove a plan's directory, unless somebody commits the plan first."""
    update_run_record(plan.run_dir, disposable=True)


async def remove_old_runs(context: Context, source: str) -> None:
    """Remove the directories of a source's older finished runs, and all but the newest of its idle or failed passes.

    A saved plan that nobody has committed is kept, and so is a run that is waiting, queued or resumable.
    """
    try:
        ages = await asyncio.to_thread(_list_run_ages, context.settings.cache_dir / source)
        is_final = await get_backend(context).find_final_runs([path.name for path in ages])
        await asyncio.to_thread(_remove_runs, ages, is_final, context.settings.retention_days)
    except StoreError:
        return  # Only the ledger knows which runs are still needed. The next pass tries again.
    except OSError as exc:
        context.reporter.warning(f"Old runs of {source} could not be removed: {exc}")


async def remove_expired_runs(context: Context) -> None:
    """Remove the old runs of all sources, including those that only use ``plan`` and ``apply``."""
    settings = context.settings
    try:
        sources = await asyncio.to_thread(os.listdir, settings.cache_dir)
    except OSError:  # A worker without schedules may have no such folder.
        return
    for source in sorted(sources):
        with suppress(OSError):  # The folder may be another user's.
            ages = await asyncio.to_thread(_list_run_ages, settings.cache_dir / source)
            if ages:
                await remove_old_runs(context, source)


async def remove_old_branches(context: Context, destination: DestinationSettings) -> None:
    """Remove the expired branches of proposals. A writer does this after each run, but an idle pass has no run."""
    if context.settings.server is not None:
        return
    with suppress(StoreError):  # Another writer may be at work.
        ledger = await context.get_ledger()
        row = await ledger.bindings.get(destination.binding)
        if row is None or not await list_expired_proposals(ledger, row.id, context.settings.retention_days):
            return
        # Each attempt appends ``writer.opened``, so an attempt that removed nothing is not repeated for a day.
        *_, last = [event async for event in ledger.events.iter_all(row.id, after=row.head_position - 1)]
        if last.kind == EventKind.WRITER_OPENED and datetime.now(UTC) - last.recorded_at < timedelta(days=1):
            return
        writer = create_writer(context, (await context.get_dsns()).writer, destination, WriterHooks())
        async with writer.claim() as session:
            await remove_expired_branches(session)
            await session.update_projections()


def _list_run_ages(sync_directory: Path) -> dict[Path, float]:
    """Return the days since each run directory of a source was last changed."""
    ages, now = {}, time.time()
    for path in sync_directory.glob(_RUN_PATTERN):
        with suppress(FileNotFoundError):  # Another process may be removing it.
            ages[path] = (now - path.stat().st_mtime) / _DAY
    return ages


def _remove_runs(ages: Mapping[Path, float], is_final: Mapping[str, bool], retention_days: float) -> None:
    """Remove run directories. ``ages`` are in days, and ``is_final`` has an entry for each committed run."""
    finished, disposable, abandoned = [], [], []
    newest_first = sorted(ages, key=lambda path: ages[path])
    for path in newest_first:
        is_committed = path.name in is_final
        if is_committed:
            # A run that is not final may still be applied or resumed, which needs its files.
            if is_final[path.name]:
                finished.append(path)
        elif (path / RUN_FILE).exists():
            if _is_disposable(path):
                disposable.append(path)
        elif ages[path] > 1 and not (path / MANIFEST_FILE).exists():  # Its planner was killed.
            abandoned.append(path)
    expired = _select_expired(finished, ages, retention_days)
    # Keep the newest disposable directory, for `show` and for the shortcut.
    for path in [*expired, *disposable[1:], *abandoned]:
        with suppress(FileNotFoundError):
            shutil.rmtree(path)


def _select_expired(newest_first: Sequence[Path], ages: Mapping[Path, float], retention_days: float) -> list[Path]:
    if math.isinf(retention_days):  # The operator wants to keep every snapshot of the source.
        return []
    latest, older = newest_first[:KEPT_RUNS], newest_first[KEPT_RUNS:]
    return [*older, *(path for path in latest if ages[path] > retention_days)]


def _is_disposable(run_dir: Path) -> bool:
    try:
        record = read_run_record(run_dir)
    except RunDirectoryError:
        return False
    is_ours = "ledger_position" in record.model_fields_set  # infrahub-sync uses the same folder.
    failed_to_plan = record.status == "failed" and not (run_dir / MANIFEST_FILE).exists()
    return record.disposable or (is_ours and failed_to_plan)
