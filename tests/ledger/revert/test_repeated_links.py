"""A revert guards single fields, links at either end, renames and cascades."""

from collections.abc import Callable
from typing import Any

import pytest
from pydantic import SecretStr

from ledger import PlanOptions, Policy
from ledger.app.sync.passes import SyncResult
from ledger.app.tokens import Role, create_token
from ledger.core.exit_codes import ExitCode
from tests.support.harness.cli import reviewed
from tests.support.harness.network import PRUNE, Network, cli, get_request, net

__all__ = ["cli", "net"]
pytestmark = pytest.mark.slow


async def revert(net: Network, run_id: str) -> None:
    plan = await net.app.revert(run_id)
    run = await net.app.apply(plan.run, expected_checksum=None, policy=Policy(allow_deletes=True))
    assert run.status == "applied"


async def sync_and_revert(net: Network) -> dict[str, dict[str, Any]]:
    """Apply the source's rows, revert that run, and return the restored objects."""
    before = net.read()
    result = await net.sync()
    assert result.exit_code is ExitCode.DONE
    assert net.read() != before
    await revert(net, result.plan.run_id)
    assert net.read() == before
    return before


async def expect_request(net: Network) -> SyncResult:
    """Sync, and check that this asks and writes nothing."""
    before = net.read()
    result = await net.sync()
    assert result.exit_code is ExitCode.APPROVAL_MISSING
    assert net.read() == before
    return result


MISTAKES: dict[str, Callable[[Network], object]] = {
    "moved link": lambda net: net.rows["ip"].update(port="sw2:1"),
    "cleared link": lambda net: net.rows["ip"].update(port=None),
    "added peer": lambda net: net.rows["sw1"].update(tags=["old", "new"]),
    "removed peer": lambda net: net.rows["sw1"].update(tags=[]),
    "link to a new object": lambda net: (net.add("tags", "oops"), net.rows["sw1"].update(tags=["old", "oops"])),
    "rename": lambda net: net.rows["sw3"].update(name="core3"),
    "re-patched cable": lambda net: net.rows["c1"].update(ends=["sw1:1", "sw3:1"]),
    "new switch": lambda net: (net.add("devices", "sw6", tags=[]), net.add("ports", "sw6:1", device="sw6")),
    "new cable": lambda net: net.add("cables", "c3", label="", ends=["sw3:1", "sw4:1"], unmapped_ends=[]),
    "deleted switch": lambda net: net.delete("sw1", "c1", hold=False),
    "deleted port": lambda net: net.delete("sw1:1", hold=False),
}


@pytest.mark.long
@pytest.mark.parametrize("mistake", MISTAKES)
async def test_mistake_waits_until_it_is_rejected_and_can_be_approved_after_all(net: Network, mistake: str) -> None:
    MISTAKES[mistake](net)
    if mistake == "rename":
        net.rows["sw3:1"]["device"] = "core3"
    restored = await sync_and_revert(net)

    request = await expect_request(net)
    await net.reject(request)
    net.rows["sw5"]["note"] = restored["sw5"]["note"] = "unrelated"
    assert (await net.sync()).exit_code is ExitCode.DONE
    assert net.read() == restored

    await net.app.reopen(get_request(request), reason="Ask again.")
    await net.approve(await expect_request(net))
    assert net.read() != restored
    assert (await net.sync()).exit_code is ExitCode.DONE


@pytest.mark.long
async def test_write_to_another_field_does_not_release_a_reverted_value(net: Network) -> None:
    net.rows["sw1"]["note"] = "wrong"
    await sync_and_revert(net)
    del net.rows["sw1"]["note"]  # A missing cell says nothing about the value.
    net.rows["sw1"]["tags"] = ["new"]
    assert (await net.sync()).exit_code is ExitCode.DONE
    assert net.read()["sw1"]["tags"] == ["new"]

    net.rows["sw1"]["note"] = "wrong"

    await expect_request(net)


@pytest.mark.long
@pytest.mark.parametrize("answer", ["correct", "reject"])
async def test_other_field_of_a_request_syncs_after_the_answer(net: Network, answer: str) -> None:
    net.rows["sw1"]["note"] = "wrong"
    await sync_and_revert(net)
    net.rows["sw1"]["tags"] = ["new"]
    request = await expect_request(net)

    if answer == "reject":
        await net.reject(request)
    else:
        net.rows["sw1"]["note"] = None

    for tags in (["new"], ["spare"], ["spare"]):
        net.rows["sw1"]["tags"] = tags
        assert (await net.sync()).exit_code is ExitCode.DONE
        assert net.read()["sw1"]["tags"] == tags
        assert net.read()["sw1"]["note"] is None


@pytest.mark.long
async def test_rejection_keeps_both_a_revert_and_a_manual_edit_of_one_object(net: Network) -> None:
    net.add_racks(lists_devices=False)
    await net.sync()
    net.rows["sw1"]["tags"] = ["new"]
    await sync_and_revert(net)
    net.cli.sandbox.store.update(net.find("sw1"), {"note": "by hand"}, branch="main")
    net.rows["sw1"] |= {"note": "from the source", "rack": "r1"}

    await net.reject(await expect_request(net))

    for _ in range(2):  # The first pass must not end the rejection.
        assert (await net.sync()).exit_code is ExitCode.DONE
    switch = net.read()["sw1"]
    assert switch["tags"] == ["old"]
    assert switch["note"] == "by hand"
    assert switch["rack"] == ["r1"]


async def test_list_with_further_changes_waits_only_if_it_has_the_reverted_peer(net: Network) -> None:
    net.rows["sw1"]["tags"] = net.rows["sw2"]["tags"] = ["old", "new"]
    await sync_and_revert(net)
    net.rows["sw1"]["tags"] = ["old", "new", "spare"]
    net.rows["sw2"]["tags"] = ["old", "spare"]

    await net.sync()

    assert net.read()["sw1"]["tags"] == ["old"]
    assert net.read()["sw2"]["tags"] == ["old", "spare"]


@pytest.mark.parametrize("port", ["sw3:1", None])
async def test_other_value_of_a_single_link_needs_no_decision(net: Network, port: str | None) -> None:
    net.rows["ip"]["port"] = "sw2:1"
    await sync_and_revert(net)
    net.rows["ip"]["port"] = port

    assert (await net.sync()).exit_code is ExitCode.DONE


@pytest.mark.long
async def test_link_is_guarded_at_its_other_end_until_one_approval(net: Network) -> None:
    def move(rack: str) -> None:
        for name in ("r1", "r2"):
            net.rows[name]["devices"] = ["sw1"] if name == rack else []

    net.add_racks("sw1", lists_devices=True)
    await net.sync()
    move("r2")
    await sync_and_revert(net)

    await net.approve(await expect_request(net))

    for rack in ("r1", "r2"):
        move(rack)
        assert (await net.sync()).exit_code is ExitCode.DONE
        assert net.read()["sw1"]["rack"] == [rack]


@pytest.mark.long
async def test_restored_object_can_be_retired_after_the_source_has_written_it(net: Network) -> None:
    net.add("addresses", "ip2", port="sw2:1")
    await net.sync()
    del net.rows["ip2"]
    await sync_and_revert(net)
    net.add("addresses", "ip2", port="sw2:1", note="back")
    await net.sync()

    del net.rows["ip2"]

    assert (await net.sync()).exit_code is ExitCode.DONE
    assert "ip2" not in net.read()


async def test_waiting_revert_survives_a_pass_that_writes_another_field(net: Network) -> None:
    net.rows["sw1"]["note"] = "wrong"
    plan = await net.app.revert((await net.sync()).plan.run_id)
    net.cli.declare('require_approval = "always"')
    net.cli.expect(7, "apply", plan.run, "--expected-checksum", plan.plan_checksum)
    net.cli.declare('require_approval = "never"')
    net.rows["sw1"]["tags"] = ["new"]
    net.run_command(ExitCode.DONE)

    token = SecretStr((await create_token(net.context, "grace", Role.APPROVER)).text)
    await net.app.approve(plan.run_id, reason="Checked.", token=token)
    assert (await net.app.wait(plan.run_id)).status == "applied"

    assert net.read()["sw1"]["note"] is None
    assert net.read()["sw1"]["tags"] == ["new"]
    await expect_request(net)


async def test_merged_revert_of_a_merged_run_guards_the_next_proposal(net: Network) -> None:
    proposals = net.cli.sandbox.store.proposed_changes
    propose = Policy(deliver="proposed_change")
    net.rows["sw1"]["note"] = "wrong"
    wrong = await net.app.sync(net.write(), PRUNE, policy=propose)
    proposals.merge(proposals.items[-1].id)
    plan = await net.app.revert(wrong.plan.run_id)
    await net.app.apply(plan.run, expected_checksum=None, policy=propose)
    proposals.merge(proposals.items[-1].id)
    assert net.read()["sw1"]["note"] is None

    result = await net.app.sync(net.write(), PRUNE, policy=propose)

    assert result.exit_code is ExitCode.APPROVAL_MISSING
    assert len(proposals.items) == 2


async def test_revert_on_a_branch_guards_the_default_branch_after_the_merge(net: Network) -> None:
    store = net.cli.sandbox.store
    store.create_branch("week")
    net.rows["sw1"]["note"] = "wrong"
    wrong = net.cli.read(0, "sync", "--yes", "--config-file", str(net.write()), "--branch", "week")
    net.cli.expect(0, "apply", *reviewed(net.cli.read(0, "revert", wrong["plan"]["run"])))
    store.merge_branch("week")

    await expect_request(net)


# Row ids


async def restore_dropped_switch(net: Network) -> dict[str, dict[str, Any]]:
    """Prune sw3 one sync after its row has disappeared, and revert that. Return the rows from before."""
    rows = net.rows
    net.delete("sw3", hold=False)
    await net.sync(PlanOptions())
    await sync_and_revert(net)
    return rows


async def test_renamed_row_finds_a_switch_that_was_dropped_before_its_delete(net: Network) -> None:
    net.rows = await restore_dropped_switch(net)
    node_id = net.find("sw3")
    net.rows["sw3"]["name"] = net.rows["sw3:1"]["device"] = "core3"

    await net.approve(await expect_request(net))

    assert net.find("core3") == node_id
    assert "sw3" not in net.read()


@pytest.mark.long
async def test_other_switch_can_take_the_name_of_a_restored_one(net: Network) -> None:
    await restore_dropped_switch(net)
    node_id = net.find("sw4")
    net.rows["sw4"]["name"] = net.rows["sw4:1"]["device"] = "sw3"

    await net.approve(await expect_request(net))

    assert net.find("sw3") == node_id
