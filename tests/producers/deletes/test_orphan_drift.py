"""What ``drift`` and ``status`` say about the links of an object that its source has dropped."""

import pytest

from ledger import PlanOptions
from ledger.app.sync.status import get_sync
from tests.support.harness.network import CABLE, Network, cli, net
from tests.support.plans.planning import entry, mapped, write_config

__all__ = ["cli", "net"]
pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("row", "name"), [("sw1", "sw1"), ("c1", CABLE)])
async def test_object_that_is_deleted_on_both_sides_leaves_no_drift(net: Network, row: str, name: str) -> None:
    net.cli.sandbox.store.delete(net.find(name), branch="main")
    assert (name, None) in await net.list_drift()

    net.delete(row, hold=False)
    await net.sync()

    assert await net.list_drift() == []


async def test_links_of_an_orphan_are_not_unconfirmed_on_its_peers(net: Network) -> None:
    net.config["prune_after"] = "7d"
    net.delete("c1", hold=False)
    await net.sync()

    assert net.read()["sw1:1"]["cable"] == [CABLE]
    assert await net.list_drift() == []
    assert (await get_sync(net.context, "net")).unconfirmed_values == 0

    net.cli.sandbox.store.update(net.find(CABLE), {"ends": [net.find("sw2:1")]}, branch="main")
    assert ("sw1:1", "cable") in await net.list_drift()

    net.cli.sandbox.store.delete(net.find(CABLE), branch="main")
    await net.sync()
    assert await net.list_drift() == []


@pytest.mark.long
@pytest.mark.parametrize("fate", ["waiting", "rejected", "grace period"])
async def test_object_whose_delete_is_put_off_has_no_unconfirmed_values(net: Network, fate: str) -> None:
    async def sync_sheet(*devices: str) -> None:
        rows = {"devices": devices, "ports": ["sw2:1"], "cables": [CABLE]}
        mapping, tables = [], {}
        for kind, endpoint in (("LabDevice", "devices"), ("LabPort", "ports"), ("LabCable", "cables")):
            notes = [mapped("note")] if kind == "LabDevice" else []
            mapping.append(entry(kind, endpoint, ["name"], mapped("name"), *notes, update_only=True))
            tables[endpoint] = [{"name": name, "note": "leased"} for name in rows[endpoint]]
        folder = net.cli.folder / "sheet"
        folder.mkdir(exist_ok=True)
        config = write_config(folder, tables, mapping, name="sheet", destination={"name": "infrahub"})
        await net.app.sync(config.path, PlanOptions())

    await sync_sheet("sw1", "sw2", "sw3", "sw4", "sw5")
    if fate == "grace period":
        net.config["prune_after"] = "7d"
    net.delete("sw1", "c1", "ip", hold=fate != "grace period")
    result = await net.sync()
    if fate == "rejected":
        await net.reject(result)
        await net.sync()
    await sync_sheet("sw2", "sw3", "sw4")

    assert net.read()["sw1"]["note"] == "leased"
    assert await net.list_drift() == [("sw5", "note")]  # Only the sheet has dropped this one.
    assert [(await get_sync(net.context, name)).unconfirmed_values for name in ("net", "sheet")] == [0, 1]
