"""Outcomes joined with their plan lines, and the fields that each operation actually sent."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Mapping
from itertools import groupby
from typing import Any, NamedTuple

from ledger.audit import Progress
from ledger.audit.records import get_text, try_parse_object
from ledger.core.errors import TamperingError
from ledger.events.commit import format_utc
from ledger.plan.records import asserted_fields
from ledger.store.ledger import Ledger
from ledger.store.log import BindingRow, OutcomeRow

_STATE_KINDS = frozenset({"operation.applied", "operation.unknown", "operation.skipped"})
"""The outcomes that affect an object's state. A failed operation is proven to have written nothing."""


class OperationOutcome(NamedTuple):
    """One outcome of an operation. ``object_key`` is in hex, and ``node_id`` is empty unless it was applied."""

    position: int
    kind: str
    run_id: str | None
    recorded_at: str
    object_key: str
    node_id: str
    omitted_fields: list[str]


async def iter_outcomes(
    ledger: Ledger, row: BindingRow, *, until: int, progress: Progress | None = None
) -> AsyncIterator[tuple[OperationOutcome, bytes]]:
    """Yield each applied, unknown or skipped outcome up to position ``until`` with its plan line, in log order.

    Raises:
        TamperingError: A run has outcomes but no stored plan.
    """
    async for page in ledger.iter_outcome_pages(row.id, until=until):
        relevant = (event for event in page if event.kind in _STATE_KINDS and event.ordinal is not None)
        for run_id, group in groupby(relevant, lambda event: event.run_id or ""):
            events = list(group)
            ordinals = [event.ordinal or 0 for event in events]
            checksum = await fetch_plan_checksum(ledger, row, run_id)
            lines = await ledger.get_plan_lines(checksum, min(ordinals), max(ordinals))
            for event, ordinal in zip(events, ordinals, strict=True):
                if ordinal in lines:
                    object_key, line = lines[ordinal]
                    yield _decode_outcome(event, object_key), line
        if progress:
            progress(page[-1].position, until)


def find_relationships(operation: Mapping[str, Any], omitted: Collection[str] = ()) -> set[str]:
    """Return the fields that an operation, or the ``omitted_fields`` of its outcome, shows to be relationships.

    Collect these over all outcomes of an object, because only an applied outcome lists its omitted fields.
    """
    names = set(omitted)
    if isinstance(references := operation.get("relationships"), list):
        names.update(name for reference in references if (name := get_text(reference, "field")))
    return names


def get_written_fields(operation: Mapping[str, Any], relationships: Collection[str]) -> dict[str, Any]:
    """Return the values that an operation asserts. A cleared relationship is None, but a null one is never sent."""
    references = find_relationships(operation)
    return {
        name: value
        for name, value in asserted_fields(operation).items()
        if value is not None or name in references or name not in relationships
    }


def _decode_outcome(event: OutcomeRow, object_key: bytes) -> OperationOutcome:
    body = try_parse_object(event.body.encode()) or {}
    return OperationOutcome(
        position=event.position,
        kind=event.kind,
        run_id=event.run_id,
        recorded_at=format_utc(event.recorded_at),
        object_key=object_key.hex(),
        node_id=get_text(body, "node_id") or "",
        omitted_fields=body.get("omitted_fields") or [],
    )


async def fetch_plan_checksum(ledger: Ledger, row: BindingRow, run_id: str) -> str:
    """Return the checksum of a run's plan, or raise ``TamperingError``."""
    artifact = await ledger.get_artifact(row.id, run_id)
    if artifact is None:
        raise TamperingError(
            f"Run {run_id} has outcomes, but its plan is missing from the ledger.",
            next_action="run `apply-ledger verify`",
        )
    return artifact.checksum
