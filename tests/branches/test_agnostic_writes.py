"""Reviews and freezes of writes that do not stay on their branch."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any
from unittest.mock import AsyncMock

import pytest

from consumers.writer.freezes import check_default_branch
from tests.support.harness.branching import BranchTeam
from tests.support.harness.cli import SCHEMA, TOKEN
from tests.support.servers.sandbox import RunningSandbox

HEADING = "Writes that reach every branch (1)"


@pytest.fixture
def sandbox(request: pytest.FixtureRequest) -> Iterator[RunningSandbox]:
    """Run a sandbox in which tags are branch-agnostic, or only the attribute that the parameter names."""
    document = json.loads(SCHEMA.read_text(encoding="utf-8"))
    [tag] = [kind for kind in document["nodes"] if kind["kind"] == "BuiltinTag"]
    attributes = {attribute["name"]: attribute for attribute in tag["attributes"]}
    attributes.get(request.param, tag)["branch"] = "agnostic"
    with RunningSandbox(document, token=TOKEN) as running:
        yield running


def show(team: BranchTeam, plan: Any, *options: str) -> str:
    return team.program.run("show", plan["run"], *options, as_json=False)


@pytest.mark.parametrize("sandbox", ["the whole kind"], indirect=True)
def test_reviews_name_a_create_that_reaches_every_branch(team: BranchTeam) -> None:
    team.change_branch("Create", "work")
    plan = team.plan("work", {1: ("ash", "old")})

    assert HEADING in show(team, plan)
    assert HEADING in show(team, plan, "--output", "markdown")
    assert '"branch_agnostic": true' in show(team, plan, "--output", "json")
    assert HEADING not in show(team, team.plan("main", {1: ("ash", "old")}))


@pytest.mark.slow
@pytest.mark.parametrize("sandbox", ["description"], indirect=True)
def test_only_an_update_of_an_agnostic_attribute_reaches_every_branch(team: BranchTeam) -> None:
    team.sync("main", {1: ("ash", "old"), 2: ("birch", "old")})
    team.change_branch("Create", "work")

    review = show(team, team.plan("work", {1: ("ash", "new"), 2: ("beech", "old"), 3: ("cedar", "old")}))

    section = review.partition(HEADING)[2].partition("\n\n")[0]
    assert "ash" in section


@pytest.mark.slow
@pytest.mark.parametrize("sandbox", ["description"], indirect=True)
def test_freeze_of_the_default_branch_stops_only_agnostic_writes(
    team: BranchTeam, monkeypatch: pytest.MonkeyPatch
) -> None:
    team.sync("main", {1: ("ash", "old")})
    team.change_branch("Create", "work")
    decision = ("--reason", "INC-1", "--url", team.server.url, "--branch", "main")
    team.program.run("freeze", *decision)

    # The database stops the write of a run that has passed the writer's own check.
    with monkeypatch.context() as patched:
        checks: list[Any] = [AsyncMock(return_value=()), check_default_branch]
        patched.setattr("consumers.writer.run.check_default_branch", lambda *arguments: checks.pop(0)(*arguments))
        team.sync("work", {1: ("ash", "new")}, code=8)
    team.sync("work", {1: ("aspen", "old")})
    run = team.sync("work", {1: ("aspen", "new"), 2: ("birch", "old")}, code=8)["run"]
    assert "INC-1" in run["findings"][0]["message"]
    assert team.read_tags("work") == {"aspen": "old"}

    team.program.run("unfreeze", *decision)
    team.program.run("resume", run["run_id"])
    assert team.read_tags("work") == {"aspen": "new", "birch": "old"}
