"""The pages that show who supplies what, and the syncs that need attention."""

import html
import re
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from typing import Any

import pytest
import pytest_asyncio

from ledger.app.tokens import Role
from ledger.lifecycle.sync_status import OpenProblem, SyncTarget
from ledger.plan.claims import ClaimChange
from tests.support.ledgers.recorded_runs import BINDING, recorder
from tests.support.ledgers.tags import RED, Tags, claim, enrich
from tests.support.servers.postgres import PostgresServer
from tests.support.web.api import Served, listening, served
from tests.support.web.browser import NARROW, WIDE, chromium, open_window
from tests.support.web.scenario import PICTURE, SCRIPT
from tests.support.web.sites import SHARED_LOOP, WritableSite
from tests.support.web.visitors import visitor

pytestmark = SHARED_LOOP

NAMES = ["red", *(f"tag-{number:02}" for number in range(59))]
HOSTILE_FIELD = f"field/{PICTURE}"
PATHS = (
    "/",
    "/syncs/sheet",
    "/conflicts",
    "/bindings/1/fields",
    "/bindings/1/values?status=open",
    f"/bindings/1/objects/{RED}",
)


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def shared(postgres: PostgresServer) -> AsyncIterator[Served]:
    """Serve 60 tags and a site from NetBox, and a sheet that disputes two fields of one tag and has many problems."""
    database = postgres.create_ledger()
    dsns = postgres.get_dsns(database)
    async with recorder(dsns) as recording:
        tags = Tags(recording)
        claims = [claim(name, color="1", size=1) for name in NAMES[1:]]
        values: dict[str, Any] = {"color": "1", "size": 1, HOSTILE_FIELD: "safe"}
        claims.append(claim("red", **values))
        site = claim("ams", city="Amsterdam")
        await tags.run("netbox", claims=[*claims, ClaimChange(kind="AnySite", node=site.node, claim=site.claim)])
        await tags.run("sheet", claims=[enrich("red", color="2", cost=5, **{HOSTILE_FIELD: SCRIPT})])
        problems = [_make_problem(number) for number in range(12)]
        target = SyncTarget("sheet", BINDING.url, BINDING.branch)
        await recording.ledger.syncs.record_pass(target, problems=problems, warnings=["A column is empty."])
    async with served(dsns) as server:
        yield server
    postgres.drop_database(database)


def _make_problem(number: int) -> OpenProblem:
    message = f"Row {number} has {SCRIPT}."
    return OpenProblem(key=message, code="RowError", message=message, next_action="fix it", since=datetime.now(UTC))


async def _get(site: Served, path: str, role: Role = Role.AUDITOR) -> str:
    async with visitor(site, role) as user:
        response = await user.get(path)
    assert response.status_code == 200, response.text
    assert SCRIPT not in response.text
    assert PICTURE not in response.text
    return response.text


def _strip(markup: str) -> str:
    return " ".join(html.unescape(re.sub(r"<[^>]+>", " ", markup)).split())


def _find_link(markup: str, text: str) -> str:
    links: list[tuple[str, str]] = re.findall(r'<a [^>]*href="([^"]*)"[^>]*>(.*?)</a>', markup, re.DOTALL)
    return html.unescape(next(url for url, label in links if _strip(label) == text))


async def test_conflicts_are_listed_without_a_count_of_all_values(shared: Served) -> None:
    page = await _get(shared, "/conflicts")
    assert 'To prefer sheet fields."BuiltinTag.color" = ["sheet"]' in _strip(page)
    assert "owned" not in _strip(page)
    assert "1 to 2 of 2" in _strip(await _get(shared, _find_link(page, "2 conflicts")))


async def test_empty_selection_leads_back_to_the_conflicts(writable: WritableSite) -> None:
    async with visitor(writable.server, Role.OPERATOR) as user:
        response = await user.get("/bindings/1/resolve")
    assert response.status_code == 422
    assert "No value is selected" in response.text
    assert "<h1>Conflicts</h1>" in response.text


async def test_what_sources_share_comes_first_and_the_rest_is_folded(shared: Served) -> None:
    page = await _get(shared, _find_link(await _get(shared, "/conflicts"), "Who supplies what"))
    table, _, rest = _strip(page).partition("1 kind with one source")
    assert "color 60 owned 1 conflict" in table
    assert table.index("color") < table.index("cost – 1 owned") < table.index("1 more field supplied only by netbox")
    assert "AnySite" not in table
    assert "AnySite netbox 1 owned" in rest
    assert "size 60 owned" in _strip(await _get(shared, _find_link(page, "1 more field")))


async def test_number_leads_to_its_objects_page_by_page(shared: Served) -> None:
    first = await _get(shared, _find_link(await _get(shared, "/bindings/1/fields"), "60 owned"))
    second = await _get(shared, _find_link(first, "More"))
    assert re.findall(r"\b(?:red|tag-\d+)\b", _strip(first + second)) == NAMES
    assert "51 to 60 of 60" in _strip(second)


async def test_object_shows_what_each_source_says(shared: Served) -> None:
    page = await _get(shared, f"/bindings/1/objects/{RED}")
    assert "mapped by netbox · only enriched by sheet" in _strip(page)
    assert "color netbox 1 owner, came first sheet only enriches 2 open conflict" in _strip(page)
    assert 'fields."BuiltinTag.color"' in _strip(await _get(shared, _find_link(page, "Resolve")))
    assert "several sources" not in await _get(shared, "/bindings/1/objects/node-tag-00")


async def test_overview_has_one_line_for_a_sync_and_its_page_has_the_details(shared: Served) -> None:
    attention = (await _get(shared, "/")).partition('id="attention"')[2].partition("</section>")[0]
    assert attention.count("/syncs/sheet") == 1
    assert "Row 0" not in attention
    path = _find_link(attention, "sheet : 12 problems")
    details = _strip(await _get(shared, path))
    assert "Row 11 has" in details
    assert "A column is empty." in details
    assert "Row 11" not in await _get(shared, path, Role.READER)


@pytest.mark.long
@pytest.mark.browser
async def test_pages_are_accessible(shared: Served) -> None:
    async with listening(shared) as origin, chromium() as browser, open_window(browser, origin) as window:
        await window.log_in(shared.tokens[Role.AUDITOR], "/runs")
        for path in PATHS:
            await window.page.set_viewport_size({"width": WIDE[0], "height": WIDE[1]})
            await window.open(path)
            await window.page.emulate_media(color_scheme="light")
            await window.require_accessible()
            await window.page.emulate_media(color_scheme="dark")
            await window.require_accessible(contrast_only=True)
            await window.page.set_viewport_size({"width": NARROW[0], "height": NARROW[1]})
            await window.require_no_sideways_scroll()
            await window.require_clean()
