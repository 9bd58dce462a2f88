"""Every form of the dashboard is submitted in Chromium, with none, one and several values where it has a list.

An HTTP client sends the fields that a test's author has thought of. Only a browser sends what the template has.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

import pytest
from playwright.async_api import Locator, Page, expect

from ledger.app.context import Context
from ledger.app.tokens import Role
from ledger.events.run_state import RunState
from scripts.paths import ROOT
from tests.support.harness.cli import CommandLine
from tests.support.harness.installation import Installation
from tests.support.harness.network import Network, cli_with_device_in_port_key, get_request
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.web.api import listening, served
from tests.support.web.browser import TIMEOUT, MonitoredPage, chromium, open_window

__all__ = ["cli_with_device_in_port_key"]

SWITCHES = ["sw1", "sw2", "sw3", "sw4", "sw5"]


@pytest.fixture
def settings_toml() -> str:
    return '[[sync]]\nname = "net"\nconfig_file = "net.yml"\nschedule = "@hourly"\nprune = true\n'


@dataclass
class Session:
    """A window on an installation without a worker. ``update`` is an applied run that can be reverted."""

    window: MonitoredPage
    site: Installation
    net: Network
    tokens: Mapping[Role, str]
    update: str

    @property
    def page(self) -> Page:
        return self.window.page

    async def submit(self, button: str, result: str, *, status: int = 200, form: Locator | None = None) -> None:
        """Press a button, and check the status and the text of the next page."""
        async with self.page.expect_navigation() as navigation:
            await (form or self.page).get_by_role("button", name=button, exact=True).click()
        response = await navigation.value
        assert response is not None
        assert response.status == status, await self.page.locator("main").inner_text()
        await expect(self.page.locator("body")).to_contain_text(result)

    async def submit_with_reason(self, button: str, result: str, *, status: int = 200) -> None:
        await self.page.get_by_label("Reason").fill("CHG-1")
        await self.submit(button, result, status=status)


Check = Callable[[Session], Awaitable[None]]
CHECKS: list[tuple[Check, tuple[str, ...]]] = []


def submits(*templates: str) -> Callable[[Check], Check]:
    """Register a check. Name a template once for each of its forms that the check submits. Checks run in order."""

    def register(check: Check) -> Check:
        CHECKS.append((check, templates))
        return check

    return register


@submits("login.html")
async def log_in(session: Session) -> None:
    await session.window.open("/login")
    await session.page.get_by_label("Token").fill(session.tokens[Role.OPERATOR])
    await session.submit("Log in", "Overview")


@submits("base.html", "object.html")
async def search_and_look_back(session: Session) -> None:
    page = session.page
    await page.get_by_role("searchbox").fill("spare")
    await page.keyboard.press("Enter")
    await page.get_by_role("link", name="spare", exact=True).click()
    await page.get_by_label("State at (UTC)").fill("2099-01-01T12:00")
    await session.submit("Show", "spare")
    assert "at=2099" in page.url


@submits("base.html")
async def close_help(session: Session) -> None:
    await session.page.get_by_role("button", name="Keyboard shortcuts").click()
    await session.page.get_by_role("button", name="Close").click()
    await expect(session.page.get_by_role("dialog")).to_be_hidden()


@submits("runs.html", "operations.html", "history.html")
async def filter_lists(session: Session) -> None:
    operations = f"/bindings/1/runs/{session.update}/operations"
    filters = {
        "/runs": {"state": "applied", "source": "net", "since": "2020-01-01T12:00", "until": "2099-01-01T12:00"},
        operations: {"outcome": "applied", "kind": "LabDevice"},
        "/history": {"from": "2020-01-01", "to": "2099-01-01", "source": "net", "kind": "LabDevice", "object": "sw1"},
    }
    for path, values in filters.items():
        await session.window.open(path)
        await submit_filters(session, values)


async def submit_filters(session: Session, values: dict[str, str]) -> None:
    """Submit the filters of a list, first blank and then filled in. The list must have a row both times."""
    page = session.page
    await session.submit("Filter", "Filter")
    await expect(page.locator("main tbody tr").first).to_be_visible()
    for name, value in values.items():
        control = page.locator(f"main form [name={name}]")
        is_select = await control.evaluate("control => control.tagName") == "SELECT"
        await (control.select_option(value) if is_select else control.fill(value))
    await session.submit("Filter", "Clear")
    await expect(page.locator("main tbody tr").first).to_be_visible()


@submits("status.html", "freeze.html")
async def verify_and_freeze(session: Session) -> None:
    await session.window.open("/status")
    await session.submit("Verify now", "intact")
    for button, is_frozen in (("Freeze", True), ("Keep frozen for this reason too", True), ("Unfreeze", False)):
        await session.window.open("/bindings/1/freeze")
        await session.submit_with_reason(button, "System")
        assert ((await session.site.get_status()).freeze is not None) == is_frozen


@submits("sync_macros.html", "sync_macros.html")
async def control_schedule(session: Session) -> None:
    await session.window.open("/syncs/net")
    await session.page.get_by_label("Reason to pause").fill("CHG-1")
    await session.submit("Pause", "Paused by")
    await session.submit_with_reason("Unpause", "Sync now")
    await session.page.get_by_label("Reason (optional)").fill("CHG-2")
    await session.submit("Sync now", "due now")
    schedules = (await session.site.context.get_ledger()).schedules
    assert await schedules.claim_pass("net", "worker", 60, datetime(2999, 1, 1, tzinfo=UTC))
    [reason] = (await schedules.read_pass_triggers("net")).reasons
    assert reason.endswith(": CHG-2")
    await schedules.release_pass("net", "worker", repeat=False)


@submits("_revert_part.html", "_revert_part.html")
async def plan_partial_reverts(session: Session) -> None:
    page, path = session.page, f"/bindings/1/runs/{session.update}"
    await session.window.open(path)
    await session.window.require_accessible()
    await session.submit("sw2 LabDevice", "--only=LabDevice sw2")
    await expect(page.locator("#list")).not_to_contain_text("sw1")

    await session.window.open(path)
    await session.submit("Plan this part…", "Nothing is selected", status=422)
    await page.get_by_label("Object or kind").fill("sw9")
    await session.submit("Plan this part…", "No revert was planned", status=404)
    await expect(page.get_by_label("Object or kind")).to_have_value("sw9")
    await page.get_by_label("Object or kind").fill("sw1")
    await session.submit("Plan this part…", "--only=sw1")


@submits("_run.html", "_commit_form.html", "stop.html", "resume.html")
async def revert_with_a_stop(session: Session) -> None:
    page, app = session.page, session.site.app
    await session.window.open(f"/bindings/1/runs/{session.update}")
    await session.submit("Plan a revert…", "Review a revert")
    run_id = page.url.rpartition("/")[2]
    await session.submit_with_reason("Submit this plan", "Stop…")
    await page.get_by_role("link", name="Stop…").click()
    await session.submit_with_reason("Stop this run", "The stop command is queued")
    assert (await app.wait(run_id)).state is RunState.STOPPED
    await session.window.open(f"/bindings/1/runs/{run_id}/resume")
    await session.submit_with_reason("Resume this run", "The resume command is queued")
    assert (await app.wait(run_id)).state is RunState.APPLIED
    for switch in ("sw1", "sw2"):  # Otherwise the next sync asks whether to repeat the change.
        session.net.rows[switch]["note"] = "first"


@submits("supply_macros.html", "resolve.html")
async def resolve_conflicts(session: Session) -> None:
    page = session.page
    rows = {"devices": [{"id": name, "name": name, "note": "disputed"} for name in SWITCHES[2:]]}
    mapping = [entry("LabDevice", "devices", ["name"], mapped("name"), mapped("note"))]
    sheet = write_config(
        session.site.cli.folder / "sheet", rows, mapping, name="sheet", destination={"name": "infrahub"}
    )
    await session.site.app.sync(sheet.path)

    await session.window.open("/conflicts")
    await session.submit("Use the selected values", "No value is selected", status=422)
    for names, button, result in (
        (["sw3"], "Use this value", "1 conflict"),
        (["sw4", "sw5"], "Use these values", "2 conflicts"),
    ):
        await session.window.open("/conflicts")
        for name in names:
            await page.get_by_label(f"Select the value of sheet for note of {name}").check()
        await session.submit("Use the selected values", f"Resolve {result}", form=page.locator("main form").first)
        await session.submit_with_reason(button, f"Resolved {result}")


@submits("base.html")
async def log_out(session: Session) -> None:
    await session.page.locator(".menu summary").click()
    await session.submit("Log out", "Log in")


@submits("review.html", "review.html")
async def decide_in_steps(session: Session) -> None:
    page, net = session.page, session.net
    net.delete(*(f"{switch}:{number}" for switch in SWITCHES for number in (2, 3, 4)), hold=False)
    review = f"/bindings/1/runs/{get_request(await net.sync())}/review"
    await session.window.log_in(session.tokens[Role.APPROVER], review)
    await submit_filters(session, {"text": "sw", "kind": "LabPort", "category": "delete"})

    await session.submit_with_reason("Reject selected", "No change is selected", status=422)
    for field, count, remaining in (
        ("selected", 1, 14),
        ("selected", 2, 12),
        ("selected_groups", 1, 9),
        ("selected_groups", 2, 3),
    ):
        for index in range(count):
            await page.locator(f"[name={field}]").nth(index).check()
        await session.submit_with_reason("Reject selected", f"Delete {remaining} objects")
    await session.submit_with_reason("Delete 3 objects", "Approved by")


def test_every_form_in_the_templates_has_a_check() -> None:
    forms: Counter[str] = Counter()
    for template in (ROOT / "ledger/web/dashboard/templates").rglob("*.html"):
        forms[template.name] = template.read_text(encoding="utf-8").count("<form")
    checked = Counter(template for _, templates in CHECKS for template in templates)
    assert checked == forms, "Submit the new form in a function of this module, and name its template in @submits."


@pytest.mark.long
@pytest.mark.browser
async def test_every_form_works_in_a_browser(context: Context, cli: CommandLine, private_dsns: dict[str, str]) -> None:
    expect.set_options(timeout=TIMEOUT)
    site = Installation(context, cli)
    net = Network(site.app, context, cli)
    net.port_key = ["device", "name"]
    for switch in SWITCHES:
        net.rows[switch]["note"] = "first"
        for number in (2, 3, 4):
            net.add("ports", f"{switch}:{number}", device=switch)
    net.write()
    await site.sync()
    net.rows["sw1"]["note"] = net.rows["sw2"]["note"] = "second"
    update = (await net.sync()).plan.run.rpartition("/")[2]

    async with (
        served(private_dsns, commands=context, settings=context.settings) as server,
        listening(server) as origin,
        chromium() as browser,
        open_window(browser, origin) as window,
    ):
        session = Session(window, site, net, server.tokens, update)
        for check, _ in CHECKS:
            await check(session)
            await window.require_clean()
