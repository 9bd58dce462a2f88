"""Check that a plan is still the newest plan of its source. Both the writer and the review use this check.

Without the check, applying Monday's plan from NetBox could undo Tuesday's plan. A plan is *stale* if either of these
things happened after the plan was created:

- Another run of the same source changed something.
- Ownership of the source's data was transferred.

Each source has a *revision* in the ledger, which changes in both cases. A plan records the revision that it was based
on, and the plan's checksum protects that record (G1). If a plan has no revision, the creation times of the plans are
compared instead.

A plan that waits for approval is an exception, because its source keeps applying other changes in the meantime. Those
changes do not make the waiting plan stale, provided that the plan records Infrahub's old values. Instead, later syncs
withdraw any waiting change that the source no longer asks for. After the approval, the writer also checks that the
affected values have not changed in Infrahub. A transfer of ownership still makes the plan stale.
"""

import json
from collections.abc import Sequence
from datetime import datetime

from ledger.core.binding import DestinationBinding
from ledger.core.errors import Finding, RefusalError, Remedy
from ledger.core.text import format_count
from ledger.database.plans import PlanQueries
from ledger.plan.errors import StalePlanError
from ledger.plan.manifest import PlanManifest, SourceRevision
from ledger.store.ledger import Ledger
from ledger.store.sources import SourceQueries


async def check_ledger_id(ledger: Ledger, manifest: PlanManifest) -> Sequence[Finding]:
    """Refuse a plan that was made against a different ledger.

    Such a plan is based on the wrong ownership records, so no policy overrides this check.
    """
    if manifest.ledger_id is None:
        return []
    own_id = await ledger.read_id()
    if manifest.ledger_id == own_id:
        return []
    return RefusalError(
        "The plan was made against another ledger.",
        checked="the plan's ledger",
        expected=own_id,
        found=manifest.ledger_id,
        next_action="set APPLY_LEDGER_SERVER or APPLY_LEDGER_DSN to this ledger, and create a new plan",
        remedy=Remedy.REPLAN,
    ).findings


async def check_staleness(
    ledger: Ledger,
    binding_id: int,
    manifest: PlanManifest,
    *,
    source: str,
    bindings: Sequence[DestinationBinding],
    has_waited: bool,
) -> StalePlanError | None:
    """Return an error if the plan is stale, otherwise None. The writes of its own run do not make it stale.

    Args:
        ledger: The ledger to query.
        binding_id: The destination.
        manifest: The plan's manifest.
        source: The source that created the plan.
        bindings: The destination's name and aliases. A revision is ignored if the plan is for a different destination.
        has_waited: Whether the plan has waited for a decision. If such a plan has observed values, those values are
            checked instead of its revision.
    """
    relies_on_freshness = has_waited and await _has_observed_values(ledger.plans, binding_id, manifest)
    planned, planned_binding = manifest.source_revision, manifest.destination_binding
    is_same_destination = planned_binding is not None and any(planned_binding.same_as(name) for name in bindings)
    if planned is not None and is_same_destination:
        current = await ledger.sources.get_revision(binding_id, source, without_run=manifest.run_id)
        if planned.counts_merges:
            merges = await ledger.sources.count_merges(binding_id, source)
            current = current.model_copy(update={"merges": merges, "last_merge": None})
        if current == planned:
            return None
        may_move_on = manifest.holds or relies_on_freshness  # One of the checks below then decides.
        if current.transfers != planned.transfers or not may_move_on:
            return _build_revision_error(source, planned, current)
    if relies_on_freshness:
        return await _check_since_start(ledger.sources, binding_id, manifest.run_id, source)
    return await _check_by_time(ledger.sources, binding_id, manifest, source)


async def _has_observed_values(plans: PlanQueries, binding_id: int, manifest: PlanManifest) -> bool:
    if manifest.coverage is not None:  # This spares reading the plan, unless another tool has made it.
        return True
    artifact = await plans.read(binding_id, manifest.run_id)
    return not artifact.lacks_observed_values


async def _check_since_start(
    sources: SourceQueries, binding_id: int, run_id: str, source: str
) -> StalePlanError | None:
    """Check that no later run has followed an approved run's start. Passes cannot withdraw changes after the start."""
    later_run = await sources.find_later_run(binding_id, source, run_id)
    if later_run is None:
        return None
    message = f"Another plan of source '{source}' was applied after this one had started."
    return _stale_error(message, source, expected="no later run of this source", found=f"run {later_run}")


def _build_revision_error(source: str, planned: SourceRevision, current: SourceRevision) -> StalePlanError:
    if current.transfers != planned.transfers:
        message = (
            f"Source '{source}' released, transferred or received ownership of some data after this plan was created."
        )
    else:
        has_merged = current.last_merge != planned.last_merge or current.merges != planned.merges
        verb = "merged" if has_merged else "applied"
        message = f"Another plan of source '{source}' was {verb} after this one was created."
    return _stale_error(message, source, expected=_describe_revision(planned), found=_describe_revision(current))


def _describe_revision(revision: SourceRevision) -> str:
    applied = "no applied plan"
    if revision.last_plan is not None:
        applied = f"plan {revision.last_plan} applied last (progress {revision.progress:,})"
    if revision.last_merge is not None:
        applied += f", a merge at position {revision.last_merge}"
    if revision.merges:
        applied += f", {format_count(revision.merges, 'merge')}"
    return f"{applied} and {format_count(revision.transfers, 'transfer')} of claims"


async def _check_by_time(
    sources: SourceQueries, binding_id: int, manifest: PlanManifest, source: str
) -> StalePlanError | None:
    """Compare creation times, for a held plan or one that was made without this destination's ledger."""
    stored = await sources.get_last_applied_manifest(binding_id, source)
    if stored is None:
        return None
    last = json.loads(stored)
    is_newer = datetime.fromisoformat(last["created_at"]) > datetime.fromisoformat(manifest.created_at)
    if last["run_id"] == manifest.run_id or not is_newer:
        return None
    return _stale_error(
        f"Another plan of source '{source}' was applied after this one was created.",
        source,
        expected="no applied plan of this source with a later created_at",
        found=f"run {last['run_id']} from {last['created_at']}; this plan is from {manifest.created_at}",
    )


def _stale_error(message: str, source: str, *, expected: str, found: str) -> StalePlanError:
    return StalePlanError(
        message,
        checked=f"whether the plan of source {source} is still the newest",
        expected=expected,
        found=found,
        next_action="create a new plan, or resume with --allow-stale to apply this one anyway",
    )
