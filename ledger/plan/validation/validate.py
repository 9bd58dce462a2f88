"""Validation of operations against a schema: keys, values, secrets and collisions.

It runs during planning and again before the first write, because the schema may have changed or another tool may have
written the plan.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from ledger.core.errors import Finding, RefusalError
from ledger.core.schema import DestinationSchema, Kind
from ledger.plan.errors import PlanArtifactError
from ledger.plan.model import PlannedOperation, group_steps, merge_steps
from ledger.plan.validation.collision import CollisionIndex
from ledger.plan.validation.keying import check_create_key, check_key_coverage, check_key_values
from ledger.plan.validation.values import check_operation_values, require_known_kind

MAX_FINDINGS = 10_000
"""The maximum number of findings that are listed. Further ones are only counted."""


def validate_operations(
    operations: Collection[PlannedOperation], schema: DestinationSchema, *, planning: bool = False
) -> list[Finding]:
    """Return the findings about a plan's operations in order, followed by collisions (G11).

    If there are too many, the last finding counts those that were omitted. See :func:`validate_operation` for
    ``planning``.
    """
    errors: list[RefusalError] = []
    for operation in operations:
        errors += validate_operation(operation, schema, planning=planning)
    errors += _find_collisions(operations, schema)
    omitted = len(errors) - MAX_FINDINGS
    if omitted > 0:
        errors[MAX_FINDINGS:] = [
            PlanArtifactError(
                "The plan has more problems than can be listed.",
                checked="all operations of the plan",
                expected="no problems",
                found=f"{omitted:,} more problems",
                next_action="fix the listed problems and make a new plan",
            )
        ]
    return [finding for error in errors for finding in error.findings]


def _find_collisions(operations: Collection[PlannedOperation], schema: DestinationSchema) -> Sequence[RefusalError]:
    steps = group_steps(operations)
    index = CollisionIndex(schema)
    for operation in operations:
        index.add_operation(merge_steps(operation, steps.get(operation.target, ())))
    return index.find_collisions()


def validate_operation(
    operation: PlannedOperation,
    schema: DestinationSchema,
    *,
    planning: bool = False,
    ignored_fields: Collection[str] = (),
) -> list[RefusalError]:
    """Return all errors of one operation, without raising them.

    A recorded delete is checked only for secrets. With ``planning``, an unusable key value is an
    ``UnkeyedCreateRefusedError`` instead of an ``UnaccountedIdentityComponentError``. ``ignored_fields`` are
    those whose values the caller has already reported.
    """
    if operation.is_recorded_delete:
        definition = schema.kinds.get(operation.kind, Kind(kind=operation.kind))
        return check_operation_values(operation, definition, schema=schema)
    errors: list[RefusalError] = []
    try:
        kind = require_known_kind(operation, schema)
    except RefusalError as exc:
        return [exc]
    checks = (check_create_key,) if planning else (check_key_coverage, check_key_values)
    for check in checks:
        try:
            check(operation, kind, schema=schema)
        except RefusalError as exc:
            errors.append(exc)
    return errors + check_operation_values(operation, kind, schema=schema, ignored_fields=ignored_fields)


def find_unsent_nulls(operation: PlannedOperation, kind: Kind) -> tuple[str, ...]:
    """Return the relationships that are null in the payload.

    Only a reference without peers clears a relationship, so the write omits these fields.
    """
    payload = operation.payload or {}
    return tuple(sorted(name for name in payload if payload[name] is None and name in kind.relationships))
