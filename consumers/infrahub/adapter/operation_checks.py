"""Checks of the write surface before anything is sent: those of planning, against the live schema (P63).

They are the plan maker's own functions, so that a hand-made plan and a schema that changed since planning are refused
for the same reasons, and nothing is sent for such an operation (P29, P65).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ledger.core.errors import ApplyLedgerError, Finding
from ledger.core.schema import DestinationSchema, Kind
from ledger.destination import ProvenUnwrittenError
from ledger.plan.format import errors as planning
from ledger.plan.format.canonical import canonical_value
from ledger.plan.format.errors import PlanArtifactError
from ledger.plan.format.model import PlannedOperation
from ledger.plan.validation.keying import check_key_coverage, check_key_values
from ledger.plan.validation.values import check_operation_values, require_known_kind


class OperationRefusedError(ProvenUnwrittenError):
    """The write surface refuses an operation before anything is sent; ``findings`` holds every fault."""

    def __init__(
        self, *, checked: str, expected: str, found: str, next_action: str, faults: Sequence[Finding] = ()
    ) -> None:
        super().__init__(checked=checked, expected=expected, found=found, next_action=next_action)
        self._faults = tuple(faults)

    @property
    def findings(self) -> tuple[Finding, ...]:
        """Every fault of the operation."""
        return self._faults or super().findings


class UnkeyedCreateRefusedError(OperationRefusedError, planning.UnkeyedCreateRefusedError):
    """A create's identity does not cover a key of its kind (P21)."""


class UnaccountedIdentityComponentError(OperationRefusedError, planning.UnaccountedIdentityComponentError):
    """A key component of a create arrives without a usable value (P22)."""


class NullRelationshipValueError(OperationRefusedError, planning.NullRelationshipValueError):
    """A mandatory cardinality-one relationship is null (P92)."""


class SchemaMismatchError(OperationRefusedError, planning.SchemaMismatchError):
    """The live schema does not accept a kind, field or value."""


class SecretValueRefusedError(OperationRefusedError, planning.SecretValueRefusedError):
    """A field of a Password kind; its value is not shown (G12)."""


class UnserializablePayloadValueError(OperationRefusedError, planning.UnserializablePayloadValueError):
    """A value cannot be sent in a request."""


class PlanOperationInvalidError(OperationRefusedError, planning.PlanOperationInvalidError):
    """The operation contradicts itself."""


class UnkeyedUpdateRefusedError(OperationRefusedError):
    """An update has no destination id, so it does not name an object (P34, P108)."""


class ActionNeverDispatchedError(OperationRefusedError):
    """A recorded delete reached the write surface; deletes are never executed (P145)."""


_FORMS: tuple[tuple[type[ApplyLedgerError], type[OperationRefusedError]], ...] = (
    (planning.UnkeyedCreateRefusedError, UnkeyedCreateRefusedError),
    (planning.UnaccountedIdentityComponentError, UnaccountedIdentityComponentError),
    (planning.NullRelationshipValueError, NullRelationshipValueError),
    (planning.SchemaMismatchError, SchemaMismatchError),
    (planning.SecretValueRefusedError, SecretValueRefusedError),
    (planning.UnserializablePayloadValueError, UnserializablePayloadValueError),
    (planning.PlanOperationInvalidError, PlanOperationInvalidError),
)


def refusal(faults: Sequence[ApplyLedgerError], *, operation_id: str) -> OperationRefusedError:
    """The error to raise for one operation's faults; a fault without a form of its own keeps its name in findings."""
    first = faults[0]
    form = next((form for planned, form in _FORMS if isinstance(first, planned)), OperationRefusedError)
    others = "".join(f"; also {fault.checked}: {fault.found}" for fault in faults[1:])
    return form(
        checked=first.checked if operation_id in first.checked else f"{first.checked} ({operation_id})",
        expected=first.expected,
        found=first.found + others,
        next_action=first.next_action,
        faults=[finding for fault in faults for finding in fault.findings],
    )


def checked_kind(operation: PlannedOperation, schema: DestinationSchema) -> Kind:
    """The kind that an operation writes.

    Raises:
        ActionNeverDispatchedError: a delete (P145).
        UnkeyedUpdateRefusedError: an update without a recorded id (P34).
        SchemaMismatchError: the live schema has no such node kind.
    """
    if operation.action == "delete":
        raise ActionNeverDispatchedError(
            checked=f"delete {operation.operation_id} of {operation.kind}",
            expected="a create or an update: deletes are recorded, never executed",
            found="a delete handed to the write surface",
            next_action="record it as skipped; remove the object at the destination by hand where that is wanted",
        )
    if operation.action == "update" and operation.destination_id is None:
        raise UnkeyedUpdateRefusedError(
            checked=f"update {operation.operation_id} of {operation.kind}",
            expected="the destination id recorded when the plan was made",
            found="none",
            next_action="make a fresh plan",
        )
    try:
        return require_known_kind(operation, schema)
    except PlanArtifactError as exc:
        raise refusal([exc], operation_id=operation.operation_id) from exc


def refuse_faults(operation: PlannedOperation, kind: Kind, schema: DestinationSchema) -> None:
    """Refuse an operation with anything wrong in its key, fields or values; all faults are named (G11).

    Raises:
        OperationRefusedError: in the form of the first fault: values without a form on the wire, key coverage (4a), key
            values (4b), then the rest.
    """
    faults: list[ApplyLedgerError] = []
    for name, value in (operation.payload or {}).items():
        faults += _raised(canonical_value, value, kind=operation.kind, field=name)
    if not faults:
        faults += _raised(check_key_coverage, operation, kind)
        faults += _raised(check_key_values, operation, kind)
        faults += check_operation_values(operation, kind, schema=schema)
    if faults:
        raise refusal(faults, operation_id=operation.operation_id)


def _raised(check: Callable[..., object], *arguments: object, **named: object) -> list[PlanArtifactError]:
    try:
        check(*arguments, **named)
    except PlanArtifactError as exc:
        return [exc]
    return []
