"""Held plans in the writer: who may decide, what makes them stale, and how requests and rejections are narrowed."""

from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from ledger.app.producer_backend.local import find_staleness
from ledger.audit.integrity.verify import verify_binding
from ledger.core.exit_codes import ExitCode
from ledger.core.principal import Principal
from ledger.database.errors import CommandRefusedError, DecisionForbiddenError
from ledger.events.bodies.policy import ApprovalRules
from ledger.events.catalog import EventKind
from ledger.lifecycle.approval_rules import AGNOSTIC_HOLD
from ledger.lifecycle.approvals import Approval
from ledger.plan.holds import Hold
from ledger.plan.manifest import PlanHeader
from ledger.plan.read import load_plan_artifact
from ledger.plan.write import write_plan_artifact
from ledger.store.approvals import ApprovalQueries
from tests.support.harness.lab import SCHEMA, Inventory, Lab
from tests.support.harness.pipeline import open_branch
from tests.support.plans.operations import update
from tests.support.servers.sandbox import RunningSandbox

DOUBT = Hold(cause="manual_edit", reason="a guard doubts it")
RULE = Hold(cause="approval_rule", reason="a rule covers it")
WAITING = ExitCode.APPROVAL_MISSING


def hosts(**notes: str) -> Inventory:
    return {"Host": {name: {"note": note} for name, note in ({"a": "1", "b": "1", "c": "1"} | notes).items()}}


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token="holds-token") as running:
        yield running


@pytest.fixture
async def lab(sandbox: RunningSandbox, tmp_path: Path) -> Lab:
    """Return three synced hosts, without an approval rule."""
    lab = Lab(open_branch(sandbox, tmp_path))
    await submit(lab, hosts())
    return lab


async def plan(lab: Lab, inventory: Inventory, *, held: bool = False, source: str = "netbox", **header: Any) -> Path:
    """Plan an inventory, and save the plan again with these fields. ``held`` lets a guard hold all of it."""
    artifact = load_plan_artifact((await lab.plan(source, inventory)).run_dir)
    async with lab.pipeline.open_ledger() as ledger:
        revision = await ledger.sources.get_revision(lab.pipeline.binding_id, source)
    fields = {name: getattr(artifact.manifest, name) for name in PlanHeader.model_fields}
    fields |= {"source_snapshot": [], "source_revision": revision, "holds": [DOUBT] if held else None} | header
    lab.pipeline.runs += 1
    run_dir = lab.pipeline.root / source / f"run-{lab.pipeline.runs}"
    run_dir.mkdir()
    cause = {"hold": fields["holds"][0].cause if held else None}
    write_plan_artifact(
        run_dir,
        PlanHeader(**fields),
        artifact.operations,
        created_at=datetime.fromisoformat(artifact.manifest.created_at).replace(minute=lab.pipeline.runs),
        coverage=[line.model_copy(update=cause) for line in artifact.coverage or ()],
        claims=artifact.claims,
    )
    return run_dir


async def submit(lab: Lab, inventory: Inventory, **options: Any) -> str:
    return (await lab.pipeline.apply(await plan(lab, inventory, **options))).run_id


async def get_approval(lab: Lab, run_id: str) -> Approval:
    async with lab.pipeline.open_ledger() as ledger:
        approval = await ledger.approvals.get(lab.pipeline.binding_id, run_id)
    assert approval is not None
    return approval


async def decide_as_committer(lab: Lab, kind: str, run_id: str) -> None:
    checksum = (await get_approval(lab, run_id)).request.plan_checksum
    async with lab.pipeline.open_ledger() as ledger:
        await ledger.approvals.decide_plan(
            lab.pipeline.binding_id, run_id, EventKind(kind), checksum, reason="mine", by=Principal(name="ada")
        )


async def release(lab: Lab, run_id: str) -> ExitCode:
    await decide_as_committer(lab, "plan.approved", run_id)
    return (await lab.pipeline.drain(run_id)).exit_code


async def reject_only(lab: Lab, run_id: str, *targets: str) -> str:
    """Reject some changes as an approver, let the writer narrow the request, and return the remainder."""
    await lab.pipeline.decide("plan.rejected", run_id, *targets)
    await lab.pipeline.drain(run_id)
    return str((await get_approval(lab, run_id)).remainder)


async def list_names(lab: Lab, state: str) -> list[str]:
    async with lab.pipeline.open_ledger() as ledger:
        read = ledger.approvals.list_waiting_changes if state == "waiting" else ledger.approvals.list_rejected_changes
        return sorted(change.operation.identity["name"] for change in await read(lab.pipeline.binding_id, "netbox"))


def get_notes(lab: Lab) -> str:
    return "".join(lab.find(name).values["note"] for name in "abc")


async def require_intact(lab: Lab) -> None:
    async with lab.pipeline.open_ledger() as ledger:
        assert (await verify_binding(ledger, lab.pipeline.binding)).problems == []


async def test_held_plan_waits_until_its_own_committer_releases_it(lab: Lab) -> None:
    run = await submit(lab, hosts(a="2"), held=True)
    request = (await get_approval(lab, run)).request
    assert (request.holds, request.needs_approver, get_notes(lab)) == ([DOUBT], False, "111")

    assert (await release(lab, run), get_notes(lab)) == (ExitCode.DONE, "211")
    decision = lab.pipeline.body("plan.approved")
    assert (decision["actor"], decision["token_id"]) == ("ada", None)
    await require_intact(lab)


async def test_committer_cannot_decide_what_a_rule_holds(lab: Lab) -> None:
    lab.pipeline.require_approval = "always"
    run = await submit(lab, hosts(a="2"), held=True)
    for kind in ("plan.approved", "plan.rejected"):
        with pytest.raises(DecisionForbiddenError, match="approval rule applies"):
            await decide_as_committer(lab, kind, run)


async def test_release_does_not_count_against_a_newer_rule(lab: Lab) -> None:
    run = await submit(lab, hosts(a="2"), held=True)
    lab.pipeline.require_approval = "always"
    assert (await release(lab, run), get_notes(lab), await list_names(lab, "waiting")) == (WAITING, "111", ["a"])
    with pytest.raises(DecisionForbiddenError):
        await release(lab, run)

    await lab.pipeline.decide("plan.approved", run)
    assert (await lab.pipeline.drain(run)).exit_code is ExitCode.DONE
    await require_intact(lab)


async def test_committer_cannot_end_the_rejection_of_an_approver(lab: Lab) -> None:
    run = await submit(lab, hosts(a="2"), held=True)
    await lab.pipeline.decide("plan.rejected", run)
    with pytest.raises(DecisionForbiddenError, match="only an approver can reopen"):
        await decide_as_committer(lab, "rejection.lifted", run)


@pytest.mark.slow
async def test_safe_plans_neither_supersede_a_request_nor_make_it_stale(lab: Lab) -> None:
    run = await submit(lab, hosts(a="2"), held=True)
    await submit(lab, hosts(b="2"))
    assert (await release(lab, run), get_notes(lab)) == (ExitCode.DONE, "221")


@pytest.mark.slow
async def test_held_plan_is_stale_if_it_arrives_after_a_newer_plan(lab: Lab) -> None:
    sibling = await plan(lab, hosts(b="2"))
    held, late = await plan(lab, hosts(a="2"), held=True), await plan(lab, hosts(c="2"), held=True)
    await lab.pipeline.apply(sibling)
    assert (await lab.pipeline.apply(held)).exit_code is WAITING
    await submit(lab, hosts(b="3"))
    assert (await lab.pipeline.apply(late)).exit_code is ExitCode.STALE


@pytest.mark.slow
@pytest.mark.rules("G1", "G8")
async def test_remainder_of_a_rejection_still_needs_an_approver(lab: Lab) -> None:
    lab.pipeline.require_approval = ApprovalRules(more_than=2)
    run = await submit(lab, hosts(a="2", b="2", c="2"))
    remainder = await reject_only(lab, run, lab.find("a").id)
    assert (await list_names(lab, "rejected"), await list_names(lab, "waiting")) == (["a"], ["b", "c"])
    with pytest.raises(DecisionForbiddenError):
        await release(lab, remainder)

    await lab.pipeline.decide("plan.approved", remainder)
    assert ((await lab.pipeline.drain(remainder)).exit_code, get_notes(lab)) == (ExitCode.DONE, "122")
    first, second = (body["commit"] for body in lab.pipeline.events("plan.committed")[-2:])
    assert (first["actor"] == second["actor"], first["plan_checksum"] == second["plan_checksum"]) == (True, False)
    await require_intact(lab)


@pytest.mark.slow
@pytest.mark.parametrize("held", [False, True], ids=["safe plan", "held plan"])
async def test_smaller_plan_does_not_take_a_change_past_a_rule(lab: Lab, held: bool) -> None:
    lab.pipeline.require_approval = ApprovalRules(more_than=1)
    run = await submit(lab, hosts(a="2", b="2"))
    smaller = await submit(lab, hosts(a="2"), held=held, withdraws={run: [lab.find("a").id]})
    assert ((await get_approval(lab, smaller)).request.needs_approver, get_notes(lab)) == (True, "111")


@pytest.mark.slow
@pytest.mark.parametrize("hidden", [DOUBT, AGNOSTIC_HOLD], ids=lambda hold: hold.cause)
async def test_remainder_keeps_a_warning_that_a_rule_hides(lab: Lab, hidden: Hold) -> None:
    lab.pipeline.require_approval = "always"
    run = await submit(lab, hosts(a="2", b="2", c="2"), held=True, holds=[RULE, hidden])
    after_rejection = await reject_only(lab, run, lab.find("a").id)
    assert hidden in (await get_approval(lab, after_rejection)).request.holds

    await submit(lab, hosts(), withdraws={run: [lab.find("b").id]})
    after_withdrawal = str((await get_approval(lab, after_rejection)).remainder)
    assert hidden in (await get_approval(lab, after_withdrawal)).request.holds


@pytest.mark.slow
async def test_review_and_writer_agree_that_a_plan_without_observed_values_is_stale(lab: Lab) -> None:
    lab.pipeline.require_approval = "always"
    change = update("LabHost", {"name": "a"}, {"name": "a", "note": "2"}, destination_id=lab.find("a").id)
    newer = await plan(lab, hosts(b="2"))
    manifest = load_plan_artifact(newer).manifest
    header = PlanHeader(**{name: getattr(manifest, name) for name in PlanHeader.model_fields})
    bare = newer.with_name("bare")
    bare.mkdir()
    write_plan_artifact(bare, header, [change], created_at=datetime.fromisoformat(manifest.created_at))
    assert (await lab.pipeline.apply(bare)).exit_code is WAITING
    lab.pipeline.require_approval = "never"
    await lab.pipeline.apply(newer)

    async with lab.pipeline.open_ledger() as ledger:
        findings = await find_staleness(ledger, lab.pipeline.binding_id, load_plan_artifact(bare).manifest)
    await lab.pipeline.decide("plan.approved", "bare")
    assert ((await lab.pipeline.drain("bare")).exit_code, len(findings)) == (ExitCode.STALE, 1)


async def test_rejection_also_removes_the_changes_that_need_it(lab: Lab) -> None:
    inventory: Inventory = {"Campus": {"ams": {}}, "Host": {"a": {"note": "2"}, "new": {"place": "ams"}}}
    run_dir = await plan(lab, inventory, held=True)
    await lab.pipeline.apply(run_dir)
    (campus,) = (item for item in load_plan_artifact(run_dir).operations if item.kind == "LabCampus")
    await reject_only(lab, run_dir.name, campus.target)
    assert (await list_names(lab, "rejected"), await list_names(lab, "waiting")) == (["ams"], ["a"])


@pytest.mark.slow
async def test_withdrawals_follow_a_request_until_nothing_is_left(lab: Lab) -> None:
    run = await submit(lab, hosts(a="2", b="2"), held=True)
    await submit(lab, hosts(), withdraws={run: [lab.find("a").id]})
    assert ((await get_approval(lab, run)).state, await list_names(lab, "waiting")) == ("superseded", ["b"])
    await submit(lab, hosts(), withdraws={run: [lab.find("b").id]})
    assert await list_names(lab, "waiting") == []
    await require_intact(lab)


@pytest.mark.slow
async def test_withdrawal_voids_an_approval_that_has_not_started(lab: Lab) -> None:
    run = await submit(lab, hosts(a="2"), held=True)
    await decide_as_committer(lab, "plan.approved", run)
    await submit(lab, hosts(), withdraws={run: [lab.find("a").id]})
    assert ((await lab.pipeline.drain(run)).exit_code, get_notes(lab)) == (ExitCode.STALE, "111")


@pytest.mark.slow
async def test_plan_withdraws_nothing_from_another_source(lab: Lab) -> None:
    run = await submit(lab, hosts(a="2"), held=True)
    await submit(lab, hosts(), source="other", withdraws={run: [lab.find("a").id]})
    assert await list_names(lab, "waiting") == ["a"]


@pytest.mark.slow
async def test_rejection_ends_change_by_change(lab: Lab) -> None:
    run = await submit(lab, hosts(a="2", b="2"), held=True)
    await decide_as_committer(lab, "plan.rejected", run)
    await submit(lab, hosts(), withdraws={run: [lab.find("a").id]})
    assert await list_names(lab, "rejected") == ["b"]
    await submit(lab, hosts(a="2"), withdraws={run: [lab.find("b").id]})
    assert ((await get_approval(lab, run)).state, get_notes(lab)) == ("withdrawn", "211")
    await require_intact(lab)


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "state"), [("plan.approved", "superseded"), ("plan.rejected", "rejected")])
async def test_decision_races_with_a_withdrawal(lab: Lab, kind: str, state: str) -> None:
    run = await submit(lab, hosts(a="2"), held=True)
    record_narrowing = ApprovalQueries.record_narrowing

    async def decide_and_record(*arguments: Any) -> None:
        await lab.pipeline.decide(kind, run)
        await record_narrowing(*arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ApprovalQueries, "record_narrowing", decide_and_record)
        await submit(lab, hosts(), withdraws={run: [lab.find("a").id]})
    await lab.pipeline.drain(run)
    assert ((await get_approval(lab, run)).state, get_notes(lab)) == (state, "111")


async def test_decision_needs_a_proven_name_if_commits_do(lab: Lab) -> None:
    lab.pipeline.require_authentication = True
    held = await lab.pipeline.apply(await plan(lab, hosts(a="2"), held=True), proof="database_login")
    async with lab.pipeline.open_ledger() as ledger:
        checksum = (await get_approval(lab, held.run_id)).request.plan_checksum
        for kind in (EventKind.PLAN_REJECTED, EventKind.PLAN_APPROVED):
            with pytest.raises(CommandRefusedError, match="proven name to decide"):
                await ledger.approvals.decide_plan(
                    lab.pipeline.binding_id, held.run_id, kind, checksum, reason="no", by=Principal(name="eve")
                )

    await lab.pipeline.decide("plan.approved", held.run_id)
    assert (await lab.pipeline.drain(held.run_id)).exit_code is ExitCode.DONE
