"""Branch-agnostic writes, which take effect on every branch at once, whichever branch they are sent to."""

from __future__ import annotations

from collections.abc import Iterable

from ledger.core.schema import DestinationSchema
from ledger.plan.coverage import CoverageLine
from ledger.plan.holds import Hold
from ledger.plan.model import PlannedOperation

AGNOSTIC_HOLD = Hold(
    cause="branch_agnostic",
    reason="it writes branch-agnostic data, and so goes to the default branch without a Proposed Change",
)


def find_agnostic_targets(
    operations: Iterable[PlannedOperation], coverage: Iterable[CoverageLine], schema: DestinationSchema
) -> set[str]:
    """Return the targets of the changes that write an object of a branch-agnostic kind, or update such a field."""
    # An update also sends the object's identity, so its line tells better what it changes.
    changed = {line.target: line.differences for line in coverage if line.action == "update"}
    targets = set()
    for operation in operations:
        if operation.is_recorded_delete:
            continue
        if any(schema.kinds[kind].is_branch_agnostic for kind in operation.affected_kinds):
            targets.add(operation.target)
        elif operation.action == "update" and operation.created_by is None:
            kind = schema.kinds[operation.kind]
            names = changed.get(operation.target, operation.field_values)
            fields = (kind.attributes.get(name) or kind.relationships.get(name) for name in names)
            if any(field is not None and field.is_branch_agnostic for field in fields):
                targets.add(operation.target)
    return targets
