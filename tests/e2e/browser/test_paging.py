"""Pagination and filtering of operations with htmx."""

from __future__ import annotations

import pytest
from playwright.async_api import Page, Route, expect

from ledger.app.tokens import Role
from ledger.dashboard.pages import runs as run_pages
from tests.e2e.browser.conftest import BROWSER_MARKS, Site
from tests.support.web.browser import TIMEOUT

pytestmark = [*BROWSER_MARKS, pytest.mark.timeout(120)]
expect.set_options(timeout=TIMEOUT)

OPERATIONS = "/bindings/1/runs/run-hostile/operations"


@pytest.fixture(autouse=True)
def short_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_pages, "OPERATIONS_PER_PAGE", 2)


async def _expect_first_operation(page: Page, ordinal: int) -> None:
    first = page.locator("#operations tbody tr").first
    await expect(first.get_by_role("link", name=f"Operation {ordinal}", exact=True)).to_be_visible()


async def test_pagination_updates_url_and_keeps_focus(site: Site) -> None:
    window = await site.window(Role.READER)
    await window.open(OPERATIONS)
    await _expect_first_operation(window.page, 0)
    await window.tab_to("Next")
    await window.page.keyboard.press("Enter")
    await _expect_first_operation(window.page, 2)
    await expect(window.page.locator("#announcer")).to_have_text("Operations 2 to 3")
    await expect(window.page.locator("#operations-next")).to_be_focused()
    await window.page.keyboard.press("Enter")
    await _expect_first_operation(window.page, 4)
    await expect(window.page.locator("#operations [role=region]")).to_be_focused()  # there is no next page any more
    await window.page.go_back()
    await _expect_first_operation(window.page, 2)
    await window.page.wait_for_load_state()

    await window.page.reload()
    await _expect_first_operation(window.page, 2)
    await window.page.go_back()
    await expect(window.page).to_have_url(site.origin + OPERATIONS)
    await _expect_first_operation(window.page, 0)
    await window.require_clean()
    await window.page.context.close()


async def test_filter_updates_url(site: Site) -> None:
    window = await site.window(Role.READER)
    await window.open(OPERATIONS)
    await window.page.locator("#operations-outcome").focus()
    await window.page.keyboard.type("unknown")
    await window.tab_to("Filter")
    await window.page.keyboard.press("Enter")
    await expect(window.page.locator("#operations tbody tr")).to_have_count(1)
    assert "outcome=unknown" in window.page.url
    await window.page.reload()
    await expect(window.page.locator("#operations tbody tr")).to_have_count(1)
    await window.require_clean()
    await window.page.context.close()


async def test_failed_fetch_keeps_table_and_marks_it_stale(site: Site) -> None:
    window = await site.window(Role.READER)
    await window.open(OPERATIONS)

    async def unavailable(route: Route) -> None:
        await route.fulfill(status=503, body="<p>not now</p>", content_type="text/html")

    await window.page.route("**/operations?*", unavailable)
    await window.page.locator("#operations-next").click()
    await expect(window.page.locator("#operations [data-stale]")).to_be_visible()
    await _expect_first_operation(window.page, 0)
    await window.page.unroute("**/operations?*")
    await window.page.locator("#operations-next").click()
    await _expect_first_operation(window.page, 2)
    await expect(window.page.locator("#operations [data-stale]")).to_be_hidden()
    await window.page.context.close()


async def test_refused_run_has_resume_link(site: Site) -> None:
    window = await site.window(Role.OPERATOR)
    await window.open("/bindings/1/runs/run-refused")
    await expect(window.page.get_by_role("link", name="Resume…", exact=True)).to_be_visible()
    await window.require_clean()
    await window.page.context.close()
