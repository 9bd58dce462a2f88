"""The Jinja2 environment and its filters."""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

from jinja2 import Environment, FileSystemLoader, StrictUndefined

from ledger.core.errors import format_sentence
from ledger.core.text import escape_text, shorten_text
from ledger.web.dashboard.assets import Assets
from ledger.web.dashboard.run_view import strip_next_action
from ledger.web.dashboard.states import get_state

FOLDER = Path(__file__).parent / "templates"
PLACEHOLDER = "–"
MAX_EXPANDED_LENGTH = 200_000
"""Maximum number of characters of an expanded value. The API returns longer values in full."""


def create_environment(assets: Assets) -> Environment:
    """Create an environment that escapes all output and treats undefined variables as errors."""
    environment = Environment(
        loader=FileSystemLoader(FOLDER),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        auto_reload=False,
        cache_size=200,
    )
    environment.tests["timestamp"] = is_timestamp
    environment.filters |= {
        "number": format_number,
        "timestamp": format_timestamp,
        "iso": format_iso,
        "duration": format_duration,
        "local": format_datetime_input,
        "shorten": shorten_text,
        "expanded": format_expanded,
        "sentence": format_sentence,
        "without_next_action": strip_next_action,
        "value": format_value,
        "tone": lambda name: get_state(name).tone,
        "label": lambda name: get_state(name).label,
        "meaning": lambda name: get_state(name).meaning,
    }
    environment.globals |= {"asset": assets.url, "href": href, "ago": format_age, "elapsed": get_elapsed}
    return environment


def format_number(value: int | None) -> str:
    """Format a number with thousands separators, or None as a dash."""
    return PLACEHOLDER if value is None else f"{value:,}"


def parse_timestamp(value: datetime | str) -> datetime:
    """Return a ledger timestamp as a UTC datetime."""
    return (datetime.fromisoformat(value) if isinstance(value, str) else value).astimezone(UTC)


def is_timestamp(value: str | None) -> bool:
    """Return whether text supplied by a client can be displayed as a timestamp."""
    try:
        parse_timestamp(value or "")
    except (ValueError, OverflowError):
        return False
    return True


def format_timestamp(value: datetime | str) -> str:
    """Format a timestamp to the second, in UTC."""
    return parse_timestamp(value).strftime("%Y-%m-%d %H:%M:%S UTC")


def format_iso(value: datetime | str) -> str:
    """Format a timestamp as ISO 8601 with microseconds."""
    return parse_timestamp(value).isoformat(timespec="microseconds")


def format_datetime_input(value: datetime) -> str:
    """Format a timestamp in UTC for a ``datetime-local`` input, which holds at most milliseconds."""
    when = parse_timestamp(value).replace(tzinfo=None)
    return when.isoformat(timespec="milliseconds" if when.microsecond else "seconds" if when.second else "minutes")


def get_elapsed(begin: datetime | str, end: datetime | str) -> float:
    """Return the seconds between two timestamps."""
    return max(0.0, (parse_timestamp(end) - parse_timestamp(begin)).total_seconds())


def format_age(value: datetime | str, now: datetime) -> str:
    """Format the age of a timestamp. A timestamp in the future reads "just now"."""
    seconds = max(0.0, (now - parse_timestamp(value)).total_seconds())
    return "just now" if seconds < 1 else f"{format_duration(seconds)} ago"


_UNITS = ((86400, "d"), (3600, "h"), (60, "min"), (1, "s"))


def format_duration(seconds: float | None) -> str:
    """Format a duration with at most two units: ``3 h 12 min``, ``4.2 s``, ``870 ms``."""
    if seconds is None:
        return PLACEHOLDER
    if seconds < 1:
        return f"{seconds * 1000:.0f} ms"
    if seconds < 10:
        return f"{seconds:.1f} s"
    rest = round(seconds)
    parts: list[str] = []
    for size, unit in _UNITS:
        count, rest = divmod(rest, size)
        if count or parts:
            parts.append(f"{count:,} {unit}" if count else "")
        if len(parts) == 2:
            break
    return " ".join(part for part in parts if part)


def format_expanded(text: str) -> str:
    """Escape invisible characters and limit the text to ``MAX_EXPANDED_LENGTH``."""
    return shorten_text(text, MAX_EXPANDED_LENGTH)


def format_value(value: Any) -> str:
    """Return a string unchanged and any other value as JSON."""
    return value if isinstance(value, str) else escape_text(json.dumps(value, ensure_ascii=False))


def href(path: str, segments: Mapping[str, Any] | None = None, **query: Any) -> str:
    """Build a URL by filling the ``{placeholders}`` of ``path`` and appending the non-empty query parameters."""
    for key, value in (segments or {}).items():
        path = path.replace("{" + key + "}", quote(str(value), safe=""))
    parameters = {key: _format_parameter(value) for key, value in query.items() if value not in (None, "")}
    return f"{path}?{urlencode(parameters)}" if parameters else path


def _format_parameter(value: Any) -> str:
    return format_iso(value) if isinstance(value, datetime) else str(value)
