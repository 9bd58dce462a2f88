"""The start position of a consumer group that has no committed offsets."""

from __future__ import annotations

import asyncio
from typing import Any
from unittest.mock import AsyncMock

import pytest
from aiokafka import TopicPartition
from aiokafka.errors import (
    GroupAuthorizationFailedError,
    IllegalStateError,
    KafkaTimeoutError,
    NoOffsetForPartitionError,
    RequestTimedOutError,
)

from consumers.intake import consumer as reading
from consumers.intake.settings import IntakeSettings
from tests.support.kafka.commit_topic import create_intake

PARTITION = TopicPartition("plan-commits", 0)
SETTINGS = IntakeSettings(brokers="127.0.0.1:1", retry_wait=0.001)


class FlakyConsumer:
    """A consumer without offsets whose first ``beginning_offsets`` call fails."""

    def __init__(self, failure: BaseException, stop: asyncio.Event) -> None:
        self.failure: BaseException | None = failure
        self.stop_polling = stop
        self._client = self._coordinator = self
        self.position: int | None = None

    def subscribe(self, topics: list[str], listener: Any) -> None:
        """Do nothing."""

    async def start(self) -> None:
        """Do nothing."""

    async def stop(self) -> None:
        """Do nothing."""

    def assignment(self) -> set[TopicPartition]:
        return {PARTITION}

    async def getmany(self, timeout_ms: int) -> dict[TopicPartition, list[Any]]:
        if self.position is None:
            raise NoOffsetForPartitionError
        self.stop_polling.set()
        return {}

    async def fetch_committed_offsets(self, partitions: list[TopicPartition]) -> dict[TopicPartition, Any]:
        return {}

    async def beginning_offsets(self, partitions: list[TopicPartition]) -> dict[TopicPartition, int]:
        failure, self.failure = self.failure, None
        if failure is not None:
            raise failure
        return dict.fromkeys(partitions, 7)

    def seek(self, partition: TopicPartition, offset: int) -> None:
        assert partition == PARTITION
        self.position = offset


async def find_start_offset(failure: BaseException, monkeypatch: pytest.MonkeyPatch) -> int | None:
    stop = asyncio.Event()
    client = FlakyConsumer(failure, stop)
    monkeypatch.setattr(reading, "AIOKafkaConsumer", lambda **_options: client)
    monkeypatch.setattr(reading, "fetch_topic_id", AsyncMock(return_value="topic-id"))

    async def handle(message: Any) -> None:
        raise AssertionError(message)

    async with asyncio.timeout(30):
        await create_intake(SETTINGS, handle).run_until(stop)
    return client.position


@pytest.mark.rules("G10")
@pytest.mark.parametrize("failure", [KafkaTimeoutError(), RequestTimedOutError(), IllegalStateError(), TimeoutError()])
async def test_g10_start_offset_lookup_is_retried(failure: BaseException, monkeypatch: pytest.MonkeyPatch) -> None:
    assert await find_start_offset(failure, monkeypatch) == 7


async def test_permanent_error_stops_intake(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(GroupAuthorizationFailedError):
        await find_start_offset(GroupAuthorizationFailedError(), monkeypatch)
