"""Read the lines of a stored plan in batches.

Lines are parsed in a separate thread, so that the writer can still renew its lease (its expiring write lock).

The writer validated every line before storing the plan. A line that cannot be parsed must therefore have been edited in
the database. This module skips such a line, and the ``verify`` command reports the edit.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from itertools import batched
from typing import Any

from pydantic import BaseModel, Field

from ledger.plan.canonical import Identity
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import Difference
from ledger.plan.model import DECODED, PlannedOperation
from ledger.projections.page import Transaction, parse_lines

BATCH_SIZE = 1000
"""The number of plan lines or nodes that a fold has in memory at once."""


class ObservedUpdate(BaseModel):
    """The keys of an update's coverage line that say what the object was like when the plan was made."""

    kind: str
    identity: Identity
    destination_id: str
    differences: dict[str, Difference] = Field(default_factory=dict)

    @property
    def observed_identity(self) -> Identity:
        """The identity before the update, which differs from ``identity`` for a rename."""
        renamed = {name: item.observed for name, item in self.differences.items() if name in self.identity}
        return self.identity | renamed


def parse_operation(record: dict[str, Any]) -> PlannedOperation:
    """Return the operation of a decoded line. Raise ``ValueError`` if it is invalid."""
    return PlannedOperation.model_validate(record, context=DECODED)


def iter_operations(tx: Transaction, checksum: str) -> AsyncIterator[list[PlannedOperation]]:
    """Yield the operations of a plan."""
    return _parse_batches(tx.plans.iter_plan_lines(checksum), lambda line: parse_operation(json.loads(line)))


def iter_claim_changes(tx: Transaction, checksum: str) -> AsyncIterator[list[ClaimChange]]:
    """Yield the claims that a plan changes."""
    return _parse_batches(tx.plans.iter_claim_lines(checksum), ClaimChange.model_validate_json)


def iter_observed_updates(tx: Transaction, checksum: str) -> AsyncIterator[list[ObservedUpdate]]:
    """Yield the coverage lines of a plan's updates."""
    # The lines are canonical JSON with sorted keys, so the action comes first and the others need no parsing.
    lines = (line async for line in tx.plans.iter_coverage_lines(checksum) if line.startswith(b'{"action":"update"'))
    return _parse_batches(lines, ObservedUpdate.model_validate_json)


def split_batches[T](items: Iterable[T]) -> Iterator[tuple[T, ...]]:
    """Return the items in batches of the size that all projections use."""
    return batched(items, BATCH_SIZE, strict=False)


async def _parse_batches[T](lines: AsyncIterator[bytes], parse: Callable[[bytes], T]) -> AsyncIterator[list[T]]:
    batch: list[bytes] = []
    async for line in lines:
        batch.append(line)
        if len(batch) == BATCH_SIZE:
            yield await asyncio.to_thread(parse_lines, batch, parse)
            batch = []
    if batch:
        yield await asyncio.to_thread(parse_lines, batch, parse)
