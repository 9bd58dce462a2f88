"""A prune of at least five objects and over a tenth of a kind is a mass delete."""

import pytest

from ledger import Application, PlanOptions
from ledger.app.context import Context
from ledger.app.sync.passes import SyncResult
from ledger.app.sync.status import get_sync
from ledger.core.exit_codes import ExitCode
from tests.support.harness.cli import CommandLine
from tests.support.harness.network import Network, cli
from tests.support.ledgers.clock import LedgerClock

__all__ = ["cli"]


@pytest.fixture
def net(app: Application, context: Context, cli: CommandLine) -> Network:
    network = Network(app, context, cli)
    network.rows = {}
    return network


def export(net: Network, count: int) -> None:
    """Give the source the first ``count`` switches, each with a port."""
    net.rows = {}
    for number in range(1, count + 1):
        net.add("devices", f"sw{number}", tags=[])
        net.add("ports", f"sw{number}:1", device=f"sw{number}")


async def sync(net: Network, count: int, *only: str) -> SyncResult:
    export(net, count)
    return await net.sync(PlanOptions(prune=True, only=only))


def count_switches(net: Network) -> int:
    return net.cli.sandbox.store.count("LabDevice")


def list_reasons(result: SyncResult) -> list[str]:
    return [hold.reason for part in result.plan.parts for hold in part.holds]


@pytest.mark.parametrize(("total", "pruned", "is_held"), [(10, 4, False), (50, 5, False), (49, 5, True)])
async def test_prune_waits_from_five_objects_and_above_a_tenth(
    net: Network, total: int, pruned: int, is_held: bool
) -> None:
    await sync(net, total)
    await sync(net, total - pruned)
    assert count_switches(net) == (total if is_held else total - pruned)


@pytest.mark.long
async def test_new_objects_of_a_cut_off_export_do_not_wait(net: Network) -> None:
    await sync(net, 20)
    export(net, 10)
    net.add("devices", "fw1", tags=[])
    assert list_reasons(await net.sync()) == ["10 of 20 LabDevice objects are missing from the source"]
    assert "fw1" in net.read()


@pytest.mark.long
async def test_option_waives_the_question(net: Network) -> None:
    await sync(net, 20)
    export(net, 14)
    await net.sync(PlanOptions(prune=True, allow_rowcount_drop=True))
    assert count_switches(net) == 14


@pytest.mark.long
async def test_one_switch_is_retired_with_its_ports_cables_and_addresses(net: Network) -> None:
    export(net, 2)
    for number in range(2, 8):
        for switch in ("sw1", "sw2"):
            net.add("ports", f"{switch}:{number}", device=switch)
            net.add("addresses", f"ip-{switch}-{number}", port=f"{switch}:{number}")
            net.add("cables", f"c-{switch}-{number}", label="", ends=[f"{switch}:{number}"], unmapped_ends=[])
    await net.sync()
    net.rows = {name: row for name, row in net.rows.items() if "sw2" not in name}
    assert not list_reasons(await net.sync())
    assert not [name for name in net.read() if "sw2" in name]


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_cables_count_unless_others_replace_them(net: Network, is_replaced: bool) -> None:
    export(net, 12)
    for number in range(1, 13):
        net.add("cables", f"c{number}", label=f"c{number}", ends=[f"sw{number}:1"], unmapped_ends=[])
    await net.sync()
    for number in range(1, 6):
        del net.rows[f"c{number}"]
        if is_replaced:
            net.add("cables", f"new{number}", label=f"new{number}", ends=[f"sw{number}:1"], unmapped_ends=[])
    await net.sync()
    assert ("c1" not in net.read()) is is_replaced


async def test_switches_count_although_their_rack_goes_with_them(net: Network) -> None:
    export(net, 20)
    gone = [f"sw{number}" for number in range(1, 6)]
    net.add_racks(*gone, lists_devices=False)
    for row in net.rows.values():
        row.setdefault("rack", None)
    await net.sync()
    net.delete("r1", *gone, hold=False)
    await net.sync()
    assert count_switches(net) == 20


async def test_approval_rule_does_not_hide_the_mass_delete(net: Network) -> None:
    net.cli.declare("require_approval = { deletes = true }")
    export(net, 24)
    net.run_command(ExitCode.DONE)
    export(net, 16)
    net.run_command(ExitCode.APPROVAL_MISSING)
    [request] = (await get_sync(net.context, "net")).waiting_runs
    run = await net.app.get_run(request)
    assert run.approval is not None
    assert run.approval.causes == {"approval_rule", "mass_delete"}


@pytest.mark.long
@pytest.mark.parametrize(("total", "first", "second"), [(24, 17, 16), (5, 2, 1)], ids=["tenth", "half"])
async def test_rejected_mass_delete_counts_towards_the_next_prune(
    net: Network, total: int, first: int, second: int
) -> None:
    await sync(net, total)
    await net.reject(await sync(net, first))
    await sync(net, second)
    assert count_switches(net) == total


async def test_rejecting_a_selected_part_does_not_free_the_rest(net: Network) -> None:
    await sync(net, 24)
    await net.reject(await sync(net, 19, "sw20"))
    await sync(net, 19)
    assert count_switches(net) == 24


@pytest.mark.long
async def test_rejected_objects_stop_counting_when_they_return(net: Network) -> None:
    await sync(net, 24)
    await net.reject(await sync(net, 17))
    await sync(net, 24)
    await sync(net, 23)
    assert count_switches(net) == 23


# With a grace period


@pytest.fixture
async def clock(net: Network, monkeypatch: pytest.MonkeyPatch) -> LedgerClock:
    """Return the ledger's clock, after a sync of 24 switches with a grace period of a week."""
    clock = LedgerClock(monkeypatch)
    net.config["prune_after"] = "7d"
    await sync(net, 24)
    return clock


@pytest.mark.long
async def test_cut_off_export_is_asked_about_when_its_deletes_are_due(net: Network, clock: LedgerClock) -> None:
    assert not list_reasons(await sync(net, 16))
    clock.advance(days=8)
    assert list_reasons(await sync(net, 16)) == ["8 of 24 LabDevice objects are missing from the source"]
    assert count_switches(net) == 24


@pytest.mark.long
async def test_routine_retirements_do_not_add_up_in_their_grace_periods(net: Network, clock: LedgerClock) -> None:
    for count in (22, 20, 18, 18, 18, 18):
        assert not list_reasons(await sync(net, count))
        clock.advance(days=3)
    assert count_switches(net) == 18


@pytest.mark.long
async def test_rejected_mass_release_counts_towards_the_next_prune(net: Network, clock: LedgerClock) -> None:
    await net.reject(await sync(net, 10))
    await sync(net, 9)
    clock.advance(days=8)
    await sync(net, 9)
    assert count_switches(net) == 24
