"""A manual edit that a person has chosen to keep is left alone, until somebody changes that value again."""

from typing import Any

import pytest

from ledger.app.reports.audit import verify
from ledger.app.reports.drift import check_drift
from ledger.app.sync.status import get_sync
from ledger.app.tokens import Role
from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.approvals import ApprovalRequested
from tests.support.harness.network import CABLE, Network, cli, get_request, net
from tests.support.web.api import BASE, served
from tests.support.web.visitors import visitor

__all__ = ["cli", "net"]
pytestmark = pytest.mark.slow


def edit(net: Network, node: str, **fields: Any) -> None:
    net.cli.sandbox.store.update(net.find(node), fields, branch="main")


async def require_left_alone(net: Network) -> None:
    for _ in range(2):  # The first pass must not end the choice.
        result = await net.sync()
        assert (result.exit_code, set(result.plan.dispositions)) == (ExitCode.DONE, {"left_alone"})
        status = await get_sync(net.context, "net")
        assert (status.state, status.rejected_runs, status.kept_edits > 0) == ("in_sync", (), True)
    assert [(item.name, item.field) for item in await check_drift(net.context) if not item.kept_by] == []


@pytest.mark.long
async def test_kept_edit_needs_no_attention(net: Network) -> None:
    net.rows["sw1"]["note"] = "theirs"
    edit(net, "sw1", note="mine")
    request = await net.sync()
    run = await net.app.get_run(get_request(request))
    assert run.request_labels == ("Overwrite the manual edit of sw1", "overwrite the edit", "keep the edit")
    assert "(to keep the edit)" in net.cli.expect(ExitCode.DONE, "show", run.run_id)

    await net.reject(request)

    assert (await get_sync(net.context, "net")).state == "in_sync"
    await require_left_alone(net)
    assert [item.kept_in for item in await check_drift(net.context)] == [run.run_id]
    assert "There are no manual edits to review." in net.cli.expect(ExitCode.DONE, "drift")
    assert all(report.is_intact for report in (await verify(net.context)).reports)


@pytest.mark.long
async def test_blame_shows_a_kept_edit_for_as_long_as_it_is_kept(net: Network, private_dsns: dict[str, str]) -> None:
    net.rows["sw1"]["note"] = "theirs"
    await net.sync()
    edit(net, "sw1", note="typed-by-hand")
    request = await net.sync()
    await net.reject(request)
    decision = (await net.app.get_run(get_request(request))).approval
    assert decision is not None
    assert decision.rejection is not None

    net.cli.expect(ExitCode.DONE, "export", "evidence")
    path = f"/bindings/1/objects/{net.find('sw1')}"
    texts = [
        net.cli.expect(ExitCode.DONE, "blame", "LabDevice", "sw1", *options)
        for options in ((), ("--export", "evidence", "--accept-unsigned"))
    ]
    async with served(private_dsns) as site, visitor(site, Role.AUDITOR) as user, site.client(Role.AUDITOR) as client:
        texts += [(await user.get(path)).text, (await client.get(f"{BASE}{path}/blame")).text]
        for page in ("", "/review"):
            decided = (await user.get(f"/bindings/1/runs/{decision.run_id}{page}")).text
            assert decided.index("Edit kept by") < decided.index("This plan waited")
            assert [text for text in ("for waiting:", ">rejected<", "chip bad", "on_drift") if text in decided] == []
    for text in texts:
        assert "typed-by-hand" in text
        assert "A mistake." in text

    await net.app.reopen(get_request(request), reason="Ask again.")
    kept_at = decision.rejection.position
    for at, is_kept in ((kept_at - 1, False), (kept_at, True), (None, False)):
        [blame] = await net.app.blame("LabDevice", "sw1", at=at)
        assert (blame.get_field("note").kept_edit is not None) == is_kept


async def test_blame_shows_kept_edits_and_deletions_without_reading_their_whole_plan(
    net: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    net.rows["sw1"]["note"] = "theirs"
    await net.sync()
    net.cli.sandbox.store.delete(net.find("spare"), branch="main")
    edit(net, "sw1", note="mine")
    await net.reject(await net.sync())
    assert "This object was deleted in Infrahub" in net.cli.expect(ExitCode.DONE, "blame", "LabTag", "spare")

    monkeypatch.delattr("ledger.database.plans.PlanQueries.iter_plan_lines")
    for name, is_kept in (("sw1", True), ("sw2", False)):
        [blame] = await net.app.blame("LabDevice", name)
        assert any(item.kept_edit for item in blame.fields) == is_kept


@pytest.mark.long
@pytest.mark.parametrize("policy", ["hold", "keep"])
@pytest.mark.parametrize("cause", ["source", "person", "lift"])
async def test_another_value_or_a_lift_asks_again(net: Network, cause: str, policy: str) -> None:
    net.config["on_drift"] = policy
    edit(net, "sw1", note="mine")
    net.rows["sw1"]["note"] = "theirs"
    request = await net.sync()
    await net.reject(request)
    await require_left_alone(net)
    if cause == "source":
        net.rows["sw1"]["note"] = "newer"
    elif cause == "person":
        edit(net, "sw1", note="newer")
        assert [item.kept_by for item in await check_drift(net.context)] == [None]
    else:
        await net.app.reopen(get_request(request), reason="Ask again.")

    await net.approve(await net.sync())

    assert net.read()["sw1"]["note"] == net.rows["sw1"]["note"]


@pytest.mark.long
async def test_changes_that_waited_with_kept_names_and_links_are_applied(net: Network) -> None:
    edit(net, "sw1", name="mine", tags=[])
    edit(net, "ip", port=net.find("sw3:1"))
    edit(net, CABLE, ends=[net.find("sw1:1"), net.find("sw4:1")])
    net.rows["sw1"] |= {"note": "later", "tags": ["old", "new"]}
    net.add("ports", "sw1:2", device="sw1")
    await net.reject(await net.sync())
    assert (await get_sync(net.context, "net")).state == "pending"

    await require_left_alone(net)

    nodes = net.read()
    assert nodes["mine"] == {"note": "later", "tags": ["new"], "ports": ["sw1:1", "sw1:2"], "rack": []}
    assert (nodes["ip"]["port"], nodes[CABLE]["ends"]) == (["sw3:1"], ["sw1:1", "sw4:1"])


async def test_rejection_of_an_earlier_version_still_covers_all_of_its_changes(
    net: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    def build_early_request(*, offers_keep: bool, **fields: Any) -> ApprovalRequested:
        return ApprovalRequested(**fields)

    edit(net, "sw1", name="mine")
    net.rows["sw1"]["note"] = "later"
    net.add("ports", "sw1:2", device="sw1")
    with monkeypatch.context() as patch:
        patch.setattr("consumers.writer.admission.approval.ApprovalRequested", build_early_request)
        await net.reject(await net.sync())
    before = net.read()

    for _ in range(2):
        await net.sync()

    assert net.read() == before
    assert (await get_sync(net.context, "net")).state == "rejected"


@pytest.mark.parametrize("has_source_moved", [False, True])
async def test_move_is_kept_at_both_ends_until_the_next_one(net: Network, has_source_moved: bool) -> None:
    net.lists_ports = True
    await net.sync()
    edit(net, "sw3:1", device=net.find("sw4"))
    if has_source_moved:
        net.rows["sw3:1"]["device"] = "sw2"
        net.rows["sw2"]["ports"].append(net.rows["sw3"]["ports"].pop())
    await net.reject(await net.sync())
    await require_left_alone(net)
    assert net.read()["sw3:1"]["device"] == ["sw4"]

    edit(net, "sw3:1", device=net.find("sw5"))
    await net.approve(await net.sync())
    assert net.read()["sw3:1"]["device"] == [net.rows["sw3:1"]["device"]]


async def test_request_says_that_an_object_was_deleted_by_hand(net: Network) -> None:
    net.cli.sandbox.store.delete(net.find("spare"), branch="main")

    run = await net.app.get_run(get_request(await net.sync()))

    assert run.request_labels == ("Recreate spare (deleted by hand)", "recreate the object", "keep it deleted")


async def test_deleted_device_stays_deleted_while_its_cable_keeps_syncing(net: Network) -> None:
    before = net.read()
    net.cli.sandbox.store.delete(net.find("sw1"), branch="main")
    request = await net.sync()
    await net.reject(request)
    net.rows["c1"]["note"] = before[CABLE]["note"] = "later"

    await require_left_alone(net)

    assert ("sw1" in net.read(), net.read()[CABLE]["note"]) == (False, "later")
    await net.app.reopen(get_request(request), reason="Ask again.")
    await net.approve(await net.sync())
    assert net.read() == before


@pytest.mark.long
async def test_edit_can_be_kept_while_a_delete_of_the_same_request_is_approved(net: Network) -> None:
    net.rows["sw3"]["note"] = "theirs"
    edit(net, "sw3", note="mine")
    net.delete("sw5")
    await net.reject(await net.sync(), "sw3")
    assert (await get_sync(net.context, "net")).rejected_runs == ()
    await net.approve(await net.sync())
    await require_left_alone(net)


async def test_edit_is_kept_against_a_document(net: Network) -> None:
    await net.sync()
    edit(net, "sw1", note="mine")
    upsert = '- {"@type": upsert, object: LabDevice, value: {sw1: {name: sw1, note: theirs}}}'
    (net.cli.folder / "notes.yml").write_text(upsert)
    command = ("sync", "--document", "notes.yml", "--name", "notes", "--yes")
    await net.app.reject(net.cli.read(ExitCode.APPROVAL_MISSING, *command)["held_run"]["run_id"], reason="Mine.")
    for _ in range(2):
        net.cli.expect(ExitCode.DONE, *command)
    assert ((await get_sync(net.context, "notes")).state, net.read()["sw1"]["note"]) == ("in_sync", "mine")
