"""Drives real server and worker processes from the browser, using only the keyboard."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio
from playwright.async_api import Browser, Locator, expect

from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.e2e.browser.conftest import BROWSER_MARKS
from tests.support.web.browser import TIMEOUT, MonitoredPage, open_window
from tests.support.web.live_site import LiveSite, live_site

pytestmark = [*BROWSER_MARKS, pytest.mark.timeout(300)]
expect.set_options(timeout=TIMEOUT)

BRANCH = "pages"
SIX = [{"name": f"tag {number}", "description": f"number {number}"} for number in range(6)]


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def live(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[LiveSite]:
    async with live_site(tmp_path_factory.mktemp("live"), BRANCH) as running:
        yield running


@pytest.mark.rules("G5", "P122", "P125", "P126")
async def test_g05_commit_fail_and_resume_by_keyboard(live: LiveSite, browser: Browser) -> None:
    live.cli.source(*SIX)
    planned = await asyncio.to_thread(live.cli.plan)
    faults = live.cli.sandbox.faults
    held = faults.add(FaultRule(kind="BuiltinTag", branch=BRANCH, nth=2, hold="before-write"))
    faults.add(FaultRule(kind="BuiltinTag", branch=BRANCH, nth=3, answer=FaultAnswer.TEXT_500, write=False))
    token = await live.token("ada", "operator")
    async with live.writer(), open_window(browser, live.origin) as window:
        page, keys = window.page, window.page.keyboard
        await window.log_in(token, "/plans")
        await window.tab_to(planned["run"])
        await keys.press("Enter")
        await expect(page.locator("#list tbody tr")).to_have_count(6)
        await window.tab_to("Reason")
        await keys.type("from the page <b>by keys</b>")
        await window.tab_to("Commit this plan")
        await keys.press("Enter")
        await expect(page.locator("h1")).to_contain_text(planned["run"].split("/")[-1])
        # The destination holds the second operation.
        assert await asyncio.to_thread(held.wait_reached, 60.0)
        await expect(page.locator(".chip").first).to_have_text("running")
        await expect(_count(window, "applied")).to_have_text("1")
        await expect(page.get_by_text("The plan is committed.")).to_have_count(0)
        await window.require_accessible()
        held.release()
        # The page updates without a reload.
        failure = page.locator("#progress > .refusal").first
        await expect(failure).to_contain_text("OutcomeUnknownError")
        await expect(failure).to_contain_text("Stopped at operation 3")
        assert await page.evaluate(
            "document.querySelector('#progress .refusal').getBoundingClientRect().top"
            " < document.querySelector('#progress .counts').getBoundingClientRect().top"
        )
        await expect(_count(window, "applied")).to_have_text("3")
        await expect(_count(window, "unknown")).to_have_text("1")
        await expect(_count(window, "not attempted")).to_have_text("2")
        await expect(_fact(window, "applied_operations")).to_have_text("3")
        await expect(_fact(window, "may_have_partially_written")).to_have_text("yes")
        await expect(page.locator("#progress .notice.good")).to_have_count(0)
        await window.require_accessible()
        faults.clear()
        await window.tab_to("Resume…")
        await keys.press("Enter")
        await expect(page).to_have_title(re.compile("^Resume "))
        await window.tab_to("Reason")
        await keys.type("looked: it was not written")
        await window.tab_to("Resume this run")
        await keys.press("Enter")
        await expect(_count(window, "applied")).to_have_text("6")
        await expect(page.locator(".chip").first).to_have_text("applied")
        await expect(page.locator("#progress > .refusal")).to_have_count(0)
        # Every section shows the final state, still without a reload.
        await expect(_fact(window, "applied_operations")).to_have_text("6")
        await expect(_fact(window, "may_have_partially_written")).to_have_text("no")
        await page.get_by_text("Timeline and technical details").click()
        commands = page.get_by_role("region", name="Commands for this run")
        await expect(commands.locator("tbody .chip")).to_have_text(["closed", "closed"])
        await expect(page.locator("dt", has_text=re.compile("^Ended$")).locator("+ dd")).to_contain_text("UTC")
        await expect(page.locator("#progress .notice.good")).to_have_count(0)
        await expect(page.locator("#changed td .chip")).to_have_text(["create"] * 6)
        await expect(page.get_by_text("from the page <b>by keys</b>").first).to_be_visible()
        await window.require_accessible()
        await window.require_clean()
    assert live.cli.sandbox.store.count("BuiltinTag", branch=BRANCH) == 6


async def test_dashboard_recovers_from_database_outage(live: LiveSite, browser: Browser) -> None:
    token = await live.token("bob", "auditor")
    async with open_window(browser, live.origin) as window:
        await window.log_in(token, "/runs")
        await live.stop_database()
        await window.open("/runs", status=503)
        await expect(window.page.locator("h1")).to_have_text("The ledger cannot be reached")
        for scheme in ("light", "dark"):
            await window.page.emulate_media(color_scheme=scheme)
            await window.require_accessible()
        await live.start_database()
        await window.page.get_by_role("link", name="Try again").click()
        await expect(window.page.locator("h1")).to_have_text("Runs")
        await window.require_clean()


def _count(window: MonitoredPage, name: str) -> Locator:
    return window.page.locator(".counts li", has=window.page.locator(".key", has_text=name)).locator(".count").first


def _fact(window: MonitoredPage, key: str) -> Locator:
    return window.page.locator("dt", has=window.page.locator("code", has_text=key)).locator("+ dd").first
