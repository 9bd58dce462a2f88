"""Detection of other sources' writes to a plan's objects since the plan was created.

Overlaps are computed from the stored plans and recorded outcomes. The destination is not read.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Any

from consumers.writer.state.errors import OverlappingCreateError, OverlapRefusedError
from consumers.writer.state.ports import LedgerPort
from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import DestinationSchema
from ledger.events.catalog import Overlap
from ledger.plan.artifact.stored_operations import get_object_keys, iter_operation_ids
from ledger.plan.format.canonical import same_bytes
from ledger.plan.format.describe import format_object
from ledger.plan.format.model import PlannedOperation
from ledger.store.queries.records import ForeignWrite

_BATCH_SIZE = 5000


@dataclass(frozen=True, slots=True)
class ForeignOverlap:
    """An operation of this plan, and a write of another source to the same object."""

    operation: PlannedOperation
    overlap: Overlap
    foreign_action: str


async def find_overlaps(
    ledger: LedgerPort,
    binding_id: int,
    *,
    source: str,
    after_position: int,
    operations: Sequence[PlannedOperation],
    is_done: Callable[[str], bool] = lambda _: False,
) -> list[ForeignOverlap]:
    """Return other sources' writes to the objects of ``operations``, in ledger order.

    Args:
        ledger: The ledger to query, in batches to limit memory use.
        binding_id: The destination.
        source: The source whose writes are ignored, or "" to include all sources.
        after_position: The ledger position at which the plan was created.
        operations: The plan's operations. Deletes are ignored, because they are never executed.
        is_done: Returns true for the id of an operation that has already succeeded, which is also ignored.
    """
    matches: list[ForeignOverlap] = []
    keyed = enumerate(zip(iter_operation_ids(operations), get_object_keys(operations), strict=True))
    remaining = ((key, ordinal) for ordinal, (identifier, key) in keyed if not is_done(identifier))
    while batch := list(islice(remaining, _BATCH_SIZE)):
        ordinals: dict[bytes, list[int]] = {}
        for key, ordinal in batch:
            ordinals.setdefault(key, []).append(ordinal)
        writes = await ledger.find_foreign_writes(
            binding_id, source=source, after_position=after_position, object_keys=list(ordinals)
        )
        for write in writes:
            affected = (operations[ordinal] for ordinal in ordinals[write.object_key])
            matches += [_build_overlap(operation, write) for operation in affected if operation.action != "delete"]
    return sorted(matches, key=lambda match: match.overlap.position)


def _build_overlap(operation: PlannedOperation, write: ForeignWrite) -> ForeignOverlap:
    foreign: Mapping[str, Any] = json.loads(write.line)
    ours, theirs = _collect_values(operation.record()), _collect_values(foreign)
    shared_fields = (ours.keys() & theirs.keys()) - operation.identity.keys()
    return ForeignOverlap(
        operation=operation,
        overlap=Overlap(
            kind=operation.kind,
            identity=operation.identity,
            operation_id=operation.operation_id,
            fields=sorted(name for name in shared_fields if not same_bytes(ours[name], theirs[name])),
            source=write.source,
            run_id=write.run_id,
            position=write.position,
        ),
        foreign_action=str(foreign["action"]),
    )


def _collect_values(record: Mapping[str, Any]) -> dict[str, Any]:
    references = record.get("relationships") or ()
    return {**(record.get("payload") or {}), **{reference["field"]: reference for reference in references}}


def build_create_notes(overlaps: Sequence[ForeignOverlap]) -> dict[str, str]:
    """Return an outcome note for each create whose object already exists, by operation id (FF36)."""
    return {
        match.operation.operation_id: f"the object already existed: run {match.overlap.run_id} of source "
        f"{match.overlap.source} wrote it at ledger position {match.overlap.position}"
        for match in overlaps
        if match.operation.action == "create"
    }


def check_overlaps(
    overlaps: Sequence[ForeignOverlap], schema: DestinationSchema, *, own_source: str, refuse_all: bool
) -> list[ApplyLedgerError]:
    """Return an error for each overlap that blocks the run.

    With ``refuse_all``, every overlap with another source blocks it. A second create of a kind that has only a
    uniqueness constraint always does: the server cannot upsert it and would reject it in the middle of the run.
    """
    errors: list[ApplyLedgerError] = []
    for match in overlaps:
        kind = schema.node(match.operation.kind)
        cannot_upsert = kind is not None and kind.keyed_by_constraint_alone
        if match.operation.action == "create" and match.foreign_action == "create" and cannot_upsert:
            errors.append(_overlapping_create_error(match.overlap))
        elif refuse_all and match.overlap.source != own_source:
            errors.append(_overlap_error(match.overlap))
    return errors


def _overlapping_create_error(overlap: Overlap) -> OverlappingCreateError:
    return OverlappingCreateError(
        f"Source '{overlap.source}' has already created {format_object(overlap.kind, overlap.identity)}.",
        checked=f"create {format_object(overlap.kind, overlap.identity)} ({overlap.operation_id})",
        expected="a new object, because this kind has no human-friendly id to match on",
        found=f"source {overlap.source} created it in run {overlap.run_id} (ledger position {overlap.position})",
        next_action="create a new plan, which will update the object if necessary",
    )


def _overlap_error(overlap: Overlap) -> OverlapRefusedError:
    fields = ", ".join(overlap.fields)
    difference = f"the values differ in {fields}" if fields else "no value differs"
    return OverlapRefusedError(
        f"Source '{overlap.source}' wrote {format_object(overlap.kind, overlap.identity)} after this plan was created.",
        checked=f"the operation on {format_object(overlap.kind, overlap.identity)} ({overlap.operation_id})",
        expected="no write by another source since the plan was created (--on-overlap refuse)",
        found=f"source {overlap.source} wrote it in run {overlap.run_id} (position {overlap.position}): {difference}",
        next_action="create and review a new plan, or resume with --on-overlap warn",
    )
