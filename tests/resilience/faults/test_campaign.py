"""A short crash campaign; the long one is ``make faults N=500``."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.resilience.faults.campaign.runner import run_campaign

EPISODES, SEED, LANES = 25, 20261129, 4


@pytest.mark.faults
@pytest.mark.postgres15
@pytest.mark.integration
@pytest.mark.timeout(900)  # Generous, for slow machines.
@pytest.mark.rules("G1", "G2", "G3", "G4", "G5", "G6", "G7", "G8")
@pytest.mark.slow
async def test_g04_guarantees_hold_in_crash_campaign(tmp_path: Path) -> None:
    report = await run_campaign(range(EPISODES), seed=SEED, lanes=LANES, folder=tmp_path / "campaign")
    print("\n".join(report.lines()))
    assert report.violations == []
    assert len(report.episodes) == EPISODES
    # The result means nothing unless faults hit writes in flight.
    assert report.killed_in_flight > 0
    assert report.counts["objects deleted"] > report.counts["deletes applied"] > 0
    assert report.counts["take-overs of an operation in flight"] > 0
    assert report.counts["database: kill all"] + report.counts["database: kill postmaster"] > 0
    assert report.phases("frozen_in").total() > 0
