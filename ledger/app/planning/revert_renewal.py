"""Plan a reviewed revert again, if another run of its source has overtaken it.

Every later run of a source makes a plan stale, even if it concerns other objects. A sync replaces its stale plans by
itself, but no sync repeats a revert. The new plan takes the place of the reviewed one only if it has the same writes,
the same old values and the same conflicts, so that nothing unseen is applied (G1).
"""

import asyncio
from typing import NamedTuple

from ledger.app.context import Context
from ledger.app.destinations import Target
from ledger.app.lookup import find_run_directory, list_run_bindings, read_manifest
from ledger.app.planning.revert import plan_revert
from ledger.app.producer_backend.local import find_staleness
from ledger.app.runs.revert_filter import RevertFilter
from ledger.core.errors import ApplyLedgerError
from ledger.plan.read import PlanArtifact, load_plan_artifact
from producers.planner.result import Plan


class RenewedRevert(NamedTuple):
    """A new plan, and whether it does the same as the reviewed one."""

    plan: Plan
    is_same: bool


async def renew_revert(context: Context, run: str, reviewed_checksum: str) -> RenewedRevert | None:
    """Return the plan that replaces a saved revert, or None if the saved plan goes to its commit as it is.

    That includes any plan that is no revert, has been committed or is not the reviewed one. The commit answers those.
    """
    try:
        run_dir = find_run_directory(context.settings.cache_dir, run)
        manifest = read_manifest(run_dir)
    except ApplyLedgerError, OSError:
        return None
    if manifest.reverts is None or manifest.destination_binding is None or manifest.plan_checksum != reviewed_checksum:
        return None
    ledger = await context.get_ledger()
    row = await ledger.bindings.get(context.settings.resolve_alias(manifest.destination_binding))
    if row is None or await ledger.inbox.get_run_commit(row.id, manifest.run_id) is not None:
        return None
    is_behind_queue = bool(await ledger.inbox.list_queued_runs(row.id, run_dir.parent.name))
    if not is_behind_queue and not await find_staleness(ledger, row.id, manifest, has_commit=False):
        return None

    reviewed = await asyncio.to_thread(load_plan_artifact, run_dir)
    # A run that was committed to another branch has been merged into this one.
    is_run_of_branch = any(item.id == row.id for item in await list_run_bindings(ledger, manifest.reverts))
    target = Target(binding_id=row.id) if is_run_of_branch else Target()
    plan = await plan_revert(context, manifest.reverts, target, RevertFilter.from_options(manifest.only or ()))
    fresh = await asyncio.to_thread(load_plan_artifact, plan.run_dir)
    return RenewedRevert(plan, _is_same(reviewed, fresh))


def _is_same(reviewed: PlanArtifact, fresh: PlanArtifact) -> bool:
    has_same_destination = reviewed.manifest.destination_binding == fresh.manifest.destination_binding
    return has_same_destination and reviewed.operations == fresh.operations and reviewed.coverage == fresh.coverage
