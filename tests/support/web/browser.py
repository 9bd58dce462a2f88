"""Headless Chromium, and pages that record errors and policy violations."""

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any, Literal
from urllib.parse import urlsplit

from axe_playwright_python.async_playwright import Axe
from playwright.async_api import Browser, ConsoleMessage, Page, Request, async_playwright

Scheme = Literal["light", "dark"]
WIDE, NARROW = (1280, 900), (380, 800)
SCHEMES: tuple[Scheme, ...] = ("light", "dark")

FLAGS = (
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
)
"""Allow Chromium to run as root, without a display and without a network."""

TIMEOUT = 30_000
"""Milliseconds to wait for a page or element."""

_VIOLATIONS = """
window.__violations = [];
document.addEventListener('securitypolicyviolation', (found) => {
  window.__violations.push(`${found.violatedDirective} ${found.blockedURI} ${found.sourceFile}:${found.lineNumber}`);
});
"""
"""Runs before the page's own scripts, so that no violation is missed."""

_MAX_TABS = 60
_FOCUSED = """
(() => {
  const found = document.activeElement;
  const style = getComputedStyle(found);
  const called = found.getAttribute('aria-label') ?? found.labels?.[0]?.innerText ?? found.innerText ?? '';
  return [called.trim(), style.outlineStyle !== 'none' && style.outlineWidth !== '0px'];
})()
"""
"""Returns the accessible name of the focused element and whether its focus ring is visible."""

_OPTIONS: dict[str, Any] = {"resultTypes": ["violations"]}
_COLOURS: dict[str, Any] = {"runOnly": {"type": "rule", "values": ["color-contrast"]}}


class NoBrowserError(Exception):
    """No Chromium was found."""


@asynccontextmanager
async def chromium() -> AsyncIterator[Browser]:
    """Launch the system's Chromium, or raise ``NoBrowserError``."""
    path = shutil.which("chromium")
    if path is None:
        raise NoBrowserError("no chromium: bash scripts/require.sh chromium installs it")
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=path, args=list(FLAGS))
        yield browser
        await browser.close()


@dataclass
class MonitoredPage:
    """A page that records console errors, script errors and requests to other origins."""

    page: Page
    origin: str
    problems: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.page.set_default_timeout(TIMEOUT)
        self.page.on("request", self._on_request)
        self.page.on("console", self._on_console)
        self.page.on("pageerror", lambda error: self.problems.append(f"a script threw: {error}"))

    def _on_request(self, request: Request) -> None:
        parts = urlsplit(request.url)
        if parts.scheme not in ("data", "blob") and f"{parts.scheme}://{parts.netloc}" != self.origin:
            self.problems.append(f"requested {request.url}")

    def _on_console(self, message: ConsoleMessage) -> None:
        if message.type in ("error", "warning") and not _is_status(message.text):
            self.problems.append(f"the console: {message.text}")

    async def open(self, path: str, *, status: int = 200) -> None:
        """Load a page and check its status."""
        response = await self.page.goto(self.origin + path)
        assert response is not None
        assert response.status == status, f"{path}: {response.status}"

    async def log_in(self, token: str, path: str) -> None:
        """Follow a link, and log in by typing into the field that has the focus."""
        await self.page.goto(self.origin + path)
        await self.page.locator("#token:focus").wait_for()
        await self.page.keyboard.type(token)
        await self.page.keyboard.press("Enter")
        await self.page.wait_for_url(self.origin + path)

    async def tab_to(self, name: str) -> None:
        """Press Tab until the named element has the focus, and check that the focus is visible."""
        seen = []
        for _ in range(_MAX_TABS):
            await self.page.keyboard.press("Tab")
            label, shown = await self.page.evaluate(_FOCUSED)
            seen.append(label)
            if label == name:
                assert shown, f"{name!r} has no visible focus"
                return
        raise AssertionError(f"Tab never focused {name!r}, only {seen}")

    async def violations(self) -> list[str]:
        """Return the violations of the content security policy."""
        actual: list[str] = await self.page.evaluate("window.__violations")
        return actual

    async def require_clean(self) -> None:
        """Fail if any problem was recorded."""
        assert await self.violations() == []
        assert self.problems == []

    async def require_accessible(self, *, contrast_only: bool = False) -> None:
        """Fail if axe-core reports a violation."""
        results = await Axe().run(self.page, options=_OPTIONS | (_COLOURS if contrast_only else {}))
        actual = [
            f"{rule['id']}: {node['target']} {node['failureSummary']}"
            for rule in results.response["violations"]
            for node in rule["nodes"]
        ]
        assert actual == [], self.page.url + "\n" + "\n".join(actual)

    async def require_no_sideways_scroll(self) -> None:
        """Fail if the page is wider than its window."""
        width, inner = await self.page.evaluate("[document.documentElement.scrollWidth, window.innerWidth]")
        assert width <= inner, f"{self.page.url}: {width} in a window of {inner}"


def _is_status(text: str) -> bool:
    """Return whether a console message only reports an HTTP error status, which tests check separately."""
    return text.startswith("Failed to load resource: the server responded with a status of")


@asynccontextmanager
async def open_window(browser: Browser, origin: str) -> AsyncIterator[MonitoredPage]:
    """Open a page in a new browser context that records policy violations."""
    context = await browser.new_context(
        viewport={"width": WIDE[0], "height": WIDE[1]}, reduced_motion="reduce", timezone_id="Europe/Berlin"
    )
    await context.add_init_script(_VIOLATIONS)
    try:
        yield MonitoredPage(await context.new_page(), origin)
    finally:
        await context.close()
