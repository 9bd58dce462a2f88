"""The approval gate, with the real planner and writer."""

from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from consumers.writer.admission.freshness.monitor import FreshnessMonitor
from consumers.writer.lease import LeaseLostError
from consumers.writer.settings import Failpoint, WriterHooks
from ledger.core.errors import ConfigurationError
from ledger.core.exit_codes import ExitCode
from ledger.database.errors import ApprovalMissingError, CommandRefusedError
from ledger.events.bodies.policy import ApprovalRules, Precedence
from ledger.events.commit import Policy
from ledger.plan.errors import StalePlanError
from producers.planner.result import Plan
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.lab import SCHEMA, Inventory, Lab
from tests.support.harness.pipeline import open_branch
from tests.support.ledgers.run_documents import fold_run
from tests.support.plans.committed import cover, save
from tests.support.plans.operations import update
from tests.support.servers.sandbox import RunningSandbox

DELETES = Policy(allow_deletes=True)
PRUNE: dict[str, Any] = {"prune": True}
WAITING = ExitCode.APPROVAL_MISSING


def hosts(**notes: str) -> Inventory:
    return {"Host": {name: {"note": note} for name, note in notes.items()}}


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token="approvals-token") as running:
        yield running


@pytest.fixture
async def lab(sandbox: RunningSandbox, tmp_path: Path) -> Lab:
    """Return two synced hosts, and a writer that will require approval for everything."""
    lab = Lab(open_branch(sandbox, tmp_path))
    await submit(lab, hosts(a="1", b="1"))
    lab.pipeline.require_approval = "always"
    return lab


async def commit(lab: Lab, run: Plan, policy: Policy = DELETES) -> str:
    return await lab.pipeline.commit(run, policy=policy)


async def drain(lab: Lab, run_id: str) -> ExitCode:
    return (await lab.pipeline.drain(run_id)).exit_code


async def submit(
    lab: Lab, inventory: Inventory, source: str = "netbox", policy: Policy = DELETES, **options: Any
) -> str:
    run_id = await commit(lab, await lab.plan(source, inventory, **options), policy)
    await drain(lab, run_id)
    return run_id


async def approve(lab: Lab, run_id: str) -> ExitCode:
    await lab.pipeline.decide("plan.approved", run_id)
    return await drain(lab, run_id)


async def resume(lab: Lab, run_id: str, **policy: Any) -> ExitCode:
    return (await lab.pipeline.resume(run_id, Policy(allow_deletes=True, **policy))).exit_code


def get_states(lab: Lab, *run_ids: str) -> list[str]:
    return [fold_run(lab.pipeline.log, run_id).state for run_id in run_ids]


def get_note(lab: Lab) -> str:
    return str(lab.find("a").values["note"])


@pytest.mark.parametrize(
    ("rules", "inventory", "options", "reasons"),
    [
        ({"deletes": True}, hosts(a="1"), PRUNE, ["it deletes 1 object"]),
        ({"deletes": {"except": ["LabHost"]}}, hosts(a="1"), PRUNE, None),
        (
            {"deletes": {"except": ["LabHots"]}},
            hosts(a="1"),
            PRUNE,
            ["it deletes 1 object that your rules protect"],
        ),
        ({"deletes": {"except": ["LabHost"]}, "kinds": ["LabHost"]}, hosts(a="1"), PRUNE, ["it changes LabHost"]),
        ({"deletes": True, "more_than": 1}, hosts(a="2"), {}, None),
        ({"more_than": 1}, hosts(a="2"), PRUNE, ["it changes 2 objects, more than 1"]),
        ({"kinds": ["LabLabel"]}, {"Tag": {"t": {}}}, {}, ["it changes LabTag"]),
        ({"kinds": ["LabHost"]}, {"Tag": {"t": {}}} | hosts(a="1"), {}, None),
        ({"kinds": ["LabHost"]}, {"Campus": {"c": {"hosts": ["a"]}}} | hosts(a="1"), {}, ["it changes LabHost"]),
        ({"forced_conflicts": True}, hosts(a="2"), {"force_conflicts": True}, None),
        ({"forced_conflicts": True}, hosts(a="2"), {"source": "x", "force_conflicts": True}, ["it forces 1 conflict"]),
    ],
)
async def test_rules_select_plans(
    lab: Lab, rules: dict[str, Any], inventory: Inventory, options: dict[str, Any], reasons: list[str] | None
) -> None:
    lab.pipeline.require_approval = ApprovalRules(**rules)
    run = await submit(lab, inventory, **options)
    assert get_states(lab, run) == ["waiting" if reasons else "applied"]
    if reasons:
        assert [hold["reason"] for hold in lab.pipeline.body("approval.requested")["holds"]] == reasons
        assert len(lab.pipeline.mutations()) == 2
        assert await approve(lab, run) is ExitCode.DONE


async def test_misspelt_kind_stops_the_writer(lab: Lab) -> None:
    lab.pipeline.require_approval = ApprovalRules(kinds=["LabHots"])
    with pytest.raises(ConfigurationError, match="did you mean LabHost"):
        await submit(lab, hosts(a="2"))


async def test_waiting_plan_claims_nothing_and_blocks_nobody(lab: Lab) -> None:
    lab.pipeline.require_approval = ApprovalRules(more_than=1)
    first = await submit(lab, {"Host": {"a": {"mtu": 1}, "b": {"mtu": 1}}}, "first")
    second = await submit(lab, {"Host": {"a": {"mtu": 2}}}, "second")
    assert get_states(lab, first, second) == ["waiting", "applied"]
    assert (await lab.get_state("a")).owners["mtu"] == "second"


async def test_only_an_explicit_setting_lifts_the_policy(lab: Lab) -> None:
    first = await submit(lab, hosts(a="2"))
    lab.pipeline.require_approval, lab.pipeline.precedence = None, Precedence(sources=["netbox"])
    second = await submit(lab, hosts(a="3"))
    lab.pipeline.require_approval = "never"
    with pytest.raises(ApprovalMissingError):
        await resume(lab, second)
    third = await submit(lab, hosts(a="4"))
    assert get_states(lab, first, second, third) == ["waiting", "waiting", "applied"]
    assert [body["require_approval"] for body in lab.pipeline.events("policy.changed")] == [
        "always",
        "always",
        "never",
    ]


@pytest.mark.slow
async def test_resume_of_a_stopped_commit_still_needs_approval(lab: Lab) -> None:
    plan = await lab.plan("netbox", hosts(a="1"), **PRUNE)
    run = await commit(lab, plan, Policy(allow_deletes=True))
    await lab.pipeline.stop(run)
    assert (await drain(lab, run), await resume(lab, run)) == (ExitCode.INTERRUPTED, WAITING)


@pytest.mark.slow
@pytest.mark.parametrize(("appends", "ending"), [(1, "run.stopped"), (2, "run.interrupted")])
async def test_tightened_policy_holds_a_run_at_takeover(lab: Lab, appends: int, ending: str) -> None:
    seen = count()

    def die(point: Failpoint) -> None:
        if point is Failpoint.INSIDE_APPEND and next(seen) == appends:
            raise LeaseLostError("Simulated death.", next_action="wait")

    lab.pipeline.require_approval, lab.pipeline.hooks = None, WriterHooks(on_failpoint=die)
    run = await commit(lab, await lab.plan("netbox", hosts(a="2", b="2")))
    with pytest.raises(LeaseLostError):
        await drain(lab, run)
    lab.pipeline.require_approval = "always"
    assert await drain(lab, run) == WAITING
    steps = [kind for kind in lab.pipeline.kinds(run) if kind != "write.observed"]
    assert steps[-2:] == [ending, "approval.requested"]
    assert (await approve(lab, run), get_note(lab)) == (ExitCode.DONE, "2")


@pytest.mark.slow
async def test_duplicate_request_has_the_exit_code_of_the_waiting_one(lab: Lab) -> None:
    await submit(lab, hosts(a="2"))
    duplicate = await commit(lab, await lab.plan("netbox", hosts(a="2")))

    outcome = await lab.pipeline.drain(duplicate)

    assert (outcome.ending, outcome.exit_code) == ("plan.superseded", WAITING)


@pytest.mark.slow
async def test_equal_plan_makes_no_second_request_unless_observed_values_differ(lab: Lab) -> None:
    first, second = [await submit(lab, hosts(a="2")) for _ in range(2)]
    assert get_states(lab, first, second) == ["waiting", "superseded"]
    assert len(lab.pipeline.events("approval.requested")) == 1
    lab.pipeline.sandbox.store.update(lab.find("a").id, {"note": "by hand"}, branch=lab.pipeline.branch)
    third = await submit(lab, hosts(a="2"), config={"on_drift": "overwrite"})
    assert get_states(lab, first, third) == ["waiting", "waiting"]


@pytest.mark.slow
async def test_rejected_change_is_refused_in_any_plan_until_the_rejection_is_lifted(lab: Lab) -> None:
    run = await submit(lab, hosts(a="2", b="2"))
    await lab.pipeline.decide("plan.rejected", run)
    lab.pipeline.require_approval = "never"
    again = await submit(lab, hosts(a="2", b="3"))
    findings = lab.pipeline.body("plan.refused")["findings"]
    assert ["was rejected by grace" in finding["message"] for finding in findings] == [True]
    await lab.pipeline.decide("rejection.lifted", run)
    with pytest.raises(CommandRefusedError):
        await resume(lab, run)
    assert await resume(lab, again) is ExitCode.DONE


@pytest.mark.slow
async def test_no_option_skips_freshness_after_approval(lab: Lab) -> None:
    run = await submit(lab, hosts(a="2"), policy=Policy(freshness="none"))
    lab.find("a").values["note"] = "by hand"
    assert await approve(lab, run) is await resume(lab, run, freshness="none") is ExitCode.STALE
    lab.find("a").values["note"] = "1"
    assert get_states(lab, run, await submit(lab, hosts(a="2"))) == ["refused", "waiting"]


@pytest.mark.slow
async def test_plan_without_coverage_waits_with_a_warning(lab: Lab) -> None:
    change = update("LabHost", {"name": "a"}, {"name": "a", "note": "2"}, destination_id=lab.find("a").id)
    outcome = await lab.pipeline.apply(save(lab.pipeline.root, "bare", [change], source="netbox", binding=None))
    assert outcome.exit_code is WAITING
    assert "changes since planning cannot be detected" in lab.pipeline.body("approval.requested")["warnings"][-1]
    assert await approve(lab, "bare") is ExitCode.DONE


async def test_approval_does_not_cover_a_field_that_the_coverage_hides(lab: Lab) -> None:
    node = lab.find("a").id
    changes = [update("LabHost", {"name": "a"}, {"name": "a", "note": "2", "mtu": 9}, destination_id=node)]
    coverage = cover(changes, {node: {"note": ("1", "2")}})
    run_dir = save(lab.pipeline.root, "forged", changes, source="netbox", binding=None, coverage=coverage)
    await lab.pipeline.apply(run_dir, policy=Policy(freshness="none"))
    assert (await approve(lab, "forged"), get_note(lab)) == (ExitCode.STALE, "1")


@pytest.mark.slow
async def test_run_refused_midway_owns_its_writes_and_keeps_its_approval(lab: Lab) -> None:
    lab.pipeline.freshness_batch_size = 1
    run = await submit(lab, hosts(a="1", b="1", c="1", d="1"))
    stale = StalePlanError("Changed.", checked="note", expected="1", found="2", next_action="plan").findings
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(FreshnessMonitor, "check_next", AsyncMock(return_value=stale))
        assert await approve(lab, run) is ExitCode.STALE
    assert [item.created_by for item in (await lab.read_ownership()).objects.values()] == ["netbox"] * 3
    assert (await resume(lab, run), len((await lab.read_ownership()).objects)) == (ExitCode.DONE, 4)


async def test_request_warns_about_a_misnamed_node(lab: Lab) -> None:
    node = lab.find("b").id
    changes = [update("LabHost", {"name": "a"}, {"name": "a", "note": "2"}, destination_id=node)]
    coverage = cover(changes, {node: {"note": ("1", "2")}})
    await lab.pipeline.apply(
        save(lab.pipeline.root, "x", changes, source="netbox", binding=None, coverage=coverage, partial_updates=True)
    )
    assert node in lab.pipeline.body("approval.requested")["warnings"][-1]


@pytest.mark.slow
async def test_resume_of_an_approved_run_cannot_allow_a_stale_plan(lab: Lab) -> None:
    lab.pipeline.require_approval = ApprovalRules(more_than=1)
    run = await submit(lab, hosts(a="2", b="2"))
    lab.pipeline.sandbox.faults.add(FaultRule(answer=FaultAnswer.TEXT_500))
    assert await approve(lab, run) is ExitCode.STOPPED_MAYBE_WRITTEN
    await submit(lab, hosts(c="1"))
    assert await resume(lab, run, allow_stale=True) is ExitCode.STALE
