"""Direct access to the topics of a real broker."""

import asyncio
import json
import subprocess
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from aiokafka import AIOKafkaConsumer, TopicPartition
from aiokafka.admin import NewTopic, RecordsToDelete

from consumers.intake import Intake
from consumers.relay import Relay
from ledger.core.binding import DestinationBinding
from ledger.core.errors import UnavailableError
from ledger.events.commit import PlanCommit
from ledger.kafka.aiokafka_internals import forbid_topic_creation, get_client
from ledger.kafka.client import open_admin, open_producer
from ledger.kafka.messages import Message, encode_commit
from ledger.kafka.settings import KafkaSettings
from scripts.servers.kafka_broker import KafkaCluster
from tests.support.ledgers.store import make_commit
from tests.support.waiting import until_true


def make_commits(binding: DestinationBinding, count: int) -> list[PlanCommit]:
    """Build commits for ``count`` different runs."""
    return [make_commit(f"run-{number}", f"{number:064x}", binding=binding) for number in range(count)]


@dataclass(frozen=True)
class Topic:
    """A topic with one partition. ``settings`` name it as the topic of both commits and events."""

    settings: KafkaSettings

    @property
    def name(self) -> str:
        return self.settings.commits_topic

    @property
    def partition(self) -> TopicPartition:
        return TopicPartition(self.name, 0)

    async def create(self) -> None:
        async with open_admin(self.settings) as admin:
            await admin.create_topics([NewTopic(self.name, num_partitions=1, replication_factor=1)])

            async def exists() -> bool:
                return self.name in await admin.list_topics()

            await until_true(exists)

    async def delete(self) -> None:
        async with open_admin(self.settings) as admin:
            await admin.delete_topics([self.name])

            async def is_deleted() -> bool:
                return self.name not in await admin.list_topics()

            await until_true(is_deleted)

    async def recreate(self) -> None:
        await self.delete()
        await self.create()

    async def expire(self, before: int) -> None:
        """Delete the oldest messages, as retention would."""
        async with open_admin(self.settings) as admin:
            await admin.delete_records({self.partition: RecordsToDelete(before_offset=before)})

    async def put(self, messages: Sequence[Message | PlanCommit]) -> None:
        async with open_producer(self.settings) as producer:
            for item in messages:
                message = item if isinstance(item, Message) else encode_commit(item)
                await producer.send_and_wait(self.name, message.value, message.key, headers=list(message.headers))

    async def read(self) -> list[Message]:
        messages = []
        async with self.open_consumer() as consumer:
            ends = await consumer.end_offsets([self.partition])
            consumer.seek(self.partition, 0)
            for _ in range(ends[self.partition]):
                record = await consumer.getone()
                messages.append(Message(record.key, record.value, record.headers))
        return messages

    async def set_offset(self, offset: int, metadata: str) -> None:
        """Commit an offset of the intakes' group, which must have no members."""
        async with self.open_consumer() as consumer:
            await consumer.commit({self.partition: (offset, metadata)})

    async def wait_for_offset(self, offset: int) -> None:
        """Wait until the intakes' group has committed ``offset``."""
        async with self.open_consumer() as consumer:

            async def is_committed() -> bool:
                return bool(await consumer.committed(self.partition) == offset)

            await until_true(is_committed)

    @asynccontextmanager
    async def open_consumer(self) -> AsyncIterator[AIOKafkaConsumer]:
        """Yield a consumer that shares the offsets of the intakes' group without joining it."""
        consumer = AIOKafkaConsumer(
            bootstrap_servers=self.settings.brokers, group_id=self.settings.group, enable_auto_commit=False
        )
        forbid_topic_creation(get_client(consumer))
        consumer.assign([self.partition])
        async with consumer:
            yield consumer


@asynccontextmanager
async def keep_running(component: Intake | Relay) -> AsyncIterator[None]:
    """Run an intake or a relay during the block, and restart it after an outage as the service does."""

    async def run() -> None:
        while True:
            try:
                await component.run(on_ready=lambda *_: None)
            except UnavailableError:
                await asyncio.sleep(0.1)

    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(run())
        yield
        task.cancel()


def read_topic(kafka: KafkaCluster, topic: str) -> list[dict[str, Any]]:
    """Return the messages in the form that their schemas describe, each with its partition."""
    command = ["kcat", "-C", "-b", kafka.bootstrap(), "-t", topic, "-e", "-q", "-J", "-X", "fetch.wait.max.ms=10"]
    messages = []
    for raw in map(json.loads, subprocess.check_output(command, timeout=60).splitlines()):
        headers = dict(zip(raw["headers"][::2], raw["headers"][1::2], strict=True))
        messages.append(raw | {"key": json.loads(raw["key"]), "headers": headers, "body": json.loads(raw["payload"])})
    return messages
