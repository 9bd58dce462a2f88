"""What ``drift`` and ``status`` say about the links of an object that its source has dropped."""

from __future__ import annotations

import pytest

from ledger.app.sync.status import get_sync
from tests.support.harness.network import CABLE, Network, cli, net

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
