"""The soak test's sources, which publish their runs in order with the production publisher."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

from aiokafka import AIOKafkaProducer
from aiokafka.errors import KafkaError

from ledger.kafka.commit_message import Message, encode_commit
from producers.runs.publish import CommitPublisher, PublishSettings
from tests.resilience.faults.soak.plans import SavedRun
from tests.resilience.faults.soak.script import Poison
from tests.support.kafka.faults import RETRYABLE

_POISON_WITHIN = 15.0


@dataclass
class Published:
    """The commits that were published, for the final check."""

    runs: list[SavedRun] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)


async def commit_all(
    runs: Sequence[SavedRun], settings: PublishSettings, published: Published, *, began: float
) -> None:
    """Publish the runs of one source on schedule, waiting for the brokers if necessary."""
    async with CommitPublisher(settings) as publisher:
        for run in runs:
            await asyncio.sleep(max(0.0, began + run.scheduled.at - time.monotonic()))
            published.runs.append(run)
            for _ in range(run.scheduled.times):
                await _publish(publisher, run, published)
            if run.scheduled.poison is not None:
                await _poison(settings, run, run.scheduled.poison, published)


async def _publish(publisher: CommitPublisher, run: SavedRun, published: Published) -> None:
    while True:
        try:
            await publisher.publish(run.commit)
        except RETRYABLE:
            published.counts["publications repeated because of an unknown answer"] += 1
            await asyncio.sleep(0.1)
        else:
            published.counts["publications acknowledged"] += 1
            return


async def _poison(settings: PublishSettings, run: SavedRun, poison: Poison, published: Published) -> None:
    """Publish an invalid message at least once."""
    key, value, headers = poisoned(encode_commit(run.commit), poison)
    while True:
        producer = AIOKafkaProducer(bootstrap_servers=settings.brokers, request_timeout_ms=5000)
        try:
            async with asyncio.timeout(_POISON_WITHIN):
                await producer.start()
                await producer.send_and_wait(settings.topic, key=key, value=value, headers=headers, partition=0)
            published.counts["poison acknowledged"] += 1
            return
        except (KafkaError, OSError, TimeoutError):
            await asyncio.sleep(0.2)
        finally:
            await producer.stop()


def poisoned(message: Message, poison: Poison) -> tuple[bytes | None, bytes | None, list[tuple[str, bytes]]]:
    """Corrupt a commit message."""
    headers = list(message.headers)
    match poison:
        case "not json":
            return message.key, b"\xff" + (message.value or b""), headers
        case "cut":
            return message.key, (message.value or b"")[:-7], headers
        case "tombstone":
            return message.key, None, headers
        case "no key":
            return None, message.value, headers
        case _:
            return message.key, message.value, []
