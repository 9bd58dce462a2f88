"""Whoever may lift a rejection may override its keep. No approval rule applies, unless a test says so."""

from dataclasses import replace
from typing import Any

import pytest
from pydantic import SecretStr

from ledger import Application
from ledger.app.context import Context
from ledger.app.settings import load_settings
from ledger.app.sync.status import get_sync
from ledger.app.tokens import Role, create_token
from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.approvals import ApprovalRequested
from ledger.events.commit import Policy
from ledger.lifecycle.kept_objects import Keep
from producers.planner.triage.earlier_changes import EarlierChanges
from tests.support.harness.network import CABLE, PRUNE, Network, cli, get_request, net

__all__ = ["cli", "net"]


async def keep(net: Network, *names: str, token: SecretStr | None = None) -> None:
    """Reject the delete of some objects, which waits only because a setting has changed."""
    net.delete(*names)
    await net.app.reject(get_request(await net.sync()), reason="In use.", token=token, only=names[:1])
    net.config.pop("filters")
    await net.sync()


async def read_waiting_request(net: Network) -> tuple[str, ApprovalRequested]:
    [run_id] = (await get_sync(net.context, "net")).waiting_runs
    approval = (await net.app.get_run(run_id)).approval
    assert approval is not None
    return run_id, approval.request


async def confirm(net: Network, run_id: str) -> None:
    await net.app.approve(run_id, reason="Checked.")
    await net.app.wait(run_id)


def ignore_rejections(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the planner make plans that say nothing about kept objects."""
    monkeypatch.setattr("producers.planner.decisions.Decisions.list_forbidden_changes", lambda _: [])
    monkeypatch.setattr("producers.planner.triage.division.collect_earlier_changes", lambda _: EarlierChanges())


async def create_approver(net: Network) -> SecretStr:
    return SecretStr((await create_token(net.context, "grace", Role.APPROVER)).text)


async def test_own_keep_is_overridden_by_a_confirmation_but_not_by_yes(net: Network) -> None:
    await keep(net, "sw1", "c1")
    nodes = net.read()
    net.delete("sw2", hold=False)
    net.run_command(ExitCode.APPROVAL_MISSING)
    run_id, request = await read_waiting_request(net)
    assert net.read() == nodes
    assert not request.needs_approver
    assert any(hold.kept_by for hold in request.holds)

    await confirm(net, run_id)
    assert nodes.keys() - net.read().keys() == {"sw2", "sw2:1", CABLE}
    await net.sync()
    assert (await get_sync(net.context, "net")).state == "in_sync"


async def test_keep_of_an_approver_needs_an_approver_although_its_request_needed_none(net: Network) -> None:
    await keep(net, "sw1", "c1", token=await create_approver(net))
    net.delete("sw2", hold=False)
    await net.sync()
    _, request = await read_waiting_request(net)
    assert request.needs_approver


async def test_writer_asks_for_a_confirmation_although_the_plan_ignores_the_keep(
    net: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows = net.rows
    await keep(net, "sw3:1")
    net.rows = rows
    net.delete("sw3", hold=False)
    ignore_rejections(monkeypatch)
    await net.sync()
    run_id, request = await read_waiting_request(net)
    assert "sw3:1" in net.read()
    assert not request.needs_approver

    await confirm(net, run_id)
    assert "sw3:1" not in net.read()


@pytest.mark.long
async def test_plan_that_claims_a_confirmation_cannot_override_the_keep_of_a_rule(
    net: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = await create_approver(net)
    net.cli.declare("require_approval = { deletes = true }")
    async with Context.open(load_settings()) as with_rule:
        net.app = Application(with_rule)
        await keep(net, "sw1", "c1", token=token)

    def build_weak_keep(run_id: str, rejection: Any, _: bool) -> Keep:
        return Keep(run_id, rejection, needs_approver=False)

    net.cli.declare('require_approval = "never"')
    net.delete("sw2", hold=False)
    async with Context.open(load_settings()) as without_rules:
        net.app = Application(without_rules)
        await net.app.sync(net.write(), replace(PRUNE, only=["sw3"]))  # This records the new policy.
        with monkeypatch.context() as forger:
            forger.setattr("ledger.lifecycle.kept_objects.Keep", build_weak_keep)
            plan = await net.app.plan(net.write(), PRUNE)
        forged = plan.held or plan
        assert {hold.cause for hold in forged.holds} == {"undecided_delete"}
        await net.app.apply(forged.run, expected_checksum=forged.plan_checksum, policy=Policy(allow_deletes=True))
    _, request = await read_waiting_request(net)
    assert request.needs_approver
    assert CABLE in net.read()


async def test_rest_of_an_overriding_request_names_the_keeper_only_if_it_deletes_a_kept_object(net: Network) -> None:
    await keep(net, "sw1", "c1")
    net.delete("sw2", "sw3")
    await net.reject(await net.sync(), "sw2")
    run_id, request = await read_waiting_request(net)
    assert not request.needs_approver
    assert not any(hold.kept_by for hold in request.holds)

    await confirm(net, run_id)
    assert {"sw1", "sw2", "sw3", CABLE} - net.read().keys() == {"sw3"}
