"""A new Kafka topic and ledger for each test."""

from __future__ import annotations

from collections.abc import AsyncIterator
from itertools import count

import pytest

from ledger.store.ledger import Ledger
from scripts.servers.kafka_broker import KafkaCluster
from tests.support.kafka.commit_topic import CommitTopic

_numbers = count(1)


@pytest.fixture
async def topic(kafka: KafkaCluster) -> CommitTopic:
    commit_topic = CommitTopic(kafka.bootstrap(), f"plan-commits-{next(_numbers)}")
    await commit_topic.create()
    return commit_topic


@pytest.fixture
async def inbox(postgres18_ledger_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(postgres18_ledger_dsns["writer"], allow_unsafe_fsync=True) as ledger:
        yield ledger
