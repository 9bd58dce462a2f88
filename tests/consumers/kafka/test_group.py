"""The consumer group belongs to one ledger, so that a second installation cannot take its commits."""

from unittest.mock import AsyncMock, Mock

import pytest
from aiokafka import TopicPartition
from aiokafka.errors import GroupLoadInProgressError

from consumers.intake import Intake, _TopicReader
from ledger.core.errors import ConfigurationError
from ledger.kafka.aiokafka_internals import fetch_committed_offsets, fetch_topic_id, get_client
from ledger.kafka.client import open_admin
from ledger.kafka.group import check_group, encode_metadata
from ledger.store.ledger import Ledger
from tests.support.ledgers.received_commits import COMMITS, expect_commits, list_received
from tests.support.ledgers.store import BINDING
from tests.support.servers.topics import Topic, keep_running

OTHER_LEDGER = "00000000-0000-4000-8000-000000000000"


@pytest.fixture
def intake(topic: Topic, ledger: Ledger) -> Intake:
    return Intake(topic.settings, ledger, BINDING.same_as)


@pytest.mark.long
@pytest.mark.broker
async def test_group_is_claimed_before_its_first_commit(topic: Topic, intake: Intake, ledger: Ledger) -> None:
    assert await check_group(topic.settings, OTHER_LEDGER) is None
    async with keep_running(intake):
        await topic.wait_for_offset(0)

    with pytest.raises(ConfigurationError, match="its own topics and its own group"):
        await check_group(topic.settings, OTHER_LEDGER)
    assert await check_group(topic.settings, await ledger.read_id()) is None


@pytest.mark.long
@pytest.mark.broker
@pytest.mark.rules("G10")
async def test_intake_takes_nothing_from_the_group_of_another_ledger(
    topic: Topic, intake: Intake, ledger: Ledger
) -> None:
    await topic.put(COMMITS[:2])
    await topic.set_offset(1, encode_metadata("", OTHER_LEDGER))

    with pytest.raises(ConfigurationError, match="Another ledger"):
        await intake.run(on_ready=lambda: pytest.fail("The intake has read the topic."))
    assert await list_received(ledger) == []


@pytest.mark.broker
async def test_intake_notices_a_ledger_that_claims_the_group_at_the_same_time(
    topic: Topic, intake: Intake, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def lose_race(reader: _TopicReader, offsets: dict[TopicPartition, int]) -> None:
        await reader._consumer.commit({topic.partition: (0, encode_metadata("", OTHER_LEDGER))})

    monkeypatch.setattr(_TopicReader, "_commit_offsets", lose_race)
    with pytest.raises(ConfigurationError, match="Another ledger"):
        await intake.run(on_ready=lambda: pytest.fail("The intake has read the topic."))


@pytest.mark.broker
@pytest.mark.parametrize("has_topic_id", [True, False], ids=["of an earlier version", "of an operator"])
async def test_offset_without_a_ledger_id_is_continued_and_claimed(
    topic: Topic, intake: Intake, ledger: Ledger, has_topic_id: bool
) -> None:
    async with open_admin(topic.settings) as admin:
        topic_id = await fetch_topic_id(get_client(admin), topic.name)
    await topic.put(COMMITS[:4])
    await topic.set_offset(2, topic_id if has_topic_id else "")

    async with keep_running(intake):
        await expect_commits(ledger, COMMITS[2:4])
    with pytest.raises(ConfigurationError):
        await check_group(topic.settings, OTHER_LEDGER)


@pytest.mark.broker
async def test_installations_with_their_own_topics_may_share_a_group(topic: Topic, ledger: Ledger) -> None:
    await topic.set_offset(0, encode_metadata("", OTHER_LEDGER))
    own_topic = Topic(topic.settings.model_copy(update={"commits_topic": f"own-{topic.name}"}))
    await own_topic.create()

    assert await check_group(own_topic.settings, await ledger.read_id()) is None


@pytest.mark.broker
async def test_host_without_a_ledger_is_warned_only_about_a_claimed_group(topic: Topic) -> None:
    assert await check_group(topic.settings, None) is None

    await topic.set_offset(0, encode_metadata("", OTHER_LEDGER))
    warning = await check_group(topic.settings, None)
    assert warning is not None
    assert "was not checked" in warning.message


async def test_coordinator_that_is_still_loading_is_not_taken_for_a_group_without_offsets() -> None:
    loading = Mock(error_code=GroupLoadInProgressError.errno, topics=[])
    loaded = Mock(error_code=0, topics=[("commits", [(0, 7, "ids", 0)])])
    client = AsyncMock(_retry_backoff=0)
    client.send.side_effect = [loading, loaded]

    assert await fetch_committed_offsets(client, "group") == {TopicPartition("commits", 0): (7, "ids")}
