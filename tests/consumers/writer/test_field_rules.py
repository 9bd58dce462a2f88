"""Approval rules on fields, as the writer enforces them for plans that have no holds."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.policy import ApprovalRules, PolicyChanged, Precedence
from ledger.events.commit import Policy
from ledger.lifecycle.policy_comparison import list_weaker_settings
from ledger.plan.model import PlannedOperation
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.lab import SCHEMA, Lab
from tests.support.harness.pipeline import open_branch
from tests.support.plans.committed import cover, save
from tests.support.plans.operations import create, update
from tests.support.servers.sandbox import RunningSandbox

WAITING = ExitCode.APPROVAL_MISSING


def allow(count: int, field: str = "LabHost.note") -> ApprovalRules:
    return ApprovalRules.model_validate({"fields": {field: {"more_than": count}}})


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token="field-rules-token") as running:
        yield running


@pytest.fixture
async def lab(sandbox: RunningSandbox, tmp_path: Path) -> Lab:
    """Return three synced hosts without notes, of which one may get a note without an approver."""
    lab = Lab(open_branch(sandbox, tmp_path))
    lab.pipeline.require_approval = allow(1)
    await lab.sync("netbox", {"Host": {"a": {}, "b": {}, "c": {}}})
    return lab


async def apply_by_hand(lab: Lab, operations: list[PlannedOperation], **files: Any) -> ExitCode:
    run_dir = save(lab.pipeline.root, "by-hand", operations, source="netbox", binding=None, **files)
    return (await lab.pipeline.apply(run_dir, policy=Policy(freshness="none"))).exit_code


async def test_sources_share_one_allowance(lab: Lab) -> None:
    await lab.sync("sheet", {"Host": {"x": {}}})
    await lab.sync("sheet", {"Host": {"x": {"note": "down"}}})
    assert await lab.apply(await lab.plan("netbox", {"Host": {"a": {"note": "down"}, "b": {}, "c": {}}})) is WAITING


async def test_creates_of_existing_objects_count(lab: Lab) -> None:
    upserts = [create("LabHost", {"name": name}, {"name": name, "note": "down"}) for name in "ab"]
    assert await apply_by_hand(lab, upserts) is WAITING


async def test_field_that_the_coverage_hides_is_not_written(lab: Lab) -> None:
    updates = [
        update("LabHost", {"name": name}, {"name": name, "note": "down", "mtu": 9}, destination_id=lab.find(name).id)
        for name in "ab"
    ]
    coverage = cover(updates, {item.target: {"mtu": (None, 9)} for item in updates})
    assert await apply_by_hand(lab, updates, coverage=coverage, partial_updates=True) is ExitCode.STALE


async def test_plan_without_old_values_has_no_allowance(lab: Lab) -> None:
    change = update("LabHost", {"name": "a"}, {"name": "a", "note": "down"}, destination_id=lab.find("a").id)
    assert await apply_by_hand(lab, [change]) is WAITING


async def test_key_counts_only_if_it_changes(lab: Lab) -> None:
    lab.pipeline.require_approval = allow(0, "LabHost.name")
    assert await lab.apply(await lab.plan("netbox", {"Host": {name: {"mtu": 9} for name in "abc"}})) is ExitCode.DONE


async def test_resumed_run_counts_its_object_once(lab: Lab) -> None:
    run = await lab.plan("netbox", {"Host": {"a": {"note": "down"}, "b": {}, "c": {}}})
    lab.pipeline.sandbox.faults.add(FaultRule(answer=FaultAnswer.TEXT_500))
    outcome = await lab.pipeline.apply(run)
    assert outcome.exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
    assert (await lab.pipeline.resume(outcome.run_id)).exit_code is ExitCode.DONE
    assert lab.pipeline.body("run.resumed")["unapproved"] == lab.pipeline.events("run.started")[-1]["unapproved"]


def test_higher_allowance_is_weaker() -> None:
    strict, loose = (PolicyChanged(precedence=Precedence(), require_approval=allow(count)) for count in (1, 2))
    assert (list_weaker_settings(loose, strict), list_weaker_settings(strict, loose)) == (["require_approval"], [])
