"""Incremental reads against the update times of a real server."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.e2e.live.infrahub import LiveBranch, LiveInfrahub
from tests.support.harness.hand_edits import HandEdits

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


async def test_incremental_plan_equals_full_plan_after_random_edits(
    live_infrahub: LiveInfrahub, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    # Times work differently on the default branch, which only a disposable server lends to tests.
    is_ours = live_infrahub.is_disposable
    hand = HandEdits(LiveBranch(live_infrahub, "main") if is_ours else request.getfixturevalue("live_branch"), tmp_path)
    try:
        await hand.check([*hand.prepare_edits(), *hand.prepare_profile_edits()], seed=1, rounds=1)
    finally:
        for node_id in reversed(list(hand.kinds)):
            hand.delete(node_id)


async def test_plans_agree_after_edits_of_objects_made_on_a_branch(live_branch: LiveBranch, tmp_path: Path) -> None:
    hand = HandEdits(live_branch, tmp_path)

    await hand.check(hand.prepare_edits(), seed=2, rounds=1)
