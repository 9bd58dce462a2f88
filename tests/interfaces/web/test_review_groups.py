"""A request is reviewed and rejected device by device."""

import pytest

from tests.support.harness.network import CABLE, Network, cli_with_device_in_port_key, get_request
from tests.support.web.api import BASE
from tests.support.web.network import approver, net, read_groups, reject_group, request_deletes, strip_tags
from tests.support.web.visitors import Visitor

__all__ = ["approver", "cli_with_device_in_port_key", "net"]


@pytest.mark.long
async def test_group_is_rejected_across_pages_and_filters(net: Network, approver: Visitor) -> None:
    kept, retired = [f"sw3:{number}" for number in range(2, 122)], ["sw4:2", "sw4:3"]
    for name in (*kept, *retired, *(f"sw5:{number}" for number in range(2, 122))):
        net.add("ports", name, device=name.partition(":")[0])
    await net.sync()
    path = await request_deletes(net, *kept, *retired)

    page = (await approver.get(path)).text
    assert strip_tags(page.partition("<h1>")[2].partition("</h1>")[0]) == "Delete 122 objects 122 LabPort"
    assert list(read_groups(page)) == ["sw3"]
    last_page = read_groups((await approver.get(f"{path}?start=100")).text)
    assert "Delete: 120 LabPort" in strip_tags(last_page["sw3"])
    assert "Delete: 2 LabPort" in strip_tags(last_page["sw4"])

    unknown = {"decision": "reject_selected", "reason": "No.", "selected_groups": "unknown"}
    assert "does not have a selected group" in (await approver.send(path, await approver.form(path) | unknown)).text
    remainder = await reject_group(approver, f"{path}?text=sw3:77", "sw3")
    changes = (await approver.get(BASE + remainder)).json()["changes"]
    assert [change["identity"]["name"] for change in changes] == retired


@pytest.mark.long
async def test_filter_finds_a_deleted_object_by_its_links(net: Network, approver: Visitor) -> None:
    net.rows["c1"]["label"] = "uplink"
    await net.sync()
    path = await request_deletes(net, "sw1", "sw3", "c1", "ip")

    changes = (await approver.get(BASE + path, params={"text": "sw1"})).json()["changes"]

    assert {change["identity"]["name"] for change in changes} == {"sw1", "uplink", "ip"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("removed", "kept", "asked_again"),
    [
        (["sw1", "sw2"], "LabDevice 'sw1'", "LabDevice 'sw2'"),
        (["sw1:1", "sw2:1"], "LabPort 'sw1 / sw1:1'", "LabPort 'sw2 / sw2:1'"),
    ],
    ids=["switches", "ports"],
)
async def test_keeping_one_end_of_a_cable_still_asks_about_the_other(
    net: Network, approver: Visitor, removed: list[str], kept: str, asked_again: str
) -> None:
    await net.sync()
    path = await request_deletes(net, *removed, "c1", "ip")
    groups = read_groups((await approver.get(path)).text)
    assert list(groups) == ["sw1", "sw2"]
    assert all("1 LabCable" in group and CABLE.replace("<->", "&lt;-&gt;") in group for group in groups.values())
    assert ["1 LabAddress" in group for group in groups.values()] == [True, False]
    assert (await approver.get(BASE + path)).json()["matches"] == 4  # The API lists the cable once.

    await reject_group(approver, path, "sw1")
    objects = (await approver.get(BASE + path)).json()["rejected_objects"]
    assert set(objects["kept"]) == {kept, f"LabCable '{CABLE}'", "LabAddress 'ip'"}
    assert objects["asked_again"] == [asked_again]
    next_request = (await approver.get(f"/bindings/1/runs/{get_request(await net.sync())}/review")).text
    assert "sw2" in read_groups(next_request)


async def test_selection_that_is_too_large_for_an_event_is_refused(
    net: Network, approver: Visitor, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ledger.app.runs.decisions.MAX_DECISION_TARGETS", 1)
    await net.sync()
    path = await request_deletes(net, "spare", "ip2")
    form = await approver.form(path) | {"decision": "reject_selected", "reason": "No."}
    response = await approver.send(path, {**form, "selected": [net.find("spare"), net.find("ip2")]})
    assert "select fewer changes" in response.text.lower()
    assert (await approver.get(BASE + path)).json()["run"]["state"] == "waiting"


@pytest.mark.long
async def test_group_with_only_a_cable_cannot_be_selected(net: Network, approver: Visitor) -> None:
    await net.sync()
    groups = read_groups((await approver.get(await request_deletes(net, "c1", "spare"))).text)
    assert groups.keys() == {"sw1", "sw2", "Other"}
    assert not any("selected_groups" in group for group in groups.values())


@pytest.mark.long
async def test_request_links_to_a_later_revert_of_its_sync(net: Network, approver: Visitor) -> None:
    async def revert_an_update(note: str) -> str:
        net.rows["sw5"]["note"] = note
        plan = await net.app.revert((await net.sync()).plan.run)
        return (await net.app.apply(plan.run, expected_checksum=plan.plan_checksum)).run_id

    await net.sync()
    await revert_an_update("before the request")
    net.rows["sw5"]["note"] = None
    path = await request_deletes(net, "spare")
    assert "has been reverted" not in (await approver.get(path)).text

    revert = await revert_an_update("after the request")
    page = (await approver.get(path)).text
    assert page.index("has been reverted") < page.index(f'href="/bindings/1/runs/{revert}"') < page.index('"approve"')
