"""The dashboard in Chromium: accessibility, layout, scripts and the keyboard."""

import re
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio
from playwright.async_api import expect

from ledger.app.tokens import Role
from tests.interfaces.web.pages import PAGES
from tests.support.ledgers.audit_scenario import commit, make_covered_plan, tag
from tests.support.web.api import listening
from tests.support.web.browser import NARROW, TIMEOUT, WIDE, MonitoredPage, chromium, open_window
from tests.support.web.scenario import make_small_plan
from tests.support.web.sites import SHARED_LOOP, WritableSite

pytestmark = [pytest.mark.browser, SHARED_LOOP]
expect.set_options(timeout=TIMEOUT)

_FIND_BAR = """
(label) => {
  const chart = Chart.getChart("failed-chart");
  const index = chart.data.datasets.findIndex((dataset) => dataset.label === label);
  const { x, y, height } = chart.getDatasetMeta(index).data[chart.data.datasets[index].data.findIndex(Boolean)];
  return { x, y, height };
}
"""
"""Returns the position and height of the first bar of a series in the chart of failures."""


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def window(writable: WritableSite) -> AsyncIterator[MonitoredPage]:
    """Open one window, and log in as an operator by keyboard."""
    async with listening(writable.server) as origin, chromium() as browser, open_window(browser, origin) as opened:
        await opened.log_in(writable.server.tokens[Role.OPERATOR], "/runs")
        yield opened


@pytest.mark.parametrize("name", ["home", "run-failed", "review", "resume", "object", "search", "status"])
async def test_page_is_accessible_and_runs_no_recorded_script(window: MonitoredPage, name: str) -> None:
    page = window.page
    await window.open(PAGES[name])
    await page.emulate_media(color_scheme="light")
    await window.require_accessible()
    await page.emulate_media(color_scheme="dark")
    await window.require_accessible(contrast_only=True)
    await page.set_viewport_size({"width": NARROW[0], "height": NARROW[1]})
    await window.require_no_sideways_scroll()
    await page.set_viewport_size({"width": WIDE[0], "height": WIDE[1]})
    assert await page.evaluate("window.ran") is None
    await window.require_clean()


async def test_timeline_of_a_run_is_not_cut_off_on_a_phone(window: MonitoredPage) -> None:
    page = window.page
    await window.open(PAGES["run-failed"])
    await page.set_viewport_size({"width": NARROW[0], "height": NARROW[1]})
    timeline = page.get_by_role("region", name="The steps of this run")
    hidden_width = await timeline.evaluate("region => region.scrollWidth - region.clientWidth")
    await page.set_viewport_size({"width": WIDE[0], "height": WIDE[1]})
    assert hidden_width == 0


@pytest.mark.long
async def test_chart_shows_a_failure_and_a_bar_leads_to_its_runs(window: MonitoredPage) -> None:
    page = window.page
    await window.open("/?period=30d")
    async with page.expect_response(window.origin + "/?period=30d"):  # The chart must outlive a refresh.
        pass
    bar = await page.evaluate(_FIND_BAR, "library, failed")
    assert bar["height"] >= 3
    await page.locator("#failed-chart").click(position={"x": bar["x"], "y": bar["y"] + 1})
    await page.wait_for_url("**/runs?active_since=*")
    await expect(page.get_by_role("link", name="library: Updated tag red, 1 failed")).to_be_visible()
    await window.require_clean()


async def test_menu_has_the_roles_the_theme_and_the_logout(window: MonitoredPage) -> None:
    page, menu = window.page, window.page.locator(".menu")
    await window.open("/runs")
    await expect(page.get_by_role("button", name="Log out")).to_be_hidden()
    await menu.locator("summary").press("Enter")
    await expect(menu.locator("div")).to_have_text(re.compile(r"operator.*Theme: system\s+Log out", re.DOTALL))
    await window.require_accessible()
    await window.tab_to("Theme: system")
    await page.keyboard.press("Escape")
    await expect(menu.locator("summary")).to_be_focused()
    await expect(page.get_by_role("button", name="Log out")).to_be_hidden()


@pytest.mark.long
async def test_search_leads_to_an_object(window: MonitoredPage) -> None:
    page = window.page
    await window.open("/runs")
    await page.keyboard.press("/")
    await page.keyboard.type("BLU")
    await page.keyboard.press("Enter")
    await page.get_by_role("link", name="blue", exact=True).click()
    await expect(page.locator("h1")).to_have_text("blue")
    await window.require_clean()


@pytest.mark.long
async def test_approver_approves_a_plan(window: MonitoredPage, writable: WritableSite) -> None:
    plan = make_small_plan("run-approved")
    await writable.recording.commit(plan)
    await writable.recording.requested(plan)
    browser = window.page.context.browser
    assert browser is not None
    async with open_window(browser, window.origin) as approver:
        await approver.log_in(writable.server.tokens[Role.APPROVER], "/bindings/1/runs/run-approved/review")
        await approver.page.get_by_label("Reason").fill("checked with the NOC")
        await approver.page.get_by_role("button", name="Create 1 object").click()
        await expect(approver.page.locator("main")).to_contain_text("Approved by the approver")
        await approver.require_clean()


@pytest.mark.long
async def test_buttons_stay_within_reach_in_a_long_list_but_follow_it_on_a_phone(
    window: MonitoredPage, writable: WritableSite
) -> None:
    plan = make_covered_plan("run-long", "run-long", [tag(f"tag-{number}") for number in range(40)])
    await commit(writable.recording, plan, actor="ada", reason="")
    await writable.recording.requested(plan)
    browser = window.page.context.browser
    assert browser is not None
    async with open_window(browser, window.origin) as approver:
        page = approver.page
        await approver.log_in(writable.server.tokens[Role.APPROVER], "/bindings/1/runs/run-long/review")
        button = page.get_by_role("button", name="Create 40 objects")
        await page.get_by_role("rowheader", name="tag-20").scroll_into_view_if_needed()
        await expect(button).to_be_in_viewport(ratio=1)
        await approver.require_accessible()

        await page.set_viewport_size({"width": NARROW[0], "height": NARROW[1]})
        await page.get_by_role("rowheader", name="tag-20").scroll_into_view_if_needed()
        await expect(button).not_to_be_in_viewport()


@pytest.mark.long
async def test_ticks_survive_every_way_of_changing_the_list(window: MonitoredPage, writable: WritableSite) -> None:
    plan = make_covered_plan("run-ticked", "run-ticked", [tag(f"tag-{number}") for number in range(60)])
    await commit(writable.recording, plan, actor="ada", reason="")
    await writable.recording.requested(plan)
    browser = window.page.context.browser
    assert browser is not None
    async with open_window(browser, window.origin) as approver:
        page = approver.page
        ticks, position = page.locator("main input:checked"), page.locator(".filters .hint")
        await approver.log_in(writable.server.tokens[Role.APPROVER], "/bindings/1/runs/run-ticked/review")
        await page.get_by_role("checkbox", name=re.compile("tag-3$")).check()
        await page.get_by_role("button", name="Next").click()  # The reason is still empty.
        await expect(position).to_have_text("51 to 60 of 60")
        await page.get_by_role("checkbox", name=re.compile("tag-55$")).check()
        await page.get_by_label("Reason").fill("still in use")

        await page.get_by_label("Text").fill("tag-4")
        await page.keyboard.press("Enter")
        await expect(position).to_have_text("1 to 11 of 11")
        await expect(ticks).to_have_count(2)
        await approver.require_accessible()

        await page.get_by_role("button", name="Create 60 objects").click()
        await expect(page.get_by_role("alert")).to_contain_text("Some changes are selected, but")
        await page.get_by_role("button", name="60", exact=True).click()  # The count by kind.
        await expect(position).to_have_text("1 to 50 of 60")
        await expect(ticks).to_have_count(2)
        await expect(page.get_by_label("Reason")).to_have_value("still in use")

        await page.get_by_role("button", name="Reject selected").click()
        await expect(page.get_by_role("button", name="Create 58 objects")).to_be_visible()
        await approver.require_clean()


@pytest.mark.long
@pytest.mark.rules("G5")
async def test_run_is_followed_and_resumed_by_keyboard(window: MonitoredPage, writable: WritableSite) -> None:
    page, recording, plan = window.page, writable.recording, make_small_plan("run-watched")
    await recording.commit(plan)
    await window.open("/bindings/1/runs/run-watched")
    await page.locator("summary").last.click()  # The checksum of the plan.
    await window.tab_to("Stop…")

    # The page updates without a reload, and keeps the focus and the expanded details.
    await recording.started(plan)
    await expect(page.locator(".chip").first).to_have_text("running")
    await expect(page.get_by_role("link", name="Stop…")).to_be_focused()
    await expect(page.get_by_text(plan.checksum)).to_be_visible()
    await expect(page.get_by_role("rowheader", name="tag of run-watched")).to_be_visible()

    await recording.outcome(plan, 0, "unknown")
    await recording.ended(plan, "run.interrupted")
    await expect(page.locator(".chip").first).to_have_text("interrupted")
    await expect(page.locator("main")).to_contain_text("the write may have happened")
    await expect(page.locator("#changes")).to_contain_text("in doubt")

    await window.tab_to("Resume…")
    await page.keyboard.press("Enter")
    await expect(page).to_have_title("Resume run-watched · apply-ledger")
    await window.tab_to("Reason")
    await page.keyboard.type("it was not written")
    await window.tab_to("Resume this run")
    await page.keyboard.press("Enter")
    await expect(page.locator("main")).to_contain_text("The resume command is queued")
    [command] = await writable.list_commands("run-watched", "resume")
    assert command.body["reason"] == "it was not written"
    await window.require_clean()


@pytest.mark.long
async def test_failed_refresh_keeps_the_page_and_marks_it_stale(window: MonitoredPage) -> None:
    page = window.page
    await window.open(PAGES["run-waits"])
    await page.route("**/runs/run-waits*", lambda route: route.fulfill(status=503, body="down"))
    await expect(page.get_by_text("these figures may be out of date")).to_be_visible()
    await expect(page.locator("h1")).to_contain_text("1 change planned")
    await page.unroute_all()
    await expect(page.get_by_text("these figures may be out of date")).to_be_hidden()


async def test_shortcuts_work_until_they_are_disabled(window: MonitoredPage) -> None:
    page = window.page
    await window.open("/runs")
    rows = page.locator("main tbody tr")
    for key, row in (("j", 0), ("j", 1), ("k", 0)):
        await page.keyboard.press(key)
        await expect(rows.nth(row).locator("a[href]").first).to_be_focused()

    await page.keyboard.press("?")
    await page.get_by_role("dialog", name="Keyboard shortcuts").get_by_role("checkbox").uncheck()
    await window.open("/runs")
    await page.keyboard.press("j")
    await expect(rows.first.locator("a[href]").first).not_to_be_focused()
