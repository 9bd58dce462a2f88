"""Steps: the additional updates of an object, before or after its main operation (ADR 0022)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from ledger.plan.artifact.stored_operations import StoredOperations
from ledger.plan.format.describe import is_reference
from ledger.plan.format.errors import PlanOperationInvalidError
from ledger.plan.format.layout import REPLAN
from ledger.plan.format.model import PlannedOperation


def group_steps(operations: Iterable[PlannedOperation]) -> dict[str, list[PlannedOperation]]:
    """Return the steps of a plan in the given order, grouped by :attr:`PlannedOperation.target`."""
    steps: dict[str, list[PlannedOperation]] = {}
    for operation in operations.iter_containing("step") if isinstance(operations, StoredOperations) else operations:
        if operation.step is not None:
            steps.setdefault(operation.target, []).append(operation)
    return steps


def merge_steps(operation: PlannedOperation, steps: Sequence[PlannedOperation]) -> PlannedOperation:
    """Return a copy of a main operation with the last value that it or its steps write to each field."""
    if not steps:
        return operation
    writes = sorted([operation, *steps], key=lambda item: (item.tier, item.operation_id))
    payload = {name: value for item in writes for name, value in (item.payload or {}).items()}
    references = {reference.field: reference for item in writes for reference in item.relationships or ()}
    return operation.model_copy(update={"payload": payload, "relationships": list(references.values()) or None})


def get_step_values(step: PlannedOperation, main: PlannedOperation) -> dict[str, Any]:
    """Return the values of a step, without the identity fields that only name the object.

    A peer in the identity can differ from that in ``main`` because the peer was re-keyed, so it does not count.
    """
    return {
        name: value
        for name, value in sorted(step.field_values.items())
        if name not in step.identity or not (is_reference(value) or value == main.identity.get(name))
    }


def check_steps(operations: Sequence[PlannedOperation]) -> Iterator[tuple[int, PlanOperationInvalidError]]:
    """Yield the line number and error of each step without a main operation. The input is in stored order."""
    steps = group_steps(operations)
    if not steps:
        return
    numbered = [(number, item) for number, item in enumerate(operations, start=1) if item.target in steps]
    main = {(item.action, item.kind, item.target): number for number, item in numbered if item.step is None}
    for number, item in numbered:
        if item.created_by is not None:
            if main.get(("create", item.kind, item.target), number) >= number:
                yield number, _step_error(item, f"an earlier create {item.created_by} of the same kind")
        elif item.step is not None and ("update", item.kind, item.target) not in main:
            yield number, _step_error(item, "an update of the same node without a step")


def _step_error(step: PlannedOperation, expected: str) -> PlanOperationInvalidError:
    return PlanOperationInvalidError(
        f"The step {step.operation_id} needs {expected}.",
        checked=f"operation {step.operation_id}",
        expected=expected,
        found="no such operation",
        next_action=REPLAN,
    )
