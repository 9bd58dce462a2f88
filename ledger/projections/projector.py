"""Keep the ledger's derived tables (projections) up to date with the event logs (G9).

Each Infrahub branch has its own event log and one cursor. The cursor marks the last event that the tables include. In a
single transaction, a projector locks the cursor, applies the next batch of events to all tables, and advances the
cursor. Any number of projectors can therefore run at once, and each event is applied exactly once.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from ledger.core.errors import TamperingError
from ledger.database.connections import Connection, Record, Session, transaction
from ledger.projections.branches import Base, BaseBehindError
from ledger.projections.node_fold import fold_nodes
from ledger.projections.page import PAGE_SIZE, Cursor, Transaction, build_mismatch_error, follow_chain, read_page
from ledger.projections.run_tables import fold_runs

_LOCK_POLL_SECONDS = 0.05


class Rebuild(NamedTuple):
    """The result of a rebuild: the number of events and rows, and the tables whose former rows differed."""

    events: int
    rows: int
    changed_tables: list[str]


class _BusyError(Exception):
    """Another projector has locked the binding's cursor, or the cursor of a default branch that must catch up first."""


class Projector:
    """Maintains the projection tables. ``is_projector`` says whether this login may change them."""

    def __init__(self, session: Session, *, is_projector: bool) -> None:
        self._session = session
        self.is_projector = is_projector

    async def update(
        self, binding_id: int, *, until: int | None = None, wait: bool = True, page_size: int = PAGE_SIZE
    ) -> int:
        """Fold a binding's events up to its present head, and return the position that the tables have reached.

        Args:
            binding_id: The binding.
            until: Stop at this position, if the head is beyond it.
            wait: Wait for another projector or a rebuild. Otherwise, return as soon as the cursor is found locked.
            page_size: The number of events per transaction.

        Raises:
            LedgerPermissionError: There is something to fold, and this login may not change the tables.
            TamperingError: The log does not continue from the cursor, or stored data was edited.
        """
        progress = await self._session.fetch_optional("projection_progress", binding_id)
        if progress is None:
            return 0
        return await self._update_from(progress, until=until, wait=wait, page_size=page_size)

    async def update_with_base(self, binding_id: int, *, wait: bool) -> Base | None:
        """Update a binding's tables, after those of its default branch. Return its base, if it is another branch.

        See :meth:`update` for ``wait`` and the errors.
        """
        progress = await self._session.fetch_optional("progress_and_base", binding_id)
        if progress is None:
            return None
        if progress["base_id"] is not None:
            await self.update_with_base(progress["base_id"], wait=wait)
        await self._update_from(progress, wait=wait)
        return Base(progress["base_id"], position=None) if progress["is_branch"] else None

    async def _update_from(
        self, progress: Record, *, wait: bool, until: int | None = None, page_size: int = PAGE_SIZE
    ) -> int:
        binding_id, head = progress["binding_id"], progress["head_position"]
        position = await self._prepare_cursor(progress)
        if until is not None:
            head = min(head, until)
        while position < head:
            try:
                position = await self._run_locked(binding_id, partial(_advance, head=head, page_size=page_size))
            except _BusyError:
                if not wait:
                    break
                # Poll, because a rebuild can outlast the lock timeout, and a waiting query would occupy a connection.
                await asyncio.sleep(_LOCK_POLL_SECONDS)
                position = await self._prepare_cursor(await self._session.fetch_one("projection_progress", binding_id))
        return position

    async def catch_up(self, binding_id: int | None = None) -> bool:
        """Update the tables of one binding, or of all bindings, before a read. Return whether they are now current.

        The update is skipped if this login may not change the tables, or if another process is already updating them.

        Raises:
            TamperingError: A binding does not match its log. The others have been updated nevertheless.
        """
        if not self.is_projector:
            return False
        is_current = True
        errors = []
        for progress in await self._session.fetch_all("projection_progress", binding_id):
            try:
                if await self._update_from(progress, wait=False) < progress["head_position"]:
                    is_current = False
            except TamperingError as error:
                errors.append(error)
        if errors:
            raise errors[0]
        return is_current

    async def get_position(self, binding_id: int) -> int:
        """Return the position of the last event that the tables include. Rows that are read afterwards may be newer."""
        return await self._session.fetch_value("projected_position", binding_id) or 0

    async def get_lags(self, binding_id: int | None = None) -> dict[int, int]:
        """Return the number of events that the tables do not include yet, for one binding or each active one."""
        rows = await self._session.fetch_all("projection_progress", binding_id)
        return {row["binding_id"]: row["head_position"] - (row["position"] or 0) for row in rows}

    async def rebuild(self, binding_id: int, *, page_size: int = PAGE_SIZE) -> Rebuild:
        """Compute a binding's rows again. This is one transaction, so readers see the old rows until it is complete.

        Raises:
            TamperingError: The log is not an unbroken chain, or stored data was edited.
        """
        await self._session.fetch_all("create_cursor", binding_id)
        while True:
            with suppress(_BusyError):
                return await self._run_locked(binding_id, partial(_rebuild, page_size=page_size))
            await asyncio.sleep(_LOCK_POLL_SECONDS)

    async def _prepare_cursor(self, progress: Record) -> int:
        """Return the position of the cursor in a row of ``projection_progress``. A missing cursor is created.

        Raises:
            TamperingError: The log does not have the cursor's event.
        """
        if progress["head_position"] == 0:
            return 0
        if progress["position"] is None:  # Locking the cursor needs its row.
            await self._session.fetch_all("create_cursor", progress["binding_id"])
        if progress["position"] and progress["hash"] != progress["logged_hash"]:
            raise build_mismatch_error(progress["binding_id"], progress["position"])
        return progress["position"] or 0

    async def _run_locked[T](self, binding_id: int, func: Callable[[Transaction, Cursor], Awaitable[T]]) -> T:
        async def run(connection: Connection) -> T:
            async with transaction(connection):
                tx = Transaction(connection, binding_id)
                row = await tx.session.fetch_optional("try_lock_cursor", binding_id)
                if row is None:
                    raise _BusyError
                return await func(tx, Cursor(*row))

        while True:
            try:
                return await self._session.run(run, action="update the projections")
            except BaseBehindError as behind:
                if await self.update(behind.binding_id, until=behind.position, wait=False) < behind.position:
                    raise _BusyError from behind


async def _advance(tx: Transaction, cursor: Cursor, *, head: int, page_size: int) -> int:
    if cursor.position < head:  # Another projector may have moved it before this one got the lock.
        cursor = await _fold_page(tx, cursor, min(page_size, head - cursor.position))
        await tx.session.fetch_all("move_cursor", tx.binding_id, *cursor)
    return cursor.position


async def _rebuild(tx: Transaction, former: Cursor, *, page_size: int) -> Rebuild:
    progress = await tx.session.fetch_one("projection_progress", tx.binding_id)
    head: int = progress["head_position"]
    old_digests = await tx.session.fetch_all("digest_projections", tx.binding_id)
    await tx.session.fetch_all("delete_projections", tx.binding_id)

    # Compare at the former cursor, because the old rows do not include later events.
    end = min(former.position, head)
    cursor = await _fold_until(tx, Cursor(), end, page_size)
    new_digests = await tx.session.fetch_all("digest_projections", tx.binding_id)
    changed_tables = [new["name"] for old, new in zip(old_digests, new_digests, strict=True) if old != new]

    cursor = await _fold_until(tx, cursor, head, page_size)
    await tx.session.fetch_all("move_cursor", tx.binding_id, *cursor)
    if head > end:
        new_digests = await tx.session.fetch_all("digest_projections", tx.binding_id)
    return Rebuild(head, sum(table["count"] for table in new_digests), changed_tables)


async def _fold_until(tx: Transaction, cursor: Cursor, end: int, page_size: int) -> Cursor:
    while cursor.position < end:
        cursor = await _fold_page(tx, cursor, min(page_size, end - cursor.position))
    return cursor


async def _fold_page(tx: Transaction, cursor: Cursor, limit: int) -> Cursor:
    page = await read_page(tx.session, tx.binding_id, cursor.position, limit)
    reached = follow_chain(tx.binding_id, cursor, page)
    await fold_runs(tx, page)
    await fold_nodes(tx, page)
    return reached
