"""A scheduled sync from its first pass to an approved delete and its revert, with real processes."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

import pytest
from playwright.async_api import Browser, Page, expect

from tests.e2e.browser.conftest import BROWSER_MARKS
from tests.support.servers.webhook import Webhook
from tests.support.web.browser import MonitoredPage, open_window
from tests.support.web.live_site import LiveSite, live_site

pytestmark = [*BROWSER_MARKS, pytest.mark.timeout(600)]

PASS_TIMEOUT = 180_000
"""Milliseconds to wait for a pass, which starts a new process."""
SETTINGS = """
dashboard_url = "{origin}"

[[sync]]
name = "tags"
config_file = "config.yml"
schedule = "{schedule}"
prune = true

[[notification]]
name = "ops"
"""
CORE, EDGE, LAB = ({"name": name, "description": "in use"} for name in ("core", "edge", "lab"))


async def test_delete_waits_for_second_person(browser: Browser, tmp_path: Path) -> None:
    async with live_site(tmp_path, "unattended") as live, open_window(browser, live.origin) as ada:
        await ada.log_in(await live.token("ada", "operator"), "/")
        with Webhook() as webhook:
            live.cli.variables["APPRISE_URL"] = webhook.url
            live.cli.source(CORE, EDGE, LAB)
            _schedule(live, "*/5 * * * * *")
            async with live.writer():
                await _expect_state(ada.page, "in sync")
            assert _count_tags(live) == 3

            live.cli.source(CORE, EDGE | {"description": "replaces lab"})
            _schedule(live, "0 0 29 2 *")
            # Before the worker starts, the trigger coalesces with a pass that the shutdown may have cut short.
            await ada.page.get_by_role("button", name="Sync now").click()
            async with live.writer():
                await _expect_state(ada.page, "waiting for approval")
                await ada.require_accessible()
                assert _count_tags(live) == 3
                message = await asyncio.to_thread(webhook.received.get, timeout=PASS_TIMEOUT / 1000)
                [path] = re.findall(re.escape(live.origin) + r"(\S+/review)", str(message))
                async with open_window(browser, live.origin) as grace:
                    await grace.log_in(await live.token("grace", "approver"), path)
                    await _approve(grace)
                assert _count_tags(live) == 2
                blame = await asyncio.to_thread(live.cli.run, "blame", "BuiltinTag", "name=edge")
                assert "grace" in blame.stdout

                await ada.open(path.removesuffix("/review"))
                await _revert(ada)
                assert _count_tags(live) == 3
        await ada.require_clean()


async def _approve(window: MonitoredPage) -> None:
    page = window.page
    await expect(page.locator("main")).to_contain_text("because it deletes 1 object")
    await expect(page.locator("main")).to_contain_text("scheduler (authenticated)")
    await expect(page.locator("#list tbody .chip")).to_have_text(["delete", "update"])
    await expect(page.locator("#list tbody tr").last).to_contain_text('"in use" → "replaces lab"')
    await window.require_accessible()
    await page.get_by_label("Reason").fill("The lab is closed")
    await page.get_by_role("button", name="Approve and apply").click()
    await _expect_state(page, "applied")
    await expect(page.locator("main")).to_contain_text("Approved by grace")
    await page.get_by_role("link", name="Details").last.click()
    await page.locator("main a[href*='/objects/']").first.click()
    await expect(page.locator("main")).to_contain_text("approved by grace")
    await window.require_clean()


async def _revert(window: MonitoredPage) -> None:
    page = window.page
    await page.get_by_role("button", name="Plan a revert").click(timeout=PASS_TIMEOUT)
    await _expect_state(page, "not committed")
    await expect(page.locator("#list tbody .chip")).to_have_text(["update", "create"])
    await window.require_accessible()
    await page.get_by_role("button", name="Commit this plan").click()
    await _expect_state(page, "applied")
    await window.open("/")
    await _expect_state(page, "paused")


async def _expect_state(page: Page, state: str) -> None:
    await expect(page.locator(".chip").first).to_have_text(state, timeout=PASS_TIMEOUT)


def _schedule(live: LiveSite, schedule: str) -> None:
    (live.cli.folder / "apply-ledger.toml").write_text(SETTINGS.format(origin=live.origin, schedule=schedule))


def _count_tags(live: LiveSite) -> int:
    return live.cli.sandbox.store.count("BuiltinTag", branch=live.cli.branch)
