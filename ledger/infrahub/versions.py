"""Check that an Infrahub server runs a supported version.

Versions before 1.10 are not supported. They lack the error codes that apply-ledger needs to determine the outcome of a
write (G5, G6).
"""

import re

from ledger.core.errors import ConfigurationError
from ledger.core.text import shorten_text
from ledger.plan.describe import escape_name

OLDEST_SERIES = (1, 10)
NEWEST_TESTED_SERIES = (1, 12)

_SERIES = re.compile(r"(\d{1,9})\.(\d{1,9})")


def parse_series(version: str) -> tuple[int, int] | None:
    """Return the major and minor number of a version such as ``1.11.9``, ``1.12.0b1`` or ``v1.10.2+enterprise``.

    Return None for a build without a release number, such as ``dev`` or ``0.0.0``.
    """
    match = _SERIES.search(version)
    if match is None:
        return None
    series = int(match[1]), int(match[2])
    return None if series == (0, 0) else series


def format_series(series: tuple[int, int]) -> str:
    """Return a series as text, such as ``1.10``."""
    return ".".join(map(str, series))


def require_supported_version(version: str, url: str) -> None:
    """Raise ``ConfigurationError`` if the server at ``url`` is known to be too old."""
    series = parse_series(version)
    if series is not None and series < OLDEST_SERIES:
        raise ConfigurationError(
            f"Infrahub {escape_name(shorten_text(version, 60))} at {url} is not supported.",
            next_action=f"upgrade it to {format_series(OLDEST_SERIES)} or later",
        )
