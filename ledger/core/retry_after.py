"""Read the ``Retry-After`` header, with which a busy server says when to send a request again."""

import time
from collections.abc import Mapping
from datetime import UTC
from email.utils import parsedate_to_datetime


def parse_retry_after(headers: Mapping[str, str], *, limit: float) -> float | None:
    """Return the advised seconds, up to ``limit``, or None without advice. The header holds seconds or a date."""
    text = headers.get("retry-after", "").strip()
    if text.isdecimal():
        return min(float(text), limit)
    try:
        date = parsedate_to_datetime(text)
    except ValueError, OverflowError:
        return None
    # An HTTP date is in UTC, even in the format that names no time zone.
    seconds = date.replace(tzinfo=date.tzinfo or UTC).timestamp() - time.time()
    if seconds <= 0:  # The clocks may disagree, so the caller should back off instead of retrying at once.
        return None
    return min(seconds, limit)
