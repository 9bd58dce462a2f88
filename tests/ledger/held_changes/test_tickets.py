"""A request is answered ticket by ticket, on the command line, through the API and in the dashboard.

A script changes the protected facility of many sites without a ticket, and two incidents change one each.
"""

import html
import re
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass

import httpx
import pytest
from playwright.async_api import expect
from pydantic import SecretStr

from ledger import Application, Settings
from ledger.app.context import Context
from ledger.app.tokens import Role
from ledger.core.errors import WiderSelectionError
from tests.support.harness.cli import CommandLine, run_main
from tests.support.harness.installation import context
from tests.support.servers.logged_source import LoggedServer, serve_sites
from tests.support.web.api import BASE, Served, listening, served
from tests.support.web.browser import NARROW, TIMEOUT, chromium, open_window
from tests.support.web.visitors import Visitor, visitor

__all__ = ["context"]
pytestmark = pytest.mark.slow


@dataclass
class Campus:
    cli: CommandLine
    netbox: LoggedServer
    server: Served

    def edit(self, user: str, ticket: str, name: str, **columns: str) -> None:
        [site] = self.netbox.read("dcim.sites", name=name)
        self.netbox.edit_site(user, ticket, site["id"], **columns)

    def request(self, *, script_sites: int = 2, is_shared: bool = False) -> str:
        """Make the request. With ``is_shared``, the script has also edited the description of ams."""
        names = [f"s{number}" for number in range(script_sites)]
        self.netbox.create("dcim.sites", [{"name": name, "description": "old", "facility": "F0"} for name in names])
        self.cli.sync()
        for name in names:
            self.edit("script", "", name, facility="wrong")
        self.edit("ben", "INC-1", "ams", facility="F1")
        self.edit("ana", "INC-2", "ber", facility="F2")
        if is_shared:
            self.edit("script", "", "ams", description="scripted")
        self.cli.sync(code=7)
        return self.find_waiting()

    def find_waiting(self) -> str:
        [run_id] = [run["run_id"] for run in self.cli.read(0, "runs") if run["status"] == "waiting"]
        return run_id

    def read_changed(self) -> dict[str, str]:
        """Let a sync apply the approved runs, and return the facilities that have changed in Infrahub."""
        self.cli.run("sync", "--config-file", "config.yml", "--yes")
        nodes = self.cli.sandbox.store.branches[self.cli.branch].nodes.values()
        facilities = {node.values["name"]: node.values.get("facility") for node in nodes}
        return {name: facility for name, facility in facilities.items() if facility not in (None, "F0")}

    def answer(self, text: str, *arguments: str):
        return run_main(arguments, cwd=self.cli.folder, env=self.cli.environment, stdin=text, terminal=True)


@pytest.fixture
def settings_toml() -> str:
    return ""


@pytest.fixture
def netbox(cli: CommandLine) -> Iterator[LoggedServer]:
    with serve_sites(cli.folder) as server:
        yield server


@pytest.fixture
async def campus(
    context: Context, cli: CommandLine, netbox: LoggedServer, private_dsns: dict[str, str]
) -> AsyncIterator[Campus]:
    cli.declare('require_approval = { fields = { "LocationSite.facility" = true } }')
    async with served(private_dsns, commands=context) as server:
        cli.variables["APPLY_LEDGER_APPROVER_TOKEN"] = server.tokens[Role.APPROVER]
        yield Campus(cli, netbox, server)


@pytest.fixture
async def approver(campus: Campus) -> AsyncIterator[Visitor]:
    async with visitor(campus.server, Role.APPROVER) as user:
        yield user


def review_path(run_id: str) -> str:
    return f"/bindings/1/runs/{run_id}/review"


def read_groups(page: str) -> dict[str, str]:
    """Return the value of each group's checkbox by its label."""
    found = re.findall(r'name="selected_groups" value="([^"]+)" aria-label="Select all of ([^"]+)"', page)
    return {html.unescape(label): value for value, label in found}


async def post(campus: Campus, run_id: str, action: str, **body: object) -> httpx.Response:
    path = f"{BASE}/bindings/1/runs/{run_id}"
    async with campus.server.client(Role.APPROVER) as client:
        checksum = (await client.get(path)).json()["plan_checksum"]
        return await client.post(f"{path}/{action}", json={"reason": "ok", "expected_checksum": checksum} | body)


# The command line


@pytest.mark.parametrize("options", [(), ("--yes",)])
async def test_script_is_refused_with_the_options_that_select_the_needed_changes(campus: Campus, options) -> None:
    request = campus.request(is_shared=True)

    refusal = campus.cli.expect(64, "approve", request, "--only-reason", "INC-1", "--reason", "ok", *options)

    assert "script" in refusal
    assert campus.find_waiting() == request
    needed = re.findall(r"--only [0-9a-f-]{32,}", refusal)
    campus.cli.expect(0, "approve", request, *" ".join(needed).split(), "--reason", "ok")
    assert campus.read_changed() == {"ams": "F1"}


@pytest.mark.parametrize(
    ("answer", "options", "code", "changed"), [("y", (), 0, {"ams": "F1"}), ("n", (), 3, {}), ("y", ("--yes",), 64, {})]
)
async def test_only_a_yes_at_the_terminal_approves_further_changes(campus: Campus, answer, options, code, changed):
    request = campus.request(is_shared=True)

    done = campus.answer(answer, "approve", request, "--only-reason", "INC-1", "--reason", "ok", *options)

    assert done.returncode == code
    assert "script" in done.stderr
    assert campus.read_changed() == changed


async def test_reject_names_what_it_covers_and_the_fields_that_still_sync(campus: Campus) -> None:
    request = campus.request(is_shared=True)

    output = campus.cli.expect(0, "reject", request, "--only-actor", "ben", "--reason", "no")

    covered, _, still_synced = output.partition("they will still sync")
    assert "`facility` of LocationSite 'ams'" in covered
    assert "`description` of LocationSite 'ams'" in still_synced
    assert "ber" not in output


@pytest.mark.parametrize("options", [(), ("--yes",), ("--only", "ams", "--yes"), ("--only", "ber", "--yes")])
async def test_approve_of_a_partly_rejected_run_approves_nothing_and_points_to_reopen(campus: Campus, options) -> None:
    request = campus.request()
    rest = campus.cli.read(0, "reject", request, "--only", "ams", "--reason", "no")["remainder"]

    refusal = campus.cli.expect(3, "approve", request, "--reason", "ok", *options)

    assert f"apply-ledger reopen {request}" in refusal
    assert campus.find_waiting() == rest
    assert campus.cli.read(0, "runs", "show", request)["approval"]["state"] == "rejected"


# The API


async def test_api_names_the_needed_changes_and_approves_them_when_they_are_selected(campus: Campus) -> None:
    request = campus.request(is_shared=True)

    problem = (await post(campus, request, "approve", only_reason="INC-1")).json()

    assert problem["code"] == "WiderSelectionError"
    assert ["'ams'" in name for name in problem["further"]] == [True]
    approval = (await post(campus, request, "approve", only=problem["only"])).json()
    assert approval["remainder"] == campus.find_waiting()
    assert campus.read_changed() == {"ams": "F1"}


async def test_client_on_another_host_gets_the_needed_changes_with_the_refusal(campus: Campus) -> None:
    request = campus.request(is_shared=True)
    token = SecretStr(campus.server.tokens[Role.APPROVER])

    async with listening(campus.server) as origin, Application.open(Settings(server=origin, token=token)) as remote:
        with pytest.raises(WiderSelectionError) as refusal:
            await remote.approve(request, reason="ok", only_actor="ben")
        await remote.approve(request, reason="ok", only=refusal.value.only)

    assert ["'ams'" in name for name in refusal.value.further] == [True]
    assert campus.read_changed() == {"ams": "F1"}


@pytest.mark.parametrize(
    ("is_rejected", "action", "body"),
    [
        (False, "approve", {"lift": True}),
        (False, "approve", {"lift": True, "only": ["ams"]}),
        (True, "approve", {"lift": True}),
        (True, "approve", {"only": ["ams"]}),
        (True, "lift-preview", {"only": ["ams"]}),
    ],
)
async def test_call_that_was_meant_to_end_a_rejection_points_to_reopen(campus: Campus, is_rejected, action, body):
    request = campus.request()
    if is_rejected:
        await post(campus, request, "reject")

    response = await post(campus, request, action, **body)

    assert response.status_code == 409
    assert "/reopen" in response.json()["next_action"]
    state = campus.cli.read(0, "runs", "show", request)["approval"]["state"]
    assert state == ("rejected" if is_rejected else "waiting")


# The dashboard


async def test_write_with_edits_of_two_people_is_in_neither_of_their_groups(campus: Campus, approver: Visitor) -> None:
    page = await approver.get(review_path(campus.request(is_shared=True)))

    assert list(read_groups(page.text)) == [
        "INC-1, and edits without a ticket by ben, script",
        "INC-2 by ana",
        "No ticket by script",
    ]


async def test_list_is_grouped_by_ticket_and_stays_so_while_it_is_filtered(campus: Campus, approver: Visitor) -> None:
    path = review_path(campus.request())
    grouped = f"{path}?group=ticket"

    page = (await approver.get(grouped)).text
    filtered = await approver.send(grouped, await approver.form(grouped) | {"filter": "yes", "text": "ams"})

    listing = page.partition('id="list"')[2]
    rows = re.findall(r'aria-label="Select (?:all of|LocationSite) ([^"]+)"', listing)
    assert rows == ["INC-1 by ben", "ams", "INC-2 by ana", "ber", "No ticket by script", "s0", "s1"]
    assert filtered.headers["location"] == f"{path}?text=ams&group=ticket#list"


async def test_ticket_is_shown_as_text(campus: Campus, approver: Visitor) -> None:
    campus.request()
    campus.edit("<i>eve</i>", '"><b>INC-3</b>', "s0", facility="F3")
    campus.cli.sync(code=7)

    page = (await approver.get(review_path(campus.find_waiting()))).text

    assert '"><b>INC-3</b> by <i>eve</i>' in read_groups(page)
    assert "<b>INC-3" not in page


async def test_page_after_a_rejection_names_what_it_covers(campus: Campus, approver: Visitor) -> None:
    path = review_path(campus.request())
    group = read_groups((await approver.get(path)).text)["No ticket by script"]
    fields = {"decision": "reject_selected", "selected_groups": group, "reason": "runaway"}

    response = await approver.send(path, await approver.form(path) | fields)

    page = html.unescape((await approver.get(response.headers["location"])).text)
    notice = page.partition("covers:")[2].partition("</section>")[0]
    assert sorted(re.findall(r"LocationSite '(\w+)'", notice)) == ["s0", "s1"]


async def test_rejected_request_names_the_fields_that_still_sync(campus: Campus, approver: Visitor) -> None:
    path = review_path(campus.request(is_shared=True))

    await approver.send(path, await approver.form(path) | {"decision": "reject", "reason": "runaway"})

    notice = html.unescape((await approver.get(path)).text).partition("they will still sync")[2].partition("</ul>")[0]
    assert "description" in notice
    assert re.findall(r"LocationSite '(\w+)'", notice) == ["ams"]


async def test_operator_can_keep_an_edit_of_a_protected_field_but_not_overwrite_it(campus: Campus) -> None:
    campus.cli.sync()
    store, branch = campus.cli.sandbox.store, campus.cli.branch
    [ams] = [key for key, node in store.branches[branch].nodes.items() if node.values.get("name") == "ams"]
    store.update(ams, {"facility": "by hand"}, branch=branch)
    campus.cli.sync(code=7)
    path = review_path(campus.find_waiting())

    async with visitor(campus.server, Role.OPERATOR) as operator:
        page = (await operator.get(path)).text
        form = await operator.form(path) | {"reason": "INC-9"}
        overwritten = await operator.send(path, form | {"decision": "approve"})
        kept = await operator.send(path, form | {"decision": "reject"})

    assert re.findall(r'name="decision" value="(\w+)"', page) == ["reject"]
    assert overwritten.status_code == 403
    assert kept.status_code == 303


# A browser


@pytest.mark.long
@pytest.mark.browser
async def test_approver_approves_two_tickets_and_rejects_a_script_on_several_pages(campus: Campus) -> None:
    expect.set_options(timeout=TIMEOUT)
    request = campus.request(script_sites=55)
    async with listening(campus.server) as origin, chromium() as browser, open_window(browser, origin) as window:
        page = window.page
        await window.log_in(campus.server.tokens[Role.APPROVER], review_path(request))
        await window.require_accessible()
        await page.get_by_label("Select all of INC-1").check()
        await page.get_by_role("button", name="Group by ticket").click()
        await expect(page.get_by_label("Select all of INC-1")).to_be_checked()
        await page.get_by_label("Select all of INC-2").check()
        await page.get_by_role("button", name="Next").click()
        await page.get_by_label("Reason").fill("both are real")
        await page.get_by_role("button", name="Approve selected").click()

        await expect(page.get_by_role("status").filter(has_text="Approved by")).to_be_visible()
        await expect(page.locator(".filters .hint")).to_have_text("1 to 50 of 55")
        await window.require_accessible()
        await page.set_viewport_size({"width": NARROW[0], "height": NARROW[1]})
        await window.require_no_sideways_scroll()
        await page.get_by_label("Reason").fill("runaway")
        await page.locator("button[value=reject]").click()
        await expect(page.get_by_role("heading", level=1)).to_contain_text("Rejected by")
        await window.require_clean()

    assert campus.read_changed() == {"ams": "F1", "ber": "F2"}
