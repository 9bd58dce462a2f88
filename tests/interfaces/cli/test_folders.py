"""A committed run can be written from any folder."""

from dataclasses import replace

import pytest

from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.cli import CommandLine, make_tags, reviewed
from tests.support.harness.workers import run_worker

pytestmark = pytest.mark.slow


@pytest.fixture
def elsewhere(cli: CommandLine) -> CommandLine:
    """Return a command line with the same ledger, and another folder and ``cache_dir``."""
    cli.source(*make_tags("abc"))
    folder = cli.folder / "elsewhere"
    folder.mkdir()
    return replace(cli, folder=folder)


@pytest.mark.long
def test_worker_applies_the_plans_of_another_folder(cli: CommandLine, elsewhere: CommandLine) -> None:
    cli.expect(0, "commit", *reviewed(cli.plan()))
    with run_worker(elsewhere) as worker:
        worker.wait_until(lambda: worker.get("/readyz").is_success)
        cli.source(*make_tags("abc", "new"))
        assert cli.sync()["run"]["updated"] == 3


@pytest.mark.long
def test_held_plan_is_approved_from_another_folder(cli: CommandLine, elsewhere: CommandLine) -> None:
    cli.sync()
    cli.source(*make_tags("a"))
    run_id = cli.sync("--prune", code=7)["held_run"]["run_id"]
    assert elsewhere.read(0, "approve", run_id, "--reason", "retired")["deleted"] == 2


def test_run_is_resumed_and_reverted_from_another_folder(cli: CommandLine, elsewhere: CommandLine) -> None:
    cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, nth=2))
    run_id = cli.sync(code=5)["run"]["run_id"]
    assert elsewhere.read(0, "resume", run_id)["state"] == "applied"
    revert = elsewhere.read(0, "revert", run_id)
    assert elsewhere.read(0, "apply", *reviewed(revert), "--allow-deletes")["deleted"] == 3
