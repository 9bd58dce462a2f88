"""Extract pagination information from the response of an arbitrary REST API.

Take the body ``{"results": [...], "meta": {"totalCount": 7, "next_cursor": "abc"}}`` as an example. It shows that there
are 7 rows in total, that another page follows, and that the cursor of the next page is "abc".

APIs use many different names for these keys, so the keys are matched against patterns, ignoring case and punctuation.
If an API uses names that are not recognized, the read cannot be proven complete. As a precaution, deletes then wait for
confirmation.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import httpx

from producers.config.paths import ABSENT, find_value, split_path
from producers.sources.http import RestSettings

# The patterns match whole keys after _normalise. "entrie" is the stem of "entries".
_ROWS = "(item|element|result|record|row|entrie|hit|object)s?"
_SECTION = re.compile(r".*(meta|pag(e|ing|ination)|link|cursor|info|next).*")
_TOTAL = re.compile(rf"total(count|size|{_ROWS}(count)?)?|{_ROWS}total|numfound|odatacount")
_COUNT = re.compile(rf"({_ROWS})?count|num{_ROWS}")
_PAGE_COUNT = re.compile(r"(total|num|nb)?pages|(total)?pagecount|lastpage")
_PAGE_NUMBER = re.compile(r"(current)?page(number)?")
_HAS_MORE = re.compile(rf"(has|is)?(more|next)(pages?|data|{_ROWS})?(available)?")
_TRUNCATED = re.compile(r"(is)?truncated")
_PAGE_SIZE = re.compile(r"limit|pagesize|(items)?perpage|maxresults")
_IS_LAST = re.compile(r"(is)?last(page)?|done")
_NEXT = re.compile(r"(odata|links?)?next(page|records)?(cursor|token|id|key|marker|offset|number|link|url|uri|href)?")
_CURSOR = re.compile(r"(end)?cursor|after|continuation(token)?|pag(e|ing)token|continue|marker|scrollid|bookmark")
_OTHER_PAGE = re.compile(r"first|prev(ious)?|last")
_NEXT_PARTS = ("href", "url", "link", "after", "cursor")


@dataclass(frozen=True, slots=True)
class PagingHints:
    """The paging information of one response. None means that the response does not say.

    Attributes:
        total: The number that the response gives for the rows in all pages.
        trusted_total: ``total``, or None if it may count only this page, like a ``count`` of 3 next to 3 rows.
        page_count: The number of pages.
        page_number: The number of this page. It is read only if the source has a ``page_param``.
        offset: The position of the page's first row.
        promises_more: Whether the response says that another page follows.
        marks_end: Whether the response says that this is the last page. Many responses say neither.
        next: The link to the next page, or its cursor or number.
        cursor: A position to continue from. Unlike ``next``, the last page may have one too.
    """

    total: int | None
    trusted_total: int | None
    page_count: int | None
    page_number: int | None
    offset: int | None
    promises_more: bool
    marks_end: bool
    next: Any
    cursor: Any


def parse_hints(
    response: httpx.Response, envelope: Mapping[str, Any], row_count: int, settings: RestSettings
) -> PagingHints:
    """Return the hints of a response that has ``row_count`` rows. ``envelope`` is its body without them."""
    values = _collect_values(response, envelope)

    totals = _select_path(envelope, settings.total_path) if settings.total_path else _select(values, _TOTAL)
    total = _find_number(totals)
    count = _find_number(_select(values, _COUNT))
    trusted_total = total
    if total is None and count != row_count:
        trusted_total = count
    elif total == row_count and _may_have_more_pages(values, row_count, settings):
        trusted_total = None

    successors = _select_path(envelope, settings.cursor_path) if settings.cursor_path else _list_successors(values)
    cursors = [value for value in _select(values, _CURSOR) if isinstance(value, str | int | None)]
    if settings.cursor_param and not successors and not any(cursors):
        successors = cursors  # The user says that the API has cursors, so an empty one marks the last page.
    # Go by a flag if there is one, because some APIs name a next page even after the last.
    # "Not truncated" may be about this page alone, so it does not override a reference to a next page.
    truncated = [value for value in _select(values, _TRUNCATED) if isinstance(value, bool)]
    signs_of_more = [*(_list_flags(values) or successors), *truncated]

    page_number = _find_number(_select(values, _PAGE_NUMBER))
    last_page = _find_number([values.get("lastpage")])
    # If pages are numbered from 0, there is one more of them than ``last_page`` says.
    is_before_last_page = page_number is not None and last_page is not None and page_number < last_page

    return PagingHints(
        total=count if total is None else total,
        trusted_total=trusted_total,
        page_count=_find_number(_select(values, _PAGE_COUNT)),
        page_number=page_number if settings.page_param else None,
        offset=_find_number([values.get("offset")]),
        promises_more=any(signs_of_more) or is_before_last_page,
        marks_end=bool(signs_of_more) and not any(signs_of_more),
        next=next(filter(None, successors), None),
        cursor=next(filter(None, cursors), None),
    )


def _may_have_more_pages(values: Mapping[str, Any], row_count: int, settings: RestSettings) -> bool:
    """Return whether there is a reason to doubt a total that equals the number of rows in its own page."""
    if not row_count or settings.total_path or not settings.paged:
        return False
    if page_count := _find_number(_select(values, _PAGE_COUNT)):
        return page_count > 1
    if page_size := _find_number(_select(values, _PAGE_SIZE)):
        return row_count >= page_size
    has_cursor = any(_select(values, _CURSOR))
    return bool(settings.page_param or settings.offset_param) or has_cursor or row_count == settings.page_size


def _collect_values(response: httpx.Response, envelope: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of the body and of the headers, by normalised key."""
    values = dict(_flatten(envelope))
    for name, text in response.headers.items():
        if name.startswith("x-"):
            values.setdefault(_normalise(name.removeprefix("x-").removeprefix("pagination")), text)
    if "/" in response.headers.get("content-range", ""):
        values.setdefault("total", response.headers["content-range"].rpartition("/")[2])
    return values | _find_next_link(response.links.values(), key="linknext")


def _flatten(section: Mapping[str, Any], depth: int = 0) -> Iterator[tuple[str, Any]]:
    """Yield the values of a body and of its sections about paging, by normalised key."""
    for key, value in section.items():
        name = _normalise(key)
        if isinstance(value, list) and name == "links":  # As in [{"rel": "next", "href": ...}].
            yield from _find_next_link(value, key="linksnext").items()
            continue
        yield name, value
        if isinstance(value, dict) and depth < 3 and _SECTION.fullmatch(name):
            yield from _flatten(value, depth + 1)


def _find_next_link(links: Iterable[Any], *, key: str) -> dict[str, Any]:
    """Return the link to the next page under ``key``, which ``_NEXT`` must match, or nothing if the links do not say.

    A page is known to be the last if it links to other pages, but not to a next page. A link to ``self`` proves
    nothing.
    """
    by_relation = {}
    for link in links:
        if isinstance(link, dict):
            for relation in str(link.get("rel")).split():
                by_relation[_normalise(relation)] = link
    if next_links := _select(by_relation, _NEXT):
        return {key: next_links[0]}
    return {key: None} if _select(by_relation, _OTHER_PAGE) else {}


def _list_successors(values: Mapping[str, Any]) -> list[Any]:
    """Return what the keys about the next page hold, links first. An empty value marks the last page."""
    successors = []
    for value in _select(values, _NEXT):
        if isinstance(value, dict):
            value = next((value[key] for key in _NEXT_PARTS if key in value), value)
        if not isinstance(value, bool):
            successors.append(value)
    return sorted(successors, key=lambda value: not is_link(value))


def _list_flags(values: Mapping[str, Any]) -> list[bool]:
    """Return, for each flag such as ``has_more`` or ``is_last``, whether it says that another page follows."""
    flags = [value for value in _select(values, _HAS_MORE) if isinstance(value, bool)]
    return flags + [not value for value in _select(values, _IS_LAST) if isinstance(value, bool)]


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
    value = find_value(envelope, split_path(path))
    return [] if value is ABSENT else [value]
