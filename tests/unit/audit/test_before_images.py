"""Binary search for an operation's coverage line."""

from __future__ import annotations

import json
import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, cast

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ledger.audit.history.before_images import find_coverage
from ledger.plan.canonical import operation_id
from ledger.plan.records import get_sort_key
from ledger.store.ledger import Ledger
from ledger.store.records import StoredPlan


@dataclass
class _FakeLedger:
    """A fake ledger that serves one plan's coverage and counts the queries."""

    operations: int
    lines: Sequence[dict[str, Any]]
    queries: int = 0

    async def get_plan(self, checksum: str) -> StoredPlan:
        return StoredPlan(checksum, b"{}", self.operations, len(self.lines))

    async def get_coverage_line(self, checksum: str, ordinal: int) -> bytes | None:
        self.queries += 1
        assert 0 <= ordinal < len(self.lines)
        return json.dumps(self.lines[ordinal]).encode()


def _make_record(number: int, *, written: bool) -> dict[str, Any]:
    identity = {"name": f"object {number}"}
    record: dict[str, Any] = {"kind": "BuiltinTag", "identity": identity, "tier": number % 3}
    if written:
        return {**record, "action": "update", "operation_id": operation_id("update", "BuiltinTag", identity)}
    return {**record, "action": "none"}


@settings(deadline=None)
@given(written=st.lists(st.booleans(), min_size=1, max_size=60), wrong=st.integers(0, 80))
@pytest.mark.rules("H16", "H24")
async def test_search_finds_line_in_logarithmic_queries(written: list[bool], wrong: int) -> None:
    lines = sorted(
        (_make_record(number, written=flag) for number, flag in enumerate(written)),
        key=lambda record: get_sort_key(record) or (0, ""),
    )
    operations = [line for line in lines if line["action"] != "none"]
    for ordinal, operation in enumerate(operations):
        for hint in (ordinal, 0, wrong):
            ledger = _FakeLedger(len(operations), lines)
            assert await find_coverage(cast("Ledger", ledger), "c", operation, ordinal=hint) == operation
            assert ledger.queries <= 2 * math.ceil(math.log2(len(lines) + 1)) + 2
            if hint == ordinal and len(lines) == len(operations):
                assert ledger.queries == 1


@settings(deadline=None)
@given(kept=st.integers(0, 20), ordinal=st.integers(0, 40))
async def test_search_for_missing_line_ends_quickly(kept: int, ordinal: int) -> None:
    """The coverage may be truncated or belong to another plan."""
    lines = sorted(
        (_make_record(n, written=True) for n in range(kept)), key=lambda record: get_sort_key(record) or (0, "")
    )
    ledger = _FakeLedger(40, lines)
    missing = _make_record(99, written=True)
    assert await find_coverage(cast("Ledger", ledger), "c", missing, ordinal=ordinal) is None
    assert ledger.queries <= 2 * math.ceil(math.log2(len(lines) + 1)) + 2
