"""Rejecting a delete keeps the object, whatever had flagged the request. No approval rule applies in these tests."""

import pytest

from ledger import PlanOptions
from ledger.app.sync.status import get_sync
from tests.support.harness.keeps import read_state
from tests.support.harness.network import CABLE, PRUNE, Network, cli, get_request, net

__all__ = ["cli", "net"]

NO_PRUNE = PlanOptions(continue_on_error=True)
WAIVING = PlanOptions(prune=True, continue_on_error=True, allow_rowcount_drop=True)


@pytest.fixture(autouse=True)
async def rack(net: Network) -> None:
    net.add_racks("sw3", "sw4", lists_devices=False)
    net.add("racks", "r3", site="ams", devices=[])
    for name in ("sw1", "sw2", "sw5"):
        net.rows[name]["rack"] = "r2"
    await net.sync()


async def truncate(net: Network, *only: str) -> str:
    """Drop three of the five switches, and reject the request. sw3 and sw4 go with their rack."""
    net.delete("sw3", "sw4", "sw5", "r1", hold=False)
    result = await net.sync()
    await net.reject(result, *only)
    return get_request(result)


async def list_waiting(net: Network) -> list[tuple[set[str], set[str]]]:
    """Return the deleted objects and the causes of each waiting request, oldest first."""
    ledger = await net.context.get_ledger()
    requests: list[tuple[set[str], set[str]]] = []
    for run_id in (await get_sync(net.context, "net")).waiting_runs:
        run = await net.app.get_run(run_id)
        plan = await ledger.plans.read(run.binding_id, run_id)
        assert run.approval is not None
        names = {item.values["name"] for change in plan.content.changes for item in change.cascade}
        requests.append((names, set(run.approval.causes)))
    return requests


async def approve_oldest(net: Network) -> None:
    run_id = (await get_sync(net.context, "net")).waiting_runs[0]
    await net.app.approve(run_id, reason="Checked.")
    await net.app.wait(run_id)


@pytest.mark.long
@pytest.mark.parametrize("options", [PRUNE, NO_PRUNE, WAIVING], ids=["prune", "no prune", "waiver"])
async def test_rest_of_a_mass_delete_needs_a_confirmation_although_it_is_small(
    net: Network, options: PlanOptions
) -> None:
    await truncate(net, "sw3")
    await approve_oldest(net)
    for each in (options, options, PRUNE):
        await net.sync(each)
    assert await list_waiting(net) == [({"sw4", "sw4:1"}, {"undecided_delete"})]
    await approve_oldest(net)
    await net.sync()
    assert {"sw3", "sw4", "sw5", "r1"} & net.read().keys() == {"sw3", "r1"}
    assert await read_state(net) == ("in_sync", 3)


@pytest.mark.long
async def test_rest_of_a_mass_delete_still_waits_when_the_kept_switch_returns(net: Network) -> None:
    rows = net.rows
    await truncate(net, "sw3")
    nodes = net.read()
    net.rows |= {name: rows[name] for name in ("sw3", "sw3:1", "r1")}
    for _ in range(2):
        await net.sync()
    assert net.read().keys() == nodes.keys()

    net.rows = rows
    await net.sync()
    assert await read_state(net) == ("in_sync", 0)
    assert net.read() == nodes


@pytest.mark.long
async def test_rejected_rest_of_a_mass_delete_needs_no_attention(net: Network) -> None:
    await truncate(net, "sw3")
    await approve_oldest(net)
    await net.reject(await net.sync())
    await net.sync()
    assert await read_state(net) == ("in_sync", 5)


@pytest.mark.long
@pytest.mark.parametrize("options", [PRUNE, NO_PRUNE, WAIVING], ids=["prune", "no prune", "waiver"])
async def test_whole_mass_delete_needs_attention_until_the_export_is_repaired(
    net: Network, options: PlanOptions
) -> None:
    rows, nodes = net.rows, net.read()
    run_id = await truncate(net)
    assert (await read_state(net))[0] == "rejected"
    for _ in range(2):
        await net.sync(options)
        assert (await read_state(net))[0] == "rejected"
    assert net.read().keys() == nodes.keys()

    net.rows = rows
    await net.sync(options)
    approval = (await net.app.get_run(run_id)).approval
    assert approval is not None
    assert approval.state == "withdrawn"
    assert await read_state(net) == ("in_sync", 0)
    assert net.read() == nodes


@pytest.mark.long
@pytest.mark.parametrize("first", [PRUNE, NO_PRUNE], ids=["prune", "no prune"])
async def test_port_that_does_not_return_with_a_mass_delete_needs_a_confirmation(
    net: Network, first: PlanOptions
) -> None:
    rows = net.rows
    await truncate(net)
    net.rows = rows
    net.delete("sw3:1", hold=False)
    for options in (first, PRUNE, PRUNE):
        await net.sync(options)
    assert await list_waiting(net) == [({"sw3:1"}, {"undecided_delete"})]


@pytest.mark.long
@pytest.mark.parametrize("only", [(), ("sw3",)], ids=["whole request", "by name"])
async def test_creates_of_a_wrong_export_are_not_applied(net: Network, only: tuple[str, ...]) -> None:
    rows, nodes = dict(net.rows), net.read()
    for name in ("x1", "x2", "x3"):
        net.add("devices", name, tags=[], ports=[])
    await truncate(net, *only)
    for _ in range(2):
        await net.sync()
    assert net.read().keys() == nodes.keys()

    net.rows = rows
    await net.sync()
    assert await read_state(net) == ("in_sync", 0)
    assert net.read() == nodes


@pytest.mark.long
async def test_delete_that_was_rejected_with_lost_values_is_kept_when_the_values_return(net: Network) -> None:
    def set_notes(note: str | None) -> None:
        for name in ("sw1", "sw2", "sw3", "sw4", "sw5"):
            net.rows[name]["note"] = note

    set_notes("in service")
    await net.sync()
    set_notes(None)
    net.cli.sandbox.store.update(net.find("spare"), {"note": "typed"}, branch="main")  # So that its delete waits.
    net.delete("spare", hold=False)
    await net.reject(await net.sync())
    await net.sync()
    assert await read_state(net) == ("rejected", 1)

    set_notes("in service")
    await net.sync()
    assert await read_state(net) == ("in_sync", 1)


@pytest.mark.long
@pytest.mark.parametrize("only", [(), ("sw3",)], ids=["whole request", "by name"])
async def test_rejected_mass_delete_is_a_keep_in_the_history(net: Network, only: tuple[str, ...]) -> None:
    run_id = await truncate(net, *only)
    await net.sync()
    [history] = await net.app.history(net.find("sw3"))
    _, kept_objects = await read_state(net)
    assert [keep.run_id for keep in history.keeps] == [run_id]
    assert kept_objects == (3 if only else 7)


@pytest.mark.long
@pytest.mark.parametrize("only", [(), ("sw5",)], ids=["whole request", "by name"])
async def test_port_of_a_rejected_release_stays_when_only_its_switch_returns(
    net: Network, only: tuple[str, ...]
) -> None:
    net.config["prune_after"] = "1h"
    rows = net.rows
    net.delete("sw3", "sw4", "sw5", hold=False)
    await net.reject(await net.sync(), *only)

    net.rows = rows
    net.delete("sw5:1", hold=False)
    await net.sync()
    del net.config["prune_after"]  # Every grace period is over.
    await net.sync()
    assert "sw5:1" in net.read()


async def test_change_that_depends_on_a_rejected_release_names_the_released_object(net: Network) -> None:
    net.config["prune_after"] = "1h"
    net.delete("sw1", "sw3", "sw4", "ip", hold=False)
    await net.reject(await net.sync())
    net.delete("c1", hold=False)
    output = net.cli.expect(0, "plan", "--prune", "--detail", "--config-file", str(net.write()))
    assert "depends on a change to LabPort 'sw1:1'" in " ".join(output.split())


@pytest.mark.long
@pytest.mark.parametrize("only", [(), ("sw1",)], ids=["whole request", "by name"])
async def test_cable_of_a_rejected_release_stays_when_only_its_ports_return(
    net: Network, only: tuple[str, ...]
) -> None:
    net.config["prune_after"] = "1h"
    rows = net.rows
    net.delete("sw1", "sw3", "sw4", "ip", "c1", hold=False)  # One of two cables is no mass loss.
    await net.reject(await net.sync(), *only)

    net.rows = rows
    net.delete("c1", hold=False)
    await net.sync()
    del net.config["prune_after"]  # Every grace period is over.
    await net.sync()
    assert CABLE in net.read()
