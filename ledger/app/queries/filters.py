"""Filters for lists of runs and operations."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Literal

from ledger.app.queries import models, run_models, views
from ledger.audit.model.records import try_parse_object
from ledger.store.pages import OperationRow, RunRow


@dataclass(frozen=True, slots=True)
class RunFilter:
    """Selects runs. A field that is None matches everything.

    ``since`` (inclusive) and ``until`` (exclusive) apply to the time at which the commit was received. ``text`` is a
    case-insensitive search in the run ID, source, actor and the start of the reason.
    """

    binding_id: int | None = None
    source: str | None = None
    state: run_models.RunStateName | None = None
    since: datetime | None = None
    until: datetime | None = None
    text: str | None = None

    def matches(self, row: RunRow) -> bool:
        """Return whether the run passes the filter."""
        state = row.line.state if row.line else "open"
        return (
            self.binding_id in (None, row.binding_id)
            and self.source in (None, row.source)
            and self.state in (None, state)
            and not self.is_too_old(row)
            and (self.until is None or row.received_at < self.until)
            and (
                self.text is None or any(self.text.casefold() in field.casefold() for field in _get_search_fields(row))
            )
        )

    def is_too_old(self, row: RunRow) -> bool:
        """Return whether the run was received before ``since``."""
        return self.since is not None and row.received_at < self.since

    @property
    def uses_time_index(self) -> bool:
        """Whether to read the index of all runs by time instead of the inbox of one binding."""
        return self.binding_id is None or self.until is not None

    @property
    def matches_all(self) -> bool:
        """Whether every row read from the index passes the filter."""
        any_binding = self.binding_id is None or not self.uses_time_index
        return any_binding and self.source is None and self.state is None and self.text is None


def _get_search_fields(row: RunRow) -> tuple[str, ...]:
    actor = row.line.commitment.actor if row.line and row.line.commitment else ""
    return (row.run_id, row.source, actor, row.reason or "")


@dataclass(frozen=True, slots=True)
class OperationFilter:
    """Selects operations of a run.

    ``outcome`` is the outcome over all attempts. ``attempt_outcome`` matches any single attempt, even if a later one
    succeeded.
    """

    outcome: models.OutcomeName | None = None
    kind: str | None = None
    attempt_outcome: Literal["failed", "unknown"] | None = None
    excluded_outcome: models.OutcomeName | None = None

    def matches(self, row: OperationRow) -> bool:
        """Return whether the operation passes the filter."""
        outcome = views.get_outcome(row)
        if self.outcome not in (None, outcome) or outcome == self.excluded_outcome:
            return False
        return self.kind is None or (try_parse_object(row.line) or {}).get("kind") == self.kind

    @property
    def matches_all(self) -> bool:
        """Whether the filter is empty."""
        return (
            self.outcome is None
            and self.kind is None
            and self.attempt_outcome is None
            and self.excluded_outcome is None
        )
