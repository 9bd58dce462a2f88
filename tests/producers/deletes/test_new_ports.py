"""A new port arrives with its switch, even if its cable must wait."""

from dataclasses import replace

import pytest

from tests.support.harness.network import CABLE, PRUNE, Network, cli, get_request, net

__all__ = ["cli", "net"]
slow = pytest.mark.slow

NEW_CABLE = "sw2:1 <-> sw6:1"


def plug_new_switch_into_used_port(net: Network) -> None:
    net.delete("c1")
    net.add("devices", "sw6", tags=[])
    net.add("ports", "sw6:1", device="sw6")
    net.add("cables", "c3", label="", ends=["sw2:1", "sw6:1"], unmapped_ends=[])


@slow
@pytest.mark.parametrize("is_new", [True, False], ids=["new cable", "moved cable"])
async def test_port_arrives_at_once_and_gets_its_cable_with_the_approval(net: Network, is_new: bool) -> None:
    if not is_new:
        net.add("cables", "c3", label="", ends=["sw3:1", "sw4:1"], unmapped_ends=[])
        await net.sync()
    plug_new_switch_into_used_port(net)
    request = await net.sync()

    assert (net.read()["sw6:1"]["device"], net.read()["sw6:1"]["cable"]) == (["sw6"], [])
    assert await net.list_drift() == []

    await net.sync()
    assert (await net.app.get_run(get_request(request))).state == "waiting"
    await net.approve(request)
    assert net.read()["sw6:1"]["cable"] == [NEW_CABLE]
    assert await net.list_drift() == []

    await net.sync()
    net.cli.sandbox.store.update(net.find("sw6:1"), {"cable": None})
    assert ("sw6:1", "cable") in await net.list_drift()


@slow
async def test_approved_cable_can_be_replaced_before_the_next_pass(net: Network) -> None:
    plug_new_switch_into_used_port(net)
    await net.approve(await net.sync())
    net.rows.pop("c3")
    net.add("cables", "c4", label="", ends=["sw3:1", "sw6:1"], unmapped_ends=[])
    await net.sync()

    assert net.read()["sw6:1"]["cable"] == ["sw3:1 <-> sw6:1"]
    assert NEW_CABLE not in net.read()


@slow
async def test_port_arrives_although_the_delete_that_its_cable_needs_was_rejected(net: Network) -> None:
    net.delete("c1")
    await net.reject(await net.sync())
    plug_new_switch_into_used_port(net)
    await net.sync()

    assert (net.read()["sw6:1"]["cable"], net.read()["sw2:1"]["cable"]) == ([], [CABLE])
    assert await net.list_drift() == []


@slow
async def test_selected_port_arrives_without_its_waiting_cable(net: Network) -> None:
    plug_new_switch_into_used_port(net)
    await net.sync(replace(PRUNE, only=("sw6:1",)))

    assert net.read()["sw6:1"]["cable"] == []
    assert await net.list_drift() == []


async def test_port_claims_a_cable_that_does_not_wait_in_the_same_run(net: Network) -> None:
    net.cli.sandbox.store.update(net.find("sw2:1"), {"cable": None})

    assert ("sw2:1", "cable") in await net.list_drift()
