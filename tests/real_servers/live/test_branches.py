"""Branches that a person creates, merges, rebases and deletes on a real Infrahub."""

import uuid
from pathlib import Path

import pytest

from tests.support.harness.branching import build_team, check_three_weeks_of_branches
from tests.support.servers.live_infrahub import LiveInfrahub

pytestmark = [pytest.mark.live, pytest.mark.timeout(1800)]


def test_knowledge_follows_the_data(live_infrahub: LiveInfrahub, live_database: Path, tmp_path: Path) -> None:
    team = build_team(tmp_path, live_database, live_infrahub, prefix=f"branches-{uuid.uuid4().hex[:8]}-")
    try:
        check_three_weeks_of_branches(team)
        second_merge = next(body for body in team.list_closings()[2:] if body["branch"].endswith("week2"))
        assert second_merge["merged_at"]
        assert second_merge["merged_by"]
    finally:
        for node in team.read_nodes().values():
            live_infrahub.post(f'mutation {{ BuiltinTagDelete(data: {{id: "{node["id"]}"}}) {{ ok }} }}')
        for branch in ("week1", "week2", "early"):
            live_infrahub.post(
                f'mutation {{ BranchDelete(data: {{name: "{team.get_branch_name(branch)}"}}) {{ ok }} }}'
            )
