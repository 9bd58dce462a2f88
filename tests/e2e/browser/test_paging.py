"""Paging, searching and refreshing."""

from __future__ import annotations

from playwright.async_api import Route, expect

from ledger.app.tokens import Role
from tests.e2e.browser.conftest import BROWSER_MARKS, Site
from tests.support.web.browser import TIMEOUT

pytestmark = BROWSER_MARKS
expect.set_options(timeout=TIMEOUT)

REVIEW = "/bindings/1/runs/run-create/review"


async def test_review_is_paged_and_searched_by_keyboard(site: Site) -> None:
    window = await site.window(Role.READER)
    page, names = window.page, window.page.locator("#list tbody .field")
    await window.open(f"{REVIEW}?limit=2")
    await window.tab_to("Next")
    await page.keyboard.press("Enter")
    await expect(names).to_have_text(["name red"])
    await page.get_by_role("textbox", name="Search").fill("BLUE")
    await page.keyboard.press("Enter")
    await expect(names).to_have_text(["name blue"])
    assert "text=BLUE" in page.url
    await window.require_clean()
    await page.context.close()


async def test_failed_refresh_keeps_page_and_marks_it_stale(site: Site) -> None:
    window = await site.window(Role.READER)
    await window.open("/")

    async def unavailable(route: Route) -> None:
        await route.fulfill(status=503, body="<p>not now</p>", content_type="text/html")

    await window.page.route(f"{site.origin}/", unavailable)
    await expect(window.page.locator("[data-stale]")).to_be_visible()
    await expect(window.page.locator("h1")).to_have_text("Syncs")
    await window.page.unroute(f"{site.origin}/")
    await expect(window.page.locator("[data-stale]")).to_be_hidden()
    await window.page.context.close()


async def test_refused_run_has_resume_link(site: Site) -> None:
    window = await site.window(Role.OPERATOR)
    await window.open("/bindings/1/runs/run-refused")
    await expect(window.page.get_by_role("link", name="Resume…", exact=True)).to_be_visible()
    await window.require_clean()
    await window.page.context.close()
