"""What a response of an unknown API says about the rows that it does not contain.

APIs name these things in many ways, so keys are compared by pattern, without case and punctuation. A name that no
pattern knows is safe: the read then has no evidence that it is complete, and its deletes are held.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import httpx

from producers.sources.http import RestSettings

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
