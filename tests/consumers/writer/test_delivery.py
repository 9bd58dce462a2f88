"""The default branch's writer delivers plans through branches and Proposed Changes."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from consumers.writer.lease import LeaseLostError
from consumers.writer.run import RunOutcome
from consumers.writer.settings import Failpoint
from ledger.core.errors import Remedy
from ledger.core.exit_codes import ExitCode
from ledger.core.principal import Principal
from ledger.database.errors import CommandRefusedError
from ledger.events.catalog import EventKind
from ledger.events.commit import Policy
from ledger.lifecycle.proposals import get_branch_name
from ledger.plan.errors import ProposalOpenError, StalePlanError
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.delivery import PROPOSE, DeliveryLab, hosts
from tests.support.harness.lab import SCHEMA
from tests.support.harness.pipeline import Pipeline
from tests.support.servers.postgres import run_in_thread
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[DeliveryLab]:
    with RunningSandbox(SCHEMA, token="delivery-token") as sandbox:
        yield DeliveryLab(Pipeline(tmp_path, sandbox, "main"))


def die() -> None:
    raise LeaseLostError("Simulated death.", next_action="wait")


def get_codes(outcome: RunOutcome) -> list[str]:
    return [finding.code for finding in outcome.findings]


# Proposing


@pytest.mark.slow
async def test_plan_is_applied_to_a_new_branch_and_proposed(lab: DeliveryLab) -> None:
    outcome = await lab.propose(hosts(a="1", b="1"))
    run = await lab.get_run(outcome.run_id)
    [change] = lab.changes
    assert (run.state, run.exit_code, outcome.exit_code) == ("proposed", ExitCode.DONE, ExitCode.DONE)
    assert (lab.pipeline.count("LabHost"), lab.on_branch(run.run_id).count("LabHost")) == (0, 2)
    assert (await lab.read_ownership()).objects == {}
    assert run.proposal is not None
    assert run.proposal.url == f"{lab.pipeline.sandbox.url}/proposed-changes/{change.id}"
    for text in (run.plan_checksum, f"/bindings/{run.binding_id}/runs/{run.run_id}/review", "2 create"):
        assert text in change.description
    with pytest.raises(CommandRefusedError):
        await lab.pipeline.resume(run.run_id)


async def test_proposed_run_lists_the_operations_of_its_branch(lab: DeliveryLab) -> None:
    outcome = await lab.propose(hosts(a="1"))
    async with lab.pipeline.open_ledger() as ledger:
        run = await ledger.runs.get(lab.pipeline.binding_id, outcome.run_id, with_operation_ids=True)
        assert run is not None
        [operation] = await ledger.runs.list_operations(run)
    assert (operation.outcome, run.applied_operations) == ("applied", [operation.operation_id])


@pytest.mark.slow
async def test_destination_enforces_delivery_except_for_claims(lab: DeliveryLab) -> None:
    lab.pipeline.deliver = "proposed_change"
    lab.pipeline.add("LabHost", name="a", note="1")
    assert (await lab.pipeline.apply(await lab.plan("netbox", hosts(a="1")))).ending == "run.applied"
    assert (lab.branches, (await lab.get_state("a")).claimants) == ([], ["netbox"])

    lab.pipeline.deliver = None  # The recorded setting holds.
    assert (await lab.pipeline.apply(await lab.plan("netbox", hosts(a="2")))).ending == "run.proposed"
    assert lab.find("a").values["note"] == "1"


@pytest.mark.slow
async def test_direct_run_cannot_go_on_once_delivery_is_enforced(lab: DeliveryLab) -> None:
    lab.fail(kind="LabHost", nth=2, answer=FaultAnswer.INVALID_VALUE)
    run_id = (await lab.pipeline.apply(await lab.plan("netbox", hosts(a="1", b="1")))).run_id
    lab.pipeline.deliver = "proposed_change"
    assert (await lab.pipeline.resume(run_id)).ending == "plan.refused"
    assert (lab.pipeline.count("LabHost"), lab.branches) == (1, [])


@pytest.mark.slow
async def test_approval_on_the_default_branch_is_enough(lab: DeliveryLab) -> None:
    lab.pipeline.require_approval = "always"
    waiting = await lab.propose(hosts(a="1"))
    assert (waiting.ending, lab.branches) == ("approval.requested", [])
    await lab.pipeline.decide("plan.approved", waiting.run_id)
    assert (await lab.pipeline.drain(waiting.run_id)).ending == "run.proposed"
    await lab.verify()


@pytest.mark.slow
async def test_recorded_limits_of_the_default_branch_hold_on_the_branch(lab: DeliveryLab) -> None:
    lab.pipeline.max_deletes = 500
    await lab.admit_anything()
    lab.pipeline.max_deletes = None
    branch = lab.on_branch((await lab.propose(hosts(a="1"))).run_id)
    async with branch.open_ledger() as ledger:
        _, policy = await ledger.policies.get_last(branch.binding_id)
    assert (policy.max_deletes, policy.deliver) == (500, "direct")


@pytest.mark.slow
async def test_commit_to_the_branch_gets_no_privileges(lab: DeliveryLab) -> None:
    lab.pipeline.require_approval = "always"
    plan = await lab.plan("netbox", hosts(a="1"))
    await lab.pipeline.apply(plan, policy=PROPOSE)
    lab.pipeline.sandbox.store.create_branch(get_branch_name(plan.run_id))
    branch = lab.on_branch(plan.run_id)

    refusal = await branch.apply(plan, policy=PROPOSE)
    assert [finding.checked for finding in refusal.findings] == ["the plan's destination"]
    assert (await branch.resume(plan.run_id, Policy(allow_destination_change=True))).ending == "approval.requested"

    await lab.pipeline.decide("plan.approved", plan.run_id)
    assert (await lab.pipeline.drain(plan.run_id)).ending == "plan.refused"
    assert (branch.count("LabHost"), lab.changes) == (0, [])


@pytest.mark.slow
async def test_delivery_covers_only_its_own_plan_and_only_while_it_lasts(lab: DeliveryLab) -> None:
    plan = await lab.plan("netbox", hosts(a="1"))
    lab.fail(kind="LabHost", answer=FaultAnswer.INVALID_VALUE)
    await lab.pipeline.apply(plan, policy=PROPOSE)
    branch = lab.on_branch(plan.run_id)
    async with branch.open_ledger() as ledger:
        assert await ledger.proposals.find_delivery(branch.build_commit(plan)) is not None
        assert await ledger.proposals.find_delivery(branch.build_commit(plan, plan_checksum="0" * 64)) is None
    assert (await branch.resume(plan.run_id)).ending == "plan.refused"


async def test_foreign_branch_of_the_same_name_is_neither_used_nor_removed(lab: DeliveryLab) -> None:
    lab.pipeline.retention_days = 0
    plan = await lab.plan("netbox", hosts(a="1"))
    lab.pipeline.sandbox.store.create_branch(get_branch_name(plan.run_id))
    assert (await lab.pipeline.apply(plan, policy=PROPOSE)).ending == "plan.refused"
    assert lab.pipeline.events("branch.removed")
    assert (lab.on_branch(plan.run_id).count("LabHost"), lab.changes) == (0, [])


@pytest.mark.slow
@pytest.mark.main_scenario
async def test_source_has_one_open_proposal(lab: DeliveryLab) -> None:
    await lab.propose(hosts(a="1"))
    second = await lab.propose(hosts(b="1"))
    assert (get_codes(second), len(lab.branches)) == ([ProposalOpenError.code], 1)
    assert (await lab.propose(hosts(c="1"), source="cmdb")).ending == "run.proposed"


# Failures on the branch


@pytest.mark.slow
async def test_failed_write_belongs_to_the_source_and_can_be_resumed(lab: DeliveryLab) -> None:
    lab.fail(kind="LabHost", nth=2, answer=FaultAnswer.PERMISSION_DENIED)
    outcome = await lab.propose(hosts(a="1", b="1"))
    run = await lab.get_run(outcome.run_id)
    assert (run.state, outcome.exit_code, lab.changes) == ("failed", ExitCode.STOPPED_UNWRITTEN, [])
    assert run.failure is not None
    assert run.failure.is_about_write
    async with lab.pipeline.open_ledger() as ledger:
        [failed] = await ledger.syncs.list_failed_writes(run.binding_id, "netbox")
        assert (failed.operation.identity, failed.attempts.position) == ({"name": "b"}, run.ended_position)

        assert (await lab.pipeline.resume(run.run_id)).ending == "run.proposed"
        assert await ledger.syncs.list_failed_writes(run.binding_id, "netbox") == []
    assert (len(lab.branches), lab.on_branch(run.run_id).count("LabHost")) == (1, 2)
    await lab.verify()


@pytest.mark.slow
async def test_next_delivery_removes_the_branch_of_a_failed_one(lab: DeliveryLab) -> None:
    lab.fail(kind="LabHost", nth=2, answer=FaultAnswer.INVALID_VALUE)
    failed = await lab.propose(hosts(a="1", b="1"))
    lab.fail(mutation="BranchDelete", answer=FaultAnswer.PERMISSION_DENIED)
    second = await lab.propose(hosts(a="1"))
    assert (second.ending, len(lab.branches)) == ("run.proposed", 2)
    assert [finding.remedy for finding in (await lab.pipeline.resume(failed.run_id)).findings] == [Remedy.REPLAN]
    assert lab.branches == [get_branch_name(second.run_id)]


@pytest.mark.slow
async def test_stop_reaches_the_run_on_the_branch(lab: DeliveryLab) -> None:
    run_id = await lab.pipeline.commit(await lab.plan("netbox", hosts(a="1", b="1")), policy=PROPOSE)
    lab.at(Failpoint.AFTER_RUN_STARTED, die)
    with pytest.raises(LeaseLostError):
        await lab.pipeline.drain(run_id)
    await lab.pipeline.stop(run_id)
    assert (await lab.pipeline.drain(run_id)).ending == "run.stopped"
    assert ((await lab.get_run(run_id)).open_commands, lab.changes) == ([], [])
    assert (await lab.pipeline.resume(run_id)).ending == "run.proposed"
    await lab.verify()


@pytest.mark.slow
async def test_refused_proposed_change_can_be_resumed(lab: DeliveryLab) -> None:
    lab.fail(mutation="CoreProposedChangeCreate", answer=FaultAnswer.PERMISSION_DENIED)
    refused = await lab.propose(hosts(a="1"))
    assert refused.ending == "plan.refused"
    advice = refused.findings[0].next_action
    assert f"the writes are on branch '{get_branch_name(refused.run_id)}'" in advice
    assert f"apply-ledger resume {refused.run_id}" in advice
    assert (await lab.pipeline.resume(refused.run_id)).ending == "run.proposed"


@pytest.mark.slow
async def test_delivery_waits_for_a_merge_in_progress(lab: DeliveryLab) -> None:
    lab.fail(mutation="CoreProposedChangeCreate", answer=FaultAnswer.MERGE_IN_PROGRESS, count=5)
    assert (await lab.propose(hosts(a="1"))).ending == "run.proposed"


# The end of a proposal


@pytest.mark.long
@pytest.mark.slow
async def test_closing_by_a_person_is_a_rejection_that_can_be_lifted(lab: DeliveryLab) -> None:
    run_id = (await lab.propose(hosts(a="1"))).run_id
    lab.close()
    assert "rejected by grace" in (await lab.propose(hosts(a="1"))).findings[0].message
    assert await lab.get_proposal_state(run_id) == ("rejected", "rejected")

    checksum = (await lab.get_run(run_id)).plan_checksum
    async with lab.pipeline.open_ledger() as ledger:
        await ledger.approvals.decide_plan(
            lab.pipeline.binding_id, run_id, EventKind.REJECTION_LIFTED, checksum, reason="ok", by=Principal(name="ada")
        )
    assert (await lab.propose(hosts(a="1"))).ending == "run.proposed"
    await lab.verify()


@pytest.mark.slow
async def test_merge_of_the_branch_alone_is_no_rejection(lab: DeliveryLab) -> None:
    run_id = (await lab.propose(hosts(a="1"))).run_id
    lab.pipeline.sandbox.store.merge_branch(get_branch_name(run_id))
    await lab.admit_anything()
    assert (lab.changes[0].state, await lab.get_proposal_state(run_id)) == ("canceled", ("proposed", "merged"))


@pytest.mark.slow
@pytest.mark.parametrize("closer", ["person", "writer"])
async def test_closed_proposal_counts_as_merged_once_its_branch_is(lab: DeliveryLab, closer: str) -> None:
    run_id = (await lab.propose(hosts(a="1"))).run_id
    if closer == "person":
        lab.close()
        await lab.admit_anything()
    else:
        await lab.pipeline.apply(await lab.plan_withdrawal(run_id, hosts(b="1")))
    lab.pipeline.sandbox.store.merge_branch(get_branch_name(run_id))
    await lab.admit_anything()

    assert (await lab.get_run(run_id)).status == "merged"
    async with lab.pipeline.open_ledger() as ledger:
        assert await ledger.approvals.list_rejections(lab.pipeline.binding_id) == []
    await lab.verify()


@pytest.mark.parametrize("death", [Failpoint.BEFORE_PROPOSAL_CLOSED, Failpoint.AFTER_PROPOSAL_CLOSED])
@pytest.mark.slow
async def test_withdrawal_is_no_rejection_even_after_a_crash(lab: DeliveryLab, death: Failpoint) -> None:
    first = (await lab.propose(hosts(a="1"))).run_id
    second = await lab.pipeline.commit(await lab.plan_withdrawal(first, hosts(a="2")), policy=PROPOSE)
    lab.at(death, die)
    with pytest.raises(LeaseLostError):
        await lab.pipeline.drain(second)
    lab.fail(mutation="CoreProposedChangeUpdate", answer=FaultAnswer.DROP)
    assert (await lab.pipeline.drain(second)).ending == "run.proposed"
    assert [change.state for change in lab.changes] == ["closed", "open"]
    assert lab.changes[0].description.count("drops or replaces 1 change") == 1
    assert await lab.get_proposal_state(first) == ("superseded", "withdrawn")
    await lab.verify()


@pytest.mark.slow
async def test_lost_request_to_close_a_proposal_is_repeated(lab: DeliveryLab) -> None:
    first = (await lab.propose(hosts(a="1"))).run_id
    second = await lab.pipeline.commit(await lab.plan_withdrawal(first, hosts(a="2")), policy=PROPOSE)
    lab.fail(mutation="CoreProposedChangeUpdate", answer=FaultAnswer.DROP, write=False)
    assert (await lab.pipeline.drain(second)).ending == "run.proposed"
    assert [change.state for change in lab.changes] == ["closed", "open"]


@pytest.mark.slow
async def test_merge_during_a_withdrawal_makes_the_plan_stale(lab: DeliveryLab) -> None:
    first = (await lab.propose(hosts(a="1"))).run_id
    withdrawal = await lab.plan_withdrawal(first, hosts(b="1"))
    lab.at(Failpoint.BEFORE_PROPOSAL_CLOSED, lab.merge)
    assert get_codes(await lab.pipeline.apply(withdrawal, policy=PROPOSE)) == [StalePlanError.code]
    assert await lab.get_proposal_state(first) == ("proposed", "merged")


@pytest.mark.slow
async def test_branches_of_ended_proposals_are_removed_after_retention(lab: DeliveryLab) -> None:
    await lab.propose(hosts(a="1"))
    lab.merge()
    await lab.propose(hosts(b="1"), source="cmdb")
    lab.close()
    still_open = await lab.propose(hosts(c="1"), source="git")
    assert len(lab.branches) == 3

    lab.pipeline.retention_days = 0
    lab.pipeline.add("LabHost", name="b", note="1")
    await lab.admit_anything()
    assert lab.branches == [get_branch_name(still_open.run_id)]
    assert [body["merged"] for body in lab.pipeline.events("branch.closed")] == [True, False]
    await lab.verify()


@pytest.mark.slow
async def test_branch_that_cannot_be_deleted_does_not_keep_the_others(lab: DeliveryLab) -> None:
    await lab.propose(hosts(a="1"))
    lab.close()
    await lab.propose(hosts(b="1"), source="cmdb")
    lab.close()
    lab.pipeline.retention_days = 0
    lab.fail(mutation="BranchDelete", answer=FaultAnswer.PERMISSION_DENIED)
    await lab.admit_anything()
    assert len(lab.branches) == 1
    await lab.admit_anything()
    assert lab.branches == []


# Crashes and lost responses


@pytest.mark.parametrize("is_executed", [True, False])
@pytest.mark.parametrize("mutation", ["BranchCreate", "CoreProposedChangeCreate"])
@pytest.mark.slow
async def test_lost_response_leaves_one_branch_and_one_proposal(
    lab: DeliveryLab, mutation: str, is_executed: bool
) -> None:
    lab.fail(mutation=mutation, answer=FaultAnswer.DROP, write=is_executed)
    assert (await lab.propose(hosts(a="1"))).ending == "run.proposed"
    sent = [entry for entry in lab.pipeline.mutations() if entry.mutation == mutation]
    assert (len(lab.branches), len(lab.changes), len(sent)) == (1, 1, 1 if is_executed else 2)


@pytest.mark.slow
async def test_lost_response_to_a_deletion_leaves_the_branch_removed(lab: DeliveryLab) -> None:
    run_id = (await lab.propose(hosts(a="1"))).run_id
    lab.close()
    lab.pipeline.retention_days = 0
    lab.fail(mutation="BranchDelete", answer=FaultAnswer.DROP)
    await lab.admit_anything()
    assert (lab.branches, lab.pipeline.kinds(run_id)[-1]) == ([], "branch.removed")


@pytest.mark.slow
async def test_crash_after_a_deletion_leaves_the_branch_removed(lab: DeliveryLab) -> None:
    run_id = (await lab.propose(hosts(a="1"))).run_id
    lab.merge()
    lab.pipeline.retention_days = 0
    lab.at(Failpoint.AFTER_BRANCH_DELETED, die)
    with pytest.raises(LeaseLostError):
        await lab.admit_anything()
    await lab.admit_anything()
    assert (lab.branches, lab.pipeline.kinds(run_id)[-1]) == ([], "branch.removed")


@pytest.mark.slow
async def test_proposal_that_was_merged_before_recovery_is_not_opened_again(lab: DeliveryLab) -> None:
    run_id = await lab.pipeline.commit(await lab.plan("netbox", hosts(a="1")), policy=PROPOSE)
    lab.at(Failpoint.AFTER_PROPOSAL_OPENED, die)
    with pytest.raises(LeaseLostError):
        await lab.pipeline.drain(run_id)
    lab.merge()
    assert (await lab.pipeline.drain(run_id)).ending == "run.proposed"
    assert [entry.mutation for entry in lab.pipeline.mutations()] == ["BranchCreate", "CoreProposedChangeCreate"]


# Freezes


async def freeze(lab: DeliveryLab) -> None:
    async with lab.pipeline.open_ledger() as ledger:
        await ledger.freezes.freeze(lab.pipeline.binding_id, Principal(name="ada"), "INC-1")


async def unfreeze(lab: DeliveryLab) -> None:
    async with lab.pipeline.open_ledger() as ledger:
        standing = await ledger.freezes.get(lab.pipeline.binding_id)
        assert standing is not None
        await ledger.freezes.unfreeze(standing.binding_id, Principal(name="ada"), "over", position=standing.position)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("point", "written"),
    [
        (Failpoint.BEFORE_PLAN_STORED, None),
        (Failpoint.BEFORE_BRANCH_CREATED, None),
        (Failpoint.AFTER_BRANCH_COMMIT, 0),
        (Failpoint.BEFORE_DISPATCH, 1),
        (Failpoint.BEFORE_PROPOSAL_OPENED, 2),
    ],
)
async def test_freeze_halts_a_delivery_at_every_step(lab: DeliveryLab, point: Failpoint, written: int | None) -> None:
    lab.at(point, lambda: run_in_thread(freeze(lab)))
    run_id = (await lab.propose(hosts(a="1", b="1"))).run_id
    assert ((await lab.pipeline.drain(run_id)).ending, lab.changes) == ("left_open", [])
    assert (lab.on_branch(run_id).count("LabHost") if lab.branches else None) == written

    await unfreeze(lab)
    assert (await lab.pipeline.drain(run_id)).ending == "run.proposed"
    assert (lab.on_branch(run_id).count("LabHost"), len(lab.changes)) == (2, 1)
    await lab.verify()


@pytest.mark.slow
async def test_delivery_can_be_stopped_during_a_freeze(lab: DeliveryLab) -> None:
    lab.at(Failpoint.BEFORE_DISPATCH, lambda: run_in_thread(freeze(lab)))
    run_id = (await lab.propose(hosts(a="1", b="1"))).run_id
    await lab.pipeline.stop(run_id)
    assert (await lab.pipeline.drain(run_id)).ending == "run.stopped"


@pytest.mark.slow
async def test_expired_branch_is_removed_only_after_a_freeze(lab: DeliveryLab) -> None:
    await lab.propose(hosts(a="1"))
    lab.close()
    lab.pipeline.retention_days = 0
    lab.at(Failpoint.AFTER_TERMINAL, lambda: run_in_thread(freeze(lab)))
    await lab.admit_anything()
    assert len(lab.branches) == 1
    await unfreeze(lab)
    await lab.admit_anything()
    assert lab.branches == []


@pytest.mark.slow
async def test_edit_on_the_branch_before_a_resend_stays(lab: DeliveryLab) -> None:
    await lab.sync("netbox", hosts(a="old"))
    sandbox, node_id = lab.pipeline.sandbox, lab.find("a").id

    def edit_on_branch() -> None:
        sandbox.store.update(node_id, {"note": "by hand"}, branch=lab.branches[0])

    sandbox.faults.add(FaultRule(kind="LabHost", answer=FaultAnswer.SHED_429), before=edit_on_branch)
    outcome = await lab.propose(hosts(a="new"))
    assert lab.on_branch(outcome.run_id).values("LabHost", name="a")["note"] == "by hand"
    assert lab.changes == []
