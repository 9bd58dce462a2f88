"""A switch that stays keeps its cables also if the schema lets a port have several."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from ledger import Application
from ledger.app.context import Context
from ledger.app.sync.status import get_sync
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.harness.network import CABLE, Network
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    links = {
        "Tag": [],
        "Device": [
            relationship("tags", "LabTag", "tag", cardinality="many"),
            relationship("ports", "LabPort", "port", cardinality="many", on_delete="cascade"),
        ],
        "Port": [
            relationship("device", "LabDevice", "port", optional=False),
            relationship("cables", "LabCable", "end", cardinality="many", kind="Generic"),
        ],
        "Address": [relationship("port", "LabPort", "address")],
        "Cable": [relationship("ends", "LabPort", "end", cardinality="many")],
    }
    nodes = []
    for name, ends in links.items():
        nodes.append(kind(name, [NAME, attribute("note")], ends, hfid=BY_NAME) | {"id": f"kind-{name}"})
    with RunningSandbox({"main": "shared", "nodes": nodes, "generics": []}, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@pytest.fixture
def net(app: Application, context: Context, cli: CommandLine) -> Network:
    network = Network(app, context, cli)
    network.rows["sw1"]["tags"] = []
    del network.rows["ip"]
    return network


async def test_adopted_switch_keeps_its_cable(net: Network) -> None:
    net.cli.sandbox.store.create("LabDevice", {"name": "sw1"})
    await net.sync()
    net.delete("sw1", "c1", hold=False)
    await net.sync()
    assert net.read()[CABLE]["ends"] == ["sw1:1", "sw2:1"]


@pytest.mark.parametrize("named", [(), ("sw1",)], ids=["whole request", "by name"])
async def test_cable_waits_and_is_kept_with_its_switch(net: Network, named: tuple[str, ...]) -> None:
    await net.sync()
    net.cli.sandbox.store.update(net.find("sw1"), {"note": "Do not reboot"})
    net.delete("sw1", "c1", hold=False)
    request = await net.sync()
    assert CABLE in net.read()

    await net.reject(request, *named)
    await net.sync()
    assert net.read()[CABLE]["ends"] == ["sw1:1", "sw2:1"]
    assert (await get_sync(net.context, "net")).state == "in_sync"


async def test_confirmed_delete_of_a_switch_takes_its_cable(net: Network) -> None:
    await net.sync()
    net.cli.sandbox.store.update(net.find("sw1"), {"note": "Do not reboot"})
    net.delete("sw1", "c1", hold=False)
    await net.approve(await net.sync())
    assert net.read().keys().isdisjoint({"sw1", CABLE})
