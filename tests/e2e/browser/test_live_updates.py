"""Live updates preserve focus and expanded details."""

from __future__ import annotations

import pytest
from playwright.async_api import expect

from ledger.app.tokens import Role
from tests.e2e.browser.conftest import BROWSER_MARKS, Site
from tests.support.web.browser import TIMEOUT

pytestmark = BROWSER_MARKS
expect.set_options(timeout=TIMEOUT)

_REFRESH = """() => new Promise((done) => {
  document.addEventListener("drawn", () => done(), { once: true });
  document.querySelector("#progress h1").textContent = "as it was before";
  document.body.dispatchEvent(new CustomEvent("ledger-moved"));
})"""


@pytest.mark.parametrize("name", ["Stop…", "not attempted"])
async def test_refresh_keeps_focus(site: Site, name: str) -> None:
    window = await site.window(Role.OPERATOR)
    await window.open("/bindings/1/runs/run-waits")
    await window.tab_to(name)
    for _ in range(2):
        await window.page.evaluate(_REFRESH)
        await expect(window.page.locator("#progress h1")).to_have_text("Run run-waits")
        await expect(window.page.get_by_role("link", name=name, exact=True)).to_be_focused()
    await window.require_clean()
    await window.page.context.close()


async def test_refresh_keeps_details_open(site: Site) -> None:
    window = await site.window(Role.OPERATOR)
    await window.open("/bindings/1/runs/run-waits")
    await window.page.get_by_text("Timeline and technical details").click()
    plan = window.page.locator("#internals details").first
    await plan.locator("summary").click()
    await expect(plan.locator(".hash")).to_be_visible()
    await window.page.evaluate(_REFRESH)
    await expect(window.page.locator("#progress h1")).to_have_text("Run run-waits")
    await expect(plan.locator(".hash")).to_be_visible()
    await window.require_clean()
    await window.page.context.close()
