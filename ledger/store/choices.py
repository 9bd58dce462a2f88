"""Record the choices that people make between conflicting values, so that nobody replaces a choice unawares."""

from ledger.database.connections import Connection, PinnedSession, Session, build_record, transaction
from ledger.database.queries import describe_query
from ledger.events.bodies.ownership import ChosenValue, ConflictResolved
from ledger.store.changes import Resolution


class AlreadyResolvedError(Exception):
    """Somebody has resolved a conflict after it was shown. The caller words the refusal, as it knows the names.

    Attributes:
        resolution: That person's decision.
        chosen: The part of the decision that concerns this conflict.
    """

    def __init__(self, resolution: Resolution, chosen: ChosenValue) -> None:
        super().__init__(f"resolved in event {resolution.position}")
        self.resolution = resolution
        self.chosen = chosen


class ChoiceQueries:
    """The decisions about conflicts. Recording one needs the writer's role."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def record(self, binding_id: int, body: ConflictResolved) -> int:
        """Append ``conflict.resolved`` and return its position. Repeating a decision returns its first position.

        Raises:
            AlreadyResolvedError: Another decision about one of the fields follows ``body.shown_at``.
            CommandRefusedError: The destination requires a proven name, and the actor is unverified.
        """

        async def append(connection: Connection) -> int:
            session = PinnedSession(connection)
            async with transaction(connection):
                # Of two simultaneous decisions, the second waits here, and then finds the first.
                await session.fetch_value("lock_choices", binding_id)
                unseen = await _list_resolutions_after(session, binding_id, body.shown_at)
                fields = {(chosen.node_id, chosen.field) for chosen in body.choices}
                for resolution in reversed(unseen):
                    if _is_repeat(body, resolution.body):  # A double click, or a retry after a lost connection.
                        return resolution.position
                    for chosen in resolution.body.choices:
                        if (chosen.node_id, chosen.field) in fields:
                            raise AlreadyResolvedError(resolution, chosen)
                position: int = await session.fetch_value("record_choices", binding_id, body.canonical_bytes().decode())
                return position

        return await self._session.run(append, action=describe_query("record_choices"))


async def _list_resolutions_after(session: Session, binding_id: int, position: int) -> list[Resolution]:
    rows = await session.fetch_all("resolutions_after", binding_id, position)
    return [build_record(Resolution, row, body=ConflictResolved.model_validate_json(row["body"])) for row in rows]


def _is_repeat(body: ConflictResolved, recorded: ConflictResolved) -> bool:
    """Compare two decisions without the proof of the actor, which the database can add."""
    compared = {"choices", "shown_at", "actor", "reason"}
    return body.model_dump(include=compared) == recorded.model_dump(include=compared)
