"""Accessibility, layout and escaping of every page in Chromium."""

from __future__ import annotations

import unicodedata
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio
from playwright.async_api import Browser

from ledger.app.tokens import Role
from tests.e2e.browser.conftest import BROWSER_MARKS, Site, create_database, open_site
from tests.support.servers.postgres import PostgresServer
from tests.support.web.browser import NARROW, MonitoredPage
from tests.support.web.page_examples import ALL, EMPTY, EXAMPLES, EXEMPT_ROUTES, PUBLIC, Example, list_page_endpoints

pytestmark = BROWSER_MARKS


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def window(site: Site) -> AsyncIterator[MonitoredPage]:
    """Open one window as an operator."""
    server = await site.window(Role.OPERATOR)
    yield server
    await server.page.context.close()


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def empty_site(browser: Browser, postgres18_server: PostgresServer) -> AsyncIterator[Site]:
    """Serve an empty ledger."""
    with create_database(postgres18_server) as dsns:
        async with open_site(dsns, browser) as server:
            yield server


async def test_examples_cover_every_page() -> None:
    pages = {path for method, path in list_page_endpoints() if method == "GET"} - EXEMPT_ROUTES
    assert set(EXAMPLES) == pages


@pytest.mark.parametrize("example", ALL, ids=lambda example: example[0])
async def test_page_passes_checks(window: MonitoredPage, example: Example) -> None:
    await window.open(example[1])
    await _check_page(window)
    await _check_escaping(window)


@pytest.mark.parametrize("example", PUBLIC, ids=lambda example: example[0])
async def test_login_page_passes_checks(site: Site, example: Example) -> None:
    window = await site.window(None)
    await window.open(example[1])
    await _check_page(window)
    await window.page.context.close()


async def test_empty_ledger_pages_pass_checks(empty_site: Site) -> None:
    window = await empty_site.window(Role.OPERATOR)
    for name, path in EMPTY:
        await window.open(path)
        await _check_page(window)
        assert await window.page.locator(".empty, form").count(), name
    await window.page.context.close()


async def test_forbidden_page_names_required_role(site: Site) -> None:
    window = await site.window(Role.READER)
    await window.open("/bindings/1/runs/run-create")
    assert await window.page.get_by_role("button", name="Plan a revert").count() == 0
    for path in (
        "/bindings/1/events",
        EXAMPLES["/bindings/{binding_id}/objects/{object_key}"][0][1],
        "/bindings/1/runs/run-waits/stop",
    ):
        await window.open(path, status=403)
        text = await window.page.inner_text("main")
        assert "reader" in text
        assert "operator" in text
        await _check_page(window)
    for path in ("/", "/runs", "/objects", "/conflicts", "/inbox", "/refused", "/verification", "/workers"):
        await window.open(path)
        assert await window.page.locator("a[href*='/events/']").count() == 0, path
    await window.page.context.close()


@pytest.mark.parametrize(
    ("path", "status"),
    [("/nothing", 404), ("/bindings/9", 404), ("/bindings/1/events/99999", 404), ("/runs?sate=open", 422),
     ("/objects?kind=BuiltinTag&identity=%3Dred", 422), (f"/bindings/1/objects/{'0' * 64}", 404)],
)  # fmt: skip
async def test_error_page_passes_checks(window: MonitoredPage, path: str, status: int) -> None:
    await window.open(path, status=status)
    await _check_page(window)


async def _check_page(window: MonitoredPage) -> None:
    """Check both colour schemes, the narrow layout and the browser's error reports."""
    page = window.page
    await page.evaluate("document.querySelector('#internals')?.setAttribute('open', '')")
    await page.emulate_media(color_scheme="light")
    await window.require_accessible()
    await page.emulate_media(color_scheme="dark")
    await window.require_accessible(contrast_only=True)
    size = page.viewport_size
    assert size is not None
    await page.set_viewport_size({"width": NARROW[0], "height": NARROW[1]})
    await window.require_no_sideways_scroll()
    await page.set_viewport_size(size)
    await window.require_clean()


async def _check_escaping(window: MonitoredPage) -> None:
    """Check that untrusted text created no element, ran no script and contains no invisible characters."""
    page = window.page
    assert await page.evaluate("window.ran") is None
    foreign = await page.evaluate(
        '[...document.querySelectorAll(\'script:not([src]), img:not([src^="/static/"]), [onerror], [onclick], iframe, '
        'object, embed, svg script, link:not([href^="/static/"])\')].map((found) => found.outerHTML)'
    )
    assert foreign == []
    text = await page.evaluate("document.documentElement.outerHTML")
    categories = ("Cf", "Cc", "Co", "Cs", "Zl", "Zp")
    hidden = {char for char in text if unicodedata.category(char) in categories and char not in "\n\t"}
    assert hidden == set()
