"""The JSON form of a review (H22). Secret values are masked, and nothing is truncated."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

from ledger.core.schema import DestinationSchema
from ledger.plan.coverage import COVERAGE_ACTIONS
from ledger.plan.describe import SecretFields
from ledger.plan.manifest import APPLICABLE_FORMATS
from ledger.plan.saved import Resource, SavedPlan
from ledger.review.changes import (
    NOT_RECORDED,
    get_field_changes,
    get_other_sent_fields,
    get_steps,
    mask_identity,
    mask_value,
)
from ledger.review.context import NO_LEDGER, ReviewContext
from ledger.review.deletes import build_cascade_records
from ledger.review.lineage import get_protected_fields
from ledger.review.origin import PlanOrigin
from ledger.review.ownership import build_conflict_records
from ledger.review.summary import SIGNS

DOCUMENT = "apply-ledger.plan-review"
DOCUMENT_VERSION = 1


def build_review_document(
    saved: SavedPlan,
    *,
    kind: str | None = None,
    ledger: ReviewContext = NO_LEDGER,
    origin: PlanOrigin | None = None,
    schema: DestinationSchema | None = None,
) -> dict[str, Any]:
    """Return a review as plain JSON values. See :func:`ledger.review.render.render_review` for the arguments.

    ``kind`` filters ``groups``, ``resources`` and ``conflicts``, but not ``counts``. A change has no ``observed`` key
    if the plan does not record that value, and a ``protected`` key only if another owner has protected it.
    """
    secrets = SecretFields(schema)
    resources = saved.resources(kind)
    summary = saved.summary
    return {
        "document": DOCUMENT,
        "version": DOCUMENT_VERSION,
        "plan": _build_header(saved),
        "origin": None if origin is None else origin.record(),
        "counts": summary.counts,
        "coverage_recorded": summary.coverage_recorded,
        "delete_operations_computed": summary.delete_operations_computed,
        "deletes": "executed" if summary.deletes else "recorded, not executed",
        **({"removed_objects": summary.removed} if summary.deletes else {}),
        "problems": [finding.model_dump() for finding in saved.problems],
        "stale": [finding.model_dump() for finding in ledger.stale],
        "conflicts": [record for resource in resources for record in build_conflict_records(resource, secrets)],
        "kind": kind,
        "groups": _build_groups(resources),
        "resources": [_build_resource(resource, secrets) for resource in resources],
    }


def _build_header(saved: SavedPlan) -> dict[str, Any]:
    manifest = saved.manifest
    binding = manifest.destination_binding
    return {
        "source": manifest.source,
        "destination_binding": None if binding is None else binding.model_dump(),
        **({"lineage": manifest.lineage.model_dump()} if manifest.lineage else {}),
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


def _build_resource(resource: Resource, secrets: SecretFields) -> dict[str, Any]:
    line, operation = resource.line, resource.operation
    record: dict[str, Any] = {
        "action": resource.action,
        "sign": SIGNS[resource.action],
        "kind": resource.kind,
        "tier": resource.tier,
        "identity": mask_identity(resource.kind, resource.identity, secrets),
        "operation_id": None if operation is None else operation.operation_id,
        "destination_id": resource.destination_id,
        "executed": resource.action in ("create", "update") or bool(resource.cascade),
        "changes": _build_changes(resource, secrets),
        "also_sent": {
            name: mask_value(resource.kind, name, value, secrets)
            for name, value in get_other_sent_fields(resource).items()
        },
        "conflicts": build_conflict_records(resource, secrets),
        "shared_with": [] if line is None else line.shared_with,
        "orphan_of": None if line is None else line.orphan_of,
        "reason": None if line is None else line.reason,
        "entry": None if line is None or line.entry is None else line.entry.model_dump(),
        "filters": [] if line is None else line.filters,
        "providers": None if line is None else line.providers.model_dump(),
    }
    if resource.cascade:
        record["cascade"] = build_cascade_records(resource.cascade, secrets)
    if resource.blocker:
        record["delete_blocked"] = resource.blocker
    if resource.steps:
        record["writes"] = [
            {
                "operation_id": item.operation_id,
                "step": item.step,
                "tier": item.tier,
                "values": mask_identity(resource.kind, values, secrets),
            }
            for item, values in get_steps(resource)
        ]
    return record


def _build_changes(resource: Resource, secrets: SecretFields) -> list[dict[str, Any]]:
    changes = []
    for change in get_field_changes(resource):
        record: dict[str, Any] = {"field": change.field}
        for name, value in (("observed", change.observed), ("desired", change.desired)):
            if value is not NOT_RECORDED:
                record[name] = mask_value(resource.kind, change.field, value, secrets)
        if (owners := get_protected_fields(resource).get(change.field)) is not None:
            record["protected"] = {"owners": owners}
        changes.append(record)
    return changes
