"""The problems of a sync on the home page and on its own, in Chromium."""

import pytest
from playwright.async_api import expect

from ledger.app.tokens import Role
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.installation import Installation
from tests.support.web.api import listening, served
from tests.support.web.browser import NARROW, TIMEOUT, chromium, open_window

pytestmark = pytest.mark.browser


async def test_problem_appears_and_disappears(site: Installation, private_dsns: dict[str, str]) -> None:
    expect.set_options(timeout=TIMEOUT)
    await site.sync()
    async with (
        served(private_dsns, commands=site.context) as server,
        listening(server) as origin,
        chromium() as browser,
        open_window(browser, origin) as window,
    ):
        await window.log_in(server.tokens[Role.OPERATOR], "/")
        page, state = window.page, window.page.locator("#syncs .chip")
        problem = page.locator(".problems li", has_text="First seen")
        await expect(state).to_have_text("in sync")

        site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE, contains="poison", count=None))
        site.write(description="poison")
        await site.sync()
        await expect(state).to_contain_text("problems")  # The page refreshes itself.
        await page.get_by_role("link", name="hourly: ").click()
        await expect(problem).to_contain_text("The value is not valid")
        await expect(problem).to_contain_text("3 objects have this problem")
        state = page.locator("h2 .chip")
        await window.require_accessible()
        await page.set_viewport_size({"width": NARROW[0], "height": NARROW[1]})
        await window.require_no_sideways_scroll()

        site.write(description="corrected")
        await site.sync()
        await expect(state).to_have_text("in sync")
        await expect(problem).to_have_count(0)

        site.write("a", description="corrected")
        held = str((await site.sync(deletes_need_approval=False)).waiting_run)
        await site.app.reject(held, reason="in use")
        await expect(state).to_have_text("rejected")
        await expect(page.locator(".problems")).to_contain_text(f"apply-ledger reopen {held}")
        await window.require_no_sideways_scroll()
        await window.require_clean()
