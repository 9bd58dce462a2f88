"""Strict paging of a REST endpoint.

A read yields every row that exists from its start to its end, or raises. Rows that are created or deleted in the
meantime may or may not be included. The host of a ``next`` link is ignored, because a proxy can change it.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any
from urllib.parse import parse_qs, urljoin, urlsplit

from ledger.infrahub.errors import IncompleteExtractionError
from producers.sources.http import RestClient

Row = dict[str, Any]

_MAX_REREADS = 3
_MAX_STEPS_BACK = 20
_TOTAL_KEYS = ("total_count", "total", "count")
_PAGE_COUNT_KEYS = ("total_pages", "totalPages", "last_page")
_LINK_KEYS = ("next", "next_page", "next_url", "next_page_url", "nextLink", "@odata.nextLink")
_SECTION_KEYS = ("meta", "pagination", "paging", "links", "_links")
_CONTINUATION_KEYS = ("has_more", "hasMore", "next_cursor", "nextCursor", "next_page_token", "nextPageToken")


@dataclass(frozen=True, slots=True)
class SourcePage:
    """The rows of one response, the total that the server reports, and the next page's query and path, if any."""

    rows: list[Row]
    total: int | None
    next_query: Mapping[str, Any] | None
    next_path: str | None = None

    @property
    def has_ids(self) -> bool:
        """Whether every row has an id."""
        return all(isinstance(row.get("id"), str | int) for row in self.rows)


@dataclass(slots=True)
class _OffsetScan:
    """The position of one pass through an endpoint, in which each page starts with the last row of the one before.

    Attributes:
        offset: Where the next page starts.
        stride: How far the offset last advanced.
        steps_back: How often the scan has stepped back since it last found new rows.
        ids: The rows that this pass has read.
    """

    offset: int = 0
    stride: int = 0
    steps_back: int = 0
    ids: set[str | int] = field(default_factory=set)

    def has_gap_before(self, page: SourcePage) -> bool:
        """Return whether the overlap is missing, which means that deletions have moved unread rows before the page."""
        return self.offset > 0 and not any(row["id"] in self.ids for row in page.rows)

    def step_back(self) -> None:
        """Move back by one page."""
        self.offset = max(self.offset - self.stride, 0)
        self.steps_back += 1

    def advance(self, page: SourcePage) -> bool:
        """Move to the last row of a page. Return False if the scan is stuck, as when the server ignores the offset."""
        new_ids = {row["id"] for row in page.rows} - self.ids
        self.ids |= new_ids
        self.stride = len(page.rows) - 1
        self.offset += self.stride
        if new_ids:
            self.steps_back = 0
            return True
        # Known rows are normal after a step back or an insertion, as long as the scan moves and rows remain.
        return self.stride != 0 and self.offset < (page.total or 0)


class Pager:
    """Reads one endpoint once. Reads raise ``IncompleteExtractionError`` if a row may be missing.

    Args:
        client: The server.
        path: The endpoint's path below the API's root.
        params: Query parameters for every request.
        keys: The keys under which a response may hold its rows, in order of preference.
    """

    def __init__(self, client: RestClient, path: str, params: Mapping[str, Any], keys: Sequence[str]) -> None:
        self._client = client
        self._path = path
        self._params = params
        self._keys = keys
        self._seen: set[str | int] = set()

    def fetch(self, query: Mapping[str, Any], path: str | None = None) -> SourcePage:
        """Return one page. ``path`` replaces the endpoint's path.

        Raises:
            SourceUnreadableError: The request failed, or the response holds no list of rows.
        """
        response = self._client.get(path or self._path, {**self._params, **query})
        try:
            body = response.json()
        except ValueError:
            content = "HTML instead of JSON" if response.text.lstrip().startswith("<") else "invalid JSON"
            advice = "check the source's url, and that no login page or proxy responds in its place"
            raise self._client.build_error(self._path, f"the server sent {content}", advice) from None
        rows = self._extract_rows(body)
        metadata = _extract_metadata(body)
        total = _find_total(metadata, response.headers)

        link = response.links.get("next", {}).get("url") or _find_link(metadata)
        target = self._parse_link(link, response.url.path) if isinstance(link, str) else None
        if target is not None:
            return SourcePage(rows, total, *target)
        offset = metadata.get("offset")
        if isinstance(offset, int) and total is not None and offset + len(rows) < total:
            return SourcePage(rows, total, {"offset": offset + len(rows)})
        # Taking this for the last page would make the remaining rows look deleted.
        if link or _announces_more(metadata, is_first_page=not query):
            advice = "ask for all rows at once with the source's params, or write a source plug-in"
            raise self._client.build_error(self._path, "the server uses an unsupported kind of paging", advice)
        return SourcePage(rows, total, None)

    def read_by_id(self) -> Iterator[Row]:
        """Yield all rows by asking for the ids above the last one, which concurrent changes cannot shift."""
        cursor: dict[str, int] = {}
        while True:
            page = self._fetch_consistent(cursor)
            ids = [*cursor.values(), *(row["id"] for row in page.rows)]
            if any(before >= after for before, after in pairwise(ids)):
                # NetBox ignores filters that an endpoint lacks, as those of plug-ins may.
                yield from self.read_by_offset()
                return
            yield from self._take_unseen(page)
            if page.next_query is None:
                return
            cursor = {"id__gt": ids[-1]}

    def read_by_offset(self) -> Iterator[Row]:
        """Yield all rows from overlapping pages, scanning again if there are fewer than the server counted."""
        for _ in range(_MAX_REREADS):
            total = yield from self._scan_offsets()
            if len(self._seen) >= total:
                return
        raise self._build_incomplete_error(f"only {len(self._seen)} of {total} rows arrived")

    def read_by_link(self, page: SourcePage) -> Iterator[Row]:
        """Yield the rows of a first page and of all that follow it, requiring the total to stay the same."""
        # Some APIs count only the rows of the current page.
        total = None if page.total == len(page.rows) else page.total
        visited: list[object] = []
        count = len(page.rows)
        yield from page.rows
        while page.next_query is not None:
            if (page.next_query, page.next_path) in visited:
                raise self._build_incomplete_error("its pages repeat")
            visited.append((page.next_query, page.next_path))
            page = self.fetch(page.next_query, page.next_path)
            if total is not None and page.total not in (None, total):
                raise self._build_incomplete_error(f"its total changed from {total} to {page.total} rows")
            count += len(page.rows)
            yield from page.rows
        if total is not None and count != total:
            raise self._build_incomplete_error(f"{count} of {total} rows arrived")

    def _parse_link(self, link: str, current_path: str) -> tuple[Mapping[str, Any], str | None] | None:
        """Return the query of a link and its path below the API's root, or None if it cannot be followed."""
        if "?" not in link and not link.startswith(("/", "http://", "https://")):
            return None  # A bare cursor does not say which parameter takes it.
        try:
            target = urlsplit(urljoin(current_path, link))
        except ValueError:
            return None
        query, root = parse_qs(target.query), f"{urlsplit(self._client.base_url).path}/"
        endpoint, separator, filters = self._path.partition("?")
        is_endpoint = target.path.rstrip("/").endswith(f"/{endpoint.rstrip('/')}")
        if not is_endpoint and target.path.startswith(root):  # The next page has another path, such as devices/page/2.
            return query, target.path.removeprefix(root) + separator + filters
        return (query, None) if query else None

    def _scan_offsets(self) -> Generator[Row, None, int]:
        """Yield the unseen rows of one scan, and return the lowest total that the server reported."""
        scan = _OffsetScan()
        totals = []
        while scan.steps_back <= _MAX_STEPS_BACK:
            page = self._fetch_consistent({"offset": scan.offset})
            totals.append(page.total or 0)
            if scan.has_gap_before(page):
                scan.step_back()
                continue
            yield from self._take_unseen(page)
            if page.next_query is None:
                return min(totals)
            if not scan.advance(page):
                break
        raise self._build_incomplete_error("its pages do not continue each other")

    def _fetch_consistent(self, query: Mapping[str, int]) -> SourcePage:
        """Return a page that agrees with its own total. A write between the server's two queries can break that."""
        for _ in range(_MAX_REREADS):
            page = self.fetch(query)
            if not page.has_ids:
                raise self._client.build_error(self._path, "its rows have no id", "check the endpoint in the mapping")
            remaining = (page.total or 0) - query.get("offset", 0)
            is_last = page.next_query is None
            expected = remaining if is_last else 1  # The fewest rows that this page can have.
            if len(page.rows) >= expected:
                return page
        raise self._build_incomplete_error(f"only {len(page.rows)} of the remaining {remaining} rows arrived")

    def _take_unseen(self, page: SourcePage) -> list[Row]:
        rows = [row for row in page.rows if row["id"] not in self._seen]
        self._seen.update(row["id"] for row in rows)
        return rows

    def _extract_rows(self, body: Any) -> list[Row]:
        rows = body
        if isinstance(body, dict):
            rows = next((body[key] for key in self._keys if key in body), None)
        if isinstance(rows, dict):  # Observium, for example, keys its rows by id.
            rows = list(rows.values())
        if isinstance(rows, list) and all(isinstance(row, dict) for row in rows):
            return rows
        reason = f"the response has no list of objects under {self._keys[0]!r}"
        if isinstance(body, dict):
            reason += f" (its keys are {', '.join(list(body)[:10]) or 'none'})"
        raise self._client.build_error(self._path, reason, "check the endpoint and the source's response_key_pattern")

    def _build_incomplete_error(self, reason: str) -> IncompleteExtractionError:
        endpoint = self._path.partition("?")[0]
        return IncompleteExtractionError(
            f"The source endpoint {endpoint} could not be read completely: {reason}.",
            next_action="plan again; if the error persists, check the server and any proxy in front of it",
        )


def _extract_metadata(body: Any) -> dict[str, Any]:
    """Return the top-level keys of a response together with those of its paging sections."""
    if not isinstance(body, dict):
        return {}
    metadata = dict(body)
    for key in _SECTION_KEYS:
        if isinstance(body.get(key), dict):
            metadata.update(body[key])
    return metadata


def _find_total(metadata: Mapping[str, Any], headers: Mapping[str, str]) -> int | None:
    candidates = [str(metadata.get(key)) for key in _TOTAL_KEYS]
    candidates.append(headers.get("x-total-count", ""))
    return next((int(text) for text in candidates if text.isdecimal()), None)


def _find_link(metadata: Mapping[str, Any]) -> Any:
    """Return the reference to the next page, unwrapping a link object such as ``{"href": ...}``."""
    link = next((metadata[key] for key in _LINK_KEYS if metadata.get(key)), None)
    if isinstance(link, dict):
        for key in ("href", "url", "link"):
            if key in link:
                return link[key]
    return link


def _announces_more(metadata: Mapping[str, Any], *, is_first_page: bool) -> bool:
    """Return whether a response has a cursor or a page count that promises more rows."""
    if any(metadata.get(key) for key in _CONTINUATION_KEYS):
        return True
    page_counts = [metadata.get(key) for key in _PAGE_COUNT_KEYS]
    return is_first_page and any(isinstance(count, int) and count > 1 for count in page_counts)
