"""Fingerprints, which recognise the same change in different plans.

A plan's checksum cannot do that, because it also covers the source's unchanged rows.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from ledger.approvals.rules import list_forced_fields
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.coverage import read_observed_values
from ledger.plan.model import PlannedOperation, group_steps, merge_steps
from ledger.plan.read import PlanArtifact


def fingerprint_operation(operation: PlannedOperation, observed: Mapping[str, Any] | None = None) -> str:
    """Return the SHA-256 hex digest of a change to one object, regardless of its place in a plan.

    Args:
        operation: The object's main operation, merged with its steps. A delete contains its observed values.
        observed: The previous value of each field that an update changes.
    """
    cascade = {item.id: [item.values, item.links] for item in operation.cascade or ()}
    return _hash([operation.operation_id, operation.destination_id, operation.field_values, cascade, observed or {}])


def fingerprint_parts(operation: PlannedOperation, observed: Mapping[str, Any] | None = None) -> list[str]:
    """Return the digests by which a rejected change is recognised: its own, and one per field of an update.

    A rejected value therefore stays rejected when another field of the object changes too.
    """
    values = operation.field_values
    fields = ([operation.destination_id, name, old, values.get(name)] for name, old in (observed or {}).items())
    return [fingerprint_operation(operation, observed), *map(_hash, fields)]


def iter_changes(
    operations: Sequence[PlannedOperation], coverage: Iterable[bytes] | None
) -> Iterator[tuple[PlannedOperation, Mapping[str, Any] | None]]:
    """Yield each write, merged with its steps, and its observed values. ``coverage`` has the plan's verified lines.

    Deletes that are only recorded are left out, because they change nothing.
    """
    observed, steps = read_observed_values(coverage or ()), group_steps(operations)
    for operation in operations:
        if operation.step is None and not operation.is_recorded_delete:
            yield merge_steps(operation, steps.get(operation.target, ())), observed.get(operation.target)


def fingerprint_plan(artifact: PlanArtifact) -> str:
    """Return the SHA-256 hex digest of a verified plan's writes, observed values and forced conflicts."""
    changes = iter_changes(artifact.operations, artifact.raw.coverage_lines)
    return _hash([sorted(fingerprint_operation(*change) for change in changes), list_forced_fields(artifact)])


def _hash(value: object) -> str:
    return hashlib.sha256(canonical_json_bytes(value)).hexdigest()
