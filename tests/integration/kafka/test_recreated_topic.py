"""The intake reads every message of a topic that was deleted and created again."""

from __future__ import annotations

import asyncio
import signal
import sys

import pytest

from consumers.intake.errors import MissingTopicError
from consumers.intake.handler import MessageHandler
from ledger.store.ledger import Ledger
from scripts.paths import ROOT
from tests.support.kafka.commit_topic import CommitTopic
from tests.support.kafka.faults import make_commits
from tests.support.ledgers.store import BINDING
from tests.support.waiting import until, until_true

pytestmark = [pytest.mark.integration, pytest.mark.broker, pytest.mark.rules("G10")]

OLD_COUNT = 7
new_counts = pytest.mark.parametrize("new_count", [3, 7, 10], ids=["shorter", "equal", "longer"])


async def wait_for_offset(topic: CommitTopic, offset: int) -> None:
    async def is_committed() -> bool:
        return await topic.get_committed_offset() == offset

    async with asyncio.timeout(60):
        await until_true(is_committed)


async def refill(topic: CommitTopic, count: int) -> None:
    await topic.recreate()
    await topic.put_commits(make_commits(OLD_COUNT + count)[OLD_COUNT:])


async def assert_all_received(inbox: Ledger, new_count: int) -> None:
    commands = await inbox.list_open_commands(await inbox.register_binding(BINDING))
    assert [command.run_id for command in commands] == [commit.run_id for commit in make_commits(OLD_COUNT + new_count)]


@new_counts
async def test_g10_paused_intake_reads_new_topic_from_start(
    topic: CommitTopic, inbox: Ledger, postgres18_ledger_dsns: dict[str, str], new_count: int
) -> None:
    await topic.put_commits(make_commits(OLD_COUNT))
    settings = topic.intake_settings(session_timeout=30.0)  # The pause must not cause a rebalance.
    module = "tests.resilience.field_failures.broker.intake_process"
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", module, settings.model_dump_json(), postgres18_ledger_dsns["writer"], "0", cwd=ROOT
    )
    try:
        await wait_for_offset(topic, OLD_COUNT)
        process.send_signal(signal.SIGSTOP)
        await refill(topic, new_count)
        process.send_signal(signal.SIGCONT)
        await wait_for_offset(topic, new_count)
    finally:
        process.kill()
        await process.wait()
    await assert_all_received(inbox, new_count)


@new_counts
async def test_g10_running_intake_reads_new_topic_from_start(topic: CommitTopic, inbox: Ledger, new_count: int) -> None:
    await topic.put_commits(make_commits(OLD_COUNT))
    async with topic.run_intake(MessageHandler(inbox, [BINDING]).handle):
        await wait_for_offset(topic, OLD_COUNT)
        await refill(topic, new_count)
        await wait_for_offset(topic, new_count)
    await assert_all_received(inbox, new_count)


@new_counts
async def test_g10_restarted_intake_reads_new_topic_from_start(
    topic: CommitTopic, inbox: Ledger, new_count: int
) -> None:
    handler = MessageHandler(inbox, [BINDING])
    await topic.put_commits(make_commits(OLD_COUNT))
    await topic.consume_all(handler.handle)
    await refill(topic, new_count)
    await topic.consume_all(handler.handle)
    await assert_all_received(inbox, new_count)


@pytest.mark.parametrize("new_count", [3, 10], ids=["shorter", "longer"])
async def test_g10_offset_of_old_topic_committed_late_is_ignored(
    topic: CommitTopic, inbox: Ledger, new_count: int
) -> None:
    """A worker that was paused just before its offset commit sends that commit to the new topic."""
    handler = MessageHandler(inbox, [BINDING])
    await topic.put_commits(make_commits(OLD_COUNT))
    await topic.consume_all(handler.handle)
    async with topic.open_consumer(topic.intake_settings().group) as consumer:
        old_offsets = await consumer._coordinator.fetch_committed_offsets([topic.partition])
        await refill(topic, new_count)
        await consumer.commit(old_offsets)
    assert await topic.get_committed_offset() == OLD_COUNT

    await topic.consume_all(handler.handle)
    await assert_all_received(inbox, new_count)


async def test_g10_intake_fails_if_topic_stays_deleted(topic: CommitTopic, inbox: Ledger) -> None:
    await topic.put_commits(make_commits(1))
    with pytest.raises(MissingTopicError, match=topic.name):
        async with topic.run_intake(MessageHandler(inbox, [BINDING]).handle, start_within=4.0) as task:
            await wait_for_offset(topic, 1)
            await topic.delete()
            await until(task.done)
