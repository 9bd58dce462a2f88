"""Queries for approvals. They read events, because other roles can write to projections."""

from __future__ import annotations

import asyncio
from itertools import groupby

from ledger.approvals import Approval, fingerprint_parts, fold_approval, iter_changes
from ledger.plan.model import PlannedOperation
from ledger.store.log import parse_event
from ledger.store.plans import PlanQueries


class ApprovalQueries(PlanQueries):
    """The approval methods of ``Ledger``."""

    async def decide_plan(
        self, binding_id: int, run_id: str, kind: str, checksum: str, *, reason: str, token: str
    ) -> None:
        """Append a decision of this event kind in the name of the token's owner. An approval also queues the run."""
        action = f"decide on run {run_id}"
        await self._session.fetch_one("decide_plan", binding_id, run_id, kind, checksum, reason, token, action=action)

    async def get_approval(self, binding_id: int, run_id: str) -> Approval | None:
        """Return a run's request for approval, or None if it has none."""
        return next(iter(await self._read_approvals(binding_id, [run_id])), None)

    async def list_pending_approvals(self, binding_id: int, source: str | None = None) -> list[Approval]:
        """Return the plans that are waiting, or are approved and have not started, oldest first."""
        run_ids = await self._session.fetch_value("pending_approvals", binding_id, source)
        return [item for item in await self._read_approvals(binding_id, run_ids) if item.is_pending]

    async def list_rejections(self, binding_id: int, source: str | None = None) -> list[Approval]:
        """Return the rejected plans that have not been reopened, oldest first."""
        run_ids = await self._session.fetch_value("rejected_runs", binding_id, source)
        return [item for item in await self._read_approvals(binding_id, run_ids) if item.state == "rejected"]

    async def read_rejected_operations(self, binding_id: int, source: str) -> dict[str, Approval]:
        """Return the rejection of each write that a source may not repeat, by each of its fingerprints."""
        rejected: dict[str, Approval] = {}
        for rejection in await self.list_rejections(binding_id, source):
            checksum = rejection.request.plan_checksum
            lines = [line async for line in self.iter_plan_lines(checksum)]
            coverage = [line async for line in self.iter_coverage_lines(checksum) if b'"differences":' in line]
            rejected |= dict.fromkeys(await asyncio.to_thread(_fingerprint_writes, lines, coverage), rejection)
        return rejected

    async def _read_approvals(self, binding_id: int, run_ids: list[str]) -> list[Approval]:
        rows = await self._session.fetch_all("approval_events", binding_id, run_ids) if run_ids else []
        runs = groupby(rows, key=lambda row: row["run_id"])
        approvals = (fold_approval(map(parse_event, events)) for _, events in runs)
        return [approval for approval in approvals if approval]


def _fingerprint_writes(lines: list[bytes], coverage: list[bytes]) -> list[str]:
    operations = [PlannedOperation.model_validate_json(line) for line in lines]
    return [part for change in iter_changes(operations, coverage) for part in fingerprint_parts(*change)]
