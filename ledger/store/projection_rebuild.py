"""Rebuild projections from the first event and compare them with the live copies (G9)."""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import Any

from ledger.core.errors import UnavailableError
from ledger.projections.fold import Projection
from ledger.projections.registry import PROJECTIONS
from ledger.store.connection import Timeouts, connect
from ledger.store.database import transaction
from ledger.store.errors import translate_errors
from ledger.store.projections import PAGE_SIZE, Cursor, ProjectionSlot, ProjectionStore
from ledger.store.sql_files import get_query

SHADOW = "rebuild"
_LOCK_IDLE_TIMEOUT = 7 * 24 * 3600.0
_TIMEOUTS = Timeouts(statement=600.0, idle_in_transaction=600.0)


@dataclass(frozen=True, slots=True)
class RebuildResult:
    """The result of rebuilding one projection of one binding.

    Attributes:
        projection: The name and version, such as ``runs/1``.
        position: The position at which the copies were compared.
        documents: The number of rebuilt documents.
        equal: Whether the copies were identical, or None if there was no live copy.
        digest: The SHA-256 of the rebuilt keys and documents.
        live_digest: The SHA-256 of the live keys and documents.
    """

    projection: str
    binding_id: int
    position: int
    documents: int
    equal: bool | None
    digest: str
    live_digest: str


@dataclass(frozen=True, slots=True)
class _Contents:
    documents: int
    digest: str


async def rebuild(
    projector_dsn: str, *, allow_unsafe_fsync: bool = False, page_size: int = PAGE_SIZE
) -> list[RebuildResult]:
    """Rebuild all projections and replace live copies that differ or are missing.

    Args:
        projector_dsn: The DSN of a projector role.
        allow_unsafe_fsync: Accept a server without fsync. For tests only.
        page_size: The number of events per transaction.

    Raises:
        UnavailableError: Another rebuild is running.
        TamperingError: The log has a gap or a broken link.
    """
    async with (
        _hold_rebuild_lock(projector_dsn),
        await ProjectionStore.open(
            projector_dsn,
            application_name="apply-ledger rebuild",
            timeouts=_TIMEOUTS,
            allow_unsafe_fsync=allow_unsafe_fsync,
        ) as store,
    ):
        bindings = [row["id"] for row in await store.session.fetch_all("bindings", None, None, None)]
        return [
            await _rebuild(store, projection, binding_id, page_size)
            for binding_id in bindings
            for projection in PROJECTIONS
        ]


async def _rebuild(store: ProjectionStore, projection: Projection, binding_id: int, page_size: int) -> RebuildResult:
    live, shadow = ProjectionSlot(projection, binding_id), ProjectionSlot(projection, binding_id, SHADOW)
    await store.session.run(lambda connection: _clear(connection, shadow), action="start the rebuild")
    await store.session.run(
        lambda connection: connection.execute(get_query("ensure_projection_cursor"), *live.arguments),
        action="start the rebuild",
    )
    while True:
        live_cursor = await store.get_cursor(live)
        # Without a live position to compare at, rebuild up to the head.
        until = live_cursor.position if live_cursor and live_cursor.position else None
        reached, _ = await store.follow(shadow, until=until, page_size=page_size)
        if until is not None and until < reached.position:
            await store.follow(live, until=reached.position, page_size=page_size)
        result = await store.session.run(
            lambda connection: _compare_and_promote(connection, live, shadow), action="compare the rebuilt projection"
        )
        if result is not None:
            return result


async def _compare_and_promote(connection: Any, live: ProjectionSlot, shadow: ProjectionSlot) -> RebuildResult | None:
    """Lock and compare both copies, and keep the correct one. Return None if one has to catch up first."""
    async with transaction(connection):
        before = await _lock_cursor(connection, live)
        after = await _lock_cursor(connection, shadow)
        if 0 < before.position != after.position and await _can_catch_up(connection, live, before, after):
            return None
        old, new = await _hash_documents(connection, live), await _hash_documents(connection, shadow)
        equal = None if before.position == 0 < after.position else (before, old) == (after, new)
        await _clear(connection, shadow if equal else live)
        if not equal:
            key = (live.projection.name, live.projection.version, live.binding_id)
            await connection.execute(get_query("promote_projection_documents"), *key)
            await connection.execute(get_query("promote_projection_cursor"), *key)
    return RebuildResult(
        projection=f"{live.projection.name}/{live.projection.version}",
        binding_id=live.binding_id,
        position=after.position,
        documents=new.documents,
        equal=equal,
        digest=new.digest,
        live_digest=old.digest,
    )


async def _can_catch_up(connection: Any, live: ProjectionSlot, before: Cursor, after: Cursor) -> bool:
    """Return whether the log has events between the two cursors."""
    behind, ahead = sorted((before.position, after.position))
    return bool(await connection.fetch(get_query("events"), live.binding_id, behind, ahead, 1))


async def _lock_cursor(connection: Any, slot: ProjectionSlot) -> Cursor:
    row = await connection.fetchrow(get_query("lock_projection_cursor"), *slot.arguments)
    if row is None:
        raise UnavailableError(
            f"The cursor of projection {slot.projection.name} disappeared during the rebuild.",
            next_action="run the rebuild again",
        )
    return Cursor(row["position"], row["hash"])


async def _hash_documents(connection: Any, slot: ProjectionSlot) -> _Contents:
    """Count and hash all documents. Length prefixes keep the encoding unambiguous."""
    digest, count = hashlib.sha256(), 0
    async for row in connection.cursor(get_query("all_projection_documents"), *slot.arguments, prefetch=5000):
        count += 1
        for part in (row["subject"], row["item"], row["document"]):
            data = part.encode()
            digest.update(len(data).to_bytes(8, "big") + data)
    return _Contents(count, digest.hexdigest())


async def _clear(connection: Any, slot: ProjectionSlot) -> None:
    await connection.execute(get_query("drop_projection_documents"), *slot.arguments)
    await connection.execute(get_query("drop_projection_cursor"), *slot.arguments)


@asynccontextmanager
async def _hold_rebuild_lock(dsn: str) -> AsyncIterator[None]:
    """Hold the rebuild lock on a separate connection. Closing the connection releases it."""
    timeouts = replace(_TIMEOUTS, idle_in_transaction=_LOCK_IDLE_TIMEOUT)
    connection = await connect(dsn, application_name="apply-ledger rebuild lock", timeouts=timeouts)
    try:
        with translate_errors("acquire the rebuild lock"):
            await connection.transaction().start()
            locked = await connection.fetchval(get_query("try_lock_rebuild"))
        if not locked:
            raise UnavailableError(
                "Another process is already rebuilding the projections.",
                next_action="wait for it to finish",
            )
        yield
    finally:
        await connection.close(timeout=_TIMEOUTS.connect)
