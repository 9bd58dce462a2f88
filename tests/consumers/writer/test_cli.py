"""``apply`` with --dry-run and --replan, and beside a worker."""

import asyncio
from typing import Any

import pytest

from consumers.writer.lease import LeaseLostError
from consumers.writer.settings import Failpoint
from ledger.app.planning.replan import compare_plans
from ledger.app.runs.local_writer import RunWaiter
from ledger.plan.describe import SecretFields
from ledger.plan.model import RemovedObject
from tests.support.harness.cli import CommandLine
from tests.support.harness.writer import RUN, Harness
from tests.support.plans.committed import tag
from tests.support.plans.operations import executed_delete
from tests.support.waiting import until

ROW = {"name": "a", "description": "reviewed"}


def test_dry_run_reports_what_the_writer_would_and_records_nothing(cli: CommandLine) -> None:
    cli.source(ROW)
    planned = cli.plan()
    assert cli.summary(cli.apply(planned, "--dry-run"), 0)["findings"] == []

    cli.sandbox.store.create("BuiltinTag", ROW | {"description": "by hand"}, branch=cli.branch)
    result = cli.apply(planned, "--dry-run")

    (finding,) = cli.summary(result, 6)["findings"]
    assert (finding["code"], finding["message"] in result.stderr) == ("StalePlanError", True)
    assert (cli.run("runs", "show", planned["run_id"]).returncode, cli.mutations()) == (1, 0)


@pytest.mark.long
@pytest.mark.slow
def test_dry_run_of_an_approved_plan_does_not_expect_another_approval(cli: CommandLine) -> None:
    cli.source(ROW, {"name": "b"}, {"name": "c"})
    cli.sync()
    cli.source(ROW)
    held = cli.sync("--prune", code=7)["plan"]
    assert cli.summary(cli.apply(held, "--dry-run"), 0)["approval_reasons"]
    cli.expect(0, "approve", held["run"], "--reason", "retired", "--no-wait")
    assert cli.summary(cli.apply(held, "--dry-run"), 0)["approval_reasons"] == []


@pytest.mark.rules("H27", "H29")
@pytest.mark.slow
def test_replan_commits_only_a_plan_that_equals_a_fresh_one(cli: CommandLine) -> None:
    cli.source(ROW)
    planned = cli.plan()

    cli.source(ROW | {"description": "changed"}, {"name": "b", "description": "new"})
    result = cli.apply(planned, "--replan")
    assert (result.returncode, cli.mutations()) == (6, 0)
    assert ('"changed" (fresh plan)' in result.stderr, "create (fresh plan)" in result.stderr) == (True, True)

    cli.source(ROW)
    assert (cli.apply(planned, "--replan").returncode, cli.mutations()) == (0, 1)


def test_replan_notices_a_changed_cascade() -> None:
    root, old, new = (
        RemovedObject(id=name, kind="BuiltinTag", identity={"name": name}, values={}, links={}, secrets=[])
        for name in ("root", "old", "new")
    )
    findings = compare_plans([executed_delete(root, old)], [executed_delete(root, new)], SecretFields(None))
    assert [(finding.expected, finding.found) for finding in findings] == [
        ("delete of BuiltinTag 'old' (reviewed plan)", "no change (fresh plan)"),
        ("no change (reviewed plan)", "delete of BuiltinTag 'new' (fresh plan)"),
    ]


class Notices(list[str]):
    """A reporter that keeps its notices."""

    def info(self, message: str) -> None:
        self.append(message)


async def wait(harness: Harness, notices: Any) -> None:
    waiter = RunWaiter(harness.ledger, notices, await harness.binding_id(), RUN, lambda *_: None)
    await waiter.wait(harness.create_writer(), actor="ada", stop=asyncio.Event(), detach=asyncio.Event())


@pytest.fixture
def notices(monkeypatch: pytest.MonkeyPatch) -> Notices:
    monkeypatch.setattr("ledger.app.runs.local_writer.POLL_INTERVAL", 0.001)
    return Notices()


@pytest.mark.rules("G2")
async def test_waiting_process_writes_only_when_no_other_does(harness: Harness, notices: Notices) -> None:
    def lose_lease() -> None:
        raise LeaseLostError("Lost.", next_action="wait")

    await harness.plan(tag("a"))
    await harness.ledger.workers.send_heartbeat(harness.branch, host="elsewhere", serves=[harness.binding], ttl=600)
    waiting = asyncio.create_task(wait(harness, notices))
    await until(lambda: len(notices) == 1)
    async with harness.create_writer().claim():
        await harness.ledger.workers.remove(harness.branch)
        await until(lambda: len(notices) == 2)
        harness.at_failpoint[Failpoint.BEFORE_ADMISSION] = lose_lease
    await waiting

    assert [" ".join(notice.split()[:3]) for notice in notices] == [
        "The apply-ledger service",
        "A process on",
        "Waiting for another",
    ]
    assert (await harness.steps())[-1] == "run.applied"
