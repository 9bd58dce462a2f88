"""Truncation of lists that exceed the size of an event or of a detail row."""

from __future__ import annotations

import hashlib
import json

import pytest

from consumers.writer import recorder as cuts
from ledger.core.errors import Finding
from ledger.plan.canonical import canonical_json_bytes
from tests.support.fakes.memory_ledger import MemoryLedger

FINDINGS = [
    Finding(code="Fault", message="It failed.", checked=f"row {number}", expected="a", found="b" * 100, next_action="c")
    for number in range(3000)
]


@pytest.mark.rules("G11")
async def test_g11_long_list_is_stored_as_detail() -> None:
    ledger = MemoryLedger()
    kept, cut = await cuts.truncate_list(ledger, FINDINGS)
    assert cut is not None
    assert 0 < len(kept) < cut.total == 3000
    whole = canonical_json_bytes([finding.model_dump(mode="json") for finding in FINDINGS])
    assert ledger.details == {cut.sha256: whole}
    assert hashlib.sha256(whole).hexdigest() == cut.sha256


@pytest.mark.rules("G10", "G11")
async def test_g10_list_above_detail_limit_keeps_its_total(monkeypatch: pytest.MonkeyPatch) -> None:
    """An oversized append would be retried forever and block the binding."""
    limit = 300_000
    monkeypatch.setattr(cuts, "MAX_DETAIL_BYTES", limit)
    ledger = MemoryLedger()
    _, cut = await cuts.truncate_list(ledger, FINDINGS)
    assert cut is not None
    assert cut.total == 3000
    (stored,) = ledger.details.values()
    items = json.loads(stored)
    assert limit - 200 < len(stored) <= limit
    assert [item["checked"] for item in items] == [finding.checked for finding in FINDINGS[: len(items)]]


async def test_short_list_stores_no_detail() -> None:
    ledger = MemoryLedger()
    assert await cuts.truncate_list(ledger, FINDINGS[:3]) == (FINDINGS[:3], None)
    assert await cuts.truncate_list(ledger, []) == ([], None)
    assert ledger.details == {}
