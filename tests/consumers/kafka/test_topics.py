"""Only ``kafka init`` creates topics, although the broker would create any topic that a client asks for."""

import asyncio
import uuid

import pytest
from aiokafka.admin import NewTopic
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType

from consumers.intake import Intake
from consumers.relay import Relay, read_published_heads
from examples.change_feed import count_outcomes
from ledger.core.errors import ConfigurationError, UnavailableError
from ledger.kafka.aiokafka_internals import fetch_topic_id, get_client
from ledger.kafka.client import open_admin, open_producer, open_reader
from ledger.kafka.group import check_group
from ledger.kafka.messages import MAX_MESSAGE_BYTES
from ledger.kafka.settings import KafkaSettings
from ledger.kafka.topics import check_topics, create_topics
from ledger.store.ledger import Ledger
from producers.publish import publish_commit
from scripts.servers.kafka_broker import KafkaCluster
from tests.support.ledgers.store import BINDING, make_commit
from tests.support.servers.topics import Topic
from tests.support.waiting import until_true

pytestmark = pytest.mark.broker


@pytest.fixture
def settings(kafka: KafkaCluster) -> KafkaSettings:
    """Return settings whose topics do not exist."""
    name = uuid.uuid4().hex
    return KafkaSettings(
        brokers=kafka.bootstrap(), commits_topic=f"commits-{name}", events_topic=f"events-{name}", group=name
    )


async def wait_for_topic(settings: KafkaSettings, name: str) -> None:
    async with open_admin(settings) as admin:

        async def exists() -> bool:
            return name in await admin.list_topics()

        await until_true(exists)


async def test_clients_that_come_first_leave_the_topics_to_kafka_init(
    settings: KafkaSettings, ledger: Ledger, caplog: pytest.LogCaptureFixture
) -> None:
    outcomes = await asyncio.gather(
        publish_commit(settings, make_commit()),
        Intake(settings, ledger, BINDING.same_as).run(on_ready=lambda: pytest.fail("The topic was created.")),
        Relay(settings, ledger).run(on_ready=lambda _: pytest.fail("The topic was created.")),
        read_published_heads(settings, settings.events_topic),
        check_topics(settings, [settings.commits_topic]),
        return_exceptions=True,
    )
    for outcome in outcomes:
        assert isinstance(outcome, ConfigurationError | UnavailableError)
        assert "kafka init" in outcome.next_action
    assert [record for record in caplog.records if record.name == "aiokafka.cluster"] == []
    assert await check_group(settings, await ledger.read_id()) is None
    with pytest.raises(SystemExit, match="kafka init"):
        await count_outcomes(str(settings.brokers), settings.events_topic)

    created = await create_topics(settings)
    assert [topic.name for topic in created] == [settings.commits_topic, settings.events_topic]


async def test_running_clients_do_not_bring_back_a_deleted_topic(topic: Topic) -> None:
    async with open_producer(topic.settings) as producer, open_reader(topic.settings) as reader:
        clients = [producer.client, get_client(reader)]
        for client in clients:
            await client.add_topic(topic.name)
        await topic.delete()
        for client in clients:
            await client.force_metadata_update()  # A client does this at intervals.

    assert [created.name for created in await create_topics(topic.settings)] == [topic.name]


async def test_topic_is_looked_up_although_a_listed_broker_has_failed(
    topic: Topic, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with open_producer(topic.settings) as producer:
        client = producer.client
        [running] = client.cluster.brokers()
        monkeypatch.setattr(client.cluster, "brokers", lambda: [running._replace(nodeId=99), running])
        assert await fetch_topic_id(client, topic.name)


async def test_new_topics_do_not_depend_on_the_size_limit_of_the_brokers(settings: KafkaSettings) -> None:
    for topic in await create_topics(settings):
        await wait_for_topic(settings, topic.name)
        async with open_admin(settings) as admin:
            [reply] = await admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic.name)])
        config = {key: value for key, value, *_ in reply.resources[0][-1]}
        assert config["max.message.bytes"] == str(MAX_MESSAGE_BYTES)
        assert await check_topics(settings, [topic.name]) == []


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("cleanup.policy", "compact"),
        ("cleanup.policy", "delete,compact"),
        ("max.message.bytes", str(MAX_MESSAGE_BYTES - 1)),
    ],
)
async def test_topic_that_would_drop_or_refuse_messages_gets_a_warning(
    settings: KafkaSettings, key: str, value: str
) -> None:
    name = settings.events_topic
    async with open_admin(settings) as admin:
        await admin.create_topics([NewTopic(name, 1, 1, topic_configs={key: value})])
    await wait_for_topic(settings, name)

    [warning] = await check_topics(settings, [name])
    assert name in warning.message
    assert key in warning.next_action


async def test_refusal_to_create_a_topic_has_the_reason_of_the_broker(settings: KafkaSettings) -> None:
    # Kafka treats "." and "_" in the names of topics as the same character.
    colliding = {"commits_topic": f"{settings.group}.a", "events_topic": f"{settings.group}_a"}
    with pytest.raises(ConfigurationError, match="collides with existing topic"):
        await create_topics(settings.model_copy(update=colliding))
