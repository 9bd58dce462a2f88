"""Test helpers for a commit topic on a real broker."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewTopic, RecordsToDelete
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType

from consumers.intake.consumer import Heartbeat, Intake
from consumers.intake.handler import ReceivedMessage
from consumers.intake.settings import IntakeSettings
from ledger.events.commit import PlanCommit
from ledger.kafka.commit_message import Headers, Message, encode_commit
from producers.runs.publish import PublishSettings
from tests.support.waiting import until_true

HandleMessage = Callable[[ReceivedMessage], Awaitable[object]]

RawMessage = tuple[bytes | None, bytes | None, Headers]
"""The key, value and headers of an arbitrary message."""


@dataclass(frozen=True)
class CommitTopic:
    """One topic with one partition."""

    brokers: str
    name: str

    @property
    def partition(self) -> TopicPartition:
        return TopicPartition(self.name, 0)

    def intake_settings(self, **changes: Any) -> IntakeSettings:
        """Return settings with short timeouts, so that rebalances are quick."""
        values: dict[str, Any] = {
            "brokers": self.brokers,
            "topic": self.name,
            "group": f"intake-of-{self.name}",
            "request_timeout": 5.0,
            "session_timeout": 2.0,
            "heartbeat_interval": 0.3,
            "poll_wait": 0.1,
            "retry_wait": 0.1,
        }
        return IntakeSettings(**(values | changes))

    @property
    def publish_settings(self) -> PublishSettings:
        return PublishSettings(brokers=self.brokers, topic=self.name, request_timeout=5.0, publish_within=10.0)

    async def create(self) -> None:
        admin = AIOKafkaAdminClient(bootstrap_servers=self.brokers)
        await admin.start()
        try:
            reply = await admin.create_topics([NewTopic(self.name, num_partitions=1, replication_factor=1)])
            errors = [(error[0], error[1]) for error in reply.topic_errors if error[1] != 0]
            if errors:
                raise RuntimeError(f"the topic was not created: {errors}")
        finally:
            await admin.close()

    async def delete(self) -> None:
        admin = AIOKafkaAdminClient(bootstrap_servers=self.brokers)
        await admin.start()

        async def is_deleted() -> bool:
            return self.name not in await admin.list_topics()

        try:
            await admin.delete_topics([self.name])
            await until_true(is_deleted)
        finally:
            await admin.close()

    async def recreate(self) -> None:
        await self.delete()
        await self.create()

    async def put(
        self, messages: Sequence[Message | tuple[bytes | None, bytes | None, Sequence[tuple[str, bytes]]]]
    ) -> None:
        """Publish the messages unchanged and in order."""
        producer = AIOKafkaProducer(bootstrap_servers=self.brokers, retry_backoff_ms=20)
        await producer.start()
        try:
            for message in messages:
                key, value, headers = (
                    (message.key, message.value, message.headers) if isinstance(message, Message) else message
                )
                await producer.send_and_wait(self.name, key=key, value=value, headers=list(headers), partition=0)
        finally:
            await producer.stop()

    async def put_commits(self, commits: Sequence[PlanCommit]) -> None:
        await self.put([encode_commit(commit) for commit in commits])

    async def set_max_message_size(self, size: int) -> None:
        """Set the topic's maximum message size in bytes."""
        admin = AIOKafkaAdminClient(bootstrap_servers=self.brokers)
        await admin.start()
        try:
            resource = ConfigResource(ConfigResourceType.TOPIC, self.name, {"max.message.bytes": str(size)})
            await admin.alter_configs([resource])
        finally:
            await admin.close()

    async def delete_before(self, offset: int) -> None:
        """Delete the messages before ``offset``, as retention would."""
        admin = AIOKafkaAdminClient(bootstrap_servers=self.brokers)
        await admin.start()
        try:
            await admin.delete_records({self.partition: RecordsToDelete(before_offset=offset)})
        finally:
            await admin.close()

    async def leader(self) -> int:
        """Return the id of the partition's leader."""
        admin = AIOKafkaAdminClient(bootstrap_servers=self.brokers)
        await admin.start()
        try:
            (described,) = await admin.describe_topics([self.name])
            return int(described["partitions"][0]["leader"])
        finally:
            await admin.close()

    async def get_end_offset(self) -> int:
        """Return the offset after the last message."""
        async with self.open_consumer(None) as consumer:
            result: dict[TopicPartition, int] = await consumer.end_offsets([self.partition])
            return result[self.partition]

    async def get_committed_offset(self, group: str | None = None) -> int | None:
        """Return the group's committed offset."""
        async with self.open_consumer(group or self.intake_settings().group) as consumer:
            result: int | None = await consumer.committed(self.partition)
            return result

    @asynccontextmanager
    async def open_consumer(self, group: str | None) -> AsyncIterator[AIOKafkaConsumer]:
        consumer = AIOKafkaConsumer(bootstrap_servers=self.brokers, group_id=group, enable_auto_commit=False)
        consumer.assign([self.partition])
        await consumer.start()
        try:
            yield consumer
        finally:
            await consumer.stop()

    @asynccontextmanager
    async def run_intake(self, handle: HandleMessage, **changes: Any) -> AsyncIterator[asyncio.Task[None]]:
        """Run an intake for the duration of the block, and raise any error that ended it."""
        stop = asyncio.Event()
        task = asyncio.create_task(create_intake(self.intake_settings(**changes), handle).run_until(stop))
        try:
            yield task
        finally:
            stop.set()
            await task

    async def consume_all(self, handle: HandleMessage, **changes: Any) -> None:
        """Run an intake until its group has committed the end offset."""
        end = await self.get_end_offset()
        group = self.intake_settings(**changes).group

        async def is_committed() -> bool:
            return task.done() or await self.get_committed_offset(group) == end

        async with self.run_intake(handle, **changes) as task:
            await until_true(is_committed)


def create_intake(settings: IntakeSettings, handle: HandleMessage) -> Intake:
    """Return an intake that handles one message at a time."""

    async def handle_batch(messages: Sequence[ReceivedMessage], _heartbeat: Heartbeat) -> None:
        (message,) = messages
        await handle(message)

    return Intake(settings.model_copy(update={"batch_size": 1}), handle_batch)
