"""Setting up a sync, and planning and applying it in one step (C50)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Literal, Unpack

from pydantic import BaseModel, ConfigDict

from consumers.writer.history import read_history
from ledger.app.commands import validate_command
from ledger.app.context import Context
from ledger.app.documents import DocumentSource
from ledger.app.ownership import OwnershipService
from ledger.app.plans import Plan, PlanArguments, Plans, Review
from ledger.app.queries.runs import Run
from ledger.app.runs import Runs
from ledger.app.tracking import mark_disposable, resolve_target, track_pass
from ledger.approvals.fingerprint import fingerprint_plan
from ledger.approvals.model import Approval
from ledger.events.commit import Policy
from ledger.plan import SavedPlan
from ledger.plan.errors import DeletesNotAllowedError
from ledger.plan.manifest import decode_manifest, parse_manifest
from ledger.plan.read import load_plan_artifact
from producers.config.starter import StarterSource, write_starter
from producers.errors import PlanRefusedError
from producers.runs.guards import count_snapshot_rows, require_no_rowcount_drop
from producers.runs.run_directory import write_rowcounts
from producers.runs.source_view import find_view_changes


class SyncResult(BaseModel):
    """The result of one pass, as ``sync --output json`` prints it.

    Attributes:
        outcome: ``unchanged`` if there was nothing new to write or record, ``declined`` if the plan was not
            confirmed, ``duplicate`` if approval of the same changes was already requested, and otherwise ``committed``.
        plan: The saved plan.
        run: The committed run, or the one with that request. Check its ``state``: a failed run raises no error.
    """

    model_config = ConfigDict(frozen=True)

    outcome: Literal["unchanged", "declined", "duplicate", "committed"]
    plan: Plan
    run: Run | None = None


class Syncs:
    """Sets up and runs syncs. Available as ``app.syncs``."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._plans = Plans(context)
        self._runs = Runs(context)

    def init(self, config_file: Path | str, *, source: StarterSource = "netbox") -> None:
        """Write a commented starting configuration.

        Raises:
            ConfigurationError: The file exists or cannot be written.
        """
        write_starter(Path(config_file), source)

    async def run(
        self,
        source: Path | str | DocumentSource,
        *,
        confirm: Callable[[Review], bool] | None = None,
        branch: str | None = None,
        source_settings: Mapping[str, str] | None = None,
        reason: str = "",
        actor: str | None = None,
        policy: Policy | None = None,
        wait_timeout: float | None = None,
        stop: asyncio.Event | None = None,
        detach: asyncio.Event | None = None,
        **arguments: Unpack[PlanArguments],
    ) -> SyncResult:
        """Plan and apply. A pass with nothing new sends no mutation and appends no event (H30).

        If there is something to apply, ``confirm`` receives the review and decides. Without it, the plan is applied.
        The other arguments and the errors are those of ``plans.create``, ``runs.commit`` and ``runs.wait``.
        """
        # Planning can take minutes, so report a missing reason first.
        await asyncio.to_thread(validate_command, self._context.settings, reason=reason, actor=actor)
        target = resolve_target(self._context, source, branch, source_settings)
        async with track_pass(self._context, target) as tracker:
            plan = await self._plans.create(
                source, branch=branch, source_settings=source_settings, apply_here=True, **arguments
            )
            review = await self._plans.review(plan.run)
            duplicate = await self._find_duplicate(plan, review.plan, policy)
            if duplicate or not await self.needs_commit(plan, review, policy or Policy()):
                mark_disposable(plan)
                await tracker.record(plan, succeeded=True)
                if duplicate is None:
                    return SyncResult(outcome="unchanged", plan=plan)
                if duplicate.state == "waiting":
                    return SyncResult(outcome="duplicate", plan=plan, run=await self._runs.get(duplicate.run_id))
                # It has been approved, and may need this process as its writer.
                run = await self._runs.wait(
                    duplicate.run_id, wait_timeout=wait_timeout, stop=stop, detach=detach, actor=actor
                )
                return SyncResult(outcome="duplicate", plan=plan, run=run)
            if confirm is not None and not confirm(review):
                return SyncResult(outcome="declined", plan=plan)
            receipt = await self._runs.commit(
                plan.run, expected_checksum=plan.plan_checksum, reason=reason, actor=actor, policy=policy, branch=branch
            )
            await tracker.record(plan)
        run = await self._runs.wait(receipt, wait_timeout=wait_timeout, stop=stop, detach=detach, actor=actor)
        return SyncResult(outcome="committed", plan=plan, run=run)

    async def needs_commit(self, plan: Plan, review: Review, policy: Policy) -> bool:
        """Return whether the plan of a pass has anything new to write or record, or supersedes a waiting plan.

        Raises:
            DeletesNotAllowedError: The plan executes deletes, and the policy does not allow that.
        """
        if await self._find_duplicate(plan, review.plan, policy):
            return False
        rivals = [
            item for item in await self._list_pending(review.plan) if item.yields_to(has_changes=plan.has_changes)
        ]
        if not (plan.needs_apply or rivals) and await self._is_recorded(review.plan):
            write_rowcounts(plan.run_dir.parent, count_snapshot_rows(review.plan.manifest.source_snapshot))
            return False
        if plan.deletes_count and not policy.allow_deletes:
            raise DeletesNotAllowedError(plan.run, plan.deletes_count)
        for rival in rivals:
            self._context.reporter.info(f"This plan supersedes the request for approval of run {rival.run_id}.")
        return True

    async def _list_pending(self, saved: SavedPlan) -> list[Approval]:
        ledger, binding = await self._context.get_ledger(), saved.manifest.destination_binding
        row = await ledger.get_binding(binding) if binding else None
        return await ledger.list_pending_approvals(row.id, saved.manifest.source) if row else []

    async def _find_duplicate(self, plan: Plan, saved: SavedPlan, policy: Policy | None) -> Approval | None:
        """Return the pending request that this plan would repeat."""
        if not plan.needs_approval(policy) or not (pending := await self._list_pending(saved)):
            return None
        fingerprint = await asyncio.to_thread(lambda: fingerprint_plan(load_plan_artifact(plan.run_dir)))
        return next((item for item in pending if item.covers(fingerprint)), None)

    async def _is_recorded(self, plan: SavedPlan) -> bool:
        """Return whether a plan without writes adds nothing to the last applied run of its source.

        Recorded deletes are not executed, so every later plan repeats them under the same operation ids.
        """
        ledger = await self._context.get_ledger()
        binding, source = plan.manifest.destination_binding, plan.manifest.source
        if binding and await OwnershipService(self._context).has_unrecorded_policy(binding):
            return False
        row = await ledger.get_binding(binding) if binding else None
        stored = await ledger.get_baseline_manifest(row.id, source) if row and source else None
        if row is None or stored is None:
            return not plan.operations
        if plan.manifest.prune and source:  # A confirmation must be recorded, or the next pass would ask again.
            history = await ledger.list_manifests(row.id, source)
            if find_view_changes(plan.manifest.source_view or {}, history):
                return False
        previous = parse_manifest(decode_manifest(stored))
        try:
            require_no_rowcount_drop(
                count_snapshot_rows(plan.manifest.source_snapshot), count_snapshot_rows(previous.source_snapshot)
            )
        except PlanRefusedError:  # An allowed drop must become the baseline, or the next pass would be refused.
            return False
        if not plan.operations:
            return True
        outcomes = await read_history(previous.run_id, ledger.iter_events(row.id, run_id=previous.run_id))
        return all(outcomes.has_success(operation.operation_id) for operation in plan.operations)
