"""Page through Infrahub's objects without skipping any, even while other clients create and delete objects.

Infrahub sorts objects by id, but a page can only be requested by offset. A concurrent delete shifts the offsets, so the
next page could skip an object. To detect this, consecutive pages overlap. A cursor remembers the highest id received so
far, and accepts a page only if the page starts at or before that id.

This example reads the objects A to F, with three objects per page:

======  =======  =========================================================================================
Offset  Page     Result
======  =======  =========================================================================================
0       A, B, C  All three objects are new. After this request, somebody deletes A and B.
2       E, F     The page starts after C, so an object may have been skipped. The cursor lowers the offset.
0       C, D, E  D and E are new.
2       E, F     F is new. The page is not full, so it is the last page.
======  =======  =========================================================================================

Every object that exists throughout the read is returned exactly once. Objects that are created or deleted during the
read may or may not be returned.

Infrahub's ``at`` parameter reads the data as of a fixed time, but is unsuitable for two reasons. It depends on the
server's clock, and it returns the old values together with the current update times.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import pairwise

from ledger.infrahub.nodes import ObservedObject

_MAX_RETRIES = 20
"""The limit on retries without a new object. Each step back doubles, so this covers a million deletes."""


@dataclass(frozen=True, slots=True)
class Page:
    """The response to a request for at most ``limit`` objects. ``count`` is the total, if the query selects it."""

    objects: Sequence[ObservedObject]
    limit: int
    count: int | None


class PageCursor:
    """The position of one scan. Until it ``is_done``, fetch the page at ``offset`` and give it to :meth:`advance`.

    Args:
        build_error: Takes the reason why the pages cannot be trusted, and returns the error to raise.
    """

    def __init__(self, build_error: Callable[[str], Exception]) -> None:
        self.offset = 0
        self.is_done = False
        self._build_error = build_error
        self._highest_id = ""
        self._previous_end = ""  # The last id of the previous page. It is lower after a step back.
        self._overlap = 1
        self._retries = 0

    def advance(self, page: Page) -> list[ObservedObject]:
        """Return the objects of a page that are new, and choose the next offset."""
        ids = [item.id for item in page.objects]
        self._require_ascending(ids)
        if page.count is not None and len(ids) != min(max(page.count - self.offset, 0), page.limit):
            # The server lists and counts in separate queries, and a write can come between them. So ask again.
            self._record_retry(f"the server counts {page.count} objects, but lists {self.offset + len(ids)}")
            return []

        may_leave_gap = self.offset > 0 and (not ids or ids[0] > self._highest_id)
        if may_leave_gap:
            self._record_retry(f"the pages shifted after {self._highest_id}")
            self._overlap *= 2
            self.offset = max(self.offset - self._overlap, 0)
            self._previous_end = ""
            return []

        new_objects = [item for item in page.objects if item.id > self._highest_id]
        if len(ids) < page.limit:  # A full page is never the last, because its count may already lack a deleted object.
            self.is_done = True
            return new_objects

        if new_objects:
            self._highest_id = ids[-1]
            self._retries = 0
        elif ids[-1] <= self._previous_end:  # Known objects are normal after many creates, if the pages move on.
            self._record_retry(f"{ids[-1]} is listed twice")
        self._previous_end = ids[-1]
        # More deletes are likely to follow, so keep the wider overlap, up to a tenth of a page.
        self._overlap = min(self._overlap, max(page.limit // 10, 1))
        self.offset += page.limit - self._overlap
        return new_objects

    def _require_ascending(self, ids: Sequence[str]) -> None:
        for before, after in pairwise(ids):
            if after <= before:
                raise self._build_error(f"{after} is listed twice or out of order")

    def _record_retry(self, reason: str) -> None:
        self._retries += 1
        if self._retries > _MAX_RETRIES:
            raise self._build_error(reason)
