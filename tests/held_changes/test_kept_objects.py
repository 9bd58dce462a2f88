"""Rejecting an ordinary delete keeps the object and settles the question. Other rejections need attention."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest
from pydantic import SecretStr

from ledger import Application
from ledger.app.context import Context
from ledger.app.settings import load_settings
from ledger.app.sync.status import get_sync
from ledger.app.tokens import Role, create_token
from tests.support.harness.cli import CommandLine
from tests.support.harness.network import PRUNE, Network, cli, get_request

__all__ = ["cli"]


@pytest.fixture
async def net(context: Context, cli: CommandLine) -> AsyncIterator[Network]:
    """Yield a network whose deletes need approval."""
    cli.declare("require_approval = { deletes = true }", "max_deletes = 2")
    async with Context.open(load_settings()) as declared:
        network = Network(Application(declared), declared, cli)
        network.add("addresses", "ip2", port=None)  # So that the loss of the other one is no mass delete.
        await network.sync()
        yield network


@pytest.fixture
async def token(net: Network) -> SecretStr:
    return SecretStr((await create_token(net.context, "grace", Role.APPROVER)).text)


async def drop_and_reject(net: Network, token: SecretStr, *names: str, only: tuple[str, ...] = ()) -> str:
    net.delete(*names, hold=False)
    run_id = get_request(await net.sync())
    await net.app.reject(run_id, reason="It is still there.", token=token, only=only)
    return run_id


async def read_state(net: Network) -> tuple[str, int]:
    status = await get_sync(net.context, "net")
    return status.state, status.kept_objects


async def test_kept_object_is_in_sync_until_the_rejection_is_lifted(net: Network, token: SecretStr) -> None:
    run_id = await drop_and_reject(net, token, "spare")
    assert await read_state(net) == ("in_sync", 1)
    assert (await net.sync()).plan.dispositions == {"left_alone": 1}
    status = await get_sync(net.context, "net")
    assert (status.state, status.kept_by_run, status.kept_edits, status.concerns) == ("in_sync", {run_id: 1}, 0, [])

    net.rows["sw2"]["note"] = "applied without a pass"
    plan = await net.app.plan(net.write(), PRUNE)
    await net.app.apply(plan.run, expected_checksum=plan.plan_checksum)
    assert await read_state(net) == ("in_sync", 1)

    await net.app.approve(run_id, reason="Gone now.", confirm_lift=lambda _: True, token=token)
    assert await read_state(net) == ("pending", 0)
    await net.sync()
    assert await read_state(net) == ("waiting", 0)


@pytest.mark.parametrize("only", [(), ("sw1",)], ids=["whole request", "picked out"])
async def test_unlinks_and_later_deletes_are_left_alone_with_a_kept_switch(
    net: Network, token: SecretStr, only: tuple[str, ...]
) -> None:
    rows, nodes = net.rows, net.read()
    await drop_and_reject(net, token, "sw1", only=only)
    net.delete("ip", hold=False)
    assert set((await net.sync()).plan.dispositions) == {"left_alone"}
    assert await read_state(net) == ("in_sync", 3)  # The switch, its port and its address.
    assert net.read() == nodes

    net.rows = rows
    await net.sync()
    assert await read_state(net) == ("in_sync", 0)


@pytest.mark.parametrize("only", [(), ("spare",)], ids=["whole request", "picked out"])
async def test_object_is_kept_although_its_request_also_had_a_suspected_rename(
    net: Network, token: SecretStr, only: tuple[str, ...]
) -> None:
    net.config["track_renames"] = False
    await net.sync()
    net.rows["ip2"]["name"] = "IP2"
    await drop_and_reject(net, token, "spare", only=only)
    state, _ = await read_state(net)
    assert state != "in_sync"

    net.rows["ip2"]["name"] = "ip2"
    await net.sync()
    assert await read_state(net) == ("in_sync", 1)


@pytest.mark.parametrize("names", [("new", "spare"), ("spare", "sw5", "ip2")], ids=["mass delete", "max_deletes"])
async def test_doubted_deletes_stay_rejected(net: Network, token: SecretStr, names: tuple[str, ...]) -> None:
    await drop_and_reject(net, token, *names)
    assert await read_state(net) == ("rejected", 0)
    assert set((await net.sync()).plan.dispositions) == {"rejected"}
    assert await read_state(net) == ("rejected", 0)


async def test_create_that_needs_the_place_of_a_kept_object_is_rejected(net: Network, token: SecretStr) -> None:
    await drop_and_reject(net, token, "c1")
    net.add("cables", "c9", label="repatched", ends=["sw1:1", "sw3:1"], unmapped_ends=[])
    assert (await net.sync()).plan.dispositions == {"left_alone": 1, "rejected": 1}
    assert await read_state(net) == ("rejected", 1)


async def test_cable_end_that_a_kept_switch_keeps_out_is_rejected(net: Network, token: SecretStr) -> None:
    net.delete("sw2", hold=False)
    await drop_and_reject(net, token, "sw1")
    net.rows["c1"]["ends"] = ["sw3:1"]
    assert (await net.sync()).plan.dispositions["rejected"] == 1
    assert await read_state(net) == ("rejected", 4)
