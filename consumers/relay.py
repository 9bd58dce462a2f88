"""The relay, which publishes every event to Kafka at least once, in order for each binding.

The ledger stores a cursor per binding, which advances after the brokers have acknowledged a batch. One relay at a time
claims a cursor. A relay that wakes from a freeze can publish duplicates, but has lost its claim, so it cannot move the
cursor and no event is skipped. If the topic is re-created, the cursors return to the first event.
"""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import Callable, Sequence
from contextlib import suppress

from aiokafka import AIOKafkaProducer

from ledger.core.cancellation import run_shielded
from ledger.core.errors import UnavailableError
from ledger.database.errors import FencedError, LeaseHeldError
from ledger.events.catalog import StoredEvent
from ledger.kafka.client import call_brokers, open_producer
from ledger.kafka.messages import encode_event
from ledger.kafka.settings import KafkaSettings
from ledger.kafka.topics import fetch_topic_id
from ledger.store.ledger import Ledger
from ledger.store.workers import RelayClaim

_BATCH_SIZE = 500
_POLL_INTERVAL = 0.5


class Relay:
    """Publishes the events of all bindings. Several relays can run at the same time."""

    def __init__(self, settings: KafkaSettings, ledger: Ledger) -> None:
        self._settings = settings
        self._ledger = ledger

    async def run(self, on_ready: Callable[[], None]) -> None:
        """Publish new events until cancelled. Call ``on_ready`` after each successful pass over the bindings.

        Raises:
            UnavailableError: The brokers or the ledger are unavailable, or the topic is missing or was re-created.
        """
        async with open_producer(self._settings) as producer:
            topic_id = await self._fetch_topic_id(producer)
            cursors: dict[int, int] = {}  # The last position seen of each binding's cursor.
            while True:
                has_advanced = await self._publish_new_events(producer, topic_id, cursors)
                on_ready()
                if not has_advanced:
                    await asyncio.sleep(_POLL_INTERVAL)
                if await self._fetch_topic_id(producer) != topic_id:
                    # The producer's partitions and sequence numbers are those of the deleted topic.
                    raise UnavailableError(
                        f"Kafka topic '{self._settings.events_topic}' was deleted and created again.",
                        next_action="wait until the relay has published all events again",
                    )

    async def _publish_new_events(self, producer: AIOKafkaProducer, topic_id: str, cursors: dict[int, int]) -> bool:
        """Publish one batch of each binding that is behind, and return whether there was one."""
        has_advanced = False
        for binding in await self._ledger.list_bindings():
            if cursors.get(binding.id, 0) >= binding.head_position:
                continue
            with suppress(LeaseHeldError, FencedError):  # Another relay is publishing this binding.
                cursors[binding.id] = await self._publish_batch(producer, topic_id, binding.id)
                has_advanced = True
        return has_advanced

    async def _publish_batch(self, producer: AIOKafkaProducer, topic_id: str, binding_id: int) -> int:
        """Publish the events that follow a binding's cursor, and return its new position."""
        ttl = 2 * self._settings.timeout  # If a send could outlast its claim, two relays could repeat it for ever.
        claim = await self._ledger.claim_relay(binding_id, self._settings.events_topic, owner=uuid.uuid4().hex, ttl=ttl)
        try:
            position = claim.position
            if topic_id:  # Brokers before Kafka 2.8 have none. A new id returns the cursor to the first event.
                position = await self._ledger.set_relay_topic(claim, topic_id)
            batch = self._ledger.iter_events(binding_id, after=position, until=position + _BATCH_SIZE)
            events = [event async for event in batch]
            if not events:
                return position
            await self._send(producer, events)
            await self._ledger.advance_relay(claim, position=events[-1].position, hash_=events[-1].hash, ttl=ttl)
            return events[-1].position
        finally:
            await self._release(claim)

    async def _release(self, claim: RelayClaim) -> None:
        """Release a claim even during a shutdown, because the next relay would wait for it to expire."""
        outcome = await run_shielded(self._ledger.release_relay(claim))
        if outcome.cancelled is not None:
            raise outcome.cancelled
        outcome.result()

    async def _send(self, producer: AIOKafkaProducer, events: Sequence[StoredEvent]) -> None:
        topic = self._settings.events_topic
        async with call_brokers(self._settings, f"publish events to '{topic}'"):
            deliveries = []
            for event in events:
                message = encode_event(event)
                delivery = await producer.send(topic, key=message.key, value=message.value, headers=message.headers)
                deliveries.append(delivery)
            await asyncio.gather(*deliveries)

    async def _fetch_topic_id(self, producer: AIOKafkaProducer) -> str:
        topic = self._settings.events_topic
        async with call_brokers(self._settings, f"look up '{topic}'"):
            return await fetch_topic_id(producer.client, topic)
