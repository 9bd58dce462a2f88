"""A switch that has left the source, but that the prune spares, keeps its ports with their cables and addresses."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ledger import Application, DocumentSource, PlanOptions
from ledger.app.context import Context
from ledger.app.settings import SyncSettings
from ledger.app.sync.passes import SyncResult
from ledger.app.sync.status import get_sync
from ledger.app.worker.scheduler import run_pass
from ledger.core.exit_codes import ExitCode
from ledger.lifecycle.sync_status import SyncStatus
from tests.support.harness.cli import CommandLine
from tests.support.harness.network import CABLE, PRUNE, Network, cli
from tests.support.plans.planning import entry, mapped, write_config

__all__ = ["cli"]

WHOLE = {"sw1", "sw1:1", "ip", CABLE}


def build_network(app: Application, context: Context, cli: CommandLine) -> Network:
    """Return a network in which the removal of one address or cable is no mass delete."""
    network = Network(app, context, cli)
    network.add("addresses", "ip4", port="sw4:1")
    network.add("cables", "c2", label="far", ends=["sw4:1", "sw5:1"], unmapped_ends=[])
    return network


@pytest.fixture
async def net(app: Application, context: Context, cli: CommandLine) -> Network:
    """Return a network that has created sw1."""
    network = build_network(app, context, cli)
    await network.sync()
    return network


@pytest.fixture
async def adopted(app: Application, context: Context, cli: CommandLine) -> Network:
    """Return a network that has adopted sw1, and created its parts."""
    cli.sandbox.store.create("LabDevice", {"name": "sw1"})
    network = build_network(app, context, cli)
    network.rows["sw1"]["tags"] = []
    await network.sync()
    return network


def retire(net: Network, *others: str) -> None:
    """Remove sw1 from the source with everything that belongs to it."""
    net.delete("sw1", "ip", "c1", *others, hold=False)


def read_remains(net: Network) -> set[str]:
    return WHOLE & net.read().keys()


async def run_schedule(net: Network, **settings: Any) -> SyncStatus:
    entry = SyncSettings(
        config_file=net.write(), schedule="@daily", prune=True, deletes_need_approval=False, **settings
    )
    await run_pass(net.context, entry)
    return await get_sync(net.context, "net")


async def sync_other_source(net: Network, *switches: str) -> SyncResult:
    """Sync a source that has only switches."""
    folder = Path(net.cli.folder, "other")
    folder.mkdir(exist_ok=True)
    rows = {"devices": [{"id": name, "name": name} for name in switches]}
    mapping = [entry("LabDevice", "devices", ["name"], mapped("name"))]
    config = write_config(folder, rows, mapping, name="other", destination={"name": "infrahub"})
    return await net.app.sync(config.path, PlanOptions(prune=True))


# Adopted switches


async def test_adopted_switch_stays_whole_and_is_counted_with_its_parts(adopted: Network) -> None:
    before = adopted.read()
    retire(adopted)
    for _ in range(2):
        status = await run_schedule(adopted)
        assert adopted.read() == before
        assert (status.state, status.adopted_objects) == ("in_sync", len(WHOLE))
    assert await adopted.list_drift() == []


async def test_cable_and_address_whose_rows_lose_the_port_stay_plugged_in(adopted: Network) -> None:
    before = adopted.read()
    adopted.delete("sw1", hold=False)
    for _ in range(2):
        assert (await run_schedule(adopted)).state == "in_sync"
        assert {name: adopted.read().get(name) for name in WHOLE} == {name: before[name] for name in WHOLE}


async def test_port_that_leaves_a_listed_adopted_switch_is_pruned(adopted: Network) -> None:
    adopted.delete("sw1:1", "ip", "c1", hold=False)
    await adopted.sync()
    assert read_remains(adopted) == {"sw1"}


@pytest.mark.long
async def test_switch_that_returns_gets_the_same_parts_back(adopted: Network) -> None:
    rows, port_id = adopted.rows, adopted.find("sw1:1")
    retire(adopted)
    await adopted.sync()
    adopted.rows = rows
    status = await run_schedule(adopted)
    assert adopted.find("sw1:1") == port_id
    assert (status.state, status.adopted_objects) == ("in_sync", 0)


@pytest.mark.long
async def test_switch_that_returns_without_its_parts_loses_them(adopted: Network) -> None:
    retire(adopted)
    await adopted.sync()
    adopted.add("devices", "sw1", tags=[])
    await adopted.sync()
    assert read_remains(adopted) == {"sw1"}


@pytest.mark.long
async def test_cable_and_address_are_pruned_once_somebody_deletes_the_switch(adopted: Network) -> None:
    retire(adopted)
    await adopted.sync()
    adopted.cli.sandbox.store.delete(adopted.find("sw1"))
    status = await run_schedule(adopted)
    assert read_remains(adopted) == set()
    assert (status.state, status.adopted_objects) == ("in_sync", 0)


@pytest.mark.long
async def test_prune_adopted_deletes_the_switch_with_the_parts_that_had_stayed(adopted: Network) -> None:
    retire(adopted)
    await adopted.sync()
    await adopted.sync(replace(PRUNE, prune_adopted=True))
    assert read_remains(adopted) == set()


@pytest.mark.long
async def test_request_for_the_whole_switch_outlasts_a_pass_that_spares_it(adopted: Network) -> None:
    retire(adopted)
    request = (await run_schedule(adopted, prune_adopted=True)).waiting_run
    status = await run_schedule(adopted)
    assert (status.waiting_runs, status.adopted_objects) == ((request,), 0)
    assert read_remains(adopted) == WHOLE

    await adopted.app.approve(str(request), reason="Retired.")
    await adopted.app.wait(str(request))
    assert read_remains(adopted) == set()


@pytest.mark.long
async def test_waiting_delete_of_a_port_is_withdrawn_when_its_switch_leaves_and_is_spared(adopted: Network) -> None:
    adopted.cli.sandbox.store.update(adopted.find("sw1:1"), {"note": "Do not unplug"})
    adopted.delete("sw1:1", "ip", "c1", hold=False)
    assert (await run_schedule(adopted)).state != "in_sync"
    retire(adopted)
    assert (await run_schedule(adopted)).state == "in_sync"
    assert read_remains(adopted) == WHOLE


async def test_cable_goes_with_the_switch_at_its_other_end(adopted: Network) -> None:
    retire(adopted, "sw2")
    assert (await run_schedule(adopted)).state == "in_sync"
    assert "sw2" not in adopted.read()
    assert read_remains(adopted) == WHOLE - {CABLE}


@pytest.mark.long
async def test_new_cable_replaces_the_cable_of_a_spared_switch(adopted: Network) -> None:
    retire(adopted)
    await adopted.sync()
    adopted.add("cables", "c3", label="new", ends=["sw2:1", "sw3:1"], unmapped_ends=[])
    assert (await run_schedule(adopted)).state == "in_sync"
    assert adopted.read()["sw2:1"]["cable"] == ["new"]
    assert read_remains(adopted) == WHOLE - {CABLE}


async def test_tag_that_only_a_spared_port_uses_stays_without_a_problem(adopted: Network) -> None:
    adopted.port_links.append(mapped("role", reference="LabTag"))
    for row in adopted.rows.values():
        row["role"] = "spare" if row["name"] == "sw1:1" else None
    await adopted.sync()
    retire(adopted, "spare")
    status = await run_schedule(adopted)
    assert adopted.read()["sw1:1"]["role"] == ["spare"]
    assert (status.state, status.adopted_objects) == ("in_sync", len(WHOLE) + 1)


# Other reasons


async def test_switch_that_a_forgotten_row_refers_to_keeps_its_other_ports(net: Network) -> None:
    retire(net)
    net.add("ports", "forgotten", device="sw1")
    status = await run_schedule(net)
    assert read_remains(net) == WHOLE
    assert "LabPort 'sw1:1' stays, because it is part of LabDevice 'sw1'" in " ".join(status.warnings)

    net.delete("forgotten", hold=False)
    await net.sync()
    assert read_remains(net) == set()


@pytest.mark.long
async def test_blocked_switch_keeps_a_lag_to_which_its_delete_does_not_cascade(net: Network) -> None:
    net.extra_entries.append(entry("LabLag", "lags", ["name"], mapped("name"), mapped("device", reference="LabDevice")))
    for name in ("sw1", "sw3", "sw4"):
        net.add("lags", f"{name}:lag", device=name)
    await net.sync()
    port_id = net.cli.sandbox.store.create("LabPort", {"name": "by hand", "device": net.find("sw1")})
    retire(net)
    for _ in range(2):
        status = await run_schedule(net)
        assert net.read().keys() >= {*WHOLE, "sw1:lag"}
        assert status.problems[0].message.startswith("LabDevice 'sw1' cannot be deleted")

    net.cli.sandbox.store.delete(port_id)
    assert (await run_schedule(net)).state == "in_sync"
    assert net.read().keys().isdisjoint({*WHOLE, "sw1:lag"})


@pytest.mark.long
@pytest.mark.parametrize("keeps_rows", [False, True], ids=["rows removed", "rows unplugged"])
async def test_switch_of_another_source_stays_whole_until_both_have_dropped_it(net: Network, keeps_rows: bool) -> None:
    await sync_other_source(net, "sw1", "sw2", "sw3")
    if keeps_rows:
        net.delete("sw1", hold=False)
    else:
        retire(net)
    for _ in range(2):
        status = await run_schedule(net)
        assert read_remains(net) == WHOLE
        assert status.state == "in_sync"
    assert "which stays because source 'other' still has it" in " ".join(status.warnings)

    await sync_other_source(net, "sw2", "sw3")
    assert (await get_sync(net.context, "other")).state == "in_sync"
    assert read_remains(net) == WHOLE

    status = await run_schedule(net)
    assert read_remains(net) == ({"ip"} if keeps_rows else set())
    assert (status.state, status.warnings) == ("in_sync", ())


async def test_source_that_hands_over_a_switch_and_still_lists_its_ports_prunes_them(net: Network) -> None:
    await sync_other_source(net, "sw1")
    retire(net)
    net.add("ports", "listed", device="sw1")
    await net.sync()
    assert read_remains(net) == {"sw1"}


async def test_switch_of_an_adopted_rack_is_pruned(app: Application, context: Context, cli: CommandLine) -> None:
    site = cli.sandbox.store.create("LabSite", {"name": "ams"})
    cli.sandbox.store.create("LabRack", {"name": "r1", "site": site})
    net = build_network(app, context, cli)
    net.add_racks("sw1", lists_devices=False)
    await net.sync()
    retire(net, "r1")
    await net.sync()
    assert read_remains(net) == set()


# Documents


async def test_address_that_a_reconcile_omits_waits_with_its_switch(
    app: Application, context: Context, cli: CommandLine
) -> None:
    net = Network(app, context, cli)

    async def reconcile(*switches: str) -> SyncResult:
        entries = {
            "LabDevice": {name: {"name": name} for name in switches},
            "LabPort": {f"{name}p": {"name": f"{name}p", "device": name} for name in switches},
            "LabAddress": {f"{name}a": {"name": f"{name}a", "port": f"{name}p"} for name in switches},
        }
        operations = [{"@type": "reconcile", "object": kind, "value": value} for kind, value in entries.items()]
        path = net.cli.folder / "net.ndjson"
        path.write_text("\n".join(map(json.dumps, operations)))
        return await net.app.sync(DocumentSource(path, "git"), PlanOptions(prune=True))

    await reconcile("a", "b", "c")
    net.cli.sandbox.store.update(net.find("a"), {"note": "Do not reboot"})
    request = await reconcile("b", "c")
    assert net.read()["aa"]["port"] == ["ap"]

    await net.reject(request)
    assert (await reconcile("b", "c")).exit_code is ExitCode.DONE
    assert net.read()["aa"]["port"] == ["ap"]
