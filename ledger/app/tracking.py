"""Recording the result of a pass outside the log."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from ledger.app.context import Context, ledger_exists
from ledger.app.documents import DocumentSource
from ledger.app.retention import remove_old_runs
from ledger.core.errors import ApplyLedgerError, UsageError, format_sentence
from ledger.store.errors import StoreError
from ledger.store.syncs import SyncTarget
from producers.config.loader import load_configuration
from producers.errors import SyncBusyError
from producers.runs.run_directory import read_run_record, write_run_record

if TYPE_CHECKING:
    from ledger.app.plans import Plan


def resolve_target(
    context: Context,
    source: Path | str | DocumentSource,
    branch: str | None,
    source_settings: Mapping[str, str] | None = None,
) -> SyncTarget:
    """Return the source and destination of a sync, or raise ``ApplyLedgerError`` if its settings are invalid."""
    if isinstance(source, DocumentSource):
        name, destination = source.name, context.select_destination(source.url, branch)
    else:
        config = load_configuration(Path(source), source_settings=source_settings or {}).config
        name, destination = config.name, context.resolve_destination(config, branch)
    return SyncTarget(name, destination.binding.url, destination.binding.branch)


def describe_error(error: ApplyLedgerError) -> str:
    """Return an error with its first finding and the next step, on one line."""
    first = error.findings[0]
    return " ".join(dict.fromkeys([error.message, first.message, format_sentence(first.next_action)]))


@dataclass(frozen=True, slots=True)
class PassTracker:
    """Records the result of one pass and removes old run directories."""

    context: Context
    target: SyncTarget

    async def record(self, plan: Plan, *, succeeded: bool = False) -> None:
        """Record a pass. If ``succeeded`` is false, the source's last run determines its state."""
        conflicts, skipped = plan.conflicts.get("open", 0), plan.skipped_count
        with suppress(StoreError):  # The pass does not depend on its status, and the login may be read-only.
            ledger = await self.context.get_ledger()
            await ledger.record_pass(
                self.target, succeeded=succeeded, conflicts=conflicts, skipped=skipped, warnings=plan.warnings
            )
            await remove_old_runs(self.context, self.target.source)

    async def record_error(self, message: str) -> None:
        """Record that the pass failed."""
        with suppress(StoreError):
            await (await self.context.get_ledger()).record_pass(self.target, error=message)
            await remove_old_runs(self.context, self.target.source)


def mark_disposable(plan: Plan, *, approve_deletes: bool = False) -> None:
    """Let a later pass remove a plan's directory, unless the plan has been committed."""
    update = {"disposable": True, "approve_deletes": approve_deletes}
    write_run_record(plan.run_dir, read_run_record(plan.run_dir).model_copy(update=update))


@asynccontextmanager
async def track_pass(context: Context, target: SyncTarget) -> AsyncIterator[PassTracker]:
    """Yield a tracker, and record any error in the block, except usage, busy and database errors."""
    tracker = PassTracker(context, target)
    try:
        yield tracker
    except ApplyLedgerError as error:
        if not isinstance(error, UsageError | SyncBusyError | StoreError) and ledger_exists(context.settings):
            await tracker.record_error(describe_error(error))
        raise
