"""Grouping of records by object in bounded memory."""

from __future__ import annotations

from collections.abc import Iterator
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
