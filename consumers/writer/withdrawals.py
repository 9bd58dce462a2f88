"""End the waiting and the rejected changes that a source no longer asks for. A later plan *withdraws* them."""

import asyncio
from operator import attrgetter

from consumers.writer.lease import LeaseKeeper
from consumers.writer.narrowing import narrow_request
from ledger.events.bodies.approvals import PlanSuperseded, RejectionWithdrawn
from ledger.lifecycle.approvals import Approval
from ledger.plan.ids import TargetId
from ledger.plan.manifest import PlanManifest
from ledger.store.approvals import ApprovalQueries
from ledger.store.ledger import Ledger


async def record_withdrawals(ledger: Ledger, keeper: LeaseKeeper, manifest: PlanManifest, source: str) -> None:
    """Take the changes in ``manifest.withdraws`` out of the requests and rejections of a source. Retrying is safe."""
    if not manifest.withdraws:
        return
    transfers = await ledger.sources.read_transfers(keeper.lease.binding_id)
    for run_id, withdrawn in manifest.withdraws.items():
        approval = await ledger.approvals.get(keeper.lease.binding_id, run_id)
        # A pass cannot withdraw a revert, or another source's changes.
        if approval is None or approval.request.reverts is not None:
            continue
        targets = set(map(TargetId, withdrawn))
        if source == approval.list_sources(transfers)[-1]:
            await _withdraw_from_rejection(ledger.approvals, keeper, approval, targets, manifest.run_id)
        if source == approval.request.source:
            await _withdraw_from_request(ledger, keeper, approval, targets, manifest.run_id)


async def supersede_lapsed_reverts(
    approvals: ApprovalQueries, keeper: LeaseKeeper, manifest: PlanManifest, source: str, max_deletes: int
) -> None:
    """Supersede an earlier revert of the same run, if that revert waits because ``max_deletes`` used to be lower.

    Passes never withdraw reverts, so the new revert has to replace the earlier revert itself.
    """
    if manifest.reverts is None:
        return
    for approval in await approvals.list_pending(keeper.lease.binding_id, source):
        if approval.request.reverts == manifest.reverts and approval.has_lapsed(max_deletes):
            body = PlanSuperseded(plan_checksum=approval.request.plan_checksum, superseded_by=manifest.run_id)
            await keeper.record(body, run_id=approval.run_id, key=0)


async def _withdraw_from_rejection(
    approvals: ApprovalQueries, keeper: LeaseKeeper, approval: Approval, targets: set[TargetId], by_run: str
) -> None:
    if approval.state != "rejected":
        return
    rejected = await approvals.find_rejected_targets(keeper.lease.binding_id, approval)
    # The rejection must outlast its undecided deletes, because it is the only record that they need an approver.
    undecided = await approvals.read_undecided_deletes(keeper.lease.binding_id, approval)
    rejected.update(delete.target for delete in undecided)
    if rejected & targets:
        body = RejectionWithdrawn(withdrawn_by=by_run, remaining=len(rejected - targets))
        await keeper.record(body, run_id=approval.run_id, key=by_run)


async def _withdraw_from_request(
    ledger: Ledger, keeper: LeaseKeeper, approval: Approval, targets: set[TargetId], by_run: str
) -> None:
    """Take some changes out of each run in which they wait now.

    The request may have been narrowed or split since the pass read it. A person can split it even now, so the pending
    runs are listed again after each step.
    """
    binding_id = keeper.lease.binding_id
    visited: set[str] = set()
    while part := await _find_pending_part(ledger.approvals, binding_id, approval, visited):
        visited.add(part.run_id)
        artifact = await ledger.plans.read(binding_id, part.run_id)
        part_targets = await asyncio.to_thread(attrgetter("content.targets"), artifact)  # This parses the plan.
        if targets.isdisjoint(part_targets):
            continue
        await narrow_request(ledger, binding_id, part, targets)
        narrowed = await ledger.approvals.get(binding_id, part.run_id)
        if narrowed is not None and narrowed.state != "superseded":  # Otherwise a split has come first.
            # This also voids an approval that arrives at the same moment.
            body = PlanSuperseded(plan_checksum=part.request.plan_checksum, superseded_by=by_run)
            await keeper.record(body, run_id=part.run_id, key=0)  # A run is superseded only once.


async def _find_pending_part(
    approvals: ApprovalQueries, binding_id: int, approval: Approval, visited: set[str]
) -> Approval | None:
    """Return a pending run that stems from the same first request, and has not been visited."""
    for pending in await approvals.list_pending(binding_id, approval.request.source):
        if pending.first_run_id == approval.first_run_id and pending.run_id not in visited:
            return pending
    return None
