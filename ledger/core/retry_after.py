"""Read the ``Retry-After`` header, with which a busy server says when to send a request again."""

from __future__ import annotations

from collections.abc import Mapping


def parse_retry_after(headers: Mapping[str, str], *, limit: float) -> float | None:
    """Return the advised seconds, up to ``limit``. Return None unless the header is a whole number of seconds."""
    seconds = headers.get("retry-after", "").strip()
    if not seconds.isdecimal():
        return None
    return min(float(seconds), limit)
