"""Take the pictures in ``docs/images`` during a run of the demo: ``python -m scripts.screenshots --state FOLDER``."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any
from unittest import mock

from examples.demo.__main__ import run_demo
from examples.demo.environment import create_parser, start_installation
from ledger import Application
from ledger.app.context import Context
from scripts.paths import ROOT
from tests.support.web.api import listening, served
from tests.web.browser import WIDE, chromium

IMAGES = ROOT / "docs/images"
MAX_HEIGHT = 1400
"""The height in pixels at which a long page is cut off."""


async def save_page(context: Context, path: str, file: Path) -> None:
    """Save a page of the dashboard as ``serve --local`` shows it."""
    dsns = await context.get_dsns()
    logins = {"reader": dsns.reader, "writer": dsns.writer}
    width, height = WIDE
    async with (
        served(logins, commands=context, tokens={}, local=True, settings=context.settings) as site,
        listening(site) as origin,
        chromium() as browser,
    ):
        page = await browser.new_page(viewport={"width": width, "height": height}, reduced_motion="reduce")
        response = await page.goto(origin + path, wait_until="networkidle")
        assert response is not None
        assert response.ok, f"{path} returned {response.status}."
        await page.screenshot(path=file, full_page=True, clip={"x": 0, "y": 0, "width": width, "height": MAX_HEIGHT})


async def save_overview() -> None:
    async with Context.open() as context:
        await save_page(context, "/", IMAGES / "dashboard.png")


def main() -> None:
    """Run the demo. Save the review just before the approval, and the overview at the end."""
    state = create_parser(__doc__).parse_args().state
    approve = Application.approve

    async def save_review_and_approve(app: Application, reference: str, **options: Any) -> Any:
        run = await app.get_run(reference)
        async with Context.open(app.settings) as context:
            await save_page(context, f"/bindings/{run.binding_id}/runs/{run.run_id}/review", IMAGES / "review.png")
        return await approve(app, reference, **options)

    with start_installation(state) as sandbox, mock.patch.object(Application, "approve", save_review_and_approve):
        asyncio.run(run_demo(sandbox, state / "apply-ledger.toml"))
        asyncio.run(save_overview())


if __name__ == "__main__":
    main()
