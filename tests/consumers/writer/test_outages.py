"""Which interrupted runs a worker continues."""

from datetime import timedelta
from pathlib import Path

import pytest

from consumers.writer.recovery.checks import check_leftover_writes
from consumers.writer.recovery.outages import OutageRecovery
from ledger.events.commit import Policy
from ledger.lifecycle.sync_status import SyncTarget
from ledger.plan.model import PlannedOperation
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.fakes.scripted_destination import unknown
from tests.support.harness.lab import SCHEMA, Lab
from tests.support.harness.pipeline import Pipeline
from tests.support.harness.writer import RUN, Harness
from tests.support.plans.committed import tag
from tests.support.plans.operations import update
from tests.support.servers.sandbox import RunningSandbox


async def plan_failures(harness: Harness, *failures: Exception, operation: PlannedOperation | None = None) -> None:
    [operation_id] = await harness.plan(operation or tag("a"))
    harness.scripted.answers[operation_id] = list(failures)


async def is_continued(harness: Harness) -> bool:
    """Let the run end and be checked, and return whether a worker then queues it again."""
    await harness.create_writer().drain(RUN, actor="ada")
    async with harness.create_writer().claim() as session:
        await check_leftover_writes(session)
    await OutageRecovery(harness.ledger, harness.binding, harness.settings).continue_runs()
    commands = await harness.ledger.inbox.list_open_commands(await harness.binding_id())
    return any(command.kind == "resume" for command in commands)


async def test_run_is_continued_at_most_three_times(harness: Harness) -> None:
    await plan_failures(harness, unknown(), unknown(sent=False), unknown(http_status=503), unknown())
    assert [await is_continued(harness) for _ in range(4)] == [True, True, True, False]


async def test_run_is_not_continued_if_the_check_cannot_tell(harness: Harness) -> None:
    operation = update("BuiltinTag", {"name": "a"}, {"name": "a"}, destination_id="deleted-since")
    await plan_failures(harness, unknown(), operation=operation)
    assert not await is_continued(harness)


@pytest.mark.parametrize("failure", [unknown(rejected=True), unknown(sent=False, http_status=401)])
async def test_refusal_is_no_outage(harness: Harness, failure: Exception) -> None:
    await plan_failures(harness, failure)
    assert not await is_continued(harness)


async def test_old_run_is_not_continued(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("consumers.writer.recovery.outages.MAX_AGE", timedelta())
    await plan_failures(harness, unknown())
    assert not await is_continued(harness)


async def test_run_that_a_person_asked_to_stop_is_not_continued(harness: Harness) -> None:
    async def stop_and_fail(_operation: PlannedOperation) -> str:
        await harness.stop(RUN)
        raise unknown()

    [operation_id] = await harness.plan(tag("a"))
    harness.scripted.answers[operation_id] = [stop_and_fail]
    assert not await is_continued(harness)


async def test_run_is_not_continued_once_its_source_has_committed_another(harness: Harness) -> None:
    await plan_failures(harness, unknown())
    await harness.create_writer().drain(RUN, actor="ada")
    await harness.plan(tag("b"), run_id="later")
    assert not await is_continued(harness)


async def test_run_is_not_continued_once_a_pass_has_found_its_source_in_sync(harness: Harness) -> None:
    await plan_failures(harness, unknown())
    await harness.create_writer().drain(RUN, actor="ada")
    [sync] = [sync for sync in await harness.ledger.syncs.list_all() if sync.binding_id == await harness.binding_id()]
    await harness.ledger.syncs.record_pass(SyncTarget(sync.source, sync.url, sync.branch), is_idle=True)
    assert not await is_continued(harness)


@pytest.mark.slow
async def test_delivery_is_continued_on_the_default_branch_after_the_check(tmp_path: Path) -> None:
    with RunningSandbox(SCHEMA, token="token") as sandbox:
        pipeline = Pipeline(tmp_path, sandbox, "main")
        plan = await Lab(pipeline).plan("cmdb", {"Tag": {"red": {}}})
        sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, kind="LabTag"))
        await pipeline.apply(plan, policy=Policy(deliver="proposed_change"))
        writer = pipeline.writer()
        async with pipeline.open_ledger() as ledger:
            recovery = OutageRecovery(ledger, pipeline.binding, writer.settings)
            await recovery.continue_runs()
            assert await ledger.inbox.list_open_commands(pipeline.binding_id) == []

            [branch] = await ledger.branches.list_unserved(sandbox.url)
            async with writer.claim_branch(branch.branch) as session:
                await check_leftover_writes(session)
            await recovery.continue_runs()
        assert (await pipeline.drain(plan.run_id)).ending == "run.proposed"
