"""Convert the start or end of a requested period to a position in the event log.

A *position* is an event's sequence number. A user can give either a position or a timestamp.

A timestamp is resolved by a binary search over the times at which the database recorded the events. If the database's
clock was ever set back, a timestamp can be ambiguous. A position is always exact.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, time

from ledger.core.errors import UsageError
from ledger.database.log import BindingRow
from ledger.store.ledger import Ledger

_DATE = re.compile(r"\d{4}-(\d\d-\d\d|W\d\d-\d)")
_WHOLE_SECONDS = re.compile(r"[T ]\d\d:\d\d:\d\d(?![.,\d])")
_COMPACT_DATE = re.compile(r"20\d\d[01]\d[0-3]\d")

Bound = int | datetime
"""A position or a timezone-aware timestamp."""


def parse_bound(text: str, *, option: str, upper: bool = False) -> Bound:
    """Parse a position or an ISO 8601 timestamp, which defaults to UTC.

    Args:
        text: The value to parse.
        option: The option's name, for the error message.
        upper: Whether this is an upper bound. If so, a date includes that whole day. A time without fractions includes
            that whole second, so that a time copied from a table includes its event.

    Raises:
        UsageError: ``text`` is neither a position nor a timestamp.
    """
    if text.isascii() and text.isdigit() and len(text) < 19:
        return int(text)
    try:
        timestamp = datetime.fromisoformat(text)
        if upper and _DATE.fullmatch(text):
            timestamp = datetime.combine(timestamp, time.max)
        elif upper and _WHOLE_SECONDS.search(text):
            timestamp = timestamp.replace(microsecond=999_999)
        if timestamp.tzinfo is None:
            timestamp = timestamp.replace(tzinfo=UTC)
        return timestamp.astimezone(UTC)
    except (ValueError, OverflowError):  # OverflowError: out of range after conversion to UTC.
        raise UsageError(
            f"The value {text!r} of {option} is not a date, a time or an event number.",
            next_action="pass a date such as 2026-11-29, a time such as 2026-11-29T18:05:00+01:00, or an event number",
        ) from None


async def resolve_upper_bound(ledger: Ledger, row: BindingRow, bound: Bound | None) -> int:
    """Return the position of the last event at or before ``bound``, or 0 if there is none. None means the head."""
    if bound is None:
        return row.head_position
    if isinstance(bound, int):
        _reject_compact_date(row, bound)
        return min(bound, row.head_position)
    return await _count_events(ledger, row, bound, inclusive=True)


async def resolve_lower_bound(ledger: Ledger, row: BindingRow, bound: Bound | None) -> int:
    """Return the position of the last event before ``bound``, so that reading can start after it."""
    if bound is None:
        return 0
    if isinstance(bound, int):
        _reject_compact_date(row, bound)
        return max(bound - 1, 0)
    return await _count_events(ledger, row, bound, inclusive=False)


def _reject_compact_date(row: BindingRow, position: int) -> None:
    if position > row.head_position and _COMPACT_DATE.fullmatch(str(position)):
        raise UsageError(
            f"The log has no event {position}.", next_action="if you meant a date, write it with dashes: 2026-11-29"
        )


async def _count_events(ledger: Ledger, row: BindingRow, timestamp: datetime, *, inclusive: bool) -> int:
    """Count the events recorded before ``timestamp`` and, if ``inclusive``, at it."""
    low, high = 0, row.head_position
    while low < high:
        middle = (low + high + 1) // 2
        recorded = await ledger.events.get_recorded_at(row.id, middle)
        is_before = recorded is not None and recorded < timestamp
        if is_before or (inclusive and recorded == timestamp):
            low = middle
        else:
            high = middle - 1
    return low
