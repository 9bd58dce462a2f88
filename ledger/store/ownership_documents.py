"""Reading and updating the stored ownership projection (ADR 0026)."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from typing import Any, TypeVar

from ledger.core.errors import TamperingError
from ledger.events.catalog import StoredEvent
from ledger.ownership import ObjectOwnership, Ownership
from ledger.plan.canonical import canonical_json_text, object_key
from ledger.projections.ownership.documents import (
    IDENTITIES,
    NODES,
    OBJECTS,
    SOURCES,
    WRITES,
    Changes,
    DocumentStore,
    KnownNode,
    MemoryStore,
    ObjectWrites,
    Subject,
    load_documents,
    load_precedence,
)
from ledger.projections.ownership.fold import FOLDED_KINDS, OWNERSHIP, fold_event
from ledger.store.database import PAGE_SIZE, PinnedSession, Session, transaction
from ledger.store.log import BindingQueries
from ledger.store.plans import PlanQueries
from ledger.store.sql_files import get_query

T = TypeVar("T")
_EVENTS_PER_TRANSACTION = 20


class DocumentQueries(BindingQueries):
    """The ownership methods of ``Ledger``.

    Results include every run that has ended: what the stored projection lacks is folded in memory. The returned
    mappings parse a document on each access. Any method raises a ``TamperingError`` if stored data was edited.
    """

    _session: Session

    async def read_old_ownership(
        self, binding_id: int, node_ids: Collection[str] | None = None, kinds: Collection[str] | None = None
    ) -> Ownership:
        """Return the ownership of all objects, or of those that match both filters."""
        return await self._read_objects(binding_id, OBJECTS, node_ids, kinds)

    async def read_writes(
        self, binding_id: int, node_ids: Collection[str] | None = None, kinds: Collection[str] | None = None
    ) -> Mapping[str, ObjectWrites]:
        """Return what was last written to all objects, or to those that match both filters, by node id."""
        return await self._read_current(binding_id, lambda store, _: load_documents(store, WRITES, node_ids, kinds))

    async def read_identities(
        self, binding_id: int, node_ids: Collection[str] | None = None, kinds: Collection[str] | None = None
    ) -> Mapping[str, KnownNode]:
        """Return the past and present identities of all objects, or of those that match both filters, by node id."""
        return await self._read_current(binding_id, lambda store, _: load_documents(store, NODES, node_ids, kinds))

    async def search_identities(self, binding_id: int, kind: str, containing: Collection[str]) -> list[dict[str, Any]]:
        """Return the identities of the nodes of a kind whose identities contain all the given texts."""
        texts = [f'"kind":{canonical_json_text(kind)}', *(canonical_json_text(text)[1:-1] for text in containing)]

        async def read(store: DocumentStore, _position: int) -> list[dict[str, Any]]:
            found = [item async for item in store.scan(NODES.name) if all(text in item[1] for text in texts)]
            return [identity for item in sorted(found) for identity in NODES.parse(*item).identities]

        return await self._read_current(binding_id, read)

    async def read_repeated_writes(self, binding_id: int, min_repeats: int) -> dict[str, ObjectWrites]:
        """Return, by node id, the fields to which a source's last ``min_repeats`` (2 or more) runs wrote one value."""

        async def read(store: DocumentStore, _position: int) -> dict[str, ObjectWrites]:
            started = {name: state.started_at for name, state in (await load_documents(store, SOURCES)).items()}
            # A document omits the default, which is one write.
            found = {
                node: WRITES.parse(node, text) async for node, text in store.scan(WRITES.name) if '"repeats":' in text
            }
            for item in found.values():
                item.fields = {
                    name: write
                    for name, write in item.fields.items()
                    if write.repeats >= min_repeats and write.position > started.get(write.source, 0)
                }
            return {node: item for node, item in found.items() if item.fields}

        return await self._read_current(binding_id, read)

    async def find_nodes(self, binding_id: int, kind: str, identity: Mapping[str, Any]) -> list[str]:
        """Return the nodes that have had an identity or were claimed under it, the most recent last."""
        key = object_key(kind, identity)
        return (await self.find_old_nodes_by_key(binding_id, [key])).get(key, [])

    async def find_old_nodes_by_key(
        self, binding_id: int, object_keys: Collection[bytes], *, include_deleted: bool = False
    ) -> dict[bytes, list[str]]:
        """Return the result of :meth:`find_nodes` for each object key that is known."""
        items = [key.hex() for key in object_keys]
        found = await self._read_current(binding_id, lambda store, _: load_documents(store, IDENTITIES, items))
        nodes = {item: known.deleted + known.nodes if include_deleted else known.nodes for item, known in found.items()}
        return {bytes.fromhex(item): ids for item, ids in nodes.items() if ids}

    async def _read_objects(
        self,
        binding_id: int,
        subject: Subject[ObjectOwnership],
        node_ids: Collection[str] | None,
        kinds: Collection[str] | None,
    ) -> Ownership:
        async def read(store: DocumentStore, position: int) -> Ownership:
            objects = await load_documents(store, subject, node_ids, kinds)
            return Ownership(objects, await load_precedence(store), position)

        return await self._read_current(binding_id, read)

    async def _read_current(self, binding_id: int, read: Callable[[DocumentStore, int], Awaitable[T]]) -> T:
        """Call ``read`` with the documents at the head of the log, and that position."""

        async def run(connection: Any) -> T:
            async with transaction(connection):
                await connection.execute(get_query("use_snapshot"))
                stored = _StoredOwnership(connection, binding_id, "live")
                cursor = await connection.fetchrow(get_query("projection_cursor"), *stored.key)
                position = await stored.check_cursor(cursor)
                head, _ = await stored.find_last_event(None)
                store = MemoryStore(stored if position else None)
                for event in await stored.list_folded_events(position, head, None):
                    await fold_event(stored, binding_id, event, store)
                return await read(store, head)

        return await self._session.run(run, action="read the ownership")


async def advance_ownership(connection: Any, binding_id: int, slot: str, until: int | None) -> int:
    """Fold the next events up to ``until`` in one transaction, and return how far the cursor moved.

    If another process is folding, return 0 at once. A large run takes a while, and readers need not wait for it.
    """
    stored = _StoredOwnership(connection, binding_id, slot)
    end = await stored.find_last_event(until)
    cursor = await connection.fetchrow(get_query("projection_cursor"), *stored.key)
    if await stored.check_cursor(cursor) >= end[0]:
        return 0  # Taking the lock is a write, which an idle projector should not cause.
    async with transaction(connection):
        cursor = await connection.fetchrow(get_query("try_lock_projection_cursor"), *stored.key)
        if cursor is None or cursor["position"] >= end[0]:
            return 0
        events = await stored.list_folded_events(cursor["position"], end[0], _EVENTS_PER_TRANSACTION)
        if len(events) == _EVENTS_PER_TRANSACTION:
            end = events[-1].position, events[-1].hash
        for event in events:
            await fold_event(stored, binding_id, event, stored)
        await connection.execute(get_query("move_projection_cursor"), *stored.key, *end, *cursor)
        return end[0] - int(cursor["position"])


class _StoredOwnership(BindingQueries, PlanQueries):
    """The log and the documents of one binding, on the connection of one transaction."""

    def __init__(self, connection: Any, binding_id: int, slot: str) -> None:
        self._session = PinnedSession(connection)
        self._connection = connection
        self._binding_id = binding_id
        self.key = (OWNERSHIP.name, OWNERSHIP.version, slot, binding_id)

    async def find_last_event(self, until: int | None) -> tuple[int, bytes]:
        row = await self._session.fetch_one("last_event", self._binding_id, until)
        return (row["position"], row["hash"]) if row else (0, b"")

    async def check_cursor(self, cursor: Any) -> int:
        """Return the position of a cursor row, after checking that the log has its event."""
        position: int = cursor["position"] if cursor else 0
        if position and await self.find_last_event(position) != tuple(cursor):
            raise TamperingError(
                f"Projection {OWNERSHIP.name} of binding {self._binding_id} does not match the event log.",
                next_action="run `apply-ledger verify` and, if the log is intact, `apply-ledger rebuild`",
            )
        return position

    async def list_folded_events(self, after: int, until: int, limit: int | None) -> list[StoredEvent]:
        return await self.list_events_of_kinds(self._binding_id, after, until, FOLDED_KINDS, limit)

    async def fetch(self, subject: str, items: Collection[str]) -> dict[str, str]:
        ordered = sorted(items)
        found: dict[str, str] = {}
        for start in range(0, len(ordered), PAGE_SIZE):
            page = ordered[start : start + PAGE_SIZE]
            rows = await self._session.fetch_all("projection_documents", *self.key, [subject] * len(page), page)
            found.update((row["item"], row["document"]) for row in rows)
        return found

    async def scan(self, subject: str) -> AsyncIterator[tuple[str, str]]:
        cursor = await self._connection.cursor(get_query("scan_projection_documents"), *self.key, subject)
        while True:
            rows = await cursor.fetch(PAGE_SIZE)
            for item, document in rows:
                yield item, document
            if len(rows) < PAGE_SIZE:
                return

    async def save(self, subject: str, changes: Changes) -> None:
        if texts := {item: text for item, text in changes.items() if text is not None}:
            columns = [subject] * len(texts), list(texts), list(texts.values())
            await self._session.fetch_all("put_projection_documents", *self.key, *columns)
        for item in changes.keys() - texts.keys():
            await self._session.fetch_all("delete_projection_document", *self.key, subject, item)
