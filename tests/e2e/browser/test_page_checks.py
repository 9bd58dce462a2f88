"""The page checks detect the faults that they are meant to detect."""

from __future__ import annotations

import pytest
from playwright.async_api import Browser, Route

from ledger.web.middleware import POLICY
from tests.e2e.browser.conftest import BROWSER_MARKS
from tests.support.web.browser import NARROW, MonitoredPage, open_window

pytestmark = BROWSER_MARKS

ORIGIN = "http://pages.example"
GOOD = "<!doctype html><html lang=en><title>A page</title><main><h1>A page</h1><p>Words.</p></main>"


async def _show(window: MonitoredPage, body: str) -> None:
    async def answer(route: Route) -> None:
        await route.fulfill(body=body, content_type="text/html", headers={"Content-Security-Policy": POLICY})

    await window.page.route(f"{ORIGIN}/**", answer)
    await window.open("/")
    await window.page.wait_for_load_state("networkidle")


async def test_valid_page_passes(browser: Browser) -> None:
    async with open_window(browser, ORIGIN, size=NARROW) as window:
        await _show(window, GOOD)
        await window.require_clean()
        await window.require_accessible()
        await window.require_no_sideways_scroll()


@pytest.mark.parametrize(
    "fault",
    ["<script>window.ran = 1</script>", "<p onclick='x()'>Words</p>", "<img alt='' src='http://elsewhere.example/a'>",
     "<style>p { color: red }</style>"],
)  # fmt: skip
async def test_inline_code_and_external_urls_are_detected(browser: Browser, fault: str) -> None:
    async with open_window(browser, ORIGIN) as window:
        await _show(window, GOOD + fault)
        with pytest.raises(AssertionError):
            await window.require_clean()


async def test_missing_label_is_detected(browser: Browser) -> None:
    async with open_window(browser, ORIGIN) as window:
        await _show(window, GOOD + "<input name=unnamed>")
        with pytest.raises(AssertionError, match="label"):
            await window.require_accessible()


async def test_low_contrast_is_detected_in_dark_scheme(browser: Browser) -> None:
    faint = GOOD.replace("<p>", "<p><font color=#777777>faint</font> ")
    dark = faint.replace("<title>", "<meta name=color-scheme content='light dark'><title>")
    async with open_window(browser, ORIGIN, scheme="dark") as window:
        await _show(window, dark)
        with pytest.raises(AssertionError, match="color-contrast"):
            await window.require_accessible(contrast_only=True)


async def test_horizontal_overflow_is_detected(browser: Browser) -> None:
    async with open_window(browser, ORIGIN, size=NARROW) as window:
        await _show(window, GOOD + f"<p>{'x' * 400}</p>")
        with pytest.raises(AssertionError, match="window of 380"):
            await window.require_no_sideways_scroll()
