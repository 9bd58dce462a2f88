"""Takes screenshots of every page: ``python -m tests.e2e.browser.screenshots --to FOLDER``."""

from __future__ import annotations

import argparse
import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from playwright.async_api import Browser

from ledger.app.tokens import Role
from tests.e2e.browser.conftest import Site, create_database, open_site
from tests.support.ledgers.dashboard_scenario import create_dashboard_database
from tests.support.servers.postgres import PostgresServer
from tests.support.web.browser import NARROW, SCHEMES, WIDE, chromium
from tests.support.web.page_examples import ALL, EMPTY, PUBLIC, Example

SIZES = {"wide": WIDE, "narrow": NARROW}

FORBIDDEN: Sequence[Example] = [("no-rights", "/bindings/1/events")]
MISSING: Sequence[Example] = [("not-there", "/bindings/9")]


async def main(folder: Path) -> int:
    """Take all screenshots and return their number."""
    folder.mkdir(parents=True, exist_ok=True)
    server = await asyncio.to_thread(PostgresServer.start, "18")
    try:
        async with chromium() as browser:
            count = 0
            async with _show(server, browser) as site:
                count += await _capture(site, Role.OPERATOR, [*ALL, *MISSING], folder)
                count += await _capture(site, Role.READER, FORBIDDEN, folder)
                count += await _capture(site, None, PUBLIC, folder)
            with create_database(server) as dsns:
                async with open_site(dsns, browser) as site:
                    count += await _capture(site, Role.OPERATOR, EMPTY, folder)
    finally:
        server.stop()
    return count


@asynccontextmanager
async def _show(server: PostgresServer, browser: Browser) -> AsyncIterator[Site]:
    for dsns in create_dashboard_database(server):
        async with open_site(dsns, browser) as site:
            yield site


async def _capture(site: Site, role: Role | None, examples: Sequence[Example], folder: Path) -> int:
    window = await site.window(role)
    for name, path in examples:
        await window.page.goto(site.origin + path)
        for size, (width, height) in SIZES.items():
            await window.page.set_viewport_size({"width": width, "height": height})
            for scheme in SCHEMES:
                await window.page.emulate_media(color_scheme=scheme)
                await window.page.screenshot(path=folder / f"{name}-{size}-{scheme}.png", full_page=True)
    await window.page.context.close()
    return len(examples) * len(SIZES) * len(SCHEMES)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--to", type=Path, required=True, help="folder for the pictures")
    to: Path = parser.parse_args().to
    print(f"{asyncio.run(main(to))} pictures in {to}")
