"""Determine the latest time that an event log is proven to cover (ADR 0054).

Suppose that the last event in an exported log is from 20 December, and the log was signed on 29 December. The signature
proves that nothing was recorded in those nine days, so the history is complete up to 29 December. Nothing is known
about January.

Without a trusted signature, the history is known to be complete only up to 20 December. The date in the export's
``manifest.json`` proves nothing, because anybody can edit it.
"""

from datetime import UTC, datetime
from typing import NamedTuple

from ledger.audit.bounds import Bound
from ledger.audit.integrity.results import VerifyReport
from ledger.core.errors import NotFoundError
from ledger.store.changes import Selection
from ledger.store.ledger import Ledger


class EvidenceEnd(NamedTuple):
    """The last known event, the time up to which no further event was recorded, and an explanation of that time."""

    position: int
    time: datetime
    cause: str

    def covers(self, bound: Bound | None) -> bool:
        """Return whether the evidence reaches a position or a time. None is an open end, which nothing reaches."""
        if bound is None:
            return False
        return bound <= self.position if isinstance(bound, int) else bound <= self.time

    def describe(self) -> str:
        """Return the sentence for a reader."""
        return f"Nothing is known after {self.time.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC, {self.cause}."

    def require_start(self, start: Bound | None) -> None:
        """Raise ``NotFoundError`` if a period starts after the evidence ends, as it would seem to have no changes."""
        if start is not None and not self.covers(start):
            raise NotFoundError(
                f"The requested period starts after the end of the available history. {self.describe()}",
                next_action="choose an earlier period, or make a new export when the period is over",
            )

    def require_point(self, point: Bound) -> None:
        """Raise ``NotFoundError`` if the evidence ends before a position or a time whose state is asked for."""
        if not self.covers(point):
            raise NotFoundError(
                f"The export ends with event {self.position:,}, before the requested point. {self.describe()}",
                next_action="choose an earlier point, or make a later export",
            )


def get_export_end(verification: VerifyReport) -> EvidenceEnd:
    """Return the end of a verified export. Raise ``NotFoundError`` if it has no events."""
    position = verification.head_position
    if verification.signed_at is not None and not verification.unsigned_events:
        return EvidenceEnd(position, datetime.fromisoformat(verification.signed_at), "when the exported log was signed")
    if verification.head_recorded_at is None:
        raise NotFoundError("The export has no events.", next_action="export a destination that has runs")
    cause = "the time of the export's last event. No trusted key has signed that event"
    return EvidenceEnd(position, verification.head_recorded_at, cause)


async def find_ledger_end(ledger: Ledger, selection: Selection) -> EvidenceEnd:
    """Return the end of a selection's evidence: the present, or the time of the first event that it has not seen."""
    now = datetime.now(UTC)
    position = selection.until if selection.lag else selection.binding.head_position
    first_missing = await ledger.events.get_recorded_at(selection.binding.id, position + 1)
    if first_missing is None:
        return EvidenceEnd(position, now, "when the ledger was read")
    return EvidenceEnd(position, first_missing, "the time of the first event that could not be included")
