"""A plan from another tool, such as infrahub-sync, does not record the values that it overwrites."""

from pathlib import Path

import pytest

from ledger.core.binding import DestinationBinding
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.plan.model import PlannedOperation
from producers.config_loader import load_configuration
from tests.support.harness.cli import CommandLine
from tests.support.harness.lab import Lab
from tests.support.plans.artifacts import RUN_ID, write_plan
from tests.support.plans.committed import changed_tag
from tests.support.plans.operations import create, update

pytestmark = pytest.mark.slow

NO_OLD_VALUES = "the plan does not record Infrahub's old values"
DEFAULT = Policy(freshness=None)
UNCHECKED = Policy(freshness="none")


def save_update(lab: Lab) -> Path:
    node_id = lab.pipeline.add("LabHost", name="a", note="by hand")
    operation = update("LabHost", {"name": "a"}, {"name": "a", "note": "new"}, destination_id=node_id)
    return lab.pipeline.hand_made(operation)


def create_host(name: str) -> PlannedOperation:
    return create("LabHost", {"name": name}, {"name": name, "note": "new"})


@pytest.mark.parametrize(
    "policy", [DEFAULT, Policy(freshness="objects"), Policy(freshness=None, deliver="proposed_change")]
)
async def test_updates_are_refused_before_the_first_write(lab: Lab, policy: Policy) -> None:
    outcome = await lab.pipeline.apply(save_update(lab), policy=policy)
    assert [finding.found for finding in outcome.findings] == [NO_OLD_VALUES]
    assert lab.pipeline.mutations() == []


async def test_resume_needs_the_option_too(lab: Lab) -> None:
    run = save_update(lab)
    await lab.pipeline.apply(run, policy=DEFAULT)
    assert (await lab.pipeline.resume(run.name, DEFAULT)).ending == "plan.refused"
    assert (await lab.pipeline.resume(run.name, UNCHECKED)).ending == "run.applied"
    assert lab.find("a").values["note"] == "new"


async def test_nobody_is_asked_to_approve_updates_that_lack_the_option(lab: Lab) -> None:
    outcome = await lab.pipeline.request_approval(save_update(lab), policy=DEFAULT)
    assert outcome.ending == "plan.refused"


async def test_approval_keeps_the_option_of_the_commit(lab: Lab) -> None:
    run = save_update(lab)
    await lab.pipeline.request_approval(run, policy=UNCHECKED)
    await lab.pipeline.decide("plan.approved", run.name)
    assert (await lab.pipeline.drain(run.name)).ending == "run.applied"


async def test_new_objects_need_no_option(lab: Lab) -> None:
    outcome = await lab.pipeline.apply(lab.pipeline.hand_made(create_host("a")), policy=DEFAULT)
    assert outcome.ending == "run.applied"


async def test_create_does_not_overwrite_an_object_that_exists(lab: Lab) -> None:
    lab.pipeline.add("LabHost", name="a", note="by hand")
    outcome = await lab.pipeline.apply(lab.pipeline.hand_made(create_host("a")), policy=DEFAULT)
    assert outcome.exit_code is ExitCode.STALE
    assert lab.find("a").values["note"] == "by hand"


def test_command_line_names_a_next_step_that_works(cli: CommandLine) -> None:
    cli.source()
    node_id = cli.sandbox.store.create("BuiltinTag", {"name": "a", "description": "by hand"}, branch=cli.branch)
    _, manifest = write_plan(
        cli.folder / "runs" / "tags",
        [changed_tag("a", node_id, description="new")],
        source=None,
        config_version=load_configuration(cli.folder / "config.yml").config_version,
        destination_binding=DestinationBinding(url=cli.sandbox.url, branch=cli.branch),
    )
    apply = ("apply", RUN_ID, "--expected-checksum", manifest.plan_checksum, "--config-file", "config.yml")
    assert "--freshness none" in cli.expect(ExitCode.DONE, "show", RUN_ID)
    cli.expect(ExitCode.REFUSED, *apply, "--dry-run")
    cli.expect(ExitCode.DONE, *apply, "--dry-run", "--freshness", "none")
    assert f"apply-ledger resume {RUN_ID} --freshness none" in cli.expect(ExitCode.REFUSED, *apply)
    assert cli.mutations() == 0

    cli.expect(ExitCode.DONE, "resume", RUN_ID, "--freshness", "none")
    assert cli.mutations() == 1
