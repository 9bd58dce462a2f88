"""Bring the objects of the index up to date with Infrahub, for a pass that may not have to plan everything."""

import sqlite3
from collections.abc import Mapping
from typing import Self

from ledger.infrahub.errors import IncompleteExtractionError
from ledger.infrahub.listings import Listing
from ledger.infrahub.nodes import FieldSelection, ObservedObject
from ledger.infrahub.reader import InfrahubReader
from ledger.infrahub.revisions import Revision
from producers.narrow.index import Index
from producers.planner.result import MAX_EDITS


class IndexUpdate:
    """The edits of existing objects on a default branch. It has the attributes of ``CacheUpdate``, which it replaces.

    Unlike that class, it loads only the edited objects, and the update times of their kinds.
    """

    def __init__(self, reader: InfrahubReader, index: Index) -> None:
        self.edited: set[str] = set()
        self.cached: dict[str, ObservedObject] = {}
        self.fetched: dict[str, ObservedObject] = {}
        self.timestamps: dict[str, dict[str, str | None]] = {}
        self._reader = reader
        self._index = index
        self._listings: dict[str, Listing] = {}

    @classmethod
    async def read(
        cls,
        reader: InfrahubReader,
        index: Index,
        earlier: Revision,
        current: Revision,
        selections: Mapping[str, FieldSelection],
    ) -> Self | None:
        """Return the edits since the revision of the index, or None if anything else has happened."""
        if not current.has_same_counts(earlier):
            return None
        update = cls(reader, index)
        try:
            for kind in earlier.kinds:
                if current.kinds[kind] != earlier.kinds[kind] and not await update._list_edits(kind, earlier):
                    return None
            for kind in update.timestamps.keys() & selections.keys():
                if not await update._fetch_edits(kind, selections[kind]):
                    return None
        except IncompleteExtractionError, sqlite3.Error, ValueError:
            return None
        return update

    def save(self) -> str:
        """Write the edits to the index, and return its new stamp. See :meth:`Index.commit`."""
        for kind, listing in self._listings.items():
            self._index.write_listing(kind, listing)
        for item in self.fetched.values():
            self._index.update_node(item)
        return self._index.commit()

    async def _list_edits(self, kind: str, earlier: Revision) -> bool:
        """Add the edited nodes of a kind. Return False if there are too many, or they do not explain the revision."""
        known = self._index.read_listing(kind)
        if known is None or not earlier.agrees_with(kind, known):
            return False
        listing = await self._reader.refresh_timestamps(kind, known, earlier)
        if listing is None or listing.keys() != known.keys():
            return False
        self._listings[kind] = listing
        self.timestamps[kind] = {node_id: time for node_id, time in listing.items() if time != known[node_id]}
        self.edited.update(self.timestamps[kind])
        return len(self.edited) <= MAX_EDITS

    async def _fetch_edits(self, kind: str, fields: FieldSelection) -> bool:
        """Add both versions of the edited objects of a kind. Return False if either is missing."""
        edited = self.timestamps[kind].keys()
        self.cached |= self._index.read_nodes(edited)
        async for item in self._reader.read_by_id(kind, fields, edited):
            if item.id in edited:
                self.fetched[item.id] = item
        return edited <= self.cached.keys() and edited <= self.fetched.keys()
