"""Check the planner's shortcut for settled claims, which would otherwise omit a record without any sign."""

from contextlib import AbstractContextManager
from unittest import mock

from producers.planner.ownership.claims import _ChangeBuilder


def check_skipped_claims() -> AbstractContextManager[object]:
    """Compare each claim that the planner skips the long way too, and fail the plan if that finds a change."""
    can_skip = _ChangeBuilder._can_skip

    def can_skip_and_compare(builder, object_id, planned):
        is_skipped = can_skip(builder, object_id, planned)
        if is_skipped:
            change = builder._compare(object_id, planned)
            assert change is None, f"The shortcut for settled claims has omitted {change!r}."
        return is_skipped

    return mock.patch.object(_ChangeBuilder, "_can_skip", can_skip_and_compare)
