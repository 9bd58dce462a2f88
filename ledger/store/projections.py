"""Storage and incremental updates of projections (G9).

Documents and their cursor change in one transaction. The cursor is updated by compare-and-set, so concurrent projectors
never apply an event twice.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Self

from tenacity import AsyncRetrying, retry_if_exception_type, stop_after_attempt, wait_random_exponential

from ledger.core.errors import ApplyLedgerError, TamperingError, UnavailableError
from ledger.events.catalog import StoredEvent
from ledger.projections.binding_status import BINDINGS, BindingStatus
from ledger.projections.fold import Fold, Key, Projection, State
from ledger.projections.ownership.fold import OWNERSHIP
from ledger.projections.registry import PROJECTIONS
from ledger.store.connection import Timeouts
from ledger.store.database import Session, transaction
from ledger.store.errors import UnreadableValueError
from ledger.store.log import parse_event
from ledger.store.ownership_documents import advance_ownership
from ledger.store.sql_files import get_query

LIVE = "live"
PAGE_SIZE = 2000


class ProjectionCollisionError(UnavailableError):
    """Another process is updating the same projection."""


@dataclass(frozen=True, slots=True)
class ProjectionSlot:
    """The live or rebuilt copy of one projection of one binding."""

    projection: Projection
    binding_id: int
    slot: str = LIVE

    @property
    def arguments(self) -> tuple[str, int, str, int]:
        """The leading arguments of the projection queries."""
        return (self.projection.name, self.projection.version, self.slot, self.binding_id)


@dataclass(frozen=True, slots=True)
class Cursor:
    """The position and hash of the last processed event. The initial position is 0."""

    position: int
    hash: bytes


class ProjectionStore:
    """Access to the stored projections. Any role can read them, but updates need the projector role."""

    def __init__(self, session: Session) -> None:
        self.session = session

    @classmethod
    async def open(
        cls,
        dsn: str,
        *,
        application_name: str = "apply-ledger projections",
        timeouts: Timeouts | None = None,
        allow_unsafe_fsync: bool = False,
    ) -> Self:
        """Connect to the database. See ``Ledger.open`` for the arguments and errors."""
        session = await Session.open(
            dsn,
            application_name=application_name,
            timeouts=timeouts or Timeouts(),
            connections=2,
            retry_for=15.0,
            allow_unsafe_fsync=allow_unsafe_fsync,
        )
        return cls(session)

    async def close(self) -> None:
        """Close the connection pool."""
        await self.session.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()

    async def catch_up(self, *, page_size: int = PAGE_SIZE) -> int:
        """Update all projections and return the number of events processed.

        If a binding fails, the others are still updated before the first error is raised.

        Raises:
            TamperingError: The log does not continue from a projection's cursor, or stored data was edited.
            ProjectionCollisionError: Another projector kept moving the same cursor.
        """
        processed = 0
        first_error: ApplyLedgerError | None = None
        for row in await self.session.fetch_all("bindings", None, None, None):
            try:
                processed += await self._catch_up_binding(row, page_size)
            except (TamperingError, ProjectionCollisionError, UnreadableValueError) as exc:
                first_error = first_error or exc
        if first_error is not None:
            raise first_error
        return processed

    async def catch_up_ownership(self) -> None:
        """Update only the ownership projection. See :meth:`catch_up` for the errors."""
        for row in await self.session.fetch_all("bindings", None, None, None):
            await self.follow(ProjectionSlot(OWNERSHIP, row["id"]))

    async def _catch_up_binding(self, row: Any, page_size: int) -> int:
        processed = 0
        for projection in PROJECTIONS:
            target = ProjectionSlot(projection, row["id"])
            reached, count = await self.follow(target, page_size=page_size)
            processed += count
            if projection is not OWNERSHIP:  # It checks its own cursor, and may be left to another process.
                _require_same_log(target, reached, row["head_position"], row["head_hash"])
        return processed

    async def follow(
        self, target: ProjectionSlot, *, until: int | None = None, page_size: int = PAGE_SIZE
    ) -> tuple[Cursor, int]:
        """Process events up to ``until`` or the head. Return the new cursor and the number of events."""
        await self.session.run(
            lambda connection: connection.execute(get_query("ensure_projection_cursor"), *target.arguments),
            action="create the projection cursor",
        )
        processed = 0
        while True:
            if target.projection is OWNERSHIP:
                cursor, count = await _retry_on_collision(self._process_ownership, target, until)
            else:
                cursor, count = await _retry_on_collision(self._process_page, target, until, page_size)
            processed += count
            if count == 0:
                return cursor, processed

    async def get_binding_statuses(self, binding_ids: Sequence[int]) -> dict[int, BindingStatus]:
        """Return the status of each binding that has events, by ID."""
        rows = await self.session.fetch_all("documents_of_bindings", BINDINGS.name, BINDINGS.version, list(binding_ids))
        return {row["binding_id"]: BindingStatus.read(row["document"], row["binding_id"], Key("", "")) for row in rows}

    async def get_cursor(self, target: ProjectionSlot) -> Cursor | None:
        """Return the cursor of a projection, or None if it has none yet."""
        row = await self.session.fetch_one("projection_cursor", *target.arguments)
        return Cursor(row["position"], row["hash"]) if row else None

    async def get_max_lag(self) -> int:
        """Return the largest number of unprocessed events of any projection."""
        lag = 0
        for row in await self.session.fetch_all("bindings", None, None, None):
            for projection in PROJECTIONS:
                reached = await self.get_cursor(ProjectionSlot(projection, row["id"]))
                lag = max(lag, row["head_position"] - (reached.position if reached else 0))
        return lag

    async def _process_ownership(self, target: ProjectionSlot, until: int | None) -> tuple[Cursor, int]:
        count = await self.session.run(
            lambda connection: advance_ownership(connection, target.binding_id, target.slot, until),
            action="update the projection",
        )
        cursor = await self.get_cursor(target)
        if cursor is None:
            raise _collision_error(target)
        return cursor, count

    async def _process_page(self, target: ProjectionSlot, until: int | None, page_size: int) -> tuple[Cursor, int]:
        previous = None
        # Another projector can win every page of a large run. That is no failure while the cursor advances.
        while (cursor := await self.get_cursor(target)) is not None and cursor != previous:
            previous = cursor
            rows = await self.session.fetch_all("events", target.binding_id, cursor.position, until, page_size)
            events = [parse_event(row) for row in rows]
            if not events:
                return cursor, 0
            _require_linked(target, cursor, events)
            reached = Cursor(events[-1].position, events[-1].hash)
            update = partial(_apply_events, target=target, cursor=cursor, reached=reached, events=events)
            with suppress(ProjectionCollisionError):
                await self.session.run(update, action="update the projection")
                return reached, len(events)
        raise _collision_error(target)


async def _retry_on_collision(step: Any, *arguments: Any) -> Any:
    """Retry ``step`` if another projector moved the cursor. Each attempt reads the cursor again."""
    retrying = AsyncRetrying(
        retry=retry_if_exception_type(ProjectionCollisionError),
        stop=stop_after_attempt(10),
        wait=wait_random_exponential(multiplier=0.01, max=1.0),
        reraise=True,
    )
    return await retrying(step, *arguments)


async def _apply_events(
    connection: Any, target: ProjectionSlot, cursor: Cursor, reached: Cursor, events: Sequence[StoredEvent]
) -> None:
    """Apply events in one transaction. Moving the cursor first locks out concurrent projectors."""
    async with transaction(connection):
        moved = await connection.fetchval(
            get_query("move_projection_cursor"),
            *target.arguments,
            reached.position,
            reached.hash,
            cursor.position,
            cursor.hash,
        )
        if moved is None:
            raise _collision_error(target)
        steps = list(_iter_steps(target.projection, events))
        keys = sorted({key for key, _, _ in steps})
        columns = [[key.subject for key in keys], [key.item for key in keys]]
        stored = await connection.fetch(get_query("projection_documents"), *target.arguments, *columns)
        documents = {Key(row["subject"], row["item"]): row["document"] for row in stored}
        states = _fold(steps, documents, target.binding_id)
        texts = [states[key].canonical_bytes().decode() for key in keys]
        await connection.execute(get_query("put_projection_documents"), *target.arguments, *columns, texts)


def _iter_steps(projection: Projection, events: Iterable[StoredEvent]) -> Iterable[tuple[Key, Fold[Any], StoredEvent]]:
    for event in events:
        for fold in projection.folds:
            if key := fold.key(event):
                yield key, fold, event


def _fold(
    steps: Iterable[tuple[Key, Fold[Any], StoredEvent]], documents: dict[Key, str], binding_id: int
) -> dict[Key, State]:
    states: dict[Key, State] = {}
    for key, fold, event in steps:
        before = states.get(key)
        if before is None and key in documents:
            before = fold.model.read(documents[key], binding_id, key)
        states[key] = fold.apply(before, event)
    return states


def _require_linked(target: ProjectionSlot, cursor: Cursor, events: Sequence[StoredEvent]) -> None:
    """Check that the events form an unbroken chain from the cursor."""
    position, head = cursor.position, cursor.hash
    for event in events:
        if event.position != position + 1 or event.prev_hash != head:
            raise _drift_error(target, f"event {position + 1} after {head.hex()[:16]}", f"event {event.position}")
        position, head = event.position, event.hash


def _require_same_log(target: ProjectionSlot, reached: Cursor, head_position: int, head_hash: bytes) -> None:
    """Check that the cursor has passed the head that was read earlier, or matches its hash."""
    if reached.position < head_position or (reached.position == head_position and reached.hash != head_hash):
        raise _drift_error(target, f"the head {head_position} {head_hash.hex()[:16]}", f"position {reached.position}")


def _collision_error(target: ProjectionSlot) -> ProjectionCollisionError:
    return ProjectionCollisionError(
        f"Another process is updating projection {target.projection.name} of binding {target.binding_id}.",
        next_action="try again",
    )


def _drift_error(target: ProjectionSlot, expected: str, found: str) -> TamperingError:
    return TamperingError(
        f"Projection {target.projection.name} of binding {target.binding_id} does not match the event log:"
        f" expected {expected}, found {found}.",
        next_action="run `apply-ledger verify` and, if the log is intact, `apply-ledger rebuild`",
    )
