"""The history of a period, in the API and in the dashboard."""

import csv
import html
import re

from ledger.app.tokens import Role
from tests.support.web.api import BASE, Served
from tests.support.web.sites import SHARED_LOOP
from tests.support.web.visitors import visitor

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
        assert ("bob (unverified user)" in text, "first import" in text) == (True, False)
        assert "(unchecked)" in text  # The run was resumed without a freshness check.
    assert "from <time>2000-01-01 00:00:00</time> to" in report.text
    assert "does not cover the rest of the requested period, up to <time>2999-01-01 23:59:59</time>" in report.text
    assert report.headers["content-disposition"] == 'attachment; filename="history.html"'
    assert [row["committer"] for row in csv.DictReader(table.text.splitlines())] == ["bob"] * 6


async def test_page_starts_with_the_latest_change_and_the_api_can(site: Served) -> None:
    path = f"{BASE}/bindings/1/history?object=red"
    async with site.client(Role.AUDITOR) as client:
        oldest = (await client.get(path)).json()["items"]
        newest = (await client.get(f"{path}&order=newest&limit=1")).json()
        assert (await client.get(f"{path}&cursor={newest['next']}")).status_code == 422
    assert newest["items"][0]["position"] == oldest[-1]["position"]
    async with visitor(site, Role.AUDITOR) as user:
        page = (await user.get("/history?object=red")).text
    assert page.index("ticket 7") < page.index("first import")


async def test_page_and_api_select_by_whole_words_of_a_reason(site: Served) -> None:
    async with site.client(Role.AUDITOR) as client, visitor(site, Role.AUDITOR) as user:
        for reason, expected in [("TICKET 7", {"run-doubt"}), ("ticke", set())]:
            items = (await client.get(f"{BASE}/bindings/1/history?reason={reason}")).json()["items"]
            page = (await user.get(f"/history?reason={reason}")).text
            assert {item["run_id"] for item in items} == set(re.findall(r"/runs/(run-\w+)", page)) == expected
        assert (await client.get(f"{BASE}/bindings/1/history?reason=%00")).status_code == 422


async def test_search_finds_an_object_by_a_former_value(site: Served) -> None:
    async with site.client(Role.READER) as client, visitor(site, Role.READER) as user:
        assert "red" in [node["name"] for node in (await client.get(f"{BASE}/objects?name=warm")).json()]
        page = (await user.get("/search?q=warm")).text
    assert re.search(r"Objects with this value.*>red<.*formerly its description", page, re.DOTALL)


async def test_page_keeps_a_mistyped_filter_for_correction(site: Served) -> None:
    async with visitor(site, Role.AUDITOR) as user:
        page = (await user.get("/history?from=&source=netbx")).text
    assert ("did you mean netbox?" in page, 'value="netbx"' in page) == (True, True)


async def test_page_keeps_the_form_for_any_wrong_filter(site: Served) -> None:
    async with visitor(site, Role.AUDITOR) as user:
        for name in ("source", "kind", "object", "actor", "reason"):
            for value in ("no%00such<name>", "x" * 3000):
                response = await user.get(f"/history?{name}={value}")
                assert response.status_code == 422, name
                assert f'<input name="{name}" value="{value[:2]}' in response.text


async def test_page_and_download_forgive_pasted_filters(site: Served) -> None:
    pasted = "source=library+&kind=+BuiltinTag&object=red+&actor=bob+(unverified+user)&reason=+"
    async with visitor(site, Role.AUDITOR) as user:
        page = await user.get(f"/history?{pasted}")
        download = await user.get(f"/bindings/1/history/download?{pasted}")
        expected = await user.get(f"/bindings/1/history/download?{FILTERS}")
    assert "colours of the year" in page.text
    assert download.text == expected.text


async def test_page_names_the_resumer_above_the_later_writes(site: Served) -> None:
    async with visitor(site, Role.AUDITOR) as user:
        page = (await user.get(f"/history?{FILTERS}")).text
    later, earlier = page.split('<tr class="group">')[1:]
    assert "looked, it is safe" in later
    assert "resumed" not in earlier


async def test_api_forgives_pasted_filters(site: Served) -> None:
    pasted = "source=library+&kind=+BuiltinTag&object=red+&actor=bob+(token)"
    async with site.client(Role.AUDITOR) as client:
        found = await client.get(f"{BASE}/bindings/1/history?{pasted}")
        expected = await client.get(f"{BASE}/bindings/1/history?{FILTERS}")
    assert found.json() == expected.json()


async def test_search_finds_a_run_by_its_resumer_and_their_reason(site: Served) -> None:
    async with visitor(site, Role.READER) as user:
        for text in ("eve", "looked, it is"):
            page = (await user.get(f"/search?q={text}")).text
            assert "/runs/run-update" in page
            assert "looked, it is safe" in page


async def test_fields_of_an_object_name_the_resumer(site: Served) -> None:
    async with site.client(Role.AUDITOR) as client, visitor(site, Role.AUDITOR) as user:
        changes = (await client.get(f"{BASE}/bindings/1/history?actor=eve")).json()["items"]
        page = (await user.get(f"/bindings/1/objects/node-red?at={changes[0]['position']}")).text
    fields, _, _ = page.partition('id="timeline"')
    assert "looked, it is safe" in fields
