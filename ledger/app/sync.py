"""One pass of a sync: plan, confirm, commit and wait."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Literal

from pydantic import BaseModel, ConfigDict

from consumers.writer.history import read_history
from ledger.app.context import Context, ledger_exists
from ledger.app.destinations import Target
from ledger.app.inputs import ResolvedSource, Source, resolve_source
from ledger.app.passes import describe_error, get_sync_target, mark_disposable, record_failure, record_pass
from ledger.app.planning import plan_source
from ledger.app.plans import Plan, Review, review_plan
from ledger.app.policy import has_unrecorded_policy
from ledger.app.runs import WaitOptions, get_run, wait_for_run
from ledger.app.submit import commit_plan, validate_reason
from ledger.approvals import Approval, fingerprint_plan
from ledger.core.errors import ApplyLedgerError, UsageError
from ledger.events.commit import Policy
from ledger.plan import SavedPlan
from ledger.plan.errors import DeletesNotAllowedError
from ledger.plan.manifest import decode_manifest, parse_manifest
from ledger.plan.read import load_plan_artifact
from ledger.projections.run import Run
from ledger.store.errors import StoreError
from producers.errors import PlanRefusedError, SyncBusyError
from producers.planner.fingerprints import find_changed_fingerprints
from producers.planner.request import PlanOptions
from producers.planner.row_counts import count_snapshot_rows, require_no_rowcount_drop
from producers.run_directory import write_rowcounts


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


async def run_sync(
    context: Context,
    source: Source,
    options: PlanOptions = PlanOptions(),
    *,
    confirm: Callable[[Review], bool] | None = None,
    reason: str = "",
    policy: Policy = Policy(),
    wait: WaitOptions = WaitOptions(),
) -> SyncResult:
    """Plan and apply. A pass with nothing new sends no mutation and appends no event.

    If there is something to apply, ``confirm`` receives the review and decides. Without it, the plan is applied. The
    other arguments and the errors are those of ``create_plan``, ``commit_plan`` and ``wait_for_run``.
    """
    validate_reason(context, reason)  # Planning can take minutes, so report a missing reason first.
    resolved = resolve_source(context.settings, source)
    status_key = get_sync_target(resolved)
    try:
        plan = await plan_source(context, resolved, options, apply_here=True)
        review = await review_plan(context, plan.run)
        duplicate = await _find_duplicate(context, resolved, plan, policy)
        if not await needs_commit(context, resolved, plan, review.plan, policy):
            mark_disposable(plan)
            await record_pass(context, status_key, plan, succeeded=True)
            if duplicate is None:
                return SyncResult(outcome="unchanged", plan=plan)
            return SyncResult(outcome="duplicate", plan=plan, run=await _follow_request(context, duplicate, wait))
        if confirm is not None and not confirm(review):
            return SyncResult(outcome="declined", plan=plan)
        receipt = await commit_plan(
            context,
            plan.run,
            expected_checksum=plan.plan_checksum,
            reason=reason,
            policy=policy,
            target=Target(status_key.url, status_key.branch),
        )
        await record_pass(context, status_key, plan, succeeded=False)
    except (UsageError, SyncBusyError, StoreError):
        raise  # These say nothing about the health of the sync.
    except ApplyLedgerError as error:
        if ledger_exists(context.settings):
            await record_failure(context, status_key, describe_error(error))
        raise
    return SyncResult(outcome="committed", plan=plan, run=await wait_for_run(context, receipt, wait))


async def needs_commit(context: Context, source: ResolvedSource, plan: Plan, saved: SavedPlan, policy: Policy) -> bool:
    """Return whether the plan of a pass has anything new to write or record, or supersedes a waiting plan.

    If the source is in sync, its row counts are also saved as the local baseline for the next plan.

    Raises:
        DeletesNotAllowedError: The plan executes deletes, and the policy does not allow that.
    """
    if await _find_duplicate(context, source, plan, policy):
        return False
    pending = await _list_pending(context, source)
    superseded = [request for request in pending if request.yields_to(has_changes=plan.has_changes)]
    if not plan.needs_apply and not superseded and await _is_recorded(context, source, saved):
        write_rowcounts(plan.run_dir.parent, count_snapshot_rows(saved.manifest.source_snapshot))
        return False
    if plan.deletes_count and not policy.allow_deletes:
        raise DeletesNotAllowedError(plan.run, plan.deletes_count)
    for request in superseded:
        context.reporter.info(f"This plan supersedes the request for approval of run {request.run_id}.")
    return True


async def _list_pending(context: Context, source: ResolvedSource) -> list[Approval]:
    ledger = await context.get_ledger()
    row = await ledger.get_binding(source.destination.binding)
    return await ledger.list_pending_approvals(row.id, source.name) if row else []


async def _find_duplicate(context: Context, source: ResolvedSource, plan: Plan, policy: Policy) -> Approval | None:
    """Return the pending request for approval that this plan would repeat."""
    if not plan.needs_approval(policy):
        return None
    pending = await _list_pending(context, source)
    if not pending:
        return None
    fingerprint = await asyncio.to_thread(lambda: fingerprint_plan(load_plan_artifact(plan.run_dir)))
    return next((request for request in pending if request.covers(fingerprint)), None)


async def _follow_request(context: Context, request: Approval, wait: WaitOptions) -> Run:
    if request.state == "waiting":
        return await get_run(context, request.run_id)
    # It has been approved, and may need this process as its writer.
    return await wait_for_run(context, request.run_id, wait)


async def _is_recorded(context: Context, source: ResolvedSource, plan: SavedPlan) -> bool:
    """Return whether a plan without writes adds nothing to the last applied run of its source."""
    if await has_unrecorded_policy(context, source.destination):
        return False
    ledger = await context.get_ledger()
    row = await ledger.get_binding(source.destination.binding)
    stored = await ledger.get_baseline_manifest(row.id, source.name) if row else None
    if row is None or stored is None:
        return not plan.operations
    if plan.manifest.prune:  # A confirmation must be recorded, or the next pass would ask again.
        history = await ledger.list_manifests(row.id, source.name)
        if find_changed_fingerprints(plan.manifest.source_fingerprints or {}, history):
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
    # Recorded deletes are not executed, so every later plan repeats them under the same operation ids.
    outcomes = await read_history(previous.run_id, ledger.iter_events(row.id, run_id=previous.run_id))
    return all(outcomes.has_success(operation.operation_id) for operation in plan.operations)
