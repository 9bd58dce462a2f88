"""Listing, controlling and running scheduled syncs."""

from __future__ import annotations

import asyncio
import difflib
import re
import shlex
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

from ledger.app.commands import validate_command
from ledger.app.context import Context
from ledger.app.documents import DocumentSource
from ledger.app.settings import SyncSettings
from ledger.app.submit import Submitter, get_current_user
from ledger.app.tracking import PassTracker, describe_error, mark_disposable, resolve_target
from ledger.core.errors import ApplyLedgerError, ConfigurationError, NotFoundError
from ledger.events.commit import Policy
from ledger.store.syncs import SyncAction, SyncStatus, SyncTarget
from producers.errors import SyncBusyError

__all__ = ["Schedules", "SyncStatus"]

ACTOR = "scheduler"
MIN_BACKOFF, MAX_BACKOFF = 300, 6 * 3600
"""Seconds before a plan that has failed twice is committed again. The time doubles with each further failure."""
_GUARD_OPTION = re.compile("--(allow-rowcount-drop|confirm-)")


class Schedules:
    """Shows the status of syncs and controls their schedules. Available as ``app.schedules``.

    Methods raise ``NotFoundError`` for an unknown name, and ``ConfigurationError`` if the sync has no schedule.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._entries = {entry.name: entry for entry in context.settings.sync}

    async def list(self) -> Sequence[SyncStatus]:
        """Return the status of every source, scheduled or not, sorted by name."""
        stored = await (await self._context.get_ledger()).list_syncs()
        new = self._entries.keys() - {status.name for status in stored}
        stored += [SyncStatus(name=name, source=name, schedule=self._entries[name].schedule) for name in new]
        return sorted(stored, key=lambda status: status.name)

    async def trigger(self, name: str, *, retry: bool = True) -> SyncStatus:
        """Ask for a pass. Any number of triggers during a pass cause one more.

        With ``retry``, a plan that keeps failing is committed without further delay.

        Raises:
            ConfigurationError: The sync is paused.
        """
        return await self._control(name, "retry" if retry else "trigger")

    async def pause(self, name: str, *, reason: str = "", actor: str | None = None) -> SyncStatus:
        """Stop scheduling a sync. A pass that is planning commits nothing, but a committed run continues."""
        await asyncio.to_thread(validate_command, self._context.settings, reason=reason, actor=actor)
        return await self._control(name, "pause", actor or get_current_user(), reason)

    async def unpause(self, name: str) -> SyncStatus:
        """Schedule a sync again. If it has missed any passes, one starts now."""
        return await self._control(name, "unpause")

    async def forget(self, name: str) -> None:
        """Remove a retired sync from lists and alerts, until it runs again. Its runs stay in the ledger."""
        if name in self._entries:
            raise _build_state_error(name, "still in the settings", "remove its [[sync]] and restart the workers")
        await self._get(name)
        await (await self._context.get_ledger()).control_schedule(name, "forget")

    async def declare(self, entry: SyncSettings) -> SyncStatus:
        """Store a ``[[sync]]`` entry. An unreadable configuration makes it fail without affecting the others."""
        ledger, problem = await self._context.get_ledger(), None
        try:
            target = await asyncio.to_thread(resolve_target, self._context, _get_source(entry), entry.branch)
        except ApplyLedgerError as error:
            target, problem = SyncTarget(entry.name), describe_error(error)
        cron = f"{entry.schedule} {entry.timezone or ''}".strip()
        await ledger.declare_schedule(entry.name, target, cron, entry.get_next_pass(datetime.now(UTC)))
        if problem:
            await self.record_error(entry.name, problem)
        return await self._get(entry.name)

    async def record_error(self, name: str, message: str) -> None:
        """Record that a scheduled pass failed."""
        await self._build_tracker(await self._get(name)).record_error(message)

    async def run_pass(self, entry: SyncSettings) -> bool:
        """Plan a scheduled sync, commit the plan if necessary, and record the result. A writer applies the plan.

        The caller must hold the sync's lease. Return False if the source was busy and the pass must be repeated.
        """
        tracker = self._build_tracker(await self.declare(entry))
        try:
            await self._require_own_source(entry.name, tracker.target)
            return await self._plan_and_commit(entry, tracker)
        except SyncBusyError:
            return False
        except ApplyLedgerError as error:
            await tracker.record_error(_describe_failure(entry, error))
            return True

    async def _plan_and_commit(self, entry: SyncSettings, tracker: PassTracker) -> bool:
        from ledger.app.plans import Plans
        from ledger.app.sync import Syncs

        plans = Plans(self._context)
        policy = Policy(
            on_unknown="converge", allow_deletes=True, require_approval="deletes" if entry.approve_deletes else None
        )
        plan = await plans.create(
            _get_source(entry), branch=entry.branch, prune=entry.prune, continue_on_error=entry.continue_on_error
        )
        mark_disposable(plan, approve_deletes=entry.approve_deletes)
        needs_commit = await Syncs(self._context).needs_commit(plan, await plans.review(plan.run), policy)
        # A revert pauses the sync before its first write. One that starts after this check makes the plan stale.
        status = await self._get(entry.name)
        if status.paused or status.applying:
            return False
        if needs_commit and not await self._is_backing_off(entry.name, plan.plan_checksum):
            await Submitter(self._context, remote=True).commit(
                plan.run,
                expected_checksum=plan.plan_checksum,
                actor=ACTOR,
                reason=f"Scheduled sync '{entry.name}'",
                policy=policy,
                authenticated=True,
            )
        await tracker.record(plan, succeeded=not needs_commit)
        return True

    async def _is_backing_off(self, name: str, checksum: str) -> bool:
        failures, age = await (await self._context.get_ledger()).count_plan_failures(name, checksum)
        return failures >= 2 and age < min(MIN_BACKOFF << (failures - 2), MAX_BACKOFF)

    async def _require_own_source(self, name: str, target: SyncTarget) -> None:
        """Refuse two entries for one source, which would prune each other's objects."""
        for other in await self.list():
            if other.name in self._entries.keys() - {name} and (other.source, other.url, other.branch) == target:
                raise _build_state_error(name, f"the same source as '{other.name}'", "rename one configuration")

    async def _control(self, name: str, action: SyncAction, by: str = "", reason: str = "") -> SyncStatus:
        ledger = await self._context.get_ledger()
        if name in self._entries and await ledger.read_schedule_clock(name) is None:
            await self.declare(self._entries[name])
        status = await self._get(name)
        if status.schedule is None:
            raise _build_state_error(name, "not scheduled", "add a [[sync]] to the settings of `apply-ledger work`")
        if status.paused and action in ("trigger", "retry"):
            raise _build_state_error(name, "paused", f"run `apply-ledger syncs unpause {name}`")
        await ledger.control_schedule(name, action, by, reason)
        return await self._get(name)

    async def _get(self, name: str) -> SyncStatus:
        if matches := await (await self._context.get_ledger()).list_syncs(name):
            return matches[0]
        statuses = await self.list()
        similar = difflib.get_close_matches(name, [status.name for status in statuses], n=1)
        similar = [status.name for status in statuses if status.source == name] or similar
        advice = f"try '{similar[0]}', or list" if similar else "list"
        raise NotFoundError(
            f"Sync '{name}' does not exist.", next_action=f"{advice} the syncs with `apply-ledger syncs`"
        )

    def _build_tracker(self, status: SyncStatus) -> PassTracker:
        return PassTracker(self._context, SyncTarget(status.source, status.url, status.branch))


def _get_source(entry: SyncSettings) -> Path | DocumentSource:
    return entry.config_file or DocumentSource(str(entry.document), entry.name, entry.url)


def _describe_failure(entry: SyncSettings, error: ApplyLedgerError) -> str:
    """Describe a failed pass. If a guard asks for an option, add the command that repeats the pass by hand."""
    text = describe_error(error)
    if entry.config_file is None or not _GUARD_OPTION.search(text):
        return text
    command = ["apply-ledger", "sync", "--config-file", str(entry.config_file)]
    command += ["--branch", entry.branch] if entry.branch else []
    command += ["--prune", "--allow-deletes"] if entry.prune else []
    command += ["--continue-on-error"] if entry.continue_on_error else []
    return f"{text} Add the option to `{shlex.join(command)}`, and run that once."


def _build_state_error(name: str, state: str, next_action: str) -> ConfigurationError:
    return ConfigurationError(
        f"Sync '{name}' is {state}.",
        checked=f"sync {name}",
        expected="a state that allows the request",
        found=state,
        next_action=next_action,
    )
