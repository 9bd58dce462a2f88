"""The far ends of protected links are counted by node id, and no write changes one that was not counted."""

from unittest import mock

import pytest

from ledger.audit.integrity.export import export_binding, verify_export
from ledger.events.bodies.policy import ApprovalRules
from ledger.events.commit import Policy
from ledger.lifecycle.field_changes import collect_old_values, find_field_changes
from ledger.plan.changes import join_records
from ledger.plan.holds import Hold
from tests.support.harness.pipeline import Pipeline
from tests.support.harness.switches import (
    SCHEMA,
    add_switches,
    allow,
    create_from_template,
    list_members,
    name_port,
    switches,
    switches_sandbox,
)
from tests.support.plans.committed import cover
from tests.support.plans.operations import clear, create, delete_nodes, many, update
from tests.support.servers.sandbox import RunningSandbox

__all__ = ["switches", "switches_sandbox"]

BY_KIND = ApprovalRules(kinds=["LabPort"])


@pytest.fixture
def on_main(tmp_path):
    with RunningSandbox(SCHEMA, token="switches-token") as sandbox:
        yield add_switches(Pipeline(tmp_path, sandbox, "main"))


def save_delete_of_lag(switches):
    branch = switches.pipeline.sandbox.store.branches[switches.pipeline.branch]
    switches.pipeline.runs += 1
    return switches.pipeline.hand_made(delete_nodes(branch, switches.ids["po1"]))


async def reject(switches, plan):
    waiting = await switches.pipeline.request_approval(plan)
    await switches.pipeline.decide("plan.rejected", waiting.run_id)


async def list_problems(switches):
    folder = switches.pipeline.folder / "export"
    async with switches.pipeline.open_ledger() as ledger:
        await export_binding(ledger, await ledger.bindings.get(switches.pipeline.binding), folder)
    return (await verify_export(folder, log_only=True)).problems


async def test_false_names_of_the_old_members_hide_nothing(switches):
    switches.pipeline.require_approval = allow(0, "LabPort.lag")
    changes = {"po1": {"members": ([], [])}}
    plan = switches.save(
        [switches.update_lag(list_members(""))], changes, peer_ids={"members": switches.list_ids("ab")}
    )
    assert (await switches.pipeline.apply(plan)).state == "waiting"


async def test_false_ids_of_the_new_members_gain_nothing(switches):
    switches.pipeline.require_approval = allow(0, "LabPort.lag")
    plan = switches.save_members("", new_peer_ids={"members": switches.list_ids("ab")})
    assert (await switches.pipeline.apply(plan)).state == "refused"
    assert switches.bundled == "ab"


@pytest.mark.slow
@pytest.mark.parametrize(("stated", "state"), [("b", "proposed"), ("ab", "refused")])
async def test_proposal_is_held_to_what_the_default_branch_has_counted(on_main, stated, state):
    switches = on_main
    switches.pipeline.require_approval = allow(1, "LabPort.lag")
    switches.pipeline.deliver = "proposed_change"
    plan = switches.save_members("b", new_peer_ids={"members": switches.list_ids(stated)})
    assert (await switches.pipeline.apply(plan)).state == state


async def test_port_that_takes_the_name_of_a_counted_one_is_counted_again(switches):
    switches.pipeline.require_approval = allow(1, "LabPort.lag")
    assert (await switches.pipeline.apply(switches.save_members("b"))).state == "applied"
    store, branch = switches.pipeline.sandbox.store, switches.pipeline.branch
    store.update(switches.ids["a"], {"name": "old"}, branch=branch)
    store.update(switches.ids["b"], {"name": "a"}, branch=branch)
    changes = {"po1": {"members": (list_members("a").value, [])}}
    plan = switches.save([switches.update_lag(list_members(""))], changes, peer_ids={"members": switches.list_ids("b")})
    assert (await switches.pipeline.apply(plan)).state == "waiting"


def test_count_of_a_long_list_needs_linear_space():
    names = [f"p{number}" for number in range(50)]
    write = update("LabLag", {"name": "po1"}, {"name": "po1"}, list_members(names), destination_id="po1")
    [line] = cover([write], {"po1": {"members": ([], write.field_values["members"])}})
    changes = join_records([write], [line.model_copy(update={"new_peer_ids": {"members": names}})]).changes
    reach = {"LabPort.lag": {"LabPort": ["LabLag.members"]}}
    counted = find_field_changes(changes, collect_old_values(changes), allow(5, "LabPort.lag"), reach)["LabPort.lag"]
    sizes = {id(change.effects): len(change.effects) for change in counted}
    assert len({change.mark for change in counted}) == len(names)
    assert sum(sizes.values()) == 2 * len(names)  # One effect by id and one by name for each peer.


async def test_create_that_would_empty_an_old_lag_is_not_sent(switches):
    switches.pipeline.require_approval = BY_KIND
    plan = switches.save([create("LabLag", {"name": "po1"}, {"name": "po1"}, list_members(""))])
    assert (await switches.pipeline.apply(plan, policy=Policy(freshness="none"))).state == "refused"
    assert switches.bundled == "ab"


async def test_name_that_poses_as_the_id_of_a_member_is_not_sent(switches):
    switches.pipeline.require_approval = allow(1, "LabPort.lag")
    plan = switches.save([create("LabLag", {"name": "po2"}, {"name": "po2"}, many("members", "LabPort", {"id": "c"}))])
    assert (await switches.pipeline.apply(plan)).state == "refused"
    assert switches.pipeline.mutations() == []


@pytest.mark.parametrize("rules", [BY_KIND, allow(1, "LabPort.lag")], ids=["kinds", "fields"])
async def test_delete_counts_the_objects_that_it_unlinks(switches, rules):
    switches.pipeline.require_approval = rules
    outcome = await switches.pipeline.apply(save_delete_of_lag(switches), policy=Policy(allow_deletes=True))
    assert outcome.state == "waiting"


@pytest.mark.parametrize("counts_by_id", [False, True])
async def test_verify_asks_about_unlinked_objects_only_since_writers_count_them(switches, counts_by_id):
    switches.pipeline.require_approval = BY_KIND
    with (
        mock.patch("consumers.writer.run.check_approval", return_value=None),
        mock.patch("consumers.writer.run.list_rule_names", return_value=["LabPort"] if counts_by_id else []),
    ):
        await switches.pipeline.apply(save_delete_of_lag(switches), policy=Policy(allow_deletes=True))
    assert len(await list_problems(switches)) == counts_by_id


@pytest.mark.parametrize("cause", ["mass_delete", "approval_rule"], ids=["confirmation", "approval"])
async def test_waiting_plan_without_the_ids_of_its_new_peers_is_applied(switches, cause):
    switches.pipeline.require_approval = allow(2, "LabPort.lag")
    waiting = await switches.pipeline.apply(switches.save_members("bc", holds=[Hold(cause=cause, reason="so")]))
    await switches.pipeline.decide("plan.approved", waiting.run_id)
    assert (await switches.pipeline.drain(waiting.run_id)).state == "applied"
    assert switches.bundled == "bc"
    assert await list_problems(switches) == []


@pytest.mark.parametrize("source", ["netbox", "sheet"])
async def test_rejected_unlink_gets_no_allowance_at_the_other_end_after_a_rename(switches, source):
    switches.pipeline.require_approval = allow(5, "LabPort.lag")
    await reject(switches, switches.save_members("b", new_peer_ids={"members": switches.list_ids("b")}))
    switches.pipeline.sandbox.store.update(switches.ids["po1"], {"name": "po2"}, branch=switches.pipeline.branch)
    unlink = switches.update_port("a", "a", "sw1", clear("lag", "LabLag"))
    changes = {"a": {"lag": ({"peer_kind": "LabLag", "identity": {"name": "po2"}}, None)}}
    stated = {"peer_ids": {"lag": [switches.ids["po1"]]}, "new_peer_ids": {"lag": []}}
    outcome = await switches.pipeline.apply(switches.save([unlink], changes, source=source, **stated))
    assert outcome.state == "waiting"


async def test_rejected_unlink_is_not_sent_although_its_plan_hides_the_ids(switches):
    switches.pipeline.require_approval = allow(5, "LabPort.lag")
    await reject(switches, switches.save_members("b", new_peer_ids={"members": switches.list_ids("b")}))
    unlink = switches.update_port("a", "a", "sw1", clear("lag", "LabLag"))
    changes = {"a": {"lag": ({"peer_kind": "LabLag", "identity": {"name": "po1"}}, None)}}
    assert (await switches.pipeline.apply(switches.save([unlink], changes, source="sheet"))).state == "refused"
    assert switches.bundled == "ab"


@pytest.mark.parametrize(("allowance", "state"), [(0, "waiting"), (1, "applied")])
async def test_link_that_a_template_gives_is_counted(switches, allowance, state):
    switches.pipeline.require_approval = allow(allowance, "LabPort.lag")
    plan = switches.save([create_from_template("LabLag", "po2", "bundle")])
    assert (await switches.pipeline.apply(plan)).state == state


async def test_link_that_the_same_plan_adds_to_a_template_is_not_copied(switches):
    switches.pipeline.require_approval = allow(0, "LabPort.lag")
    switches.ids["empty"] = switches.pipeline.add("TemplateLabLag", template_name="empty")
    key = {"template_name": "empty"}
    edit = update("TemplateLabLag", key, key, list_members("c"), destination_id=switches.ids["empty"])
    changes = {"empty": {"members": ([], [{"peer_kind": "LabPort", "identity": name_port("c")}])}}
    plan = switches.save([edit, create_from_template("LabLag", "po2", "empty")], changes)
    assert (await switches.pipeline.apply(plan)).run.applied == 1
    assert switches.bundled == "ab"


async def test_approval_does_not_let_a_template_link_an_object_outside_the_scope(switches):
    switches.pipeline.scopes = {"netbox": ["LabLag"]}
    waiting = await switches.pipeline.request_approval(switches.save([create_from_template("LabLag", "po2", "bundle")]))
    await switches.pipeline.decide("plan.approved", waiting.run_id)
    assert (await switches.pipeline.drain(waiting.run_id)).state == "refused"
    assert switches.bundled == "ab"
