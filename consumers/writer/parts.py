"""Build a new run from some changes of a request. Such a run is a *part* of the request.

A plan is immutable (G1), so a part has its own plan and checksum. It is built from the ledger's copy of the original
plan, and is stored only in the ledger. It is requested and approved like any other run, so neither admission nor
``verify`` has to know of parts.
"""

import asyncio
from collections.abc import Set
from datetime import UTC, datetime
from pathlib import Path

from ledger.core.errors import NotFoundError
from ledger.events.bodies.approvals import ApprovalRequested
from ledger.events.commit import PlanCommit, commit_id, format_utc
from ledger.lifecycle.approvals import Approval
from ledger.lifecycle.held_changes import find_unrelated_to_renames, fingerprint_plan, only_undoes_edits
from ledger.lifecycle.kept_objects import KeptObjects
from ledger.lifecycle.part_holds import hold_unheld_writes, list_part_holds
from ledger.plan.changes import PlanContent, build_records
from ledger.plan.files import generate_run_id
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from ledger.plan.manifest import PlanHeader, PlanManifest
from ledger.plan.read import PlanArtifact, RawPlanArtifact, parse_artifact
from ledger.plan.split import split_plan
from ledger.plan.write import encode_plan
from ledger.store.approvals import Part, Split
from ledger.store.ledger import Ledger


async def store_split(
    ledger: Ledger, binding_id: int, approval: Approval, whole: PlanArtifact, targets: Set[TargetId]
) -> Split:
    """Store a plan with some changes of a request, and a plan with the rest. ``targets`` have their prerequisites."""
    selected, rest = await asyncio.to_thread(split_plan, whole.content, whole.content.targets - targets)
    return Split(
        selected=await store_part(ledger, binding_id, approval, whole, selected),
        rest=await store_part(ledger, binding_id, approval, whole, rest),
    )


async def store_part(
    ledger: Ledger, binding_id: int, approval: Approval, whole: PlanArtifact, content: PlanContent
) -> Part:
    """Store a plan with ``content``, and return its commit and its request. The caller appends them to the log."""
    commit = await ledger.inbox.get_run_commit(binding_id, approval.run_id)
    if commit is None:
        raise NotFoundError(f"Run {approval.run_id} has no commit.", next_action="run `apply-ledger verify`")
    _, policy = await ledger.policies.get_last(binding_id)
    keep_holds = await _list_keep_holds(ledger, binding_id, approval, content)
    holds = await asyncio.to_thread(list_part_holds, approval, whole, content, policy, keep_holds)
    plan = await asyncio.to_thread(_build_plan, whole.manifest, content, holds, approval.first_run_id)
    request = await asyncio.to_thread(_build_request, approval.request, plan, holds)
    await ledger.plans.store(binding_id, plan, source=commit.source)
    return Part(_build_commit(commit, plan), request)


async def _list_keep_holds(ledger: Ledger, binding_id: int, approval: Approval, content: PlanContent) -> list[Hold]:
    """Return the holds that name the kept objects which a part deletes, if the request has named any."""
    if not any(hold.kept_by for hold in approval.request.holds):
        return []
    rejected = await ledger.approvals.list_rejected_changes(binding_id, approval.request.source)
    kept = await asyncio.to_thread(KeptObjects, rejected)
    return list(kept.match_deletes(content.changes, None))


def _build_plan(original: PlanManifest, content: PlanContent, holds: list[Hold], narrows: str) -> PlanArtifact:
    fields = {name: getattr(original, name) for name in PlanHeader.model_fields}
    # The ledger has no snapshots. They stay with the run that ``narrows`` names.
    fields.update(source_snapshot=[], holds=holds, withdraws=None, narrows=narrows)
    run_id = generate_run_id(datetime.now(UTC))
    records = build_records(hold_unheld_writes(content, holds))
    files = encode_plan(
        run_id,
        PlanHeader(**fields),
        records.operations,
        created_at=datetime.fromisoformat(original.created_at),  # The source was read no later than that.
        coverage=records.coverage,
        claims=records.claims,
    )
    return parse_artifact(RawPlanArtifact(Path(run_id), files))


def _build_request(original: ApprovalRequested, plan: PlanArtifact, holds: list[Hold]) -> ApprovalRequested:
    changes = {
        "plan_checksum": plan.manifest.plan_checksum,
        "holds": holds,
        "fingerprint": fingerprint_plan(plan),
        "narrows": plan.manifest.narrows,
        "spares_renames": bool(find_unrelated_to_renames(plan.content.changes, holds)),
        # Only admission can tell whether the edits hide the changes of another request, so a part never gains this.
        "only_undoes_edits": original.only_undoes_edits and only_undoes_edits(plan, holds),
    }
    return original.model_copy(update=changes)


def _build_commit(original: PlanCommit, plan: PlanArtifact) -> PlanCommit:
    """Return the commit of a part. It keeps the original's actor, who therefore cannot approve it either."""
    manifest = plan.manifest
    changes = {
        "commit_id": commit_id(manifest.run_id, manifest.plan_checksum),
        "run_id": manifest.run_id,
        "plan_checksum": manifest.plan_checksum,
        "artifact_digest": plan.raw.artifact_digest,
        "format_version": manifest.format_version,
        "operations_count": manifest.operations_count,
        "artifact": f"{original.source}/{manifest.run_id}",
        "committed_at": format_utc(datetime.now(UTC)),
    }
    return original.model_copy(update=changes)
