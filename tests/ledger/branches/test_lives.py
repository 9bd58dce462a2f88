"""Noticing the end of a branch, and starting afresh under its name."""

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.branching import BranchTeam, check_three_weeks_of_branches
from tests.support.harness.cli import PROGRAM, SHORT_LEASE_VARIABLES, CommandLine, reviewed
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

ROWS = {1: ("ash", "old"), 2: ("birch", "old")}
GROUPS = """
name: groups
source: {name: jsonl, settings: {directory: .}}
destination: {name: infrahub}
schema_mapping:
  - {name: BuiltinTag, mapping: tags, identifiers: [name], fields: [{name: name, mapping: name}]}
  - name: OrganizationTenantGroup
    mapping: groups
    identifiers: [name]
    fields:
      - {name: name, mapping: name}
      - {name: parent_group, mapping: parent, reference: OrganizationTenantGroup}
      - {name: tags, mapping: tags, reference: BuiltinTag}
"""


def list_findings(run: Any) -> str:
    return " ".join(finding["message"] for finding in run["findings"])


@pytest.mark.long
def test_knowledge_follows_the_data(team: BranchTeam) -> None:
    check_three_weeks_of_branches(team)
    assert [body["merged_by"] for body in team.list_closings()] == ["admin", None, "admin", "admin"]
    assert [body["branch"] for body in team.list_closings()] == ["week1", "week2", "week2", "early"]


@pytest.mark.parametrize("is_merged", [True, False])
@pytest.mark.parametrize("rows", [{**ROWS, 3: ("cedar", "old")}, {**ROWS, 1: ("ash", "new")}], ids=["node", "value"])
def test_data_tells_whether_a_branch_that_is_gone_was_merged(
    team: BranchTeam, sandbox: RunningSandbox, rows: Any, is_merged: bool
) -> None:
    team.sync("main", ROWS)
    team.change_branch("Create", "work")
    team.sync("work", rows)
    if is_merged:
        team.change_branch("Merge", "work")
    team.change_branch("Delete", "work")
    sandbox.store.events.clear()

    assert team.plan("main", rows)["claims_count"] == (0 if is_merged else 1)
    assert [(body["merged"], body["merged_at"]) for body in team.list_closings()] == [(is_merged, None)]


@pytest.mark.parametrize("is_merged", [True, False])
@pytest.mark.parametrize("change", [{"parent": "b"}, {"parent": None}, {"tags": ["a", "b"]}], ids=str)
def test_link_tells_whether_a_branch_that_is_gone_was_merged(
    tmp_path: Path, cli_database: Path, sandbox: RunningSandbox, change: dict[str, Any], is_merged: bool
) -> None:
    cli = CommandLine(tmp_path, sandbox, "main", cli_database)
    (tmp_path / "config.yml").write_text(GROUPS)

    def sync(branch: str, links: dict[str, Any]) -> None:
        groups = [{"name": "a"}, {"name": "b"}, {"name": "c", "parent": "a", "tags": ["a"], **links}]
        for endpoint, rows in (("tags", groups[:2]), ("groups", groups)):
            (tmp_path / f"{endpoint}.jsonl").write_text("\n".join(json.dumps({"id": r["name"], **r}) for r in rows))
        cli.sync("--branch", branch)

    sync("main", {})
    sandbox.store.create_branch("work")
    sync("work", change)
    if is_merged:
        sandbox.store.merge_branch("work")
    sandbox.store.delete_branch("work")
    sandbox.store.events.clear()

    cli.plan()
    events = cli.read(0, "replay", "--url", sandbox.url, "--branch", "main")
    assert [event["body"]["merged"] for event in events if event["kind"] == "branch.closed"] == [is_merged]


def test_merge_has_its_time_and_account_before_infrahub_publishes_the_event(
    team: BranchTeam, sandbox: RunningSandbox
) -> None:
    team.change_branch("Create", "work")
    team.sync("work", ROWS)
    team.change_branch("Merge", "work")
    sandbox.store.events.clear()

    team.plan("main", ROWS)

    [closing] = team.list_closings()
    assert closing["merged_at"]
    assert closing["merged_by"] == "admin"


@pytest.mark.long
def test_value_that_the_default_branch_wrote_too_is_no_sign_of_a_merge(team: BranchTeam) -> None:
    team.sync("main", ROWS)
    team.change_branch("Create", "work")
    for branch in ("work", "main"):
        team.sync(branch, {**ROWS, 1: ("ash", "new")})
    team.change_branch("Delete", "work")

    team.program.run("blame", "ash", "--url", team.server.url)

    assert [body["merged"] for body in team.list_closings()] == [False]


def test_plan_from_before_a_merge_of_its_source_is_stale(team: BranchTeam) -> None:
    team.change_branch("Create", "work")
    team.sync("work", {1: ("ash", "old")})
    plan = team.plan("main", {1: ("alder", "old")})
    team.change_branch("Merge", "work")

    assert "was merged after this one was created" in list_findings(team.program.apply(plan, code=6))
    assert team.read_tags() == {"ash": "old"}


def test_new_branch_of_the_same_name_forgets_requests_and_rejections(team: BranchTeam) -> None:
    settings = f'[[destination]]\nurl = "{team.server.url}"\nrequire_approval = "always"\n'
    (team.program.folder / "apply-ledger.toml").write_text(settings)
    team.change_branch("Create", "work")
    first = team.sync("work", ROWS, code=7)
    assert team.plan("work", ROWS)["duplicate_of"] == first["run"]["run_id"]

    team.change_branch("Delete", "work")
    team.change_branch("Create", "work")

    assert team.plan("work", ROWS)["duplicate_of"] is None


def test_run_cannot_be_resumed_on_a_new_branch_of_the_same_name(team: BranchTeam, sandbox: RunningSandbox) -> None:
    team.change_branch("Create", "work")
    plan = team.plan("work", ROWS)
    sandbox.faults.add(FaultRule(kind="BuiltinTag", nth=2, answer=FaultAnswer.TEXT_500))
    team.program.apply(plan, code=5)
    team.change_branch("Delete", "work")
    team.change_branch("Create", "work")

    assert "belongs to an earlier branch" in team.program.run("resume", plan["run_id"], code=3)
    assert team.read_tags("work") == {}


@pytest.mark.long
def test_merge_of_a_run_s_own_branch_ends_it_and_keeps_what_it_wrote(team: BranchTeam, sandbox: RunningSandbox) -> None:
    team.change_branch("Create", "work")
    plan = team.plan("work", ROWS)
    meet_merge(sandbox, "work", nth=2)

    assert "has been merged" in list_findings(team.program.apply(plan, code=3))

    assert len(team.read_tags()) == 1
    team.sync("main", {1: ("alder", "old"), 2: ("beech", "old")})
    assert team.read_tags() == {"alder": "old", "beech": "old"}


@pytest.mark.long
@pytest.mark.rules("G5")
def test_write_that_meets_a_merge_waits_and_is_sent_again(team: BranchTeam, sandbox: RunningSandbox) -> None:
    team.change_branch("Create", "other")
    plan = team.plan("main", ROWS)
    meet_merge(sandbox, "other", nth=2)

    assert team.program.apply(plan)["state"] == "applied"

    outcomes = [event["kind"] for event in team.program.events(plan) if event["kind"].startswith("operation.")]
    assert outcomes == ["operation.applied", "operation.unknown", "operation.applied"]
    assert team.read_tags() == {"ash": "old", "birch": "old"}
    team.program.verify()


def meet_merge(sandbox: RunningSandbox, branch: str, *, nth: int) -> None:
    """Begin a merge just before a write, and finish it when the writer asks about it for the second time."""

    def begin() -> None:
        sandbox.store.begin_merge(branch)
        asked_again = FaultRule(operation="query", kind="Branch", nth=2)
        sandbox.faults.add(asked_again, before=lambda: sandbox.store.merge_branch(branch))

    sandbox.faults.add(FaultRule(kind="BuiltinTag", nth=nth), before=begin)


@pytest.mark.long
def test_run_that_a_dead_writer_left_open_is_ended_before_its_merge_is_recorded(
    team: BranchTeam, sandbox: RunningSandbox
) -> None:
    team.change_branch("Create", "work")
    plan = team.plan("work", ROWS)
    held = sandbox.faults.add(
        FaultRule(kind="BuiltinTag", nth=2, hold="before-write", write=False, answer=FaultAnswer.TEXT_500)
    )
    command = [*PROGRAM, "apply", *reviewed(plan)]
    environment = {**team.program.environment, **SHORT_LEASE_VARIABLES, "APPLY_LEDGER_WRITER__MARGIN": "1"}
    with subprocess.Popen(command, cwd=team.program.folder, env=environment) as writer:
        assert held.wait_reached(120)
        writer.kill()
    held.release()
    team.change_branch("Merge", "work")

    team.sync("main", {1: ("alder", "old"), 2: ("beech", "old")})

    assert team.read_tags() == {"alder": "old", "beech": "old"}
    team.program.verify()
