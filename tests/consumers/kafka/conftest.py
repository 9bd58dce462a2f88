"""A real broker, and a new topic for each test."""

import uuid
from collections.abc import AsyncIterator, Iterator

import pytest

from ledger.kafka.settings import KafkaSettings
from ledger.store.ledger import Ledger
from scripts.servers.kafka_broker import KafkaCluster, broker_jars
from tests.support.servers.topics import Topic


@pytest.fixture(scope="package")
def kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaCluster]:
    with KafkaCluster(broker_jars(), tmp_path_factory.mktemp("kafka")) as cluster:
        yield cluster


@pytest.fixture
async def topic(kafka: KafkaCluster) -> Topic:
    name = uuid.uuid4().hex
    created = Topic(KafkaSettings(brokers=kafka.bootstrap(), commits_topic=name, events_topic=name, group=name))
    await created.create()
    return created


@pytest.fixture
async def ledger(private_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    """Yield a ledger of the test's own, because the relay publishes every binding."""
    async with await Ledger.open(private_dsns["writer"], allow_unsafe_fsync=True) as opened:
        yield opened
