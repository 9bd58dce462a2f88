"""A create is an upsert. Whatever its plan says, it changes a protected field only on a new or a counted object."""

from datetime import datetime
from unittest import mock

import pytest

from consumers.writer.apply import ApplyLoop
from consumers.writer.guard.check import Allowance, RuleGuard
from consumers.writer.guard.new_nodes import NewNodes
from consumers.writer.guard.protections import Protections
from consumers.writer.history import RunHistory
from consumers.writer.settings import WriterHooks
from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.policy import ApprovalRules
from ledger.events.commit import Policy
from ledger.infrahub.nodes import PeerPointer
from ledger.infrahub.reader import InfrahubReader
from ledger.lifecycle.rule_names import resolve_reach
from ledger.lifecycle.scopes import Scope
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.holds import Hold
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.switches import (
    allow,
    create_from_template,
    create_port,
    list_members,
    name_port,
    switches,
    switches_sandbox,
)
from tests.support.plans.operations import create, delete_nodes, one, update

__all__ = ["switches", "switches_sandbox"]


@pytest.fixture(autouse=True)
def protect_ports(switches):
    switches.pipeline.require_approval = allow(0, "LabPort.enabled")


def save_create_before_rename(switches, *, enabled=False, **options):
    operations = [create_port("a", enabled=enabled), switches.update_port("a", "old")]
    return switches.save(operations, {"a": {"name": ("a", "old")}}, **options)


async def read_counts(switches, outcome):
    async with switches.pipeline.open_ledger() as ledger:
        run = await ledger.runs.get(switches.pipeline.binding_id, outcome.run_id)
    return run.created, run.updated


def copy_port_to_new_switch(switches):
    """Give sw2 the port x as soon as it exists, as its template would."""

    def copy(_progress):
        branch = switches.pipeline.sandbox.store.branches[switches.pipeline.branch]
        for node in list(branch.iter_nodes("LabSwitch")):
            if node.read("name") == "sw2" and "x" not in switches.ids:
                switches.ids["x"] = switches.pipeline.add("LabPort", name="x", switch=node.id)

    switches.pipeline.hooks = WriterHooks(on_progress=copy)


async def test_create_before_the_rename_that_frees_its_key_is_not_sent(switches):
    outcome = await switches.pipeline.apply(save_create_before_rename(switches))
    assert outcome.state == "refused"
    assert switches.shut == ""


async def test_create_under_the_temporary_name_of_an_old_port_is_not_sent(switches):
    step_id = canonical_operation_id("update", "LabPort", name_port("new"), 1)
    step = switches.update_port("a", "new").model_copy(update={"step": 1, "operation_id": step_id})
    operations = [step, create_port("new", enabled=False), switches.update_port("a", "a")]
    outcome = await switches.pipeline.apply(switches.save(operations, {"a": {"name": ("a", "a")}}))
    assert outcome.run.applied == 1
    assert switches.shut == ""


async def test_false_rename_of_a_switch_does_not_make_its_ports_new(switches):
    switch_id = switches.ids["sw1"]
    rename = update("LabSwitch", {"id": switch_id}, {"name": "sw1", "note": "checked"}, destination_id=switch_id)
    changes = {"sw1": {"name": ("sw1", "sw1"), "note": (None, "checked")}}
    outcome = await switches.pipeline.apply(switches.save([create_port("a", enabled=False), rename], changes))
    assert outcome.run.started_position is not None
    assert switches.shut == ""


@pytest.mark.parametrize("given", ["sw1", "#0"], ids=["name", "placeholder"])
async def test_name_that_poses_as_the_id_of_a_parent_is_not_sent(switches, given):
    identity = {"name": "a", "switch": {"peer_kind": "LabSwitch", "identity": {"id": given}}}
    port = create("LabPort", identity, {"name": "a", "enabled": False}, one("switch", "LabSwitch", id=given))
    outcome = await switches.pipeline.apply(switches.save([port]))
    assert outcome.state == "refused"
    assert switches.pipeline.mutations() == []


async def test_id_of_a_deleted_parent_is_not_sent_although_an_earlier_write_has_confirmed_it(switches):
    pipeline = switches.pipeline
    switch_id = pipeline.add("LabSwitch", name="sw2")
    identity = {"name": "x", "switch": {"peer_kind": "LabSwitch", "identity": {"id": switch_id}}}
    port = create("LabPort", identity, {"name": "x"}, one("switch", "LabSwitch", id=switch_id))
    peers = {"switch": {PeerPointer("LabSwitch", switch_id)}}
    delete = delete_nodes(pipeline.sandbox.store.branches[pipeline.branch], switch_id)
    async with pipeline.open_reader() as reader:
        schema, rules = await reader.schema(), pipeline.require_approval
        protections = Protections(rules, resolve_reach(rules, schema), Scope("netbox", {}, schema))
        new_nodes = NewNodes(schema, reader, reader.read_own_creation, RunHistory("run"))
        guard = RuleGuard(protections, Allowance(), new_nodes, schema, reader)
        assert await guard.check(port, peers) == []

        await guard.check(delete, {})
        pipeline.sandbox.store.delete(switch_id, branch=pipeline.branch)
        assert len(await guard.check(port, peers)) == 1


@pytest.mark.parametrize(("cause", "shut"), [("mass_delete", ""), ("approval_rule", "a")])
async def test_only_an_approval_lifts_the_guard(switches, cause, shut):
    waiting = await switches.pipeline.apply(save_create_before_rename(switches, holds=[Hold(cause=cause, reason="so")]))
    await switches.pipeline.decide("plan.approved", waiting.run_id)
    outcome = await switches.pipeline.drain(waiting.run_id)
    assert outcome.run.started_position is not None
    assert switches.shut == shut


async def test_create_that_lands_without_changing_a_protected_value_counts_as_an_update(switches):
    outcome = await switches.pipeline.apply(save_create_before_rename(switches, enabled=True))
    assert outcome.state == "applied"
    assert await read_counts(switches, outcome) == (0, 2)


async def test_outcome_of_an_earlier_release_keeps_its_count(switches):
    call_destination = ApplyLoop._call_destination

    async def omit_existed(loop, operation):
        return (await call_destination(loop, operation)).model_copy(update={"existed": False})

    with mock.patch.object(ApplyLoop, "_call_destination", omit_existed):
        outcome = await switches.pipeline.apply(save_create_before_rename(switches, enabled=True))
    assert switches.pipeline.events("operation.applied")[0]["adopted"]
    assert await read_counts(switches, outcome) == (1, 1)


async def test_create_whose_answer_is_lost_is_repeated_and_counts_as_created(switches):
    switches.pipeline.sandbox.faults.add(FaultRule(answer=FaultAnswer.TEXT_500, write=True))
    plan = switches.save([create_port("new", enabled=False)])
    outcome = await switches.pipeline.apply(plan, policy=Policy(on_unknown="converge"))
    assert outcome.state == "applied"
    assert await read_counts(switches, outcome) == (1, 0)


async def test_new_port_is_read_once_and_other_kinds_not_at_all(switches):
    async def count_requests(rules, number):
        switches.pipeline.require_approval = rules
        switches.pipeline.sent.clear()
        site = create("LabSite", {"name": f"s{number}"}, {"name": f"s{number}"})
        plan = switches.save([site, create_port(f"p{number}", enabled=False)])
        with mock.patch("consumers.writer.admission.freshness.expiry.PassedCheck.allows", return_value=True):
            assert (await switches.pipeline.apply(plan, policy=Policy(freshness="objects"))).state == "applied"
        return len(switches.pipeline.sent)

    await count_requests(ApprovalRules(deletes=True), 0)
    unguarded = await count_requests(ApprovalRules(deletes=True), 1)
    assert await count_requests(allow(0, "LabPort.enabled"), 2) == unguarded + 1


async def test_null_gets_no_allowance_if_the_default_value_was_rejected(switches):
    pipeline = switches.pipeline
    pipeline.require_approval = allow(5, "LabPort.enabled")
    pipeline.sandbox.store.update(switches.ids["a"], {"enabled": False}, branch=pipeline.branch)

    def save_enabled(value):
        port = switches.update_port("a", "a").model_copy(update={"payload": {"name": "a", "enabled": value}})
        return switches.save([port], {"a": {"enabled": (False, value)}})

    rejected = await pipeline.request_approval(save_enabled(True))
    await pipeline.decide("plan.rejected", rejected.run_id)
    assert (await pipeline.apply(save_enabled(None))).state == "waiting"


async def test_update_that_gives_a_written_node_another_kind_is_stale(switches):
    switch = create("LabSwitch", {"name": "sw1"}, {"name": "sw1"})
    disguised = update("LabLag", {"name": "x"}, {"name": "x"}, list_members(""), destination_id=switches.ids["sw1"])
    plan = switches.save([switch, disguised], {"sw1": {"members": ([], [])}})
    switches.pipeline.require_approval = allow(0, "LabSwitch.note")
    assert (await switches.pipeline.apply(plan)).exit_code is ExitCode.STALE


async def test_component_of_a_template_is_new(switches):
    copy_port_to_new_switch(switches)
    operations = [create_from_template("LabSwitch", "sw2", "access"), create_port("x", "sw2", enabled=False)]
    assert (await switches.pipeline.apply(switches.save(operations))).state == "applied"
    assert switches.get_node("x").read("enabled") is False


async def test_old_port_that_moves_to_a_switch_with_a_template_is_not_new(switches):
    step_id = canonical_operation_id("update", "LabPort", name_port("x", "sw2"), 1)
    step = switches.update_port("a", "x", "sw2").model_copy(update={"step": 1, "operation_id": step_id})
    switch = create_from_template("LabSwitch", "sw2", "access")
    operations = [switch, step, create_port("x", "sw2", enabled=False), switches.update_port("a", "a")]
    parent = name_port("a")["switch"]
    plan = switches.save(operations, {"a": {"name": ("a", "a"), "switch": (parent, parent)}})
    assert (await switches.pipeline.apply(plan)).run.applied == 2
    assert switches.shut == ""


@pytest.mark.parametrize(("port_year", "state"), [(2001, "applied"), (1999, "refused")])
async def test_after_a_resumption_only_a_port_that_is_no_older_than_its_switch_is_new(switches, port_year, state):
    copy_port_to_new_switch(switches)
    site = create("LabSite", {"name": "ams"}, {"name": "ams"})
    operations = [create_from_template("LabSwitch", "sw2", "access"), site, create_port("x", "sw2", enabled=False)]
    switches.pipeline.sandbox.faults.add(FaultRule(answer=FaultAnswer.TEXT_500, contains="LabSiteUpsert"))
    interrupted = await switches.pipeline.apply(switches.save(operations))

    async def read_creation(_reader, kind, _node_id):
        return datetime.fromisoformat(f"{port_year if kind == 'LabPort' else 2000}-01-01T00:00:00Z")

    with mock.patch.object(InfrahubReader, "read_own_creation", read_creation):
        assert (await switches.pipeline.resume(interrupted.run_id)).state == state


async def test_after_a_resumption_a_new_parent_is_recognised_by_its_id(switches):
    site = create("LabSite", {"name": "ams"}, {"name": "ams"})
    operations = [create_from_template("LabSwitch", "sw2", "access"), site, create_port("a", "sw2", enabled=False)]
    switches.pipeline.sandbox.faults.add(FaultRule(answer=FaultAnswer.TEXT_500, contains="LabSiteUpsert"))
    interrupted = await switches.pipeline.apply(switches.save(operations))
    store, branch = switches.pipeline.sandbox.store, switches.pipeline.branch
    store.update(switches.pipeline.events("operation.applied")[0]["node_id"], {"name": "spare"}, branch=branch)
    store.update(switches.ids["sw1"], {"name": "sw2"}, branch=branch)

    # Equal times of creation leave only the id to tell the two switches apart.
    made_at = datetime.fromisoformat("2000-01-01T00:00:00Z")
    with mock.patch.object(InfrahubReader, "read_own_creation", return_value=made_at):
        outcome = await switches.pipeline.resume(interrupted.run_id)
    assert outcome.state == "refused"
    assert switches.shut == ""


async def test_template_with_protected_components_needs_an_approver(switches):
    switches.pipeline.require_approval = ApprovalRules(kinds=["LabPort"])
    outcome = await switches.pipeline.apply(switches.save([create_from_template("LabSwitch", "sw2", "access")]))
    assert outcome.state == "waiting"
