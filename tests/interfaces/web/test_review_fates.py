"""A review says what is true now: what has become of each change, and what may have changed since the request."""

import re

import pytest

from ledger.app.admin.freezes import freeze_destination
from ledger.app.tokens import Role
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.network import CABLE, Network, cli_with_device_in_port_key, get_request
from tests.support.web.api import BASE, served
from tests.support.web.network import approver, net, read_groups, reject_group, request_deletes, strip_tags
from tests.support.web.visitors import Visitor, visitor

__all__ = ["approver", "cli_with_device_in_port_key", "net"]

CABLE_MARKUP = CABLE.replace("<->", "&lt;-&gt;")


async def read_fates(user: Visitor, path: str) -> dict[str, str]:
    """Return the label of each change on a page, by the name of its object."""
    fates = {}
    table = (await user.get(path)).text.partition("starting with deletes")[2].partition("</table>")[0]
    for row in table.partition("<tbody>")[2].split("<tr>")[1:]:
        [name, *_] = re.findall(r'<bdi class="name">(.*?)</bdi>', row)
        fates[name] = ", ".join(re.findall(r'<span class="chip [^>]*>(.*?)</span>', row))
    return fates


async def decide(net: Network, user: Visitor, path: str, decision: str) -> None:
    response = await user.send(path, await user.form(path) | {"decision": decision, "reason": "Checked."})
    assert response.status_code == 303, response.text
    if decision == "approve":
        await net.app.wait(path.split("/")[-2])


async def keep_sw1(net: Network, user: Visitor) -> tuple[str, str]:
    """Remove sw1, its neighbour sw2 and sw3, and keep sw1. Return the reviews of the request and its remainder."""
    for number in range(6, 12):  # So that this is no mass delete.
        net.add("devices", f"sw{number}", tags=[])
        net.add("ports", f"sw{number}:1", device=f"sw{number}")
    await net.sync()
    path = await request_deletes(net, "sw1", "sw2", "sw3", "c1", "ip")
    return path, await reject_group(user, path, "sw1")


async def request_follow_up(net: Network) -> str:
    return f"/bindings/1/runs/{get_request(await net.sync())}/review"


async def test_each_row_follows_the_later_decisions(net: Network, approver: Visitor) -> None:
    path, remainder = await keep_sw1(net, approver)
    expected = {"sw1": "kept", "ip": "kept", CABLE_MARKUP: "kept", "sw2": "asked about again"}
    assert await read_fates(approver, path) == expected | {"sw3": "waiting for a decision"}
    changes = (await approver.get(BASE + path)).json()["changes"]
    assert {change["name"] for change in changes if change["rejected"]} == {"sw1", "ip", CABLE}

    await decide(net, approver, remainder, "approve")
    expected["sw3"] = "deleted"
    assert await read_fates(approver, path) == expected

    await decide(net, approver, await request_follow_up(net), "approve")
    expected |= {"sw2": "deleted", CABLE_MARKUP: "deleted"}
    assert await read_fates(approver, path) == expected
    assert await read_fates(approver, path.removesuffix("/review")) == expected
    page = (await approver.get(path)).text
    assert "asks about them again" not in page
    assert CABLE_MARKUP not in page.partition('id="list"')[0].partition("These objects are kept")[2].split("</ul>")[0]


@pytest.mark.long
async def test_request_and_remainder_link_to_the_follow_up(net: Network, approver: Visitor) -> None:
    path, remainder = await keep_sw1(net, approver)
    follow_up = await request_follow_up(net)
    assert follow_up != remainder
    assert (await read_fates(approver, path))[CABLE_MARKUP] == "kept, asked about again"
    for page in (path, remainder):
        assert f'follow-up request <a href="{follow_up}"' in (await approver.get(page)).text

    await decide(net, approver, follow_up, "reject")
    assert (await read_fates(approver, path))["sw2"] == "kept"
    assert "follow-up request" not in (await approver.get(path)).text


async def test_nothing_is_shown_as_kept_after_the_request_is_reopened(net: Network, approver: Visitor) -> None:
    await net.sync()
    path = await request_deletes(net, "spare")
    await decide(net, approver, path, "reject")
    assert await read_fates(approver, path) == {"spare": "kept"}
    await decide(net, approver, path, "reopen")
    assert await read_fates(approver, path) == {"spare": "not deleted"}
    for page in (path, path.removesuffix("/review")):
        text = (await approver.get(page)).text
        assert ">reopened</span>" in text
        assert ">rejected</span>" not in text
        assert "The next sync proposes" not in text


async def test_one_kept_object_is_reopened_alone(net: Network, approver: Visitor) -> None:
    await net.sync()
    path = await request_deletes(net, "spare", "ip2")
    await decide(net, approver, path, "reject")
    assert f'name="reopened" value="{net.find("spare")}"' in (await approver.get(path)).text
    form = await approver.form(path) | {"reason": "Retired.", "reopened": net.find("spare")}

    assert (await approver.send(path, form | {"decision": "reopen"})).status_code == 422
    assert (await approver.send(path, form | {"decision": "reopen_selected"})).status_code == 303

    assert await read_fates(approver, path) == {"spare": "not deleted", "ip2": "kept"}


async def test_several_kept_objects_are_reopened_at_once(net: Network, approver: Visitor) -> None:
    await net.sync()
    path = await request_deletes(net, "spare", "ip2")
    await decide(net, approver, path, "reject")
    fields = {"decision": "reopen_selected", "reason": "Retired.", "reopened": [net.find("spare"), net.find("ip2")]}

    await approver.send(path, await approver.form(path) | fields)

    assert await read_fates(approver, path) == {"spare": "not deleted", "ip2": "not deleted"}


async def test_reopened_request_links_to_the_request_that_asks_again(net: Network, approver: Visitor) -> None:
    await net.sync()
    path = await request_deletes(net, "spare")
    await decide(net, approver, path, "reject")
    await decide(net, approver, path, "reopen")
    follow_up = await request_follow_up(net)
    assert await read_fates(approver, path) == {"spare": "asked about again"}
    assert f'<a href="{follow_up}">See that request' in (await approver.get(path)).text


@pytest.mark.long
async def test_approval_deletes_nothing_while_a_hidden_group_is_ticked(net: Network, approver: Visitor) -> None:
    await net.sync()
    path = await request_deletes(net, "sw1", "sw3", "c1", "ip")
    [key] = re.findall(r'name="selected_groups" value="([^"]+)"', read_groups((await approver.get(path)).text)["sw3"])
    fields = {"decision": "approve", "reason": "Retired.", "selected_groups": key}
    response = await approver.send(f"{path}?text=sw1", await approver.form(path) | fields)
    assert response.status_code == 422
    assert f'name="selected_groups" value="{key}" checked' in response.text
    assert "All of LabDevice &#39;sw3&#39;" in strip_tags(response.text)
    assert (await approver.get(BASE + path)).json()["run"]["state"] == "waiting"


@pytest.mark.long
async def test_request_lists_objects_that_were_kept_earlier_only_on_demand(net: Network, approver: Visitor) -> None:
    await net.sync()
    await decide(net, approver, await request_deletes(net, "spare"), "reject")
    path = await request_deletes(net, "ip2")
    assert list(await read_fates(approver, path)) == ["ip2"]
    [address] = re.findall(r'formaction="([^"#]+category=[^"#]+)#list"', (await approver.get(path)).text)
    assert list(await read_fates(approver, address)) == ["spare"]


async def test_request_can_only_be_rejected_during_a_freeze(net: Network, approver: Visitor) -> None:
    await net.sync()
    path = await request_deletes(net, "spare")
    await freeze_destination(net.context, reason="Year end.")
    page = (await approver.get(path)).text
    assert re.findall(r'name="decision" value="(\w+)"', page) == ["reject"]
    assert "You submitted this plan" not in page


async def test_error_page_names_infrahub_if_that_has_failed(net: Network, private_dsns: dict[str, str]) -> None:
    run_id = (await net.sync()).plan.run.partition("/")[2]
    net.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.UNAVAILABLE_503, operation="any", count=None))
    async with served(private_dsns, commands=net.context) as server, visitor(server, Role.OPERATOR) as user:
        response = await user.send(f"/bindings/1/runs/{run_id}/revert", await user.form("/status"))
    assert "<h1>Infrahub is not available</h1>" in response.text
