"""``drift`` and its page list what to enter in the source, with the decision behind each kept edit."""

import asyncio
import re
from collections.abc import AsyncIterator
from typing import Any

import pytest

from ledger.app.reports.drift import check_drift, find_drift
from ledger.app.tokens import Role
from ledger.core.exit_codes import ExitCode
from ledger.plan.describe import SENSITIVE
from ledger.web.service import WebService
from tests.support.harness.network import Network, cli, get_request, net
from tests.support.plans.planning import mapped
from tests.support.plans.sandbox_schema import attribute
from tests.support.web.api import BASE, Served, listening, served
from tests.support.web.browser import NARROW, chromium, open_window
from tests.support.web.network import strip_tags
from tests.support.web.visitors import visitor

__all__ = ["cli", "net"]
pytestmark = pytest.mark.slow

PAGE = "/bindings/1/drift"


@pytest.fixture
async def server(net: Network, private_dsns: dict[str, str]) -> AsyncIterator[Served]:
    async with served(private_dsns, commands=net.context, settings=net.context.settings) as running:
        yield running


def edit(net: Network, node: str, **fields: Any) -> None:
    net.cli.sandbox.store.update(net.find(node), fields, branch="main")


async def keep(net: Network, ticket: str) -> str:
    run_id = get_request(await net.sync())
    net.cli.expect(ExitCode.DONE, "reject", run_id, "--reason", ticket, "--actor", "grace")
    await net.sync()
    return run_id


async def keep_note(net: Network) -> str:
    """Keep a note of sw1 against a value of the source that was never written."""
    net.rows["sw1"]["note"] = "written"
    await net.sync()
    edit(net, "sw1", note="by-hand")
    net.rows["sw1"]["note"] = "newer"
    return await keep(net, "INC-7")


def get_names(peers: Any) -> list[str]:
    return sorted(peer["identity"]["name"] for peer in peers)


async def test_concurrent_checks_take_turns(server: Served, net: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    await net.sync()
    steps = []
    all_have_asked = asyncio.Barrier(3)
    check_drift_in_turn = WebService.check_drift

    async def ask_together(service: WebService, *arguments: Any) -> Any:
        await all_have_asked.wait()
        return await check_drift_in_turn(service, *arguments)

    async def record(*arguments: Any) -> Any:
        steps.append("start")
        found = await find_drift(*arguments)
        steps.append("end")
        return found

    monkeypatch.setattr(WebService, "check_drift", ask_together)
    monkeypatch.setattr("ledger.web.service.find_drift", record)
    async with visitor(server, Role.AUDITOR) as user, server.client(Role.AUDITOR) as client:
        await asyncio.gather(user.get(PAGE), user.get(PAGE), client.get(f"{BASE}{PAGE}"))

    assert steps == ["start", "end"] * 3


@pytest.mark.long
async def test_each_output_has_the_source_value_and_the_decision(net: Network, server: Served) -> None:
    run_id = await keep_note(net)
    rejection = (await net.app.get_run(run_id)).approval.rejection

    [item] = await check_drift(net.context)
    assert (item.written, item.current, item.source_value) == ("written", "by-hand", "newer")
    assert (item.kept_source, item.kept_reason, item.kept_at) == ("net", "INC-7", rejection.at)
    assert net.cli.read(ExitCode.DONE, "drift") == [item.model_dump(mode="json")]

    printed = net.cli.expect(ExitCode.DONE, "drift")
    assert re.search(r'Kept by grace \(unverified user\), (.+ ago|just now)\. Reason: "INC-7"', printed)
    assert re.search(r'note +"by-hand" +"newer"', printed)

    async with visitor(server, Role.AUDITOR) as user:
        for path in ("/", "/syncs/net"):
            assert f'<a href="{PAGE}">1 manual edit</a>' in (await user.get(path)).text
        page = strip_tags((await user.get(PAGE)).text)
    assert re.search(
        r"Infrahub: by-hand .*net ?: newer INC-7 Kept by grace \(unverified user\) , (.+ ago|just now)", page
    )


@pytest.mark.long
async def test_edit_leaves_the_list_once_it_is_entered_in_the_source(net: Network, server: Served) -> None:
    await keep_note(net)
    net.rows["sw1"]["note"] = "by-hand"
    await net.sync()
    async with visitor(server, Role.AUDITOR) as user:
        assert "No manual edits" in (await user.get(PAGE)).text


async def test_source_value_of_a_list_follows_its_other_members(net: Network) -> None:
    edit(net, "sw1", tags=[])
    await keep(net, "INC-7")
    net.rows["sw1"]["tags"] = ["old", "new"]
    await net.sync()

    [item] = await check_drift(net.context)

    assert item.kept_reason == "INC-7"
    assert get_names(item.current) == ["new"]
    assert get_names(item.source_value) == ["new", "old"]


async def test_kept_deletion_and_an_edit_in_an_empty_field_are_listed(net: Network, server: Served) -> None:
    net.cli.sandbox.store.delete(net.find("spare"), branch="main")
    edit(net, "sw2", note="typed")
    await keep(net, "INC-8")

    assert re.search(r"'spare' +– +deleted +still there", net.cli.expect(ExitCode.DONE, "drift"))
    async with visitor(server, Role.AUDITOR) as user:
        assert "2 manual edits</a>" in (await user.get("/syncs/net")).text
        kept, _, others = strip_tags((await user.get(PAGE)).text).partition("1 edit without a decision")
    assert "still has the object INC-8" in kept
    assert "sw2 LabDevice.note Infrahub: typed" in others


async def test_blank_in_the_source_is_not_called_a_different_value(net: Network) -> None:
    edit(net, "sw2", note="typed")
    net.rows["sw3"]["tags"] = []
    await net.sync()
    edit(net, "sw3", tags=[net.find("new")])

    review = " ".join(net.cli.expect(ExitCode.DONE, "plan", "--detail", "--config-file", str(net.write())).split())

    for field in ("note", "tags"):
        assert f"`{field}` stays, because the source has no value" in review
    assert "different value" not in review


async def test_reader_gets_no_link_to_the_list(net: Network, server: Served) -> None:
    await keep_note(net)
    async with visitor(server, Role.READER) as user:
        assert "Kept: 1 manual edit." in (await user.get("/syncs/net")).text


@pytest.mark.long
@pytest.mark.rules("G12")
@pytest.mark.parametrize("cli", [[attribute("snmp_community")]], indirect=True)
async def test_no_output_shows_a_secret(net: Network, server: Served) -> None:
    net.device_links.append(mapped("snmp_community"))
    for name in ("sw1", "sw2", "sw3", "sw4", "sw5"):
        net.rows[name]["snmp_community"] = "hunter-written"
    await net.sync()
    edit(net, "sw1", snmp_community="hunter-typed")
    net.rows["sw1"]["snmp_community"] = "hunter-newer"
    await keep(net, "INC-7")
    edit(net, "sw2", snmp_community="hunter-undecided")

    outputs = [net.cli.expect(ExitCode.DONE, "drift", "--output", output) for output in ("table", "json")]
    async with visitor(server, Role.AUDITOR) as user:
        outputs += [(await user.get(path)).text for path in (PAGE, BASE + PAGE)]
    for output in outputs:
        assert "INC-7" in output
        assert "hunter" not in output
    assert (await check_drift(net.context))[0].source_value == SENSITIVE


@pytest.mark.long
@pytest.mark.browser
async def test_list_is_reached_from_the_sync_and_is_accessible_on_a_phone(net: Network, server: Served) -> None:
    await keep_note(net)
    edit(net, "sw2", note="typed")
    async with listening(server) as origin, chromium() as browser, open_window(browser, origin) as window:
        await window.log_in(server.tokens[Role.AUDITOR], "/syncs/net")
        await window.page.get_by_role("link", name="1 manual edit").click()
        await window.page.get_by_text("INC-7").wait_for()
        await window.require_accessible()
        await window.page.set_viewport_size({"width": NARROW[0], "height": NARROW[1]})
        await window.require_no_sideways_scroll()
        await window.require_clean()
