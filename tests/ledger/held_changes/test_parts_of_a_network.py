"""``approve --only`` among objects that depend on each other."""

import pytest

from ledger.core.exit_codes import ExitCode
from tests.support.harness.keeps import net, policy, token
from tests.support.harness.network import CABLE, cli, get_request

__all__ = ["cli", "net", "policy", "token"]
pytestmark = pytest.mark.slow


async def approve(net, token, run, *only):
    approval = await net.app.approve(run, reason="ok", only=only, token=token)
    assert (await net.app.wait(approval.run_id)).status == "applied"
    return approval.remainder


async def test_cabled_switches_retire_one_after_the_other(net, token):
    net.delete("sw1", "sw2", "c1", hold=False)
    before = net.read().keys()

    rest = await approve(net, token, get_request(await net.sync()), "sw2")

    assert before - net.read().keys() == {"sw2", "sw2:1", CABLE}
    assert get_request(await net.sync()) == rest
    await approve(net, token, rest)
    assert (await net.sync()).exit_code is ExitCode.DONE


@pytest.mark.parametrize("policy", [['require_approval = { kinds = ["LabRack"] }']], ids=["racks"])
async def test_change_that_only_depended_on_the_part_keeps_waiting(net, token):
    net.add_racks(lists_devices=False)
    await approve(net, token, get_request(await net.sync()))
    net.add("racks", "r3", site="ams", devices=[])
    net.rows["sw3"]["rack"] = "r3"
    request = get_request(await net.sync())

    rest = await approve(net, token, request, "r3")

    assert get_request(await net.sync()) == rest
    assert net.read()["sw3"]["rack"] == []
