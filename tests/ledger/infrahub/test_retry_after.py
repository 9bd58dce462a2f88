"""The wait that a ``Retry-After`` header advises."""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from ledger.core import retry_after

NOW = datetime(2026, 10, 21, 7, 28, tzinfo=UTC)


@pytest.mark.parametrize(
    ("header", "seconds"),
    [
        (" 7 ", 7),
        ("3600", 30),
        ("Wed, 21 Oct 2026 07:28:20 GMT", 20),
        ("Wed Oct 21 07:28:20 2026", 20),
        ("Thu, 22 Oct 2026 07:28:00 GMT", 30),
        ("Wed, 21 Oct 2026 07:27:00 GMT", None),
        ("Wed, 99 Oct 2026 07:28:20 GMT", None),
        ("Wed, 21 Oct 99999999999999999999 07:28:20 GMT", None),
        ("-5", None),
        ("", None),
    ],
)
def test_seconds_or_a_date_give_a_wait_up_to_the_limit(
    header: str, seconds: int | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(retry_after, "time", SimpleNamespace(time=NOW.timestamp))
    assert retry_after.parse_retry_after({"retry-after": header}, limit=30) == seconds
