"""Update a cached listing of objects by reading only the most recently changed objects (ADR 0034).

A *listing* maps the id of every object of a kind to the object's update time. To update a listing, we read objects in
order of update time, newest first. We stop once the last few objects match the cache. Those unchanged objects are the
*overlap*.

Suppose that the cached listing is ``{A: 1, B: 2, C: 3, D: 4}``, and that the overlap must be two objects long. The
table shows three possible responses, each with the server's total count of objects:

====================  =====  ==================================================================================
Newest objects        Count  Conclusion
====================  =====  ==================================================================================
``A: 5, D: 4, C: 3``  4      A was edited. D and C are unchanged, so the older object B need not be read.
``E: 5, D: 4, C: 3``  4      E is new, but the count has not grown, so another object was deleted.
``A: 5, C: 3, B: 2``  4      D should appear before C. Its time has moved backwards, as after a backup restore.
====================  =====  ==================================================================================

The listing can be updated only in the first case. In the other cases, all objects of the kind are listed again.
"""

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
        """Return whether these objects go back beyond ``last_known_time``, and end with an unchanged overlap."""
        if len(self.times) >= self.count:
            return True
        overlap = list(self.times.items())[-OVERLAP:]
        for node_id, time in overlap:
            if time > last_known_time or time != listing.get(node_id):
                return False
        # Objects with equal times come in any order, so all objects with the last known time must be included.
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
