"""Rejecting a delete keeps the listed objects, and no others. A rejected mass delete also needs attention."""

import html
from contextlib import suppress
from dataclasses import replace

import pytest
from pydantic import SecretStr

from ledger import Application
from ledger.app.context import Context
from ledger.app.runs.rejections import Reopening
from ledger.app.settings import load_settings
from ledger.app.sync.status import get_sync
from ledger.app.tokens import Role
from ledger.audit.history.object_history import list_histories
from ledger.core.errors import ErrorGroup
from ledger.events.run_state import RunState
from ledger.plan.changes import PlanContent
from ledger.plan.holds import Hold
from producers.planner.triage.earlier_changes import EarlierChanges
from tests.support.harness.keeps import drop_and_reject, net, policy, read_state, token
from tests.support.harness.network import CABLE, POWER, PRUNE, Network, cli, get_request
from tests.support.plans.planning import mapped
from tests.support.plans.sandbox_schema import attribute
from tests.support.web.api import served
from tests.support.web.visitors import visitor

__all__ = ["cli", "net", "policy", "token"]

EXEMPT_PARTS = ['require_approval = { deletes = { except = ["LabAddress", "LabCable"] } }']
ONLY_MORE_THAN = ["require_approval = { more_than = 30 }"]
RECORD_RELATIONS = "producers.planner.order.dependencies.record_relations"


async def read_request(net: Network, run_id: str) -> tuple[set[str], Hold | None]:
    """Return the names of the objects that a request deletes, and its hold about kept objects."""
    ledger = await net.context.get_ledger()
    run = await net.app.get_run(run_id)
    plan = await ledger.plans.read(run.binding_id, run_id)
    names = {item.values["name"] for change in plan.content.changes for item in change.cascade}
    assert run.approval is not None
    assert run.approval.request.needs_approver
    return names, next((hold for hold in run.approval.request.holds if hold.kept_by), None)


async def approve(net: Network, token: SecretStr, run_id: str) -> set[str]:
    """Approve a request, and return the names of the objects that are gone after the next pass."""
    before = net.read()
    await net.app.approve(run_id, reason="Gone now.", token=token)
    assert (await net.app.wait(run_id)).state is RunState.APPLIED
    await net.sync()
    return before.keys() - net.read().keys()


@pytest.mark.long
async def test_kept_object_is_in_sync_until_the_request_is_reopened(net: Network, token: SecretStr) -> None:
    run_id = await drop_and_reject(net, token, "spare")
    assert await read_state(net) == ("in_sync", 1)
    assert (await net.sync()).plan.dispositions == {"left_alone": 1}
    status = await get_sync(net.context, "net")
    assert (status.state, status.kept_by_run, status.kept_edits, status.concerns) == ("in_sync", {run_id: 1}, 0, [])

    net.rows["sw2"]["note"] = "applied without a pass"
    plan = await net.app.plan(net.write(), PRUNE)
    await net.app.apply(plan.run, expected_checksum=plan.plan_checksum)
    assert await read_state(net) == ("in_sync", 1)

    await net.app.reopen(run_id, reason="Gone now.", token=token)
    assert await read_state(net) == ("pending", 0)
    await net.sync()
    assert await read_state(net) == ("waiting", 0)


@pytest.mark.parametrize("only", [(), ("spare",)], ids=["whole request", "picked out"])
async def test_object_is_kept_while_a_suspected_rename_waits_in_another_request(
    net: Network, token: SecretStr, only: tuple[str, ...]
) -> None:
    net.config["track_renames"] = False
    await net.sync()
    net.rows["ip2"]["name"] = "IP2"
    net.delete("spare", hold=False)
    [delete_request] = (await net.sync()).other_requests
    await net.app.reject(delete_request.run_id, reason="It is still there.", token=token, only=only)
    state, _ = await read_state(net)
    assert state == "waiting"

    net.rows["ip2"]["name"] = "ip2"
    await net.sync()
    assert await read_state(net) == ("in_sync", 1)


@pytest.mark.parametrize("names", [("new", "spare"), ("spare", "sw5", "ip2", "c2")], ids=["mass delete", "max_deletes"])
async def test_doubted_deletes_are_kept_and_need_attention(
    net: Network, token: SecretStr, names: tuple[str, ...]
) -> None:
    await drop_and_reject(net, token, *names)
    before = await read_state(net)
    assert set((await net.sync()).plan.dispositions) == {"left_alone"}
    assert before[0] == "rejected"
    assert await read_state(net) == ("rejected", len(names) + names.count("sw5"))


@pytest.mark.long
async def test_cable_end_that_a_kept_switch_keeps_out_is_rejected(net: Network, token: SecretStr) -> None:
    net.delete("sw2", hold=False)
    await drop_and_reject(net, token, "sw1")
    net.rows["c1"]["ends"] = ["sw3:1"]
    assert (await net.sync()).plan.dispositions["rejected"] == 1
    assert await read_state(net) == ("rejected", 4)


# Later removals


@pytest.mark.long
@pytest.mark.parametrize("only", [(), ("sw1",)], ids=["whole request", "picked out"])
async def test_exempt_address_of_a_kept_switch_is_asked_about_and_can_be_kept_too(
    net: Network, token: SecretStr, only: tuple[str, ...]
) -> None:
    rows, nodes = net.rows, net.read()
    await drop_and_reject(net, token, "sw1", only=only)
    names, hold = await read_request(net, await drop_and_reject(net, token, "ip"))
    assert names == {"ip"}
    assert hold is not None
    assert set((await net.sync()).plan.dispositions) == {"left_alone"}
    assert await read_state(net) == ("in_sync", 3)  # The switch, its port and its address.
    assert net.read() == nodes

    net.rows = rows
    await net.sync()
    assert await read_state(net) == ("in_sync", 0)


@pytest.mark.long
async def test_switch_of_a_kept_port_is_asked_about_until_it_is_deleted(net: Network, token: SecretStr) -> None:
    await drop_and_reject(net, token, "sw3:1")
    rows = net.rows
    net.delete("sw3", hold=False)
    names, hold = await read_request(net, get_request(await net.sync()))
    assert names == {"sw3", "sw3:1"}
    assert hold is not None
    assert hold.kept_by == "grace"
    assert "LabPort 'sw3:1' is a part of LabDevice 'sw3', which has left the source" in hold.reason
    assert await read_state(net) == ("waiting", 0)

    net.rows = rows  # Withdrawing the new request leaves the earlier decision in force.
    await net.sync()
    assert await read_state(net) == ("in_sync", 1)

    net.delete("sw3", hold=False)
    assert await approve(net, token, get_request(await net.sync())) == {"sw3", "sw3:1"}
    assert await read_state(net) == ("in_sync", 0)


@pytest.mark.long
@pytest.mark.parametrize("only", [(), ("sw1",)], ids=["whole request", "picked out"])
async def test_neighbour_of_a_kept_switch_takes_only_the_cable_along(
    net: Network, token: SecretStr, only: tuple[str, ...]
) -> None:
    await drop_and_reject(net, token, "sw1", "c1", "ip", only=only)
    await net.sync()
    assert await read_state(net) == ("in_sync", 4)

    net.delete("sw2", hold=False)
    run_id = get_request(await net.sync())
    assert get_request(await net.sync()) == run_id
    labels = (await net.app.get_run(run_id)).request_labels
    assert ("grace" in labels.title, "grace" in labels.approve) == (True, True)
    assert await approve(net, token, run_id) == {"sw2", "sw2:1", CABLE}
    assert await read_state(net) == ("in_sync", 3)


@pytest.mark.long
async def test_tag_of_a_kept_switch_takes_the_switch_along_also_in_a_remainder(net: Network, token: SecretStr) -> None:
    net.rows["sw3"]["tags"] = ["new"]
    await net.sync()
    await drop_and_reject(net, token, "sw3")
    net.delete("new", "sw4", hold=False)
    request = get_request(await net.sync())
    remainder = (await net.app.reject(request, reason="Still there.", token=token, only=["sw4"])).remainder
    assert remainder is not None
    names, hold = await read_request(net, remainder)
    assert names == {"new", "sw3", "sw3:1"}
    assert hold is not None
    assert "LabDevice 'sw3' uses LabTag 'new', which has left the source" in hold.reason

    await net.app.reject(remainder, reason="Still there.", token=token)
    await net.sync()
    assert await read_state(net) == ("in_sync", 5)


@pytest.mark.long
async def test_site_of_a_kept_rack_is_asked_about_after_its_grace_period_too(net: Network, token: SecretStr) -> None:
    net.add_racks(lists_devices=False)
    for site in ("fra", "lon"):  # So that nothing is a mass delete.
        net.add("sites", site)
        net.add("racks", f"{site}-r1", site=site, devices=[])
    await net.sync()
    await drop_and_reject(net, token, "r2")

    net.config["prune_after"] = "1h"
    net.delete("ams", "r1", hold=False)
    await net.sync()
    assert (await get_sync(net.context, "net")).grace.count == 3

    del net.config["prune_after"]
    names, hold = await read_request(net, await drop_and_reject(net, token))
    assert (names, hold is not None) == ({"ams", "r1", "r2"}, True)
    await net.sync()
    assert await read_state(net) == ("in_sync", 3)


@pytest.mark.long
async def test_object_that_was_kept_with_a_named_switch_is_asked_about_after_it_has_returned(
    net: Network, token: SecretStr
) -> None:
    net.add_racks("sw3", lists_devices=False)
    await net.sync()
    rack = net.rows["r1"]
    await drop_and_reject(net, token, "sw3", "r1", only=("sw3",))
    net.rows["r1"] = rack | {"devices": []}
    await net.sync()
    assert await read_state(net) == ("in_sync", 2)

    net.delete("r1", hold=False)
    names, _ = await read_request(net, get_request(await net.sync()))
    assert names == {"r1", "sw3", "sw3:1"}


async def test_switch_that_returns_without_its_address_is_no_longer_protected(net: Network, token: SecretStr) -> None:
    rows = net.rows
    await drop_and_reject(net, token, "sw1")
    net.rows = rows
    net.delete("ip", hold=False)
    assert (await net.sync()).held_run is None
    assert "ip" not in net.read()


@pytest.mark.long
async def test_removal_that_needs_a_rejected_mass_delete_asks_an_approver(net: Network, token: SecretStr) -> None:
    await drop_and_reject(net, token, "spare")
    await drop_and_reject(net, token, "sw3", "sw4", "sw5")
    net.delete("old", hold=False)
    run_id = get_request(await net.sync())
    names, hold = await read_request(net, run_id)
    assert names >= {"old", "sw3"}
    assert hold is not None
    assert hold.kept_by == "grace"
    approval = (await net.app.get_run(run_id)).approval
    assert approval is not None
    assert "mass_delete" in approval.causes


@pytest.mark.long
async def test_rejected_mass_delete_of_a_kept_cable_ends_when_the_export_is_repaired(
    net: Network, token: SecretStr
) -> None:
    await drop_and_reject(net, token, "sw1", "c1", "ip")
    rows = net.rows
    await drop_and_reject(net, token, "sw2", "sw3", "sw4", "sw5")
    net.rows = rows
    await net.sync()
    assert await read_state(net) == ("in_sync", 4)

    net.delete("sw2", hold=False)
    assert await approve(net, token, get_request(await net.sync())) == {"sw2", "sw2:1", CABLE}
    assert await read_state(net) == ("in_sync", 3)


async def test_switch_of_a_kept_port_is_renamed_without_a_question(net: Network, token: SecretStr) -> None:
    net.port_key = ["device", "name"]
    await net.sync()
    await drop_and_reject(net, token, "sw3:1")
    net.rows["sw3"]["name"] = "core3"
    assert (await net.sync()).held_run is None
    assert "core3" in net.read()


@pytest.mark.parametrize(("kept", "dropped"), [("sw3:1", "sw3"), ("sw1", "ip")], ids=["cascade", "part"])
async def test_writer_asks_an_approver_although_the_plan_ignores_a_kept_object(
    net: Network, token: SecretStr, monkeypatch: pytest.MonkeyPatch, kept: str, dropped: str
) -> None:
    rows = net.rows
    await drop_and_reject(net, token, kept)
    nodes = net.read()
    net.rows = rows  # The plan then has no other delete.
    net.delete(dropped, hold=False)
    monkeypatch.setattr("producers.planner.decisions.Decisions.list_forbidden_changes", lambda _: [])
    monkeypatch.setattr("producers.planner.triage.division.collect_earlier_changes", lambda _: EarlierChanges())
    await net.sync()
    [run_id] = (await get_sync(net.context, "net")).waiting_runs
    _, hold = await read_request(net, run_id)
    assert hold is not None
    assert net.read() == nodes


# Renames in the same request


@pytest.mark.long
async def test_keeping_an_object_leaves_a_swap_of_names_waiting(net: Network, token: SecretStr) -> None:
    net.rows["ip"]["name"], net.rows["ip2"]["name"] = "ip2", "ip"
    net.delete("sw5", hold=False)
    nodes = net.read()
    request = get_request(await net.sync())
    assert "keep waiting" in (await net.app.get_run(request)).request_labels.reject
    remainder = (await net.app.reject(request, reason="Still there.", token=token)).remainder
    assert remainder is not None
    await net.sync()
    status = await get_sync(net.context, "net")
    assert (status.waiting_runs, status.kept_objects, net.read()) == ((remainder,), 2, nodes)

    assert "by key" in (await net.app.get_run(remainder)).request_labels.reject
    address_id = net.find("ip")
    assert (await net.app.reject(remainder, reason="The ids are wrong.", token=token)).remainder is None
    await net.sync()
    assert (net.find("ip"), net.read()["ip"]["port"]) == (address_id, [])
    await net.sync()
    assert await read_state(net) == ("in_sync", 2)


async def test_keeping_the_neighbour_of_a_swapped_switch_leaves_the_swap_waiting(
    net: Network, token: SecretStr
) -> None:
    net.port_key = ["device", "name"]  # The claim on the far port of the cable then depends on the rename.
    net.port_links = [mapped("device", reference="LabDevice") | {"reference_by": "id"}]
    net.add("cables", "c3", label="spare", ends=[], unmapped_ends=[])
    await net.sync()
    net.rows["sw2"]["name"], net.rows["sw3"]["name"] = "sw3", "sw2"
    nodes = net.read()
    await drop_and_reject(net, token, "sw1", "c1", "ip")
    await net.sync()
    assert await read_state(net) == ("waiting", 4)
    assert net.read() == nodes


# Writes that need a kept object


@pytest.mark.long
@pytest.mark.parametrize("only", [(), (CABLE,)], ids=["whole request", "picked out"])
@pytest.mark.parametrize("action", ["create", "update"])
async def test_write_that_needs_the_place_of_a_kept_cable_is_asked_about_once(
    net: Network, token: SecretStr, action: str, only: tuple[str, ...]
) -> None:
    await drop_and_reject(net, token, "sw1", "c1", "ip")
    if action == "update":
        net.add("cables", "c9", label="repatched", ends=["sw3:1"], unmapped_ends=[])
        await net.sync()
    net.add("cables", "c9", label="repatched", ends=["sw2:1", "sw3:1"], unmapped_ends=[])
    run_id = await drop_and_reject(net, token, only=only)
    names, hold = await read_request(net, run_id)
    assert hold is not None
    assert (names, hold.kept_by) == ({CABLE}, "grace")
    assert f"LabCable 'repatched' cannot be {action}d while LabCable '{CABLE}' exists" in hold.reason
    assert (await net.sync()).held_run is None
    assert await read_state(net) == ("rejected", 4)

    await net.app.reopen(run_id, reason="Checked.", token=token)
    assert await approve(net, token, get_request(await net.sync())) == {CABLE}
    assert await read_state(net) == ("in_sync", 3)


@pytest.mark.long
@pytest.mark.parametrize("policy", [EXEMPT_PARTS], ids=["exempt cables"])
async def test_switch_that_returns_with_another_cable_asks_about_the_kept_cable(net: Network, token: SecretStr) -> None:
    rows = net.rows
    await drop_and_reject(net, token, "sw1", "c1")
    net.rows = rows
    net.delete("c1", hold=False)
    net.add("cables", "c9", label="repatched", ends=["sw1:1", "sw3:1"], unmapped_ends=[])
    assert await approve(net, token, get_request(await net.sync())) == {CABLE}
    assert (net.read()["sw1:1"]["cable"], await read_state(net)) == (["repatched"], ("in_sync", 0))


@pytest.mark.long
@pytest.mark.parametrize("cli", [[attribute("serial", unique=True)]], ids=["unique serial"], indirect=True)
@pytest.mark.parametrize("heir", ["sw9", "sw4"], ids=["create", "update"])
async def test_write_that_needs_the_serial_of_a_kept_switch_asks_about_only_that_switch(
    net: Network, token: SecretStr, heir: str
) -> None:
    net.device_links.append(mapped("serial"))
    for name in ("sw1", "sw2", "sw3", "sw4", "sw5"):
        net.rows[name]["serial"] = f"serial of {name}"
    await net.sync()
    await drop_and_reject(net, token, "sw1", "sw5")  # The cable of sw1 stays, and waits to lose that end.

    net.add("devices", heir, tags=["old"], serial="serial of sw1")
    run_id = get_request(await net.sync())
    names, hold = await read_request(net, run_id)
    assert (names, hold and hold.kept_by) == ({"sw1", "sw1:1"}, "grace")
    assert get_request(await net.sync()) == run_id
    await approve(net, token, run_id)
    assert ("sw1" in net.read(), net.read()["sw2:1"]["cable"]) == (False, ["sw2:1"])
    assert (heir in net.read(), await read_state(net)) == (True, ("in_sync", 2))


# Objects that return


@pytest.mark.long
@pytest.mark.parametrize("policy", [EXEMPT_PARTS], ids=["exempt cables"])
async def test_kept_switch_is_restored_step_by_step_without_a_delete(net: Network, token: SecretStr) -> None:
    rows = net.rows
    await drop_and_reject(net, token, "sw1", "c1", "ip")
    nodes = net.read()

    net.rows |= {"sw1": rows["sw1"], "c2": rows["c2"]}  # The name of c2 mentions sw1.
    names, _ = await read_request(net, get_request(await net.sync()))
    assert names == {"sw1:1", "ip", CABLE}
    for name, still_kept in (("sw1:1", 2), ("ip", 1), ("c1", 0)):
        net.rows[name] = rows[name]
        await net.sync()
        await net.sync()
        assert (await read_state(net), net.read()) == (("in_sync", still_kept), nodes)


@pytest.mark.long
@pytest.mark.parametrize("policy", [EXEMPT_PARTS], ids=["exempt cables"])
@pytest.mark.parametrize("has_relations", [True, False], ids=["current plan", "plan of 1.0.0rc2"])
async def test_status_names_the_kept_parts_that_have_not_returned_with_their_switch(
    net: Network, token: SecretStr, monkeypatch: pytest.MonkeyPatch, has_relations: bool
) -> None:
    rows = net.rows
    with monkeypatch.context() as release:
        if not has_relations:
            release.setattr(RECORD_RELATIONS, lambda _, content: content)
        await drop_and_reject(net, token, "sw1", "c1", "ip", "spare")
    await net.sync()
    assert "stays, because" not in net.cli.expect(0, "status", "net")

    net.rows = rows
    net.delete("c1", "ip", "spare", hold=False)
    await net.sync()
    output = net.cli.expect(0, "status", "net")
    for name in ("LabAddress 'ip'", f"LabCable '{CABLE}'"):
        assert f"{name} stays, because a person kept it, and LabDevice 'sw1' is in the source without it" in output
    assert ("'spare'" in output, "ends only its own keep" in output) == (False, True)

    net.cli.sandbox.store.delete(net.find(CABLE), branch="main")
    await net.sync()
    assert ("ip" in net.read(), await read_state(net)) == (True, ("in_sync", 2))


@pytest.mark.long
@pytest.mark.parametrize("policy", [ONLY_MORE_THAN], ids=["more_than"])
async def test_port_that_does_not_return_with_its_switch_is_asked_about_although_no_rule_matches(
    net: Network, token: SecretStr
) -> None:
    await add_ports(net, "sw3")
    rows = net.rows
    await drop_and_reject(net, token, "sw3")
    net.rows = rows
    net.delete("sw3:1", hold=False)
    run_id = get_request(await net.sync())
    assert get_request(await net.sync()) == run_id
    assert await read_request(net, run_id) == ({"sw3:1"}, None)
    assert await approve(net, token, run_id) == {"sw3:1"}


async def add_ports(net: Network, switch: str) -> None:
    """Give a switch so many ports that its delete exceeds ``ONLY_MORE_THAN``. Give as many to sw5."""
    for name in (switch, "sw5"):
        for numbers in (range(2, 18), range(18, 34)):
            for number in numbers:
                net.add("ports", f"{name}:{number}", device=name)
            await net.sync()


# Rejections by name


async def drop_chain(net: Network) -> str:
    """Request the delete of sw1, sw2 and sw3, which are cabled in a row, and of the rack of sw1 and sw3."""
    for name in ("sw6", "sw7", "sw8"):  # So that nothing is a mass delete.
        net.add("devices", name, tags=["old"])
        net.add("ports", f"{name}:1", device=name)
        net.add("cables", f"to {name}", label=f"to {name}", ends=[f"{name}:1"], unmapped_ends=[])
    net.add("ports", "sw2:2", device="sw2")
    net.add("cables", "c3", label="c3", ends=["sw2:2", "sw3:1"], unmapped_ends=[])
    net.add_racks("sw1", "sw3", lists_devices=False)
    await net.sync()
    net.delete("sw1", "sw2", "sw3", "c1", "c3", "ip", "r1", hold=False)
    return get_request(await net.sync())


CHAIN = {"sw1", "sw1:1", "ip", "r1", CABLE, "sw2", "sw2:1", "sw2:2", "c3", "sw3", "sw3:1"}


async def read_kept_in_history(net: Network, run_id: str) -> set[str]:
    ledger, run = await net.context.get_ledger(), await net.app.get_run(run_id)
    nodes = await ledger.history.list_nodes([run.binding_id], {net.find(name) for name in CHAIN})
    kept_ids = {history.node.key for history in await list_histories(ledger, run.binding_id, nodes) if history.keeps}
    return {name for name in CHAIN if net.find(name) in kept_ids}


@pytest.mark.long
@pytest.mark.parametrize("policy", [EXEMPT_PARTS], ids=["exempt cables"])
@pytest.mark.parametrize(
    ("named", "kept", "deleted"),
    [
        ("sw1", {"sw1", "sw1:1", "ip", CABLE, "r1"}, CHAIN - {"sw1", "sw1:1", "ip", "r1"}),
        (CABLE, {CABLE, "sw1", "sw1:1", "r1", "sw2", "sw2:1", "sw2:2"}, {"ip", "c3", "sw3", "sw3:1"}),
    ],
    ids=["switch", "cable"],
)
async def test_rejection_by_name_keeps_one_object_and_its_neighbours_are_asked_about_again(
    net: Network, token: SecretStr, named: str, kept: set[str], deleted: set[str]
) -> None:
    run_id = await drop_chain(net)
    result = await net.app.reject(run_id, reason="In use.", token=token, only=[named])
    assert "LabDevice 'sw3'" in result.asked_again
    assert "LabDevice 'sw1'" not in result.asked_again
    assert await read_kept_in_history(net, run_id) == kept

    assert await approve(net, token, get_request(await net.sync())) == deleted
    assert await read_state(net) == ("in_sync", len(CHAIN - deleted))


async def test_mass_delete_says_that_its_count_omits_the_kept_cable(net: Network, token: SecretStr) -> None:
    net.add("ports", "sw2:2", device="sw2")
    net.add("cables", "c3", label="c3", ends=["sw2:2", "sw3:1"], unmapped_ends=[])
    await net.sync()
    net.delete("sw1", "sw2", "sw3", "c1", "c2", "c3", "ip", hold=False)
    await net.app.reject(get_request(await net.sync()), reason="In use.", token=token, only=["sw1", POWER])

    follow_up = await net.app.get_run(get_request(await net.sync()))

    reason = "the source no longer lists its only LabCable, apart from what a person has kept"
    assert reason in follow_up.approval.request.reasons


@pytest.mark.parametrize("policy", [EXEMPT_PARTS], ids=["exempt cables"])
async def test_reopen_does_not_list_an_object_that_a_later_rejection_keeps(net: Network, token: SecretStr) -> None:
    first = await net.app.reject(await drop_chain(net), reason="In use.", token=token, only=["sw1"])
    await net.app.reject(get_request(await net.sync()), reason="In use too.", token=token, only=["sw3"])

    freed: list[str] = []

    def confirm(reopening: Reopening) -> bool:
        freed.extend(reopening.objects.list_all())
        return True

    await net.app.reopen(first.run_id, reason="Ask again.", token=token, confirm=confirm)
    assert {"LabDevice 'sw1'", "LabDevice 'sw2'"} <= set(freed)
    assert "LabDevice 'sw3'" not in freed


@pytest.mark.long
@pytest.mark.parametrize("policy", [[*EXEMPT_PARTS, "max_deletes = 5"]], ids=["max_deletes"])
async def test_rejection_by_name_above_max_deletes_keeps_one_switch_and_asks_again(
    net: Network, token: SecretStr
) -> None:
    rows = net.rows
    run_id = await drop_chain(net)
    nodes = net.read()
    approver = {"APPLY_LEDGER_APPROVER_TOKEN": token.get_secret_value()}
    output = net.cli.expect(0, "reject", run_id, "--only", "sw1", "--reason", "In use", **approver)
    assert "  LabDevice 'sw2'\n" in output
    names, _ = await read_request(net, get_request(await net.sync()))
    assert "sw2" in names
    assert "sw1" not in names
    assert net.read() == nodes

    net.rows = rows
    await net.sync()
    approval = (await net.app.get_run(run_id)).approval
    assert (approval and approval.state, await read_state(net)) == ("withdrawn", ("in_sync", 0))
    assert net.read() == nodes


@pytest.mark.long
@pytest.mark.parametrize("policy", [ONLY_MORE_THAN], ids=["more_than"])
async def test_undecided_delete_needs_an_approver_although_no_rule_matches_and_a_remainder_waits(
    net: Network, token: SecretStr
) -> None:
    await add_ports(net, "sw1")
    net.delete("c2", hold=False)  # Its name would change with the loss of sw1.
    await net.sync()
    rows, nodes = net.rows, net.read()
    net.delete("sw1", "sw2", "spare", hold=False)  # The cable stays, so only its update joins the two switches.
    first = get_request(await net.app.sync(net.write(), PRUNE, reason="CHG-1"))
    result = await net.app.reject(first, reason="In use.", token=token, only=["sw1"])
    assert (result.remainder is not None, result.asked_again) == (True, ["LabDevice 'sw2'"])

    run_id = get_request(await net.sync())
    assert (await net.app.get_run(run_id)).reason == f"from run {first}: CHG-1"
    assert await read_request(net, run_id) == ({"sw2", "sw2:1"}, None)
    assert set((await get_sync(net.context, "net")).waiting_runs) == {result.remainder, run_id}

    net.rows = rows  # The end of the keep does not decide about sw2.
    net.delete("sw2", hold=False)
    await net.sync()
    status = await get_sync(net.context, "net")
    assert (status.state, status.rejected_runs, net.read()) == ("waiting", (), nodes)

    net.rows = rows
    await net.sync()
    approval = (await net.app.get_run(result.run_id)).approval
    assert (approval and approval.state, await read_state(net)) == ("withdrawn", ("in_sync", 0))


@pytest.mark.long
@pytest.mark.parametrize("policy", [EXEMPT_PARTS], ids=["exempt cables"])
async def test_rejection_of_a_plan_without_relations_keeps_every_delete_that_left_the_request(
    net: Network, token: SecretStr, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as older_release:
        older_release.setattr(RECORD_RELATIONS, lambda _, content: content)
        run_id = await drop_chain(net)
    assert not (await net.app.reject(run_id, reason="In use.", token=token, only=["sw1"])).asked_again
    assert (await net.sync()).held_run is None
    assert await read_state(net) == ("in_sync", len(CHAIN))
    assert await read_kept_in_history(net, run_id) == CHAIN


@pytest.mark.long
@pytest.mark.parametrize("policy", [EXEMPT_PARTS], ids=["exempt cables"])
@pytest.mark.parametrize("forgery", ["no keys", "no relations", "all related"])
async def test_forged_relations_free_no_object_of_a_rejected_request(
    net: Network, token: SecretStr, monkeypatch: pytest.MonkeyPatch, forgery: str
) -> None:
    def forge(_: object, content: PlanContent) -> PlanContent:
        targets = [delete.target for delete in content.deletes] if forgery == "all related" else []
        keys = {"part_of": targets, "refers_to": targets, "lists_relations": forgery != "no keys"}
        changes = []
        for change in content.changes:
            line = change.line.model_copy(update=keys) if change.line and change.cascade else change.line
            changes.append(replace(change, line=line))
        return replace(content, changes=changes)

    monkeypatch.setattr(RECORD_RELATIONS, forge)
    all_rows = net.rows  # ``drop_chain`` adds its rows to this dictionary, and then deletes from a copy.
    await net.app.reject(await drop_chain(net), reason="In use.", token=token, only=["sw1"])
    nodes = net.read()

    monkeypatch.setattr("producers.planner.decisions.Decisions.list_forbidden_changes", lambda _: [])
    monkeypatch.setattr("producers.planner.triage.division.collect_earlier_changes", lambda _: EarlierChanges())
    monkeypatch.setattr("producers.planner.guards.approval_rules.match_undecided", lambda *_: {})
    net.cli.declare('require_approval = "never"')
    async with Context.open(load_settings()) as without_rules:
        net.app = Application(without_rules)
        for name in ("c3", "ip", "r1", "sw3:1", "sw2"):
            net.rows = all_rows
            net.delete(name, hold=False)
            with suppress(ErrorGroup):  # The writer refuses the delete of a kept object, and holds an undecided one.
                await net.sync()
            assert net.read().keys() == nodes.keys()
        net.rows = all_rows
        net.delete("spare", hold=False)
        await net.sync()
    assert nodes.keys() - net.read().keys() == {"spare"}


# What people see


@pytest.mark.long
@pytest.mark.parametrize("policy", [EXEMPT_PARTS], ids=["exempt cables"])
async def test_reject_names_the_undecided_objects_and_reopen_names_all_that_it_frees(
    net: Network, token: SecretStr
) -> None:
    run_id = await drop_chain(net)
    approver = {"APPLY_LEDGER_APPROVER_TOKEN": token.get_secret_value()}
    output = net.cli.expect(0, "reject", run_id, "--only", "sw1", "--reason", "In use", **approver)
    assert "ask again about deleting them:\n  LabDevice 'sw2'\n  LabDevice 'sw3'\n  LabCable 'c3'\n" in output

    output = net.cli.expect(64, "reopen", run_id, "--reason", "Retired", **approver)  # Nobody confirms it.
    for name in ("LabDevice 'sw1'", f"LabCable '{CABLE}'", "LabRack 'r1'", "LabDevice 'sw2'"):
        assert f"  {name}\n" in output
    assert "exempt objects can be deleted without approval" in output


@pytest.mark.parametrize("policy", [EXEMPT_PARTS], ids=["exempt cables"])
async def test_dashboard_names_the_undecided_objects_and_what_reopening_frees(
    net: Network, token: SecretStr, private_dsns: dict[str, str]
) -> None:
    net.delete("sw1", "sw2", "c1", "spare", hold=False)
    run = await net.app.get_run(get_request(await net.sync()))
    path = f"/bindings/{run.binding_id}/runs/{run.run_id}/review"
    tokens = {Role.APPROVER: token.get_secret_value()}
    async with served(private_dsns, commands=net.context, tokens=tokens) as site, visitor(site, Role.APPROVER) as grace:
        fields = {"decision": "reject_selected", "selected": net.find("sw1"), "reason": "In use."}
        response = await grace.send(path, await grace.form(path) | fields)
        remainder = html.unescape((await grace.get(response.headers["location"])).text)
        rejected = html.unescape((await grace.get(path)).text)
    assert response.headers["location"] != path
    assert "LabDevice 'sw2'" in remainder.partition("asks about them again")[2]
    assert "LabDevice 'sw1'" in rejected.partition("These objects are kept")[2].partition("asks about them again")[0]
    assert "exempt objects can be deleted without approval" in rejected
