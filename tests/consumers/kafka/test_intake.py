"""The intake skips no commit, whatever happens to the broker, the topic or the ledger."""

import asyncio
from dataclasses import replace

import pytest
from aiokafka import AIOKafkaProducer

from consumers.intake import Intake
from ledger.core.errors import ApplyLedgerError, UnavailableError
from ledger.database.errors import LedgerUnavailableError
from ledger.kafka.messages import MAX_BATCH_BYTES, encode_commit
from ledger.store.ledger import Ledger
from producers.publish import publish_commit
from scripts.servers.kafka_broker import KafkaCluster
from tests.support.ledgers.received_commits import COMMITS, expect_commits
from tests.support.ledgers.store import BINDING
from tests.support.servers.topics import Topic, keep_running

pytestmark = [pytest.mark.broker, pytest.mark.rules("G10")]


@pytest.fixture
def intake(topic: Topic, ledger: Ledger) -> Intake:
    return Intake(topic.settings, ledger, BINDING.same_as)


@pytest.mark.rules("G7")
async def test_duplicates_and_invalid_messages_do_not_disturb_the_others(
    topic: Topic, intake: Intake, ledger: Ledger
) -> None:
    poison = replace(encode_commit(COMMITS[0]), value=b"\xff")
    await topic.put([COMMITS[0], poison, COMMITS[1], COMMITS[0], COMMITS[2]])
    async with keep_running(intake), keep_running(intake):
        await expect_commits(ledger, COMMITS[:3])
    assert await ledger.workers.count_refused_messages() == 1


async def test_every_codec_is_read_and_no_bomb_stops_the_intake(topic: Topic, intake: Intake, ledger: Ledger) -> None:
    for codec, commit in zip(("gzip", "snappy", "lz4", "zstd"), COMMITS, strict=False):
        message = encode_commit(commit)
        options = {"compression_type": codec, "max_request_size": 2 * MAX_BATCH_BYTES}
        async with AIOKafkaProducer(bootstrap_servers=topic.settings.brokers, **options) as producer:
            for value in (bytes(MAX_BATCH_BYTES), message.value):
                await producer.send_and_wait(topic.name, value, message.key, headers=list(message.headers))
    async with keep_running(intake):
        await expect_commits(ledger, COMMITS[:4])
    refused = await ledger.inbox.list_refused_messages(limit=10)
    assert [item.offset for item in refused if "cannot be read" in item.reason] == [6, 4, 2, 0]


async def test_fetched_messages_are_read_again_after_a_ledger_outage(
    topic: Topic, intake: Intake, ledger: Ledger, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_arguments: object, **_options: object) -> None:
        raise LedgerUnavailableError("The database is down.", next_action="wait")

    await topic.put(COMMITS[:1])
    async with keep_running(intake):
        await topic.wait_for_offset(1)
    await topic.put(COMMITS[1:3])
    with monkeypatch.context() as outage:
        outage.setattr(ledger.inbox, "submit_commit", fail)
        with pytest.raises(UnavailableError, match="The database is down"):
            await intake.run(on_ready=lambda: None)

    await topic.put(COMMITS[3:])
    async with keep_running(intake):
        await expect_commits(ledger, COMMITS)
    assert await ledger.workers.count_refused_messages() == 0


@pytest.mark.long
async def test_commits_survive_a_killed_broker(
    kafka: KafkaCluster, topic: Topic, intake: Intake, ledger: Ledger
) -> None:
    async with keep_running(intake):
        await publish_commit(topic.settings, COMMITS[0])
        await topic.wait_for_offset(1)
        kafka.brokers[0].kill()
        try:
            with pytest.raises(UnavailableError, match="safe to try again"):
                await publish_commit(topic.settings, COMMITS[1])
        finally:
            await asyncio.to_thread(kafka.start)
        await publish_commit(topic.settings, COMMITS[1])
        await expect_commits(ledger, COMMITS[:2])


async def test_expired_messages_stop_the_intake(topic: Topic, intake: Intake) -> None:
    await topic.put(COMMITS[:1])
    async with keep_running(intake):
        await topic.wait_for_offset(1)
    await topic.put(COMMITS[1:4])
    await topic.expire(before=3)

    with pytest.raises(ApplyLedgerError, match="before they were read"):
        await intake.run(on_ready=lambda: None)


@pytest.mark.parametrize("total", [4, 8], ids=["shorter", "longer"])
async def test_running_intake_reads_a_recreated_topic_from_the_start(
    topic: Topic, intake: Intake, ledger: Ledger, total: int
) -> None:
    await topic.put(COMMITS[:3])
    async with keep_running(intake):
        await topic.wait_for_offset(3)
        await topic.recreate()
        await topic.put(COMMITS[3:total])
        await expect_commits(ledger, COMMITS[:total])


async def test_offset_of_a_deleted_topic_is_ignored(topic: Topic, intake: Intake, ledger: Ledger) -> None:
    """A worker that was paused just before it committed an offset sends that offset to the new topic."""
    await topic.put(COMMITS[:3])
    async with keep_running(intake):
        await topic.wait_for_offset(3)
    async with topic.open_consumer() as consumer:
        old_offsets = await consumer._coordinator.fetch_committed_offsets([topic.partition])
        await topic.recreate()
        await topic.put(COMMITS[3:])
        await consumer.commit(old_offsets)

    async with keep_running(intake):
        await expect_commits(ledger, COMMITS)
