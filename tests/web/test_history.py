"""The history of a period, in the API and in the dashboard."""

from __future__ import annotations

import csv
import html
import re

from ledger.app.tokens import Role
from tests.support.web.api import BASE, Served
from tests.support.web.visitors import visitor
from tests.web.conftest import SHARED_LOOP

pytestmark = SHARED_LOOP

FILTERS = "from=2000-01-01&to=2999-01-01&actor=bob&object=red"


async def test_api_continues_a_page_only_with_the_same_filters(site: Served) -> None:
    path = f"{BASE}/bindings/1/history"
    async with site.client(Role.AUDITOR) as client:
        whole = (await client.get(f"{path}?{FILTERS}")).json()
        first = (await client.get(f"{path}?{FILTERS}&limit=4")).json()
        second = (await client.get(f"{path}?{FILTERS}&cursor={first['next']}")).json()
        assert (await client.get(f"{path}?cursor={first['next']}")).status_code == 422
        assert (await client.get(f"{path}?from=2999-01-01")).json()["items"] == []
    assert (first["items"] + second["items"], second["next"]) == (whole["items"], None)
    assert {(item["committer"]["name"], item["committer"]["proof"]) for item in whole["items"]} == {("bob", "claim")}


async def test_page_offers_its_selection_as_csv_and_as_a_report(site: Served) -> None:
    async with visitor(site, Role.AUDITOR) as user:
        page = (await user.get(f"/history?{FILTERS}&kind=")).text
        table, report = [await user.get(html.unescape(url)) for url in re.findall(r'"([^"]*/download[^"]*)"', page)]
    for text in (page, report.text):
        assert ("bob (claimed)" in text, "first import" in text) == (True, False)
        assert "(unchecked)" in text  # The run was resumed without a freshness check.
    assert "from 2000-01-01 00:00:00 to" in report.text
    assert "does not cover the rest of the requested period, up to 2999-01-01 23:59:59" in report.text
    assert report.headers["content-disposition"] == 'attachment; filename="history.html"'
    assert [row["committer"] for row in csv.DictReader(table.text.splitlines())] == ["bob"] * 6


async def test_page_keeps_a_mistyped_filter_for_correction(site: Served) -> None:
    async with visitor(site, Role.AUDITOR) as user:
        page = (await user.get("/history?from=&source=netbx")).text
    assert ("did you mean netbox?" in page, 'value="netbx"' in page) == (True, True)
