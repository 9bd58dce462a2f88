"""The cost of a page does not grow with the ledger."""

from __future__ import annotations

import html
import re
from unittest.mock import AsyncMock

import pytest

from ledger.app.queries.objects import ObjectReader
from ledger.app.tokens import Role
from ledger.store.database import Session
from ledger.web.dashboard import objects as object_pages
from ledger.web.dashboard import workers as worker_pages
from tests.support.ledgers.dashboard_scenario import OBJECT_PAGES
from tests.support.web.api import Served
from tests.support.web.visitors import Visitor, visitor

pytestmark = pytest.mark.integration

_NEXT = re.compile(r'rel="next" href="([^"]+)"')
_DESTINATIONS = re.compile(r'<th scope="row">(?:<[^>]*>)*?<a href="/bindings/(\d+)"')


async def _read_all_pages(user: Visitor, path: str) -> list[str]:
    """Return all pages of a list."""
    pages: list[str] = []
    next_link: str | None = path
    while next_link:
        response = await user.get(next_link)
        assert response.status_code == 200, response.text
        pages.append(response.text)
        link = _NEXT.search(response.text)
        next_link = html.unescape(link[1]) if link else None
    return pages


async def test_destinations_are_paginated_with_total(site: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    async with visitor(site, Role.READER) as reader:
        [full] = await _read_all_pages(reader, "/workers")
        monkeypatch.setattr(worker_pages, "DESTINATIONS_PER_PAGE", 1)
        pages = await _read_all_pages(reader, "/workers")
    assert _DESTINATIONS.findall(full) == ["1", "2"]
    assert [_DESTINATIONS.findall(page) for page in pages] == [["1"], ["2"]]
    for page in pages:
        assert "1 without a writer" in page
        assert ("First page" in page) == (page is pages[1])
        assert page.count("/bindings/2/runs/") >= full.count("/bindings/2/runs/") - 1, "runs keep their destinations"


async def test_destination_states_use_one_query(site: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[str] = []
    rows = Session.fetch_all

    async def counted(self: Session, name: str, *arguments: object) -> object:
        calls.append(name)
        return await rows(self, name, *arguments)

    monkeypatch.setattr(Session, "fetch_all", counted)
    async with visitor(site, Role.READER) as reader:
        for path in ("/workers", "/", "/api/v1/bindings"):
            calls.clear()
            assert (await reader.get(path)).status_code == 200
            assert [name for name in calls if name.startswith("documents_")] == ["documents_of_bindings"]


async def test_later_history_pages_skip_blame(site: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(object_pages, "PER_PAGE", 2)
    async with visitor(site, Role.AUDITOR) as auditor:
        first = (await auditor.get(f"/bindings/1/objects/{OBJECT_PAGES['red']}")).text
        link = _NEXT.search(first)
        assert link is not None
        assert 'id="blame-heading"' in first
        monkeypatch.setattr(
            ObjectReader, "get_blame", AsyncMock(side_effect=AssertionError("blame must not be loaded"))
        )
        deep = await auditor.get(html.unescape(link[1]).partition("#")[0])
    assert deep.status_code == 200
    assert 'id="blame-heading"' not in deep.text
    heading = re.search(r"<h1>.*?</h1>", first, re.S)
    assert heading is not None
    assert heading[0] in deep.text
    assert f'href="/bindings/1/objects/{OBJECT_PAGES["red"]}">First page' in deep.text
