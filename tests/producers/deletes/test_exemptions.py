"""Some kinds may be deleted without an approval, but a device whose own delete is undecided stays whole."""

from collections.abc import AsyncIterator

import pytest
from pydantic import SecretStr

from ledger import Application, PlanOptions
from ledger.app.context import Context
from ledger.app.reports.audit import verify
from ledger.app.settings import SyncSettings, load_settings
from ledger.app.sync.passes import SyncResult
from ledger.app.sync.schedules import declare_sync
from ledger.app.tokens import Role, create_token
from ledger.database.errors import DecisionForbiddenError
from ledger.events.commit import Policy
from ledger.plan import read_saved_plan
from tests.support.harness.cli import CommandLine
from tests.support.harness.network import CABLE, PRUNE, Network, cli, get_request
from tests.support.ledgers.clock import LedgerClock
from tests.support.plans.planning import mapped

__all__ = ["cli"]
pytestmark = pytest.mark.slow

OLD, NEW = "sw3:1 <-> sw4:1", "sw3:1 <-> sw5:1"


@pytest.fixture
async def net(context: Context, cli: CommandLine) -> AsyncIterator[Network]:
    """Yield a network whose cables and addresses are exempt. It also has the cable c3, and enough for no mass loss."""
    cli.declare('require_approval = { deletes = { except = ["LabCable", "LabAddress"] } }')
    async with Context.open(load_settings()) as declared:
        network = Network(Application(declared), declared, cli)
        network.add("cables", "c3", label="", ends=["sw3:1", "sw4:1"], unmapped_ends=[])
        network.add("cables", "c4", label="spare cable", ends=[], unmapped_ends=[])
        network.add("addresses", "ip2", port=None)
        await network.sync()
        yield network


async def create_approver(net: Network, result: SyncResult) -> SecretStr:
    return SecretStr((await create_token(net.context, f"approver-{get_request(result)[-8:]}", Role.APPROVER)).text)


async def approve(net: Network, result: SyncResult) -> None:
    await net.app.approve(get_request(result), reason="Checked.", token=await create_approver(net, result))
    await net.app.wait(get_request(result))


async def reject(net: Network, result: SyncResult, *only: str) -> None:
    await net.app.reject(get_request(result), reason="A mistake.", only=only, token=await create_approver(net, result))


def repatch(net: Network) -> None:
    net.delete("c3", hold=False)
    net.add("cables", "c5", label="", ends=["sw3:1", "sw5:1"], unmapped_ends=[])


def is_whole(net: Network) -> bool:
    """Return whether sw1 still has its port, and that has its cable and its address."""
    nodes = net.read()
    return nodes.get(CABLE, {}).get("ends") == ["sw1:1", "sw2:1"] and nodes.get("ip", {}).get("port") == ["sw1:1"]


@pytest.mark.long
@pytest.mark.parametrize("is_rejected", [False, True])
async def test_repatch_needs_nobody_while_a_deleted_switch_stays_whole(net: Network, is_rejected: bool) -> None:
    schedule = SyncSettings(name="nightly-net", config_file=net.write(), schedule="@daily", prune=True)
    await declare_sync(net.context, schedule)
    net.delete("sw1", "c1", "ip", hold=False)
    request = await net.sync()
    if is_rejected:
        await reject(net, request)

    repatch(net)
    await net.sync()
    assert net.read().keys() & {OLD, NEW} == {NEW}
    assert is_whole(net)

    if not is_rejected:
        await approve(net, request)
        assert {"sw1", CABLE, "ip"}.isdisjoint(net.read())
    assert all(report.is_intact for report in (await verify(net.context, log_only=True)).reports)


@pytest.mark.long
@pytest.mark.parametrize("fate", ["waiting", "rejected", "picked out"])
async def test_cable_and_address_that_are_dropped_later_share_the_fate_of_their_switch(net: Network, fate: str) -> None:
    net.delete("sw1", hold=False)
    request = await net.sync()
    if fate != "waiting":
        await reject(net, request, *(["sw1"] if fate == "picked out" else []))

    net.delete("c1", "ip", hold=False)
    for options in (PRUNE, PlanOptions(), PlanOptions(prune=True, only=("LabCable", "LabAddress"))):
        await net.sync(options)
        assert is_whole(net)


async def give_role_to_cabled_port(net: Network) -> None:
    """Link sw3:1 to the tag ``new``. If that tag is deleted, the port's update waits with the delete."""
    net.port_links.append(mapped("role", reference="LabTag"))
    net.rows["sw3:1"]["role"] = "new"
    await net.sync()


async def test_port_does_not_claim_the_cable_that_is_deleted_while_its_update_is_held(net: Network) -> None:
    await give_role_to_cabled_port(net)
    cable_id = net.find(OLD)
    net.delete("new", "c3", hold=False)

    request = await net.sync()
    await approve(net, request)

    assert request.plan.held is not None
    claims = [change.claim for change in read_saved_plan(request.plan.held.run_dir).claims if change.claim]
    assert [claim.identity for claim in claims] == [{"name": "sw3:1"}]
    assert cable_id not in claims[0].list_peers()
    assert await net.list_drift() == []


async def test_deleted_cable_is_no_drift_although_the_rest_of_an_older_request_claims_it(net: Network) -> None:
    await give_role_to_cabled_port(net)
    net.delete("new", "spare", hold=False)
    request = await net.sync()
    net.delete("c3", hold=False)
    await net.sync()
    token = await create_approver(net, request)

    rejected = await net.app.reject(get_request(request), reason="It stays.", only=["spare"], token=token)
    await net.app.approve(rejected.remainder, reason="Checked.", token=token)
    await net.app.wait(rejected.remainder)

    assert net.read().keys().isdisjoint(["new", OLD])
    assert await net.list_drift() == []


async def test_invalid_rows_do_not_free_the_cable_of_a_waiting_switch(net: Network) -> None:
    net.delete("sw1", "c1", "ip", hold=False)
    await net.sync()
    net.add("devices", "nameless switch", tags=[])
    net.add("ports", "nameless port", device="sw2")
    net.rows["nameless switch"]["name"] = net.rows["nameless port"]["name"] = None
    await net.sync()

    assert is_whole(net)


async def test_replaced_cable_of_a_switch_in_its_grace_period_needs_an_approver(net: Network) -> None:
    net.config["prune_after"] = "7d"
    net.delete("sw1", "c1", "ip", hold=False)
    net.add("cables", "c6", label="", ends=["sw2:1"], unmapped_ends=["panel"])
    repatch(net)
    request = await net.sync()
    assert is_whole(net)
    assert NEW in net.read()

    with pytest.raises(DecisionForbiddenError):
        await net.app.approve(get_request(request), reason="It is only a cable.")
    await reject(net, request)
    await net.sync()
    assert is_whole(net)


@pytest.mark.long
@pytest.mark.parametrize("days_ahead", [0, 2])
async def test_switch_is_whole_when_its_grace_period_ends(
    net: Network, monkeypatch: pytest.MonkeyPatch, days_ahead: int
) -> None:
    clock = LedgerClock(monkeypatch)
    net.config["prune_after"] = "7d"
    net.delete("c1", "ip", hold=False)
    if days_ahead:
        await net.sync()
        clock.advance(days=days_ahead)
    net.delete("sw1", hold=False)
    await net.sync()

    for _ in range(2):
        clock.advance(days=6)
        await net.sync()
        assert is_whole(net)


async def test_cable_stays_kept_when_its_switch_returns_without_it(net: Network) -> None:
    net.delete("c1", hold=False)
    rows = net.rows
    net.delete("sw1", hold=False)
    await reject(net, await net.sync())

    net.rows = rows
    for _ in range(2):
        assert (await net.sync()).held_run is None
    assert net.read()["sw1:1"]["cable"] == [CABLE]


@pytest.mark.long
async def test_cable_of_a_rejected_mass_delete_stays_when_its_switch_returns_without_it(net: Network) -> None:
    net.delete("c1", hold=False)
    rows = net.rows
    net.delete("sw1", "sw2", "sw5", hold=False)
    await reject(net, await net.sync())

    net.rows = rows
    for _ in range(2):
        assert (await net.sync()).held_run is None
    assert net.read()["sw1:1"]["cable"] == [CABLE]


@pytest.mark.long
async def test_proposal_has_the_repatch_and_nothing_of_a_deleted_switch(net: Network) -> None:
    proposals = net.cli.sandbox.store.proposed_changes
    net.delete("sw1", "c1", "ip", hold=False)
    repatch(net)
    request = await net.app.sync(net.write(), PRUNE, policy=Policy(deliver="proposed_change"))
    proposals.merge(proposals.items[-1].id)
    assert net.read().keys() & {OLD, NEW} == {NEW}

    await reject(net, request)
    await net.app.sync(net.write(), PRUNE, policy=Policy(deliver="proposed_change"))
    assert len(proposals.items) == 1
    assert is_whole(net)
