"""Verify detects outcomes that do not follow the plan (G3)."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ledger.audit.model.report import Level
from tests.support.ledgers.audit_reports import get_failed_levels, run_verify
from tests.support.ledgers.recorded_runs import Recorder, make_plan

pytestmark = pytest.mark.integration


@pytest.mark.rules("G3", "P114", "P147")
async def test_g03_incomplete_applied_run_is_detected(recording: Recorder, private_dsns: dict[str, str]) -> None:
    plan = make_plan("run-5", creates=3, deletes=0)
    await recording.commit(plan)
    await recording.started(plan)
    await recording.outcome(plan, 0, "applied")
    await recording.ended(plan, "run.applied")

    report = await run_verify(private_dsns)
    assert get_failed_levels(report) == {Level.OUTCOMES}
    assert (report.findings[0].expected, report.findings[0].found) == ("3 operations applied or skipped", "1")


@pytest.mark.rules("P111", "P145", "G3")
async def test_g03_applied_delete_is_detected(recording: Recorder, private_dsns: dict[str, str]) -> None:
    plan = make_plan("run-5", creates=0, deletes=1)
    await recording.commit(plan)
    await recording.started(plan)
    await recording.outcome(plan, 0, "applied")

    assert get_failed_levels(await run_verify(private_dsns)) == {Level.OUTCOMES}


@pytest.mark.rules("P112", "P120", "P127", "G3")
@pytest.mark.parametrize("ordinals", [(1, 0), (0, 2), (1,)], ids=["backwards", "gap", "not the first"])
async def test_g03_outcomes_out_of_order_are_detected(
    recording: Recorder, private_dsns: dict[str, str], ordinals: tuple[int, ...]
) -> None:
    plan = make_plan("run-5", creates=3, deletes=0)
    await recording.commit(plan)
    await recording.started(plan)
    for ordinal in ordinals:
        await recording.outcome(plan, ordinal, "applied")

    assert get_failed_levels(await run_verify(private_dsns)) == {Level.OUTCOMES}


@pytest.mark.rules("P112", "P127", "G3")
async def test_g03_continuing_after_failure_is_detected(recording: Recorder, private_dsns: dict[str, str]) -> None:
    plan = make_plan("run-5", creates=3, deletes=0)
    await recording.commit(plan)
    await recording.started(plan)
    await recording.outcome(plan, 0, "failed")
    await recording.outcome(plan, 1, "applied")

    assert get_failed_levels(await run_verify(private_dsns)) == {Level.OUTCOMES}


@pytest.mark.rules("G3")
async def test_g03_unplanned_operation_is_detected(recording: Recorder, private_dsns: dict[str, str]) -> None:
    plan, other = make_plan("run-5", creates=1, deletes=0), make_plan("run-5", creates=4, deletes=0)
    await recording.commit(plan)
    await recording.started(plan)
    await recording.outcome(plan, 0, "applied")
    await recording.outcome(other, 3, "applied")

    assert get_failed_levels(await run_verify(private_dsns)) == {Level.OUTCOMES}


@pytest.mark.rules("P120", "G3")
async def test_g03_swapped_operations_are_detected(recording: Recorder, private_dsns: dict[str, str]) -> None:
    plan = make_plan("run-5", creates=2, deletes=0)
    swapped = replace(plan, operations=tuple(reversed(plan.operations)))
    await recording.commit(plan)
    await recording.started(plan)
    await recording.outcome(swapped, 0, "applied")
    await recording.outcome(swapped, 1, "applied")

    assert get_failed_levels(await run_verify(private_dsns)) == {Level.OUTCOMES}


@pytest.mark.rules("G3", "G7")
async def test_g03_outcome_after_success_is_detected(recording: Recorder, private_dsns: dict[str, str]) -> None:
    plan = make_plan("run-5", creates=1, deletes=0)
    await recording.commit(plan)
    await recording.started(plan)
    await recording.outcome(plan, 0, "applied")
    await recording.outcome(plan, 0, "failed", attempt=2)

    assert get_failed_levels(await run_verify(private_dsns)) == {Level.OUTCOMES}


@pytest.mark.rules("G1", "G8")
async def test_g01_manifest_differing_from_commit_is_detected(
    recording: Recorder, private_dsns: dict[str, str]
) -> None:
    plan = make_plan("run-5", creates=1, deletes=0)
    await recording.commit(plan, store=False)
    # The checksum is unchanged, but the raw bytes no longer match the commit's digest.
    await recording.store(replace(plan, manifest=plan.manifest + b" "))

    assert get_failed_levels(await run_verify(private_dsns)) == {Level.PLANS}


async def test_unadmitted_run_is_reported_as_unchecked(recording: Recorder, private_dsns: dict[str, str]) -> None:
    await recording.commit(make_plan("run-5"), store=False)

    report = await run_verify(private_dsns)
    assert report.is_intact
    assert report.get_level(Level.PLANS).unchecked == ["run run-5: never admitted, so no plan was stored"]


@pytest.mark.rules("G8")
async def test_g08_started_run_without_plan_is_detected(recording: Recorder, private_dsns: dict[str, str]) -> None:
    plan = make_plan("run-5", creates=9)
    await recording.commit(plan, store=False)
    await recording.started(plan)

    assert get_failed_levels(await run_verify(private_dsns)) == {Level.PLANS}
