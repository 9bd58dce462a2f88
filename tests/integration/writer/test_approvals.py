"""The approval gate, with the real planner and writer. The in-memory inbox accepts any command."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from consumers.freshness.errors import FieldChangedError
from consumers.freshness.monitor import FreshnessMonitor
from consumers.writer.errors import WriterConfigurationError
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.events.policy import ApprovalRules, Precedence
from ledger.projections.runs import replay_run
from ledger.store.errors import LedgerUnavailableError
from producers.planner.run import PlannedRun
from tests.support.harness.lab import SCHEMA, Inventory, Lab
from tests.support.harness.pipeline import open_branch
from tests.support.plans.committed import commit_of, cover, save
from tests.support.plans.operations import update
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.integration

DELETES = Policy(allow_deletes=True)
PRUNE: dict[str, Any] = {"prune": True, "confirm_prune": True}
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


def commit(lab: Lab, run: PlannedRun, policy: Policy = DELETES) -> str:
    pipeline = lab.pipeline
    facts: dict[str, Any] = {"config_version": run.manifest.config_version, "run_id": run.run_id, "ledger_position": 0}
    pipeline.ledger.commit(commit_of(pipeline.root, run.run_dir, binding=pipeline.binding, policy=policy, **facts))
    return run.run_id


async def drain(lab: Lab, run_id: str) -> ExitCode:
    return (await lab.pipeline.writer().drain(run_id, by="ada")).exit_code


async def submit(
    lab: Lab, inventory: Inventory, source: str = "netbox", policy: Policy = DELETES, **options: Any
) -> str:
    run_id = commit(lab, await lab.plan(source, inventory, **options), policy)
    await drain(lab, run_id)
    return run_id


async def approve(lab: Lab, run_id: str) -> ExitCode:
    lab.pipeline.ledger.decide("plan.approved", run_id)
    return await drain(lab, run_id)


async def resume(lab: Lab, run_id: str, **policy: Any) -> ExitCode:
    lab.pipeline.ledger.resume(run_id, Policy(allow_deletes=True, **policy))
    return await drain(lab, run_id)


def get_states(lab: Lab, *run_ids: str) -> list[str]:
    return [replay_run(lab.pipeline.ledger.log, run_id)[0].state for run_id in run_ids]


def get_note(lab: Lab) -> str:
    return str(lab.find("a").values["note"])


@pytest.mark.parametrize(
    ("rules", "inventory", "options", "reasons"),
    [
        ({"deletes": True}, hosts(a="1"), PRUNE, ["it deletes 1 object"]),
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
        assert lab.pipeline.ledger.body("approval.requested")["reasons"] == reasons
        assert len(lab.pipeline.mutations()) == 2
        assert await approve(lab, run) is ExitCode.DONE


async def test_misspelt_kind_stops_the_writer(lab: Lab) -> None:
    lab.pipeline.require_approval = ApprovalRules(kinds=["LabHots"])
    with pytest.raises(WriterConfigurationError, match="did you mean LabHost"):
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
    assert (await resume(lab, second), await resume(lab, first), get_note(lab)) == (WAITING, ExitCode.STALE, "1")
    third = await submit(lab, hosts(a="3"))
    assert get_states(lab, first, second, third) == ["superseded", "superseded", "applied"]
    assert [body.get("require_approval") for body in lab.pipeline.events("policy.changed")] == [
        "always",
        "always",
        None,
    ]


async def test_resume_keeps_the_request_of_a_stopped_commit(lab: Lab) -> None:
    lab.pipeline.require_approval = "never"
    plan = await lab.plan("netbox", hosts(a="1"), **PRUNE)
    run = commit(lab, plan, Policy(allow_deletes=True, require_approval="deletes"))
    lab.pipeline.ledger.stop(run)
    assert (await drain(lab, run), await resume(lab, run)) == (ExitCode.INTERRUPTED, WAITING)


@pytest.mark.parametrize(("appends", "ending"), [(1, "run.stopped"), (2, "run.interrupted")])
async def test_tightened_policy_holds_a_run_at_takeover(lab: Lab, appends: int, ending: str) -> None:
    ledger, lab.pipeline.require_approval = lab.pipeline.ledger, None
    run = commit(lab, await lab.plan("netbox", hosts(a="2", b="2")))
    outage = LedgerUnavailableError("Down.", checked="", expected="", found="", next_action="")
    ledger.fail_next_append = [*[None] * appends, outage]
    with pytest.raises(LedgerUnavailableError):
        await drain(lab, run)
    lab.pipeline.require_approval = "always"
    assert (await drain(lab, run), ledger.kinds(run)[-2:]) == (WAITING, [ending, "approval.requested"])
    assert (await approve(lab, run), get_note(lab)) == (ExitCode.DONE, "2")


async def test_equal_plan_makes_no_second_request_unless_observed_values_differ(lab: Lab) -> None:
    first, second = [await submit(lab, hosts(a="2")) for _ in range(2)]
    assert get_states(lab, first, second) == ["waiting", "superseded"]
    assert len(lab.pipeline.events("approval.requested")) == 1
    lab.pipeline.sandbox.store.update(lab.find("a").id, {"note": "by hand"}, branch=lab.pipeline.branch)
    assert get_states(lab, first, await submit(lab, hosts(a="2"))) == ["superseded", "waiting"]


async def test_older_plan_does_not_replace_a_newer_request(lab: Lab) -> None:
    older = await lab.plan("netbox", hosts(a="1"), **PRUNE)
    newer = await submit(lab, hosts(a="2", b="1"))
    await drain(lab, commit(lab, older))
    assert get_states(lab, older.run_id, newer) == ["superseded", "waiting"]


async def test_returned_row_survives_an_approved_delete_that_has_not_started(lab: Lab) -> None:
    delete = await submit(lab, hosts(a="1"), **PRUNE)
    lab.pipeline.ledger.decide("plan.approved", delete)
    empty = await submit(lab, hosts(a="1", b="1"), **PRUNE)
    assert await drain(lab, delete) is ExitCode.STALE
    assert (get_states(lab, delete, empty), lab.pipeline.count("LabHost")) == (["superseded", "applied"], 2)


@pytest.mark.parametrize(("kind", "state"), [("plan.approved", "superseded"), ("plan.rejected", "rejected")])
async def test_decision_races_with_a_later_plan(
    lab: Lab, kind: str, state: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    ledger, run = lab.pipeline.ledger, await submit(lab, hosts(a="2"))
    store_plan = ledger.store_plan

    async def decide_and_store(**plan: Any) -> None:
        ledger.decide(kind, run)
        await store_plan(**plan)

    monkeypatch.setattr(ledger, "store_plan", decide_and_store)
    await submit(lab, hosts(a="1", b="1"))
    await resume(lab, run)
    approval = await ledger.get_approval(1, run)
    assert (approval and approval.state, get_states(lab, run), get_note(lab)) == (state, [state], "1")


async def test_rejected_change_is_refused_in_any_plan_until_reopened(lab: Lab) -> None:
    run = await submit(lab, hosts(a="2", b="2"))
    lab.pipeline.ledger.decide("plan.rejected", run)
    lab.pipeline.require_approval = "never"
    again = await submit(lab, hosts(a="2", b="3"))
    findings = lab.pipeline.ledger.body("plan.refused")["findings"]
    assert [finding["code"] for finding in findings] == ["OperationRejectedError"]
    lab.pipeline.ledger.decide("plan.reopened", run)
    assert (await resume(lab, run), get_note(lab)) == (ExitCode.REFUSED, "1")
    assert await resume(lab, again) is ExitCode.DONE


async def test_no_option_skips_freshness_after_approval(lab: Lab) -> None:
    run = await submit(lab, hosts(a="2"), policy=Policy(freshness="none"))
    lab.find("a").values["note"] = "by hand"
    assert await approve(lab, run) is await resume(lab, run, freshness="none") is ExitCode.STALE
    lab.find("a").values["note"], lab.pipeline.ledger.newer = "1", 1
    assert await resume(lab, run, allow_stale=True) is ExitCode.STALE
    lab.pipeline.ledger.newer = None
    assert get_states(lab, run, await submit(lab, hosts(a="2"))) == ["superseded", "waiting"]


async def test_plan_without_coverage_waits_with_a_warning(lab: Lab) -> None:
    change = update("LabHost", {"name": "a"}, {"name": "a", "note": "2"}, destination_id=lab.find("a").id)
    outcome = await lab.pipeline.apply(save(lab.pipeline.root, "bare", [change], source="netbox", binding=None))
    assert outcome.exit_code is WAITING
    assert "freshness cannot be checked" in lab.pipeline.ledger.body("approval.requested")["reasons"][-1]
    assert await approve(lab, "bare") is ExitCode.DONE


async def test_approval_does_not_cover_a_field_that_the_coverage_hides(lab: Lab) -> None:
    node = lab.find("a").id
    changes = [update("LabHost", {"name": "a"}, {"name": "a", "note": "2", "mtu": 9}, destination_id=node)]
    coverage = cover(changes, {node: {"note": ("1", "2")}})
    run_dir = save(lab.pipeline.root, "forged", changes, source="netbox", binding=None, coverage=coverage)
    await lab.pipeline.apply(run_dir, policy=Policy(freshness="none"))
    assert (await approve(lab, "forged"), get_note(lab)) == (ExitCode.STALE, "1")


async def test_run_refused_midway_owns_its_writes_and_keeps_its_approval(lab: Lab) -> None:
    lab.pipeline.freshness_batch_size = 1
    run = await submit(lab, hosts(a="1", b="1", c="1", d="1"))
    stale = FieldChangedError(checked="note", expected="1", found="2").findings
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(FreshnessMonitor, "check_batch", AsyncMock(return_value=stale))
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
    assert node in lab.pipeline.ledger.body("approval.requested")["reasons"][-1]
