"""Takes screenshots of the dashboard's pages.

Usage: ``python -m tests.interfaces.web.screenshots --to FOLDER [--empty] [NAME ...]``
"""

import argparse
import asyncio
from collections.abc import Sequence
from contextlib import nullcontext
from pathlib import Path

from playwright.async_api import Page

from ledger.app.context import Context
from ledger.app.settings import Settings
from ledger.app.tokens import Role
from tests.interfaces.web.pages import EMPTY_PAGES, PAGES
from tests.support.servers.postgres import PostgresServer
from tests.support.web.api import listening, served
from tests.support.web.browser import NARROW, SCHEMES, WIDE, chromium, open_window
from tests.support.web.sites import copy_database


async def take_screenshots(dsns: dict[str, str], names: Sequence[str], folder: Path) -> None:
    """Save each named page as an operator sees it."""
    commands = Context(Settings())  # Makes the pages offer commands. None is sent.
    async with (
        served(dsns, commands=commands) as site,
        listening(site) as origin,
        chromium() as browser,
        open_window(browser, origin) as window,
    ):
        await window.log_in(site.tokens[Role.OPERATOR], "/runs")
        for name in names:
            await window.open(PAGES[name])
            await _capture(window.page, folder, name)


async def _capture(page: Page, folder: Path, name: str) -> None:
    for size, (width, height) in {"wide": WIDE, "narrow": NARROW}.items():
        await page.set_viewport_size({"width": width, "height": height})
        for scheme in SCHEMES:
            await page.emulate_media(color_scheme=scheme)
            await page.screenshot(path=folder / f"{name}-{size}-{scheme}.png", full_page=True)


def main() -> None:
    """Record the scenario in a temporary database, and take the screenshots."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--to", type=Path, required=True, help="folder for the pictures")
    parser.add_argument("--empty", action="store_true", help="show an empty ledger")
    parser.add_argument("names", nargs="*", help="pages; default: all")
    arguments = parser.parse_args()
    arguments.to.mkdir(parents=True, exist_ok=True)
    names = arguments.names or list(EMPTY_PAGES if arguments.empty else PAGES)
    server = PostgresServer.start("18")
    try:
        database = nullcontext(server.get_dsns(server.create_ledger())) if arguments.empty else copy_database(server)
        with database as dsns:
            asyncio.run(take_screenshots(dsns, names, arguments.to))
    finally:
        server.stop()
    print(f"Saved {len(names)} pages in {arguments.to}")


if __name__ == "__main__":
    main()
