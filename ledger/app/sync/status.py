"""Read the status of syncs. The status is recorded by :mod:`ledger.app.sync.schedules`."""

import difflib
from collections.abc import Sequence

from ledger.app.context import Context, ledger_exists
from ledger.app.settings import SyncSettings
from ledger.core.errors import ConfigurationError, NotFoundError
from ledger.lifecycle.sync_status import SyncStatus


async def list_syncs(context: Context) -> Sequence[SyncStatus]:
    """Return the status of every source, scheduled or not, sorted by name."""
    ledger = await context.get_ledger()
    statuses = await ledger.syncs.list_all()  # A source that feeds several destinations has a status for each.
    known_names = {status.name for status in statuses}
    for entry in context.settings.sync:
        if not entry.name:
            label, code, error = entry.label, ConfigurationError.code, describe_missing_name(entry)
            statuses.append(SyncStatus(name=label, source=label, state="failing", error_code=code, error=error))
        elif entry.name not in known_names:
            statuses.append(SyncStatus(name=entry.name, source=entry.name, schedule=entry.schedule))
    return sorted(statuses, key=lambda status: status.name)


def describe_missing_name(entry: SyncSettings) -> str:
    """Return why an entry without a name is not scheduled, and what to do about it."""
    return (
        f"This sync is not scheduled, because its name cannot be read from {entry.config_file}. "
        "Run `apply-ledger doctor` on the worker's host, fix the problems that it reports, and restart the worker."
    )


async def get_sync(context: Context, name: str) -> SyncStatus:
    """Return the status of one sync, or raise ``NotFoundError``."""
    ledger = await context.get_ledger()
    if matches := await ledger.syncs.list_all(name):
        return matches[0]  # The scheduled one, if a source of this name has several destinations.
    statuses = await list_syncs(context)
    for status in statuses:
        if status.name == name:  # No worker has declared this entry yet.
            return status
    similar = [status.name for status in statuses if status.source == name]
    similar += difflib.get_close_matches(name, [status.name for status in statuses])
    advice = f"try '{similar[0]}', or list" if similar else "list"
    raise NotFoundError(f"There is no sync '{name}'.", next_action=f"{advice} the syncs with `apply-ledger status`")


async def list_syncs_needing_restart(context: Context) -> set[str]:
    """Return the names of the ``[[sync]]`` entries that nobody serves although a worker is running.

    A worker reads its settings only when it starts. The result is empty for a remote user, whose settings are not the
    worker's.
    """
    settings = context.settings
    if settings.server is not None or not settings.sync or not ledger_exists(settings):
        return set()
    ledger = await context.get_ledger()
    if not await ledger.workers.list_live():
        return set()
    names = {entry.name for entry in settings.sync if entry.name}
    for status in await ledger.syncs.list_all():
        if status.schedule and not status.is_unattended:
            names.discard(status.name)
    return names


def describe_unserved(name: str, *, is_remote: bool, needs_restart: bool) -> str:
    """Return the note about a schedule without a worker. A remote user cannot start a worker or forget a sync."""
    if is_remote:
        return "No worker runs this schedule. Ask the ledger's administrator to start one, or to retire the sync."
    if needs_restart:
        return (
            "No worker runs this schedule, because a worker reads the `[[sync]]` entries only when it starts. "
            "Restart `apply-ledger up` or `apply-ledger work`."
        )
    return (
        "No worker runs this schedule. Start `apply-ledger up` or `apply-ledger work`, "
        f"or retire the sync with `apply-ledger syncs forget {name}`."
    )
