"""Bringing the listing of a kind up to date from its newest objects (ADR 0034).

A *listing* has the update time of every object of a kind, by id. Suppose that it is ``{a: 1, b: 2, c: 3, d: 4}``, and
that the overlap is two objects:

=======================  =====  ======================================================================
Newest objects           Count  Result
=======================  =====  ======================================================================
``a: 5, d: 4, c: 3``     4      a was edited. The overlap is as it was, so b need not be read.
``e: 5, d: 4, c: 3``     4      e is new, but the count is the same. Some object was deleted.
``a: 5, c: 3, b: 2``     4      d belongs between a and c. Its time went back, as it does in a restore.
=======================  =====  ======================================================================

Only the first listing can be patched. In the other cases, the whole kind is listed again.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

from ledger.infrahub import queries

Listing = Mapping[str, str | None]

OVERLAP = 10
"""The number of unchanged objects that end a read. One is too few: a slow write can appear after a later one."""


@dataclass(frozen=True, slots=True)
class NewestObjects:
    """The objects of a kind that were updated last. They come from one response, so no page can shift.

    Attributes:
        count: The number of all objects of the kind.
        times: The update times by id, newest first.
    """

    count: int
    times: dict[str, str]

    @classmethod
    def parse(cls, data: Mapping[str, Any], kind: str) -> Self:
        """Parse the response to :func:`ledger.infrahub.queries.build_changes_query`, as that module's parsers do."""
        ids = [queries.get_id(edge["node"]) for edge in queries.get_edges(data[kind])]
        times = queries.parse_times(data[kind])
        if len(set(ids)) < len(ids) or times != sorted(times, reverse=True):
            raise ValueError("not sorted by time")
        return cls(queries.parse_count(data, kind), dict(zip(ids, times, strict=True)))

    def has_all_changes(self, listing: Listing, last_known_time: str) -> bool:
        """Return whether these objects reach back beyond a time, and end with an overlap that a listing has too."""
        if len(self.times) >= self.count:
            return True
        overlap = list(self.times.items())[-OVERLAP:]
        for node_id, time in overlap:
            if time > last_known_time or time != listing.get(node_id):
                return False
        # Objects with the same time come in any order, so all that have the last known one must be here.
        return len(overlap) == OVERLAP and min(self.times.values()) < last_known_time

    def patch(self, listing: Listing) -> dict[str, str | None] | None:
        """Return a listing with these times, sorted by id, or None if an object was deleted or its time went back."""
        oldest_time = min(self.times.values(), default="")
        for node_id, known_time in listing.items():
            latest_possible_time = self.times.get(node_id, oldest_time)
            if known_time is None or known_time > latest_possible_time:
                return None
        patched = {**listing, **self.times}
        if len(patched) != self.count:
            return None
        return dict(sorted(patched.items()))
