"""Grouping of records by object in bounded memory."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import groupby
from operator import itemgetter

from ledger.audit.model.scratch import ScratchDatabase


class ObjectSpill(ScratchDatabase):
    """Collects records in any order and returns them grouped by object, spilling to disk as needed."""

    def __init__(self) -> None:
        super().__init__("create table record (object_key blob, position integer, data blob)")

    def put(self, object_key: bytes, position: int, record: bytes) -> None:
        """Add a record."""
        self._db.execute("insert into record values (?, ?, ?)", (object_key, position, record))

    def iter_objects(self) -> Iterator[tuple[bytes, Iterator[tuple[int, bytes]]]]:
        """Yield each object key in sorted order, with its ``(position, record)`` pairs in insertion order.

        Consume an object's pairs before advancing to the next object.
        """
        rows = self._db.execute("select object_key, position, data from record order by object_key, rowid")
        for object_key, group in groupby(rows, itemgetter(0)):
            yield object_key, ((position, record) for _, position, record in group)


class NodeSpill(ScratchDatabase):
    """Groups records by node, and tracks which node has each object key."""

    def __init__(self) -> None:
        super().__init__(
            "create table record (node text, position integer, data blob);"
            " create table node (node text primary key, object_key blob) without rowid;"
            " create table holder (object_key blob primary key, node text, fields text, unique (node, fields))"
            " without rowid"
        )

    def put(self, node: str, object_key: bytes, position: int, record: bytes, *, applied: bool) -> None:
        """Add a record. A node is listed under the key of its last applied record, or else of its first one."""
        self._db.execute("insert into record values (?, ?, ?)", (node, position, record))
        self._db.execute(
            "insert into node values (?, ?) on conflict (node) do update set object_key = excluded.object_key where ?",
            (node, object_key, applied),
        )

    def set_holder(self, object_key: bytes, node: str, fields: Iterable[str]) -> None:
        """Give a key to a node, which loses its previous key with the same identifying ``fields``."""
        self._db.execute("replace into holder values (?, ?, ?)", (object_key, node, ",".join(fields)))

    def release(self, node: str) -> None:
        """Take all keys from a deleted node."""
        self._db.execute("delete from holder where node = ?", (node,))

    def get_holder(self, object_key: bytes) -> str | None:
        """Return the node that has a key, if any."""
        row = self._db.execute("select node from holder where object_key = ?", (object_key,)).fetchone()
        return None if row is None else str(row[0])

    def iter_objects(self) -> Iterator[tuple[bytes, Iterator[tuple[int, bytes]]]]:
        """Yield the object key of each node in sorted order, with its ``(position, record)`` pairs in log order."""
        rows = self._db.execute(
            "select object_key, node, position, data from record join node using (node) order by 1, 2, 3"
        )
        for (object_key, _), group in groupby(rows, itemgetter(0, 1)):
            yield object_key, ((position, record) for _, _, position, record in group)
