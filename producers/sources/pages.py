"""Fetch one page of a REST endpoint, and build the request for the next page.

Suppose that a source has the setting ``cursor_param: after``, and receives the response
``{"results": [...], "next_cursor": "abc"}``. The next page is then requested with the query ``after=abc``.

The module ``pager`` combines the pages and checks that no rows are missing. Many APIs need special handling, and
``tests/producers/sources/test_paging.py`` has examples of them.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import parse_qs, urljoin, urlsplit

from ledger.infrahub.errors import IncompleteExtractionError
from producers.config.paths import find_keys, find_value, split_path
from producers.sources.http import RestClient, RestSettings
from producers.sources.paging_hints import PagingHints, is_link, parse_hints

Row = dict[str, Any]

DEFAULT_ID_COLUMNS = ("id",)

_PAGING_ADVICE = "name the API's query parameter in the source's cursor_param, page_param or offset_param"


@dataclass(frozen=True, slots=True)
class PageRequest:
    """The query that selects a page and, if it is not the endpoint's own, its path below the API's root."""

    query: Mapping[str, Any] = field(default_factory=dict)
    path: str | None = None


FIRST_PAGE = PageRequest()


@dataclass(frozen=True, slots=True)
class SourcePage:
    """The rows of one response, what it says about the other rows, and the request for the next page, if any."""

    rows: list[Row]
    hints: PagingHints
    next_request: PageRequest | None
    id_columns: tuple[str, ...]

    @property
    def has_ids(self) -> bool:
        """Whether every row has an id."""
        paths = [split_path(column) for column in self.id_columns]
        return all(isinstance(find_value(row, path), str | int) for row in self.rows for path in paths)

    def repeats(self, other: SourcePage) -> bool:
        """Return whether this page is a copy of another, although values such as an uptime may have changed."""
        if not self.rows:
            return False
        columns = self._list_identifying_columns()
        ids = self.list_values(columns)
        if columns and len(set(ids)) == len(ids):
            return ids == other.list_values(columns)
        are_both_first = self.hints.page_number == other.hints.page_number == 1
        return are_both_first or self.rows == other.rows

    def _list_identifying_columns(self) -> list[str]:
        if self.has_ids:
            return list(self.id_columns)
        candidates = [column for column in self.rows[0] if column.endswith("_id")]
        if not candidates:
            return []
        # Those may be ids of parents: one page has the port eth0 of each device, and the next has eth1.
        return candidates + [column for column in self.rows[0] if column.endswith("name")]

    def list_values(self, columns: Sequence[str]) -> list[str]:
        """Return a text for each row, which is equal for rows that agree in these columns."""
        paths = [split_path(column) for column in columns]
        return [repr([find_value(row, path, default=None) for path in paths]) for row in self.rows]


@dataclass(frozen=True, slots=True)
class PagedEndpoint:
    """An endpoint of a server.

    Attributes:
        settings: The source's settings, which may say how the API pages.
        path: The endpoint's path below the API's root. It may have a query.
        params: Query parameters for every request.
        keys: The dotted paths at which a response may hold its rows, in order of preference.
        id_columns: The paths whose values tell a row from the others.
    """

    client: RestClient
    settings: RestSettings
    path: str
    params: Mapping[str, Any]
    keys: Sequence[str]
    id_columns: tuple[str, ...] = DEFAULT_ID_COLUMNS

    @property
    def offset_param(self) -> str:
        """The query parameter that takes an offset."""
        return self.settings.offset_param or "offset"

    def fetch(self, request: PageRequest) -> SourcePage:
        """Return one page.

        Raises:
            SourceUnreadableError: The request failed, the response holds no list of rows, or it announces
                a page that cannot be requested.
        """
        response = self.client.get(request.path or self.path, {**self.params, **request.query})
        try:
            body = response.json()
        except ValueError, RecursionError:
            content = "HTML instead of JSON" if response.text.lstrip().startswith("<") else "invalid JSON"
            advice = "check the source's url, and that no login page or proxy responds in its place"
            raise self.client.build_error(self.path, f"the server sent {content}", advice) from None
        content, envelope = self._split_body(body)
        rows = self._extract_rows(content, body)
        hints = parse_hints(response, envelope, len(rows), self.settings)

        next_request = (
            self._use_named_parameter(request, len(rows), hints)
            or self._use_link(response.url.path, hints)
            or self._use_stated_offset(len(rows), hints)
        )
        # If a page that announces more rows were treated as the last page, those rows would look deleted.
        if next_request is None and _announces_more(request, len(rows), hints):
            reason = "the response announces more rows, but has no link to them"
            raise self.client.build_error(self.path, reason, _PAGING_ADVICE)
        return SourcePage(rows, hints, next_request, self.id_columns)

    def build_incomplete_error(self, reason: str) -> IncompleteExtractionError:
        """Return the error for a read that may have missed a row. ``reason`` is a clause."""
        return IncompleteExtractionError(
            f"The source endpoint {self.path.partition('?')[0]} could not be read completely: {reason}.",
            next_action=f"plan again; if the error persists, check the server and any proxy, or {_PAGING_ADVICE}",
        )

    def _split_body(self, body: Any) -> tuple[Any, dict[str, Any]]:
        """Return what should be the rows of a response, and its other values, which may say how it pages.

        If the rows are at ``data.items``, a total at ``data.total`` is returned both at that path and as ``total``.
        """
        if not isinstance(body, dict):
            return body, {}
        found = (find_keys(body, split_path(path)) for path in self.keys)
        keys = next(filter(None, found), None)
        if keys is None:
            return None, {}
        *outer_keys, rows_key = keys
        sections = [body]
        for key in outer_keys:
            sections.append(sections[-1][key])
        envelope: dict[str, Any] = {}
        for section in sections:
            envelope |= {name: value for name, value in section.items() if name not in (rows_key, *self.keys)}
        if outer_keys:  # The outer key can equal the key of the rows, as in data.data.
            envelope[outer_keys[0]] = sections[1]
        return sections[-1][rows_key], envelope

    def _extract_rows(self, rows: Any, body: Any) -> list[Row]:
        if isinstance(rows, dict):  # Observium, for example, keys its rows by id.
            rows = list(rows.values())
        if isinstance(rows, list) and all(isinstance(row, dict) for row in rows):
            return rows
        reason = f"the response has no list of objects under {self.keys[0]!r}"
        if isinstance(body, dict):
            reason += f" (its keys are {', '.join(list(body)[:10]) or 'none'})"
        advice = "check the endpoint, or set the source's response_key_pattern to a path such as data.items"
        raise self.client.build_error(self.path, reason, advice)

    # The three ways to the next page. Each returns None if it does not lead to one.

    def _use_named_parameter(self, request: PageRequest, row_count: int, hints: PagingHints) -> PageRequest | None:
        settings = self.settings
        if hints.marks_end:
            return None
        if settings.cursor_param:
            return _advance_cursor(settings.cursor_param, request, row_count, hints)
        if settings.page_param:
            return _advance_page_number(settings.page_param, request, row_count)
        if settings.offset_param:
            return _advance_offset(settings.offset_param, request, row_count, hints)
        return None

    def _use_link(self, current_path: str, hints: PagingHints) -> PageRequest | None:
        """Follow the link of a response. Its host is ignored, because a proxy can change it."""
        counts_pages_itself = self.settings.page_param or self.settings.offset_param
        if counts_pages_itself or not hints.promises_more or not is_link(hints.next):
            return None
        try:
            target = urlsplit(urljoin(current_path, hints.next))
        except ValueError:
            return None
        query = parse_qs(target.query)
        root = f"{urlsplit(self.client.base_url).path}/"
        resource, separator, filters = self.path.partition("?")
        is_same_path = target.path.rstrip("/").endswith(f"/{resource.rstrip('/')}")
        if not is_same_path and target.path.startswith(root):  # As in devices/page/2.
            return PageRequest(query, target.path.removeprefix(root) + separator + filters)
        return PageRequest(query) if query else None

    def _use_stated_offset(self, row_count: int, hints: PagingHints) -> PageRequest | None:
        if hints.offset is None or hints.total is None or not row_count:
            return None
        offset = hints.offset + row_count
        return PageRequest({self.offset_param: offset}) if offset < hints.total else None


def _advance_cursor(param: str, request: PageRequest, row_count: int, hints: PagingHints) -> PageRequest | None:
    cursor = hints.next or hints.cursor
    if not isinstance(cursor, str | int) or "?" in str(cursor):  # Not is_link(): base64 may start with a slash.
        return None
    # Some APIs send a cursor for ever, so an empty page ends the read unless it promises another.
    promises_another = hints.promises_more and cursor != request.query.get(param)
    return PageRequest({param: cursor}) if row_count or promises_another else None


def _advance_page_number(param: str, request: PageRequest, row_count: int) -> PageRequest | None:
    """Count the first request, which has no number, as page 0, so that an API which starts at 0 loses no page.

    An API that starts at 1 then sends its first page twice, and ``pager`` drops the copy.
    """
    return PageRequest({param: request.query.get(param, 0) + 1}) if row_count else None


def _advance_offset(param: str, request: PageRequest, row_count: int, hints: PagingHints) -> PageRequest | None:
    offset = request.query.get(param, 0) + row_count
    return PageRequest({param: offset}) if row_count and offset != hints.trusted_total else None


def _announces_more(request: PageRequest, row_count: int, hints: PagingHints) -> bool:
    """Return whether a response, taken by itself, shows that it is not the last."""
    if hints.promises_more:
        return row_count > 0
    if hints.marks_end or hints.trusted_total == row_count:
        return False
    if request != FIRST_PAGE:  # The numbers of a later page mean something only together with the pages before it.
        return False
    return hints.cursor is not None or (hints.page_count or 0) > 1 or (hints.total or 0) > row_count
