"""Validation of operations against a schema: keys, values, secrets and collisions (C52, P63).

It runs during planning and again before the first write, because the schema may have changed or another tool may have
written the plan.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from ledger.core.errors import ApplyLedgerError, Finding
from ledger.core.schema import DestinationSchema, Kind
from ledger.plan.errors import PlanArtifactError
from ledger.plan.model import PlannedOperation, group_steps, merge_steps
from ledger.plan.validation.collision import CollisionSearch
from ledger.plan.validation.keying import check_create_key, check_key_coverage, check_key_values
from ledger.plan.validation.values import check_operation_values, require_known_kind

MAX_FINDINGS: Final = 10_000
"""The maximum number of findings about single operations. Further ones are only counted."""


def validate_operations(
    operations: Collection[PlannedOperation], schema: DestinationSchema, *, planning: bool = False
) -> list[Finding]:
    """Return the findings about a plan's operations in order, followed by collisions.

    If there are too many, the last finding counts those that were omitted. See :func:`validate_operation` for
    ``planning``.
    """
    steps = group_steps(operations)

    def get_final(operation: PlannedOperation) -> PlannedOperation:
        return merge_steps(operation, steps.get(operation.target, ()))

    search = CollisionSearch(schema)
    findings: list[Finding] = []
    omitted = 0
    for operation in operations:
        for error in validate_operation(operation, schema, planning=planning):
            if len(findings) < MAX_FINDINGS:
                findings += error.findings
            else:
                omitted += 1
        search.add(get_final(operation))
    collisions, colliding = search.find_collisions(map(get_final, operations))
    findings += [finding for collision in collisions for finding in collision.findings]
    return findings + _report_omitted(omitted, colliding)


def _report_omitted(problems: int, colliding: int) -> list[Finding]:
    if not problems and not colliding:
        return []
    error = PlanArtifactError(
        "The plan has more problems than can be listed.",
        checked="all operations of the plan",
        expected="no problems",
        found=f"{problems:,} more problems and {colliding:,} more operations that share a key",
        next_action="fix the listed problems and make a new plan",
    )
    return list(error.findings)


def validate_operation(
    operation: PlannedOperation, schema: DestinationSchema, *, planning: bool = False
) -> list[ApplyLedgerError]:
    """Return all errors of one operation, without raising them.

    A recorded delete is checked only for secrets. With ``planning``, an unusable key value is an
    ``UnkeyedCreateRefusedError`` (P56) instead of an ``UnaccountedIdentityComponentError`` (P50).
    """
    if operation.is_recorded_delete:
        definition = schema.kinds.get(operation.kind, Kind(kind=operation.kind))
        return check_operation_values(operation, definition, schema=schema)
    errors: list[ApplyLedgerError] = []
    try:
        kind = require_known_kind(operation, schema)
    except ApplyLedgerError as exc:
        return [exc]
    checks = (check_create_key,) if planning else (check_key_coverage, check_key_values)
    for check in checks:
        try:
            check(operation, kind, schema=schema)
        except ApplyLedgerError as exc:
            errors.append(exc)
    return errors + check_operation_values(operation, kind, schema=schema)


def find_unsent_nulls(operation: PlannedOperation, kind: Kind) -> tuple[str, ...]:
    """Return the relationships that are null in the payload.

    Only a reference without peers clears a relationship, so the write omits these fields (P88 to P91).
    """
    payload = operation.payload or {}
    return tuple(sorted(name for name in payload if payload[name] is None and name in kind.relationships))
