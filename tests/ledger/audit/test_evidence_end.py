"""Up to when an export shows what was written."""

from datetime import UTC, datetime

import pytest

from ledger.audit.integrity.results import VerifyReport
from ledger.audit.report.evidence import get_export_end
from ledger.core.errors import NotFoundError


def december(day: int) -> datetime:
    return datetime(2026, 12, day, tzinfo=UTC)


@pytest.mark.parametrize(
    ("signed_on", "unsigned_events", "last_day"),
    [
        pytest.param(29, 0, 29, id="a signature covers the quiet days before it"),
        pytest.param(10, 0, 10, id="an appended event without effect extends nothing"),
        pytest.param(10, 3, 20, id="accepted unsigned events"),
        pytest.param(None, 9, 20, id="no signature"),
    ],
)
def test_export_ends_with_its_signature_or_its_last_event(
    signed_on: int | None, unsigned_events: int, last_day: int
) -> None:
    verification = VerifyReport(
        url="https://infrahub.example",
        branch="main",
        head_position=9,
        head_hash="ab" * 32,
        head_recorded_at=december(20),
        signed_at=december(signed_on).isoformat() if signed_on else None,
        unsigned_events=unsigned_events,
    )
    end = get_export_end(verification)
    assert (end.covers(december(last_day)), end.covers(9), end.covers(None)) == (True, True, False)
    for start in (december(last_day + 1), 10):
        with pytest.raises(NotFoundError, match=f"Nothing is known after 2026-12-{last_day}"):
            end.require_start(start)
