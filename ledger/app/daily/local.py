"""The daily commands of a process that has a database login."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from uuid import UUID

from pydantic import SecretStr

from ledger.app.context import Context
from ledger.app.destinations import Target
from ledger.app.reports.bindings import BindingView, list_bindings
from ledger.app.reports.conflicts import ConflictView, find_conflicts
from ledger.app.reports.drift import DriftView, check_drift
from ledger.app.reports.history import HistoryReader, blame, select_history
from ledger.app.runs.decisions import (
    approve_plan,
    reject_plan,
)
from ledger.app.runs.execution import find_waitable_run, list_runs
from ledger.app.runs.submit import Receipt, resume_run, stop_run
from ledger.app.sync import schedules
from ledger.audit.bounds import Bound
from ledger.audit.changes import ChangeFilter
from ledger.audit.history import Blame
from ledger.audit.lookup import Identity
from ledger.events.commit import PolicyChanges
from ledger.lifecycle.approvals import Approval, Decision
from ledger.lifecycle.run import Run
from ledger.store.syncs import SyncStatus
from producers.planner.result import Plan


@dataclass(frozen=True, slots=True)
class LocalDailyBackend:
    """Implements ``DailyBackend`` with the use cases that the routes of the API call too."""

    context: Context

    # Syncs

    async def list_syncs(self) -> Sequence[SyncStatus]:
        return await schedules.list_syncs(self.context)

    async def get_sync(self, name: str) -> SyncStatus:
        return await schedules.get_sync(self.context, name)

    async def trigger_sync(self, name: str) -> None:
        await schedules.trigger_sync(self.context, name)

    async def pause_sync(self, name: str, reason: str) -> None:
        await schedules.pause_sync(self.context, name, reason=reason)

    async def unpause_sync(self, name: str) -> None:
        await schedules.unpause_sync(self.context, name)

    # Runs

    async def list_bindings(self) -> Sequence[BindingView]:
        return await list_bindings(await self.context.get_existing_ledger())

    async def list_runs(self, limit: int | None) -> Sequence[Run]:
        return await list_runs(self.context, limit=limit)

    async def count_runs(self) -> int:
        ledger = await self.context.get_existing_ledger()
        return await ledger.count_runs()

    async def stop(self, run: str, *, reason: str, target: Target, command_id: UUID | None = None) -> Receipt:
        return await stop_run(self.context, run, reason=reason, target=target, command_id=command_id)

    async def resume(
        self, run: str, *, reason: str, policy: PolicyChanges, target: Target, command_id: UUID | None = None
    ) -> Receipt:
        return await resume_run(self.context, run, reason=reason, policy=policy, target=target, command_id=command_id)

    async def find_waitable_run(self, run: str, target: Target) -> Receipt | None:
        return await find_waitable_run(self.context, run, target)

    async def plan_revert(self, run: str, target: Target) -> Plan:
        from ledger.app.planning.revert import plan_revert  # The planner is slow to import.

        return await plan_revert(self.context, run, target)

    # Decisions

    async def approve(
        self,
        run: str,
        *,
        reason: str,
        expected_checksum: str | None,
        target: Target,
        confirm_lift: Callable[[Decision], bool],
        token: SecretStr | None = None,
    ) -> Approval:
        return await approve_plan(
            self.context,
            run,
            reason=reason,
            token=token,
            expected_checksum=expected_checksum,
            target=target,
            confirm_lift=confirm_lift,
        )

    async def reject(
        self,
        run: str,
        *,
        reason: str,
        only: Sequence[str],
        expected_checksum: str | None,
        target: Target,
        token: SecretStr | None = None,
    ) -> Approval:
        return await reject_plan(
            self.context, run, reason=reason, only=only, token=token, expected_checksum=expected_checksum, target=target
        )

    # Reports

    async def select_history(self, where: ChangeFilter, *, url: str | None, branch: str | None) -> HistoryReader:
        return await select_history(self.context, where, url=url, branch=branch)

    async def blame(
        self, terms: Sequence[str | Identity], *, url: str | None, branch: str | None, at: Bound | None
    ) -> list[Blame]:
        return await blame(self.context, *terms, url=url, branch=branch, at=at)

    async def find_conflicts(self, *, url: str | None, branch: str | None, resolved: bool) -> list[ConflictView]:
        return await find_conflicts(self.context, url=url, branch=branch, resolved=resolved)

    async def check_drift(self, target: Target, kind: str | None) -> list[DriftView]:
        return await check_drift(self.context, target, kind=kind)
