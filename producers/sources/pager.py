"""Read all pages of a REST endpoint without skipping a row, because a skipped row would look deleted.

Simple paging by offset can skip rows. Suppose that a device on page 1 is deleted just before page 2 is requested. The
first device of page 2 then moves to page 1, and is never returned.

The functions here either yield every row that exists throughout the read, or raise ``IncompleteExtractionError``. Rows
that are created or deleted during the read may or may not be included. There is one exception to this guarantee: if the
responses do not show whether the read is complete, :func:`read_in_sequence` calls ``on_doubt`` instead of raising an
error.

There are three strategies. A source uses the first strategy that its API supports:

1. :func:`read_by_id` requests the rows whose ids are greater than the last id received. Concurrent changes cannot shift
   these pages. NetBox supports this strategy.
2. :func:`read_by_offset` overlaps consecutive pages by one row, in order to detect shifted rows. The API must provide
   offsets, row ids and a total count.
3. :func:`read_in_sequence` follows links, cursors or page numbers. It can only check afterwards that the number of rows
   or pages matches the server's count.
"""

from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise

from producers.errors import SourceUnreadableError
from producers.sources.pages import FIRST_PAGE, PagedEndpoint, PageRequest, Row, SourcePage

_MAX_ATTEMPTS = 3  # For one page, and for one scan of all pages.
_MAX_STEPS_BACK = 20
_PAGES_BEFORE_PROBE = 50
_FAR_POSITION = 10_000_000  # A page number or an offset that no endpoint reaches.
_MAX_UNCOUNTED_PAGES = 20_000


def read_by_id(endpoint: PagedEndpoint) -> Iterator[Row]:
    """Yield all rows of an endpoint that is ordered by id."""
    ids: list[int] = []
    request = FIRST_PAGE
    while True:
        page = _fetch_consistent(endpoint, request)
        new_ids = [row["id"] for row in page.rows]
        is_ascending = all(before < after for before, after in pairwise([*ids[-1:], *new_ids]))
        if not is_ascending:  # NetBox ignores filters that an endpoint lacks, as those of plug-ins may.
            yield from read_by_offset(endpoint, already_read=ids)
            return
        yield from page.rows
        if page.next_request is None:
            return
        ids += new_ids
        request = PageRequest({"id__gt": ids[-1]})


def _fetch_consistent(endpoint: PagedEndpoint, request: PageRequest) -> SourcePage:
    """Return a page that agrees with its own total. A write between the server's two queries can break that."""
    for _ in range(_MAX_ATTEMPTS):
        page = endpoint.fetch(request)
        if not page.has_ids:
            raise endpoint.client.build_error(endpoint.path, "its rows have no id", "check the endpoint in the mapping")
        # A total includes the rows before an offset, but not those that a filter such as id__gt excludes.
        remaining = (page.hints.total or 0) - request.query.get(endpoint.offset_param, 0)
        fewest_rows = remaining if page.next_request is None else 1
        if len(page.rows) >= fewest_rows:
            return page
    raise endpoint.build_incomplete_error(f"only {len(page.rows)} of the remaining {remaining} rows arrived")


def read_by_offset(endpoint: PagedEndpoint, already_read: Collection[int] = ()) -> Iterator[Row]:
    """Yield each row once, except those whose ids are ``already_read``. Scan again if the server counts more."""
    seen = set(already_read)
    for _ in range(_MAX_ATTEMPTS):
        totals = []
        for rows, total in _scan_offsets(endpoint):
            totals.append(total)
            unseen = [row for row in rows if row["id"] not in seen]
            seen.update(row["id"] for row in unseen)
            yield from unseen
        if len(seen) >= min(totals):
            return
    raise endpoint.build_incomplete_error(f"only {len(seen)} of {min(totals)} rows arrived")


def _scan_offsets(endpoint: PagedEndpoint) -> Iterator[tuple[list[Row], int]]:
    """Go through an endpoint once, starting each page at the last row of the one before, and stepping back at a gap.

    Yield the rows and the total of each page. Rows are withheld as long as unread ones may precede them.
    """
    ids: set[str | int] = set()
    offset = 0
    stride = 0  # How far the offset last advanced.
    steps_back = 0  # Since new rows were last found.
    while steps_back <= _MAX_STEPS_BACK:
        page = _fetch_consistent(endpoint, PageRequest({endpoint.offset_param: offset}))
        page_ids = {row["id"] for row in page.rows}
        total = page.hints.total or 0
        if offset > 0 and ids.isdisjoint(page_ids):  # No overlap: deletions have moved unread rows before the page.
            yield [], total
            offset = max(offset - stride, 0)
            steps_back += 1
            continue

        yield page.rows, total
        if page.next_request is None:
            return
        stride = len(page.rows) - 1
        offset += stride
        if page_ids - ids:
            ids |= page_ids
            steps_back = 0
        elif stride == 0 or offset >= total:
            # A page of known rows is normal after a step back or an insertion, but only as long as the scan moves and
            # rows remain. Otherwise the server probably ignores the offset.
            break
    raise endpoint.build_incomplete_error("consecutive pages do not line up")


@dataclass(frozen=True, slots=True)
class _Progress:
    """The numbers of rows and pages that have arrived, the last of those pages, and the total to reach, if known."""

    rows: int
    pages: int
    last: SourcePage
    total: int | None

    @property
    def has_reached_count(self) -> bool:
        """Whether as many rows or pages have arrived as the API has counted, and it promises no more."""
        is_reached = self.rows == self.total or self.pages == self.last.hints.page_count
        return is_reached and not self.last.hints.promises_more

    def describe_shortfall(self) -> str | None:
        """Return why rows are missing if the read ends here, or None if nothing shows that."""
        hints = self.last.hints
        if self.total is not None and self.rows != self.total:
            return f"{self.rows} of {self.total} rows arrived"
        if (hints.promises_more and self.last.rows) or self.pages < (hints.page_count or 0):
            return f"the server announces more than the {self.rows} rows that it sent"
        return None

    @property
    def has_proof_of_end(self) -> bool:
        """Whether a read that ends here without a shortfall is known to be complete."""
        hints = self.last.hints
        is_counted = self.total is not None or hints.page_count is not None
        # A single page without a link proves nothing, as the API may page in a way that we do not know. If it has led
        # us to further pages and then stops, that is the end.
        has_run_out = self.pages > 1 and self.last.next_request is None and not hints.promises_more
        return is_counted or hints.marks_end or has_run_out


def read_in_sequence(endpoint: PagedEndpoint, first: SourcePage, on_doubt: Callable[[], None]) -> Iterator[Row]:
    """Yield the rows of a first page and of all that follow it, requiring the total to stay the same.

    ``on_doubt`` is called at the end if the responses do not show whether the read is complete.
    """
    counts_only_its_page = first.hints.promises_more and first.hints.total == len(first.rows)
    total = None if counts_only_its_page else first.hints.trusted_total

    progress = _Progress(rows=0, pages=0, last=first, total=total)
    try:
        for page in _follow_pages(endpoint, first):
            if total is not None and page.hints.total not in (None, total):
                raise endpoint.build_incomplete_error(f"its total changed from {total} to {page.hints.total} rows")
            yield from page.rows
            progress = _Progress(progress.rows + len(page.rows), progress.pages + 1, page, total)
            if progress.has_reached_count:
                break  # Some APIs answer a request beyond the last page with an error.
            _require_end(endpoint, progress)
    except SourceUnreadableError:
        # If the first page's total was reached, the failed request only checked for further rows. The read then counts
        # as possibly incomplete, rather than as failed.
        if progress.rows != first.hints.total or progress.last.hints.promises_more:
            raise

    if shortfall := progress.describe_shortfall():
        raise endpoint.build_incomplete_error(shortfall)
    if endpoint.settings.paged and not progress.has_proof_of_end:
        on_doubt()


def _require_end(endpoint: PagedEndpoint, progress: _Progress) -> None:
    """Raise if a read would go on for ever, as when the server repeats rows that have no ids and keep changing."""
    if progress.total is not None and progress.rows > progress.total:
        raise endpoint.build_incomplete_error(f"{progress.rows} of {progress.total} rows arrived")
    if progress.pages > max(_MAX_UNCOUNTED_PAGES, progress.total or 0):
        raise endpoint.build_incomplete_error(f"it has not ended after {progress.pages:,} pages")

    param = endpoint.settings.page_param or endpoint.settings.offset_param
    is_blind = not (progress.has_proof_of_end or progress.last.hints.promises_more or progress.last.has_ids)
    if param is None or not is_blind or progress.pages != _PAGES_BEFORE_PROBE:
        return
    with suppress(SourceUnreadableError):  # An error shows that the pages end somewhere.
        if endpoint.fetch(PageRequest({param: _FAR_POSITION})).rows:
            raise endpoint.build_incomplete_error(
                f"its pages never end, because the server sends rows for any value of {param}"
            )


def _follow_pages(endpoint: PagedEndpoint, first: SourcePage) -> Iterator[SourcePage]:
    """Yield a page and those after it. Stop if the server sends the same rows again, as it may after the last."""
    yield first
    visited: set[str] = set()
    previous = first
    while previous.next_request is not None:
        request = previous.next_request
        if repr(request) in visited:
            raise endpoint.build_incomplete_error("its pages repeat")
        visited.add(repr(request))

        page = endpoint.fetch(request)
        is_copy = page.repeats(previous)
        # If an API numbers its pages from 1, page 1 is a copy of the first page, whose request had no number.
        is_page_one = request.query == {endpoint.settings.page_param: 1}
        if is_page_one and not is_copy and not page.has_ids:
            is_copy = _repeats_stable_values(endpoint, first, page)
        if is_copy and not is_page_one:
            return
        if not is_copy:
            yield page
        previous = page


def _repeats_stable_values(endpoint: PagedEndpoint, first: SourcePage, page: SourcePage) -> bool:
    """Return whether a page equals the first, apart from the columns that differ when the first is read again."""
    again = endpoint.fetch(FIRST_PAGE)
    stable = [name for name in first.rows[0] if first.list_values([name]) == again.list_values([name])]
    if not stable:
        raise endpoint.build_incomplete_error("its rows have no id, and change with each request")
    return page.list_values(stable) == first.list_values(stable)
