"""A delete waits if it would take a value or a link that a person has entered in Infrahub."""

import html
import re
from typing import Any

import pytest

from ledger import PlanOptions, Policy
from ledger.app.sync.passes import SyncResult
from ledger.app.sync.status import get_sync
from ledger.app.tokens import Role
from ledger.core.exit_codes import ExitCode
from ledger.review.entered_values import MAX_LISTED_VALUES
from tests.support.harness.network import CABLE, POWER, PRUNE, Network, cli, get_request, net
from tests.support.plans.sandbox_schema import attribute
from tests.support.web.api import served
from tests.support.web.visitors import visitor

__all__ = ["cli", "net"]

PROPOSE = Policy(deliver="proposed_change")


def edit(net: Network, name: str, **fields: Any) -> None:
    net.cli.sandbox.store.update(net.find(name), fields)


def list_causes(result: SyncResult) -> list[str]:
    return [hold.cause for part in result.plan.parts for hold in part.holds]


@pytest.mark.parametrize(
    "options",
    [PRUNE, PlanOptions(prune_adopted=True), PlanOptions(prune=True, allow_rowcount_drop=True)],
    ids=["prune", "prune adopted", "allow rowcount drop"],
)
@pytest.mark.parametrize("edited", ["sw3", "sw3:1"])
async def test_no_option_deletes_a_typed_value(net: Network, edited: str, options: PlanOptions) -> None:
    edit(net, edited, note="Console is on port 9")
    net.delete("sw3", "sw4", hold=False)
    for _ in range(2):
        await net.sync(options)
    assert net.read()[edited]["note"] == "Console is on port 9"
    assert "sw4" not in net.read()
    assert (await get_sync(net.context, "net")).waiting_runs


async def test_yes_does_not_decide_even_for_an_exempt_kind(net: Network) -> None:
    net.add("addresses", "ip2", port=None)
    net.cli.declare('require_approval = { deletes = { except = ["LabAddress"] } }')
    net.run_command(ExitCode.DONE)
    edit(net, "ip2", note="Reserved for the new firewall")
    net.delete("ip2", hold=False)
    net.run_command(ExitCode.APPROVAL_MISSING)
    assert "ip2" in net.read()


async def test_prune_adopted_asks_only_about_the_object_with_a_typed_value(net: Network) -> None:
    net.cli.sandbox.store.create("LabTag", {"name": "plain"})
    net.cli.sandbox.store.create("LabTag", {"name": "billing", "note": "Billing reads this tag"})
    net.add("tags", "plain")
    net.add("tags", "billing")
    await net.sync()
    net.delete("plain", "billing", hold=False)
    await net.sync(PlanOptions(prune_adopted=True))
    assert net.read().keys() & {"plain", "billing"} == {"billing"}


async def test_confirmation_deletes_the_object(net: Network) -> None:
    edit(net, "sw3", note="typed")
    net.delete("sw3", hold=False)
    await net.approve(await net.sync())
    assert "sw3" not in net.read()


async def test_rejection_keeps_the_object_and_needs_no_attention(net: Network) -> None:
    edit(net, "sw3", note="typed")
    net.delete("sw3", hold=False)
    await net.reject(await net.sync())
    await net.sync()
    assert net.read()["sw3"]["note"] == "typed"
    assert (await get_sync(net.context, "net")).state == "in_sync"


@pytest.mark.long
async def test_delete_goes_ahead_once_the_value_is_cleared(net: Network) -> None:
    edit(net, "sw3", note="typed")
    net.delete("sw3", hold=False)
    await net.sync()
    edit(net, "sw3", note="")
    await net.sync()
    assert "sw3" not in net.read()


@pytest.mark.long
@pytest.mark.parametrize("is_edited", [False, True])
async def test_earlier_pass_without_prune_changes_nothing(net: Network, is_edited: bool) -> None:
    net.rows["sw1"]["note"] = "from the source"
    await net.sync()
    net.delete("sw1", "c1", "ip", hold=False)
    await net.sync(PlanOptions(continue_on_error=True))
    if is_edited:
        edit(net, "sw1", note="typed")
    await net.sync(PlanOptions(prune=True, allow_rowcount_drop=True))
    assert ("sw1" in net.read()) is is_edited


@pytest.mark.long
@pytest.mark.parametrize("is_edited", [False, True])
async def test_revert_does_not_change_who_entered_a_value(net: Network, is_edited: bool) -> None:
    if is_edited:
        edit(net, "sw1:1", note="typed")
    net.delete("sw1", "c1", "ip", hold=False)
    waiving = PlanOptions(prune=True, allow_rowcount_drop=True)
    result = await net.sync(waiving)
    if is_edited:
        await net.approve(result)
    assert "sw1" not in net.read()
    run = result.held_run or result.run
    assert run is not None
    net.cli.summary(net.cli.apply(net.cli.read(ExitCode.DONE, "revert", run.run_id)), ExitCode.DONE)
    assert "sw1" in net.read()

    plan = (await net.sync(waiving)).plan
    causes = {hold.cause for hold in (plan.held_part or plan).holds}
    assert causes == ({"reverted_change", "unconfirmed_delete"} if is_edited else {"reverted_change"})


@pytest.mark.long
async def test_cable_that_a_person_made_holds_the_delete_of_its_switch(net: Network) -> None:
    net.cli.sandbox.store.create("LabCable", {"name": "patch", "ends": [net.find("sw3:1"), net.find("sw4:1")]})
    net.delete("sw3", hold=False)
    await net.sync()
    assert net.read()["patch"]["ends"] == ["sw3:1", "sw4:1"]


async def test_port_that_a_person_plugged_in_holds_the_delete_of_the_cable(net: Network) -> None:
    edit(net, "sw3:1", cable=net.find(POWER))
    net.delete("c2", hold=False)
    assert list_causes(await net.sync()) == ["unconfirmed_delete"]
    assert net.read()["sw3:1"]["cable"]


async def test_cable_of_the_source_is_deleted_without_a_question(net: Network) -> None:
    net.delete("c1", hold=False)
    await net.sync()
    assert CABLE not in net.read()


async def test_only_the_link_that_a_person_made_from_the_other_end_counts(net: Network) -> None:
    net.add_racks("sw3", lists_devices=True)
    await net.sync()
    edit(net, "r2", devices=[net.find("sw4")])
    net.delete("sw3", "sw4", hold=False)
    await net.sync()
    assert "sw3" not in net.read()
    assert net.read()["sw4"]["rack"] == ["r2"]


@pytest.mark.long
async def test_strict_mirror_asks_nothing(net: Network) -> None:
    net.config["on_drift"] = "overwrite"
    await net.sync()
    edit(net, "sw3", note="typed")
    net.delete("sw3", hold=False)
    await net.sync()
    assert "sw3" not in net.read()


# Proposed Changes


@pytest.mark.long
async def test_delete_is_proposed_only_after_its_confirmation(net: Network) -> None:
    proposals = net.cli.sandbox.store.proposed_changes
    edit(net, "sw3", note="typed")
    net.delete("sw3", hold=False)
    result = await net.app.sync(net.write(), PRUNE, policy=PROPOSE)
    assert not proposals.items

    await net.approve(result)
    await net.app.sync(net.write(), PRUNE, policy=PROPOSE)
    assert [proposal.state for proposal in proposals.items] == ["open"]
    proposals.merge(proposals.items[0].id)
    assert "sw3" not in net.read()


@pytest.mark.long
@pytest.mark.parametrize("is_confirmed", [False, True])
async def test_value_typed_while_the_delete_is_proposed_closes_the_proposal(net: Network, is_confirmed: bool) -> None:
    if is_confirmed:
        edit(net, "sw3", note="reviewed")
    net.delete("sw3", hold=False)
    result = await net.app.sync(net.write(), PRUNE, policy=PROPOSE)
    if is_confirmed:
        await net.approve(result)
    edit(net, "sw3", note="typed later")

    result = await net.app.sync(net.write(), PRUNE, policy=PROPOSE)
    assert [proposal.state for proposal in net.cli.sandbox.store.proposed_changes.items] == ["closed"]
    assert list_causes(result) == ["unconfirmed_delete"]


# The review


@pytest.mark.long
@pytest.mark.parametrize("cli", [[attribute("enable_secret"), attribute("settings", "JSON")]], indirect=True)
async def test_every_review_names_all_entered_values(net: Network, private_dsns: dict[str, str]) -> None:
    tags = [net.find("old"), net.find("spare")]
    edit(net, "sw3", note="<b>on loan</b>", tags=tags, enable_secret="hunter2", settings={"password": "hunter2"})
    edit(net, "sw3:1", note="flaps")
    net.delete("sw3", hold=False)
    run_id = get_request(await net.sync())

    terminal = net.cli.expect(ExitCode.DONE, "show", run_id)
    markdown = net.cli.expect(ExitCode.DONE, "show", run_id, "-o", "markdown")
    async with served(private_dsns, commands=net.context) as server, visitor(server, Role.APPROVER) as user:
        page = (await user.get(f"/bindings/1/runs/{run_id}/review")).text
    assert "<b>on loan" not in page
    for review in (terminal, markdown, html.unescape(page)):
        assert "LabDevice 'sw3': note is \"<b>on loan</b>\"" in review
        assert re.search(r"LabDevice 'sw3': tags is \[?LabTag 'spare'\]?(?!,)", review)
        assert "LabDevice 'sw3': enable_secret is a secret" in review
        assert "LabDevice 'sw3': settings is " in review
        assert "LabPort 'sw3:1': note is \"flaps\"" in review
        assert "hunter2" not in review


@pytest.mark.long
async def test_long_list_of_values_is_cut_unless_details_are_asked_for(net: Network) -> None:
    ports = [f"sw3:{number}" for number in range(2, MAX_LISTED_VALUES + 7)]
    for name in ports:
        net.add("ports", name, device="sw3")
    await net.sync()
    for name in ports:
        edit(net, name, note="typed")
    net.delete("sw3", hold=False)
    run_id = get_request(await net.sync())

    short = net.cli.expect(ExitCode.DONE, "show", run_id)
    assert short.count('note is "typed"') == MAX_LISTED_VALUES
    assert "5 more; --detail lists all" in short
    assert net.cli.expect(ExitCode.DONE, "show", run_id, "--detail").count('note is "typed"') == len(ports)
