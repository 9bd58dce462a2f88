"""The paging styles of ``genericrestapi``: a read is complete, refused, or known to be doubtful."""

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import httpx
import pytest

from ledger.core.errors import ApplyLedgerError
from producers.sources.context import SourceContext
from producers.sources.rest import RestSource
from tests.support.servers.rest_source import RestServer, serve_recording

ROWS = [{"id": number} for number in range(7)]
CURSOR, OFFSET, PAGE = {"cursor_param": "after"}, {"offset_param": "after"}, {"page_param": "page"}

Style = Callable[[int, int | None], dict[str, Any]]
"""Takes the position of a page and that of the next, and returns the rest of the body. ``headers`` are sent as such."""

ANNOUNCING: dict[str, tuple[Style, dict[str, str]]] = {
    "totalCount": (lambda at, more: {"totalCount": 7, "offset": at, "limit": 3}, OFFSET),
    "_meta": (lambda at, more: {"_meta": {"start": at, "size": 3, "count": 7}}, OFFSET),
    "totalElements": (lambda at, more: {"page": {"totalElements": 7, "totalPages": 3}}, PAGE),
    "last_page": (lambda at, more: {"count": min(3, 7 - at), "meta": {"last_page": 3}}, PAGE),
    "next_page": (lambda at, more: {"next_page": more and more // 3 + 1}, PAGE),
    "isLast": (lambda at, more: {"isLast": not more}, OFFSET),
    "next_page_id": (lambda at, more: {"next_page_id": more and str(more)}, CURSOR),
    "nextToken": (lambda at, more: {"NextToken": str(more)} if more else {}, CURSOR),
    "cursor": (lambda at, more: {"cursor": more and str(more), "result_count": 7}, CURSOR),
    "endless cursor": (lambda at, more: {"scroll_id": str(at + 3)}, CURSOR),
    "pageInfo": (lambda at, more: {"pageInfo": {"hasNextPage": bool(more), "endCursor": str(more)}}, CURSOR),
    "response_metadata": (lambda at, more: {"response_metadata": {"next_cursor": str(more or "")}}, CURSOR),
    "total header": (lambda at, more: {"headers": {"X-Total": "7"}}, PAGE),
    "range header": (lambda at, more: {"headers": {"Content-Range": f"items {at}-{at + 2}/7"}}, OFFSET),
}
SILENT: dict[str, tuple[Style, dict[str, str]]] = {
    "bare offset": (lambda at, more: {}, OFFSET),
    "bare page": (lambda at, more: {}, PAGE),
    "count of the page": (lambda at, more: {"count": len(ROWS[at : at + 3])}, OFFSET),
    "unknown cursor": (lambda at, more: {"a": {"go_on": more}}, CURSOR | {"cursor_path": "a.go_on"}),
    "unknown total": (lambda at, more: {"a": {"how_many": 7}}, PAGE | {"total_path": "a.how_many"}),
}


@pytest.fixture(scope="module")
def server() -> Iterator[RestServer]:
    with serve_recording("netbox") as running:
        yield running


def read(server: RestServer, style: Style, *, first_page: int = 1, **settings: Any) -> tuple[int, str | None]:
    """Return the number of rows that are read, three to a page, and why the read may be incomplete."""

    def respond(request: httpx.Request) -> httpx.Response:
        query = request.url.params
        at = int(query.get("after", 3 * (int(query.get("page", first_page)) - first_page)))
        if "/from/" in request.url.path:
            at = int(request.url.path.rpartition("/")[2])
        body = style(at, at + 3 if at + 3 < len(ROWS) else None)
        headers = body.pop("headers", {})
        return httpx.Response(200, json={"results": ROWS[at : at + 3], **body}, headers=headers)

    settings |= {"url": server.url, "auth_method": "none", "verify_ssl": False}
    source = RestSource(settings=settings, base_directory=Path(), context=SourceContext(), overridden=())
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(server, "respond", respond)
        try:
            rows = list(source.rows("hosts"))
        finally:
            source.close()
    assert rows == ROWS[: len(rows)]
    return len(rows), source.incomplete_read


@pytest.mark.parametrize("name", [*ANNOUNCING, *SILENT])
def test_all_pages_are_read_with_the_named_parameter(server: RestServer, name: str) -> None:
    style, settings = (ANNOUNCING | SILENT)[name]
    assert read(server, style, first_page=1, **settings) == (7, None)


def test_pages_may_be_numbered_from_zero(server: RestServer) -> None:
    assert read(server, lambda at, more: {}, first_page=0, **PAGE) == (7, None)
    assert read(server, lambda at, more: {"page": at // 3, "last_page": 2}, first_page=0, **PAGE) == (7, None)


@pytest.mark.parametrize(
    "style",
    [
        lambda at, more: {"links": [{"rel": "next", "href": f"?after={more}"}] if more else []},
        lambda at, more: {"paging": more and {"next": {"after": str(more), "link": f"?after={more}"}}},
        lambda at, more: {"paging": {"cursors": {"after": "x"}, **({"next": f"?after={more}"} if more else {})}},
        lambda at, more: {"headers": {"Link": f"<?after={more}>; rel=next"} if more else {}},
        lambda at, more: {"total": 7, **({"next": f"/api/v0/hosts/from/{more}"} if more else {})},
    ],
)
def test_links_need_no_setting(server: RestServer, style: Style) -> None:
    assert read(server, style) == (7, None)


@pytest.mark.parametrize("settings", [{}, {"paged": False}, {"cursor_param": "wrong"}, {"page_param": "wrong"}])
@pytest.mark.parametrize("name", [name for name in ANNOUNCING if name != "endless cursor"])
def test_sign_of_more_rows_is_never_taken_for_the_end(server: RestServer, name: str, settings: dict[str, Any]) -> None:
    with pytest.raises(ApplyLedgerError, match="cursor_param, page_param or offset_param"):
        read(server, ANNOUNCING[name][0], first_page=1, **settings)


@pytest.mark.parametrize("settings", [{}, {"offset_param": "wrong"}, {"page_param": "wrong"}])
@pytest.mark.parametrize("name", SILENT)
def test_read_without_total_or_end_is_doubtful(server: RestServer, name: str, settings: dict[str, Any]) -> None:
    count, doubt = read(server, SILENT[name][0], first_page=1, **settings)
    assert count == 3
    assert "neither a total nor a last page for hosts" in str(doubt)


@pytest.mark.parametrize(
    ("body", "paged"),
    [({"total": 3}, True), ({"next": None}, True), ({"links": [{"rel": "last", "href": "?"}]}, True), ({}, False)],
)
def test_single_page_can_be_complete(server: RestServer, body: dict[str, Any], paged: bool) -> None:
    assert read(server, lambda at, more: dict(body), paged=paged) == (3, None)


@pytest.mark.parametrize("links", [[], [{"rel": "self", "href": "/hosts"}]])
def test_links_that_are_not_about_paging_do_not_mark_the_end(server: RestServer, links: list[Any]) -> None:
    assert read(server, lambda at, more: {"links": links}, first_page=1, **PAGE) == (7, None)
    count, doubt = read(server, lambda at, more: {"links": links})
    assert count == 3
    assert doubt is not None


@pytest.mark.parametrize("relation", ["Next", "next-page", "next last"])
def test_next_link_is_followed_however_its_relation_is_spelled(server: RestServer, relation: str) -> None:
    def style(at: int, more: int | None) -> dict[str, Any]:
        following = [{"rel": relation, "href": f"?after={more}"}] if more else []
        return {"links": [{"rel": "first", "href": "?after=0"}, *following]}

    assert read(server, style) == (7, None)


def test_empty_page_before_the_total_does_not_restart_the_page_numbers(server: RestServer) -> None:
    with pytest.raises(ApplyLedgerError, match="7 of 10 rows arrived"):
        read(server, lambda at, more: {"total": 10, "offset": at}, first_page=1, **PAGE)


@pytest.mark.parametrize(
    ("column", "states_number", "has_page_count"),
    [("id", False, True), ("host_id", False, True), ("name", True, True), ("id", False, False)],
)
def test_repeated_page_is_noticed_although_its_values_change(
    server: RestServer, monkeypatch: pytest.MonkeyPatch, column: str, states_number: bool, has_page_count: bool
) -> None:
    uptimes = iter(range(30))  # A read that never ends runs out of these.

    def respond(request: httpx.Request) -> httpx.Response:
        number = min(int(request.url.params.get("page", 1)), 2)  # The last page is sent for any later one too.
        rows = [{column: key, "uptime": next(uptimes)} for key in range(3 * number - 3, 3 * number)]
        meta = {"page": number if states_number else None, "total_pages": 2 if has_page_count else None}
        return httpx.Response(200, json={"results": rows, "meta": meta})

    monkeypatch.setattr(server, "respond", respond)
    settings = {"url": server.url, "auth_method": "none", "verify_ssl": False, **PAGE}
    source = RestSource(settings=settings, base_directory=Path(), context=SourceContext(), overridden=())
    with closing(source):
        assert [row[column] for row in source.rows("hosts")] == list(range(6))


def test_page_with_the_same_parents_is_no_copy(server: RestServer, monkeypatch: pytest.MonkeyPatch) -> None:
    def respond(request: httpx.Request) -> httpx.Response:
        number = int(request.url.params.get("page", 1))
        rows = [{"device_id": device, "name": f"eth{number}"} for device in range(3)]
        return httpx.Response(200, json={"results": rows if number <= 2 else []})

    monkeypatch.setattr(server, "respond", respond)
    settings = {"url": server.url, "auth_method": "none", "verify_ssl": False, **PAGE}
    source = RestSource(settings=settings, base_directory=Path(), context=SourceContext(), overridden=())
    with closing(source):
        assert [row["name"] for row in source.rows("ports")] == ["eth1"] * 3 + ["eth2"] * 3


@pytest.mark.parametrize("settings", [PAGE, OFFSET])
def test_total_of_one_page_does_not_end_the_read(server: RestServer, settings: dict[str, Any]) -> None:
    assert read(server, lambda at, more: {"total": len(ROWS[at : at + 3])}, **settings) == (7, None)


def test_total_of_one_full_page_is_doubtful(server: RestServer) -> None:
    _, doubt = read(server, lambda at, more: {"total": 3, "per_page": 3})
    assert doubt is not None


def test_link_is_followed_although_the_page_is_not_truncated(server: RestServer) -> None:
    assert read(server, lambda at, more: {"truncated": False, "next": more and f"?after={more}"}) == (7, None)


def read_changing_rows(server: RestServer, last_page: int, beyond: int = 200, **body: Any) -> tuple[list[int], bool]:
    """Return the names of rows without ids, and whether the read is doubtful. Pages after the last one repeat it."""
    uptimes = iter(range(300))  # A read that never ends runs out of these.

    def respond(request: httpx.Request) -> httpx.Response:
        number = int(request.url.params.get("page", 1))
        end = 3 * min(number, last_page)
        rows = [{"name": name, "uptime": next(uptimes)} for name in range(end - 3, end)]
        return httpx.Response(beyond if number > last_page else 200, json={"results": rows, **body})

    settings = {"url": server.url, "auth_method": "none", "verify_ssl": False, "attempts": 1, **PAGE}
    source = RestSource(settings=settings, base_directory=Path(), context=SourceContext(), overridden=())
    with pytest.MonkeyPatch.context() as patch, closing(source):
        patch.setattr(server, "respond", respond)
        return [row["name"] for row in source.rows("hosts")], source.incomplete_read is not None


def test_changing_rows_of_the_first_page_count_once(server: RestServer) -> None:
    assert read_changing_rows(server, last_page=2, total=6) == (list(range(6)), False)


@pytest.mark.parametrize(("body", "message"), [({}, "pages never end"), ({"total": 7}, "9 of 7 rows")])
def test_changing_rows_do_not_make_a_read_loop(server: RestServer, body: dict[str, Any], message: str) -> None:
    with pytest.raises(ApplyLedgerError, match=message):
        read_changing_rows(server, last_page=2, **body)


def test_total_of_one_page_is_doubtful_if_the_next_is_an_error(server: RestServer) -> None:
    assert read_changing_rows(server, last_page=1, beyond=404, total=3) == ([0, 1, 2], True)
