"""Report the files that are older than a source's ``max_age``, so that a dead export job does not go unnoticed.

The age comes from the time of the last modification, because a quiet inventory exports the same bytes every day.
"""

from collections.abc import Mapping
from datetime import UTC, datetime

from ledger.core.text import escape_text, format_duration, join_examples
from ledger.plan.report import Problem
from producers.config.model import parse_period
from producers.errors import OutdatedFileError
from producers.sources.context import build_setting_error

MAX_AGE_SETTING = "max_age"

_MAX_NAMED_FILES = 5


def parse_max_age(setting: object) -> int | None:
    """Return the setting in seconds, or None if it is not set. Raise ``ConfigurationError`` if it is invalid."""
    if setting is None:
        return None
    try:
        seconds = parse_period(setting)
    except ValueError as exc:
        raise build_setting_error(MAX_AGE_SETTING, f"is invalid: {exc}") from None
    if not seconds:
        raise build_setting_error(MAX_AGE_SETTING, "is zero", "give a period such as 2d, or remove the setting")
    return seconds


def list_age_problems(modified: Mapping[str, float], max_age: int, now: datetime) -> list[Problem]:
    """Return one problem for all files that are too old, if there are any. ``modified`` has each name's timestamp.

    The message states no age, because later passes repeat it for as long as the files stay as they are.
    """
    old_files = [name for name, timestamp in modified.items() if now.timestamp() - timestamp > max_age]
    if not old_files:
        return []
    oldest, *others = sorted(old_files, key=lambda name: (modified[name], name))
    modified_at = datetime.fromtimestamp(max(modified[oldest], 0), UTC)
    message = (
        f"The file {oldest} was last modified on {modified_at:%Y-%m-%d at %H:%M} UTC, "
        f"so it is older than the {MAX_AGE_SETTING} of {format_duration(max_age)}."
    )
    if others:
        message += f" Also too old: {join_examples(others[:_MAX_NAMED_FILES], len(others))}."
    problem = Problem(
        code=OutdatedFileError.code,
        message=escape_text(message),
        next_action=f"check the job that exports the data, or raise {MAX_AGE_SETTING}. The old rows are still synced",
        key=f"{OutdatedFileError.code}:{MAX_AGE_SETTING}",
    )
    return [problem]
