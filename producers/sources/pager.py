"""Strict paging of a REST endpoint.

A read yields every row that exists from its start to its end, or raises. If the API gives no evidence either way,
``Pager.is_end_certain`` says so. Rows that are created or deleted in the meantime may or may not be included. The host
of a ``next`` link is ignored, because a proxy can change it.

A source uses the first of these reads that its API allows:

``read_by_id``
    Asks for the ids above the last one, as NetBox allows. Concurrent changes cannot shift the pages.
``read_by_offset``
    Overlaps the pages by one row, and so notices a shift. It needs offsets, row ids and a total.
``read_in_sequence``
    Follows links, cursors or page numbers. It can only check afterwards that the counts agree.

``tests/sources/test_paging.py`` has examples of the APIs that the special cases here serve.
"""

from __future__ import annotations

import re
from collections.abc import Generator, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any
from urllib.parse import parse_qs, urljoin, urlsplit

import httpx

from ledger.infrahub.errors import IncompleteExtractionError
from producers.sources.http import RestClient, RestSettings

Row = dict[str, Any]

_MAX_REREADS = 3
_MAX_STEPS_BACK = 20
_PAGING_ADVICE = "name the API's query parameter in the source's cursor_param, page_param or offset_param"


@dataclass(frozen=True, slots=True)
class SourcePage:
    """The rows of one response, what it says about the other rows, and the next page's query and path, if any."""

    rows: list[Row]
    hints: PagingHints
    next_query: Mapping[str, Any] | None = None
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
        return self.stride != 0 and self.offset < (page.hints.total or 0)


class Pager:
    """Reads one endpoint once. Reads raise ``IncompleteExtractionError`` if a row may be missing.

    Args:
        client: The server.
        settings: The source's settings, which may say how the API pages.
        path: The endpoint's path below the API's root.
        params: Query parameters for every request.
        keys: The keys under which a response may hold its rows, in order of preference.

    Attributes:
        is_end_certain: False after a read in which the API gave neither a total nor a sign of the last page.
    """

    def __init__(
        self, client: RestClient, settings: RestSettings, path: str, params: Mapping[str, Any], keys: Sequence[str]
    ) -> None:
        self.is_end_certain = True
        self._client = client
        self._settings = settings
        self._offset_param = settings.offset_param or "offset"
        self._path = path
        self._params = params
        self._keys = keys
        self._seen: set[str | int] = set()

    def fetch(self, query: Mapping[str, Any], path: str | None = None) -> SourcePage:
        """Return one page. ``path`` replaces the endpoint's path.

        Raises:
            SourceUnreadableError: The request failed, the response holds no list of rows, or it announces
                a page that cannot be requested.
        """
        response = self._client.get(path or self._path, {**self._params, **query})
        try:
            body = response.json()
        except ValueError:
            content = "HTML instead of JSON" if response.text.lstrip().startswith("<") else "invalid JSON"
            advice = "check the source's url, and that no login page or proxy responds in its place"
            raise self._client.build_error(self._path, f"the server sent {content}", advice) from None
        rows = self._extract_rows(body)
        sections = body if isinstance(body, dict) else {}
        envelope = {key: value for key, value in sections.items() if key not in self._keys}
        hints = parse_hints(response, envelope, self._settings)
        return self._build_page(query, response.url.path, rows, hints)

    def _build_page(self, query: Mapping[str, Any], url_path: str, rows: list[Row], hints: PagingHints) -> SourcePage:
        """Return a page with the first way to the next one that works, or as the last page if there is none."""
        # 1. The parameter that the settings name.
        if next_query := self._build_next_query(query, rows, hints):
            return SourcePage(rows, hints, next_query)

        # 2. A link. If the settings name a page number or an offset, we count the pages ourselves and ignore links.
        is_numbered = self._settings.page_param or self._settings.offset_param
        has_link = hints.has_more and is_link(hints.next) and not is_numbered
        target = self._parse_link(hints.next, url_path) if has_link else None
        if target is not None:
            return SourcePage(rows, hints, *target)

        # 3. The offset that the response states, if the total is not reached.
        if hints.offset is not None and hints.offset + len(rows) < (hints.total or 0):
            return SourcePage(rows, hints, {self._offset_param: hints.offset + len(rows)})

        # Taking a page that announces more rows for the last one would make those rows look deleted.
        if _announces_more(rows, hints, is_first_page=not query):
            reason = "the response announces more rows, but has no link to them"
            raise self._client.build_error(self._path, reason, _PAGING_ADVICE)
        return SourcePage(rows, hints)

    def _build_next_query(self, query: Mapping[str, Any], rows: list[Row], hints: PagingHints) -> dict[str, Any] | None:
        """Return the query of the next page, if the settings name its parameter and the page may exist."""
        settings = self._settings
        if hints.has_more is False:
            return None
        if settings.cursor_param:
            cursor = hints.next or hints.cursor
            is_usable = isinstance(cursor, str | int) and "?" not in str(cursor)  # A link is followed instead.
            # Some APIs send a cursor for ever, so an empty page ends the read unless it promises another.
            is_last = not rows and (not hints.has_more or cursor == query.get(settings.cursor_param))
            return {settings.cursor_param: cursor} if is_usable and not is_last else None
        if settings.page_param and rows:
            # The first request has no number and counts as page 0, so that an API which starts at 0 loses no page.
            return {settings.page_param: query.get(settings.page_param, 0) + 1}
        if settings.offset_param and rows:
            offset = query.get(settings.offset_param, 0) + len(rows)
            # A ``count`` may mean the rows of this page. It is the total for sure only if it is larger than the page.
            is_later_page = offset > len(rows)
            is_last = offset == hints.total and (hints.is_total_certain or is_later_page)
            return None if is_last else {settings.offset_param: offset}
        return None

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

    def read_in_sequence(self, first: SourcePage) -> Iterator[Row]:
        """Yield the rows of a first page and of all that follow it, requiring the total to stay the same."""
        total = first.hints.total
        if total == len(first.rows) and (first.hints.has_more or not first.hints.is_total_certain):
            total = None  # Some APIs count only the rows of the current page.
        count = pages = 0
        for page in self._follow(first):
            if total is not None and page.hints.total not in (None, total):
                raise self._build_incomplete_error(f"its total changed from {total} to {page.hints.total} rows")
            count += len(page.rows)
            pages += 1
            yield from page.rows
            is_all = count == total or pages == page.hints.page_count
            if is_all and not page.hints.has_more:
                break  # Some APIs answer a request beyond the last page with an error.
        self._judge_end(page, count=count, total=total, pages=pages)

    def _follow(self, page: SourcePage) -> Iterator[SourcePage]:
        """Yield a page and those after it. Stop if the server sends the same rows again, as it may after the last."""
        yield page
        visited: set[str] = set()
        while page.next_query is not None:
            request = repr((page.next_query, page.next_path))
            if request in visited:
                raise self._build_incomplete_error("its pages repeat")
            visited.add(request)
            previous, page = page, self.fetch(page.next_query, page.next_path)
            is_repeat = bool(page.rows) and page.rows == previous.rows
            if not is_repeat:
                yield page
                continue
            # If an API numbers its pages from 1, page 1 repeats the first request, which had no number. That is not
            # the end, so go on with page 2.
            is_page_one = previous.next_query == {self._settings.page_param: 1}
            if not is_page_one:
                return

    def _judge_end(self, last: SourcePage, *, count: int, total: int | None, pages: int) -> None:
        """Raise if rows are missing after the last page, and note whether anything shows that none are."""
        hints = last.hints
        if total is not None and count != total:
            raise self._build_incomplete_error(f"{count} of {total} rows arrived")
        if (hints.has_more and last.rows) or pages < (hints.page_count or 0):
            raise self._build_incomplete_error(f"the server announces more than the {count} rows that it sent")
        # A single page without a link proves nothing, as the API may page in a way that we do not know. If it has led
        # us to further pages and then stops, that is the end.
        has_run_out = pages > 1 and last.next_query is None and not hints.has_more
        # The API has marked the last page or counted the pages, or the user says that it always sends all rows.
        is_declared = hints.has_more is False or hints.page_count is not None or not self._settings.paged
        self.is_end_certain = total is not None or has_run_out or is_declared

    def _parse_link(self, link: str, current_path: str) -> tuple[Mapping[str, Any], str | None] | None:
        """Return the query of a link and its path below the API's root, or None if it cannot be followed."""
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
            page = self._fetch_consistent({self._offset_param: scan.offset})
            totals.append(page.hints.total or 0)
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
            remaining = (page.hints.total or 0) - query.get(self._offset_param, 0)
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
            next_action=f"plan again; if the error persists, check the server and any proxy, or {_PAGING_ADVICE}",
        )


def _announces_more(rows: list[Row], hints: PagingHints, *, is_first_page: bool) -> bool:
    """Return whether a response promises more rows. A later page is judged with all the pages before it."""
    if hints.has_more is not None:
        return hints.has_more and bool(rows)
    if not is_first_page or (hints.is_total_certain and hints.total == len(rows)):
        return False
    return hints.cursor is not None or (hints.page_count or 0) > 1 or (hints.total or 0) > len(rows)


# Hints: what a response of an unknown API says about the rows that it does not contain.
#
# APIs name these things in many ways, so keys are compared by pattern, without case and punctuation. A name that no
# pattern knows is safe: the read then has no evidence that it is complete, and its deletes are held.


# The patterns match whole keys after _normalise. "entrie" is the stem of "entries".
_ROWS = "(item|element|result|record|row|entrie|hit|object)s?"
_SECTION = re.compile(r".*(meta|pag(e|ing|ination)|link|cursor|info|next).*")
_TOTAL = re.compile(rf"total(count|size|{_ROWS}(count)?)?|{_ROWS}total|numfound|odatacount")
_COUNT = re.compile(rf"({_ROWS})?count|num{_ROWS}")
_PAGE_COUNT = re.compile(r"(total|num|nb)?pages|(total)?pagecount|lastpage")
_HAS_MORE = re.compile(rf"(has|is)?(more|next)(pages?|data|{_ROWS})?(available)?|(is)?truncated")
_IS_LAST = re.compile(r"(is)?last(page)?|done")
_NEXT = re.compile(r"(odata|links?)?next(page|records)?(cursor|token|id|key|marker|offset|number|link|url|uri|href)?")
_CURSOR = re.compile(r"(end)?cursor|after|continuation(token)?|pag(e|ing)token|continue|marker|scrollid|bookmark")
_NEXT_PARTS = ("href", "url", "link", "after", "cursor")


@dataclass(frozen=True, slots=True)
class PagingHints:
    """The paging information of one response. None means that the response does not say.

    Attributes:
        total: The number of rows in all pages.
        is_total_certain: False for a name such as ``count``, by which some APIs mean the rows of this page.
        page_count: The number of pages.
        offset: The position of the page's first row.
        has_more: Whether another page follows.
        next: The link to the next page, or its cursor or number.
        cursor: A position to continue from. Unlike ``next``, the last page may have one too.
    """

    total: int | None
    is_total_certain: bool
    page_count: int | None
    offset: int | None
    has_more: bool | None
    next: Any
    cursor: Any


def parse_hints(response: httpx.Response, envelope: Mapping[str, Any], settings: RestSettings) -> PagingHints:
    """Return the hints in the headers of a response and in ``envelope``, which is its body without the rows."""
    values = dict(_flatten(envelope))
    for name, text in response.headers.items():
        if name.startswith("x-"):
            values.setdefault(_normalise(name.removeprefix("x-").removeprefix("pagination")), text)
    if "/" in response.headers.get("content-range", ""):
        values.setdefault("total", response.headers["content-range"].rpartition("/")[2])
    if response.links.keys() & {"next", "prev", "first", "last"}:  # Without "next", this is the last page.
        values["linknext"] = response.links.get("next", {}).get("url")

    totals = _select_path(envelope, settings.total_path) if settings.total_path else _select(values, _TOTAL)
    total = _find_number(totals)
    successors = _select_path(envelope, settings.cursor_path) if settings.cursor_path else _list_successors(values)
    cursors = [value for value in _select(values, _CURSOR) if isinstance(value, str | int | None)]
    if settings.cursor_param and not successors and not any(cursors):
        successors = cursors  # The user says that the API has cursors, so an empty one marks the last page.
    return PagingHints(
        total=_find_number(_select(values, _COUNT)) if total is None else total,
        is_total_certain=total is not None,
        page_count=_find_number(_select(values, _PAGE_COUNT)),
        offset=_find_number([values.get("offset")]),
        has_more=_decide_has_more(values, successors),
        next=next(filter(None, successors), None),
        cursor=next(filter(None, cursors), None),
    )


def _flatten(section: Mapping[str, Any], depth: int = 0) -> Iterator[tuple[str, Any]]:
    """Yield the values of a body and of its sections about paging, by normalised key."""
    for key, value in section.items():
        name = _normalise(key)
        if isinstance(value, list) and name == "links":  # As in [{"rel": "next", "href": ...}].
            links = [link for link in value if isinstance(link, dict) and link.get("rel") == "next"]
            yield "linksnext", links[0] if links else None
            continue
        yield name, value
        if isinstance(value, dict) and depth < 3 and _SECTION.fullmatch(name):
            yield from _flatten(value, depth + 1)


def _list_successors(values: Mapping[str, Any]) -> list[Any]:
    """Return what the keys about the next page hold, links first. An empty value marks the last page."""
    successors = []
    for value in _select(values, _NEXT):
        if isinstance(value, dict):
            value = next((value[key] for key in _NEXT_PARTS if key in value), value)
        if not isinstance(value, bool):
            successors.append(value)
    return sorted(successors, key=lambda value: not is_link(value))


def _decide_has_more(values: Mapping[str, Any], successors: list[Any]) -> bool | None:
    """Go by a flag if there is one, because some APIs name a next page even after the last."""
    flags = [value for value in _select(values, _HAS_MORE) if isinstance(value, bool)]
    flags += [not value for value in _select(values, _IS_LAST) if isinstance(value, bool)]
    evidence = flags or successors
    return any(evidence) if evidence else None


def is_link(value: Any) -> bool:
    """Return whether a value is a URL, as opposed to a bare cursor, which does not say which parameter takes it."""
    return isinstance(value, str) and ("?" in value or value.startswith(("/", "http://", "https://")))


def _normalise(key: str) -> str:
    return re.sub("[^a-z]", "", key.lower())


def _select(values: Mapping[str, Any], pattern: re.Pattern[str]) -> list[Any]:
    return [value for name, value in values.items() if pattern.fullmatch(name)]


def _find_number(values: list[Any]) -> int | None:
    """Return the largest whole number, since a response may count the rows of its page too."""
    return max((int(str(value)) for value in values if re.fullmatch("[0-9]{1,18}", str(value))), default=None)


def _select_path(envelope: Any, path: str) -> list[Any]:
    """Return ``[value]`` for the value at a dotted path, or ``[]`` if the path does not exist."""
    for key in path.split("."):
        if not isinstance(envelope, dict) or key not in envelope:
            return []
        envelope = envelope[key]
    return [envelope]
