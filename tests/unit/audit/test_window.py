"""Parsing of range bounds."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from ledger.audit.history.window import parse_bound

SECOND = datetime(2026, 11, 30, 15, 16, 33, tzinfo=UTC)


@pytest.mark.parametrize("text", ["2026-11-30T15:16:33", "2026-11-30T15:16:33Z", "2026-11-30T16:16:33+01:00"])
def test_upper_bound_includes_whole_second(text: str) -> None:
    assert parse_bound(text, option="--from") == SECOND
    assert parse_bound(text, option="--to", upper=True) == SECOND + timedelta(microseconds=999_999)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("2026-11-30T15:16:33.25", SECOND + timedelta(milliseconds=250)),
        ("2026-11-30T15:16", SECOND.replace(second=0)),
        ("2026-11-30", datetime(2026, 11, 30, tzinfo=UTC)),
        ("1200", 1200),
    ],
)
def test_other_precisions_are_not_rounded(text: str, expected: datetime | int) -> None:
    assert parse_bound(text, option="--to", upper=True) == expected
