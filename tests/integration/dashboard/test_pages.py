"""Escaping, security headers and error handling on all pages."""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import UTC, datetime
from html.parser import HTMLParser
from unittest.mock import AsyncMock

import pytest
from fastapi.routing import APIRoute

from ledger.app.tokens import Role
from ledger.store.errors import LedgerUnavailableError
from ledger.web.dashboard.application import ROUTERS
from ledger.web.errors import TooManyRequestsError
from ledger.web.middleware import HEADERS
from tests.support.ledgers.dashboard_scenario import ENDLESS, REVERSED
from tests.support.ledgers.events import URL
from tests.support.servers.postgres import ROLES, PostgresServer, migrate_fully
from tests.support.web.api import Served, served
from tests.support.web.page_examples import ALL, EXAMPLES
from tests.support.web.visitors import ORIGIN, visitor

pytestmark = pytest.mark.integration

_VOID = frozenset({"meta", "link", "img", "input", "br", "hr", "rect", "path", "circle", "line"})
_URLS = frozenset({"href", "src", "action", "data-hx-get", "data-hx-post", "data-stream"})


class _Page(HTMLParser):
    """Collects malformed and unsafe markup."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.problems: list[str] = []
        self.ids: list[str] = []
        self.stack: list[str] = []
        self.feed(text)
        self.close()
        if self.stack:
            self.problems.append(f"never closed: {self.stack}")

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        attributes = dict(attrs)
        if len(attributes) != len(attrs):
            self.problems.append(f"an attribute twice in <{tag}>")
        self.problems += [
            f"<{tag} {name}>"
            for name in attributes
            if name.startswith(("on", "hx-on", "data-hx-on")) or name == "style"
        ]
        is_infrahub_link = tag == "a" and (attributes.get("href") or "").startswith(f"{URL}/objects/")
        for name in () if is_infrahub_link else _URLS & set(attributes):
            if not (attributes[name] or "").startswith(("/", "#")) or (attributes[name] or "").startswith("//"):
                self.problems.append(f"{name}={attributes[name]}")
        if tag == "style" or (tag == "script" and "src" not in attributes):
            self.problems.append(f"inline <{tag}>")
        if "id" in attributes:
            self.ids.append(attributes["id"] or "")
        if tag not in _VOID:
            self.stack.append(tag)

    def handle_startendtag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.handle_starttag(tag, attrs)
        if tag not in _VOID:
            self.stack.pop()

    def handle_endtag(self, tag: str) -> None:
        if not self.stack or self.stack.pop() != tag:
            self.problems.append(f"</{tag}> ends something else")


@pytest.fixture
async def empty_dsns(postgres18_server: PostgresServer) -> Mapping[str, str]:
    name = postgres18_server.create_database(postgres18_server.template("newest", migrate_fully))
    dsn = postgres18_server.dsn
    return {"admin": dsn(name)} | {key: dsn(name, user=role) for key, role in ROLES.items()}


async def test_untrusted_text_is_escaped(site: Served) -> None:
    """The scenario has names with HTML tags, bidirectional overrides and 10,000 characters."""
    async with visitor(site, Role.OPERATOR) as user:
        for name, path in ALL:
            response = await user.get(path)
            assert response.status_code in (200, 403), (name, response.status_code)
            page = _Page(response.text)
            assert page.problems == [], name
            assert len(page.ids) == len(set(page.ids)), (name, "an id twice")
            assert not re.search("[\u200b\u202a-\u202e\u2066-\u2069\x00-\x08\x0b\x0c\x0e-\x1f]", response.text), name
            assert "<img src=x" not in response.text, name
            assert "<script>window" not in response.text, name
            outside = re.sub(r'(?s)<pre[^>]*>.*?</pre>|title="[^"]*"', "", response.text)
            assert ENDLESS not in outside, (name, "long text must be truncated")
            assert "\\u0007 49" not in response.text, (name, "template syntax must not be evaluated")


async def test_blank_filter_is_ignored(site: Served) -> None:
    async with visitor(site, Role.OPERATOR) as user:
        for route in (route for router in ROUTERS for route in router.routes):
            path = str(getattr(route, "path", ""))
            if path in EXAMPLES and isinstance(route, APIRoute):
                models = [parameter.field_info.annotation for parameter in route.dependant.query_params]
                names = [name for model in models for name in getattr(model, "model_fields", ())]
                assert bool(names) == bool(models)
                plain = (await user.get(EXAMPLES[path][0][1])).status_code
                blank = await user.get(EXAMPLES[path][0][1].partition("?")[0], params=dict.fromkeys(names, ""))
                assert blank.status_code == plain, (path, names)


async def test_invisible_characters_are_shown(site: Served) -> None:
    async with visitor(site, Role.OPERATOR) as user:
        text = (await user.get("/bindings/1/runs/run-hostile/operations")).text
        assert "\\u202egpj.exe" in text
        assert REVERSED not in text


@pytest.mark.rules("G12")
async def test_pages_have_security_headers_and_are_not_cached(site: Served) -> None:
    async with visitor(site, Role.OPERATOR) as user:
        for path in ("/", "/runs", "/nothing", "/login", "/bindings/9"):
            response = await user.get(path)
            assert {name: response.headers[name] for name in HEADERS} == HEADERS, path
            assert response.headers["cache-control"] == "no-store"
            assert "unsafe" not in response.headers["content-security-policy"]
            assert "access-control-allow-origin" not in response.headers


async def test_static_files_are_public_and_immutable(site: Served) -> None:
    async with visitor(site, Role.OPERATOR) as user:
        text = (await user.get("/")).text
        files = set(re.findall(r'"(/static/[^"]+)"', text))
        assert {path.rsplit("/", 1)[1] for path in files} >= {"dashboard.css", "dashboard.js", "keys.js", "mark.svg"}
        user.client.cookies.clear()
        for path in files:
            response = await user.get(path)
            assert (response.status_code, response.headers["cache-control"]) == (
                200,
                "public, max-age=31536000, immutable",
            )
            assert response.headers["x-content-type-options"] == "nosniff"
        for path in ("/static/0/dashboard.css", "/static/x/..%2Fpages.py", "/static/x/VENDORED.md", "/static/"):
            assert (await user.get(path)).status_code == 404, path


async def test_htmx_request_returns_fragment(site: Served) -> None:
    async with visitor(site, Role.OPERATOR) as user:
        for path in ("/bindings/1/runs/run-hostile", "/"):
            page, part = await user.get(path), await user.get_fragment(path)
            assert "<html" in page.text
            assert "<html" not in part.text
            assert part.headers["vary"] == page.headers["vary"] == "HX-Request"
            assert _Page(part.text).problems == []
        gone = await user.get_fragment("/bindings/1/runs/never")
        assert (gone.status_code, "<html" in gone.text, "NotFoundError" in gone.text) == (404, False, True)


@pytest.mark.rules("G11")
async def test_g11_errors_are_rendered_as_pages(site: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    failures = {
        "/nothing": (404, "NotFoundError"),
        "/bindings/99": (404, "NotFoundError"),
        "/bindings/99/runs/x": (404, "NotFoundError"),
        "/bindings/1/runs/run-create/operations/99": (404, "NotFoundError"),
        "/bindings/0": (422, "InvalidRequestError"),
        "/bindings/1/runs/..%2F": (404, "NotFoundError"),
        "/runs?state=wonderful": (422, "InvalidRequestError"),
        "/runs?colour=red": (422, "InvalidRequestError"),
        "/runs?since=yesterday": (422, "InvalidRequestError"),
        "/runs?since=0001-01-01T00:00:00%2B14:00": (422, "InvalidRequestError"),
        "/runs?until=9999-12-31T23:59:59-14:00": (422, "InvalidRequestError"),
        "/runs?cursor=AAAA": (400, "InvalidCursorError"),
        "/bindings/1/runs/run-waits/stop": (403, "ReadOnlyServerError"),
    }
    async with visitor(site, Role.OPERATOR) as user:
        for path, (status, code) in failures.items():
            response = await user.get(path)
            assert response.status_code == status, path
            assert all(word in response.text for word in (code, "Checked", "Expected", "Found", "Next")), path
            assert _Page(response.text).problems == []
        assert (await user.client.delete("/runs")).status_code == 405
        token = site.tokens[Role.OPERATOR]
        assert token not in (await user.get(f"/runs?source={token}")).text

        async def away(*_: object, **__: object) -> None:
            raise LedgerUnavailableError(
                "Simulated failure.",
                checked="the ledger's database",
                expected="an answer",
                found="none",
                next_action="start it",
            )

        monkeypatch.setattr(site.service.reader.ledger, "projections_are_behind", away)
        response = await user.get("/")
        assert (response.status_code, response.headers["retry-after"]) == (503, "5")
        assert "cannot be reached" in response.text
        assert "No recorded data is lost" in response.text

        async def broken(*_: object, **__: object) -> None:
            raise ValueError("hunter2")

        monkeypatch.setattr(site.service.reader.ledger, "projections_are_behind", broken)
        response = await user.get("/")
        assert (response.status_code, "InternalError" in response.text, "hunter2" in response.text) == (
            500,
            True,
            False,
        )


@pytest.mark.parametrize(
    ("path", "again"),
    [
        ("//evil.example/x", "/"),
        ("/%5Cevil.example", "/%5Cevil.example"),
        ("/bindings/1/events?after=3&kind=a%26b", "/bindings/1/events?after=3&amp;kind=a%26b"),
        ("/n%C3%B6/%3F%23/%22%3E", "/n%C3%B6/%3F%23/%22%3E"),
    ],
)
async def test_retry_link_stays_on_site(site: Served, monkeypatch: pytest.MonkeyPatch, path: str, again: str) -> None:
    failures = (
        (
            503,
            LedgerUnavailableError(
                "Simulated failure.", checked="the database", expected="an answer", found="none", next_action="wait"
            ),
        ),
        (
            429,
            TooManyRequestsError(
                "Too many requests.", checked="the rate", expected="fewer", found="more", next_action="wait", seconds=1
            ),
        ),
    )
    async with visitor(site, Role.READER) as user:
        for status, failure in failures:
            monkeypatch.setattr(site.app.authenticator.tokens, "get_caller", AsyncMock(side_effect=failure))
            response = await user.get(f"{ORIGIN}{path}")
            assert response.status_code == status
            assert f'<a href="{again}">Try again</a>' in response.text


@pytest.mark.rules("G11")
async def test_g11_proxy_host_mismatch_is_explained(site: Served) -> None:
    async with visitor(site, Role.OPERATOR) as user:
        headers = {"Origin": "https://ledger.example", "Host": "127.0.0.1:8400", "Sec-Fetch-Site": "same-origin"}
        response = await user.client.post("/logout", data=await user.form("/runs"), headers=headers)
        assert (response.status_code, "ForeignOriginError" in response.text) == (403, True)
        assert "behind a proxy, forward the Host header unchanged" in response.text
        headers["Host"] = "ledger.example"
        response = await user.client.post("/logout", data=await user.form("/runs"), headers=headers)
        assert response.status_code == 303


async def test_footer_names_its_clocks(site: Served) -> None:
    async with visitor(site, Role.READER) as user:
        before = datetime.now(UTC)
        page = (await user.get("/runs")).text
    footer = page[page.index("<footer") : page.index("</footer>")]
    created = re.search(r'<time datetime="([^"]+)"', footer)
    assert created is not None
    assert before <= datetime.fromisoformat(created[1]) <= datetime.now(UTC)
    assert re.search("Event times use the database’s clock.*Ages use this server’s clock", footer, re.S)


async def test_empty_ledger_suggests_next_step(empty_dsns: Mapping[str, str]) -> None:
    async with served(empty_dsns) as site, visitor(site, Role.OPERATOR) as user:
        overview, runs = (await user.get("/")).text, (await user.get("/runs")).text
        assert "No syncs yet" in overview
        assert "apply-ledger sync --config-file" in overview
        assert "No runs yet" in runs
        assert "No matching run" in (await user.get("/runs?state=failed")).text
