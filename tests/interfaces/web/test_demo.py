"""``make dashboard``, as a visitor sees it."""

import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest
from playwright.async_api import expect

from examples.demo.dashboard.scenario import DISPUTED_SWITCH, EDITED_SWITCH, RETIRED_ROUTER
from examples.demo.environment import get_ledger_directory
from scripts.paths import ROOT
from tests.support.web.browser import NARROW, SCHEMES, TIMEOUT, MonitoredPage, chromium, open_window


@contextmanager
def run_demo(state: Path) -> Iterator[str]:
    """Yield the demo's URL. Check that it listens only on loopback, and that Ctrl-C stops all of it."""
    command = [sys.executable, "-m", "examples.demo.dashboard", "--state", str(state), "--port", "0"]
    ledger = get_ledger_directory(state)
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, process_group=0) as demo:
        try:
            assert demo.stdout is not None
            invitation = next(line for line in demo.stdout if "http://" in line)
            servers = [psutil.Process(demo.pid), *psutil.Process(demo.pid).children()]
            for server in servers:
                listeners = [item for item in server.net_connections() if item.status == psutil.CONN_LISTEN]
                assert {listener.laddr.ip for listener in listeners} == {"127.0.0.1"}
            [database_pid_file] = ledger.glob("*/postmaster.pid")
            yield re.findall(r"http://[\d.:]+", invitation)[0]
        finally:
            os.killpg(demo.pid, signal.SIGINT)
            demo.communicate()
    assert demo.returncode == 0
    assert not any(server.is_running() for server in servers)
    assert not database_pid_file.exists()
    shutil.rmtree(ledger)


async def sign_in(window: MonitoredPage, name: str) -> None:
    await window.page.get_by_role("link", name="single sign-on").click()
    await window.page.get_by_role("button", name=f"Sign in as {name}").click()
    await expect(window.page.locator("#attention li")).to_have_count(3)


async def check_first_screen(window: MonitoredPage) -> None:
    """Check the overview on a laptop, and then on a phone, where the syncs need not fit."""
    page = window.page
    request = page.locator("#attention li", has_text=RETIRED_ROUTER)
    essentials = [page.locator("#health"), page.get_by_role("heading", name="Needs attention"), request]
    await expect(page.locator("#health")).to_contain_text("0 of 3 syncs in sync")
    for width, height, parts in ((1366, 768, [*essentials, page.locator("#syncs")]), (390, 664, essentials)):
        await page.set_viewport_size({"width": width, "height": height})
        for scheme in SCHEMES:
            await page.emulate_media(color_scheme=scheme)
            for part in parts:
                await expect(part).to_be_in_viewport(ratio=1)
            await window.require_accessible(contrast_only=scheme == "dark")
        await window.require_no_sideways_scroll()


async def attend_to(window: MonitoredPage, sync: str, subject: str) -> None:
    """Follow the button of a sync under "Needs attention", which must lead to a page about ``subject``."""
    await window.open("/")
    await window.page.locator("#attention li", has_text=f"{sync}:").locator(".button").click()
    await expect(window.page.locator("main")).to_contain_text(subject)
    await window.require_no_sideways_scroll()


async def require_review_starts_with_the_router(window: MonitoredPage) -> None:
    page = window.page
    for width, height in ((1366, 768), (390, 768)):
        await page.set_viewport_size({"width": width, "height": height})
        for scheme in SCHEMES:
            await page.emulate_media(color_scheme=scheme)
            await expect(page.get_by_role("heading", name=RETIRED_ROUTER)).to_be_in_viewport(ratio=1)
            await expect(page.get_by_role("rowheader", name=RETIRED_ROUTER)).to_be_in_viewport()
            await window.require_accessible(contrast_only=scheme == "dark")
    await expect(page.locator("main")).to_contain_text("by ada (token)")
    await expect(page.get_by_role("button", name="Delete")).to_have_css("background-color", "rgb(179, 38, 30)")


async def decide(window: MonitoredPage, button: str) -> None:
    await window.page.get_by_label("Reason").fill("Checked on site")
    await window.page.get_by_role("button", name=button).click()
    await expect(window.page.locator("main")).to_contain_text("grace (signed in)")


@pytest.mark.long
@pytest.mark.browser
@pytest.mark.timeout(300)
async def test_visitor_decides_what_needs_attention(tmp_path: Path) -> None:
    expect.set_options(timeout=TIMEOUT)
    with run_demo(tmp_path) as url:
        async with chromium() as browser, open_window(browser, url) as window:
            page = window.page
            await page.set_viewport_size({"width": NARROW[0], "height": NARROW[1]})
            await window.open("/")
            await sign_in(window, "ada")
            await expect(page.locator("#attention")).to_contain_text(f"Delete {RETIRED_ROUTER} and 16 dependent")
            await attend_to(window, "netbox", RETIRED_ROUTER)
            await expect(page.locator("button[value=approve]")).to_have_count(0)
            await page.locator(".menu summary").click()
            await page.get_by_role("button", name="Log out").click()

            await sign_in(window, "grace")
            await check_first_screen(window)
            await attend_to(window, "netbox", RETIRED_ROUTER)
            await require_review_starts_with_the_router(window)
            await decide(window, "Delete")
            await expect(page.locator("main")).to_contain_text("Also deleted")
            await expect(page.locator("main")).not_to_contain_text("Reason for waiting")
            await attend_to(window, "assets", EDITED_SWITCH)
            await decide(window, "Overwrite the edit")
            await attend_to(window, "discovery", DISPUTED_SWITCH)
            await page.get_by_role("link", name="Use this value").nth(1).click()  # The first is the owner's.
            await page.get_by_label("Reason").fill("Read from the label")
            await page.get_by_role("button", name="Use this value").click()
            await expect(page.locator("main")).to_contain_text("A pass of discovery starts now.")

            await window.open("/")
            await expect(page.locator("#attention li")).to_have_count(0)
            latest = page.locator("#latest")
            await expect(latest).to_contain_text(f"discovery: Updated device {DISPUTED_SWITCH}")
            await expect(latest).to_contain_text(f"netbox: Deleted device {RETIRED_ROUTER} and 16 dependent objects")
            overwrite = latest.get_by_role("row").filter(has_text="overwrote a manual edit")
            await expect(overwrite).to_contain_text(f"assets: Updated device {EDITED_SWITCH}")
