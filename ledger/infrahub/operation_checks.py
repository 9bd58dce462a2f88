"""Validation of an operation against the live schema, before anything is sent (P63).

The checks are the planner's own, so a hand-written or outdated plan is rejected for the same reasons (P29, P65). The
errors here are both planning errors and proof that nothing was written.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import DestinationSchema, Kind
from ledger.infrahub.destination import ProvenUnwrittenError
from ledger.plan.format import errors as planning
from ledger.plan.format.canonical import canonical_value
from ledger.plan.format.errors import PlanArtifactError
from ledger.plan.format.model import PlannedOperation
from ledger.plan.validation.keying import check_key_coverage, check_key_values
from ledger.plan.validation.values import check_operation_values, require_known_kind


class OperationRefusedError(ProvenUnwrittenError):
    """An operation is invalid and was not sent."""


class UnkeyedCreateRefusedError(OperationRefusedError, planning.UnkeyedCreateRefusedError):
    """The identity of a new object does not cover a key of its kind."""


class UnaccountedIdentityComponentError(OperationRefusedError, planning.UnaccountedIdentityComponentError):
    """A key field of a new object has no usable value."""


class NullRelationshipValueError(OperationRefusedError, planning.NullRelationshipValueError):
    """A mandatory relationship is null."""


class SchemaMismatchError(OperationRefusedError, planning.SchemaMismatchError):
    """A kind, field or value does not match the destination's schema."""


class SecretValueRefusedError(OperationRefusedError, planning.SecretValueRefusedError):
    """Password fields cannot be part of a plan."""


class UnserializablePayloadValueError(OperationRefusedError, planning.UnserializablePayloadValueError):
    """A value cannot be represented as JSON."""


_ERROR_CLASSES: tuple[tuple[type[ApplyLedgerError], type[OperationRefusedError]], ...] = (
    (planning.UnkeyedCreateRefusedError, UnkeyedCreateRefusedError),
    (planning.UnaccountedIdentityComponentError, UnaccountedIdentityComponentError),
    (planning.NullRelationshipValueError, NullRelationshipValueError),
    (planning.SchemaMismatchError, SchemaMismatchError),
    (planning.SecretValueRefusedError, SecretValueRefusedError),
    (planning.UnserializablePayloadValueError, UnserializablePayloadValueError),
)


def combine_errors(problems: Sequence[ApplyLedgerError], *, operation_id: str) -> OperationRefusedError:
    """Combine the problems of an operation into one error, whose class corresponds to the first problem."""
    first = problems[0]
    error_class = next(
        (error_class for base, error_class in _ERROR_CLASSES if isinstance(first, base)), OperationRefusedError
    )
    others = "".join(f"; also {problem.checked}: {problem.found}" for problem in problems[1:])
    return error_class(
        first.message,
        checked=first.checked if operation_id in first.checked else f"{first.checked} ({operation_id})",
        expected=first.expected,
        found=first.found + others,
        next_action=first.next_action,
        findings=[finding for problem in problems for finding in problem.findings],
    )


def require_writable_kind(operation: PlannedOperation, schema: DestinationSchema) -> Kind:
    """Return the kind that an operation writes.

    Raises:
        OperationRefusedError: The operation is a recorded delete (P145), or an update without an id (P34, P108).
        SchemaMismatchError: The live schema has no such node kind.
    """
    if operation.is_recorded_delete:
        raise OperationRefusedError(
            f"Operation {operation.operation_id} only records the delete of a {operation.kind}.",
            checked=f"delete {operation.operation_id} of {operation.kind}",
            expected="a create, an update or an executed delete",
            found="a recorded delete",
            next_action="skip the operation, and delete the object by hand if needed",
        )
    if operation.created_by is not None and operation.destination_id is None:
        raise OperationRefusedError(
            f"Update {operation.operation_id} changes a {operation.kind} that was not created.",
            checked=f"update {operation.operation_id} of {operation.kind}",
            expected=f"a successful create {operation.created_by}",
            found="none",
            next_action="fix the problem of the create first",
        )
    if operation.action == "update" and operation.destination_id is None:
        raise OperationRefusedError(
            f"Update {operation.operation_id} does not have the id of the {operation.kind} to change.",
            checked=f"update {operation.operation_id} of {operation.kind}",
            expected="the destination id recorded when the plan was made",
            found="none",
            next_action="make a fresh plan",
        )
    try:
        return require_known_kind(operation, schema)
    except PlanArtifactError as exc:
        raise combine_errors([exc], operation_id=operation.operation_id) from exc


def validate_operation(operation: PlannedOperation, kind: Kind, schema: DestinationSchema) -> None:
    """Check the key, fields and values of an operation, and report all problems together (G11).

    Raises:
        OperationRefusedError: The operation is invalid.
    """
    problems: list[ApplyLedgerError] = []
    for name, value in (operation.payload or {}).items():
        problems += _collect_errors(canonical_value, value, kind=operation.kind, field=name)
    if not problems:
        problems += _collect_errors(check_key_coverage, operation, kind)
        problems += _collect_errors(check_key_values, operation, kind, schema=schema)
        problems += check_operation_values(operation, kind, schema=schema)
    if problems:
        raise combine_errors(problems, operation_id=operation.operation_id)


def _collect_errors(check: Callable[..., object], *args: object, **kwargs: object) -> list[PlanArtifactError]:
    try:
        check(*args, **kwargs)
    except PlanArtifactError as exc:
        return [exc]
    return []
