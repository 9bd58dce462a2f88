"""Query the results of writes and runs for the change feed in Kafka.

The queries read the ledger's derived tables (projections), which may not include the latest events yet.
"""

from dataclasses import dataclass
from datetime import datetime

from ledger.database.connections import Session
from ledger.events.bodies.operations import Effect
from ledger.events.catalog import RUN_END_KINDS, START_KINDS
from ledger.store.history import Action, Outcome


@dataclass(frozen=True, slots=True)
class DecidingAttempt:
    """The attempt that decides the outcome of an operation, among those up to an event.

    Attributes:
        event_position: The position of that event, which is an outcome or a check of the operation.
        position: The event of this attempt's outcome.
        revision: The last of the operation's events that this reflects. A check can be later than ``event_position``.
        coverage: The operation's coverage line, only if the attempt failed or was skipped.
    """

    event_position: int
    position: int
    revision: int
    recorded_at: datetime
    run_id: str
    operation_id: str
    attempt: int
    action: Action
    kind: str
    name: str
    node_id: str | None
    outcome: Outcome
    effect: Effect | None
    error: str | None
    message: str | None
    coverage: str | None


@dataclass(frozen=True, slots=True)
class RunEnd:
    """An event that ended a run, and the operations until then by their checked outcome.

    ``revision`` is the position of that event, or of a later check of one of the operations.
    """

    position: int
    kind: str
    recorded_at: datetime
    revision: int
    applied: int
    failed: int
    unknown: int
    skipped: int


class FeedQueries:
    """What the change feed needs to know about a run."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def list_deciding_attempts(self, binding_id: int, after: int, until: int) -> list[DecidingAttempt]:
        """Return an attempt for each outcome and each check after one position and up to another, in their order."""
        rows = await self._session.fetch_all("feed_operations", binding_id, after, until)
        return [DecidingAttempt(**row) for row in rows]

    async def find_run_end(self, binding_id: int, run_id: str, at: int) -> RunEnd | None:
        """Return the end that a run has reached at a position, or None if it is in progress there."""
        row = await self._session.fetch_optional(
            "feed_run_end",
            binding_id=binding_id,
            run_id=run_id,
            position=at,
            start_kinds=sorted(START_KINDS),
            end_kinds=sorted(RUN_END_KINDS),
        )
        return None if row is None else RunEnd(**row)
