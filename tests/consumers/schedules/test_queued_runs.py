"""A pass waits for the queued and running runs of its source."""

import asyncio
import os
import signal
from typing import Any

import pytest

from consumers.intake import Intake
from consumers.writer.settings import WriterProgress
from ledger.app.apply import wait_for_run
from ledger.app.runs.execution import WaitOptions
from ledger.core.errors import ApplyLedgerError, UnavailableError
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import PlanCommit
from ledger.kafka.messages import encode_commit
from ledger.kafka.settings import KafkaSettings
from ledger.lifecycle.run import Run
from ledger.store.inbox import MessageLocation
from tests.support.harness.cli import PLAN, SYNC, reviewed
from tests.support.harness.installation import Installation
from tests.support.ledgers.store import connection_to

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("correction", ["old", "third"])
async def test_correction_is_written_after_the_queued_mistake(site: Installation, correction: str) -> None:
    for _ in range(2):  # The second pass saves a shortcut.
        await site.sync()
    site.write(description="wrong")
    await site.queue()
    site.write(description=correction)

    assert (await site.sync()).state == "in_sync"
    assert set(site.read().values()) == {correction}
    assert [run.state for run in await site.app.list_runs()] == ["applied"] * 3


async def test_pass_that_gives_up_commits_nothing_and_leaves_the_run_queued(site: Installation) -> None:
    await site.queue()
    with pytest.raises(UnavailableError, match="submitted nothing"):
        await site.app.sync("config.yml", wait=WaitOptions(timeout=0, may_write=False))
    stop = asyncio.Event()
    stop.set()
    with pytest.raises(ApplyLedgerError) as caught:
        await site.app.sync("config.yml", wait=WaitOptions(stop=stop))

    assert caught.value.exit_code is ExitCode.INTERRUPTED
    assert [run.state for run in await site.app.list_runs()] == ["open"]
    assert (await site.get_status()).state == "syncing"


@pytest.mark.parametrize("is_cancelled", [True, False])
async def test_sync_is_pending_after_its_correction_gave_up(
    site: Installation, monkeypatch: pytest.MonkeyPatch, is_cancelled: bool
) -> None:
    async def give_up_correction() -> None:
        site.write()
        with pytest.raises(UnavailableError, match="submitted nothing"):
            await site.app.sync("config.yml", wait=WaitOptions(timeout=0, may_write=False))

    async def wait_after_correction(*arguments: Any) -> Run:
        await give_up_correction()
        return await wait_for_run(*arguments)

    site.write(description="wrong")
    if is_cancelled:
        queued = await site.queue()
        await give_up_correction()
        await wait_for_run(site.context, str(queued.last_run), WaitOptions())
    else:  # The earlier pass records its result last.
        with monkeypatch.context() as patched:
            patched.setattr("ledger.app.sync.passes.wait_for_run", wait_after_correction)
            await site.sync()

    assert ((await site.get_status()).state, site.read()["a"]) == ("pending", "wrong")
    assert ((await site.sync()).state, site.read()["a"]) == ("in_sync", "old")


async def test_ctrl_c_leaves_no_unknown_outcome_in_the_earlier_run(
    site: Installation, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(_waiter: object, progress: WriterProgress) -> None:
        if progress.phase == "applying":
            os.kill(os.getpid(), signal.SIGINT)

    await site.queue()
    with monkeypatch.context() as patched:
        patched.setattr("ledger.app.runs.local_writer.RunWaiter.observe", interrupt)
        assert "submitted nothing" in site.cli.expect(ExitCode.INTERRUPTED, *SYNC)
    assert (await site.get_status()).state == "syncing"
    assert (site.cli.sync()["outcome"], site.cli.mutations()) == ("unchanged", 3)


async def test_run_of_another_source_is_not_waited_for(site: Installation) -> None:
    await site.sync()
    site.cli.source({"name": "x"}, name="other")
    site.cli.expect(0, "commit", *reviewed(site.cli.plan()))
    site.write()
    result = await site.app.sync("config.yml")
    assert (result.outcome, "x" in site.read()) == ("unchanged", False)


async def test_plan_and_dry_run_only_warn(site: Installation) -> None:
    queued = await site.queue()
    for command in (PLAN, (*SYNC, "--dry-run")):
        assert f"Run {queued.last_run} of tags is queued" in site.cli.expect(0, *command)
    assert site.read() == {}


async def test_run_whose_files_are_elsewhere_is_not_refused(site: Installation, private_dsns: dict[str, str]) -> None:
    await site.sync()
    site.write(description="new")
    site.cli.expect(0, "commit", *reviewed(site.cli.plan()))
    async with connection_to(private_dsns["admin"]) as admin:
        await admin.execute("delete from ledger.upload")  # A hand-made Kafka commit has none.
    elsewhere = str(site.cli.folder / "elsewhere")
    assert "its files are not in" in site.cli.expect(ExitCode.BUSY, *SYNC, INFRAHUB_SYNC_CACHE_DIR=elsewhere)
    assert (await site.get_status()).state == "syncing"


@pytest.mark.parametrize("is_lost", [False, True])
async def test_correction_follows_a_commit_that_may_be_in_kafka(
    site: Installation, monkeypatch: pytest.MonkeyPatch, is_lost: bool
) -> None:
    await site.sync()
    kafka = KafkaSettings(brokers="kafka:9092")
    site.context.settings = site.context.settings.model_copy(update={"kafka": kafka})
    intake = Intake(kafka, await site.context.get_ledger(), lambda _: True)
    topic: list[PlanCommit] = []

    async def publish(_settings: Any, commit: PlanCommit) -> MessageLocation:
        topic.append(commit)
        if len(topic) > 1:  # The intake is down until the second message.
            for offset in range(1 if is_lost else 0, len(topic)):
                await intake.handle(encode_commit(topic[offset]), MessageLocation("commits", 0, offset))
        return MessageLocation("commits", 0, len(topic) - 1)

    monkeypatch.setattr("producers.publish.publish_commit", publish)
    site.write(description="wrong")
    await site.queue()
    site.write()

    run = (await site.app.sync("config.yml")).run
    assert run is not None
    assert (run.state, run.updated) == ("applied", 0 if is_lost else 3)
    assert run.commit is not None
    assert str(run.commit.via).startswith("commits/0/")
    assert set(site.read().values()) == {"old"}
    assert (await site.app.sync("config.yml")).outcome == "unchanged"
