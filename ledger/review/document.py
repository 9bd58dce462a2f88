"""The JSON output of ``apply-ledger show``. Secret values are masked, and nothing is truncated."""

from collections import Counter
from collections.abc import Sequence
from typing import Any

from ledger.plan.coverage import COVERAGE_ACTIONS, CoverageLine
from ledger.plan.describe import mask_fields, mask_identity, mask_value
from ledger.plan.manifest import APPLICABLE_FORMATS
from ledger.plan.model import RemovedObject
from ledger.plan.saved import Resource, SavedPlan
from ledger.review.changes import NOT_RECORDED, get_field_changes, get_other_sent_fields, get_steps
from ledger.review.claims import add_forced_claims
from ledger.review.context import NO_LEDGER, PlanOrigin, ReviewContext
from ledger.review.summary import SIGNS

DOCUMENT = "apply-ledger.plan-review"
DOCUMENT_VERSION = 1


def build_review_document(
    saved: SavedPlan,
    *,
    kind: str | None = None,
    ledger: ReviewContext = NO_LEDGER,
    origin: PlanOrigin | None = None,
) -> dict[str, Any]:
    """Return a review as plain JSON values. See :func:`ledger.review.render.render_review` for the arguments.

    ``kind`` filters ``groups``, ``resources`` and ``conflicts``, but not ``counts``. A change has no ``observed`` key
    if the plan does not record that value, and a ``protected`` key only if another owner has protected it.
    """
    resources = saved.resources(kind)
    with_claims = add_forced_claims(resources, saved.claims, kind)
    summary = saved.summary
    waivers = [*saved.manifest.waivers, *ledger.waivers]
    return {
        "document": DOCUMENT,
        "version": DOCUMENT_VERSION,
        "plan": _build_header(saved),
        "origin": None if origin is None else origin.to_dict(),
        "counts": summary.counts,
        "coverage_recorded": summary.coverage_recorded,
        "delete_operations_computed": summary.delete_operations_computed,
        **({"unlisted_objects": saved.manifest.unlisted_objects} if saved.manifest.unlisted_objects else {}),
        "deletes": "executed" if summary.deletes else "recorded, not executed",
        **({"removed_objects": summary.removed} if summary.deletes else {}),
        "problems": [finding.model_dump() for finding in saved.problems],
        "holds": [hold.model_dump() for hold in saved.manifest.holds or ()],
        "stale": [finding.model_dump() for finding in ledger.stale],
        **({"other_destination": ledger.other_destination.model_dump()} if ledger.other_destination else {}),
        **({"waivers": waivers} if waivers else {}),
        "conflicts": [record for resource in with_claims for record in _build_conflicts(resource)],
        "kind": kind,
        "groups": _build_groups(resources),
        "resources": [_build_resource(resource) for resource in resources],
    }


def _build_header(saved: SavedPlan) -> dict[str, Any]:
    manifest = saved.manifest
    binding = manifest.destination_binding
    return {
        "source": manifest.source,
        "destination_binding": None if binding is None else binding.model_dump(),
        **({"lineage": manifest.lineage.model_dump()} if manifest.lineage else {}),
        **({"only": manifest.only} if manifest.only else {}),
        "run_id": manifest.run_id,
        "created_at": manifest.created_at,
        "config_version": manifest.config_version,
        "plan_checksum": manifest.plan_checksum,
        "format_version": manifest.format_version,
        "applicable": manifest.format_version in APPLICABLE_FORMATS and not saved.problems,
        "operations_count": manifest.operations_count,
        "claims_count": None if manifest.claims is None else manifest.claims.count,
        "source_snapshot": [record.model_dump() for record in manifest.source_snapshot],
    }


def _build_groups(resources: Sequence[Resource]) -> list[dict[str, Any]]:
    counts = Counter((resource.tier, resource.kind, resource.action) for resource in resources)
    return [
        {"tier": tier, "kind": kind, "counts": {action: counts[tier, kind, action] for action in COVERAGE_ACTIONS}}
        for tier, kind in sorted({(tier, kind) for tier, kind, _ in counts})
    ]


def _build_resource(resource: Resource) -> dict[str, Any]:
    operation = resource.operation
    record: dict[str, Any] = {
        "action": resource.action,
        "sign": SIGNS[resource.action],
        "kind": resource.kind,
        "tier": resource.tier,
        "identity": mask_identity(resource.identity),
        "operation_id": None if operation is None else operation.operation_id,
        "destination_id": resource.destination_id,
        "executed": resource.action in ("create", "update") or bool(resource.cascade),
        "changes": _build_changes(resource),
        "also_sent": mask_fields(get_other_sent_fields(resource)),
        "conflicts": _build_conflicts(resource),
        **_build_coverage(resource.line),
    }
    if resource.hold:
        record["hold"] = resource.hold
    if resource.line and resource.line.hidden_holds:
        record["hidden_holds"] = resource.line.hidden_holds
    if resource.is_branch_agnostic:
        record["branch_agnostic"] = True
    if resource.cascade:
        record["cascade"] = [_build_removed_object(item) for item in resource.cascade]
    if resource.line is not None:
        authors = resource.line.model_dump(include={"source_edits", "cascade_edits"})
        record |= {key: edits for key, edits in authors.items() if edits}
    if resource.disposition:
        record["disposition"] = resource.disposition
    if resource.blocker:
        record["delete_blocked"] = resource.blocker
    if resource.due_at:
        record["due_at"] = resource.due_at
    if resource.steps:
        record["writes"] = [
            {
                "operation_id": item.operation_id,
                "step": item.step,
                "tier": item.tier,
                "values": mask_fields(values),
            }
            for item, values in get_steps(resource)
        ]
    return record


def _build_changes(resource: Resource) -> list[dict[str, Any]]:
    changes = []
    for change in get_field_changes(resource):
        record: dict[str, Any] = {"field": change.field}
        for name, value in (("observed", change.observed), ("desired", change.desired)):
            if value is not NOT_RECORDED:
                record[name] = mask_value(change.field, value)
        if change.field in resource.protected:
            record["protected"] = {"owners": resource.protected[change.field]}
        if resource.line is not None and change.field in resource.line.edit_authors:
            record["edit_author"] = resource.line.edit_authors[change.field].model_dump()
        changes.append(record)
    return changes


def _build_coverage(line: CoverageLine | None) -> dict[str, Any]:
    if line is None:
        return {"shared_with": [], "orphan_of": None, "reason": None, "entry": None, "filters": [], "providers": None}
    return line.model_dump(include={"shared_with", "orphan_of", "reason", "entry", "filters", "providers"})


def _build_conflicts(resource: Resource) -> list[dict[str, Any]]:
    """Return the conflicts of a resource. Each names the object that has the field, which may be a peer."""
    records = []
    for conflict in resource.conflicts:
        kind, identity = conflict.locate(resource.kind, resource.identity)
        records.append(
            {
                "kind": kind,
                "identity": mask_identity(identity),
                "field": conflict.field,
                "value": mask_value(conflict.field, conflict.value),
                "owner": conflict.owner,
                "owner_value": mask_value(conflict.field, conflict.owner_value),
                "status": conflict.status,
            }
        )
    return records


def _build_removed_object(item: RemovedObject) -> dict[str, Any]:
    return {
        "id": item.id,
        "kind": item.kind,
        "identity": mask_identity(item.identity),
        "values": mask_fields(item.values),
        "links": item.links,
        "not_restorable": item.secrets,
    }
