"""Stale plans of one source."""

from __future__ import annotations

from datetime import timedelta

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.plan.canonical import canonical_json_bytes
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import CREATED_AT, tag


@pytest.mark.rules("P36", "P37", "H27")
async def test_older_plan_of_same_source_is_stale(harness: WriterHarness) -> None:
    harness.ledger.newer = 12
    harness.commit([tag("a")], commit={"ledger_position": 5})
    outcome = await harness.drain()
    assert [finding.code for finding in outcome.findings] == ["StalePlanError"]
    assert "12" in outcome.findings[0].found
    assert outcome.exit_code is ExitCode.STALE
    assert harness.destination.received == []


async def test_allow_stale_applies_stale_plan(harness: WriterHarness) -> None:
    harness.ledger.newer = 12
    harness.commit([tag("a")], commit={"ledger_position": 5}, policy=Policy(allow_stale=True))
    assert (await harness.drain()).ending == "run.applied"


async def test_resume_can_allow_stale(harness: WriterHarness) -> None:
    harness.ledger.newer = 12
    harness.commit([tag("a")], commit={"ledger_position": 5})
    await harness.drain()
    harness.ledger.resume("run-1", Policy(allow_stale=True))
    assert (await harness.drain()).ending == "run.applied"
    assert harness.ledger.kinds("run-1") == ["plan.refused", "run.started", "operation.applied", "run.applied"]
    assert harness.ledger.body("run.started")["policy"]["allow_stale"] is True


@pytest.mark.parametrize(("minutes", "ending"), [(5, "plan.refused"), (-5, "run.applied")])
async def test_staleness_falls_back_to_created_at(harness: WriterHarness, minutes: int, ending: str) -> None:
    last = CREATED_AT + timedelta(minutes=minutes)
    harness.ledger.last_manifest = canonical_json_bytes(
        {"run_id": "newer-run", "created_at": last.isoformat(timespec="microseconds")}
    )
    harness.commit([tag("a")], commit={"ledger_position": None})
    outcome = await harness.drain()
    assert outcome.ending == ending
    if outcome.findings:
        assert "created_at decides" in outcome.findings[0].expected


@pytest.mark.parametrize(
    ("last", "ending"),
    [
        ("2026-11-29T18:00:00Z", "run.applied"),
        ("2026-11-29T18:00:00.000001Z", "plan.refused"),
        ("20261129T180000.5+0000", "plan.refused"),
        ("2026-11-29 17:59:59+00:00", "run.applied"),
    ],
)
async def test_timestamps_are_compared_across_formats(harness: WriterHarness, last: str, ending: str) -> None:
    """Other tools may format timestamps differently. CREATED_AT is 18:00."""
    harness.ledger.last_manifest = canonical_json_bytes({"run_id": "newer-run", "created_at": last})
    harness.commit([tag("a")], commit={"ledger_position": None})
    assert (await harness.drain()).ending == ending


@pytest.mark.parametrize("of", [(1, "another-source"), (2, "from-netbox")])
async def test_other_source_or_binding_does_not_make_plan_stale(harness: WriterHarness, of: tuple[int, str]) -> None:
    last = CREATED_AT + timedelta(minutes=5)
    harness.ledger.last_manifest = canonical_json_bytes(
        {"run_id": "newer-run", "created_at": last.isoformat(timespec="microseconds")}
    )
    harness.ledger.last_manifest_of = of
    harness.commit([tag("a")], commit={"ledger_position": None})
    assert (await harness.drain()).ending == "run.applied"


async def test_stale_error_shows_source_and_timestamps(harness: WriterHarness) -> None:
    last = (CREATED_AT + timedelta(minutes=5)).isoformat(timespec="microseconds")
    harness.ledger.last_manifest = canonical_json_bytes({"run_id": "newer-run", "created_at": last})
    harness.commit([tag("a")], commit={"ledger_position": None})
    (finding,) = (await harness.drain()).findings
    assert finding.checked == "whether the plan of source from-netbox is still the newest"
    assert f"run newer-run from {last}; this plan is from " in finding.found
