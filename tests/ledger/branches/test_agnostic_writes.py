"""Reviews and freezes of writes that do not stay on their branch."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from consumers.writer.freezes import check_default_branch
from ledger.app.worker.scheduler import PassEnd, run_pass
from ledger.core.binding import DestinationBinding
from ledger.core.principal import Principal
from ledger.database.embedded import EmbeddedPostgres
from ledger.store.ledger import Ledger
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.branching import BranchTeam
from tests.support.harness.cli import SCHEMA, TOKEN
from tests.support.harness.installation import Installation
from tests.support.servers.postgres import run_in_thread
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


@pytest.fixture
def cli_sandbox(sandbox: RunningSandbox) -> RunningSandbox:
    return sandbox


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


@pytest.mark.long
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


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("sandbox", ["description"], indirect=True)
@pytest.mark.parametrize(
    ("row", "code", "tags"),
    [(("ash", "new"), 8, {"ash": "old"}), (("aspen", "old"), 0, {"aspen": "old"})],
    ids=["agnostic", "stays on the branch"],
)
def test_freeze_of_the_default_branch_during_a_wait_stops_only_an_agnostic_write(
    team: BranchTeam, sandbox: RunningSandbox, cli_database: Path, row: Any, code: int, tags: dict[str, str]
) -> None:
    async def freeze_default_branch() -> None:
        dsns = await EmbeddedPostgres(cli_database).ensure_running()
        async with await Ledger.open(dsns.writer, allow_unsafe_fsync=True) as ledger:
            binding_id = await ledger.bindings.register(DestinationBinding(url=team.server.url, branch="main"))
            await ledger.freezes.freeze(binding_id, Principal(name="grace"), "INC-1")

    team.sync("main", {1: ("ash", "old")})
    team.change_branch("Create", "work")
    sandbox.faults.add(FaultRule(answer=FaultAnswer.SHED_429), before=lambda: run_in_thread(freeze_default_branch()))

    team.sync("work", {1: row}, code=code)

    assert team.read_tags("work") == tags


@pytest.mark.slow
@pytest.mark.parametrize("sandbox", ["description"], indirect=True)
async def test_schedule_skips_agnostic_writes_during_a_freeze_and_does_not_fail(site: Installation) -> None:
    before = await site.sync()
    ledger = await site.context.get_ledger()
    await ledger.bindings.register(DestinationBinding(url=site.cli.sandbox.url, branch="main"))
    site.cli.expect(0, "freeze", "--reason", "INC-1", "--branch", "main")
    site.write(description="new")

    assert await run_pass(site.context, site.app.settings.sync[0]) is PassEnd.FINISHED
    status = await site.get_status()
    assert (status.state, status.last_run, site.read()["a"]) == ("pending", before.last_run, "old")

    site.cli.expect(0, "unfreeze", "--reason", "over", "--branch", "main")
    assert ((await site.sync()).state, site.read()["a"]) == ("in_sync", "new")
