"""Lookup of the values that a plan observed before an operation (H16).

Coverage lines are sorted like operations, by tier and id (H24), so a binary search replaces an index.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ledger.audit.records import get_text, try_parse_object
from ledger.plan.records import get_sort_key
from ledger.store.ledger import Ledger


async def find_coverage(
    ledger: Ledger, checksum: str, operation: Mapping[str, Any], *, ordinal: int = 0
) -> dict[str, Any] | None:
    """Return the coverage record of an operation, or None if the plan has no valid one.

    A step shares the record of its main update. A step of a new object has no observed values, and so no record.

    Args:
        ledger: The ledger to read.
        checksum: The plan's checksum.
        operation: The parsed plan line.
        ordinal: The operation's index, if known. It narrows the search, because only coverage lines without an
            operation can move the record past that index.
    """
    if "step" in operation:
        node_id = get_text(dict(operation), "destination_id")
        line = await ledger.find_update_coverage(checksum, node_id) if node_id else None
        return None if line is None else try_parse_object(line)
    plan = await ledger.get_plan(checksum)
    target = get_sort_key(operation)
    if plan is None or not plan.coverage_count or target is None:
        return None
    low, high = 0, plan.coverage_count
    guess, max_index = min(ordinal, high - 1), ordinal + high - plan.operations_count
    while low < high:
        record = await _fetch_record(ledger, checksum, guess)
        sort_key = None if record is None else get_sort_key(record)
        if record is not None and sort_key == target and record.get("operation_id") == target[1]:
            return record
        # Without a record, only pooled lines follow, and they have no operation.
        low, high = (guess + 1, high) if sort_key is not None and sort_key < target else (low, guess)
        guess = (low + (min(high, max_index + 1) if low <= max_index else high)) // 2
    return None


async def _fetch_record(ledger: Ledger, checksum: str, ordinal: int) -> dict[str, Any] | None:
    line = await ledger.get_coverage_line(checksum, ordinal)
    return None if line is None else try_parse_object(line)
