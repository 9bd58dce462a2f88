"""Scheduled syncs: their status, their control, and the scheduler that runs their passes.

A worker leases a due sync in the database and runs its pass in a child process, so that a slow source delays nothing
else (ADR 0033). That process only plans, commits and waits. The destination's writer applies the plans.
"""

from __future__ import annotations

import asyncio
import difflib
import os
import pickle
import signal
import sys
import time
import uuid
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from typing import cast

import structlog

from ledger.app.context import Context
from ledger.app.inputs import ResolvedSource, get_scheduled_source, resolve_source
from ledger.app.passes import (
    describe_error,
    get_sync_target,
    list_run_ages,
    record_failure,
    remove_old_runs,
)
from ledger.app.runs import WaitOptions
from ledger.app.settings import Settings, SyncSettings
from ledger.app.submit import validate_reason
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import ApplyLedgerError, ConflictError, NotFoundError
from ledger.core.telemetry import configure_logging, export_spans
from ledger.events.commit import Policy
from ledger.store.syncs import SyncAction, SyncStatus, SyncTarget
from producers.errors import SyncBusyError
from producers.planner.request import PlanOptions

_log = structlog.get_logger(__name__)

ACTOR = "scheduler"
MAX_LEASE_TTL = 30.0
POLL_INTERVAL = 1.0
RETENTION_INTERVAL = 3600.0

_STATUSES_TO_REPEAT = (os.EX_TEMPFAIL, -signal.SIGALRM, -signal.SIGTERM)
"""Exit statuses of a pass that found its source busy, lost its lease or was shut down."""


# Status and control. These raise NotFoundError for an unknown name, and ConflictError if the sync has no schedule.


async def list_syncs(context: Context) -> Sequence[SyncStatus]:
    """Return the status of every source, scheduled or not, sorted by name."""
    ledger = await context.get_ledger()
    statuses = await ledger.list_syncs()  # A source that feeds several destinations has a status for each.
    known_names = {status.name for status in statuses}
    for entry in context.settings.sync:
        if entry.name not in known_names:
            statuses.append(SyncStatus(name=entry.name, source=entry.name, schedule=entry.schedule))
    return sorted(statuses, key=lambda status: status.name)


async def trigger_sync(context: Context, name: str, *, retry: bool = True) -> SyncStatus:
    """Ask for a pass of a sync that is not paused. Any number of triggers during a pass cause one more.

    With ``retry``, the writes that are backing off are tried without further delay.
    """
    return await _control(context, name, "retry" if retry else "trigger")


async def pause_sync(context: Context, name: str, *, reason: str = "") -> SyncStatus:
    """Stop scheduling a sync. A pass that is planning commits nothing, but a committed run continues."""
    validate_reason(context, reason)
    return await _control(context, name, "pause", context.actor, reason)


async def unpause_sync(context: Context, name: str) -> SyncStatus:
    """Schedule a sync again. If it has missed any passes, one starts now."""
    return await _control(context, name, "unpause")


async def forget_sync(context: Context, name: str) -> None:
    """Remove a retired sync from lists and alerts, until it runs again. Its runs stay in the ledger."""
    if context.settings.find_sync(name):
        raise ConflictError(
            f"Sync '{name}' is still in the settings.", next_action="remove its [[sync]] and restart the workers"
        )
    await get_sync(context, name)  # Raises if the name is unknown.
    ledger = await context.get_ledger()
    await ledger.control_schedule(name, "forget")


async def declare_sync(context: Context, entry: SyncSettings) -> SyncStatus:
    """Store a ``[[sync]]`` entry. An unreadable configuration makes it fail without affecting the others."""
    await _declare(context, entry)
    return await get_sync(context, entry.name)


async def record_sync_error(context: Context, name: str, message: str) -> None:
    """Record that a scheduled pass failed."""
    status = await get_sync(context, name)
    await record_failure(context, SyncTarget(status.source, status.url, status.branch), message)


async def _declare(context: Context, entry: SyncSettings) -> ResolvedSource | None:
    """Store an entry and return its source. If that cannot be loaded, record the error and return None."""
    ledger = await context.get_ledger()
    cron = f"{entry.schedule} {entry.timezone or ''}".strip()
    next_pass = entry.get_next_pass(datetime.now(UTC))
    try:
        source = await asyncio.to_thread(resolve_source, context.settings, get_scheduled_source(entry))
    except ApplyLedgerError as error:
        await ledger.declare_schedule(
            entry.name, SyncTarget(entry.name), cron, next_pass, approve_deletes=entry.approve_deletes
        )
        await record_sync_error(context, entry.name, describe_error(error))
        return None
    await ledger.declare_schedule(
        entry.name, get_sync_target(source), cron, next_pass, approve_deletes=entry.approve_deletes
    )
    return source


async def _control(context: Context, name: str, action: SyncAction, actor: str = "", reason: str = "") -> SyncStatus:
    ledger = await context.get_ledger()
    entry = context.settings.find_sync(name)
    if entry is not None and await ledger.read_schedule_clock(name) is None:  # No worker has declared it yet.
        await _declare(context, entry)
    status = await get_sync(context, name)
    if status.schedule is None:
        raise ConflictError(
            f"Sync '{name}' is not scheduled.", next_action="add a [[sync]] to the settings of `apply-ledger work`"
        )
    if status.paused and action in ("trigger", "retry"):
        raise ConflictError(f"Sync '{name}' is paused.", next_action=f"run `apply-ledger syncs unpause {name}`")
    await ledger.control_schedule(name, action, actor, reason)
    return await get_sync(context, name)


async def get_sync(context: Context, name: str) -> SyncStatus:
    """Return the status of one sync."""
    ledger = await context.get_ledger()
    if matches := await ledger.list_syncs(name):
        return matches[0]
    statuses = await list_syncs(context)
    for status in statuses:
        if status.name == name:  # No worker has declared this entry yet.
            return status
    similar = [status.name for status in statuses if status.source == name]
    similar += difflib.get_close_matches(name, [status.name for status in statuses])
    advice = f"try '{similar[0]}', or list" if similar else "list"
    raise NotFoundError(f"There is no sync '{name}'.", next_action=f"{advice} the syncs with `apply-ledger syncs`")


# One pass


async def run_pass(context: Context, entry: SyncSettings, wait: WaitOptions = WaitOptions()) -> bool:
    """Run one pass of a scheduled sync in this process, and record the result, also if it is an error.

    The caller must hold the sync's lease. Return False if the source was busy or paused, and the pass must be repeated.
    """
    from ledger.app.sync import Pass  # Only the child process needs the planner.

    source = await _declare(context, entry)
    if source is None:
        return True

    async def may_commit() -> bool:
        # A revert pauses the sync before its first write. One that starts after this check makes the plan stale.
        status = await get_sync(context, entry.name)
        return not (status.paused or status.applying)

    scheduled = Pass(
        context,
        source,
        PlanOptions(prune=entry.prune, continue_on_error=entry.continue_on_error),
        committer=context.on_behalf_of(ACTOR, authenticated=True),
        reason=f"Scheduled sync '{entry.name}'",
        policy=Policy(on_unknown="converge", deliver=entry.deliver),
        wait=wait,
        may_commit=may_commit,
    )
    try:
        await _require_own_source(context, entry.name, get_sync_target(source))
        result = await scheduled.run()
    except SyncBusyError:
        return False
    except ApplyLedgerError as error:
        await record_failure(context, get_sync_target(source), describe_error(error))
        return True
    return result.outcome != "declined"


async def _require_own_source(context: Context, name: str, target: SyncTarget) -> None:
    """Refuse two entries for one source, which would prune each other's objects."""
    ledger = await context.get_ledger()
    for other in await ledger.list_schedule_names(target):
        if other != name and context.settings.find_sync(other) is not None:
            raise ConflictError(
                f"Sync '{name}' has the same source as '{other}'.", next_action="rename one configuration"
            )


# The scheduler


class Scheduler:
    """Runs the ``[[sync]]`` entries of one worker."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._ttl = min(context.settings.writer.lease_ttl, MAX_LEASE_TTL)  # Seconds for which a pass is leased.

    def build_tasks(self) -> dict[str, Callable[[asyncio.Event], Coroutine[None, None, None]]]:
        """Return the scheduler's tasks by name. Each runs until the event that it receives is set."""
        syncs = {f"sync {entry.name}": partial(self._serve, entry) for entry in self._context.settings.sync}
        return {**syncs, "retention": self._enforce_retention}

    async def _serve(self, entry: SyncSettings, stop: asyncio.Event) -> None:
        ledger = await self._context.get_ledger()
        status = await declare_sync(self._context, entry)
        paused = " (paused)" if status.paused else ""
        self._context.reporter.info(f"Scheduling {entry.name} at '{status.schedule}'{paused}")
        await self._log_failure(entry)
        while not stop.is_set():
            holder = uuid.uuid4().hex
            claimed_at = time.monotonic()  # Taken before the claim, so that the lease cannot end earlier than assumed.
            now = await ledger.read_schedule_clock(entry.name)  # The database's clock, on which all workers agree.
            if now is None:  # Somebody has made the ledger forget this sync.
                await declare_sync(self._context, entry)
            elif await ledger.claim_pass(entry.name, holder, self._ttl, entry.get_next_pass(now)):
                finished = await self._supervise_pass(entry, holder, claimed_at, stop)
                await ledger.release_pass(entry.name, holder, repeat=not finished)
                await self._log_failure(entry)
                _log.info("pass ended", sync=entry.name, seconds=round(time.monotonic() - claimed_at, 1))
            await wait_unless_stopped(stop, POLL_INTERVAL)

    async def _log_failure(self, entry: SyncSettings) -> None:
        ledger = await self._context.get_ledger()
        for status in await ledger.list_syncs(entry.name):
            if status.error:
                _log.warning("sync is failing", sync=entry.name, error=status.error)

    async def _supervise_pass(self, entry: SyncSettings, holder: str, claimed_at: float, stop: asyncio.Event) -> bool:
        """Run a claimed pass. Return True if its result or error is recorded, and False if it must be repeated."""
        try:
            async with asyncio.timeout(entry.timeout):
                code = await self._run_process(entry, holder, claimed_at, stop)
        except TimeoutError:
            status = await get_sync(self._context, entry.name)
            if status.applying:  # A long run is no failure. The pass is repeated when it has ended.
                return False
            error = f"The pass did not end within {entry.timeout:g} s. Check the source, or raise the sync's timeout."
        except OSError as exc:
            error = f"The pass could not start: {exc.strerror}. Check the worker's resource limits."
        else:
            if code == os.EX_OK:
                return True
            if code in _STATUSES_TO_REPEAT:
                return False
            error = f"The pass ended unexpectedly with status {code}. Check the worker's log and memory limit."
        await record_sync_error(self._context, entry.name, error)
        return True

    async def _run_process(self, entry: SyncSettings, holder: str, renewed_at: float, stop: asyncio.Event) -> int:
        """Renew the lease while the child process runs, and return its exit status.

        The child reads its job from the first line of stdin. Each further line is a monotonic deadline, shortly before
        the lease expires, at which it ends itself unless a later one has arrived.
        """
        ledger = await self._context.get_ledger()
        job = pickle.dumps(partial(_run_job, self._context.settings, entry))
        command = (sys.executable, "-Pm", "ledger.app.pass_process", entry.name)  # The name is only for `ps`.
        process = await asyncio.create_subprocess_exec(*command, stdin=asyncio.subprocess.PIPE, start_new_session=True)
        pipe = cast("asyncio.StreamWriter", process.stdin)
        exited = asyncio.create_task(process.wait())
        stopped = asyncio.create_task(stop.wait())
        try:
            pipe.write(f"{job.hex()}\n".encode())
            while True:
                deadline = renewed_at + self._ttl * 0.9
                renewal_interval = self._ttl / 6
                pipe.write(f"{deadline}\n".encode())
                await asyncio.wait([exited, stopped], timeout=renewal_interval, return_when=asyncio.FIRST_COMPLETED)
                if exited.done():
                    return exited.result()
                renewed_at = time.monotonic()
                if stop.is_set() or not await ledger.renew_pass(entry.name, holder, self._ttl):
                    return os.EX_TEMPFAIL
        finally:
            stopped.cancel()
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # A pass never writes to the destination.
            pipe.close()
            await exited

    async def _enforce_retention(self, stop: asyncio.Event) -> None:
        """Remove the expired runs of all sources, including those that only use ``plan`` and ``apply``."""
        settings = self._context.settings
        while not stop.is_set():
            with suppress(OSError):  # A worker that reads plans from a bucket may have no such folder.
                for source in await asyncio.to_thread(os.listdir, settings.cache_dir):
                    ages = await asyncio.to_thread(list_run_ages, settings.cache_dir / source)
                    if any(age > settings.retention_days for age in ages.values()):
                        await remove_old_runs(self._context, source)
            await wait_unless_stopped(stop, RETENTION_INTERVAL)


def _run_job(settings: Settings, entry: SyncSettings) -> int:
    """Run a pass in the child process, with the settings that its worker started with."""

    async def run() -> bool:
        async with Context.open(settings) as context:
            # This process can be killed at any time, so it must not become the writer.
            return await run_pass(context, entry, WaitOptions(may_write=False))

    configure_logging(settings.log_level)
    structlog.contextvars.bind_contextvars(sync=entry.name)
    with export_spans():
        return os.EX_OK if asyncio.run(run()) else os.EX_TEMPFAIL
