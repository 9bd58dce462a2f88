"""Take the pictures in ``docs/images``: ``python -m scripts.screenshots --state FOLDER``.

They show what a visitor of ``make dashboard`` sees before deciding anything.
"""

import asyncio
from pathlib import Path

from playwright.async_api import Page

from examples.demo.dashboard.__main__ import choose_port, start_dashboard
from examples.demo.dashboard.scenario import DISPUTED_SWITCH, RETIRED_ROUTER
from examples.demo.environment import Sandbox, create_parser, lock_state, start_installation
from scripts.paths import ROOT
from tests.support.web.browser import chromium, open_window

IMAGES = ROOT / "docs/images"


async def save_page(page: Page, name: str, *, heading: str) -> None:
    await page.get_by_role("heading", level=1, name=heading).wait_for()
    await page.wait_for_load_state("networkidle")
    await page.mouse.move(0, 0)  # Nothing should be highlighted.
    await page.screenshot(path=IMAGES / name, full_page=True)


async def take_pictures(sandbox: Sandbox, state: Path) -> None:
    async with (
        start_dashboard(sandbox, state, choose_port(0)) as dashboard,
        chromium() as browser,
        open_window(browser, dashboard.url) as window,
    ):
        page = window.page
        await page.set_viewport_size({"width": 1366, "height": 768})
        await window.open("/login/oidc")
        await page.get_by_role("button", name="Sign in as grace").click()
        await save_page(page, "dashboard.png", heading="Overview")

        await page.locator("#attention li", has_text="netbox").get_by_role("link", name="Review").click()
        await save_page(page, "review.png", heading=RETIRED_ROUTER)

        await window.open("/conflicts")
        await page.get_by_role("link", name=DISPUTED_SWITCH).first.click()
        await save_page(page, "object.png", heading=DISPUTED_SWITCH)


def main() -> None:
    state = create_parser(__doc__).parse_args().state.resolve()
    with lock_state(state), start_installation(state) as sandbox:
        asyncio.run(take_pictures(sandbox, state))


if __name__ == "__main__":
    main()
