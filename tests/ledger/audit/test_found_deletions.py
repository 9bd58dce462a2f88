"""An object that a sync finds deleted in Infrahub is shown as deleted, once, and only if it really is."""

from typing import Any

import pytest

from ledger import PlanOptions, Policy
from ledger.app.tokens import Role
from ledger.core.exit_codes import ExitCode
from ledger.plan.claims import ClaimChange
from ledger.plan.ids import TargetId
from ledger.plan.saved import read_saved_plan
from tests.support.harness.lab import Inventory, Lab
from tests.support.harness.lab_audit import read_states
from tests.support.harness.network import Network, cli, get_request, net
from tests.support.web.api import served
from tests.support.web.visitors import visitor

__all__ = ["cli", "net"]
pytestmark = pytest.mark.slow

BOTH: Inventory = {"Host": {"h": {"note": "last"}, "other": {"note": "stays"}}}
WITHOUT_H: Inventory = {"Host": {"other": {"note": "stays"}}}


def delete_by_hand(lab: Lab, name: str) -> str:
    node_id: str = lab.find(name).id
    lab.pipeline.sandbox.store.delete(node_id, branch=lab.pipeline.branch)
    return node_id


async def list_gone(lab: Lab) -> list[str]:
    return [state["node_id"] for state in await read_states(lab) if state["found_deletion"]]


def test_claim_without_the_key_keeps_its_bytes() -> None:
    assert ClaimChange(kind="LabHost", node=TargetId("a")).line() == b'{"kind":"LabHost","node":"a"}\n'


@pytest.mark.long
async def test_kept_object_is_shown_as_deleted_everywhere(net: Network, private_dsns: dict[str, str]) -> None:
    node_id = net.find("sw3")
    net.delete("sw3")
    await net.reject(await net.sync())
    await net.sync()
    net.cli.sandbox.store.delete(node_id, branch="main")
    run_id = (await net.sync()).plan.run_id
    net.cli.expect(0, "export", "evidence")

    [history] = await net.app.history(node_id)
    [found] = history.found_deletions
    assert found.run_id == run_id
    assert history.list_timeline()[0].action == "found_deleted"
    for origin in ((), ("--export", "evidence")):
        [state] = net.cli.read(0, "replay", "--state", "--identity", node_id, *origin)
        assert state["found_deletion"]["run_id"] == run_id
        for command in ("history", "blame"):
            assert "was deleted in Infrahub" in net.cli.expect(0, command, node_id, *origin)
    assert "found deleted in Infrahub" in net.cli.expect(0, "replay", "--state", "--kind", "LabDevice")
    assert "deleted" not in net.cli.expect(0, "history", node_id, "--to", str(found.position - 1))
    [earlier] = net.cli.read(0, "replay", "--state", "--identity", node_id, "--at", str(found.position - 1))
    assert earlier["found_deletion"] is None
    changes = net.cli.read(0, "replay", "--diff", str(found.position - 1), str(found.position))
    assert {item["identity"]["name"]: item["change"] for item in changes} == {"sw3": "removed", "sw3:1": "removed"}
    async with served(private_dsns) as site, visitor(site, Role.AUDITOR) as user:
        page = (await user.get(f"/bindings/1/objects/{node_id}")).text
    assert "This object was deleted in Infrahub" in page
    assert "Open in Infrahub" not in page
    net.cli.expect(0, "verify")


@pytest.mark.parametrize("config", [{}, {"prune_after": "1h"}], ids=["unpruned", "grace period"])
async def test_released_object_is_found_deleted_once(lab: Lab, config: dict[str, Any]) -> None:
    await lab.sync("sheet", BOTH)
    await lab.sync("sheet", WITHOUT_H, config=config, prune=bool(config))
    assert await list_gone(lab) == []

    node_id = delete_by_hand(lab, "h")
    await lab.sync("sheet", WITHOUT_H, config=config, prune=bool(config))  # It checks that the next plan is empty.
    assert await list_gone(lab) == [node_id]


async def test_row_that_returns_gets_a_new_object_after_the_deleted_one(lab: Lab) -> None:
    await lab.sync("sheet", BOTH)
    await lab.sync("sheet", WITHOUT_H)
    node_id = delete_by_hand(lab, "h")
    await lab.sync("sheet", BOTH)

    old, new = (state for state in await read_states(lab) if state["identity"] == {"name": "h"})
    assert await list_gone(lab) == [node_id]
    assert old["fields"]["note"] == "last"
    assert new["node_id"] == lab.find("h").id


async def test_finding_leaves_the_claim_of_another_source(lab: Lab) -> None:
    await lab.sync("sheet", BOTH)
    await lab.sync("netbox", BOTH)
    node_id = delete_by_hand(lab, "h")
    first = await lab.sync("sheet", WITHOUT_H)
    assert (await lab.read_ownership()).objects[node_id].claimants == ["netbox"]

    assert (await lab.sync("netbox", BOTH, config={"on_drift": "overwrite"})).counts["create"] == 1
    [deletion] = (state["found_deletion"] for state in await read_states(lab) if state["found_deletion"])
    assert deletion["run_id"] == first.run_id


async def test_object_of_a_kind_that_left_the_mapping_is_not_deleted(lab: Lab) -> None:
    await lab.sync("sheet", BOTH | {"Tag": {"red": {}}})
    await lab.sync("sheet", {"Tag": {"red": {}}}, allow_rowcount_drop=True)
    assert await list_gone(lab) == []


@pytest.mark.long
async def test_deletion_that_a_person_keeps_is_found(net: Network) -> None:
    net.config["on_drift"] = "hold"
    node_id = net.find("sw3")
    net.cli.sandbox.store.delete(node_id, branch="main")
    await net.reject(await net.sync())
    await net.sync()
    assert not (await net.sync()).plan.claims_count

    [blame] = await net.app.blame(node_id)
    assert blame.found_deletion is not None
    assert blame.kept_deletion is not None
    printed = net.cli.expect(0, "blame", node_id)
    assert printed.count("This object was deleted in Infrahub") == 1
    assert "Kept by" in printed
    assert "sw3" not in net.read()


async def list_findings(net: Network, node_id: str) -> list[tuple[str, bool]]:
    [history] = await net.app.history(node_id)
    return [(found.run_id, found.has_returned) for found in history.found_deletions]


async def test_deletion_is_shown_while_its_request_waits(net: Network, private_dsns: dict[str, str]) -> None:
    net.config["on_drift"] = "hold"
    node_id = net.find("spare")
    net.cli.sandbox.store.delete(node_id, branch="main")

    request = get_request(await net.sync())

    assert await list_findings(net, node_id) == [(request, False)]
    assert "was deleted in Infrahub" in net.cli.expect(0, "history", node_id)
    [blame] = await net.app.blame(node_id)
    assert blame.found_deletion.run_id == request
    async with served(private_dsns) as site, visitor(site, Role.AUDITOR) as user:
        assert "found deleted" in (await user.get("/search?q=spare")).text
        assert f'href="/bindings/1/runs/{request}/review"' in (await user.get(f"/bindings/1/objects/{node_id}")).text


@pytest.mark.parametrize("answer", ["approve", "reject"])
async def test_deletion_is_shown_once_after_its_request_is_repeated_and_answered(net: Network, answer: str) -> None:
    net.config["on_drift"] = "hold"
    node_id = net.find("sw3:1")
    net.cli.sandbox.store.delete(node_id, branch="main")
    first = get_request(await net.sync())
    net.rows["sw3:1"]["device"] = "sw4"
    repeated = await net.sync()
    assert get_request(repeated) != first
    assert await list_findings(net, node_id) == [(first, False)]

    await getattr(net, answer)(repeated)
    await net.sync()

    assert await list_findings(net, node_id) == [(first, False)]
    assert net.cli.run("history", "-o", "csv").stdout.count('"found_deleted"') == 1


async def test_object_that_a_restore_brings_back_while_its_request_waits_exists_again(net: Network) -> None:
    net.config["on_drift"] = "hold"
    store, node_id = net.cli.sandbox.store, net.find("spare")
    backup = store.back_up()
    store.delete(node_id, branch="main")
    request = get_request(await net.sync())

    store.restore(backup)
    await net.sync()

    assert await list_findings(net, node_id) == [(request, True)]
    [blame] = await net.app.blame(node_id)
    assert blame.found_deletion is None


@pytest.mark.long
async def test_deletion_that_a_proposal_has_found_arrives_with_its_merge(net: Network) -> None:
    node_id = net.find("spare")
    net.delete("spare", hold=False)
    await net.sync(PlanOptions())
    net.cli.sandbox.store.delete(node_id, branch="main")
    net.rows["sw3"]["note"] = "proposed"
    proposed = await net.app.sync(net.write(), policy=Policy(deliver="proposed_change"))
    proposals = net.cli.sandbox.store.proposed_changes
    proposals.merge(proposals.items[-1].id)

    [history] = await net.app.history(node_id, branch="main")
    assert [found.run_id for found in history.found_deletions] == [proposed.plan.run_id]


@pytest.mark.long
async def test_object_that_a_restore_brings_back_exists_again(net: Network) -> None:
    store, node_id = net.cli.sandbox.store, net.find("spare")
    net.delete("spare", hold=False)
    await net.sync(PlanOptions())
    backup = store.back_up()
    store.delete(node_id, branch="main")
    await net.sync(PlanOptions())
    store.restore(backup)
    await net.sync(PlanOptions())

    [history] = await net.app.history(node_id)
    assert [found.has_returned for found in history.found_deletions] == [True]
    [state] = net.cli.read(0, "replay", "--state", "--identity", node_id)
    assert state["found_deletion"] is None
    await net.sync()
    assert "spare" not in net.read()  # The ledger still knows that it has created the object.


@pytest.mark.parametrize("kind", ["LabHost", "LabTag"])
async def test_writer_refuses_to_call_an_existing_object_deleted(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    await lab.sync("netbox", BOTH)
    forged = [ClaimChange(kind=kind, node=lab.find("h").id, is_gone=True)]
    monkeypatch.setattr("producers.planner.pipeline.mark_gone_nodes", lambda *_, **__: forged)
    plan = await lab.plan("sheet", {"Tag": {}})
    assert list(read_saved_plan(plan.run_dir).claims or ()) == forged

    assert await lab.apply(plan) is ExitCode.STALE
    assert await list_gone(lab) == []


async def test_key_on_a_create_records_nothing(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    def mark_all(_context: Any, changes: list[ClaimChange], **_: Any) -> list[ClaimChange]:
        return [change.model_copy(update={"is_gone": True}) for change in changes]

    monkeypatch.setattr("producers.planner.pipeline.mark_gone_nodes", mark_all)
    assert await lab.apply(await lab.plan("sheet", BOTH)) is ExitCode.DONE
    assert await list_gone(lab) == []
